"""Parse monitoring queries, and define the types that reports share.

`GET /connz?subs=1&limit=10` is equivalent to a `$SYS.REQ.SERVER.PING.CONNZ` request with
`{"subscriptions":true,"limit":10}`. `QUERY_OPTIONS` lists each report's options: their HTTP names,
JSON names and defaults. Unknown options are ignored, as in nats-server, because tools send options
that not every server supports. A value of the wrong type is rejected.

Options about accounts, gateways and MQTT are not supported.
"""

from collections.abc import Iterable, Mapping
from typing import Final, TypeAlias

from kvcore.jetstream.clocks import Clock
from kvcore.jetstream.documents import get_json_type
from kvcore.jetstream.go_format import rfc3339
from kvcore.limits import MAX_JSON_ITEMS, MAX_SUBJECT_BYTES, SECOND_NS, Nanos
from kvcore.nats import json_text
from kvcore.nats.integers import INT64, parse_integer
from kvcore.node.io import UsageMeasured
from kvcore.structs import FrozenStruct

QueryValue: TypeAlias = bool | int | str

_TRUE = ("1", "t", "T", "TRUE", "true", "True")
_FALSE = ("0", "f", "F", "FALSE", "false", "False")
_STATES = ("open", "closed", "all")


class MonitorQueryError(Exception):
    """An invalid monitoring query. `code` is the HTTP status; the message is sent to the client."""

    def __init__(self, text: str, code: int = 400) -> None:
        super().__init__(text)
        self.code = code


class QueryOption(FrozenStruct):
    """A query option's URL name, JSON name and default value, which also defines its type."""

    http: str
    json: str
    default: QueryValue


_PAGE_OPTIONS: Final = (
    QueryOption("offset", "offset", default=0),
    QueryOption("limit", "limit", default=0),
)


def _define_flags(*names: str) -> tuple[QueryOption, ...]:
    """Define boolean options. Write `http:json` if the URL and JSON names differ."""
    pairs = ((name.partition(":")[0], name.rpartition(":")[2]) for name in names)
    return tuple(QueryOption(http, json, default=False) for http, json in pairs)


def _define_strings(*names: str) -> tuple[QueryOption, ...]:
    pairs = ((name.partition(":")[0], name.rpartition(":")[2]) for name in names)
    return tuple(QueryOption(http, json, default="") for http, json in pairs)


QUERY_OPTIONS: Mapping[str, tuple[QueryOption, ...]] = {
    "varz": (),
    "statsz": (),
    "idz": (),
    "routez": (),
    "gatewayz": (),
    "leafz": (),
    "raftz": (),
    "connz": (
        *_PAGE_OPTIONS,
        *_define_flags("auth", "subs:subscriptions", "subs-detail:subscriptions_detail"),
        *_define_strings("sort", "user", "acc", "filter_subject"),
        QueryOption("cid", "cid", default=0),
        QueryOption("state", "state", default="open"),
    ),
    "subsz": (
        *_PAGE_OPTIONS,
        *_define_flags("subs:subscriptions"),
        *_define_strings("acc:account", "test"),
    ),
    "jsz": (
        *_PAGE_OPTIONS,
        *_define_flags("accounts", "streams", "consumers:consumer", "config", "raft"),
        *_define_strings("acc:account"),
    ),
    "healthz": (
        *_define_flags(
            "js-enabled-only", "js-enabled", "js-server-only", "js-meta-only", "details"
        ),
        *_define_strings("account", "stream", "consumer"),
    ),
    "accountz": _define_strings("acc:account"),
    "accstatz": (),
}


class MonitorQuery(FrozenStruct):
    """A request for one monitoring report, with options keyed by their URL names."""

    endpoint: str
    options: Mapping[str, QueryValue]

    def flag(self, name: str) -> bool:
        """Return the value of a boolean option."""
        return bool(self.options[name])

    def number(self, name: str) -> int:
        """Return the value of an integer option."""
        return int(self.options[name])

    def text(self, name: str) -> str:
        """Return the value of a string option."""
        return str(self.options[name])

    @property
    def offset(self) -> int:
        """The index of the page's first item. Use it in a slice: it is too large for `islice`."""
        return max(0, self.number("offset"))

    def limit(self, maximum: int) -> int:
        """Return the requested page size, which defaults to and is capped at `maximum`."""
        requested = self.number("limit")
        return min(requested, maximum) if requested > 0 else maximum


def build_default_query(endpoint: str) -> MonitorQuery:
    """Return a query for an endpoint with all options at their defaults."""
    return MonitorQuery(endpoint, {field.http: field.default for field in QUERY_OPTIONS[endpoint]})


