"""The CLI's check and bench commands with every flag, and their allowed differences."""

from tests.support.cli_transcript import Difference, Run, Step

ACKS = (("one", "explicit"), ("two", "none"), ("three", "explicit"), ("four", "all"))
WIDE = "--connect-warn 20s --connect-critical 30s --rtt-warn 20s --rtt-critical 30s"

CHECKS: tuple[Step, ...] = (
    Run(f"server check connection {WIDE} --req-warn 20s --req-critical 30s"),
    Run("server check conn --rtt-warn 1ns --rtt-critical 30s"),
    Run("stream add S --subjects 's.>' --defaults"),
    Run("pub s.1 hello --jetstream"),
    Run("pub s.2 world --jetstream"),
    Run("server check stream --stream S"),
    Run("server check stream --stream NONE"),
    Run("server check stream --stream S --msgs-warn 3 --msgs-critical 2"),
    Run("server check stream --stream S --msgs-warn 1 --msgs-critical 0 --format json"),
    Run("server check stream --stream S --subjects-warn 1 --subjects-critical 9 --format text"),
    Run("server check stream --stream S --min-sources 1 --max-sources 2"),
    Run("server check stream --stream S --lag-critical 5 --seen-critical 1m"),
    Run(
        "server check stream --stream S --peer-expect 1 --peer-lag-critical 5 "
        "--peer-seen-critical 1m"
    ),
    Run("stream add M --mirror S --defaults"),
    Run("server check stream --stream M --lag-critical 5 --seen-critical 30s"),
    Run("consumer add S c --pull --defaults"),
    Run("server check consumer --stream S --consumer c"),
    Run("server check consumer --stream S --consumer none"),
    Run(
        "server check consumer --stream S --consumer c --outstanding-ack-critical 1 "
        "--waiting-critical 1 --unprocessed-critical 1 --redelivery-critical 1"
    ),
    Run(
        "server check consumer --stream S --consumer c --last-delivery-critical 1h "
        "--last-ack-critical 1h --format prometheus --namespace kv"
    ),
    Run("server check consumer --stream S --consumer c --pinned"),
    Run("server check message --stream S --subject s.1 --age-warn 1h --age-critical 2h"),
    Run("server check message --stream S --subject s.1 --content 'hell.'"),
    Run("server check message --stream S --subject s.1 --content heaven"),
    Run("server check message --stream S --subject s.1 --body-timestamp"),
    Run("server check message --stream S --subject s.none"),
    Run("server check request --subject nobody.listens --payload x --headers a:b"),
    Run(
        "server check request --subject '$JS.API.STREAM.NAMES' --match-payload total "
        "--response-warn 20s --response-critical 30s"
    ),
    Run("server check request --subject '$JS.API.STREAM.NAMES' --match-headers a:b"),
    Run("server check jetstream"),
    Run(
        "server check js --mem-warn 70 --mem-critical 80 --store-warn 70 --store-critical 80 "
        "--streams-warn 90 --streams-critical 95 --consumers-warn 90 --consumers-critical 95 "
        "--replicas --replica-seen-critical 1m --replica-lag-critical 5"
    ),
    Run("server check kv --bucket none --format json"),
    Run("server check kv --bucket none --outfile found.txt"),
)

