// The stop button ends a cell that Python can sample (kvcore/lab/jupyterlite/long_cells.py).
// Only a restart ends other code, such as a widget's callback, so a busy kernel offers one.
const BUSY_MS = 15000;
const STOPPING_MS = 3000;
const RESTART = "kvcore:restart-kernel";
const ADVICE = `Python is still busy. If the stop button (■) doesn't help, restart the kernel. \
Your edits are kept; rerun the cells from the top.`;
while (!window.jupyterapp) await new Promise((wake) => setTimeout(wake, 100));
const { commands, shell } = window.jupyterapp;
const watchers = new Map(); // by the ID of a notebook's or a console's tab

class KernelWatcher {
  constructor({ id, sessionContext }) {
    this.session = sessionContext;
    this.restartButton = { label: "Restart Kernel", commandId: RESTART, args: { id } };
    sessionContext.statusChanged.connect(() => this.offerRestart(BUSY_MS));
    sessionContext.iopubMessage.connect((_, { content }) => {
      if (content.transient?.display_id !== "kv-stop") return;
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
