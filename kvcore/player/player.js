// The player's user interface: controls, diagram, event list and state table.
//
// `live` (live.js) is set while the cluster is running. Without it, the player only replays.

const FAULTS = ["fault", "loss"];
const JUMPS = { election: ["timeout", "refused VoteReply", "election"], commit: ["commit", "stored"], "fault or loss": FAULTS, "log line": ["log"] };
const MARKS = { heal: ["✓", "follower"], start: ["✓", "follower"], commit: ["•", "leader"], stored: ["•", "leader"], timeout: ["○", "candidate"], "refused VoteReply": ["⊘", "candidate"], fault: ["×", "lost"], loss: ["×", "lost"] };
const SPEEDS = [[0.25, "¼"], [0.5, "½"], [1, "1"], [2, "2"], [4, "4"], [10, "10"]];
const HALF_SECOND = 500_000; // µs, like all times in a recording
const SLICE_SECONDS = 0.1; // live time step; short, so that clicks act on the visible state
const HINT = "Click a server, a link, a log entry or a value for an explanation.";
const LEGEND = [
  "The arc around a follower is its election timer: the time left until it starts an election.",
  "An entry with a dashed border isn't committed, as far as that server knows.",
  "An entry's color shows its term. ✕ after a key is a delete; ✗ before it is a write that changed nothing.",
  "Small gray dots are heartbeats. Larger ones are messages; hollow ones are replies.",
  "Above the slider: • a commit, ○ an election timeout, ⊘ a rejected vote, × a fault or a loss, ✓ the end of a fault, and the leader of each term.",
  "The slider and playback stretch busy periods and compress idle ones.",
  "No replica: this server doesn't store this bucket. A pre-candidate runs a pre-vote to check that it could win an election.",
  "← and → go from event to event, Space plays, E, C and F jump to the next election, commit and fault.",
];
const QUIET_MICROSECONDS = 3_000_000;
const VALUES_COUNT = 12; // per bucket
const LINES_COUNT = 30;
const META = "_meta_";

const seconds = (at) => `${(at / 1e6).toFixed(4)} s`;

export class Player {
  constructor(root, part, live = null) {
    this.root = root;
    this.live = live;
    this.playback = new Playback(part);
    this.speed = 1;
    this.isPlaying = false;
    this.target = null; // the event to stop at: {at, count}
    this.reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");
    this.build();
    const [scene, logs] = [this.part(".scene svg"), this.part(".logs svg")];
    this.picture = new Picture(this.playback, scene, logs, part.group);
    this.updateGroupOptions();
    this.clock = new Clock(this.playback.recording, (event) => this.isShown(event));
    this.playback.goToTime(part.shown);
    this.observer = new ResizeObserver(() => this.resize());
    this.observer.observe(root);
    this.resize();
  }

  isShown(event) {
    return Boolean(event.text) && (!event.group || event.group === this.picture.group);
  }

  // ---- the page

