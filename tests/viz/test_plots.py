"""Plots have alt text and are readable in both themes."""

from base64 import b64decode
from io import BytesIO

import pytest

from kvcore.lab import show_plot
from tests.support.colors import GRAPHIC_CONTRAST, contrast


@pytest.fixture
def plt():
    import matplotlib.pyplot as plt

    plt.switch_backend("agg")
    with plt.style.context("kvcore.viz.course"):
        yield plt
    plt.close("all")


def test_a_plot_is_shown_once_as_an_opaque_image_with_alt_text(plt, monkeypatch):
    shown = []
    monkeypatch.setattr("IPython.display.display", lambda bundle, **_: shown.append(bundle))
    plt.plot([1, 2])
    show_plot('Puts to "$KV.b" rise.')
    (bundle,) = shown
    assert bundle["text/markdown"].startswith('<img alt="Puts to &quot;&#36;KV.b&quot; rise."')
    assert plt.imread(BytesIO(b64decode(bundle["image/png"])))[..., 3].min() == 1
    with pytest.raises(ValueError, match="no figure"):
        show_plot("The figure has been closed.")


def test_alt_text_is_required(plt):
    for not_alt_text in (" ", plt.figure()):
        with pytest.raises(ValueError, match="alt text"):
            show_plot(not_alt_text)


def test_series_contrast_with_the_background(plt):
    colors = plt.rcParams["axes.prop_cycle"].by_key()["color"]
    assert min(contrast(color, "#FFFFFF") for color in colors) >= GRAPHIC_CONTRAST
