// Groups a recording's events into steps, and decides how long each one stays on the screen.
//
// A step has one caption. Its messages travel for `action` ms, the picture rests until `hold` ms
// so that the caption can be read, and the idle time before the next step passes until `duration`.
// It covers the events from index `first` up to `count`, and virtual time from `start` to `at`.
// A step without events is a wait, in which only timers and heartbeats move.

const BURST_MICROSECONDS = 10_000; // events further apart never share a caption
const WAIT_MICROSECONDS = 100_000; // the shortest silence that can be a step
const ACTION_MS = 800;
const RUN_MS = 85_000; // a longer run gets a faster pace
// How often each pattern of events plays at reading speed, and whether a fault resets the count.
const PACES = [{ times: 2, resets: true }, { times: 2 }, { times: 1 }, { times: 0 }];
const MIN_QUICK_STEPS = 3; // fast-forwarding fewer would only make the caption flicker
const FAULTS = ["fault", "loss", "violation"];
const SETBACKS = [...FAULTS, "gave up", "early commit", "minority commit", "refused VoteReply"];
const NEVER_QUICK = [...FAULTS, "heal", "start", "election", "step-down", "rule"];
// The kind of event that continues a sentence about the same server, or about a message's receiver.
const SAME_SUBJECT = dictionary({
  candidate: "vote",
  vote: "RequestVote",
  append: "AppendEntries",
});
// Their labels name entries or values, which don't make the event a new pattern.
const VARYING_LABELS = ["AppendEntries", "AppendReply", "learn", "watch"];
const RELAYS = dictionary({ request: "forward", "forwarded answer": "answer" });

const listNames = (names) =>
  [names.slice(0, -1).join(", "), names.at(-1)].filter(Boolean).join(" and ");
const readingMs = (caption) => Math.min(6000, Math.max(1500, 500 + 45 * caption.length));
const isAlike = (a, b) =>
  a.shared && b.shared && a.shared[0] === b.shared[0] && a.shared[2] === b.shared[2];
// A wait starts slowly enough to watch the timers, and then speeds up.
const waitToScreen = (microseconds) => 2200 * Math.log1p(microseconds / WAIT_MICROSECONDS);
const waitToVirtual = (ms) => Math.round(WAIT_MICROSECONDS * Math.expm1(ms / 2200));

function continuesStep(last, event) {
  if (event.at - last.at > BURST_MICROSECONDS) return false;
  if (isAlike(last, event) || last.text === event.text) return true;
  if (!event.sequel) return false;
  if (RELAYS[last.kind] === event.kind) return last.to === event.from && last.until === event.at;
  return SAME_SUBJECT[last.kind] === event.kind && last.subject === (event.subject ?? event.from);
}

function writeCaption(events) {
  const heads = events.filter((event, index) => !index || event.kind !== events[index - 1].kind);
  const clauses = heads.map((head, index) => {
    const names = [
      ...new Set(events.filter((event) => isAlike(head, event)).map((event) => event.shared[1])),
    ];
    const rest = head.shared ? listNames(names.sort()) + head.shared[2] : "";
    if (index) return head.sequel + rest;
    return names.length > 1 ? head.shared[0] + rest : head.text;
  });
  const sentence = RELAYS[events[0].kind] ? clauses.join(", which ") : listNames(clauses);
  return `${sentence}${/[.?]$/.test(sentence) ? "" : "."}${describeLosses(events)}`;
}

function describeLosses(events) {
  const messages = events.filter((event) => event.to);
  const lost = messages.filter((event) => event.lost);
  if (!lost.length) return "";
  if (lost[0].kind === "request") return " The request doesn't get through."; // TCP may deliver it later
  const end = messages.every(({ to }) => to === lost[0].to) ? "from" : "to";
  const which =
    lost.length < messages.length
      ? ` ${end} ${listNames([...new Set(lost.map((event) => event[end]))])}`
      : "";
  return lost.length > 1 ? ` The messages${which} are lost.` : ` The message${which} is lost.`;
}