BENCH_ALL: tuple[Step, ...] = (
    Run("bench pub bb --msgs 20 --size 16 --no-progress --clients 2"),
    Run("bench pub bb --msgs 20 --no-progress --multisubject --multisubjectmax 3 --csv out.csv"),
    Run("bench pub bb --msgs 20 --no-progress --multisubject --multisubjectrandomize --sleep 1us"),
    Run("bench pub bb --msgs 5 --no-progress --payload out.csv --header a:b"),
    Run("bench service request svc --msgs 1 --no-progress"),
    Run("bench js pub sync bb --msgs 5 --no-progress"),
    Run("stream add benchstream --subjects bb --subjects 'bb.*' --storage memory --defaults"),
    Run("bench js pub sync bb --msgs 20 --size 16 --no-progress --clients 2 --dedup --csv js.csv"),
    Run("bench js pub async bb --purge --msgs 20 --no-progress --batch 5 --header a:b --sleep 1us"),
    Run(
        "bench js pub sync bb --msgs 5 --no-progress --multisubject --multisubjectmax 2 "
        "--multisubjectrandomize --stream benchstream --purge"
    ),
    Run(
        "bench js pub async bb --msgs 20 --no-progress --multisubject --multisubjectmax 2 "
        "--multisubjectrandomize --dedup"
    ),
    Run("bench js pub sync bb --msgs 20 --no-progress --header a:b"),
    Run("stream state benchstream"),  # before the CSV payloads, whose size depends on timings
    Run("bench js pub sync bb --msgs 5 --no-progress --payload out.csv"),
    Run("bench js pub async bb --msgs 5 --no-progress --payload out.csv"),
    Run("bench js ordered --msgs 20 --no-progress"),
    *(Run(f"consumer add benchstream {name} --pull --ack {ack} --defaults") for name, ack in ACKS),
    Run("bench js ordered --msgs 5 --no-progress --batch 2 --filter bb"),
    Run(
        "bench js consume --msgs 20 --no-progress --batch 5 --acks explicit --doubleack "
        "--consumer one"
    ),
    Run("bench js consume --msgs 20 --no-progress --acks none --consumer two --filter bb"),
    Run("bench js fetch --msgs 20 --no-progress --batch 5 --acks explicit --consumer three"),
    Run(
        "bench js fetch --msgs 10 --no-progress --batch 5 --acks all --doubleack "
        "--consumer four --filter bb"
    ),
    Run("bench js get sync --msgs 10 --no-progress"),
    Run("bench js get batch --msgs 10 --no-progress --batch 5 --filter bb"),
    Run(
        "bench kv put --msgs 20 --size 16 --no-progress --history 2 --storage memory --replicas 1 "
        "--maxbytes 1MB --clients 2"
    ),
    Run("bench kv put --msgs 20 --size 16 --no-progress --randomize 5 --csv kv.csv --sleep 1us"),
    Run("bench kv get --msgs 20 --no-progress --randomize 5"),
    Run("kv info benchbucket"),
)

AGE = r"-?\d+(?:\.\d+)?(?:ms|µs|us|ns|s)"

CHECK_DIFFERENCES: tuple[Difference, ...] = (
    Difference(
        r"^server check conn",
        r"nats://127\.0\.0\.1:(?P<port>\d+)",
        "each server listens on a free port",
    ),
    Difference(
        r"^server check",
        rf"(?: in |rtt time |took |(?:rtt|time|active|age|last_ack|last_delivery)=)(?P<age>{AGE})",
        "measured",
    ),
    Difference(
        r"^server check j",
        r" consumers=(?P<consumers>\d+) ",
        "nats-server counts the internal consumer that feeds a mirror",
    ),
    Difference(r"^bench ", r"^(?P<time>\d\d:\d\d:\d\d) ", "when it began"),
    Difference(
        r"^bench .*--clients", r"\[(?P<client>\d)\] Starting ", "the clients start concurrently"
    ),
    Difference(r"^bench ", r"stats: (?P<rate>[\d,]+ msgs/sec ~ [\d,.]+ \w+/sec)", "measured"),
    Difference(r"^bench ", r"^  \[\d\] (?P<rate>[\d,]+ msgs/sec ~ [\d,.]+ \w+/sec)", "measured"),
    Difference(r"^bench ", r"(?:min|avg|max|P[\d.]+):? (?P<latency>[\d,.]+[mµu]?s)", "measured"),
    Difference(r"^bench ", r"(?:min|avg|max|stddev) (?P<rate>[\d,.]+)(?: \||us| msgs)", "measured"),
)
