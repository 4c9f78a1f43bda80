// Connects the player to the kernel: sends commands and shows the equivalent Python.

const ACTIONS_BY_STATUS = {
  up: ["crash", "pause", "power_cut"],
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

const SETTLE_MS = 300;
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
    this.isCalling = false; // a put or get of the user is pending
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

  advanceTime(seconds) {
    if (!this.isAdvancing) this.send({ do: "pass", seconds });
    this.isAdvancing = true;
  }

  fork(player) {
    const { playback, step } = player;
    // A step can end in the microsecond in which the next one begins. The fork must exclude that one.
    const isShared = playback.count < playback.countAt(playback.at) && playback.at > step.start + 1;
    player.setMode("paused");
    player.explain("Replaying the run up to this moment …");
    this.send({ do: "fork", at: playback.at - (isShared ? 2 : 0) });
  }

  handleUpdate(player, { part, said, failed, closed, isForked, isCalling = this.isCalling }) {
    this.isAdvancing = false;
    this.isCalling = isCalling;
    player.root.dataset.follows = ""; // the kernel now pushes updates
    if (closed) player.disconnect(closed);
    if (failed || isForked) player.explain(failed || "");
    if (said) player.appendPython(said);
    if (part) player.extend(part, Boolean(said) && !isForked);
    if (isForked && !failed) player.jumpToEnd(); // the replayed run numbers its events differently
  }

  // Return the elements of the row of actions.
  renderActions(player) {
    if (!player.isInPresent) {
      return [
        html`<span>This is a replay. To change what happens,</span>`,
        html`<button data-do="fork" title="Discard what follows, and continue from this moment">fork here</button>`,
        html`<span>or</span>`,
        html`<button data-do="end">go to the end</button>`,
      ];
    }
    const { partition, cuts } = player.playback.state;
    return [...this.renderSelectionActions(player), ...(partition || cuts ? [renderAction("heal the network", ["heal"])] : [])];
  }

  renderSelectionActions({ scene, playback }) {
    const [kind, ...names] = scene.chosen.split(" ");
    if (kind.startsWith("server")) {
      const who = names.join(" ");
      const isPossible = (verb) => names.every((name) => ACTIONS_BY_STATUS[playback.status(name)]?.includes(verb));
      const verbs = (ACTIONS_BY_STATUS[playback.status(names[0])] ?? []).filter(isPossible);
      const hasPeers = names.length < playback.recording.servers.length;
      const leads = scene.replicas[who]?.role === "leader" && playback.status(who) === "up";
      return [
        ...verbs.map((verb) => renderAction(`${verb.replace("_", " ")} ${who}`, ...names.map((name) => [verb, name]))),
        hasPeers && renderAction(`isolate ${who}`, ["partition", names]),
        hasPeers && leads && renderAction("step down", ["step_down", bucketOf(scene)]),
      ].filter(Boolean);
    }
    if (kind === "link") {
      const cuts = [names, names.toReversed()].map((pair) => ["cut", ...pair]);
      return [renderAction("cut both ways", ...cuts), ...cuts.map((cut) => renderAction(`drop messages from ${cut[1]} to ${cut[2]}`, cut))];
    }
    if (kind === "client") {
      return [html`<input name="call" aria-label="key, or key=value" placeholder="key=value">`, html`<button data-do="call">put or get</button>`];
    }
    return [html`<span>Click a server, a link or a client to act on it. Shift+click selects several servers.</span>`];
  }

  // "a=1" puts, "a" gets.
  call(player) {
    const [key, ...value] = player.part("[name=call]").value.split("=");
    const client = player.scene.chosen.slice("client ".length);
    if (key) this.send({ do: value.length ? "put" : "get", client, bucket: bucketOf(player.scene), key, value: value.join("=") });
    else player.explain("Type a key to get it, or key=value to put it.");
  }
}

const bucketOf = (scene) => scene.group.replace(/^KV_/, "");

// Return a button that calls cluster methods, each given as [name, ...arguments].
function renderAction(label, ...calls) {
  const commands = calls.map(([verb, ...rest]) => ({ do: "call", verb, arguments: rest }));
  return html`<button data-verb="${JSON.stringify(commands)}">${label}</button>`;
}

// Shift+Enter scrolls to the next cell before the player exists. Once the notebook has settled,
// bring the player into view together with that cell, which says what to do.
function revealAfterRun(root) {
  setTimeout(() => {
    const next = root.closest(".jp-Cell")?.nextElementSibling;
    const isNearby = Math.abs(root.getBoundingClientRect().top) < 1.5 * innerHeight; // or the user has moved on
    if (!isNearby || !next?.matches(".jp-mod-active")) return;
    root.style.scrollMargin = `8px 0 ${Math.min(next.offsetHeight, 120) + 16}px`;
    root.scrollIntoView({ block: "nearest" });
  }, SETTLE_MS);
}

// The anywidget entry point.
export default {
  render({ model, el }) {
    const root = document.createElement("div");
    el.append(root);
    revealAfterRun(root);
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
