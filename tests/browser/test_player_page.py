"""The player's saved HTML page works without a server or a network."""

import asyncio
import json
from random import Random

import pytest
from nats.js.api import KeyValueConfig

from kvcore.cluster.simulated import SimulatedCluster
from kvcore.lab.players import player
from kvcore.player.events import EventReader
from kvcore.player.page import bundle_scripts
from kvcore.player.state import apply, state_after
from kvcore.sim.simulation import Simulation
from kvcore.viz.palette import get_term_tint
from tests.support.chromium import FLAGS
from tests.support.colors import named
from tests.support.observed_run import observe_run

pytestmark = [pytest.mark.browser, pytest.mark.xdist_group("browser")]


async def crash(simulation):
    """Writes, a crash of the leader, a partition, a restart, and time for elections."""
    client = await simulation.connect(name="app")
    config = KeyValueConfig(bucket="b", replicas=3)
    kv = await client.jetstream().create_key_value(config)
    await kv.put("colour", b"blue")
    leader = simulation.leader("KV_b")
    simulation.crash(leader)
    await asyncio.sleep(1)
    simulation.partition([simulation.leader("KV_b")])
    simulation.restart(leader)
    await asyncio.sleep(1)
    simulation.heal()
    await asyncio.sleep(1)
    await kv.delete("colour")


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """Return the recording of a run and the path of its saved page."""
    path = tmp_path_factory.mktemp("player") / "run.html"
    with Simulation(3, seed=7) as simulation:
        simulation.run(crash(simulation))
        reader = EventReader(simulation)
        reader.read()
        player(SimulatedCluster(simulation)).save(path)
    return reader.recording, path


@pytest.fixture(scope="module")
def observed_runs():
    single = observe_run(1, seed=1, faults={"crash": 1, "power-cut": 1})
    return {1: single, 3: observe_run(3, seed=1), 5: observe_run(5, seed=1)}


@pytest.fixture(scope="module")
def page(chromium, run, observed_runs):
    # Requests the runs first: simulations cannot start while Playwright's event loop runs.
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium, args=FLAGS)
        page = browser.new_page(viewport={"width": 1280, "height": 900}, reduced_motion="reduce")
        thrown = []
        page.on("pageerror", thrown.append)
        page.goto(f"file://{run[1]}")
        yield page
        browser.close()
        assert thrown == []


def test_page_state_matches_python_at_random_times(page, run):
    recording, _ = run
    rng = Random(1)
    for _ in range(40):
        moment = rng.randrange(recording.end)
        shown = page.evaluate(
            """at => {
                player.playback.goTo(at, player.playback.countAt(at));
                return player.playback.state;
            }""",
            moment,
        )
        assert shown == state_after(each.change for each in recording.events if each.at <= moment)


# Feeds the updates to a new player, then visits each state backward and forward.
FIND_MISMATCHES = """text => {
    const [[first, ...updates], states] = JSON.parse(text);
    const root = document.body.appendChild(document.createElement("div"));
    const other = new player.constructor(root, first);
    for (const part of updates) other.extend(part);
    root.remove();
    const isEqual = (a, b) => typeof a === "object" && typeof b === "object"
        ? Object.keys({...a, ...b}).every(key => isEqual(a[key], b[key])) : a === b;
    return [...states.toReversed(), ...states].filter(([count, state]) => {
        other.playback.goTo(0, count);
        return !isEqual(other.playback.state, JSON.parse(state));
    }).map(([count]) => count);
}"""


@pytest.mark.parametrize("servers", [1, 3, 5])
def test_page_state_matches_python_after_every_event_of_a_fault_run(page, observed_runs, servers):
    run = observed_runs[servers]
    state = {}
    states = []
    for count, event in enumerate(run.recording.events, 1):
        if event.change:
            apply(state, event.change)
            states.append((count, json.dumps(state)))
    assert len(states) > 100
    assert page.evaluate(FIND_MISMATCHES, json.dumps([run.parts, states])) == []


@pytest.mark.parametrize("theme", ["dark", "light"])
def test_entries_have_the_number_and_tint_of_their_term(page, theme):
    page.emulate_media(color_scheme=theme)
    page.locator(".kv-player").press("End")
    entries = page.locator('[data-key^="entry"]').evaluate_all(
        r"""entries => entries.map(entry => [
            Number(entry.textContent.match(/term (\d+)/)[1]),
            getComputedStyle(entry.querySelector("rect")).fill,
        ])"""
    )
    assert len(dict(entries)) > 2
    for term, fill in entries:
        color = getattr(named(get_term_tint(term)), theme)
        assert fill == f"rgb{tuple(bytes.fromhex(color[1:]))}"


def test_keys_step_and_jump(page):
    page.locator(".kv-player").focus()
    now = page.locator(".caption")
    page.keyboard.press("Home")
    page.keyboard.press("f")
    assert "crashes" in now.inner_text()
    page.keyboard.press("e")
    elected = now.inner_text()
    assert "becomes leader in term" in elected
    page.keyboard.press("ArrowRight")
    assert now.inner_text() != elected
    page.keyboard.press("ArrowLeft")
    assert now.inner_text() == elected


