"""Classify small single-key histories by consistency model, and draw them.

Prices only rise, so a lower price is an older one. A put without a reply may take effect at any
time after it began, or never. The search tries every order, so keep histories to about a dozen
calls.
"""

from collections.abc import Iterator, Mapping, Sequence

from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture, Table
from kvcore.viz.svg import Canvas
from kvcore.viz.text_width import width

INITIAL_PRICE = 10
NOT_ANSWERED = float("inf")
LINEARIZABLE = "linearizable"
BOTH = "monotonic reads, read your writes"
MONOTONIC = "monotonic reads"
READ_YOUR_WRITES = "read your writes"
NONE = "none"
MODELS = (LINEARIZABLE, BOTH, MONOTONIC, READ_YOUR_WRITES, NONE)


class PriceCall(FrozenStruct):
    """A put or get of a price, with the times of its request and reply."""

    client: str
    operation: str  # "put" or "get"
    price: int
    began: float
    ended: float = NOT_ANSWERED
    name: str = ""  # for a question to refer to

    @property
    def label(self) -> str:
        """A label such as "put 12" or "get → 12", with a question mark for an unknown outcome."""
        prefix = f"{self.name}: " if self.name else ""
        if self.operation == "get":
            return f"{prefix}get → {self.price}"
        return f"{prefix}put {self.price}{' ? no reply' if self.ended == NOT_ANSWERED else ''}"


def classify_history(calls: Sequence[PriceCall]) -> str:
    """Return the strongest consistency model in `MODELS` that the history satisfies."""
    if linearize(calls) is not None:
        return LINEARIZABLE
    guarantees = []
    if is_monotonic(calls):
        guarantees.append(MONOTONIC)
    if reads_own_writes(calls):
        guarantees.append(READ_YOUR_WRITES)
    return ", ".join(guarantees) or NONE


def is_monotonic(calls: Sequence[PriceCall]) -> bool:
    """Return whether the history satisfies monotonic reads."""
    return all(
        earlier.price <= later.price
        for earlier, later in _iter_session_pairs(calls)
        if earlier.operation == "get" and later.operation == "get"
    )


def reads_own_writes(calls: Sequence[PriceCall]) -> bool:
    """Return whether the history satisfies read your writes."""
    return all(
        earlier.price <= later.price
        for earlier, later in _iter_session_pairs(calls)
        if earlier.operation == "put" and later.operation == "get"
    )


def _iter_session_pairs(calls: Sequence[PriceCall]) -> Iterator[tuple[PriceCall, PriceCall]]:
    """Yield each pair of one client's calls in which the first ended before the second began."""
    for earlier in calls:
        for later in calls:
            if earlier.client == later.client and earlier.ended <= later.began:
                yield earlier, later


def linearize(calls: Sequence[PriceCall]) -> tuple[PriceCall, ...] | None:
    """Return a linearization of the calls, or None if there is none."""
    return next(iter_linearizations(calls), None)


def iter_linearizations(
    calls: Sequence[PriceCall], price: int = INITIAL_PRICE
) -> Iterator[tuple[PriceCall, ...]]:
    """Yield each valid order of the calls.

    Each call takes effect between its request and its reply, and each get returns the latest put. A
    put without a reply may be omitted.
    """
    if all(call.ended == NOT_ANSWERED for call in calls):
        yield ()
        return
    earliest_end = min(call.ended for call in calls)
    for call in calls:
        if call.began >= earliest_end or (call.operation == "get" and call.price != price):
            continue
        rest = [other for other in calls if other is not call]
        for order in iter_linearizations(rest, call.price):
            yield call, *order


def _find_anomalies(calls: Sequence[PriceCall]) -> list[PriceCall]:
    """Return gets whose removal makes the history linearizable, preferring few and late ones."""
    anomalies: list[PriceCall] = []
    rest = list(calls)
    while linearize(rest) is None:
        gets = [call for call in rest if call.operation == "get"]
        sole_causes = [g for g in gets if linearize([e for e in rest if e is not g]) is not None]
        anomaly = (sole_causes or gets)[-1]
        anomalies.append(anomaly)
        rest.remove(anomaly)
    return anomalies


