"""Every step of every lesson's player agrees with the lessons, and can be read."""

import math
import re
from itertools import groupby, pairwise

import nbformat
import pytest

from kvcore.lessons import notebooks, number
from tests.support.chromium import FLAGS
from tests.support.notebook import run

pytestmark = [pytest.mark.browser, pytest.mark.xdist_group("lesson-players")]

PLAYER_CALL = re.compile(r"^player\(.*", re.MULTILINE)
LESSONS = {number(path): path for path in notebooks() if '"player(' in path.read_text("utf-8")}
READ_STEPS = """() => player.steps.map((step, index) => {
    player.jump(index);
    const all = (selector) => [...document.querySelectorAll(selector)];
    const box = (element) => element.getBoundingClientRect();
    const isInside = ({x, y}, {left, right, top, bottom}) =>
        left < x && x < right && top < y && y < bottom;
    const points = all(".scene line").flatMap((line) =>
        Array.from({length: 41}, (_, part) => line
            .getPointAtLength(line.getTotalLength() * part / 40)
            .matrixTransform(line.getScreenCTM())));
    const isCrossed = (label) => (area => points.some((at) => isInside(at, area)))(box(label));
    const overflows = (text) => text.textContent
        && box(text).right > box(text.parentNode.querySelector("rect") ?? player.root).right - 3;
    const caption = player.part(".caption");
    const replicas = Object.entries(player.scene.replicas);
    return {
        ...step,
        caption: caption.textContent,
        replicas: Object.fromEntries(replicas.map(([name, {role, term, votes}]) =>
            [name, {role, term, votes: {...votes}, status: player.playback.status(name)}])),
        side: player.part(".side").textContent,
        timers: all("[data-timer]").map((timer) => timer.dataset.timer),
        controls: all(".bar button, .bar input, .actions, summary")
            .map((control) => [box(control).x, box(control).y]),
        unreadable: [
            ...all(".label").filter(isCrossed),
            ...all(".thing text").filter(overflows),
            ...(caption.scrollHeight > caption.clientHeight ? [caption] : []),
        ].map((element) => element.textContent.trim()),
    };
})"""


def save_player(lesson, path):
    """Run a lesson up to its player, and save that as a page."""
    notebook = nbformat.read(LESSONS[lesson], 4)
    (cell,) = [cell for cell in notebook.cells if PLAYER_CALL.search(cell.source)]
    cell.source = PLAYER_CALL.sub(lambda call: f"({call[0]}).save({str(path)!r})", cell.source)
    del notebook.cells[notebook.cells.index(cell) + 1 :]
    run(notebook)


@pytest.fixture(scope="module", params=LESSONS)
def lesson(request):
    return request.param


@pytest.fixture(scope="module")
def steps(lesson, chromium, tmp_path_factory):
    """Return the steps of a lesson's player, each with what the page shows at its end."""
    from playwright.sync_api import sync_playwright

    path = tmp_path_factory.mktemp("player") / "run.html"
    save_player(lesson, path)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium, args=FLAGS)
        page = browser.new_page(viewport={"width": 954, "height": 768})  # a cell on a laptop
        page.goto(path.as_uri())
        steps = page.evaluate(READ_STEPS)
        browser.close()
    assert len(steps) > 5
    return steps


def list_arrivals(steps, kind, receiver, at):
    """Return the messages of these steps that have reached a receiver by a time."""
    return [
        event
        for step in steps
        for event in step["events"]
        if (event["kind"], event.get("to")) == (kind, receiver)
        and not (event.get("lost") or event.get("lostAt"))
        and event.get("until", math.inf) <= at
    ]


def test_effects_follow_their_causes(steps):
    causes = {
        "VoteReply": "RequestVote",
        "refused VoteReply": "RequestVote",
        "AppendReply": "AppendEntries",
        "read AppendReply": "read AppendEntries",
        "answer": "request",
    }
    for index, step in enumerate(steps):
        for event in step["events"]:
            if cause := causes.get(event["kind"]):
                arrived = list_arrivals(steps[:index], cause, event["from"], event["at"])
                assert event["to"] in [each["from"] for each in arrived], step["caption"]
        if commit := re.match(r"(\S+) commits #(\d+).*a majority", step["caption"]):
            acks = list_arrivals(steps[:index], "AppendReply", commit[1], step["start"])
            assert any(int(ack["label"].split("#")[1]) >= int(commit[2]) for ack in acks), commit[0]
        if "are lost" in step["caption"] or "is lost" in step["caption"]:
            assert "fault" in [each["kind"] for each in steps[:index]]


def test_a_vote_counts_when_it_arrives(steps):
    began = {}
    for index, step in enumerate(steps):
        for name, replica in step["replicas"].items():
            if replica["role"] == "candidate" and replica["status"] == "up":
                campaign = steps[began.setdefault((name, replica["term"]), index) : index + 1]
                votes = list_arrivals(campaign, "VoteReply", name, step["at"])
                assert set(replica["votes"]) == {name, *(vote["from"] for vote in votes)}
                assert name in step["timers"]


def test_only_the_leader_is_forwarded_to_and_servers_restart_as_followers(steps):
    for before, step in pairwise(steps):
        for event in step["events"]:
            if event["kind"] == "forward":
                assert before["replicas"][event["from"]]["role"] != "leader"
                assert before["replicas"][event["to"]]["role"] == "leader"
            if event["kind"] == "candidate":
                assert "votes for itself" in step["caption"]


def test_captions_stay_long_enough_and_the_run_is_short(lesson, steps):
    """These are the planned durations, which don't depend on the machine."""
    for caption, alike in groupby(steps[1:-1], lambda step: step["summary"] or step["caption"]):
        assert sum(step["duration"] for step in alike) >= 40 * len(caption), caption
    shortest, longest = (15, 30) if lesson == "04" else (0, 90)
    assert shortest < steps[-1]["offset"] / 1000 < longest


def test_a_violation_shows_its_revisions_and_whose_values_these_are(lesson, steps):
    if lesson == "13":
        (step,) = [step for step in steps if step["kind"] == "violation"]
        assigned, known = re.findall(r" (\d+)", step["caption"])
        assert step["side"].count(f"rev {assigned}") == 2
        assert f"rev {known}" in step["side"]
        assert "according to n2" in step["side"]
    elif lesson != "b5":  # the other players run a correct Raft
        assert not any("according to" in step["side"] for step in steps)


def test_controls_never_move(steps):
    assert all(step["controls"] == steps[0]["controls"] for step in steps)


def test_no_text_is_crossed_or_cut_off(steps):
    assert [(i, step["unreadable"]) for i, step in enumerate(steps) if step["unreadable"]] == []
