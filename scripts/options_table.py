"""Update the option tables in docs/configuration.md from kvcore/server/config/options.py."""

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
            "| option and aliases | status | note |",
            "|---|---|---|",
        ]
        lines += map(_render_row, options)
    return "\n".join(lines) + "\n"


def _render_row(option: Option) -> str:
    names = ", ".join(f"`{name}`" for name in option.names)
    link = option.section and f"see [{option.section}](#{option.section.replace(' ', '-')})"
    return f"| {names} | {option.status} | {'; '.join(filter(None, (option.note, link)))} |"


if __name__ == "__main__":
    PAGE.write_text(render_page(), encoding="utf-8")
