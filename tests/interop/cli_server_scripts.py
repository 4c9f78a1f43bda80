"""The `nats server report`, `list`, `ping` and `check` commands, and allowed differences.

nats-server restricts most of them to the system account, so both servers have one. The data behind
`server info` and `server request` is compared as JSON in test_monitoring.py.
"""

from tests.support.cli_transcript import Difference, Run, Step

ADMIN = "--user admin --password admin"
SERVER_CONFIG = """
authorization { users: [ {user: app, password: app} ] }
accounts { $SYS { users: [ {user: admin, password: admin} ] } }
no_auth_user: app
"""

SERVER: tuple[Step, ...] = (
    Run("kv add b --history 2"),
    Run("kv put b k v"),
    Run("kv put b k value"),
    # Before the second stream: the CLI shows only the last one listed, and the order varies.
    Run(f"server stream-check --stream KV_b {ADMIN}"),
    Run("kv add m --storage memory"),
    Run("kv put m k v"),
    Run("consumer add KV_b c --pull --defaults"),
    Run(f"server list {ADMIN}"),
    Run(f"server ping {ADMIN}"),
    Run(f"server report connections {ADMIN}"),
    Run(f"server report connections --sort out-bytes {ADMIN}"),
    Run(f"server report connections --username nobody {ADMIN}"),
    Run(f"server report accounts {ADMIN}"),
    Run(f"server report jetstream {ADMIN}"),
    Run(f"server report jetstream --sort msgs {ADMIN}"),
    Run(f"server report jetstream --account '$G' {ADMIN}"),
    Run(f"server report health {ADMIN}"),
    Run(f"server report health --js-enabled {ADMIN}"),
    Run(f"server report health --account '$G' --stream KV_b {ADMIN}"),
    Run(f"server report health --account '$G' --stream KV_b --consumer c {ADMIN}"),
    Run(f"server report health --account '$G' --stream missing {ADMIN}"),
    Run(f"server report cpu {ADMIN}"),
    Run(f"server report mem {ADMIN}"),
    Run(f"server report routes {ADMIN}"),
    Run(f"server report gateways {ADMIN}"),
    Run(f"server report leafnodes {ADMIN}"),
    Run(f"server report downgrade 1 {ADMIN}"),
    Run(f"server check server --name interop {ADMIN}"),
    Run(f"server check server --name interop --conn-critical 1 --conn-warn 1 {ADMIN}"),
    Run(f"server check server --name another {ADMIN} --timeout 500ms"),
    Run(f"server check meta --expect 1 --lag-critical 1 --seen-critical 1s {ADMIN}"),
    Run("server check connection"),
    Run("server check jetstream"),
    Run("server check stream --stream KV_b --peer-expect 1"),
    Run("server check stream --stream missing"),
    Run("server check message --stream KV_b --subject '$KV.b.k'"),
    Run("server check message --stream KV_b --subject '$KV.b.missing'"),
    Run("server check consumer --stream KV_b --consumer c"),
    Run("server check consumer --stream KV_b --consumer missing"),
    Run("server check request --subject '$SYS.REQ.USER.INFO'"),
    Run(f"server consumer-check {ADMIN}"),
)

_WIDE = r"^server (list|report (connections|accounts))"

SERVER_DIFFERENCES: tuple[Difference, ...] = (
    Difference(
        r"^server list",
        r"│ (?P<version>\d+\.\d+\.\d+) +│ yes",
        "kvcore reports the version whose client features it has",
    ),
    Difference(
        r"^server list",
        r"│ (?:yes|1) +│ 1 +│ (?P<subs>\d+) +│",
        "nats-server counts its own subscriptions too",
    ),
    Difference(
        r"^server check server", r"subscriptions=(?P<subs>\d+)", "nats-server counts its own too"
    ),
    Difference(
        r"^server (list|report mem)", r"(?P<mem>\d+(?:\.\d+)? MiB)", "measured for each process"
    ),
    Difference(r"^server list", r"<mem> │ (?P<cpu>[\d.]+) +│", "measured for each process"),
    Difference(r"^server report cpu", r"interop: (?P<cpu>.*)$", "measured for each process"),
    Difference(
        r"^server check server", r"(?P<used>cpu=[\d.]+% mem=\d+)", "measured for each process"
    ),
    Difference(
        r"^server list", r"│ (?P<uptime>\d\S*s) +│ \S+s +│$", "since each process was started"
    ),
    Difference(r"^server list", r"│ (?P<rtt>\S+s) +│$", "measured"),
    Difference(r"^server ping", r"rtt=(?P<rtt>\S+)$", "measured"),
    Difference(r"^server ping", r"(?:max|min|avg): (?P<rtt>[\d.]+)", "measured"),
    Difference(
        r"^server report (connections|accounts)",
        r"│ (?P<account>\$SYS|\$G) +│",
        "kvcore has one account",
    ),
    Difference(
        r"^server report connections", r"^│ (?P<cid>\d+) +│", "nats-server has internal clients"
    ),
    Difference(
        r"^server (report connections|check connection)",
        r"127\.0\.0\.1:(?P<port>\d+)",
        "a free port",
    ),
    Difference(
        r"^server report (connections|accounts)",
        r"│ (?:\d+s|1) +│ (?P<asked>\d+) +│ \d+ +│ \d+ B +│",
        "nats-server counts a request after reading it, so this one may not be included yet",
    ),
    Difference(r"^server report connections", r"│ (?P<uptime>\d+s) +│", "the connection's uptime"),
    Difference(
        r"^server report (connections|accounts)",
        r"\d+ B +│ (?P<bytes>\d+ B) +│",
        "the size of the previous reply, whose server description differs in length",
    ),
    Difference(
        r"^server report (connections|accounts)",
        r"(?P<asked>\d+ B) +│ <bytes>",
        "the bytes of this request may not be included yet",
    ),
    Difference(
        r"^server check (server|message)", r"(?:uptime|age)=(?P<time>[\d.]+s)", "how long ago"
    ),
    Difference(
        r"^server check (connection|request)", r"(?P<time>\d[\d.]*(?:ms|µs|s))\b", "measured"
    ),
    Difference(r"^server (stream|consumer)-check", r"(?:in|took) (?P<time>[\d.]+s)$", "measured"),
    Difference(_WIDE, r"(?P<rule>─{2,})", "as wide as the column's contents"),
    Difference(_WIDE, r"(?P<pad> +)(?=│)", "as wide as the column's contents"),
    Difference(_WIDE, r"^│(?P<margin> {2,})", "the title is centered"),
)
