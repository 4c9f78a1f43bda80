// Places the parts of the scene. A box has its center at x, y; a line is a pair of points.

const SERVER = { width: 128, height: 60 };
const CLIENT = { width: 136, height: 48 };
const SERVERS_TOP = 116; // the center of the first row, which leaves room for arrows from clients

const pointOn = ([a, b], fraction) => ({
  x: a.x + fraction * (b.x - a.x),
  y: a.y + fraction * (b.y - a.y),
});
const lengthOf = ([a, b]) => Math.hypot(b.x - a.x, b.y - a.y) || 1;
const overlaps = (a, b) =>
  Math.abs(a.x - b.x) < (a.width + (b.width ?? 8)) / 2 &&
  Math.abs(a.y - b.y) < (a.height + (b.height ?? 8)) / 2;

// Move a point along a line's direction, and to the right of it.
function shift(point, line, ahead, aside) {
  const [dx, dy] = ["x", "y"].map((axis) => (line[1][axis] - line[0][axis]) / lengthOf(line));
  return { x: point.x + ahead * dx - aside * dy, y: point.y + ahead * dy + aside * dx };
}

// Return the line between two boxes' edges.
function connect(a, b) {
  const inside = ({ width, height }) =>
    Math.min((width / 2 + 3) / Math.abs(b.x - a.x), (height / 2 + 3) / Math.abs(b.y - a.y));
  return [pointOn([a, b], inside(a)), pointOn([b, a], inside(b))];
}

// Return the scene's size, a ring of servers with two on top, and the slots for clients around it.
function layOut(count) {
  const width = Math.max(496, 72 * count);
  let depth = 0;
  if (count >= 5) depth = 46 * count;
  else if (count >= 3) depth = 124;
  const bottom = SERVERS_TOP + depth + (count > 2 && count % 2 === 0 ? 90 : 0); // an even ring has no free corners
  const height = bottom + SERVER.height / 2 + 4;
  const angles = Array.from({ length: count }, (_, index) => ((index - 0.5) / count) * 2 * Math.PI);
  const spread = (values) => {
    const [low, high] = [Math.min(...values), Math.max(...values)];
    return values.map((value) => (high - low < 0.01 ? 0.5 : (value - low) / (high - low)));
  };
  const [xs, ys] = [spread(angles.map(Math.sin)), spread(angles.map((angle) => -Math.cos(angle)))];
  const margin = CLIENT.width / 2 + 2;
  const servers = xs.map((x, index) => ({
    ...SERVER,
    x: margin + x * (width - 2 * margin),
    y: SERVERS_TOP + ys[index] * depth,
  }));
  const slots = [26, bottom]
    .flatMap((y) => [margin, width - margin, width / 2].map((x) => ({ ...CLIENT, x, y })))
    .filter((slot) =>
      count !== 2 ? !servers.some((server) => overlaps(slot, server)) : slot.y < SERVERS_TOP,
    );
  return { width, height, servers, slots, hub: { x: width / 2, y: SERVERS_TOP + depth / 2 } };
}

// Return a wall that runs from the middle of the ring outward, between two neighbors.
function placeSpoke({ hub, width, height, slots }, a, b) {
  const through = [hub, pointOn([a, b], 0.5)];
  const isFree = (point) =>
    point.x > 4 &&
    point.x < width - 4 &&
    point.y > 62 &&
    point.y < height - 4 &&
    !slots.some((slot) => overlaps(slot, point));
  let length = lengthOf(through);
  while (isFree(shift(hub, through, length + 4, 0))) length += 4;
  return [hub, shift(hub, through, length, 0)];
}

// Return a short wall across the middle of a line.
const placeBarrier = (line) => [-16, 16].map((aside) => shift(pointOn(line, 0.5), line, 0, aside));

// Return the fraction of a line at which it first meets a wall, or one half if it meets none.
function findImpact([a, b], walls) {
  const side = (from, to, point) =>
    (to.x - from.x) * (point.y - from.y) - (to.y - from.y) * (point.x - from.x);
  const crossed = walls.filter(
    ([c, d]) => side(a, b, c) * side(a, b, d) <= 0 && side(c, d, a) * side(c, d, b) < 0,
  );
  return crossed.length
    ? Math.min(...crossed.map(([c, d]) => side(c, d, a) / (side(c, d, a) - side(c, d, b))))
    : 0.5;
}

// Return the box beside a line in which a label covers the least of the other boxes and lines.
function placeLabel(line, width, { boxes, lines, layout }) {
  const size = { width, height: 16 };
  const points = lines.flatMap((other) =>
    Array.from({ length: lengthOf(other) / 8 + 1 }, (_, index) =>
      pointOn(other, (8 * index) / lengthOf(other)),
    ),
  );
  const [dx, dy] = ["x", "y"].map((axis) => Math.abs(line[1][axis] - line[0][axis]));
  const isFlat = dx > 2 * dy;
  const [axis, distance] = isFlat
    ? ["y", 14 + (width / 2) * (dy / dx)]
    : ["x", width / 2 + 7 + 12 * (dx / dy)];
  const candidates = [0, 12, 28].flatMap((extra) =>
    [0.5, 0.35, 0.65, 0.2, 0.8, 0.05, 0.95].flatMap((fraction) =>
      [-1, 1].map((sign) => {
        const box = { ...pointOn(line, fraction), ...size };
        box[axis] += sign * (distance + extra);
        const isOutside =
          box.x < width / 2 || box.x > layout.width - width / 2 || box.y > layout.height - 8;
        const count = (others) => others.filter((other) => overlaps(box, other)).length;
        return { ...box, cost: 100 * (count(boxes) + isOutside) + count(points) };
      }),
    ),
  );
  return candidates.reduce((best, box) => (box.cost < best.cost ? box : best));
}