# Drawing.

_LEFT, _RIGHT, _TOP = 70, 700, 48
_ROW, _BAR_HEIGHT = 46, 22
_COLUMN, _GRID_ROW = 358, 32  # in a grid of histories


def history_diagram(calls: Sequence[PriceCall], *, title: str) -> Picture:
    """Draw each call as a bar, with one row per client.

    Dots mark linearization points, and crosses mark gets that fit no order.
    """
    anomalies = _find_anomalies(calls)
    order = linearize([call for call in calls if call not in anomalies])
    points = _choose_linearization_points(order or ())
    canvas = Canvas()
    canvas.text(16, 22, title, "big")
    bottom = _draw_calls(canvas, calls, _Frame(16, _LEFT, _RIGHT, _TOP, _ROW), points, anomalies)
    _draw_footer(canvas, bottom + 2, "   ● the instant when a call takes effect" if points else "")
    alt = _describe_history(title, calls, points, anomalies)
    table = _build_table(calls, points, anomalies)
    return Picture(canvas.render(bottom + 12, title, alt), alt, table)


def history_grid(histories: Mapping[str, Sequence[PriceCall]], *, title: str) -> Picture:
    """Draw named histories in two columns, without revealing whether they are linearizable."""
    canvas = Canvas()
    canvas.text(16, 22, title, "big")
    top = bottom = 34.0
    for position, (name, calls) in enumerate(histories.items()):
        x = 8 + position % 2 * _COLUMN
        top = top if position % 2 else bottom
        canvas.text(x + 6, top + 17, name, "big")
        frame = _Frame(x + 6, x + 36, x + _COLUMN - 14, top + 24, _GRID_ROW)
        end = _draw_calls(canvas, calls, frame, {}, ())
        canvas.rect(x, top, _COLUMN - 10, end - top, "line-edge")
        bottom = max(bottom, end + 10)
    _draw_footer(canvas, bottom + 8)
    alt = " ".join(
        f"{name}: {', '.join(f'{call.client} {call.label}' for call in calls)}."
        for name, calls in histories.items()
    )
    rows = tuple(
        (name, *row[:-1])
        for name, calls in histories.items()
        for row in _build_table(calls, {}, ()).rows
    )
    table = Table(("history", "client", "call", "start", "end"), rows)
    return Picture(canvas.render(bottom + 18, title, alt), alt, table)


def plain_history(calls: Sequence[PriceCall]) -> Picture:
    """Draw one history for a question, with a guide at each request and reply."""
    canvas = Canvas()
    bottom = _draw_calls(canvas, calls, _Frame(16, _LEFT, _RIGHT, 14, 38, has_guides=True), {}, ())
    _draw_footer(canvas, bottom + 10)
    table = _build_table(calls, {}, ())
    rows = tuple(row[:-1] for row in table.rows)
    alt = " ".join("{1}, by {0}, starts at time {2} and ends at {3}.".format(*row) for row in rows)
    alt = alt.replace("ends at never", "never ends")
    return Picture(
        canvas.render(bottom + 18, "A history", alt), alt, Table(table.columns[:-1], rows)
    )


class _Frame(FrozenStruct):
    """Where a history is drawn."""

    names: float  # the x coordinate of the clients' names
    left: float
    right: float
    top: float
    row_height: float
    has_guides: bool = False  # to compare the ends of bars in different rows


