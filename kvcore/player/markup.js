// Builds HTML from untrusted data. Clients choose the names, keys and values in a recording, and a
// custom Raft reports its terms and indexes. A script in JupyterLab could run code as the learner.

class Markup {
  constructor(text) {
    this.text = text;
  }
}

function toHtml(value) {
  if (value instanceof Markup) return value.text;
  if (Array.isArray(value)) return value.map(toHtml).join("");
  return String(value).replace(/[&<>"']/g, (character) => `&#${character.charCodeAt(0)};`);
}

// A template tag that escapes every value, except the results of other such templates.
const html = (strings, ...values) =>
  new Markup(String.raw({ raw: strings }, ...values.map(toHtml)));

// The only function that parses HTML.
function setContent(element, content) {
  element.innerHTML = toHtml(content);
}

// Set an element's children from distinct templates of one element each. Unchanged children are
// reused, which is several times faster than redrawing them.
function fill(element, children) {
  const before = element.known ?? new Map();
  const holder = element.cloneNode(false);
  setContent(
    holder,
    children.filter(({ text }) => !before.has(text)),
  );
  const created = [...holder.children];
  element.known = new Map(children.map(({ text }) => [text, before.get(text) ?? created.shift()]));
  for (const [text, old] of before) if (!element.known.has(text)) old.remove();
  let next = element.firstElementChild;
  for (const child of element.known.values()) {
    if (child === next) next = next.nextElementSibling;
    else element.insertBefore(child, next);
  }
}

// The attributes of an SVG element that can be selected. Its description is shown when it is.
const selectable = (key, description, isChosen) =>
  html`class="thing ${isChosen ? "chosen" : ""}" tabindex="0" role="button" data-key="${key}" aria-label="${description}"`;

const ruler = document.createElement("canvas").getContext("2d");

// Return a text's width in pixels. The font family is that of palette.py.
function measureText(text, font) {
  ruler.font = `${font} system-ui,"Segoe UI","Helvetica Neue","DejaVu Sans",Arial,sans-serif`;
  return ruler.measureText(text).width;
}

function clipText(text, width, font) {
  if (measureText(text, font) <= width) return text;
  let length = Math.min(text.length, Math.floor(width / 3));
  while (length > 0 && measureText(`${text.slice(0, length)}…`, font) > width) length -= 1;
  return `${text.slice(0, length)}…`;
}
