"""Exercise verdicts and their printed form, which is at most six lines long.

A rejection shows what was observed, what was required, the seed that reproduces it, how to see the
trace, and one hint. The verdicts are PASS, NOT YET, NOT ATTEMPTED and UNKNOWN. UNKNOWN means that
the check was inconclusive; it never counts as a pass.

A check function builds its `Verdict` with one of four functions:

    passed("every key, on 8 logs")
    not_yet("get('a') gave 3", "revision 7", seed=4, hint="revision_per_key", trace=lines)
    not_attempted("S4, S5")            # rarely needed: stubs are found before the check runs
    unknown("the cluster never became ready")
"""

from collections.abc import Callable
from enum import Enum

from kvcore.structs import FrozenStruct
from kvcore.viz.figure import Picture

LINES_COUNT = 6
FACT_CHARACTERS = 160


class VerdictStatus(Enum):
    """The four verdicts, each with its symbol."""

    PASS = ("PASS", "✓")
    NOT_YET = ("NOT YET", "✗")
    NOT_ATTEMPTED = ("NOT ATTEMPTED", "○")
    UNKNOWN = ("UNKNOWN", "?")

    @property
    def text(self) -> str:
        """The verdict's name, such as "NOT YET"."""
        return self.value[0]

    @property
    def symbol(self) -> str:
        """The symbol printed before the verdict's name."""
        return self.value[1]


class Verdict(FrozenStruct):
    """The result of a check function. `hint` is a key of the exercise's `wrong`, or empty."""

    status: VerdictStatus
    observed: str = ""
    required: str = ""
    seed: int | None = None
    hint: str = ""
    trace: tuple[str, ...] = ()
    diagram: Callable[[], Picture] | None = None  # lazy, so that grading draws nothing
    score: tuple[int, int] | None = None  # parts passed and parts in total, for partial credit


def passed(observed: str = "", *, diagram: Callable[[], Picture] | None = None) -> Verdict:
    """Return a PASS verdict; `observed` summarizes what was tested."""
    return Verdict(VerdictStatus.PASS, observed, diagram=diagram)


def not_yet(
    observed: str,
    required: str,
    *,
    seed: int | None = None,
    hint: str = "",
    trace: tuple[str, ...] | list[str] = (),
    diagram: Callable[[], Picture] | None = None,
    score: tuple[int, int] | None = None,
) -> Verdict:
    """Return a NOT YET verdict; `trace` lists the steps of the failing case, one per line.

    If `observed` mentions a coroutine, the hint about a missing `await` replaces `hint`.
    """
    hint = "await" if "<coroutine object" in observed or "'coroutine' object" in observed else hint
    return Verdict(
        VerdictStatus.NOT_YET, observed, required, seed, hint, tuple(trace), diagram, score
    )


def not_attempted(placeholders: str = "") -> Verdict:
    """Return a NOT ATTEMPTED verdict that names the remaining placeholders."""
    return Verdict(VerdictStatus.NOT_ATTEMPTED, required=placeholders)


def unknown(
    reason: str, *, more: str = "", seed: int | None = None, trace: tuple[str, ...] = ()
) -> Verdict:
    """Return an UNKNOWN verdict for an inconclusive check; `more` is a call to try next."""
    return Verdict(VerdictStatus.UNKNOWN, reason, more, seed=seed, trace=trace)


class NotPassed(Exception):  # noqa: N818 - learners read this name
    """Raised by `check` for every verdict but PASS if `KVCOURSE_STRICT=1`."""


class CheckResult:
    """The result of `check`. After a pass it is true and `hint_id` is empty."""

    def __init__(
        self,
        exercise_id: str,
        verdict: Verdict,
        hint_id: str,
        hint_text: str,
        names: tuple[str, ...] = (),
    ) -> None:
        self.id = exercise_id
        self.verdict = verdict
        self.hint_id = hint_id
        self.hint_text = hint_text
        self.names = names  # the answers' names in the notebook

    def __bool__(self) -> bool:
        return self.verdict.status is VerdictStatus.PASS

    @property
    def status(self) -> str:
        """PASS, NOT YET, NOT ATTEMPTED or UNKNOWN."""
        return self.verdict.status.text

    @property
    def text(self) -> str:
        """The verdict as printed, at most six lines long."""
        return "\n".join(format_verdict(self))

    def __repr__(self) -> str:
        return f"<{self.id}: {self.status}{' ' + self.hint_id if self.hint_id else ''}>"

    def _ipython_display_(self) -> None:
        """Suppress the cell output, because `check` has already printed the verdict."""


def format_verdict(result: CheckResult) -> list[str]:
    """Format a verdict as lines: heading, observed, required, seed, trace and hint."""
    verdict = result.verdict
    lines = [f"{verdict.status.symbol} {verdict.status.text}  {result.id}"]
    if verdict.status is VerdictStatus.PASS:
        return [*lines, f"  tried     {clip(verdict.observed)}"] if verdict.observed else lines
    label = {VerdictStatus.NOT_ATTEMPTED: "open", VerdictStatus.UNKNOWN: "try"}.get(
        verdict.status, "required"
    )
    lines += [f"  observed  {clip(verdict.observed)}"] if verdict.observed else []
    lines += [f"  {label:<10}{clip(verdict.required)}"] if verdict.required else []
    lines += [_format_seed_line(result)] if verdict.seed is not None else []
    lines += [f'  trace     show_trace("{result.id}")'] if verdict.trace else []
    lines += [f"  hint      {result.hint_text}  [{result.hint_id}]"] if result.hint_text else []
    assert len(lines) <= LINES_COUNT
    return lines


def _format_seed_line(result: CheckResult) -> str:
    seed = result.verdict.seed
    names = ", ".join(result.names)
    return f'  seed      {seed}: check("{result.id}", {names}, seed={seed}) runs this case alone'


def clip(text: str, width: int = FACT_CHARACTERS) -> str:
    """Collapse text to one line, and elide its middle if it exceeds `width` characters."""
    line = " ".join(text.split())
    if len(line) <= width:
        return line
    half = (width - 3) // 2
    return f"{line[:half]} … {line[-half:]}"


def short_repr(value: object, width: int = 60) -> str:
    """Return a one-line `repr` of at most `width` characters."""
    return clip(repr(value), width)


def print_message(text: str) -> None:
    """Print a message for the learner."""
    print(text)
