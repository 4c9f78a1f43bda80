import re

import pytest

from kvcore.viz.palette import TOKENS, get_term_tint, stylesheet
from tests.support.colors import GRAPHIC_CONTRAST, TEXT_CONTRAST, contrast, named


def carriers(use):
    return [each for each in TOKENS if each.use == use]


def test_contrast_matches_wcag():
    assert contrast("#000000", "#FFFFFF") == pytest.approx(21)
    assert contrast("#777777", "#FFFFFF") == pytest.approx(4.48, abs=0.01)


@pytest.mark.parametrize("theme", ["light", "dark"])
@pytest.mark.parametrize("ground", ["ground", "fill"])
@pytest.mark.parametrize("token", carriers("text"), ids=lambda each: each.name)
def test_text_colors_meet_minimum_contrast(token, ground, theme):
    ratio = contrast(getattr(token, theme), getattr(named(ground), theme))
    assert ratio >= TEXT_CONTRAST, f"{ratio:.2f}"


@pytest.mark.parametrize("theme", ["light", "dark"])
@pytest.mark.parametrize("token", carriers("graphic"), ids=lambda each: each.name)
def test_graphic_colors_meet_minimum_contrast(token, theme):
    ratio = contrast(getattr(token, theme), getattr(named("ground"), theme))
    assert ratio >= GRAPHIC_CONTRAST, f"{ratio:.2f}"


def test_background_colors():
    assert (named("ground").light, named("ground").dark) == ("#FFFFFF", "#111111")


def test_every_role_has_non_color_indicator():
    plain = {"ground", "ink", "line"}
    assert all(each.sign for each in TOKENS if each.name not in plain)


def test_jupyterlab_theme_overrides_system_theme():
    css = stylesheet()
    light, dark = named("ink").light, named("ink").dark
    assert css.index(f"--kv-ink:{light}") < css.index("prefers-color-scheme:dark")
    ink_by_theme = re.findall(
        r'body\[data-jp-theme-light="(\w+)"\] \.kv\{[^}]*--kv-ink:(#\w+)', css
    )
    assert ink_by_theme == [("true", light), ("false", dark)]


def test_font_size_is_at_least_11_pixels():
    sizes = [int(size) for size in re.findall(r"font(?:-size)?:(\d+)px", stylesheet())]
    assert sizes
    assert min(sizes) >= 11


@pytest.mark.parametrize("theme", ["light", "dark"])
def test_nearby_terms_have_distinct_readable_tints(theme):
    tints = {getattr(named(get_term_tint(term)), theme) for term in range(4, 10)}
    assert len(tints) == 6
    assert min(contrast(getattr(named("ink"), theme), tint) for tint in tints) >= TEXT_CONTRAST
