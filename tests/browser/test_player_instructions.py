"""Each sequence of clicks that a notebook describes reaches the result that it states."""

import re

import pytest

from kvcore.lessons import find_lesson, locate

pytestmark = [pytest.mark.browser, pytest.mark.xdist_group("browser")]

RUN_CELLS_ABOVE = r"""
    const at = cells.findIndex(c => c.cell_type === 'code' && /^player\(/m.test(c.source));
    lesson.content.activeCellIndex = at;
    await app.commands.execute('notebook:run-all-above');
    lesson.content.deselectAll();
    lesson.content.activeCellIndex = at;
    await lesson.content.scrollToItem(at);
    lesson.content.activeCell.node.focus();
    return cells.slice(at + 1, at + 4).map(cell => cell.source).join('\n');"""
IS_IN_VIEW = """() => {
    const player = document.querySelector(".kv-player");
    const paragraph = player.closest(".jp-Cell").nextElementSibling.querySelector("p, summary");
    const view = player.closest(".jp-WindowedPanel-outer").getBoundingClientRect();
    return player.getBoundingClientRect().top >= view.top
        && paragraph.getBoundingClientRect().bottom <= view.bottom;
}"""
# No timeout is involved, so a speed beyond those on offer only shortens the test.
SPEED_UP = """select => {
    select.selectedOptions[0].value = 50;
    select.dispatchEvent(new Event("change", {bubbles: true}));
}"""
RECORD_CLOCK = r"""clock => {
    window.shownTimes = [];
    const record = () => shownTimes.push(parseFloat(clock.textContent.split("\n")[1]));
    new MutationObserver(record).observe(clock, {childList: true});
}"""


class LessonPlayer:
    """The player of a lesson, opened with Shift+Enter and operated as its text says."""

    def __init__(self, lab, lesson, edit=None):
        lab.open(locate(find_lesson(lesson)))
        self.text = lab.js(RUN_CELLS_ABOVE)
        if edit:
            lab.js(
                """const cell = lesson.content.activeCell.model.sharedModel;
                cell.source = cell.source.replace(...given);""",
                edit,
            )
        if lesson != "playground":  # its player is in the first cell, which loads this script
            lab.page.wait_for_function("() => window.kvcoreScrolling")
        lab.page.keyboard.press("Shift+Enter")
        self.root = lab.page.locator(".kv-player[data-follows]")
        self.root.locator("[data-do=speed]").evaluate(SPEED_UP)
        self.root.locator(".now").evaluate(RECORD_CLOCK)
        lab.page.wait_for_function(IS_IN_VIEW)

    def click(self, *keys):
        for index, key in enumerate(keys):
            self.root.locator(f'[data-key="{key}"]').click(modifiers=["Shift"] if index else [])

    def press(self, label):
        assert f"`{label}`" in self.text
        self.root.get_by_role("button", name=label, exact=True).click()

    def act(self, label):
        """Press an action, and let its consequences play."""
        before = self.read("pre")
        self.press(label)
        self.settle(before)

    def put(self, client, pair):
        assert f"`{pair}`" in self.text
        before = self.read("pre")
        self.click(f"client {client}")
        self.root.page.keyboard.type(f"{pair}\n")
        self.settle(before)

    def settle(self, python):
        """Wait for a new line of Python other than a fork's, and then for the playback."""
        longer = re.compile(rf".{{{len(python)}}}(?<!= )await", re.DOTALL)
        self.root.locator("pre", has_text=longer).wait_for(state="attached")
        self.wait_for_pause()

    def wait_for_pause(self):
        self.root.get_by_role("button", name="Play", exact=True).wait_for()

    def read(self, selector):
        return self.root.locator(selector).text_content()

    def find_servers(self, words):
        cards = self.root.locator('[data-key^="server"]', has_text=words)
        return cards.locator(".name").all_text_contents()


def test_player_comes_into_view_from_far_below(laptop):
    print_first = 'print(*range(70), sep="\\n")\nplayer('
    LessonPlayer(laptop, "04", edit=["player(", print_first])
    assert laptop.page.locator(".jp-Cell:has(.kv-player)").get_by_text("68 69").count() == 1


def test_00_value_survives_a_second_failover(laptop):
    player = LessonPlayer(laptop, "00")
    player.click("server n1")
    player.act("restart n1")
    (leader,) = player.find_servers("▲")
    before = player.read("pre")
    player.click(f"server {leader}")
    player.root.get_by_role("button", name=f"crash {leader}").click()
    player.settle(before)
    (successor,) = player.find_servers("▲")
    assert successor != leader
    assert "hello" in player.read(".values")


