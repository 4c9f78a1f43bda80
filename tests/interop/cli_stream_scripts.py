"""The CLI's stream and consumer commands with every flag, and their allowed differences."""

from tests.support.cli_transcript import Difference, Run, Step, Until

CLOCK = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d"
ISO = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z"
AGE = r"-?\d+(?:\.\d+)?(?:ms|µs|us|ns|s)"
PRINTS_INFO = (
    r"^(stream (add|create|new|edit|copy|cp|seal|purge)"
    r"|consumer (add|create|new|edit|copy|cp|info|state))"
)
TABLES = r"^stream report"

STREAM_ADD: tuple[Step, ...] = (
    Run(
        "stream add ALL --subjects 'all.>' --description 'all that can be set' --storage file "
        "--compression s2 --replicas 1 --ack --retention limits --discard new "
        "--discard-per-subject --first-sequence 7 --max-age 1h --max-bytes 1MB --max-consumers 9 "
        "--max-msg-size 1KB --max-msgs 100 --max-msgs-per-subject 10 --dupe-window 1m "
        "--allow-rollup --deny-delete --no-deny-purge --allow-direct --allow-msg-ttl "
        "--subject-del-markers-ttl 5s --metadata owner=me --metadata for=test "
        "--republish-source 'all.>' --republish-destination 'copy.>' --republish-headers "
        "--limit-consumer-inactive 1h --limit-consumer-max-pending 50 --defaults"
    ),
    Run("stream info ALL --json"),
    Run("stream info ALL --state"),
    Run("stream state ALL --no-select"),
    Run("stream info ALL --no-select"),
    Run("stream add MEM --subjects mem --storage memory --retention interest --no-ack --defaults"),
    Run("stream create QUEUE --subjects queue --retention work --discard old --defaults --json"),
    Run(
        "stream new TURNED --subjects 'turned.>' --transform-source 'turned.*' "
        "--transform-destination 'turned.x.{{wildcard(1)}}' --defaults"
    ),
    Run("stream add MIRROR --mirror TURNED --allow-mirror-direct --defaults"),
    Run("stream add PLACED --subjects placed --cluster east --tag ssd --tag eu --defaults"),
    Run("stream add DRY --subjects dry --validate --defaults"),
    Run("stream add KEPT --subjects kept --output kept.json --defaults"),
    Run("stream info KEPT"),
    Run("stream add KEPT --config kept.json"),
    Run("stream add KEPT --config missing.json"),
    Run("stream add SUM --subjects sum --source KEPT --source TURNED --defaults"),
    Run("stream add ALL --subjects 'all.>' --defaults"),
    Run("stream add OVERLAP --subjects 'all.x' --defaults"),
    Run("stream add 'BAD.NAME' --subjects bad --defaults"),
    Run("stream add THREE --subjects three --replicas 3 --defaults"),
    Run("pub all.a one --jetstream"),
    Run("pub all.b two --jetstream"),
    Run("pub turned.a three --jetstream"),
    Until("stream get MIRROR 1", code=0),
    Run("stream get TURNED 1 --translate 'tr a-z A-Z'"),
    Run("stream get TURNED --last-for turned.x.a"),
    Run("stream subjects ALL --names --sort name"),
    Run("stream subjects ALL --sort name --reverse"),
    Run("stream ls --subject 'all.a'"),
    Run("stream ls --subject nobody.listens -n"),
    Run("stream find --subject 'all.>' -n"),
    Run("stream find --empty -n"),
    Run("stream find --empty --invert --names"),
    Run("stream find --idle 1h -n"),
    Run("stream find --created 1h -n"),
    Run("stream find --consumers 1 -n"),
    Run("stream find --replicas 1 -n"),
    Run("stream find --sourced -n"),
    Run("stream find --mirrored -n"),
    Run("stream find --api-level 1 -n"),
    Run("stream find --server-name none -n"),
    Run("stream find --cluster none -n"),
    Run("stream find --leader none -n"),
    Run("stream find --expression 'config.max_msgs == 100' -n"),
    # Use one source from here on, because nats-server lists sources in random order.
    Run("stream rm SUM -f"),
    Run("stream add SUM --subjects sum --source KEPT --defaults"),
    Run("stream report --subject 'all.>' --raw --name"),
    Run("stream report --consumers --raw"),
    Run("stream report --messages --raw"),
    Run("stream report --storage"),
    Run("stream report --dot picture.dot"),
)

