"""The allowed differences between CLI transcripts of kvcore and nats-server.

Each entry masks one field in the output of some commands. `test_cli_transcripts.py` fails if an
entry is unused.
"""

from tests.interop.cli_check_scripts import CHECK_DIFFERENCES
from tests.interop.cli_consumer_scripts import CONSUMER_DIFFERENCES
from tests.interop.cli_server_scripts import SERVER_DIFFERENCES
from tests.interop.cli_stream_scripts import STREAM_DIFFERENCES
from tests.support.cli_transcript import Difference

CLOCK = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d"
ISO = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z"
AGE = r"(?:\d+m)?\d+(?:\.\d+)?(?:ms|µs|us|s)"  # minutes on a busy machine
TABLE = r"^(kv (ls|list)$|stream (ls|list) (-a|--subject 'all\.a')$)"  # tables with an age in them

DIFFERENCES: tuple[Difference, ...] = (
    *CONSUMER_DIFFERENCES,
    *SERVER_DIFFERENCES,
    *STREAM_DIFFERENCES,
    *CHECK_DIFFERENCES,
    # Timestamps.
    Difference(
        r"^kv (add|new|info|status|view|edit)",
        rf"^Information for Key-Value Store Bucket \S+ created (?P<time>{CLOCK})$",
        "when the bucket was created",
    ),
    Difference(
        r"^kv get", rf"revision: \d+ created @ (?P<time>{CLOCK})$", "when the value was put"
    ),
    Difference(
        r"^kv (history|revert|ls|list)|^stream ls",
        rf"│ (?P<time>{CLOCK}) │",
        "when the value was put, when the bucket was created",
    ),
    Difference(r"^kv watch", rf"^\[(?P<time>{CLOCK})\] ", "when the value was put"),
    Difference(
        r"^stream (info|state)",
        rf"^(?:Information|State) for Stream \S+ created (?P<time>{CLOCK})$",
        "when the stream was created",
    ),
    Difference(
        r"^stream (info|state)",
        rf"(?:First|Last) Sequence: \d+ @ (?P<time>{CLOCK})$",
        "when the message was stored",
    ),
    Difference(
        r"^stream (info|state|get) .*--json",
        rf'"(?:created|first_ts|last_ts|ts|time)": "(?P<time>{ISO})"',
        "a timestamp",
    ),
    Difference(
        r"^stream get",
        rf"received (?P<time>{CLOCK}\.\d+ \+0000 UTC \({AGE}\)) on Subject",
        "when the message was stored, and how long ago",
    ),
    Difference(TABLE, rf"│ (?P<age>{AGE}) +│$", "how long ago the last value was put"),
    Difference(TABLE, r"(?P<rule>─{2,})", "as wide as the age in its column"),
    Difference(TABLE, r"(?P<pad> +)(?=│)", "as wide as the age in its column"),
    Difference(TABLE, r"^│(?P<margin> {2,})", "the title is centered"),
    Difference(
        r"^(kv (add|info|edit)|stream (info|state))",
        rf"Last Seen: (?P<age>never|1ns|{AGE})$",
        "nats-server gets periodic heartbeats from an origin; kvcore reads it directly",
    ),
    Difference(
        r"^stream get",
        r"Nats-Stream-Source: \S+ \d+ \S+ \S+ \S+ (?P<life>\w{8})$",
        "random on nats-server, a digest on kvcore",
    ),
    # Server identity.
    Difference(
        r"^(rtt|account info)",
        r"nats://127\.0\.0\.1:(?P<port>\d+)",
        "each server listens on a free port",
    ),
    Difference(
        r"^account info", r"Connected Address: 127\.0\.0\.1:(?P<port>\d+)$", "a free port too"
    ),
    Difference(
        r"^account info",
        r"Connected Server ID: (?P<id>[A-Z0-9]{56})$",
        "chosen randomly at startup",
    ),
    Difference(
        r"^account info",
        r"Connected Server Version: (?P<version>\d+\.\d+\.\d+)$",
        "kvcore reports the version whose client features it has",
    ),
    Difference(
        r"^stream (info|state)",
        r"(?:Host Version: |_nats\.ver\": \")(?P<version>\d+\.\d+\.\d+)",
        "kvcore reports the version whose client features it has",
    ),
    Difference(
        r"^stream (info|state)",
        r"(?:hosted at level |_nats\.level\": \")(?P<level>\d)",
        "kvcore has the JetStream API of level 1: per-key TTL, no atomic batches or counters",
    ),
    Difference(
        r"^account info",
        r"Client ID: (?P<id>\d+)$",
        "nats-server also assigns IDs to its internal clients",
    ),
    # Measurements.
    Difference(r"^rtt", rf": (?P<rtt>{AGE})$", "measured"),
    Difference(r"^account info", rf"RTT: (?P<rtt>{AGE})$", "measured"),
)