function groupEvents(events, group, clicks) {
  const shown = [...events.entries()].filter(
    ([, event]) => event.text && (event.group ?? group) === group,
  );
  const captioned = [];
  let [nextAt, faultAt] = [Infinity, Infinity];
  for (const [index, event] of shown.reverse()) {
    if (event.kind === "fault") faultAt = event.at;
    // News of a commit must not interrupt other steps. But a click must not remove a step.
    if (event.kind !== "learn") nextAt = event.at;
    else if (nextAt - event.at <= BURST_MICROSECONDS && !clicks.includes(nextAt)) continue;
    // A message that a fault catches in flight isn't lost before that fault.
    const isCaught = event.lost && faultAt < event.until;
    captioned.push([index, isCaught ? { ...event, lost: false, lostAt: faultAt } : event]);
  }
  const steps = [];
  for (const [first, event] of captioned.reverse()) {
    const current = steps.at(-1)?.events;
    if (current && continuesStep(current.at(-1), event)) current.push(event);
    else steps.push({ first, start: event.at, kind: event.kind, events: [event] });
  }
  return steps;
}

// Return the steps of one Raft group. Nothing counts as a repetition of what came before one of
// the `clicks`, which are the times at which the user acted.
function buildSteps(playback, group, clicks) {
  const { events, begin, end } = playback.recording;
  const grouped = [
    { first: 0, start: begin, kind: "begin", events: [] },
    ...groupEvents(events, group, clicks),
  ];
  const steps = [];
  let hasWaited = false;
  for (const [index, step] of grouped.entries()) {
    const next = grouped[index + 1] ?? { first: events.length, start: end, kind: "end" };
    const countAt = (at) => Math.min(next.first, playback.countAt(at));
    const arrivals = step.events.map((event) =>
      event.lost ? event.at : (event.until ?? event.at),
    );
    step.at = Math.min(next.start, Math.max(step.start, ...arrivals));
    step.count = countAt(step.at);
    step.caption = index
      ? writeCaption(step.events)
      : "Press Play, or Step to go at your own pace.";
    const silence = Math.round((step.start - steps.at(-1)?.at) / 1e5) / 10; // seconds
    if (silence >= 1 && !clicks.includes(step.start))
      step.caption = `${silence} s later: ${step.caption}`;
    steps.push(step);
    if (["fault", "election"].includes(step.kind)) hasWaited = false;
    const isRace = next.kind === "timeout" && !hasWaited;
    if (next.start - step.at >= WAIT_MICROSECONDS && (isRace || next.kind === "end")) {
      const at = isRace ? Math.round(next.start - (next.start - step.at) / 10) : end; // rest just before it expires
      steps.push({
        first: step.count,
        start: step.at,
        at,
        count: countAt(at),
        kind: "wait",
        isRace,
        events: [],
      });
      hasWaited = true;
    }
  }
  for (const pace of PACES) {
    markRoutine(steps, clicks, pace);
    setTimes(steps);
    if ((steps.find((step) => step.start >= clicks[0]) ?? steps.at(-1)).offset <= RUN_MS) break;
  }
  return steps;
}

// Set `skip` to the reason why a step needs no reading time, if there is one.
function markRoutine(steps, clicks, pace) {
  let [seen, isSetup] = [dictionary(), false];
  for (const step of steps) {
    const { kind, events, start } = step;
    const { lost, label = "", text } = events.at(-1) ?? {};
    const click = clicks.findLast((at) => at <= start);
    const { times, resets } = click === undefined ? pace : PACES[0];
    if (resets && ["fault", "heal", "start"].includes(kind)) seen = dictionary();
    const pattern = [
      click,
      kind,
      lost,
      // An application's log lines are alike if only their numbers differ.
      kind === "log" ? text.replace(/\d+/g, "") : VARYING_LABELS.includes(kind) || label,
    ];
    const isEnd = !events.length && !step.isRace;
    isSetup =
      kind === "create" || (isSetup && !isEnd && ![...FAULTS, "gave up", "request"].includes(kind));
    if (!isSetup) seen[pattern] = (seen[pattern] ?? 0) + 1;
    const isRoutine =
      seen[pattern] > Math.max(times, kind === "log" ? 3 : Number(SETBACKS.includes(kind))) &&
      !isEnd &&
      !NEVER_QUICK.includes(kind);
    if (isSetup) step.skip = "setup";
    else step.skip = isRoutine ? "routine" : "";
    if (kind === "created") isSetup = false;
  }
}