STREAM_EDIT: tuple[Step, ...] = (
    Run("stream add A --subjects 'a.>' --max-msgs-per-subject 5 --allow-rollup --defaults"),
    Run(
        "stream edit A --description changed --subjects 'a.*' --subjects 'b.>' --max-age 1h "
        "--max-bytes 1MB --max-consumers 4 --max-msg-size 100 --max-msgs 50 "
        "--max-msgs-per-subject 2 --dupe-window 30s --discard new --discard-per-subject "
        "--compression s2 --no-ack --replicas 1 --metadata owner=you --allow-direct "
        "--no-allow-rollup -f"
    ),
    Run(
        "stream edit A --republish-source 'a.*' --republish-destination "
        "'c.{{wildcard(1)}}' --republish-headers -f"
    ),
    Run("stream edit A --no-republish -f"),
    Run("stream edit A --transform-source 'b.*' --transform-destination 'b.{{wildcard(1)}}.x' -f"),
    Run("stream edit A --no-transform --force"),
    Run("stream edit A --cluster east --tag ssd -f"),
    Run("stream edit A --allow-msg-ttl --subject-del-markers-ttl 2s -f"),
    Run("stream edit A --retention interest -f"),
    Run("stream edit A --deny-delete -f"),
    Run("stream edit A --no-deny-delete -f"),
    Run("stream edit A --deny-purge -f"),
    Run("stream edit A --replicas 3 -f"),
    Run("stream edit A --dry-run --description 'never seen'"),
    Run("stream edit A --json -f --description 'as json'"),
    Run("stream edit NONE -f --description x"),
    Run("stream add B --subjects 'bb.>' --output b.json --defaults"),
    Run("stream add B --subjects 'bb.>' --max-age 1h --defaults"),
    Run("stream edit B --config b.json -f"),
    Run("stream add M --mirror B --defaults"),
    Run("stream edit M --no-mirror -f"),
    Run("stream edit M --mirror B -f"),
    Run("stream edit M --source B -f"),
    Run("stream add M2 --mirror B --defaults"),
    Run("stream edit M2 --no-allow-mirror-direct -f"),
    Run(
        "stream copy B C --subjects 'cc.>' --description copied --storage memory "
        "--compression none "
        "--replicas 1 --ack --retention limits --discard old --max-age 2h --max-bytes 1MB "
        "--max-consumers 3 --max-msg-size 99 --max-msgs 7 --max-msgs-per-subject 1 "
        "--dupe-window 1m --allow-rollup --deny-delete --no-deny-purge --allow-direct "
        "--allow-msg-ttl "
        "--subject-del-markers-ttl 1s --metadata a=b --republish-source 'cc.>' "
        "--republish-destination 'dd.>' --republish-headers --first-sequence 5 "
        "--limit-consumer-inactive 1h --limit-consumer-max-pending 5 --no-discard-per-subject"
    ),
    Run(
        "stream cp B D --subjects 'd1.*' --transform-source 'd1.*' "
        "--transform-destination 'd2.{{wildcard(1)}}' --json"
    ),
    Run("stream cp B E --mirror B --allow-mirror-direct --no-allow-direct"),
    Run("stream cp B F --subjects f --source B --cluster east --tag ssd"),
    Run("stream cp NONE G --subjects g"),
    Run("pub bb.a 1 --jetstream"),
    Run("pub bb.b 2 --jetstream"),
    Run("pub bb.c 3 --jetstream"),
    Run("pub bb.d 4 --jetstream"),
    Run("stream rmm B 2 -f"),
    Run("stream gaps B --no-progress -f"),
    Run("stream gaps B --json --force --no-progress"),
    Run("stream purge B --seq 4 -f --json"),
    Run("stream info B"),
    Run("stream seal B -f"),
    Run("pub bb.e 5 --jetstream"),
    Run("stream rmm B 4 -f"),
    Run("stream purge B -f"),
    Run("stream info B"),
    Run("stream seal NONE -f"),
)

