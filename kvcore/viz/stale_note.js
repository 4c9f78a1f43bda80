// Says when a control's inputs are not at the positions that the kernel last drew.
const DELAY_MS = 1500; // An ordinary redraw is faster, so the note doesn't flash.
// ipywidgets omits the general "change" event when a slider rounds a typed value to its step.
const CHANGES = "change:value change:index change:drawn";
const RERUN = "If it doesn't update, run the setup cells, then this section's cells up to here.";

function hasMoved(input, state) {
  return Object.entries(state).some(
    ([key, value]) =>
      JSON.stringify(input.serialize({ [key]: input.get(key) })[key]) !== JSON.stringify(value),
  );
}

async function render({ model: view, el }) {
  const model = await view.widget_manager.get_model(view.get("state_id"));
  const ids = Object.keys(model.get("drawn"));
  const inputs = await Promise.all(ids.map((id) => model.widget_manager.get_model(id)));
  const press = model.get("button") && `Press “${model.get("button")}”. `;
  const note = el.appendChild(document.createElement("div"));
  note.setAttribute("role", "status");
  el.classList.add("kv-stale");
  let timer;

  function update() {
    clearTimeout(timer);
    if (inputs.some((input) => hasMoved(input, model.get("drawn")[input.model_id]))) {
      const text = `This picture is out of date. ${press}${RERUN}`;
      timer = setTimeout(() => (note.textContent = text), DELAY_MS);
    } else {
      note.textContent = "";
    }
  }

  for (const each of [model, ...inputs]) each.on(CHANGES, update);
  update();
  return () => {
    for (const each of [model, ...inputs]) each.off(CHANGES, update);
  };
}

export default { render };