function summarize(steps) {
  const kinds = steps.map((step) => step.kind);
  if (steps[0].skip === "setup" && kinds.includes("election"))
    return "Fast-forward: a new bucket gets its first leader.";
  const count = kinds.filter((kind) => kind === "request").length;
  const isCampaign = kinds.some((kind) => /Vote|candidate|timeout/.test(kind));
  const topics = [
    count && `${count} client request${count > 1 ? "s" : ""}`,
    isCampaign && "campaigning",
  ];
  return `Fast-forward: ${listNames(topics.filter(Boolean)) || "routine messages"}.`;
}

// Set each step's times, and the `summary` that replaces a quick step's caption during playback.
function setTimes(steps) {
  const stretches = [];
  for (const step of steps) {
    if (step.skip && stretches.at(-1)[0].skip === step.skip) stretches.at(-1).push(step);
    else stretches.push([step]);
  }
  for (const stretch of stretches) {
    const summary = stretch.length >= MIN_QUICK_STEPS ? summarize(stretch) : "";
    const share =
      Math.max(readingMs(summary), Math.min(3000, 100 * stretch.length)) / stretch.length;
    for (const step of stretch)
      Object.assign(step, { summary, hold: summary ? share : readingMs(step.caption ?? "") });
  }
  let offset = 0;
  for (const [index, step] of steps.entries()) {
    if (step.kind === "begin") step.hold = 200; // its caption was read before Play was pressed
    step.action =
      step.at > step.start || step.events.some((event) => event.to)
        ? Math.min(ACTION_MS, step.hold)
        : 0;
    if (step.kind === "wait" && !step.summary) {
      step.action = waitToScreen(step.at - step.start);
      step.hold = Math.max(step.action, step.isRace ? 3000 : 0);
    }
    const gap = (steps[index + 1]?.start ?? step.at) - step.at;
    step.duration =
      step.hold + (gap > BURST_MICROSECONDS && !step.summary ? Math.min(500, gap / 250) : 0);
    step.offset = offset;
    offset += step.duration;
  }
}

// Return the virtual time `elapsed` ms into a step.
function timeInStep(step, next, elapsed) {
  const interpolate = (from, to, fraction) => Math.round(from + (to - from) * fraction);
  if (elapsed > step.hold)
    return interpolate(step.at, next.start, (elapsed - step.hold) / (step.duration - step.hold));
  if (elapsed >= step.action) return step.at;
  return step.kind === "wait" && !step.summary
    ? step.start + waitToVirtual(elapsed)
    : interpolate(step.start, step.at, elapsed / step.action);
}

// Return the caption of a wait, which depends on the current state.
function describeWait(playback, group, { isRace, start, at }) {
  const replicas = playback.replicas(group);
  const running = playback.recording.servers.filter(
    (name) => replicas[name]?.role && playback.status(name) === "up",
  );
  const leaders = running.filter((name) => replicas[name].role === "leader");
  const unled = running.filter(
    (name) => !leaders.includes(name) && leaders.every((leader) => playback.isCut(leader, name)),
  );
  const beats = playback.beats(start, at).filter(({ from, lost }) => from === leaders[0] && !lost);
  const followers = running.filter(
    (name) =>
      replicas[name].role === "follower" &&
      replicas[name].term === replicas[leaders[0]]?.term &&
      !unled.includes(name) &&
      beats.some(({ to }) => to === name),
  );
  const timed = unled.filter(
    (name) => replicas[name].role === "follower" && playback.timer(group, name),
  );
  if (timed.length)
    return `No heartbeats reach ${listNames(timed)}, so ${timed.length > 1 ? "their election timers run" : "its election timer runs"} down.`;
  if (isRace) return "The election timers run down.";
  const waiting = Object.values(playback.state.operations ?? {}).filter(
    (call) => call.answer === "",
  );
  if (waiting.length)
    return `There is still no reply for ${listNames([...new Set(waiting.map((call) => call.client))])}.`;
  if (!running.length) return "No replica of this bucket is running.";
  if (!leaders.length) return "No leader is running, so no write can be committed.";
  if (leaders.length > 1) return `${listNames(leaders)} each believe that they lead.`;
  const rest = unled.length ? ` It can't reach ${listNames(unled)}.` : "";
  return `${leaders[0]} is the leader${followers.length ? `, and its heartbeats keep ${listNames(followers)} following it` : ""}.${rest}`;
}
