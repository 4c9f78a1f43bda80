"""The course website: static pages and lessons that run in JupyterLite."""

import os
import subprocess
import sys
from urllib.parse import parse_qs, unquote, urljoin, urlsplit

import pytest
from bs4 import BeautifulSoup

import kvcore.lab
import kvcore.testing
from kvcore.lessons import find_lesson, lessons, locate, notebooks
from tests.browser.keyboard import move_controls
from tests.browser.menus import find_wrong_menu_items
from tests.support.analysis_cells import SKIPPED_CELLS, find_analysis_cells
from tests.support.chromium import FLAGS, SLOW_WIDGET_ERROR
from tests.support.jupyterlab import Lab
from tests.support.require import ROOT, find, program, require
from tests.support.static_host import static_host
from tests.support.wait import HANG_S, PAGE_S

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.xdist_group("site")]

IS_ONLINE = os.environ.get("KVCORE_ONLINE") == "1"
LESSON = "00_start_here.ipynb"
PHONE = {"width": 390, "height": 844}
FIND_HIDDEN_CELLS = """[...document.querySelectorAll('.text tr:not(.labels) > td:not(:empty)')]
    .filter(cell => !cell.offsetWidth || cell.getBoundingClientRect().right > innerWidth)
    .map(cell => cell.textContent)"""
WRONG = "async def get_text(kv, key): return 'always the same'\n"
RIGHT = """from nats.js.errors import KeyNotFoundError
async def get_text(kv, key):
    try:
        return ((await kv.get(key)).value or b'').decode(errors='replace')
    except KeyNotFoundError:
        return None
"""
EXPERIMENT = """from kvcore.lab import Cluster, run, sweeps
async def connect():
    return (await Cluster.sim().connect()).is_connected
with sweeps._open_text_bar(1):
    print(run(connect()))
"""
LOOP_IN_CALLBACK = """from ipywidgets import Button
def loop(_):
    while True: pass
button = Button(description='Loop')
button.on_click(loop)
display(button)
"""
ANIMATION = """from IPython.display import clear_output
for frame in range(20):
    clear_output(wait=True)
    print(frame)
"""
RECORD_ACKS_AND_NOTICES = """[window.acks, window.notices] = [[], []];
lesson.sessionContext.iopubMessage.connect((_, {content}) => {
    if (content.transient?.display_id === 'kv-ack') acks.push(content.data['text/plain']);
});
app.commands.commandExecuted.connect((_, {id, args}) => {
    if (id === 'apputils:notify') notices.push(args.message);
});"""
ARE_ACKED = "return Promise.all(acks.map(url => fetch(url).then(() => false, () => true)));"
# JupyterLite's socket delivers a request on a 4 ms timer, and timers fire in order.
QUEUE_CELL = """lesson.sessionContext.session.kernel.requestExecute({code: '# queued'});
await new Promise(delivered => setTimeout(delivered, 4));"""
CHECK = "from kvcore.lab import check\ncheck('01a', get_text)"
# JupyterLab would wait ten hours after this autosave.
SLOW_AUTOSAVE = """const {contents} = app.serviceManager, {getTime} = Date.prototype;
for (const text of ['# saved slowly', '# saved soon afterward']) {
    contents.save = (...args) => {
        delete contents.save;
        Date.prototype.getTime = function () { return getTime.call(this) + 3600000; };
        return contents.save(...args);
    };
    cells.at(-1).setSource(text);
    while (lesson.context.model.dirty) await new Promise(requestAnimationFrame);
    await new Promise(requestAnimationFrame);
    Date.prototype.getTime = getTime;
}
return JSON.stringify((await contents.get(lesson.context.path, {content: true})).content);"""
EDIT_DURING_SAVE = """const {context} = lesson, {contents} = app.serviceManager, states = [];
while (context.model.dirty) await new Promise(requestAnimationFrame);
await context.save();  // after this, no real autosave is running or queued
context.saveState.connect((_, state) => states.push(state));
const autosave = context.save().then(() => context.model.dirty);
const release = await new Promise(held => contents.save = (...args) => {
    delete contents.save;  // hold only this write
    return new Promise(held).then(() => contents.save(...args));
});
cells.at(-1).setSource('# a late edit');
const manual = app.commands.execute('docmanager:save').then(() => context.model.dirty);
release();
return {dirty: [await autosave, await manual], overlapped: states[1] === 'started'};"""