def _draw_calls(
    canvas: Canvas,
    calls: Sequence[PriceCall],
    frame: _Frame,
    points: Mapping[PriceCall, float],
    anomalies: Sequence[PriceCall],
) -> float:
    """Draw one row per client, and return the y coordinate below the last."""
    last = max(max(e.began, 0 if e.ended == NOT_ANSWERED else e.ended) for e in calls) * 1.05
    first = min(call.began for call in calls)
    clients = list(dict.fromkeys(call.client for call in calls))
    left, right = frame.left, frame.right

    def x(at: float) -> float:
        return round(left + (right - left) * (min(at, last) - first) / (last - first), 1)

    bottom = frame.top + len(clients) * frame.row_height
    times = {at for call in calls for at in (call.began, call.ended)} - {NOT_ANSWERED}
    for at in sorted(times) if frame.has_guides else ():
        canvas.line(x(at), frame.top - 6, x(at), bottom - 6, "line-edge dotted")
    for row, client in enumerate(clients):
        y = frame.top + row * frame.row_height
        canvas.text(frame.names, y + 16, client, "bold")
        canvas.line(
            left, y + _BAR_HEIGHT + 4, right, y + _BAR_HEIGHT + 4, "line-edge", stroke_width="1"
        )
    for call in calls:
        y = frame.top + clients.index(call.client) * frame.row_height
        if frame.has_guides:  # keep them out of the label
            canvas.rect(x(call.began), y, x(call.ended) - x(call.began), _BAR_HEIGHT, "ground")
        _draw_bar(canvas, (x(call.began), x(call.ended), y), call, is_wrong=call in anomalies)
        if call in points:
            canvas.circle(x(points[call]), y + _BAR_HEIGHT + 4, 5, "client")
    return bottom


def _draw_footer(canvas: Canvas, y: float, legend: str = "") -> None:
    canvas.text(_LEFT, y, f"The price starts at {INITIAL_PRICE}.{legend}", "small")
    canvas.text(_RIGHT, y, "time →", "small", text_anchor="end")


def _draw_bar(
    canvas: Canvas, position: tuple[float, float, float], call: PriceCall, *, is_wrong: bool
) -> None:
    start, end, y = position
    edge = "lost-edge" if is_wrong else "client-edge"
    style = "unknown-edge dashed" if call.ended == NOT_ANSWERED else edge
    canvas.rect(start, y, max(end - start, 3), _BAR_HEIGHT, style, stroke_width="1.6")
    label_width = width(call.label, "small")
    x = round(start + min(5, (end - start - label_width) / 2), 1)
    if label_width > end - start - 6:  # the label doesn't fit inside the bar
        x = end + 6 if end + 6 + label_width < _RIGHT else start - 6 - label_width
    canvas.text(x, y + 15, call.label, "small")
    if is_wrong:
        middle = round((start + end) / 2, 1)
        canvas.text(middle, y + _BAR_HEIGHT + 9, "×", "lost big", text_anchor="middle")


def _choose_linearization_points(order: Sequence[PriceCall]) -> dict[PriceCall, float]:
    """Choose an increasing sequence of instants, one within each call's interval."""
    points: dict[PriceCall, float] = {}
    now = 0.0
    for position, call in enumerate(order):
        now = max(now, call.began)
        latest = min([call.ended, *(other.ended for other in order[position:])])
        now += (latest - now) / 3 if latest != NOT_ANSWERED else 0
        points[call] = now
    return points


def _describe_history(
    title: str,
    calls: Sequence[PriceCall],
    points: Mapping[PriceCall, float],
    anomalies: Sequence[PriceCall],
) -> str:
    order_text = ", then ".join(f"{call.client} {call.label}" for call in points)
    if not anomalies:
        return f"{title}: {len(calls)} calls, linearizable as {order_text}."
    crossed = " and ".join(f"{call.client} {call.label}" for call in anomalies)
    return (
        f"{title}: {len(calls)} calls. No order explains {crossed}. The others fit: {order_text}."
    )


def _build_table(
    calls: Sequence[PriceCall],
    points: Mapping[PriceCall, float],
    anomalies: Sequence[PriceCall],
) -> Table:
    def format_time(at: float) -> str:
        return "never" if at == NOT_ANSWERED else f"{at:g}"

    positions = {call: str(position) for position, call in enumerate(points, start=1)}
    rows = tuple(
        (
            call.client,
            call.label,
            format_time(call.began),
            format_time(call.ended),
            "× no valid position"
            if call in anomalies
            else positions.get(call, "need not have happened"),
        )
        for call in calls
    )
    return Table(("client", "call", "start", "end", "order"), rows)