def from_url(endpoint: str, pairs: Iterable[tuple[str, str]]) -> MonitorQuery:
    """Parse URL parameters into a query. For a repeated parameter, the first value wins.

    Raises:
        MonitorQueryError: A value has the wrong type.
    """
    parameters = dict(reversed(list(pairs)))
    options: dict[str, QueryValue] = {}
    for field in QUERY_OPTIONS[endpoint]:
        text = parameters.get(field.http, "")
        if field.http == "subs" and text.lower() == "detail":
            options["subs-detail"] = True
        elif text:
            options[field.http] = _parse_option(field, text)
    return MonitorQuery(endpoint, {**build_default_query(endpoint).options, **options})


def _parse_option(field: QueryOption, text: str) -> QueryValue:
    match field.default:
        case bool():
            if text not in _TRUE + _FALSE:
                raise MonitorQueryError(f"{field.http} must be true or false, not {text!r}")
            return text in _TRUE
        case int():
            if (number := parse_integer(text)) is None:
                raise MonitorQueryError(f"{field.http} must be a number, not {text!r}")
            return number
        case _:
            return text


def parse_body(payload: bytes) -> dict[str, json_text.Json]:
    """Parse a request body as a JSON object. An empty body counts as `{}`.

    Raises:
        MonitorQueryError: The body is not a JSON object, or has too many items.
    """
    if json_text.has_too_many_items(payload):
        raise MonitorQueryError(f"request has more than {MAX_JSON_ITEMS} items")
    try:
        document = json_text.loads(payload) if payload.strip() else {}
    except (ValueError, RecursionError) as error:
        raise MonitorQueryError(f"invalid JSON: {error}") from None
    if document is None:
        return {}
    if not isinstance(document, dict):
        raise MonitorQueryError(f"an object is expected, not a JSON {get_json_type(document)}")
    return document


def from_json(endpoint: str, document: Mapping[str, json_text.Json]) -> MonitorQuery:
    """Build a query from the JSON body of a `$SYS` request.

    Raises:
        MonitorQueryError: A value has the wrong type or is out of range.
    """
    options = dict(build_default_query(endpoint).options)
    for field in QUERY_OPTIONS[endpoint]:
        value = document.get(field.json)
        if field.http == "state" and type(value) is int and 0 <= value < len(_STATES):
            value = _STATES[value]
        if value is None:
            continue
        if type(value) is not type(field.default):
            raise MonitorQueryError(f"{field.json} can't be a JSON {get_json_type(value)}")
        if type(value) is int and value not in INT64:
            raise MonitorQueryError(f"{field.json} is out of range")
        if type(value) is str and len(value) > MAX_SUBJECT_BYTES:
            raise MonitorQueryError(f"{field.json} has more than {MAX_SUBJECT_BYTES} characters")
        assert isinstance(value, QueryValue)
        options[field.http] = value
    return MonitorQuery(endpoint, options)


Document: TypeAlias = Mapping[str, object]


class Report(FrozenStruct):
    """A monitoring response: an HTTP status code and a JSON document."""

    status: int
    document: Document


class Usage(FrozenStruct):
    """The resource usage of the server process.

    Attributes:
        memory: Bytes in use.
        cores: The machine's core count.
        cpu_percent: Usage of one core since the previous measurement, or None for the first.
    """

    memory: int
    cores: int
    cpu_percent: float | None


def format_time(clock: Clock, time: Nanos) -> str:
    """Return a monotonic time as an RFC 3339 date."""
    return rfc3339(clock.date_of(time))


class UsageMeter:
    """Tracks the process's CPU and memory usage; `usage` is None until the first measurement."""

    def __init__(self) -> None:
        self.usage: Usage | None = None
        self._last: tuple[Nanos, UsageMeasured] | None = None

    def update(self, measured: UsageMeasured, now: Nanos) -> None:
        """Update `usage` from a new measurement."""
        percent = None
        if self._last is not None and now > self._last[0]:
            previous_at, previous = self._last
            percent = round(100 * (measured.cpu - previous.cpu) / (now - previous_at), 1)
        self.usage = Usage(measured.memory, measured.cores, percent)
        self._last = now, measured


def format_uptime(elapsed: Nanos) -> str:
    """Format a duration in nanoseconds as nats-server does, for example `2d3h0m5s`."""
    seconds = max(0, elapsed) // SECOND_NS
    minutes, seconds = divmod(seconds, 60)
    hours, minutes = divmod(minutes, 60)
    days, hours = divmod(hours, 24)
    years, days = divmod(days, 365)
    parts = ((years, "y"), (days, "d"), (hours, "h"), (minutes, "m"), (seconds, "s"))
    formatted = [f"{count}{unit}" for count, unit in parts]
    while len(formatted) > 1 and formatted[0].startswith("0"):
        del formatted[0]
    return "".join(formatted)