@pytest.fixture(scope="session")
def site(tmp_path_factory):
    """Build the site with a player in one lesson, and yield its directory and URL."""
    require("pyodide")
    folder = tmp_path_factory.mktemp("site") / "site"
    command = [sys.executable, "-m", "scripts.website.build", str(folder), "--play", "02"]
    subprocess.run(command, cwd=ROOT, env=os.environ, check=True)
    with static_host(folder) as host:
        yield folder, f"http://127.0.0.1:{host.server_address[1]}"


@pytest.fixture(scope="module")
def browser(chromium):
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=chromium, args=FLAGS)


@pytest.fixture
def page(browser):
    """Yield a page in a fresh browser context. Any JavaScript error fails the test."""
    thrown: list[str] = []
    context = browser.new_context(viewport={"width": 1280, "height": 1000})
    page = context.new_page()
    page.set_default_timeout(PAGE_S * 1000)
    page.on("pageerror", lambda error: thrown.append(str(error)))
    yield page
    context.close()
    assert set(thrown) <= {SLOW_WIDGET_ERROR}


def open_lesson(page, address):
    """Open a lesson in JupyterLite and wait for its kernel."""
    page.goto(address)
    page.wait_for_function("() => window.jupyterapp?.shell?.currentWidget?.context?.isReady")
    lab = Lab(page)
    lab.js("await lesson.sessionContext.ready; await lesson.sessionContext.session.kernel.info;")
    return lab


def list_pages(folder):
    """Return the addresses of the static pages, relative to the site's root."""
    paths = sorted(path.relative_to(folder).as_posix() for path in folder.rglob("*.html"))
    return [path for path in paths if not path.startswith("live/")]


def test_every_internal_link_leads_to_a_file_and_its_anchor(site):
    folder, _ = site
    pages = {
        path: BeautifulSoup((folder / path).read_text("utf-8"), "html.parser")
        for path in list_pages(folder)
    }
    anchors = {path: {tag["id"] for tag in soup.select("[id]")} for path, soup in pages.items()}
    links = {
        (path, urlsplit(urljoin(f"site/{path}", tag.get("href") or tag.get("src", ""))))
        for path, soup in pages.items()
        for tag in soup.select("a[href], link[href], [src]")
    }

    def is_alive(url):
        # The prefix exposes a link that works only if the site is at its host's root.
        prefix, _, path = unquote(url.path).partition("/")
        opened = [f"live/files/{each}" for each in parse_qs(url.query).get("path", [])]
        exists = prefix == "site" and all((folder / each).is_file() for each in (path, *opened))
        names = {url.fragment, unquote(url.fragment)}
        return exists and (not url.fragment or bool(names & anchors[path]))

    internal = {(path, url) for path, url in links if not url.scheme}
    assert sorted((path, url.geturl()) for path, url in internal if not is_alive(url)) == []
    targets = {(path, url.path.removeprefix("site/")) for path, url in internal}
    assert targets >= {
        ("index.html", "lessons/glossary.html"),
        ("api/kvcore/lab.html", "docs/index.html"),
        ("docs/README.html", "docs/images/architecture.svg"),
        ("source/README.html", "lessons/extra_1_multi_key_updates.html"),
        ("lessons/13_fault_injection_testing.html", "docs/testing.html"),
        ("lessons/conclusion.html", "docs/tour.html"),
        ("api/kvcore/lab.html", "docs/like-nats.html"),
        ("api/kvcore/lab.html", "index.html"),
        ("docs/benchmarks.html", "docs/images/benchmarks.png"),
        ("docs/tour.html", "source/kvcore/raft/rules.py.html"),
    }
    assert [path for path in pages if "kvcourse" in path] == []  # these files have solutions


def test_home_page_animates_and_links_to_first_lesson(site, page, screenshots):
    _, base = site
    page.goto(base)
    assert page.locator(".lessons td:empty").count() == 0, "a lesson has no topics"
    moment = page.frame_locator("#split").locator(".now")
    moment.wait_for()
    assert page.frame_locator("#split").locator('[data-key="client ann"]').count() == 1
    shown = moment.inner_text()
    page.wait_for_function(
        """shown => document.getElementById("split").contentDocument
            .querySelector(".now").innerText !== shown""",
        arg=shown,
    )
    page.screenshot(path=screenshots / "site.png")
    assert "Pyodide (MPL-2.0)" in page.locator("footer").inner_text()
    link = page.get_by_role("link", name="Run lesson 00 here").first.get_attribute("href")
    assert link.startswith(f"live/lab/index.html?path=work/{LESSON}&")
    assert page.locator("table.lessons tbody tr").count() == len(lessons())
    link = page.get_by_role("link", name="Run lesson x1 here").get_attribute("href")
    assert link.startswith("live/lab/index.html?path=work/extras/extra_1_")


