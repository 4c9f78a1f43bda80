"""Bundle a recording, the player's scripts and its styles into one offline HTML page."""

import json
from html import escape
from importlib.resources import files
from typing import Any

from kvcore.viz.palette import stylesheet

_SCRIPTS = (
    "markup.js",
    "playback.js",
    "steps.js",
    "geometry.js",
    "scene.js",
    "logs.js",
    "player.js",
    "position.js",
    "live.js",
)
_PAGE = """<!doctype html>
<html lang="en"><head><meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">
<title>{title}</title>
<style>{style}
html{{background:#fff}}body{{margin:12px}}.kv.kv-player{{margin:auto}}
main{{margin:auto;max-width:1280px}}h1{{font:600 18px system-ui,sans-serif;color:var(--kv-ink)}}
@media (prefers-color-scheme:dark){{html{{background:#111}}}}</style></head>
<body><main class="kv"><h1>{title}</h1><div id="player"></div></main>
<script type="application/json" id="recording">{recording}</script>
<script type="module">{script}
</script></body></html>
"""


def bundle_scripts(*, is_standalone: bool = False) -> str:
    """Return the player's scripts as one JavaScript module. A standalone one starts the player."""
    folder = files(__package__)
    names = (*_SCRIPTS, "standalone.js") if is_standalone else _SCRIPTS
    return "\n".join(folder.joinpath(name).read_text("utf-8") for name in names)


def bundle_styles() -> str:
    """Return the shared diagram stylesheet followed by the player's."""
    return stylesheet() + files(__package__).joinpath("player.css").read_text("utf-8")


def render_page(recording: dict[str, Any], title: str) -> str:
    """Render a standalone HTML page from the result of `Recording.part()`."""
    text = json.dumps(recording, separators=(",", ":"))
    safe = text.replace("<", "\\u003c")  # so that no value can close the script element
    script = bundle_scripts(is_standalone=True)
    return _PAGE.format(title=escape(title), style=bundle_styles(), recording=safe, script=script)
