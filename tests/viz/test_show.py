import os
import subprocess
import sys

import pytest

from kvcore.viz import StripEntry, log_strip, show
from kvcore.viz.figure import Table


def test_show_rejects_other_types():
    with pytest.raises(TypeError, match="show_plot"):
        show(42)


def test_show_prints_text_alternative(capsys):
    show(log_strip([StripEntry(1, "a", "v")], title="b"))
    assert capsys.readouterr().out.startswith("b: 1 message stored, revisions 1 to 1.")


def test_table_escapes_html_and_marks_newlines():
    table = Table(("k",), (("<b>\n",),))
    assert "<td>&lt;b&gt;\n</td>" in table.html()
    assert table.text() == "k\n<b>⏎"


IN_A_SHELL = """
from IPython.core.interactiveshell import InteractiveShell
from IPython.utils.capture import capture_output
shell = InteractiveShell.instance()
code = '''
from kvcore.viz import StripEntry, log_strip, show
show(log_strip([StripEntry(1, "a", "v")]))
'''
with capture_output() as out:
    result = shell.run_cell(code)
result.raise_error()
for each in out.outputs:
    print(sorted(each.data), each.data["text/html"][:16])
"""


@pytest.mark.slow
def test_ipython_output_has_html_and_plain_text(tmp_path):
    done = subprocess.run(
        [sys.executable, "-c", IN_A_SHELL],
        env={**os.environ, "IPYTHONDIR": str(tmp_path)},
        capture_output=True,
        text=True,
        check=True,
    )
    lines = done.stdout.splitlines()
    assert lines == ["['text/html', 'text/plain'] <div class=\"kv\">"]
