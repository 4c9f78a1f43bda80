"""Generate the API reference from docstrings with pdoc."""

from pathlib import Path

import pdoc
from pygments.formatters import HtmlFormatter

from kvcore import testing
from scripts.website.links import TEMPLATES, link_guides

MODULES = ("kvcore.lab", "kvcore.cluster", "kvcore.testing", "kvcore.verify.raft_harness")


def build(folder: Path) -> None:
    """Write one page per public module, and a search index, into `folder`."""
    pdoc.render.configure(
        docformat="google",
        footer_text="kvcore is licensed under Apache-2.0.",
        show_source=False,
        template_directory=TEMPLATES / "api",
    )
    dark_syntax = HtmlFormatter(style="github-dark").get_style_defs(".pdoc-code")
    pdoc.render.env.globals["dark_syntax"] = dark_syntax
    pdoc.render.env.filters["link_guides"] = link_guides
    # pdoc reads a module's __dict__, so it would miss lazy exports.
    vars(testing).update({name: getattr(testing, name) for name in testing.__all__})
    pdoc.pdoc(*MODULES, output_directory=folder)
