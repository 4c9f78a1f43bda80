// Draws one cluster state: clients, servers and messages above, and the servers' logs below.
//
// Every clickable element has a key and a descriptive label. `draw` runs after each event and
// updates only what changed; `move` animates messages, heartbeats and timers.

const SIGNS = { leader: "▲", candidate: "●", "pre-candidate": "○", follower: "" };
const OUTCOMES = { ok: "✓", failed: "✗", unknown: "?" };
const KINDS = { "no-op": " (each leader begins its term with one)", members: " (the list of the bucket's servers)" };
const BEAT_MS = 180; // how long a heartbeat stays visible, at any speed
const ROW_HEIGHT = 42; // pixels per log; five logs must fit a laptop screen
const TERM_TINTS_COUNT = 6; // as in palette.py
const CLIENT_WIDTH = 150;

const termTint = (term) => (term > 0 ? `term${((term - 1) % TERM_TINTS_COUNT) + 1}` : "boxed");
const clipped = (text, count) => (text.length > count ? `${text.slice(0, count - 1)}…` : text);

function resize(picture, width, height) {
  picture.setAttribute("width", width);
  picture.setAttribute("height", height);
}

class Picture {
  constructor(playback, scene, logs, group) {
    this.playback = playback;
    this.scene = scene; // the two svg elements
    this.logs = logs;
    this.group = group; // the Raft group to draw
    this.chosen = ""; // the selected element's key, or "servers" followed by their names
    this.rate = 0; // virtual µs per ms of playback
    this.older = 0; // number of old entries that don't fit
    this.sceneWidth = CLIENT_WIDTH; // until the page is in view
  }

  resize(width) {
    this.width = width;
    this.isWide = width >= 640;
    this.sceneWidth = this.isWide ? Math.round(width * 0.64) : width;
  }

  draw() {
    this.places = this.layOut();
    resize(this.scene, this.sceneWidth, this.sceneHeight);
    fill(this.scene, this.renderScene());
    resize(this.logs, this.width, this.replicasCount() * ROW_HEIGHT + 4);
    this.drawLogs();
    this.move();
  }

  get replicas() {
    return this.playback.state.groups?.[this.group]?.replicas ?? {};
  }

  // Count the group's replicas, including those that appear later in the run.
  replicasCount() {
    const { timers } = this.playback.recording;
    return new Set([...Object.keys(timers[this.group] ?? {}), ...Object.keys(this.replicas)]).size;
  }

  // Servers on a ring, clients above them.
  layOut() {
    const { servers } = this.playback.recording;
    const width = this.sceneWidth;
    const names = this.clientNames();
    const places = dictionary();
    const ringHeight = servers.length > 2 ? 140 : 0;
    const middle = servers.length > 3 ? 176 : 145;
    this.sceneHeight = middle + ringHeight / 2 + 54;
    servers.forEach((name, index) => {
      const angle = ((index - 0.5) / servers.length) * 2 * Math.PI - Math.PI / 2; // two on top
      const [x, y] = servers.length === 1 ? [0, 0] : [Math.cos(angle), Math.sin(angle)];
      places[name] = { x: width / 2 + x * Math.min(width * 0.39, 280), y: middle + y * (ringHeight / 2), r: 27 };
    });
    names.forEach((name, index) => {
      places[name] = { x: ((index + 0.5) / names.length) * width, y: 12, r: 24, isClient: true };
    });
    return places;
  }

  // Return as many of the most recently active clients as fit. Application processes come first.
  clientNames() {
    const { processes = dictionary(), operations = {} } = this.playback.state;
    const clients = { ...processes, ...this.playback.state.clients };
    const last = dictionary();
    for (const [number, { client }] of Object.entries(operations)) last[client] = Math.max(last[client] ?? 0, number);
    const rank = (name) => (this.processFaults(name) ? 2 : Number(name in processes));
    const drawable = Object.keys(clients).filter((name) => !this.playback.recording.servers.includes(name)); // a name has one place
    const latest = drawable.sort((a, b) => rank(b) - rank(a) || last[b] - last[a]);
    const shown = latest.slice(0, Math.max(1, Math.floor(this.sceneWidth / CLIENT_WIDTH)));
    this.hiddenClients = latest.length - shown.length;
    const left = (name) => (name in processes ? -1 : (this.places?.[clients[name].server]?.x ?? 0));
    return Object.keys(clients).filter((name) => shown.includes(name)).sort((a, b) => left(a) - left(b));
  }

