// JupyterLab mistakes overlapping saves for a conflict, and counts an edit during a save as saved.
const findDocument = () => [...window.jupyterapp.shell.widgets()].find((tab) => tab.context?.save);
while (!window.jupyterapp || !findDocument()) await new Promise((wake) => setTimeout(wake, 100));
const prototype = Object.getPrototypeOf(findDocument().context); // shared by all documents
const { save, revert } = prototype;
const snapshot = (context) => `${context.path}\n${context.model}`;
prototype.save = function () {
  const run = async () => {
    if (this.isDisposed) return;
    this.kvSaved = snapshot(this);
    await save.call(this);
    if (!this.isDisposed && snapshot(this) !== this.kvSaved) this.model.dirty = true;
  };
  // JupyterLab rejects these saves. If they were queued, each would reopen the dialog.
  if (this._conflictModalIsOpen) return save.call(this);
  this.kvQueue = (this.kvQueue ?? this.ready).then(run, run);
  return this.kvQueue;
};
// Choosing Revert in the conflict dialog changes the document during a save, but is not an edit.
prototype.revert = async function () {
  await revert.call(this);
  if (!this.isDisposed) this.kvSaved = snapshot(this);
};

// JupyterLab's autosave waits ten times as long as its last save took, which can be many minutes.
const AUTOSAVE_MS = 5000;
const autosaving = new Set();
const autosave = () => {
  const { commands, shell } = window.jupyterapp;
  if (!commands.isToggled("docmanager:toggle-autosave")) return;
  for (const { context } of shell.widgets()) {
    if (!context?.model.dirty || !context.contentsModel?.writable || autosaving.has(context))
      continue;
    autosaving.add(context);
    // JupyterLab reports a failed save in a dialog.
    context
      .save()
      .catch(console.warn)
      .finally(() => autosaving.delete(context));
  }
};
setInterval(autosave, AUTOSAVE_MS);
document.addEventListener("visibilitychange", autosave); // a phone may discard a hidden tab