def test_04_resumed_leader_becomes_a_follower(laptop, screenshots):
    player = LessonPlayer(laptop, "04")
    laptop.page.screenshot(path=screenshots / "player-after-shift-enter.png")
    player.press("Play")
    player.wait_for_pause()
    assert player.find_servers("▲") == ["n2"]
    player.root.get_by_role("slider").fill("0")
    for _ in range(7):
        player.press("Step")
    assert player.read(".caption") == "n3 votes for n2."
    player.root.get_by_role("slider").press("End")
    player.click("server n1")
    player.act("resume n1")
    assert player.find_servers("follower") == ["n1", "n3"]


def test_05_entry_is_committed_on_the_leader_first(laptop):
    player = LessonPlayer(laptop, "05")
    stages = []
    for _ in range(6):
        player.press("Step")
        entries = player.root.locator('[data-key^="entry"][data-key$=" 4"]')
        stages.append((entries.count(), entries.locator(".entry:not(.dashed)").count()))
    assert stages == [(0, 0), (3, 0), (3, 0), (3, 1), (3, 1), (3, 3)]


def test_11_acked_entry_is_not_on_disk(laptop):
    player = LessonPlayer(laptop, "11")
    player.put("ann", "lamp=on")
    assert "acked" in player.read('[data-key="client ann"]')
    assert "not on disk" in player.read('[data-key^="entry"]:has-text("lamp=on")')
    player.click("server n1")
    player.act("power cut n1")
    player.act("restart n1")
    assert player.find_servers("▲") == ["n1"]
    is_lost = "lamp" not in player.read(".values")
    assert ("× lamp" in player.read(".logs")) == is_lost


def test_build_4_mark_leads_to_the_crash(laptop):
    player = LessonPlayer(laptop, "b4")
    player.root.locator(".marks").get_by_text("×").click()
    assert "crashes" in player.read(".caption")
    assert player.root.locator("[data-timer]").count() == 2
    assert player.find_servers("▲") == []
    player.press("Play")
    player.wait_for_pause()
    assert len(player.find_servers("▲")) == 1


def test_challenge_two_leaders(laptop):
    player = LessonPlayer(laptop, "playground")
    player.click("server n1")
    player.act("pause n1")
    assert player.find_servers("still thinks it leads") == ["n1"]
    assert len(player.find_servers("▲")) == 1
    player.act("resume n1")
    assert "n1" in player.find_servers("follower")


def test_challenge_no_leader(laptop):
    player = LessonPlayer(laptop, "playground")
    player.click("server n1")
    player.act("isolate n1")
    player.click("server n2")
    player.act("isolate n2")
    assert player.find_servers("pre-candidate") == ["n1", "n2", "n3"]
    assert player.root.locator("[data-timer]").count() == 3
    player.act("heal the network")
    assert len(player.find_servers("▲")) == 1
    times = laptop.page.evaluate("shownTimes")
    assert times[0] < times[-1]
    assert times == sorted(times)


def test_challenge_timed_out_put_takes_effect(laptop):
    player = LessonPlayer(laptop, "playground")
    player.click("server n3")
    player.act("pause n3")
    player.put("ann", "tea=11")
    assert "timed out" in player.read('[data-key="client ann"]')
    assert "tea = 10" in player.read(".values")
    player.click("server n3")
    player.act("resume n3")
    assert "tea = 11" in player.read(".values")


@pytest.mark.parametrize("sync", ["always", "never"])
def test_challenge_acked_write_is_lost_only_without_fsync(laptop, sync):
    player = LessonPlayer(laptop, "playground", edit=["always", sync])
    player.put("ann", "tea=11")
    assert "acked, rev 2" in player.read('[data-key="client ann"]')
    player.click("server n1", "server n2", "server n3")
    player.act("power cut n1 n2 n3")
    player.act("restart n1 n2 n3")
    assert len(player.find_servers("▲")) == 1
    assert ("tea = 11" in player.read(".values")) == (sync == "always")


def test_challenge_crash_a_candidate(laptop, screenshots):
    player = LessonPlayer(laptop, "playground")
    player.click("server n1")
    player.act("isolate n1")
    assert player.find_servers("▲") == ["n2"]
    while "n2" in player.find_servers("▲"):
        player.press("Back")
    assert player.find_servers("candidate") == ["n2"]
    player.click("server n2")
    laptop.page.screenshot(path=screenshots / "player-before-fork.png")
    player.act("fork and crash n2")
    assert player.find_servers("crashed") == ["n2"]
    assert player.find_servers("▲") == []
    player.act("heal the network")
    assert len(player.find_servers("▲")) == 1