  // Describe what is wrong with an application process, such as "paused, partitioned".
  processFaults(name) {
    const { state = "up", isPartitioned } = this.playback.state.processes?.[name] ?? {};
    return [state !== "up" && state, isPartitioned && "partitioned"].filter(Boolean).join(", ");
  }

  renderScene() {
    const { servers } = this.playback.recording;
    const links = [];
    servers.forEach((one, index) => {
      for (const other of servers.slice(index + 1)) links.push(this.link(one, other));
    });
    const clients = this.clientNames().map((name) => [name, this.playback.state.clients?.[name] ?? {}]);
    return [
      ...links,
      ...clients.map(([name, client]) => this.wire(name, client)),
      html`<g class="moving"></g>`,
      ...servers.map((name) => this.server(name)),
      ...clients.map(([name, client]) => this.client(name, client, clients.length)),
      html`<g class="labels"></g>`,
    ];
  }

  isCut(from, to) {
    const { partition, cuts } = this.playback.state;
    return Boolean(partition?.[from]?.[to] || cuts?.[from]?.[to]);
  }

  link(one, other) {
    const [a, b] = [this.places[one], this.places[other]];
    const ways = [this.isCut(one, other), this.isCut(other, one)];
    const isCut = ways[0] || ways[1];
    const down = [one, other].find((name) => this.playback.state.machines?.[name]?.state !== "up");
    const description = !isCut
      ? down ? `The network between ${one} and ${other} works, but ${down} is not responding.` : `${one} and ${other} can reach each other.`
      : ways[0] && ways[1]
        ? `The network between ${one} and ${other} is cut: messages are dropped in both directions.`
        : `Messages from ${ways[0] ? one : other} to ${ways[0] ? other : one} are dropped; the other direction works.`;
    const [x, y] = [(a.x + b.x) / 2, (a.y + b.y) / 2];
    const line = html`x1="${a.x}" y1="${a.y}" x2="${b.x}" y2="${b.y}"`;
    const mark = isCut
      ? html`<text x="${x}" y="${y + 5}" text-anchor="middle" class="big lost halo">${ways[0] && ways[1] ? "‖" : "×"}</text>`
      : "";
    return html`<g ${this.buttonAttributes(`link ${one} ${other}`, description)}><line ${line} class="grip"/>
      <line ${line} class="${isCut ? "lost-edge dashed" : "link"}"/>${mark}</g>`;
  }

  wire(name, { server }) {
    const [a, b] = [this.places[name], this.places[server]];
    if (!b || this.playback.state.machines?.[server]?.state !== "up") return html`<g data-of="${name}"></g>`;
    const isCut = this.isCut(name, server) || this.processFaults(name);
    return html`<line x1="${a.x}" y1="${a.y + 46}" x2="${b.x}" y2="${b.y}" class="${isCut ? "lost-edge" : "client-edge"} dotted thin"/>`;
  }

  get chosenServers() {
    const [kind, ...names] = this.chosen.split(" ");
    return kind.startsWith("server") ? names : [];
  }

  buttonAttributes(key, description) {
    const isOne = key.startsWith("server ") && this.chosenServers.includes(key.slice(7));
    const chosen = isOne || this.chosen === key ? "chosen" : "";
    return html`class="thing ${chosen}" tabindex="0" role="button" data-key="${key}" aria-label="${description}"`;
  }

  // If this server is a stale leader, return the leader of a later term.
  successorOf(name) {
    const { role, term } = this.replicas[name] ?? {};
    const isLater = ([, other]) => other.role === "leader" && other.term > term;
    return role === "leader" ? Object.entries(this.replicas).find(isLater)?.[0] : undefined;
  }

