"""The player in JupyterLab, attached to real server processes."""

import pytest

pytestmark = [pytest.mark.browser, pytest.mark.serial, pytest.mark.xdist_group("browser")]

LESSON = "11_limits_and_retention.ipynb"  # any lesson works: the tests add their own cells
BUCKET = """
from kvcore.lab import Cluster, player
from nats.js.api import KeyValueConfig
cluster = Cluster.processes(3)
client = await cluster.connect(name="app")
kv = await client.jetstream().create_key_value(KeyValueConfig(bucket="b", replicas=3))
await kv.put("colour", b"blue")
player(cluster)
"""
LEADER = "print(await cluster.leader('b'))"


@pytest.fixture
def shown(lab):
    """Yield the player of a three-process cluster."""
    lab.open(LESSON)
    lab.run(BUCKET)
    yield lab.page.locator(".kv-player")
    lab.run("cluster.close()")
    assert lab.errors() == []


def test_click_crashes_leader_and_diagram_shows_successor(lab, shown, screenshots):
    first = lab.run(LEADER).strip()
    shown.locator(f'[data-key="server {first}"]').click()
    shown.get_by_role("button", name=f"crash {first}").click()
    shown.locator(f'[data-key="server {first}"]:has-text("crashed")').wait_for()
    shown.locator('.scene [data-key^="server"]:has-text("▲ leader")').wait_for()
    second = lab.run(LEADER).strip()
    assert second != first
    assert shown.locator(f'[data-key="server {second}"]:has-text("▲ leader")').count() == 1
    assert f'await cluster.crash("{first}")' in shown.locator("pre").inner_text()
    for theme in ("light", "dark"):
        lab.theme(theme)
        shown.screenshot(path=screenshots / f"player-of-processes-{theme}.png")


def test_hides_time_controls_and_unsupported_actions(shown):
    names = shown.get_by_role("button").all_inner_texts()
    assert not {"Play", "‹ event", "event ›", "½ s ›", "election", "commit"} & set(names)
    assert shown.get_by_role("slider").count() == 0
    shown.locator('[data-key="link n1 n2"]').focus()
    shown.page.keyboard.press("Enter")
    shown.locator(".hands:has-text('The processes backend does not support cut')").wait_for()
    assert shown.get_by_role("button", name="drop messages").count() == 0


def test_diagram_updates_during_cpu_bound_cell(lab, shown, tmp_path):
    has_seen = tmp_path / "seen"
    lab.start(
        "import threading\nfrom pathlib import Path\n"
        "threading.Timer(0, cluster.members[2].signal, [9]).start()\n"
        f"while not Path({str(has_seen)!r}).exists(): pass"
    )
    shown.locator('[data-key="server n3"]:has-text("crashed")').wait_for()
    has_seen.touch()
    lab.finish()


def test_client_puts_typed_value(lab, shown):
    shown.locator('[data-key="client app"]').click()
    shown.get_by_role("textbox").fill("size=10")
    shown.get_by_role("button", name="put or get").click()
    shown.locator(".values:has-text('size = 10')").wait_for()
    assert lab.run("print((await kv.get('size')).value)") == "b'10'\n"


def test_five_servers_fit_a_laptop_screen_and_shutdown_is_reported(lab, measure_spare_height):
    lab.open(LESSON)
    lab.run(BUCKET.replace("3", "5"))
    shown = lab.page.locator(".kv-player")
    shown.locator(".values:has-text('blue')").wait_for()
    shown.locator('[data-key^="entry n5"]').first.wait_for()
    shown.locator('[data-key="server n5"]').click()
    shown.get_by_role("button", name="crash n5").click()
    shown.locator("pre").wait_for()
    assert measure_spare_height(shown) >= 0
    lab.js("await lesson.sessionContext.shutdown();")
    shown.get_by_role("alert").filter(has_text="kernel").wait_for()