@pytest.mark.parametrize(
    ("link", "module"), [("API reference", kvcore.lab), ("kvcore.testing", kvcore.testing)]
)
def test_api_reference_documents_every_export(site, page, link, module):
    _, base = site
    page.goto(base)
    page.get_by_role("link", name=link).click()
    page.wait_for_url(f"**/api/{module.__name__.replace('.', '/')}.html")
    docstrings = {name: page.locator(f"#{name} > .docstring") for name in module.__all__}
    assert [name for name, docstring in docstrings.items() if not docstring.count()] == []


def test_lesson_page_has_outputs_and_a_player(site, page):
    _, base = site
    page.goto(f"{base}/lessons/02_buckets_and_streams.html")
    assert "1 $KV.flags.a b'on'" in page.locator("main").inner_text()
    assert page.locator("div.kv > img").first.evaluate("image => image.naturalWidth") > 0
    page.locator("iframe").scroll_into_view_if_needed()  # it loads lazily
    shown = page.frame_locator("iframe")
    moment = shown.locator(".now").inner_text()
    shown.get_by_role("button", name="Back").click()
    assert shown.locator(".now").inner_text() != moment
    page.get_by_role("link", name="All lessons").click()
    for name, title in (("conclusion", "Conclusion"), ("recipes.py", "recipes.py")):
        page.get_by_role("link", name=name).click()
        page.get_by_role("heading", name=title).wait_for()
    assert "async def compare_and_set(" in page.locator("main").inner_text()


def test_lesson_runs_and_answer_survives_reload(site, page):
    from playwright.sync_api import expect

    folder, base = site
    address = f"{base}/live/lab/index.html?path=work/{LESSON}"
    lab = open_lesson(page, address)
    lab.run_all()
    assert lab.errors() == []
    assert "get returns: b'hello'" in lab.text()
    assert "Ready for the course." in lab.text()
    assert "WARN " not in lab.text()
    view = page.locator(".jp-WindowedPanel-outer")
    expect(view).to_have_css("overflow-anchor", "none", timeout=1000 * PAGE_S)
    page.get_by_role("link", name="All lessons").click(trial=True)  # nothing covers it

    lab.run("cluster = Cluster.sim(servers=3, seed=3)\nplayer(cluster)")
    shown = page.locator(".kv-player").nth(1)
    shown.locator('[data-key="server n1"]').click()
    shown.get_by_role("button", name="crash n1").click()
    shown.locator('[data-key="server n1"]:has-text("crashed")').wait_for()
    lab.run("await cluster.restart('n1')")

    cut = shown.locator(".scene .wall").first
    lab.run("await cluster.partition(['n1'], ['n2', 'n3'])")
    cut.wait_for(state="attached")
    lab.run("await cluster.heal()")
    cut.wait_for(state="detached")
    shown.press("Shift+F")
    shown.get_by_role("button", name="fork and heal the network").click()
    shown.locator("summary:has-text('heal')").wait_for()
    shown.press("End")  # or the animation uses CPU time for the rest of the test
    expect(view).to_have_css("overflow-anchor", "auto", timeout=1000 * PAGE_S)

    assert "NOT YET" in lab.run(WRONG + CHECK)
    assert "PASS" in lab.run(RIGHT + CHECK)
    lab.js(RECORD_ACKS_AND_NOTICES)
    assert lab.run(ANIMATION) == "19\n"
    assert set(lab.js(ARE_ACKED)) == {True}
    lab.start("while True:\n    print('again')")
    page.locator(".kv-progress").wait_for()
    lab.js(QUEUE_CELL)
    page.get_by_role("button", name="Interrupt the kernel").click()
    with pytest.raises(Exception, match="KeyboardInterrupt"):
        lab.finish()
    page.locator(".kv-progress").wait_for(state="detached")
    page.wait_for_function("() => notices.some(text => text.includes('Run them again'))")

    assert "# saved soon afterward" in lab.js(SLOW_AUTOSAVE)
    assert lab.js(EDIT_DURING_SAVE) == {"dirty": [True, False], "overlapped": False}
    count = len(notebooks()) + 3  # and the start page, the glossary and the conclusion
    assert f"{count} notebooks" in lab.run("from kvcore.lab import pack_work\npack_work()")
    packed = lab.js("return (await app.serviceManager.contents.get('work/work.zip')).size;")
    assert packed > 50_000

    served = folder / "live/files/work" / LESSON
    served.write_text(served.read_text().replace("survives a crash", "survives an update"))
    lab = open_lesson(page, address)
    assert "always the same" in lab.text()
    assert lab.js("return cells.some(cell => cell.source === '# a late edit');")
    for _ in range(2):  # the limit applies from a kernel's first cell, which imports nothing
        printed = lab.run("for number in range(20_000): print(number)")
        assert "\n4999\n\n[Too much output" in printed
        assert printed.endswith("\n19999\n")
        lab.js("cells.at(-1).setOutputs([]);")
    lab.run("from kvcore.lab import progress\nprogress('01')")
    page.get_by_role("row", name="01a ✓ passed").last.wait_for(state="attached")

    lab.run(LOOP_IN_CALLBACK)
    page.get_by_role("button", name="Loop", exact=True).click()
    status = "() => jupyterapp.shell.currentWidget.sessionContext.kernelDisplayStatus"
    page.wait_for_function(f"{status} === 'busy'")
    page.get_by_role("button", name="Interrupt the kernel").click()
    page.get_by_text("You can wait").last.wait_for()
    page.get_by_role("button", name="Restart Kernel", exact=True).click()
    page.wait_for_function(f"{status} !== 'busy'")
    assert lab.run("print('button' in dir())") == "False\n"
    assert lab.js("return cells.at(-2).source;") == LOOP_IN_CALLBACK
    assert find_wrong_menu_items(lab) == []