  server(name) {
    const { x, y, r } = this.places[name];
    const machine = this.playback.state.machines?.[name]?.state ?? "not started";
    const replica = this.replicas[name] ?? {};
    const isUp = machine === "up";
    const role = isUp ? (replica.role ?? "no replica") : machine;
    const color = !isUp ? "lost" : role === "leader" ? "leader" : role.includes("candidate") ? "candidate" : "follower";
    const replaced = isUp && this.successorOf(name) ? ", replaced" : "";
    const votes = Object.keys(replica.votes ?? {}).length;
    const count = this.replicasCount();
    const counted = role === "candidate" && votes ? `, ${votes} of ${count} votes` : "";
    const isOnTop = this.playback.recording.servers.length > 3 && y < this.sceneHeight / 2;
    const labelY = isOnTop ? y - r - 11 : y + r + 20; // clear of the links
    const term = replica.term ? `term ${replica.term}` : "";
    return html`<g ${this.buttonAttributes(`server ${name}`, this.describeServer(name, machine, replica))}>
      <circle cx="${x}" cy="${y}" r="${r}" class="node ${color}-edge ${isUp ? "" : "dashed"} ${role === "leader" ? "leads" : ""}"/>
      <text x="${x}" y="${y + (term ? -2 : 5)}" text-anchor="middle" class="big ${isUp ? "" : "struck"}">${name}</text>
      <text x="${x}" y="${y + 12}" text-anchor="middle" class="small">${term}</text>
      <text x="${x}" y="${labelY}" text-anchor="middle" class="bold halo ${color}">${SIGNS[role] ?? ""} ${role}${replaced}${counted}</text></g>`;
  }

  describeServer(name, machine, replica) {
    if (machine !== "up") return `${name} ${machine === "crashed" ? "has" : "is"} ${machine}. It does not respond.`;
    if (!replica.role) return `${name} is up and has no replica of this log.`;
    const log = `Its log ends at #${replica.last ?? 0}; its commit index is ${replica.commit ?? 0}.`;
    const votes = Object.keys(replica.votes ?? {}).join(", ");
    const roles = {
      leader: `${name} is the leader in term ${replica.term}${votes ? `, elected by ${votes}` : ""}: it decides the order of all writes.`,
      candidate: `${name} is a candidate in term ${replica.term}. Votes received: ${votes || "none"}.`,
      "pre-candidate": `${name} has no leader. In a pre-vote, it asks the others whether they would vote for it.`,
      follower: `${name} is a follower in term ${replica.term}${replica.vote ? `; its last vote went to ${replica.vote}` : ""}. If its election timer expires, it starts an election.`,
    };
    const refusals = Object.entries(replica.refusals ?? {}).map(([other, why]) => `${other} rejected its vote request${why === "no" ? "" : `: ${why}`}. `);
    const successor = this.successorOf(name);
    const replaced = `${name} still believes that it is the leader of term ${replica.term}. But ${successor} was elected in term ${this.replicas[successor]?.term}: no write that ${name} accepts now can be committed.`;
    return `${successor ? replaced : roles[replica.role]} ${refusals.join("")}${log}`;
  }

  client(name, { server }, count) {
    const { x, y } = this.places[name];
    const width = Math.min(280, this.sceneWidth / count - 10);
    const all = Object.entries(this.playback.state.operations ?? {}).sort(([a], [b]) => a - b);
    const own = all.map(([, call]) => call).filter((call) => call.client === name);
    const calls = own.slice(-2).map((call, index) => {
      const color = { ok: "client", failed: "lost", unknown: "unknown" }[call.outcome];
      const answer = call.answer.replace("stored as ", "") || "no reply yet";
      const description = `${OUTCOMES[call.outcome]} ${call.text}: ${answer}`;
      const length = Math.floor(width / 5.9);
      const request = clipped(call.text, Math.max(12, length - answer.length - 4)); // the answer matters more
      const line = clipped(`${OUTCOMES[call.outcome]} ${request}: ${answer}`, length);
      const top = y + 7 + index * 20;
      return html`<g><title>${description}</title><rect x="${x - width / 2}" y="${top}" width="${width}" height="17" rx="8" class="pill ${color}-edge ${call.outcome === "unknown" ? "dotted" : ""}"/>
        <text x="${x}" y="${top + 12.5}" text-anchor="middle" class="small ${color}">${line}</text></g>`;
    });
    const open = own.filter((call) => call.outcome === "unknown").length;
    const isProcess = Boolean(this.playback.state.processes?.[name]);
    const faults = this.processFaults(name);
    const title = faults ? `× ${name}: ${faults}` : isProcess || name.startsWith("client") ? name : `client ${name}`;
    const role = isProcess ? `an application process (${faults || "running"})` : "a client";
    const description = `${name} is ${role}${server ? `; its last request went to ${server}` : ""}. ${open ? `The outcome of ${open} of its calls is unknown: no reply arrived in time.` : "All its calls were answered."}`;
    return html`<g ${this.buttonAttributes(`client ${name}`, description)}>
      <text x="${x}" y="${y}" text-anchor="middle" class="bold ${faults ? "lost" : "client"}">${title}</text>${calls}</g>`;
  }

