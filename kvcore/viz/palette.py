"""Diagram colors for light and dark themes, and the style sheet that applies them.

Each role has one color: a leader is always blue. Text has a contrast ratio of at least 4.5:1
against the background, and shapes at least 3:1. Color is never the only cue: `sign` describes the
label, shape or dash pattern with the same meaning.

JupyterLab records its theme in an attribute of `<body>`. Other pages follow the system theme.
An image follows the `color-scheme` of its page, which JupyterLab also sets. Its background is
opaque, so it stays readable in a browser that gives it the system theme instead.
"""

from typing import Literal, TypeAlias

from kvcore.structs import FrozenStruct

Use: TypeAlias = Literal["text", "graphic", "ground", "fill"]


class Token(FrozenStruct):
    """A named color. `use` determines the required contrast ratio."""

    name: str
    light: str
    dark: str
    use: Use
    sign: str


_TERM_TINTS = (  # light and dark; neighbors differ along the blue-yellow axis or in lightness
    ("#E8EAED", "#30353B"),
    ("#B5D8F7", "#173A5C"),
    ("#FBEBB0", "#594A12"),
    ("#DCC8F5", "#432E66"),
    ("#D2F0CD", "#24573A"),
    ("#F8C9B0", "#5E2C1C"),
)

TOKENS = (
    Token("ground", "#FFFFFF", "#111111", "ground", ""),
    Token("fill", "#EDF0F3", "#262B30", "fill", "solid edge: committed"),
    Token("ink", "#1A1D21", "#E8EAED", "text", ""),
    Token("line", "#8A939C", "#6F7982", "graphic", ""),
    Token("leader", "#0067A5", "#56B4E9", "text", "▲ and the word"),
    Token("follower", "#5A6570", "#A8B3BD", "text", "the word"),
    Token("candidate", "#B84A00", "#E69F00", "text", "vote dots and the word"),
    Token("client", "#00735A", "#35C79B", "text", "its own lane"),
    Token("lost", "#B3005E", "#F781BF", "text", "×, strike-through and the word"),
    Token("unknown", "#7A5B00", "#D9C34A", "text", "dotted edge and ?"),
    Token("key1", "#4A50B5", "#A5ABFF", "text", "the key's name, a solid bar"),
    Token("key2", "#8A4B20", "#E0A878", "text", "the key's name, a dashed bar"),
    Token("key3", "#5B6A00", "#C3CF6A", "text", "the key's name, a dotted bar"),
    Token("key4", "#8A3C7E", "#E3A0D8", "text", "the key's name, a bar of two lengths"),
    *(
        Token(f"term{number}", light, dark, "fill", "the term's number")
        for number, (light, dark) in enumerate(_TERM_TINTS, 1)
    ),
)

_SANS = 'system-ui,"Segoe UI","Helvetica Neue","DejaVu Sans",Arial,sans-serif'
_MONO = 'ui-monospace,"DejaVu Sans Mono",Menlo,Consolas,monospace'


def get_term_tint(term: int | None) -> str:
    """Return the CSS class that fills a log entry of this term; `logs.js` does the same."""
    return f"term{(term - 1) % len(_TERM_TINTS) + 1}" if term else "boxed"


def format_color_variables() -> str:
    """Return the CSS that defines each color as a variable, for both themes."""
    light = "".join(f"--kv-{token.name}:{token.light};" for token in TOKENS)
    dark = "".join(f"--kv-{token.name}:{token.dark};" for token in TOKENS)
    return (
        f".kv{{{light}}}"
        f"@media (prefers-color-scheme:dark){{.kv{{{dark}}}}}"
        f'body[data-jp-theme-light="true"] .kv{{{light}}}'
        f'body[data-jp-theme-light="false"] .kv{{{dark}}}'
    )


def stylesheet() -> str:
    """Return the CSS variables for both themes and the classes that diagrams use."""
    fills = "".join(
        f".kv .{token.name}{{fill:var(--kv-{token.name})}}"
        f".kv .{token.name}-edge{{stroke:var(--kv-{token.name});fill:none}}"
        for token in TOKENS
    )
    texts = "".join(
        f".kv text.{token.name}{{fill:var(--kv-{token.name})}}"
        for token in TOKENS
        if token.use in ("text", "ground")
    )
    return (
        f"{format_html_rules()}{fills}"
        f".kv text{{font:12px {_SANS};fill:var(--kv-ink)}}"
        f".kv text.small{{font-size:11px}}.kv text.bold{{font-weight:700}}"
        f".kv text.big{{font-size:15px;font-weight:700}}"
        f".kv text.mono{{font-family:{_MONO}}}"
        f"{texts}"
        ".kv .boxed{fill:var(--kv-fill)}.kv .dashed{stroke-dasharray:5 3}"
        ".kv text.halo{paint-order:stroke;stroke:var(--kv-ground);stroke-width:3px}"
        ".kv .dotted{stroke-dasharray:2 3}.kv .struck{text-decoration:line-through}"
    )


def format_html_rules() -> str:
    """Return the CSS for the HTML around a diagram: its frame and its table."""
    return (
        f"{format_color_variables()}"
        f"div.kv{{font:12px {_SANS};max-width:720px;"
        "color:var(--kv-ink);background:var(--kv-ground)}"
        ".kv details{margin:4px 8px 8px}.kv summary{cursor:pointer;font-size:12px}"
        ".kv summary:focus-visible{outline:2px solid var(--kv-leader);outline-offset:2px}"
        ".kv table{border-collapse:collapse;font-size:12px;margin:6px 0;color:var(--kv-ink)}"
        ".kv th,.kv td{border:1px solid var(--kv-line);padding:3px 8px;text-align:left;"
        "vertical-align:top;white-space:pre-wrap;background:var(--kv-ground)}"
        ".kv svg,div.kv>img{display:block;max-width:100%;height:auto}div.kv>img{margin:0}"
    )
