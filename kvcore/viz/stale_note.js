// Says when a control's inputs are not at the positions that the kernel last drew.
const DELAY_MS = 1500; // An ordinary redraw is faster, so the note doesn't flash.
const RERUN = "If it doesn't update, run the setup cells, then this section's cells up to here.";

function hasMoved(input, state) {
  return Object.entries(state).some(
    ([key, value]) =>
      JSON.stringify(input.serialize({ [key]: input.get(key) })[key]) !== JSON.stringify(value),
  );
}

async function render({ model, el }) {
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

  for (const input of inputs) input.on("change", update);
  model.on("change:drawn", update);
  update();
}

export default { render };