  // Animate messages, heartbeats and timers between events.
  move() {
    const { playback, places } = this;
    const dots = [];
    const labels = [];
    const leads = (name) => this.replicas[name]?.role === "leader";
    const busy = {}; // at most one heartbeat per direction, at any speed
    for (const beat of playback.beats(Math.max(300, BEAT_MS * this.rate))) {
      const [from, to] = [this.replicas[beat.from], this.replicas[beat.to]];
      if (!from || !to || !(leads(beat.from) || leads(beat.to))) continue; // of another group
      if (busy[`${beat.from} ${beat.to}`]) continue;
      busy[`${beat.from} ${beat.to}`] = true;
      const { x, y } = this.between(beat.from, beat.to, beat.part);
      dots.push(html`<circle cx="${x}" cy="${y}" r="2.5" class="beat"/>`);
    }
    const labelCounts = {};
    for (const event of playback.flights()) {
      if (event.group && event.group !== this.group) continue;
      if (!places[event.from] || !places[event.to]) continue;
      const whole = (playback.at - event.at) / (playback.endOf(event) - event.at);
      const part = event.lost ? whole / 2 : Math.min(0.9, whole);
      const { x, y } = this.between(event.from, event.to, part);
      const color = event.lost ? "lost" : event.kind.includes("Vote") ? "candidate" : places[event.from].isClient || places[event.to].isClient ? "client" : "leader";
      const isAnswer = event.kind.endsWith("Reply") || event.kind === "answer";
      const description = `${event.text || event.label}${event.lost ? ". This message is lost." : ""}`;
      dots.push(html`<circle cx="${x}" cy="${y}" r="6" class="thing ${isAnswer ? `hollow ${color}-edge` : color}" data-words="${description}"/>`);
      const way = `${event.from} ${event.to}`;
      const line = (labelCounts[way] = (labelCounts[way] ?? -1) + 1);
      const text = `${event.lost ? "× " : ""}${clipped(event.label ?? "", 26)}`;
      const isCall = places[event.from].isClient || places[event.to].isClient; // label it sideways to avoid overlap
      const at = isCall ? html`x="${x + 11}" y="${y + 4 + 13 * line}"` : html`x="${x}" y="${y - 10 - 13 * line}" text-anchor="middle"`;
      labels.push(html`<text ${at} class="small halo ${color}">${text}</text>`);
    }
    for (const [name, replica] of Object.entries(this.replicas)) {
      if (replica.role !== "follower" || playback.state.machines?.[name]?.state !== "up") continue;
      const { x, y, r } = places[name];
      const left = playback.timer(this.group, name) * 100;
      dots.push(html`<circle cx="${x}" cy="${y}" r="${r + 5}" pathLength="100" class="timer" stroke-dasharray="${left.toFixed(1)} 100" transform="rotate(-90 ${x} ${y})"/>`);
    }
    setContent(this.scene.querySelector(".moving"), dots);
    setContent(this.scene.querySelector(".labels"), labels);
  }

  // Interpolate a point between the edges of the sender and the receiver.
  between(from, to, part) {
    const [a, b] = [this.places[from], this.places[to]];
    const top = a.isClient ? a.y + 50 : a.y;
    const end = b.isClient ? b.y + 50 : b.y;
    const length = Math.hypot(b.x - a.x, end - top) || 1;
    const start = (a.isClient ? 0 : a.r + 14) / length;
    const stop = 1 - (b.isClient ? 0 : b.r + 14) / length;
    const way = start + part * (stop - start);
    return { x: Math.round(a.x + way * (b.x - a.x)), y: Math.round(top + way * (end - top)) };
  }