  build() {
    const speeds = SPEEDS.map(
      ([value, name]) => html`<option value="${value}" ${value === 1 ? "selected" : ""}>${name}×</option>`,
    );
    const hasLogLines = this.playback.recording.events.some((event) => event.kind === "log");
    const jumps = Object.keys(JUMPS).filter((name) => hasLogLines || name !== "log line").map((name) => html`<button data-jump="${name}">${name}</button>`);
    this.root.classList.add("kv", "kv-player");
    this.root.tabIndex = 0;
    this.root.setAttribute("role", "group");
    this.root.setAttribute("aria-label", "The cluster, moment by moment");
    setContent(this.root, html`
      <div class="bar">
        <button data-do="play" class="main">Play</button>
        <button data-do="back" title="one event back (←)" aria-label="one event back">‹ event</button>
        <button data-do="next" title="next event (→)" aria-label="next event">event ›</button>
        <button data-do="half" title="forward half a second (Shift+→)">½ s ›</button>
        <span class="jumps">next ${jumps}</span>
        <label>speed <select data-do="speed">${speeds}</select></label>
        <label>bucket <select data-do="group"></select></label>
      </div>
      <div class="scale"></div>
      <input type="range" min="0" step="1" aria-label="moment">
      <div class="now"></div>
      <div class="both"><div class="scene"><svg role="group" aria-label="Clients and servers"></svg></div>
        <div class="side"><ol class="told" aria-label="What happened"></ol><pre aria-label="Equivalent Python" tabindex="0" hidden></pre></div>
      </div>
      <p class="explained" role="status"></p>
      <p class="heard" role="status"></p>
      <p class="notice" role="alert"></p>
      <div class="hands verbs"></div>
      <div class="logs"><svg role="group" aria-label="The servers' logs"><g></g><g></g></svg></div>
      <p class="values"></p>
      <div class="footer">
        <details class="table"><summary>Show as a table</summary><div class="twin"></div></details>
        <details><summary>Legend</summary><ul class="signs">${LEGEND.map((item) => html`<li>${item}</li>`)}</ul></details>
        <p class="folded"></p>
      </div>`);
    this.part = (name) => this.root.querySelector(name);
    this.slider = this.part("input");
    this.root.addEventListener("click", (event) => this.onClick(event));
    this.root.addEventListener("change", (event) => this.onChange(event));
    this.root.addEventListener("keydown", (event) => this.onKeyDown(event));
    this.slider.addEventListener("input", () => {
      this.pause();
      this.isBehind = false;
      this.note = "";
      this.playback.goToTime(Math.round(this.clock.toVirtual(Number(this.slider.value))));
      this.draw();
    });
    this.part(".table").addEventListener("toggle", () => this.drawTable());
    const eventList = this.part(".told");
    eventList.addEventListener("scroll", () => (this.isScrolled = eventList.scrollTop > 0));
  }

  updateGroupOptions() {
    const { recording, state } = this.playback;
    const named = recording.events.map((event) => event.group).filter(Boolean);
    const groups = new Set([...Object.keys(state.groups ?? {}), ...named]);
    const name = (group) => (group === META ? "the list of buckets" : group.replace(/^KV_/, ""));
    const options = [...groups].sort().reverse().map((group) => html`<option value="${group}">${name(group)}</option>`);
    setContent(this.part("[data-do=group]"), options);
    this.part("[data-do=group]").value = this.picture.group;
  }

  resize() {
    const width = Math.round(this.root.clientWidth) - 16;
    if (width <= 0 || width === this.picture.width) return;
    this.picture.resize(width);
    this.drawScale();
    this.draw();
  }

  // ---- time

  get isAtEnd() {
    const { recording, at, count } = this.playback;
    return at >= recording.end && count === recording.events.length;
  }

  get isFollowing() {
    const { recording, at } = this.playback;
    return this.isPlaying && recording.end - at <= SLICE_SECONDS * 1e6;
  }

  // Whether no visible event follows. A paused live run lags slightly, but still counts as current.
  get isInPresent() {
    const { recording, count } = this.playback;
    if (this.isBehind || this.isFollowing) return true;
    return !recording.events.slice(count).some((event) => this.isShown(event));
  }

  // Whether there has been no visible event for QUIET_MICROSECONDS.
  get isQuiet() {
    const { events, end } = this.playback.recording;
    const last = events.findLast((event) => this.isShown(event));
    return !last || end - last.at > QUIET_MICROSECONDS;
  }

  play() {
    if (this.isPlaying) return;
    if (this.isAtEnd && !this.live) this.playback.goTo(this.playback.recording.begin, 0);
    this.isPlaying = true;
    this.isBehind = false;
    this.target = null;
    this.run();
  }

  toggle() {
    if (this.isPlaying) this.pause();
    else this.play();
  }

  pause() {
    this.isBehind = this.isFollowing;
    this.isPlaying = false;
    this.isStepping = false;
    this.picture.rate = 0;
    this.target = null;
    if (this.live) this.live.isSettling = false;
    this.part("[data-do=play]").textContent = "Play";
  }

  run() {
    this.part("[data-do=play]").textContent = this.isPlaying ? "Pause" : "Play";
    this.before = performance.now();
    if (!this.frame) this.frame = requestAnimationFrame((now) => this.tick(now));
  }

