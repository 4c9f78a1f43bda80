"""The outcomes that only nats-server may show, by their row in docs/like-nats.md.

The patterns match the descriptions in `interop/test_calls_during_faults.py` and
`differential/test_replicated.py`. `interop/test_like_nats.py` checks them against the document.
"""

import re

ALLOWED = {
    "Listing just after a replica returns, or without a fault": (
        r".*, (history|keys|new_watch): (stale|incomplete|NoKeysError)"
    ),
    "Durable consumer after a server is lost": (
        r"(crash|pause|rolling) .*, (durable_delivery|fetch_and_ack): "
        r"(stalled|timeout|NoRespondersError|ServiceUnavailableError)"
    ),
    "Request just after a paused server resumes": (
        # An update is sent 3 s after its sample begins.
        r"pause \w+, (healed, \w+|late, update): "
        r"(timeout|NoStreamResponseError|ServiceUnavailableError 10008)"
    ),
    "Request during a restart, a step-down or a crash of the client's server": (
        r"(rolling restart|step down|crash own server), early, \w+: (timeout|ServerError 10119)"
    ),
}


def is_documented(outcome: str) -> bool:
    return any(re.fullmatch(pattern, outcome) for pattern in ALLOWED.values())
