// Links in a live lesson. Editing its text instead would make an untouched lesson look edited.
const guides = JSON.parse(document.getElementById("guides").textContent);
// A new tab leaves the lesson's kernel running.
const createLink = (page, properties) =>
  Object.assign(
    document.createElement("a"),
    { href: `../../${page}`, target: "_blank" },
    properties,
  );

// Turn the names of guides, such as `docs/testing.md`, into links.
new MutationObserver((changes) => {
  for (const node of changes.flatMap((change) => [...change.addedNodes])) {
    for (const name of node.querySelectorAll?.(".jp-RenderedMarkdown :not(a) > code") ?? []) {
      if (!Object.hasOwn(guides, name.textContent)) continue;
      name.replaceWith(createLink(guides[name.textContent], { innerHTML: name.outerHTML }));
    }
  }
}).observe(document.body, { childList: true, subtree: true });

while (!window.jupyterapp) await new Promise((wake) => setTimeout(wake, 100));
const { commands, shell, restored } = window.jupyterapp;

// JupyterLite looks for a link's heading before the notebook is rendered. And it scrolls by the
// estimated heights of hidden cells, so the heading moves as they appear.
const SETTLED_FRAMES = 10;
commands.commandExecuted.connect(async (_, { id, args, result }) => {
  if (id !== "rendermime:handle-local-link" || !args.id) return;
  await result;
  const tab = [...shell.widgets()].find((each) => each.context?.path === args.path);
  const selector = `[data-jupyter-id="${CSS.escape(decodeURIComponent(args.id.slice(1)))}"]`;
  // The learner may have moved on, or the heading may not exist.
  let isCanceled = false;
  for (const type of ["pointerdown", "wheel", "keydown"]) {
    addEventListener(type, () => (isCanceled = true), { once: true, capture: true });
  }
  for (let frames = 0; tab && frames < SETTLED_FRAMES; ) {
    await new Promise(requestAnimationFrame);
    if (isCanceled) return;
    const heading = tab.node.querySelector(selector);
    const top = heading?.getBoundingClientRect().top;
    heading?.scrollIntoView();
    frames = heading?.offsetHeight && heading.getBoundingClientRect().top === top ? frames + 1 : 0;
  }
});

await restored;
document
  .getElementById("jp-top-panel")
  .append(createLink("index.html", { id: "site", textContent: "All lessons" }));