@pytest.mark.parametrize(
    "notebook",
    notebooks() if IS_ONLINE else [find_lesson("playground")],
    ids=lambda path: path.stem,
)
def test_a_notebook_runs_in_jupyterlite(site, page, notebook, record_property):
    """Offline, tests/lessons/test_pyodide.py covers the other notebooks at a lower cost."""
    _, base = site
    lab = open_lesson(page, f"{base}/live/lab/index.html?path=work/{locate(notebook)}")
    skipped = [] if IS_ONLINE else find_analysis_cells(notebook)
    record_property(SKIPPED_CELLS, len(skipped))
    for cell_id in skipped:
        lab.js("cells.find(cell => cell.id === given).setSource('');", cell_id)
    lab.run_all()
    assert lab.errors() == []
    assert lab.run(EXPERIMENT) == "True\n"


def sample_lessons_with_controls():
    yield "07"
    for lesson in ("03", "04", "05", "06", "11", "14"):
        yield pytest.param(lesson, marks=pytest.mark.repeat)


@pytest.mark.parametrize("lesson", list(sample_lessons_with_controls()))
def test_controls_work_in_jupyterlite(site, page, lesson):
    _, base = site
    lab = open_lesson(page, f"{base}/live/lab/index.html?path=work/{locate(find_lesson(lesson))}")
    for cell_id in find_analysis_cells(find_lesson(lesson)):
        lab.js("cells.find(cell => cell.id === given).setSource('');", cell_id)
    lab.js("for (const c of cells) if (c.source.startsWith('check(')) c.setSource('');")
    lab.run_all()
    lab.run("cluster = Cluster.sim()")
    page.get_by_role("slider", include_hidden=True).first.wait_for(state="attached")
    controls = [place for place in lab.widgets() if place.locator(".widget-interact").count()]
    assert controls
    for place in controls:
        move_controls(place)
    assert lab.run("print((await cluster.connect()).is_connected)") == "True\n"
    assert lab.errors() == []


def test_read_only_lesson_says_so_and_describes_no_toolbar(site, page):
    _, base = site
    page.goto(f"{base}/lessons/00_start_here.html")
    text = page.locator("main").inner_text()
    assert text.startswith("This page is read-only")
    assert "Shift+Enter" not in text


def test_header_leads_to_every_guide_and_a_guide_lists_its_sections(site, page):
    _, base = site
    page.goto(base)
    page.locator("header").get_by_role("link", name="Guides").click()
    page.wait_for_url("**/docs/index.html")
    links = page.locator("main a").evaluate_all("links => links.map(link => link.href)")
    assert set(links) >= {f"{base}/docs/{each.stem}.html" for each in ROOT.glob("docs/*.md")}

    page.goto(f"{base}/docs/differences.html")
    sections = page.get_by_role("navigation", name="Sections").get_by_role("link")
    assert sections.all_inner_texts() == page.locator("h2, h3").all_inner_texts()
    assert page.locator("table").first.bounding_box()["width"] > 1000  # the text has 760


