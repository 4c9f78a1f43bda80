// Seeks through a recording in the browser.
//
// events.py produces a list of events, each with a description and a JSON merge patch. `Playback`
// applies the patches forward and backward.
//
// `Clock` maps virtual time to playback time. A message takes 0.3 ms and an election timeout 400
// ms, so the mapping is nonlinear: it spaces the events roughly evenly.
//
// page.py concatenates the scripts in this folder into one module.

const LOST_MICROSECONDS = 600; // how long a lost message stays visible
const LONG_FLIGHT = 10_000; // µs; slower messages are rare and are tracked separately

// An object without a prototype, in which a key such as "__proto__" is ordinary data.
const dictionary = (entries = {}) => Object.assign(Object.create(null), entries);
const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);
const copyAsDictionaries = (data) => JSON.parse(JSON.stringify(data), (_, value) => (isObject(value) ? dictionary(value) : value));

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
      const inner = patch((state[name] ??= dictionary()), value);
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
    const { servers, seed, begin, end, state, start, events, beatsStart, beats, timers, texts } = copyAsDictionaries(part);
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
        ((recording.timers[group] ??= dictionary())[name] ??= []).push(...times);
      }
    }
    for (const [group, of] of Object.entries(texts)) {
      recording.texts[group] = { ...recording.texts[group], ...of };
    }
    Object.assign(recording, { servers, seed, begin, end });
    this.slow = recording.events.filter((e) => e.to && this.endOf(e) - e.at > LONG_FLIGHT);
    this.goTo(this.at, Math.min(count, recording.events.length));
  }

  endOf(event) {
    if (event.lost) return event.at + LOST_MICROSECONDS;
    return event.until ?? Infinity;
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

  goToTime(at) {
    const { events } = this.recording;
    this.goTo(at, countUpTo(events.length, (index) => events[index].at, at));
  }

  // Return the messages in flight.
  flights() {
    const { events } = this.recording;
    const { at, count } = this;
    const visible = this.slow.filter((e) => e.at <= at && at < this.endOf(e));
    for (let index = count - 1; index >= 0 && events[index].at > at - LONG_FLIGHT; index -= 1) {
      const event = events[index];
      const end = event.to ? this.endOf(event) : 0;
      if (at < end && end - event.at <= LONG_FLIGHT) visible.push(event);
    }
    return visible;
  }

  // Return the visible heartbeats and replies; each is shown for `length` virtual µs.
  beats(length) {
    const { beats, servers } = this.recording;
    const visible = [];
    let index = countUpTo(beats.length / 4, (i) => beats[i * 4], this.at) - 1;
    for (; index >= 0 && beats[index * 4] > this.at - length; index -= 1) {
      const [sent, until, from, to] = beats.slice(index * 4, index * 4 + 4);
      const part = (this.at - sent) / length;
      if (until !== -1 || part < 0.5) visible.push({ from: servers[from], to: servers[to], part });
    }
    return visible;
  }

  // Return the remaining fraction of a follower's election timeout, from 0 to 1.
  timer(group, server) {
    const times = this.recording.timers[group]?.[server] ?? [];
    const index = countUpTo(times.length / 2, (i) => times[i * 2], this.at) - 1;
    if (index < 0) return 0;
    const [set, until] = times.slice(index * 2, index * 2 + 2);
    return Math.max(0, Math.min(1, (until - this.at) / (until - set)));
  }
}

// Maps virtual time to time on the screen, in ms at normal speed, and back.
class Clock {
  constructor(recording, isShown) {
    this.virtual = [recording.begin];
    this.screen = [0];
    for (const event of recording.events) if (isShown(event)) this.add(event.at);
    this.add(recording.end);
  }

  get total() {
    return this.screen.at(-1);
  }

  add(at) {
    const gap = (at - this.virtual.at(-1)) / 1000;
    if (gap <= 0) return;
    this.virtual.push(at);
    this.screen.push(this.total + 120 + 160 * Math.log10(1 + 10 * gap));
  }

  static between(from, to, value) {
    const index = Math.max(0, countUpTo(from.length, (i) => from[i], value) - 1);
    if (index >= from.length - 1) return to.at(-1);
    const part = (value - from[index]) / (from[index + 1] - from[index]);
    return to[index] + part * (to[index + 1] - to[index]);
  }

  toScreen(at) {
    return Clock.between(this.virtual, this.screen, at);
  }

  toVirtual(ms) {
    return Clock.between(this.screen, this.virtual, ms);
  }
}
