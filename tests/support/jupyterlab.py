"""JupyterLab in one browser tab, for tests in `tests/browser`.

Starting JupyterLab takes longer than running a lesson, so all tests share a tab. They open, run
and close lessons by JupyterLab's own commands, and use mouse and keyboard where a learner does.
A script that hangs fails after `RUN_MS`.
"""

from dataclasses import dataclass
from typing import Any

RUN_MS = 600_000
THEMES = {"light": "JupyterLab Light", "dark": "JupyterLab Dark"}

_SCRIPT = """async given => {
    const app = window.jupyterapp, lesson = app.shell.currentWidget;
    const cells = [...(lesson?.content?.model?.sharedModel?.cells ?? [])];
    const work = async () => { SCRIPT };
    const late = new Promise((_, fail) => setTimeout(() => fail(new Error('too late')), LIMIT));
    return await Promise.race([work(), late]);
}"""


@dataclass(frozen=True, slots=True)
class Lab:
    """The tab, and the lesson that is open in it."""

    page: Any

    def enter(self, base: str, token: str) -> None:
        """Load JupyterLab with an empty workspace."""
        self.page.goto(f"{base}/lab?token={token}&reset")
        self.page.wait_for_function("() => window.jupyterapp?.shell")
        self.js("await app.restored;")

    def open(self, name: str) -> None:
        """Open a lesson and wait for its kernel."""
        self.js(
            """const opened = await app.commands.execute('docmanager:open', {path: given});
            await opened.context.ready;
            await opened.sessionContext.ready;
            await opened.sessionContext.session.kernel.info;
            await opened.revealed;
            app.shell.activateById(opened.id);""",
            name,
        )

    def open_new_notebook(self) -> str:
        """Create and open a notebook, and return its path."""
        path: str = self.js(
            """const contents = app.serviceManager.contents;
            const {path} = await contents.newUntitled({type: 'notebook'});
            const file = await contents.get(path);
            file.content.metadata.kernelspec = {name: 'python3', display_name: 'Python 3'};
            // As in a half-finished lesson, one cell is never run.
            file.content.cells = [{cell_type: 'code', id: 'unrun', source: '', outputs: [],
                                   execution_count: null, metadata: {}}];
            await contents.save(path, file);
            return path;"""
        )
        self.open(path)
        return path

    def close(self) -> None:
        """Close the open lesson, if any, without saving, and shut down its kernel."""
        self.js(
            "if (lesson?.sessionContext) {await lesson.sessionContext.shutdown();lesson.dispose();}"
        )

    def run_all(self) -> None:
        """Run all cells, stopping at the first error."""
        self.js("await app.commands.execute('notebook:run-all-cells');")

    def run_again(self, text: str) -> None:
        """Rerun the first code cell that contains this text."""
        self.js(
            """const at = cells.findIndex(c => c.cell_type === 'code' && c.source.includes(given));
            if (at < 0) throw new Error(`no code cell contains ${given}`);
            lesson.content.deselectAll();
            lesson.content.activeCellIndex = at;
            await app.commands.execute('notebook:run-cell');""",
            text,
        )

    def start(self, code: str) -> None:
        """Append a cell to the lesson and start it."""
        self.js(
            """const model = lesson.content.model.sharedModel;
            model.insertCell(cells.length, {cell_type: 'code', source: given});
            lesson.content.deselectAll();
            lesson.content.activeCellIndex = cells.length;
            window.lastRun = app.commands.execute('notebook:run-cell');""",
            code,
        )

    def finish(self) -> str:
        """Wait for the started cell and return its prints and panels. Fail if it raised."""
        return self.js(
            """await window.lastRun;
            const {execution_count, outputs} = cells.at(-1);
            const error = outputs.find(o => o.output_type === 'error');
            if (error) throw new Error(`the cell raised ${error.ename}: ${error.evalue}`);
            if (!execution_count) throw new Error('the cell did not run');
            await lesson.content.scrollToItem(cells.length - 1);  // render offscreen cells
            const isPanel = o => String(o.data?.['text/html']).includes('kv-panel');
            return outputs.flatMap(o => isPanel(o) ? o.data['text/plain'] : o.text).join('');"""
        )

    def run(self, code: str) -> str:
        """Append a cell, run it and return its printed output."""
        self.start(code)
        return self.finish()

    def errors(self) -> list[str]:
        """Return the error outputs of all cells."""
        return self.js(
            """return cells.flatMap(cell => cell.cell_type === 'code' ? cell.outputs : [])
                .filter(o => o.output_type === 'error').map(o => o.ename + ': ' + o.evalue);"""
        )

    def text(self) -> str:
        """Return the text of the whole lesson, including collapsed tables."""
        return self.js("return lesson.content.node.textContent;")

    def widgets(self) -> list[Any]:
        """Return locators for all widgets, from top to bottom."""
        count = self.js(
            """const kind = 'application/vnd.jupyter.widget-view+json';
            let count = 0;
            for (const cell of lesson.content.widgets.filter(each => each.outputArea)) {
                cell.model.sharedModel.outputs.forEach((output, at) => {
                    if (!output.data?.[kind]) return;
                    cell.outputArea.node.children[at].dataset.widgetNumber = String(count++);
                });
            }
            return count;"""
        )
        return [self.page.locator(f"[data-widget-number='{number}']") for number in range(count)]

    def theme(self, name: str) -> None:
        """Switch to the `light` or `dark` theme."""
        self.js(
            "await app.commands.execute('apputils:change-theme', {theme: given});", THEMES[name]
        )
        self.page.wait_for_function(f"() => document.body.dataset.jpThemeName === '{THEMES[name]}'")

    def js(self, script: str, given: str = "") -> Any:
        """Evaluate JavaScript with `app`, `lesson`, `cells` and `given` in scope."""
        whole = _SCRIPT.replace("SCRIPT", script).replace("LIMIT", str(RUN_MS))
        return self.page.evaluate(whole, given)