  tick(now) {
    this.frame = 0;
    if (!this.root.isConnected || (!this.isPlaying && !this.target)) return;
    const { playback, clock } = this;
    const passed = Math.max(0, Math.min(100, now - this.before)) * this.speed; // a frame's timestamp may be earlier
    this.before = now;
    let at = Math.round(clock.toVirtual(clock.toScreen(playback.at) + passed));
    at = Math.max(at, playback.at + 1);
    this.picture.rate = (at - playback.at) / Math.max(1, passed); // virtual µs per ms
    const shown = playback.count;
    if (this.target && at >= this.target.at) {
      playback.goTo(this.target.at, this.target.count);
      this.target = null;
    } else if (at >= playback.recording.end) {
      playback.goToTime(playback.recording.end);
      if (!this.live || !this.isPlaying) this.pause();
    } else {
      playback.goToTime(at);
    }
    if (shown === playback.count && this.isPlaying) this.move();
    else this.draw();
    if (this.isPlaying && this.isAtEnd) {
      this.live.advanceTime(); // `extend` resumes playback
    } else if (this.isPlaying || this.target) {
      this.frame = requestAnimationFrame((later) => this.tick(later));
    }
  }

  // Animate up to an event, or jump to it if the user prefers reduced motion.
  runTo(count) {
    const { events } = this.playback.recording;
    const { at } = events[count - 1];
    this.pause();
    if (this.reducedMotion.matches || at <= this.playback.at) {
      this.playback.goTo(at, count);
      this.draw();
    } else {
      this.target = { at, count };
      this.run();
    }
  }

  step(direction, kinds = null) {
    this.isStepping = false;
    const { recording, count } = this.playback;
    this.finish();
    const fits = (event) => this.isShown(event) && (!kinds || kinds.includes(event.kind));
    const last = recording.events.slice(0, count).findLastIndex((event) => this.isShown(event));
    const isAfter = last >= 0 && this.playback.at > recording.events[last].at;
    const from = direction > 0 ? this.playback.count : isAfter ? last : last - 1;
    for (let index = from; index >= 0 && index < recording.events.length; index += direction) {
      if (!fits(recording.events[index])) continue;
      if (direction > 0 && !kinds) this.runTo(index + 1);
      else this.jump(index + 1);
      return;
    }
    if (direction < 0) this.jump(0);
    else if (this.live && !kinds) {
      this.isStepping = true;
      this.steppedAt = recording.end;
      this.live.advanceTime();
    }
    else {
      this.draw(); // `finish` may have advanced to the last event
      if (kinds && count) this.explain("There is no later event of this kind. Shift+click to go to the previous one.");
    }
  }

  // Advance the live cluster until the next event, giving up if it stays idle.
  waitForEvent() {
    this.isStepping = this.playback.recording.end - this.steppedAt < QUIET_MICROSECONDS;
    if (this.isStepping) this.live.advanceTime();
    else this.explain("The cluster is idle.");
  }

  // Complete the current step, so that rapid key presses are not lost.
  finish() {
    if (this.target) this.playback.goTo(this.target.at, this.target.count);
    this.target = null;
  }

  jump(count) {
    const { begin, events } = this.playback.recording;
    this.pause();
    this.isBehind = false;
    this.playback.goTo(count ? events[count - 1].at : begin, count);
    this.draw();
  }

  jumpToEnd() {
    this.pause();
    this.showPresent();
    this.draw();
  }

  showPresent() {
    this.isBehind = false;
    this.playback.goToTime(this.playback.recording.end);
  }

  skipHalfSecond() {
    this.pause();
    const { recording, at } = this.playback;
    if (this.live && at + HALF_SECOND > recording.end) this.live.advanceTime(HALF_SECOND / 1e6);
    this.playback.goToTime(Math.min(recording.end, at + HALF_SECOND));
    this.draw();
  }

