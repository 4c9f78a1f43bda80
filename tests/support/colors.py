"""Look up the palette's colors and measure their contrast."""

from kvcore.viz.palette import TOKENS, Token

TEXT_CONTRAST = 4.5
GRAPHIC_CONTRAST = 3.0


def named(name: str) -> Token:
    """Return the color token with this name."""
    return next(token for token in TOKENS if token.name == name)


def contrast(first: str, second: str) -> float:
    """Return the WCAG 2 contrast ratio of two colors, from 1 to 21."""
    luminances = sorted((_compute_luminance(first), _compute_luminance(second)), reverse=True)
    return (luminances[0] + 0.05) / (luminances[1] + 0.05)


def _compute_luminance(color: str) -> float:
    channels = [int(color[offset : offset + 2], 16) / 255 for offset in (1, 3, 5)]
    low = 0.04045
    linear = [c / 12.92 if c <= low else ((c + 0.055) / 1.055) ** 2.4 for c in channels]
    return 0.2126 * linear[0] + 0.7152 * linear[1] + 0.0722 * linear[2]
