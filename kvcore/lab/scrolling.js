// Brings a cell's output into view if it has a panel, such as a verdict, until the user moves on.
const SETTLE_MS = 200;
const MARGIN = 8;
const MODIFIERS = ["Shift", "Control", "Meta", "Alt"];
const RUN_BUTTON = '[data-command="notebook:run-cell-and-select-next"]';

// Scroll down as little as possible. If the output doesn't fit, its top stays in view.
function reveal(cell) {
  const output = cell.querySelector(".jp-OutputArea:has(.kv-panel)");
  const scroller = cell.closest(".jp-WindowedPanel-outer");
  if (!output || !scroller) return;
  const [box, view] = [output, scroller].map((element) => element.getBoundingClientRect());
  const distance = Math.min(box.bottom - view.bottom + MARGIN, box.top - view.top - MARGIN);
  if (distance > 0) scroller.scrollBy(0, distance);
}

function hasRunningCell(element) {
  const prompts = element?.querySelectorAll(".jp-InputPrompt") ?? [];
  return [...prompts].some((prompt) => prompt.textContent.includes("*"));
}

function initialize() {
  if (window.kvcoreScrolling) return; // each kernel loads this script into the same page
  window.kvcoreScrolling = true;

  let [timer, cell] = [0, null];
  const observer = new ResizeObserver(() => {
    clearTimeout(timer);
    timer = setTimeout(() => {
      reveal(cell);
      // Later, cells resize as they scroll into view, which must not pull the page back.
      if (!hasRunningCell(cell)) observer.disconnect();
    }, SETTLE_MS);
  });

  function onInput(event) {
    if (MODIFIERS.includes(event.key)) return; // the next Shift+Enter may follow
    clearTimeout(timer);
    observer.disconnect();
    const isRun =
      event.type === "keydown"
        ? event.key === "Enter" &&
          (event.shiftKey || event.ctrlKey || event.metaKey || event.altKey)
        : event.type === "pointerdown" && event.target.closest(RUN_BUTTON);
    cell =
      isRun && event.target.closest(".jp-NotebookPanel")?.querySelector(".jp-mod-active.jp-Cell");
    document.body.classList.toggle("kv-just-ran", Boolean(cell)); // for player/live.js
    if (cell || !hasRunningCell(event.target.closest(".jp-Notebook")))
      document.body.classList.toggle("kv-anchoring", !cell);
    // An earlier cell may still be running, and its output moves this one.
    if (cell) for (const each of [cell, cell.parentElement]) observer.observe(each);
  }

  for (const input of ["keydown", "pointerdown", "wheel"])
    addEventListener(input, onInput, { capture: true, passive: true });
}

export default { initialize };
