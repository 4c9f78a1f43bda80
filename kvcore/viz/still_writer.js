// Writes a widget's still into the outputs of its cell.
const WIDGET_VIEW = "application/vnd.jupyter.widget-view+json";

function write(model) {
  const data = model.get("bundle");
  const isView = (output) => output.data?.[WIDGET_VIEW]?.model_id === model.get("widget_id");
  const isStill = (output) => String(output.data?.["text/html"]).includes('class="kv-still"');
  // Other editors don't expose the notebook.
  for (const cell of model.widget_manager.context?.model.cells ?? []) {
    const outputs = cell.outputs?.toJSON() ?? [];
    const view = outputs.findIndex(isView);
    const still = outputs.findIndex((output, at) => view >= 0 && at > view && isStill(output));
    if (still >= 0 && outputs[still].data["text/html"] !== data["text/html"])
      cell.outputs.set(still, { output_type: "display_data", data, metadata: {} });
  }
}

async function initialize({ model: view }) {
  const model = await view.widget_manager.get_model(view.get("state_id"));
  model.on("change:bundle", () => write(model));
  write(model);

  // Undoing a move or a deletion restores the cell with the still that it had then.
  const saveState = model.widget_manager.context?.saveState;
  const onSave = (_, state) => state === "started" && write(model);
  saveState?.connect(onSave);
  return () => saveState?.disconnect(onSave);
}

export default { initialize };