  // Apply an update from the live cluster.
  extend(part) {
    const { isInPresent, playback } = this;
    playback.extend(part);
    if (this.picture.group === META) this.picture.group = part.group;
    this.updateGroupOptions();
    this.clock = new Clock(this.playback.recording, (event) => this.isShown(event));
    this.drawScale();
    const isNew = playback.recording.events.slice(playback.count).some((event) => this.isShown(event));
    if (this.isStepping && isNew) {
      this.step(1);
    } else {
      if ((isInPresent && !this.isPlaying) || playback.at > part.end) this.showPresent();
      if (this.isStepping) this.waitForEvent();
    }
    this.draw();
    if (this.isPlaying) this.run();
  }

  // ---- input

  onClick(event) {
    const button = event.target.closest("[data-do], [data-jump], [data-event], [data-key], [data-verb], [data-call], [data-value], [data-words]");
    if (!button) return;
    this.note = "";
    const { do: action, jump, event: index, key, verb, call, value, words } = button.dataset;
    if (action === "play") this.toggle();
    else if (action === "back") this.step(-1);
    else if (action === "next") this.step(1);
    else if (action === "half") this.skipHalfSecond();
    else if (jump) this.step(event.shiftKey ? -1 : 1, JUMPS[jump]);
    else if (index) this.jump(Number(index) + 1);
    else if (verb) JSON.parse(verb).forEach((command) => this.live.act(this, command));
    else if (call) this.live.call(this, call);
    else if (words) this.explain(words); // a message in flight
    else if (value !== undefined) this.explain(this.historyOf(value));
    else if (key) this.choose(key, event.shiftKey);
  }

  // Select an element. With Shift, add a server to the selection or remove it.
  choose(key, isMore) {
    const { picture } = this;
    const [kind, name] = key.split(" ");
    const before = picture.chosenServers;
    const names = before.includes(name) ? before.filter((each) => each !== name) : [...before, name];
    picture.chosen = isMore && kind === "server" && names.length ? `server${names.length > 1 ? "s" : ""} ${names.join(" ")}` : key;
    this.draw();
  }

  onChange(event) {
    const { value, dataset } = event.target;
    if (dataset.do === "speed") this.speed = Number(value);
    if (dataset.do === "group") {
      this.picture.group = value;
      this.clock = new Clock(this.playback.recording, (recorded) => this.isShown(recorded));
      this.drawScale();
      this.draw();
      this.explain("Each bucket has its own leader, its own followers and its own log.");
    }
  }

  onKeyDown(event) {
    if (event.target.matches("[name=call]") && event.key === "Enter") this.live.call(this, this.picture.chosen.slice(7));
    if (event.target.matches("select, [name=call]") || event.ctrlKey || event.metaKey || event.altKey) return;
    const onButton = event.target.matches("button, summary");
    const onThing = event.target.closest?.("[data-key], [data-event]");
    const keys = {
      ArrowRight: () => (event.shiftKey ? this.skipHalfSecond() : this.step(1)),
      ArrowLeft: () => this.step(-1),
      Home: () => this.jump(0),
      End: () => this.jumpToEnd(),
      e: () => this.step(1, JUMPS.election),
      c: () => this.step(1, JUMPS.commit),
      f: () => this.step(1, FAULTS),
    };
    if (event.key === " " && !onButton && !onThing) keys[" "] = () => this.toggle();
    if (onThing && (event.key === "Enter" || event.key === " ")) {
      keys[event.key] = () => onThing.dispatchEvent(new MouseEvent("click", { bubbles: true, shiftKey: event.shiftKey }));
    }
    if (!keys[event.key]) return;
    this.note = "";
    event.preventDefault();
    event.stopPropagation(); // or the notebook moves to another cell
    keys[event.key]();
  }

  // Show a message until the next click or key press; if it is empty, describe the selection.
  explain(sentence) {
    this.note = sentence;
    this.part(".explained").textContent = sentence || (this.picture.chosen ? this.describeChosen() : HINT);
  }

  // Switch to playback only, and keep the reason on display.
  disconnect(reason) {
    this.live = null;
    this.pause();
    this.part(".notice").textContent = reason;
    this.explain("");
    this.drawActions();
  }

