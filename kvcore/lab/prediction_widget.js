// A radio group for one prediction. The kernel confirms `choice` by copying it to `saved`.
const UNCONFIRMED =
  "Not saved yet: the kernel has not replied. If no cell is running, run the setup cells " +
  "and this cell again, then repeat your choice.";

function append(parent, tag, properties = {}) {
  return parent.appendChild(Object.assign(document.createElement(tag), properties));
}

async function render({ model: view, el }) {
  const model = await view.widget_manager.get_model(view.get("state_id"));
  // The form scopes the radio buttons' name to this view.
  const form = append(el, "form", { className: "kv-prediction" });
  form.addEventListener("submit", (event) => event.preventDefault());
  // JupyterLab would use the arrow keys to select another cell.
  form.addEventListener(
    "keydown",
    (event) => event.key.startsWith("Arrow") && event.stopPropagation(),
  );
  const group = append(form, "fieldset");
  append(group, "legend", { textContent: model.get("question") });
  for (const option of model.get("options")) {
    const label = append(group, "label");
    append(label, "input", { type: "radio", name: "choice", value: option });
    label.append(option);
  }
  const status = append(group, "div");
  status.setAttribute("role", "status");

  function update() {
    const choice = model.get("choice");
    let state = "open";
    if (choice) state = choice === model.get("saved") ? "saved" : "unconfirmed";
    for (const button of form.querySelectorAll("input")) button.checked = button.value === choice;
    status.dataset.state = state;
    status.textContent = {
      open: "Choose your prediction, then run the experiment.",
      saved: "✓ Your prediction is saved.",
      unconfirmed: UNCONFIRMED,
    }[state];
  }

  form.addEventListener("change", (event) => {
    model.set("choice", event.target.value);
    model.save_changes();
  });
  model.on("change", update);
  update();
  return () => model.off("change", update);
}

export default { render };
