// Elements of the page. Texts become text nodes and never markup: users have chosen them.

export const find = (selector) => document.querySelector(selector);

function filled(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.append(...children);
  return node;
}

export const element = (tag, attributes, ...children) => filled(document.createElement(tag), attributes, children);

export const shape = (tag, attributes, ...children) =>
  filled(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

// show replaces the content of a place only if it has changed, so that focus and selection stay. After a change, the
// focus returns to the element with the same accessible name.
export function show(selector, content) {
  const place = find(selector);
  const node = typeof content === "string" ? new Text(content) : content;
  if (node.isEqualNode(place.firstChild)) return;
  const focused = place.contains(document.activeElement) && document.activeElement.getAttribute("aria-label");
  place.replaceChildren(node);
  if (focused) place.querySelector(`[aria-label="${CSS.escape(focused)}"]`)?.focus({ preventScroll: true });
}

export const note = (text) => element("p", { class: "quiet" }, text);

// status is a word with a tone: good, doubt, bad or quiet.
export const status = (text, tone) => element("span", { class: tone }, `● ${text}`);

export const maxRows = 500;

// table shows items, or a note if there are none. columns has a function for each title.
export function table(items, columns, none) {
  if (items.length === 0) return note(none);
  const head = element("tr", {}, ...Object.keys(columns).map((title) => element("th", { scope: "col" }, title)));
  const row = (item) => element("tr", {}, ...Object.values(columns).map((cell) => element("td", {}, cell(item))));
  const rest = items.length > maxRows ? note(`${items.length - maxRows} more are not shown.`) : "";
  return element("div", {}, element("table", {}, head, ...items.slice(0, maxRows).map(row)), rest);
}

const { compare } = new Intl.Collator(undefined, { numeric: true });

export const sortedBy = (items, key) => [...items].sort((a, b) => compare(key(a), key(b)));

export const date = (text) => new Date(text).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" });
