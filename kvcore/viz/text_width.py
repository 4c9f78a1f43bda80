"""Estimate the width of a label without loading a font.

The table holds character widths for DejaVu Sans. It is wider than most fonts, so a label that fits
here also fits in the reader's font. Unknown characters count as wide.
"""

from bisect import bisect_right

_ADVANCE = {
    **dict.fromkeys("'ijlIJ", 0.29),
    **dict.fromkeys(" ,.·/:;\\|f", 0.35),
    **dict.fromkeys("-()[]t!r", 0.41),
    **dict.fromkeys('"*_`‖–sz?', 0.53),
    **dict.fromkeys("cLFk", 0.58),
    **dict.fromkeys("vxyPTYaoeESbdghnpqu$0123456789{}µ", 0.64),
    **dict.fromkeys("KAVBRXZC", 0.7),
    **dict.fromkeys("UHNDG▲▶&OQ", 0.79),
    **dict.fromkeys("w#+<=>^~×→✕✗←↑↓↻M●○", 0.87),
}
_WIDE = 1.0
_BOLD = 1.18  # width of DejaVu Sans Bold relative to the regular weight
_MONO = 0.605
_SIZES = {"small": 11.0, "big": 15.0}
_SIZE = 12.0


def width(text: str, style: str = "") -> float:
    """Return the width of `text` in SVG units. `style` is a string of CSS classes."""
    classes = style.split()
    size = next((_SIZES[name] for name in classes if name in _SIZES), _SIZE)
    if "mono" in classes:
        return len(text) * _MONO * size
    advance = sum(_ADVANCE.get(char, _WIDE) for char in text) * size
    return advance * (_BOLD if "bold" in classes or "big" in classes else 1.0)


def shortened(text: str, max_width: float, style: str = "") -> str:
    """Truncate `text` with an ellipsis to fit `max_width`."""
    if width(text, style) <= max_width:
        return text
    lengths = range(2, len(text))
    extra = bisect_right(lengths, max_width, key=lambda end: width(text[:end] + "…", style))
    return text[: 1 + extra].rstrip() + "…"


def lines(text: str, max_width: float, style: str = "") -> list[str]:
    """Wrap `text` at spaces to fit `max_width`, truncating words that are too long."""
    wrapped: list[str] = []
    for word in text.split(" "):
        longer = f"{wrapped[-1]} {word}" if wrapped else word
        if wrapped and width(longer, style) <= max_width:
            wrapped[-1] = longer
        else:
            wrapped.append(shortened(word, max_width, style))
    return wrapped
