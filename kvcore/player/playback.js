// Seeks through a recording in the browser.
//
// events.py produces a list of events, each with a description and a JSON merge patch. `Playback`
// applies the patches forward and backward.
//
// page.py concatenates the scripts in this folder into one module.

// An object without a prototype, in which a key such as "__proto__" is ordinary data.
const dictionary = (entries = {}) => Object.assign(Object.create(null), entries);
const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);
const copyAsDictionaries = (data) =>
  JSON.parse(JSON.stringify(data), (_, value) => (isObject(value) ? dictionary(value) : value));

// Apply a JSON merge patch, and return its inverse.
function patch(state, change) {
  const undo = dictionary();
  for (const [name, value] of Object.entries(change)) {
    const before = state[name];
    if (value === null) {
      if (before !== undefined) undo[name] = before;
      delete state[name];
    } else if (typeof value === "object") {
      if (before === undefined) undo[name] = null;
      state[name] ??= dictionary();
      const inner = patch(state[name], value);
      if (before !== undefined) undo[name] = inner;
    } else {
      undo[name] = before === undefined ? null : before;
      state[name] = value;
    }
  }
  return undo;
}

// Count the items of a sorted list that are at most `value`, by binary search.
function countUpTo(count, valueAt, value) {
  let [low, high] = [0, count];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (valueAt(middle) <= value) low = middle + 1;
    else high = middle;
  }
  return low;
}

class Playback {
  constructor(part) {
    this.recording = { events: [], beats: [], timers: dictionary(), texts: dictionary() };
    this.state = dictionary();
    this.count = 0; // number of applied events
    this.at = part.begin;
    this.undo = [];
    this.extend(part);
  }

  // Merge an update. It replaces everything from its start offset, because messages may have
  // arrived.
  extend(part) {
    const { servers, seed, begin, end, state, start, events, beatsStart, beats, timers, texts } =
      copyAsDictionaries(part);
    const { recording } = this;
    const count = this.count;
    if (count > start) this.goTo(this.at, start);
    if (state) {
      this.state = copyAsDictionaries(state); // the part is the whole run
      recording.state = state;
    }
    recording.events.length = start;
    for (const event of events) recording.events.push(event);
    recording.beats.length = beatsStart;
    for (const value of beats) recording.beats.push(value);
    if (start === 0) recording.timers = dictionary();
    for (const [group, of] of Object.entries(timers)) {
      for (const [name, times] of Object.entries(of)) {
        recording.timers[group] ??= dictionary();
        recording.timers[group][name] ??= [];
        recording.timers[group][name].push(...times);
      }
    }
    for (const [group, of] of Object.entries(texts)) {
      recording.texts[group] = { ...recording.texts[group], ...of };
    }
    Object.assign(recording, { servers, seed, begin, end });
    this.goTo(this.at, Math.min(count, recording.events.length));
  }

  goTo(at, count) {
    const { events } = this.recording;
    while (this.count < count) {
      this.undo[this.count] = patch(this.state, events[this.count].change ?? {});
      this.count += 1;
    }
    while (this.count > count) {
      this.count -= 1;
      patch(this.state, this.undo[this.count]);
    }
    this.at = at;
  }

  countAt(at) {
    const { events } = this.recording;
    return countUpTo(events.length, (index) => events[index].at, at);
  }

  // Return the heartbeats and their replies that were sent from `since` to `end`, oldest first.
  beats(since, end = this.at) {
    const { beats, servers } = this.recording;
    const found = [];
    let index = countUpTo(beats.length / 4, (i) => beats[i * 4], since) * 4;
    for (; beats[index] <= end; index += 4) {
      const [, until, from, to] = beats.slice(index, index + 4);
      found.push({ from: servers[from], to: servers[to], lost: until === -1 });
    }
    return found;
  }

  // Return what is left of a server's election timeout, in µs and as a fraction, if it has one.
  timer(group, server) {
    const replicas = Object.values(this.replicas(group));
    if (replicas.some(({ last }) => last > 1) && !replicas.some(({ vote }) => vote)) return null; // a fixed leader
    const times = this.recording.timers[group]?.[server] ?? [];
    const isPending = this.count < this.countAt(this.at); // a later event of this instant may reset it
    const index = countUpTo(times.length / 2, (i) => times[i * 2], this.at - Number(isPending)) - 1;
    if (index < 0) return null;
    const [set, until] = times.slice(index * 2, index * 2 + 2);
    const left = Math.max(0, until - this.at);
    return { left, fraction: left && left / (until - set) };
  }

  replicas(group) {
    return this.state.groups?.[group]?.replicas ?? dictionary();
  }

  status(server) {
    return this.state.machines?.[server]?.state ?? "not started";
  }

  isCut(from, to) {
    return Boolean(this.state.partition?.[from]?.[to] || this.state.cuts?.[from]?.[to]);
  }
}
