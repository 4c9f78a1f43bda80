import pytest

from kvcore.viz.text_width import lines, shortened, width

STYLES = ("", "bold", "mono")
WORDS = {  # their widths at size 12 in DejaVu Sans, DejaVu Sans Bold and DejaVu Sans Mono
    "commit index 4": (93, 107, 98),
    "n1 is leader in term 12": (138, 160, 161),
    "cut: n1 n2 ‖ n3 n4 n5": (128, 144, 147),
    "put a=5 → #2": (84, 93, 84),
    "▲ leader · term 2": (103, 119, 119),
    "× truncated": (71, 88, 77),
    "WWWWMMMM": (88, 100, 56),
    "illicit lilt": (43, 58, 84),
    "$KV.b.key_1": (72, 81, 77),
    "100 %": (40, 40, 35),
}


@pytest.mark.parametrize("text", WORDS)
def test_width_estimate_is_conservative(text):
    for style, real in zip(STYLES, WORDS[text], strict=True):
        assert real - 1 <= width(text, style) <= 1.25 * real + 3, style


def test_long_text_is_truncated_with_ellipsis():
    assert shortened("commit index", 500) == "commit index"
    cut = shortened("commit index", 50)
    assert cut.endswith("…")
    assert width(cut) <= 50


def test_wraps_at_spaces_within_width():
    wrapped = lines("the leader of the minority acks nothing", 90)
    assert " ".join(wrapped) == "the leader of the minority acks nothing"
    assert all(width(each) <= 90 for each in wrapped)
    assert len(wrapped) > 1