CONSUMER_ADD: tuple[Step, ...] = (
    Run("stream add S --subjects 's.>' --defaults"),
    Run("pub s.1 one --jetstream"),
    Run("pub s.2 two --jetstream"),
    Run(
        "consumer add S pull --pull --ack explicit --deliver all --description 'a pull consumer' "
        "--filter s.1 --filter s.2 --max-deliver 4 --max-pending 7 --max-waiting 3 "
        "--max-pull-batch 5 --max-pull-expire 1m --max-pull-bytes 1024 --replay instant "
        "--sample 50 --wait 20s --inactive-threshold 1h --memory --replicas 1 "
        "--metadata owner=me --headers-only --defaults"
    ),
    Run("consumer info S pull --json"),
    Run("consumer info S pull --no-select"),
    Run("consumer state S pull"),
    Run("consumer state S pull --json --no-select"),
    Run(
        "consumer create S push --target out --deliver last --ack all --heartbeat 5s "
        "--flow-control --deliver-group workers --replay original --backoff none --defaults"
    ),
    Run(
        "consumer new S by_seq --pull --deliver 2 --ack none --filter '' --replay "
        "instant --defaults"
    ),
    Run("consumer add S by_subject --pull --deliver subject --filter 's.*' --defaults"),
    Run("consumer add S by_new --pull --deliver new --defaults"),
    Run(
        "consumer add S back --pull --backoff linear --backoff-steps 3 --backoff-min 1s "
        "--backoff-max 10s --max-deliver 5 --defaults"
    ),
    Run(
        "consumer add S passing --ephemeral --target passing --deliver all --ack none "
        "--defaults --validate"
    ),
    Run("consumer add S paused --pull --pause 2100-01-01T00:00:00Z --defaults"),
    Run("consumer add S kept --pull --output kept.json --defaults"),
    Run("consumer add S kept --config kept.json"),
    Run("consumer add S pull --pull --ack none --defaults"),
    Run("consumer add S 'bad.name' --pull --defaults"),
    Run("consumer add NONE c --pull --defaults"),
    Run("consumer ls S --json"),
    Run("consumer ls S --names --no-select"),
    Run("consumer ls S --all -n"),
    Run("consumer find S --pull"),
    Run("consumer find S --push"),
    Run("consumer find S --bound"),
    Run("consumer find S --waiting 1"),
    Run("consumer find S --ack-pending 1"),
    Run("consumer find S --pending 1"),
    Run("consumer find S --idle 1h"),
    Run("consumer find S --created 1h"),
    Run("consumer find S --replicas 1"),
    Run("consumer find S --leader none"),
    Run("consumer find S --pinned"),
    Run("consumer find S --pull --invert"),
    Run("consumer find S --expression 'config.max_deliver == 4'"),
    Run("consumer find S --api-level 1"),
    Run("consumer next S by_seq --raw --wait 5s"),
    Run("consumer next S by_subject --raw --no-ack"),
    Run("consumer report S --raw"),
    Run("consumer report S --leaders"),
    Run(
        "consumer edit S pull --description changed --filter s.1 --max-deliver 6 --max-pending 9 "
        "--max-pull-batch 6 --max-pull-expire 2m --max-pull-bytes 2048 --sample 10 --wait 25s "
        "--inactive-threshold 2h --replicas 1 --metadata owner=you --no-headers-only -f"
    ),
    Run("consumer edit S pull --dry-run --description 'never seen'"),
    Run("consumer edit S push --target elsewhere --force"),
    Run(
        "consumer edit S back --backoff linear --backoff-steps 2 --backoff-min 2s "
        "--backoff-max 20s -f"
    ),
    Run("consumer edit S kept --config kept.json -f"),
    Run("consumer edit S none --description x -f"),
    Run(
        "consumer cp S pull copied --ack explicit --deliver all --description copied --filter s.2 "
        "--max-deliver 3 --max-pending 8 --max-waiting 4 --max-pull-batch 3 --max-pull-expire 3m "
        "--max-pull-bytes 512 --pull --replay instant --sample 5 --wait 15s "
        "--inactive-threshold 3h --memory --replicas 1 --metadata a=b --headers-only "
        "--backoff none --pause 2100-01-01T00:00:00Z"
    ),
    Run(
        "consumer copy S push copied_push --target there --heartbeat 6s --flow-control "
        "--deliver-group others"
    ),
    Run(
        "consumer copy S back copied_back --backoff linear --backoff-steps 2 "
        "--backoff-min 1s --backoff-max 9s"
    ),
    Run("consumer copy S none nothing"),
    Run("consumer pause S kept 2100-01-01T00:00:00Z -f"),
    Run("consumer resume S kept -f"),
    Run("consumer unpin S pull group -f"),
)

STREAM_DIFFERENCES: tuple[Difference, ...] = (
    Difference(
        PRINTS_INFO,
        rf"^(?:Information|State) for (?:Consumer \S+ > \S+|Stream \S+) created (?P<time>{CLOCK})$",
        "when it was created",
    ),
    Difference(
        PRINTS_INFO, rf"(?:First|Last) Sequence: \d+ @ (?P<time>{CLOCK})$", "when it was stored"
    ),
    Difference(
        r"^(stream|consumer) (\w+ .*--json|create)",
        rf'"(?:created|first_ts|last_ts|ts|last_active)": "(?P<time>{ISO})"',
        "a timestamp",
    ),
    Difference(
        PRINTS_INFO,
        r"(?:Host Version: |_nats\.ver\": \")(?P<version>\d+\.\d+\.\d+)",
        "kvcore reports the version whose client features it has",
    ),
    Difference(
        PRINTS_INFO,
        r"(?:hosted at level |_nats\.level\": \")(?P<level>\d)",
        "kvcore has the JetStream API of level 1: per-key TTL, no atomic batches or counters",
    ),
    Difference(
        PRINTS_INFO,
        rf"Last (?:delivery|Ack|Delivered Message|Seen): (?P<age>never|{AGE})(?: ago)?$",
        "how long ago that was",
    ),
    Difference(r"^pub ", r"^(?P<time>\d\d:\d\d:\d\d) ", "when it was published"),
    Difference(TABLES, rf"│ +(?P<age>{AGE}) +│", "how long ago an origin or a value was last seen"),
    Difference(TABLES, r"(?P<rule>─{2,})", "as wide as the age in its column"),
    Difference(TABLES, r"(?P<pad> +)(?=│)", "as wide as the age in its column"),
    Difference(TABLES, r"^│(?P<margin> {2,})", "the title is centered"),
    Difference(TABLES, r"│(?P<lead> +)(?=\S)", "as wide as the age in its column"),
)
