"""Browser test of the `course/examples/fleet` page."""

import signal
from contextlib import closing

import pytest
from playwright.sync_api import expect, sync_playwright

from tests.support.chromium import FLAGS
from tests.support.fleet_example import FleetExample
from tests.support.wait import PAGE_S

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.xdist_group("fleet page")]


def test_page_shows_rollout_progress(chromium, screenshots, tmp_path):
    thrown = []
    with (
        closing(FleetExample("processes", tmp_path / "log")) as example,
        sync_playwright() as playwright,
    ):
        browser = playwright.chromium.launch(executable_path=chromium, args=FLAGS)
        page = browser.new_page()
        page.on("pageerror", lambda error: thrown.append(str(error)))
        page.set_default_timeout(PAGE_S * 1000)
        page.goto(example.url)
        page.get_by_role("button", name="a good configuration").press("Enter")
        status = page.get_by_role("status")
        status.filter(has_text="v2 is being rolled out.").wait_for()
        page.get_by_role("img", name="Which service runs which version").filter(
            has_text="v2 for 50 %"
        ).wait_for()
        status.filter(has_text="v2: done.").wait_for()
        page.get_by_text("Show as a table").click()
        expect(page.get_by_role("cell", name="v2 for all")).to_be_visible()
        page.screenshot(path=screenshots / "fleet.png")

        page.set_viewport_size({"width": 375, "height": 800})
        page.locator('#picture svg[width="343"]').wait_for()  # drawn narrower, not scaled down
        button = page.get_by_role("button", name="a good configuration")
        button.click()
        example.process.send_signal(signal.SIGINT)
        status.filter(has_text="Disconnected").wait_for()
        assert button.is_disabled()
        button.evaluate("button => button.onclick({})")  # a click just before the page noticed
        assert example.process.wait() == 0
        assert page.locator("#servers").inner_text() == ""
        browser.close()
    assert thrown == []
