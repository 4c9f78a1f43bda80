"""Update the option tables in docs/configuration.md from kvcore/server/config/options.py."""

from collections import defaultdict
from pathlib import Path

from kvcore.server.config.options import SECTIONS, Option

PAGE = Path(__file__).parent.parent / "docs" / "configuration.md"
MARKER = "<!-- Generated below this line by `python -m scripts.options_table`. -->"


def render_page() -> str:
    """Return the page's hand-written part followed by the current tables."""
    lines = [PAGE.read_text(encoding="utf-8").partition(MARKER)[0] + MARKER]
    for section, options in SECTIONS.items():
        lines += [
            "",
            f"### {section}",
            "",
            "| options (aliases) | status | note |",
            "|---|---|---|",
        ]
        rows = defaultdict(list)
        for option in options:
            rows[option.status, _render_note(option)].append(_render_names(option))
        lines += (
            f"| {', '.join(row)} | {status} | {note} |" for (status, note), row in rows.items()
        )
    return "\n".join(lines) + "\n"


def _render_names(option: Option) -> str:
    name, *aliases = (f"`{name}`" for name in option.names)
    return f"{name} ({', '.join(aliases)})" if aliases else name


def _render_note(option: Option) -> str:
    link = option.section and f"see [{option.section}](#{option.section.replace(' ', '-')})"
    return "; ".join(filter(None, (option.note, link)))


if __name__ == "__main__":
    PAGE.write_text(render_page(), encoding="utf-8")