  appendPython(code) {
    const listing = this.part("pre");
    listing.append(`${code}\n`);
    listing.hidden = false;
    listing.scrollTop = listing.scrollHeight;
  }

  drawActions() {
    const actions = this.live ? this.live.renderActions(this) : "";
    if (toHtml(actions) === this.actionsHtml) return;
    this.actionsHtml = toHtml(actions);
    const panel = this.part(".hands");
    const verb = panel.contains(document.activeElement) ? document.activeElement.dataset.verb : "";
    setContent(panel, actions);
    if (verb) (this.part(`[data-verb="${CSS.escape(verb)}"]`) ?? this.root).focus({ preventScroll: true });
  }

  // ---- drawing

  draw() {
    const focused = this.root.contains(document.activeElement)
      ? document.activeElement.dataset.key
      : "";
    this.picture.draw();
    const { older } = this.picture;
    this.part(".folded").textContent = older ? `Entries up to #${older} are not drawn.` : "";
    fill(this.part(".told"), this.renderEvents());
    // Scroll to the newest event, but only if needed: setting scrollTop forces a layout.
    if (this.isScrolled && this.playback.count !== this.drawnCount) this.part(".told").scrollTop = 0;
    this.drawnCount = this.playback.count;
    this.part(".side").style.height = `${this.picture.isWide ? this.picture.sceneHeight : 200}px`;
    fill(this.part(".values"), this.values());
    this.move();
    this.drawTable();
    this.drawActions();
    this.explain(this.note);
    if (focused) this.part(`[data-key="${CSS.escape(focused)}"]`)?.focus({ preventScroll: true });
  }

  describeChosen() {
    const { chosen, chosenServers } = this.picture;
    if (chosenServers.length > 1) return `${chosenServers.join(", ")} are selected.`;
    return this.part(`[data-key="${CSS.escape(chosen)}"]`)?.getAttribute("aria-label") ?? "";
  }

  // Update the elements that depend on the current time.
  move() {
    const { at, recording } = this.playback;
    this.picture.move();
    this.slider.value = this.clock.toScreen(at);
    this.slider.setAttribute("aria-valuetext", seconds(at));
    this.slider.dataset.at = at;
    const before = recording.begin ? `What happened before ${seconds(recording.begin)} is not shown.` : "";
    setContent(this.part(".now"), html`<span>${before}</span><span>${seconds(at)} of ${seconds(recording.end)}</span>`);
  }

  // ---- event list, values and table

  // Announce a step to screen readers, except during playback, which would flood them.
  announce(sentence) {
    if (!this.isPlaying && !this.target) this.part(".heard").textContent = sentence;
  }

  renderEvents() {
    const { events } = this.playback.recording;
    const lines = []; // newest first; consecutive duplicates are merged
    for (let index = this.playback.count - 1; index >= 0 && lines.length < LINES_COUNT; index -= 1) {
      const event = events[index];
      if (!this.isShown(event)) continue;
      if (lines.at(-1)?.event.text === event.text) lines.at(-1).times += 1;
      else lines.push({ index, event, times: 1 });
    }
    if (!lines.length) return [html`<li>Nothing has happened yet. Press Play, or event › for the first event.</li>`];
    this.announce(lines[0].event.text);
    return lines.map(({ index, event, times }, line) => {
      const suffix = times > 1 ? ` (${times} times)` : "";
      return html`<li ${line ? "" : html`aria-current="step"`} class="${event.kind}"><button data-event="${index}"><small>${seconds(event.at)}</small> ${event.text}${suffix}</button></li>`;
    });
  }

  values() {
    const values = Object.entries(this.playback.state.groups?.[this.picture.group]?.values ?? {});
    if (!values.length) return [];
    const more = values.length > VALUES_COUNT ? [html`<i>and ${values.length - VALUES_COUNT} more</i>`] : [];
    const chips = values.slice(0, VALUES_COUNT).map(([key, value]) => html`<button data-value="${key}"><b>${key}</b> = ${value}</button>`);
    return [html`<i>Committed values:</i>`, ...chips, ...more];
  }