@pytest.mark.parametrize(
    ("name", "cell", "label"),
    [
        ("docs/benchmarks", "Get latency (ms)", "Operations"),
        ("docs/benchmarks", "Restart time (s)", "Keys (kvcore R1)"),
        ("docs/differences", "The leader runs every watch", "kvcore"),
    ],
)
def test_a_phone_shows_each_cell_with_its_heading(site, page, name, cell, label):
    _, base = site
    page.set_viewport_size(PHONE)
    page.goto(f"{base}/{name}.html")
    shown = page.locator("td", has_text=cell).first
    assert shown.evaluate("cell => getComputedStyle(cell, '::before').content") == f'"{label}: "'


def test_plots_on_a_page_have_alt_text(site, page):
    _, base = site
    page.goto(f"{base}/lessons/playground.html")
    assert page.get_by_alt_text("Cumulative latency distributions").count() == 1


def test_pages_fit_a_phone_and_the_header_hides_no_anchor(site, page):
    folder, base = site
    page.set_viewport_size(PHONE)
    widths, hidden_cells = {}, {}
    for path in list_pages(folder):
        if not path.endswith(".py.html"):  # these have the layout of the examples
            page.goto(f"{base}/{path}")
            widths[path] = page.evaluate("document.documentElement.scrollWidth")
            hidden_cells[path] = page.evaluate(FIND_HIDDEN_CELLS)
    assert {path: width for path, width in widths.items() if width > PHONE["width"]} == {}
    assert {path: cells for path, cells in hidden_cells.items() if cells} == {}

    page.goto(f"{base}/lessons/00_start_here.html")
    assert page.locator("div.kv > img").first.bounding_box()["width"] > PHONE["width"]

    page.goto(f"{base}/lessons/glossary.html#lost-update")
    header, term = (page.locator(each).bounding_box() for each in ("header", "#lost-update"))
    assert header["y"] + header["height"] <= term["y"] < PHONE["height"] / 2


def test_a_lesson_fills_a_phone_and_its_links_reach_their_targets(site, page):
    from playwright.sync_api import expect

    _, base = site
    page.set_viewport_size(PHONE)
    for lesson in ("00_start_here", "09_watch"):
        page.goto(f"{base}/lessons/{lesson}.html")
        link = page.get_by_role("link", name="Run it here").get_attribute("href")
        lab = open_lesson(page, f"{base}/lessons/{link}")
        opened = lab.js("return [...app.shell.widgets('main')].map(each => each.title.label);")
        assert opened == [f"{lesson}.ipynb"]
        page.wait_for_function("() => jupyterapp.shell.currentWidget.node.offsetWidth > 300")
    assert page.get_by_text("Notebook", exact=True).count() == 0  # it would be a dead link

    lab.js("cells[0].setSource(given);", "[a term](glossary.ipynb#seed) in `docs/testing.md`")
    for name, target in (("docs/testing.md", "docs/testing.html"), ("All lessons", "index.html")):
        expect(page.get_by_role("link", name=name)).to_have_js_property(
            "href", f"{base}/{target}", timeout=1000 * PAGE_S
        )
    page.locator("a[href*='glossary.ipynb']", has_text="a term").click()
    expect(page.locator("[data-jupyter-id=seed]")).to_be_in_viewport(timeout=1000 * PAGE_S)


def test_reports_python_loading_and_load_failure(site, page):
    _, base = site
    held = []
    page.route("**/pyodide.asm.wasm", held.append)
    address = f"{base}/live/lab/index.html?path=work/{LESSON}"
    page.goto(address)
    page.get_by_text("Python is loading").wait_for()
    page.wait_for_function("() => window.jupyterapp?.shell?.currentWidget?.context?.isReady")
    for request in held:
        request.abort()
    page.get_by_text("Python could not be loaded").wait_for()
    page.unroute("**/pyodide.asm.wasm")
    open_lesson(page, address)
    page.get_by_text("Python is loading").wait_for(state="detached")


def test_a_lesson_runs_in_firefox(site):
    require("firefox")
    _, base = site
    firefox = find("firefox-esr") or program("firefox")
    script = ROOT / "tests/browser/firefox.mjs"
    address = f"{base}/live/lab/index.html?path=work/{LESSON}"
    done = subprocess.run(
        [program("node"), script, firefox, address],
        capture_output=True,
        text=True,
        check=False,
        timeout=HANG_S,
    )
    assert "get returns: b'hello'" in done.stdout, done.stderr


def test_build_refuses_to_delete_another_folder(tmp_path):
    (tmp_path / "notes.txt").touch()
    command = [sys.executable, "-m", "scripts.website.build", str(tmp_path)]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert "is not an earlier build of the site" in result.stderr
    assert (tmp_path / "notes.txt").exists()