  drawLogs() {
    const { servers, texts } = this.playback.recording;
    const rows = servers.filter((name) => this.replicas[name]?.role);
    const known = texts[this.group] ?? {};
    const longest = Math.max(...Object.values(known).map((text) => text.length), 0);
    const box = Math.min(130, Math.max(84, 14 + 7.6 * longest)); // as wide as its text, within limits
    const [left, wide] = [100, box + 6];
    const fits = Math.max(2, Math.floor((this.width - left) / wide));
    const last = Math.max(0, ...rows.map((name) => this.replicas[name].last ?? 0));
    const first = Math.max(1, last - fits + 1);
    const boxes = [];
    const titles = rows.map((name, row) => {
      const replica = this.replicas[name];
      const top = row * ROW_HEIGHT + 4;
      for (let column = 0; column < fits; column += 1) {
        const index = first + column;
        const x = index * wide;
        const term = replica.log?.[index];
        const truncatedTerm = replica.truncated?.[index];
        if (term) boxes.push(this.entry(name, index, term, known[`${index}.${term}`] ?? "", { x, top, box }));
        if (truncatedTerm && truncatedTerm !== term) boxes.push(this.removed(name, index, truncatedTerm, known[`${index}.${truncatedTerm}`] ?? "", { x, top, box }));
      }
      const isUp = this.playback.state.machines?.[name]?.state === "up";
      const role = isUp ? replica.role : this.playback.state.machines?.[name]?.state;
      return html`<g><text x="0" y="${top + 12}" class="bold">${name}</text>
        <text x="0" y="${top + 26}" class="small ${isUp ? (role === "leader" ? "leader" : "follower") : "lost"}">${SIGNS[role] ?? ""} ${role}</text></g>`;
    });
    const [names, entries] = this.logs.children;
    fill(names, titles);
    fill(entries, boxes);
    entries.setAttribute("transform", `translate(${left - first * wide} 0)`);
    this.older = first - 1;
  }

  entry(server, index, term, text, { x, top, box }) {
    const replica = this.replicas[server];
    const isCommitted = index <= (replica.commit ?? 0);
    const isSynced = index <= (replica.synced ?? 0) || text === "members"; // a log begins on disk
    const refusal = text.startsWith("✗") ? " The write changed nothing: when it was applied, it was rejected or found to be a duplicate." : "";
    const what = `#${index} ${text || "an entry"}${KINDS[text] ?? (text.endsWith(" ✕") ? " (a delete or purge)" : "")}, of term ${term}, in the log of ${server}`;
    const status = isCommitted ? `committed, as far as ${server} knows.` : `not committed as far as ${server} knows: it may still be truncated.`;
    const description = `${what}: ${status}${isSynced ? "" : ` It is not on the disk of ${server} yet: it could be lost in a power cut.`}${refusal}`;
    const mark = isSynced || replica.truncated?.[index] ? "" : html`<text x="${x + 2}" y="${top + 39}" class="small unknown">not on disk</text>`;
    return html`<g ${this.buttonAttributes(`entry ${server} ${index}`, description)}>
      <rect x="${x}" y="${top}" width="${box}" height="${isCommitted ? 29 : 14}" rx="3" class="${termTint(term)}"/>
      <rect x="${x}" y="${top}" width="${box}" height="29" rx="3" class="entry ${isCommitted ? "" : "dashed"}"/>
      <text x="${x + 5}" y="${top + 11}" class="small">#${index}</text>
      <text x="${x + box - 5}" y="${top + 11}" class="small" text-anchor="end">term ${term}</text>
      <text x="${x + 5}" y="${top + 25}" class="bold">${clipped(text, Math.floor((box - 10) / 7.8))}</text>${mark}</g>`;
  }

  removed(server, index, term, text, { x, top, box }) {
    const description = `#${index} ${text || "an entry"}, of term ${term}, was truncated from the log of ${server}, or lost with its unsynced writes.`;
    return html`<g ${this.buttonAttributes(`removed ${server} ${index}`, description)}><title>${description}</title>
      <text x="${x + 2}" y="${top + 39}" class="small lost">× <tspan class="struck">${clipped(text || `#${index}`, Math.floor((box - 16) / 6.6))}</tspan></text></g>`;
  }
}
