// DOM helpers and formatting. Names and messages are untrusted, so they only ever become text nodes.
"use strict";

const element = (tag, classes, ...children) => {
  const created = document.createElement(tag);
  created.className = classes;
  created.append(...children);
  return created;
};

const shape = (tag, attributes, ...children) => {
  const created = document.createElementNS("http://www.w3.org/2000/svg", tag);
  Object.entries(attributes).forEach(([name, value]) => created.setAttribute(name, value));
  created.append(...children);
  return created;
};

const link = (href, text) => Object.assign(element("a", "", text), { href });
const heading = (text) => element("h3", "", text);
const note = (text) => element("p", "note", text);
const labeled = (label, text) => element("p", "", element("b", "", label), ` ${text}`);
const list = (items) => element("ul", "", ...items.map((it) => element("li", "", it)));

// A tone is "good", "busy", "warn", "bad" or "".
const colored = ({ tone, text }) => element("span", tone, text);

// Table cells do not wrap, unless their content is passed through this function.
const wrapping = (...content) => (content[0] ? element("span", "text", ...content) : "");

// A line breaks between the addresses of a list, and inside one only if it is longer than the line.
const addresses = (text) => element("code", "addresses", ...text.split(/(?<=,)/).map((it) => element("span", "", it)));

// Strimzi has kinds of the same names, so the command names the API group.
function describeCommand(resourceType, namespace, name) {
  const command = element("code", "command", `kubectl -n ${namespace} describe ${resourceType}.ottla.dev ${name}`);
  return element("span", "hint", element("span", "note", "For the message, run "), command);
}

// Omits the columns that are empty in every row. In a narrow window, each cell shows its own title.
function table(titles, rows) {
  const columns = titles.map((_, column) => column).filter((column) => rows.some(({ cells }) => cells[column] !== ""));
  const cell = (title, content) => {
    const created = element("td", "", content);
    created.dataset.title = title;
    return created;
  };
  const line = ({ classes, cells }) => element("tr", classes, ...columns.map((column) => cell(titles[column], cells[column])));
  const head = element("thead", "", element("tr", "", ...columns.map((column) => element("th", "", titles[column]))));
  return element("div", "scroll", element("table", "", head, element("tbody", "", ...rows.map(line))));
}
const row = (classes, ...cells) => ({ classes, cells });

// A track that is filled between two fractions.
function bar(classes, from, until) {
  const filled = element("span", classes);
  filled.style.left = `${from * 100}%`;
  filled.style.width = `${(until - from) * 100}%`;
  return element("span", "track", filled);
}

// Points are [x, y], both from 0 to 1.
function curve(points) {
  const line = points.map(([x, y]) => `${(x * 100).toFixed(1)},${(29 - y * 27).toFixed(1)}`).join(" ");
  return shape("svg", { viewBox: "0 0 100 30", preserveAspectRatio: "none" }, shape("polyline", { points: line }));
}

// Replaces only the nodes that differ, so that a refresh keeps the selection, focus, scroll positions and expanded lists.
function updateChildren(parent, wanted) {
  const present = [...parent.childNodes];
  present.slice(wanted.length).forEach((it) => it.remove());
  wanted.forEach((node, index) => {
    const old = present[index];
    if (old instanceof HTMLDetailsElement && node instanceof HTMLDetailsElement) node.open = old.open;
    if (!old) parent.append(node);
    else if (old.cloneNode().isEqualNode(node.cloneNode())) updateChildren(old, [...node.childNodes]);
    else old.replaceWith(node);
  });
}

const count = (number) => number.toLocaleString("en");
const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

function bytes(number) {
  const power = Math.min(Math.floor(Math.log2(Math.max(number, 1)) / 10), 4);
  const scaled = number / 1024 ** power;
  return `${scaled.toFixed(power && scaled < 10 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

const DAY = 86400000;

function duration(ms) {
  const seconds = Math.max(Math.round(ms / 1000), 0);
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  return ms < 2 * DAY ? `${Math.round(seconds / 3600)} h` : plural(Math.floor(ms / DAY), "day");
}

const moment = (ms) => `${new Date(ms).toISOString().slice(0, 16).replace("T", " ")} UTC`;