  // Describe a key's values and their commit times.
  historyOf(key) {
    const { group } = this.picture;
    const changes = this.playback.recording.events.filter((event) => event.change?.groups?.[group]?.values?.[key] !== undefined);
    const values = changes.map(({ at, change }) => `${change.groups[group].values[key] ?? "no value"} from ${seconds(at)}`);
    return values.length ? `${key}: ${values.join(", ")}.` : `${key} has had this value since before the recording began.`;
  }

  drawTable() {
    if (!this.part(".table").open) return;
    const rows = this.playback.recording.servers.map((name) => {
      const replica = this.picture.replicas[name] ?? {};
      const machine = this.playback.state.machines?.[name]?.state ?? "not started";
      const role = machine === "up" || machine === "paused" ? replica.role : "";
      const cells = [machine, role, replica.term, replica.last, replica.commit];
      return html`<tr><th scope="row">${name}</th>${cells.map((cell) => html`<td>${cell ?? ""}</td>`)}</tr>`;
    });
    const head = ["server", "state", "role", "term", "last index", "commit index"];
    setContent(this.part(".twin"), html`<table><thead><tr>${head.map((cell) => html`<th scope="col">${cell}</th>`)}</tr></thead><tbody>${rows}</tbody></table>`);
  }

  // Draw the leaders' terms and the markers for elections, commits and faults above the slider.
  drawScale() {
    const { recording } = this.playback;
    const margin = 8; // half of the slider's handle
    const width = this.picture.width - 2 * margin;
    const toX = (at) => margin + (this.clock.toScreen(at) / this.clock.total) * width;
    const marks = [];
    const initialReplicas = Object.entries(recording.state?.groups?.[this.picture.group]?.replicas ?? {});
    const tenures = initialReplicas
      .filter(([, { role }]) => role === "leader")
      .map(([name, { term }]) => ({ name, term, at: recording.begin, number: -1 })); // open-ended until `end` is called
    const end = (name, at) => {
      for (const tenure of tenures) if (tenure.name === name) tenure.until ??= at;
    };
    for (const [number, event] of recording.events.entries()) {
      const replicas = event.change?.groups?.[this.picture.group]?.replicas ?? {};
      for (const [name, replica] of Object.entries(replicas)) if (!replica || (replica.role && replica.role !== "leader")) end(name, event.at);
      for (const [name, { state }] of Object.entries(event.change?.machines ?? {})) if (state !== "up" && state !== "paused") end(name, event.at);
      if (!this.isShown(event)) continue;
      if (event.kind === "election") {
        const [[name, replica]] = Object.entries(replicas);
        tenures.push({ name, term: replica.term, at: event.at, number });
      }
      const mark = number && event.at > recording.begin && MARKS[event.kind];
      if (mark) marks.push(html`<text data-event="${number}" x="${toX(event.at)}" y="12" text-anchor="middle" class="bold ${mark[1]}">${mark[0]}<title>${event.text}</title></text>`);
    }
    const drawn = tenures.map(({ name, term, at, until = recording.end, number }, count) => {
      const next = Math.min(tenures[count + 1]?.at ?? recording.end, until);
      const [x, stop, last] = [toX(at), toX(next), toX(until)];
      const label = stop - x > 110 ? `▲ ${name}, term ${term}` : stop - x > 34 ? `▲ ${name}` : "";
      const late = last > stop + 1 ? html`<rect x="${stop}" y="36" width="${last - stop}" height="3" class="leader"><title>${name} doesn't know yet that it was replaced</title></rect>` : "";
      return html`<g data-event="${number}" class="thing"><rect x="${x}" y="17" width="${Math.max(1, stop - x - 1)}" height="17" rx="2" class="${termTint(term)}"/>
        <text x="${x + 5}" y="29.5" class="small">${label}</text>${late}</g>`;
    });
    setContent(this.part(".scale"), html`<svg width="${this.picture.width}" height="40" aria-hidden="true">${drawn}${marks}</svg>`);
    this.slider.max = Math.ceil(this.clock.total);
  }
}