# Draws one entry that has replaced a lost one, and returns its labels with their boxes.
DRAW_REPLACED_ENTRY = """([lost, text]) => {
    const replica = {role: "follower", last: 1, synced: 0, log: {1: 2}, truncated: {1: 1}};
    const root = document.body.appendChild(document.createElement("div"));
    const shown = new player.constructor(root, {
        servers: ["n1"], begin: 0, end: 0, shown: 0, group: "g", start: 0, beatsStart: 0,
        events: [], beats: [], timers: {}, texts: {g: {"1.1": lost, "1.2": text}},
        state: {groups: {g: {replicas: {n1: replica}}}},
    });
    const texts = [...root.querySelectorAll(".logs .thing > text:last-child")].map(
        (each) => [each.textContent, each.getBoundingClientRect().toJSON()]);
    const description = root.querySelector("[data-key^=entry]").ariaLabel;
    shown.observer.disconnect();
    root.remove();
    return [texts, description];
}"""


@pytest.mark.parametrize(
    ("lost", "badge", "text", "explanation"),
    [
        ("✗ k1=c2.17", "× k1=c2.17", "set date", "set date (the leader's clock time"),
        ("k1 ✕", "× delete k1", "create consumer", "(the server's own command, not a put)"),
        ("k1=1", "× k1=1", "a=1", "a=1, of term 2"),
    ],
)
def test_entry_is_explained_and_its_labels_are_whole(page, lost, badge, text, explanation):
    texts, description = page.evaluate(DRAW_REPLACED_ENTRY, [lost, text])
    (remark, left), (shown, right) = texts
    assert (remark, shown) == ("not on disk", badge)
    assert left["right"] < right["left"]
    assert explanation in description


PAYLOAD = '" data-injected="\'></title></option><img data-injected src=x onerror=alert(1)>'

# Replaces each field of a recording in turn, and then each name, and draws the result.
FIND_INJECTIONS = """async ([code, text, names, payload]) => {
    const file = URL.createObjectURL(new Blob([code], {type: "text/javascript"}));
    const {Player} = await import(file);
    const fields = new Set();
    JSON.parse(text, (key, value) => (typeof value === "object" || fields.add(key), value));
    const withField = (field) => JSON.parse(text, (key, value) =>
        key === field && typeof value !== "object" ? payload : value);
    const inJson = JSON.stringify(payload).slice(1, -1);
    const withName = (name) => JSON.parse(text.replaceAll(name, inJson));
    const words = [...fields].filter((field) => /^[a-z]/i.test(field));
    const parts = [...words.map((w) => [w, withField(w)]), ...names.map((n) => [n, withName(n)])];
    const found = {injected: [], shown: []};
    for (const [name, part] of parts) {
        const root = document.body.appendChild(document.createElement("div"));
        const inspect = () => {
            if (root.querySelector("[data-injected]")) found.injected.push(name);
            if (root.textContent.includes(payload)) found.shown.push(name);
        };
        try {
            const shown = new Player(root, part);
            root.querySelector("details").open = true;
            for (let index = 1; index < shown.steps.length; index += 5) {
                shown.jump(index);
                inspect();
            }
            shown.observer.disconnect();
        } catch (error) { // a value of the wrong type may stop the drawing, but nothing more
            if (!(error instanceof TypeError || error instanceof RangeError)) throw error;
            inspect();
        }
        root.remove();
    }
    return found;
}"""


def test_no_name_value_or_number_becomes_markup(page, run):
    text = json.dumps(run[0].part())
    names = ["n1", "app", "colour", "blue", "KV_b"]
    found = page.evaluate(FIND_INJECTIONS, [bundle_scripts(), text, names, PAYLOAD])
    assert found["injected"] == []
    assert {"term", "role", "state", "last", "commit", "text", *names} <= set(found["shown"])


@pytest.mark.parametrize("name", ["__proto__", "constructor"])
def test_names_of_object_properties_are_ordinary_names(page, run, name):
    text = json.dumps(run[0].part()).replace('"app"', f'"{name}"').replace("colour", name)
    shown = page.evaluate(
        """text => {
            const root = document.body.appendChild(document.createElement("div"));
            const part = JSON.parse(text);
            const other = new player.constructor(root, part);
            other.jump(other.steps.findIndex((step) => step.kind === "fault"));
            root.remove();
            return {text: root.textContent, leaked: Object.keys({...Object.prototype, ...Object})};
        }""",
        text,
    )
    assert f"{name} = blue" in shown["text"]
    assert f"client {name}" in shown["text"]
    assert shown["leaked"] == []


def test_discarded_view_does_not_unsubscribe_next_view(page, run):
    """JupyterLab may render an output twice while its cell runs.

    The kernel counts views: each sends "read" once the cell ends, and "leave" when it is removed.
    """
    commands = page.evaluate(
        """async ([code, part]) => {
            const file = URL.createObjectURL(new Blob([code], {type: "text/javascript"}));
            const view = (await import(file)).default;
            const commands = [];
            const model = {
                get: (name) => (name === "part" ? part : []), on() {}, off() {},
                send: (message) => commands.push(message.do),
                widget_manager: {get_model: () => model},
            };
            const notebook = document.createElement("div");
            notebook.className = "jp-NotebookPanel";
            notebook.innerHTML = "<div class=jp-InputPrompt>[*]:</div><div></div>";
            const render = () => view.render({model, el: notebook.lastChild});
            (await render())();
            const leave = await render();
            notebook.firstChild.textContent = "[1]:";
            while (!commands.length) await new Promise((done) => setTimeout(done, 10));
            leave();
            return commands;
        }""",
        [bundle_scripts(), run[0].part()],
    )
    assert commands == ["read", "leave"]
