// Shows the view that the URL names, and reloads its data every two seconds.
// That is the overview, `#/NAMESPACE/NAME`, or the same with `/topics` or `/users`. A query has the filter and the offset.
"use strict";

const REFRESH_MS = 2000;
const TIMEOUT_MS = 10000;
const ROUTE = /^(?:\/([a-z0-9][-a-z0-9]*\/[a-z0-9][-a-z0-9.]*)(?:\/(topics|users))?)?\/*$/;

const [main, errorBanner, filter] = ["main", "#error", "#filter"].map((it) => document.querySelector(it));

// The current view: its cluster (none for the overview), its list and offset (if any), and its last data.
// A request for other data replaces the object.
let view;
// The overview's filter is kept while a cluster is open.
let overviewHash = "#/";

function content({ isUnknown, cluster, listName, data }) {
  if (isUnknown) return element("p", "", `The page ${location.hash} does not exist. A cluster's page is at #/NAMESPACE/NAME.`);
  if (data === null) return element("p", "", `KafkaCluster ${cluster} was not found.`);
  if (!cluster) return data ? overview(data, filter.value) : note("Loading…");
  if (!data) return element("article", "", element("h2", "", cluster), tabs(cluster, listName ?? ""), note("Loading…"));
  return listName ? listPage(cluster, listName, data) : clusterPage(data);
}

function render() {
  const back = view.cluster || view.isUnknown ? [link(overviewHash, "← All clusters")] : [];
  updateChildren(main, [...back, content(view)]);
}

function urlOf({ cluster, listName, offset }) {
  if (listName) return `clusters/${cluster}/${listName}?${new URLSearchParams({ filter: filter.value, offset })}`;
  return cluster ? `clusters/${cluster}` : "overview";
}

// Returns null for a cluster that does not exist.
async function load(polled) {
  const response = await fetch(urlOf(polled), { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (polled.cluster && response.status === 404) return null;
  if (!response.ok) throw new Error(`HTTP ${response.status}`);
  return response.json();
}

function describeFailure(error) {
  const problem =
    error.name === "TimeoutError" ? `The operator did not respond within ${duration(TIMEOUT_MS)}` : `Failed to load data from the operator (${error.message})`;
  return `${problem}. Retrying. If you use kubectl port-forward, check that it still runs.`;
}

// Ends the loading state. The message is empty after a success.
function showResult(message) {
  if (errorBanner.textContent !== message) errorBanner.textContent = message;
  main.classList.toggle("stale", message !== "");
  main.ariaBusy = "false";
}

async function poll(polled) {
  main.ariaBusy = "true";
  while (view === polled) {
    try {
      polled.data = await load(polled);
      if (view !== polled) return;
      render();
      showResult("");
    } catch (error) {
      if (view !== polled) return;
      showResult(describeFailure(error));
    }
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
  }
}

function parseHash(hash) {
  const [, path, search] = hash.match(/^#?([^?]*)(.*)$/);
  const query = new URLSearchParams(search);
  const route = path.match(ROUTE);
  return {
    isUnknown: !route,
    cluster: route?.[1],
    listName: route?.[2],
    offset: /^\d{1,9}$/.test(query.get("offset")) ? Number(query.get("offset")) : 0,
    filterText: (query.get("filter") ?? "").slice(0, filter.maxLength),
  };
}

// Puts the filter and the offset into the URL, without a new entry in the browser's history.
function saveInHash() {
  const { cluster, listName, offset } = view;
  const query = new URLSearchParams(Object.entries({ filter: filter.value, offset }).filter(([, value]) => value));
  const hash = `#/${cluster ? `${cluster}/${listName}` : ""}${query.size ? `?${query}` : ""}`;
  if (!cluster) overviewHash = hash;
  history.replaceState(null, "", hash);
}

function navigate() {
  const { filterText, ...route } = parseHash(location.hash);
  const { isUnknown, cluster, listName } = route;
  view = route;
  if (!isUnknown && !cluster) overviewHash = location.hash || "#/";

  filter.value = filterText;
  filter.hidden = isUnknown || Boolean(cluster && !listName);
  filter.placeholder = filter.ariaLabel = `Filter ${listName ?? "clusters"}`;
  document.title = [isUnknown && "Page not found", listName && TABS[listName], cluster, "Ottla"].filter(Boolean).join(" · ");

  render();
  if (isUnknown) showResult("");
  else poll(view);
}

// The current rows stay until the new ones arrive.
function loadList(offset) {
  view = { ...view, offset };
  poll(view);
  saveInHash();
}

function applyFilter() {
  if (view.listName) return loadList(0);
  render();
  saveInHash();
}

function turnPage({ target }) {
  if (!(target instanceof HTMLButtonElement)) return;
  const { offset, pageSize } = view.data;
  loadList(Math.max(offset + (target.name === "next" ? pageSize : -pageSize), 0));
}

addEventListener("hashchange", navigate);
filter.addEventListener("input", applyFilter);
main.addEventListener("click", turnPage);
navigate();
