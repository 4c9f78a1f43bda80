// Connects the player to the kernel: sends commands and shows the equivalent Python.

const ACTIONS_BY_STATUS = {
  up: ["crash", "pause", "power_cut", "restart"],
  paused: ["resume", "crash", "power_cut"],
  crashed: ["restart"],
  "without power": ["restart"],
};

// JupyterLab 4 can lose the next cell of "Run All Cells" if a widget sends something meanwhile.
function isCellRunning(notebook) {
  const isBusy = notebook?.querySelector(".jp-Notebook-ExecutionIndicator:not([data-status=idle])");
  const prompts = [...(notebook?.querySelectorAll(".jp-InputPrompt") ?? [])];
  return Boolean(isBusy) || prompts.some((prompt) => prompt.textContent.includes("*"));
}

const KERNEL_GONE = "The kernel has stopped or restarted, so this cluster no longer exists. Run the setup cells and this section again to control a new one.";
const GONE_STATUSES = ["restarting", "autorestarting", "terminating", "dead"];
const kernelExits = new WeakMap(); // by the widget's `part`, which outlives its views

// Resolve when the widget's kernel is gone. A timeout would mistake a long cell for that.
function waitForKernelExit(model) {
  const part = model.get("part");
  if (!kernelExits.has(part)) {
    kernelExits.set(part, new Promise((resolve) => {
      const kernel = model.widget_manager?.kernel;
      kernel?.statusChanged?.connect((_, status) => GONE_STATUSES.includes(status) && resolve());
      kernel?.disposed?.connect(() => resolve());
    }));
  }
  return kernelExits.get(part);
}

class KernelConnection {
  constructor(model, element) {
    this.model = model;
    this.element = element; // the player's root element
    this.waiting = []; // messages held back while a cell runs
    this.idlePolls = 2; // consecutive polls that found no running cell
    this.isAdvancing = false; // a request to advance time is pending
    this.isSettling = false; // playing after a click, until the cluster is idle
  }

  send(message) {
    this.waiting.push(message);
    this.flush();
  }

  flush() {
    clearTimeout(this.timer);
    this.idlePolls = isCellRunning(this.element.closest(".jp-NotebookPanel")) ? 0 : this.idlePolls + 1;
    if (this.idlePolls > 2) for (const message of this.waiting.splice(0)) this.model.send(message);
    else this.timer = setTimeout(() => this.flush(), 150);
  }

  advanceTime(seconds = SLICE_SECONDS) {
    if (!this.isAdvancing) this.send({ do: "pass", seconds });
    this.isAdvancing = true;
  }

  act(player, command) {
    if (command.do === "fork") player.explain("Replaying the run up to this moment …");
    this.send(command);
  }

  handleUpdate(player, { part, said, failed, closed, isForked }) {
    this.isAdvancing = false;
    player.root.dataset.follows = ""; // the kernel now pushes updates
    if (closed) player.disconnect(closed);
    if (failed || isForked) player.explain(failed || "");
    if (said) player.appendPython(said);
    if (part) player.extend(part);
    if (isForked && !failed) {
      player.showPresent(); // the replayed run numbers its events differently
      player.draw();
    }
    if (said && !isForked) {
      player.play();
      this.isSettling = true;
    } else if (this.isSettling && player.isQuiet) player.pause();
    player.drawActions();
  }

  renderActions(player) {
    return player.isInPresent ? this.renderFaultButtons(player) : this.fork(player);
  }

  button(label, ...commands) {
    return html`<button data-verb="${JSON.stringify(commands)}">${label}</button>`;
  }

  fork({ playback }) {
    const text = "This moment is in the past. Fork the run to try something else from here:";
    return html`${text} ${this.button("fork here", { do: "fork", at: playback.at })}`;
  }

  renderFaultButtons(player) {
    const command = (verb, ...args) => ({ do: "call", verb, arguments: args });
    const call = (label, verb, ...args) => this.button(label, command(verb, ...args));
    const heal = call("heal the network", "heal");
    const [kind, name, other] = player.picture.chosen.split(" ");
    const bucket = player.picture.group.replace(/^KV_/, "");
    if (kind === "server") {
      const state = player.playback.state.machines?.[name]?.state;
      const verbs = ACTIONS_BY_STATUS[state].map((verb) => call(`${verb.replace("_", " ")} ${name}`, verb, name));
      if (player.picture.replicas[name]?.role === "leader" && state === "up") verbs.push(call("step down", "step_down", bucket));
      return html`${verbs}${call(`isolate ${name}`, "partition", [name])}${heal} <small>Shift+click: select another server</small>`;
    }
    if (kind === "servers") {
      const { chosenServers } = player.picture;
      return [call(`partition ${chosenServers.join(" ")} from the others`, "partition", chosenServers), heal];
    }
    if (kind === "link") {
      const both = this.button("cut both ways", command("cut", name, other), command("cut", other, name));
      const ways = [[name, other], [other, name]].map(([a, b]) => call(`drop messages from ${a} to ${b}`, "cut", a, b));
      return [both, ...ways, heal];
    }
    if (kind === "client") {
      return html`<input name="call" aria-label="key, or key=value" placeholder="key=value"> <button data-call="${player.picture.chosen.slice(7)}">put or get</button>`;
    }
    return "";
  }

  // "a=1" puts, "a" gets.
  call(player, client) {
    const [key, ...value] = player.part("[name=call]").value.split("=");
    const bucket = player.picture.group.replace(/^KV_/, "");
    const verb = value.length ? "put" : "get";
    if (key) this.act(player, { do: verb, client, bucket, key, value: value.join("=") });
    else player.explain("Type a key to get it, or key=value to put it.");
  }
}

// The anywidget entry point.
export default {
  render({ model, el }) {
    const root = document.createElement("div");
    el.append(root);
    const part = model.get("part");
    if (part.isOver) {
      new Player(root, part);
      return () => {};
    }
    const live = new KernelConnection(model, root);
    const player = new Player(root, part, live);
    const onMessage = (message) => live.handleUpdate(player, message);
    model.on("msg:custom", onMessage);
    let isKernelGone = false;
    waitForKernelExit(model).then(() => {
      isKernelGone = true;
      clearTimeout(live.timer);
      player.disconnect(KERNEL_GONE);
    });
    live.waiting.push({ do: "read" }); // the run may have advanced since the widget was created
    live.timer = setTimeout(() => live.flush()); // canceled above if the kernel is already gone
    return () => {
      clearTimeout(live.timer);
      model.off("msg:custom", onMessage);
      // JupyterLab may render an output twice, and remove the first view before it has subscribed.
      if (!isKernelGone && !live.waiting.some((message) => message.do === "read")) model.send({ do: "leave" });
    };
  },
};
