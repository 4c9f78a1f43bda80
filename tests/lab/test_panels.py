"""The HTML form of verdicts, hints and source code."""

from types import SimpleNamespace
from xml.etree import ElementTree as ET

import pytest

from kvcore.lab import check, panels
from kvcore.lab.checks import exercise
from kvcore.lab.checks.feedback import CheckResult, Rejected, passed, show_verdict
from kvcore.viz.logstrip import StripEntry, log_strip

MARKUP = "<script>a & b</script> `<img src=x>` f('<i>')"


def parse(html):
    return ET.fromstring(f"<body>{html}</body>")


@pytest.fixture
def outputs(monkeypatch):
    shown = []
    monkeypatch.setattr("IPython.display.display", lambda data, **_: shown.append(data))
    shell = SimpleNamespace(user_ns={}, display_pub=SimpleNamespace(publish=None))
    monkeypatch.setattr("IPython.get_ipython", lambda: shell)
    return shown


def test_verdict_escapes_learner_text(outputs):
    show_verdict(CheckResult("90a", Rejected(MARKUP, MARKUP).to_verdict(), "90a.key", MARKUP))
    page = parse(outputs[0]["text/html"])
    assert not {"script", "img", "i"} & {element.tag for element in page.iter()}
    assert [code.text for code in page.iter("code")] == ["<img src=x>", "f('<i>')"] * 3


@pytest.mark.parametrize("form", ["text/html", "text/plain"])
def test_verdict_has_score_and_whole_requirement_but_no_hint_id(outputs, form):
    required = str(list(range(500)))
    show_verdict(
        CheckResult("90a", Rejected("[]", required, score=(2, 5)).to_verdict(), "90a.key", "Count.")
    )
    assert required in outputs[0][form]
    assert "2 of 5" in outputs[0][form]
    assert "90a.key" not in outputs[0][form]


@pytest.mark.parametrize("render", [panels.render_python, panels.render_preformatted])
def test_rendering_preserves_text(render):
    source = f'def f(a):\n    return {{a < 1: "{MARKUP}"}}  # <b>'
    assert "".join(parse(render(source)).itertext()) == source


def check_with_diagram(monkeypatch, diagram):
    result = CheckResult("90a", passed(diagram=diagram), "", "")
    monkeypatch.setattr(exercise, "grade", lambda *_, **__: result)
    return check("90a", abs, seed=1)


def test_diagram_follows_verdict(outputs, monkeypatch, sample_course):
    picture = log_strip([StripEntry(1, "a")])
    check_with_diagram(monkeypatch, lambda: picture)
    assert outputs[1:] == [picture]


def test_printed_text_is_folded_below_the_verdict_and_stays_text(outputs, capsys, sample_course):
    check("90a", lambda _number: print(MARKUP))
    verdict, folded = (parse(output["text/html"]) for output in outputs)
    assert "NOT YET" in verdict.findtext(".//strong")
    assert folded.findtext(".//details/summary") == "Your code's output (1 line)"
    assert folded.findtext(".//details/pre") == MARKUP
    assert capsys.readouterr().out == ""


def test_diagram_that_reruns_the_answer_prints_nothing(outputs, monkeypatch, capsys, sample_course):
    picture = log_strip([StripEntry(1, "a")])
    check_with_diagram(monkeypatch, lambda: print("again") or picture)
    assert (outputs[1:], capsys.readouterr().out) == ([picture], "")


def test_verdict_survives_broken_diagram(outputs, monkeypatch, capsys, sample_course):
    assert check_with_diagram(monkeypatch, lambda: 1 / 0)
    assert len(outputs) == 1
    assert "ZeroDivisionError" in capsys.readouterr().out
