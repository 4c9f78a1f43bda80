// The stop button ends a cell that Python can sample (kvcore/lab/jupyterlite/long_cells.py).
// Only a restart ends other code, such as a widget's callback, so a busy kernel offers one.
const BUSY_MS = 15000;
const STOPPING_MS = 3000;
const RESTART = "kvcore:restart-kernel";
const ADVICE = `Python is still busy. You can wait, or press stop (■). If that fails, \
restart the kernel and rerun the cells. Your edits are kept.`;
const CANCELED = {
  message: "The stop button also canceled the cells that were queued. Run them again.",
  options: { autoClose: 10000 },
};
while (!window.jupyterapp) await new Promise((wake) => setTimeout(wake, 100));
const { commands, shell } = window.jupyterapp;
const watchers = new Map(); // by the ID of a notebook's or a console's tab

class KernelWatcher {
  constructor({ id, sessionContext }) {
    this.session = sessionContext;
    this.restartButton = { label: "Restart Kernel", commandId: RESTART, args: { id } };
    sessionContext.statusChanged.connect(() => this.offerRestart(BUSY_MS));
    sessionContext.iopubMessage.connect((_, { content }) => {
      // JupyterLite reports this error for the first queued cell.
      if (content.ename === "Kernel Interrupt") commands.execute("apputils:notify", CANCELED);
      const signal = content.transient?.display_id;
      // Earlier output is handled, so the kernel may send more (output_limits.py).
      if (signal === "kv-ack") URL.revokeObjectURL(content.data["text/plain"]);
      if (signal !== "kv-stop") return;
      URL.revokeObjectURL(this.stopUrl); // its cell has ended
      this.stopUrl = content.data["text/plain"];
    });
    sessionContext.disposed.connect(() => {
      this.withdrawOffer();
      watchers.delete(id);
    });
  }

  stop() {
    URL.revokeObjectURL(this.stopUrl);
    this.offerRestart(STOPPING_MS);
  }

  offerRestart(delay) {
    this.withdrawOffer();
    if (this.session.session?.kernel?.status !== "busy") return;
    const offer = { message: ADVICE, options: { autoClose: false, actions: [this.restartButton] } };
    this.timer = setTimeout(() => (this.offer = commands.execute("apputils:notify", offer)), delay);
  }

  withdrawOffer() {
    clearTimeout(this.timer);
    this.offer?.then((id) => commands.execute("apputils:dismiss-notification", { id }));
    this.offer = undefined;
  }
}

const watchTabs = () => {
  for (const tab of shell.widgets()) {
    if (tab.sessionContext && !watchers.has(tab.id)) watchers.set(tab.id, new KernelWatcher(tab));
  }
};
shell.layoutModified.connect(watchTabs);
watchTabs();
commands.addCommand(RESTART, { execute: ({ id }) => watchers.get(id).session.restartKernel() });
commands.commandExecuted.connect((_, { id }) => {
  if (id.endsWith(":interrupt-kernel")) watchers.get(shell.currentWidget?.id)?.stop();
});
