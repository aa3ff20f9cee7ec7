// Shows the view that the URL names, and reloads its data every two seconds.
// That is the overview, `#/NAMESPACE/NAME`, or the same with `/topics` or `/users`.
"use strict";

const REFRESH_MS = 2000;
const TIMEOUT_MS = 10000;

const [main, errorBanner, filter] = ["main", "#error", "#filter"].map((it) => document.querySelector(it));

// The current view: its cluster (none for the overview), its list and offset (if any), and its last data.
// A request for other data replaces the object.
let view;
let overviewFilter = "";

function render() {
  const { cluster, listName, data } = view;
  if (!cluster) return updateChildren(main, data ? [overview(data, filter.value)] : []);
  const missing = data === null ? [element("p", "", `KafkaCluster ${cluster} was not found.`)] : [];
  const page = () => (listName ? listPage(cluster, listName, data) : clusterPage(data));
  updateChildren(main, [link("#/", "← All clusters"), ...(data ? [page()] : missing)]);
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

function showError(message) {
  if (errorBanner.textContent !== message) errorBanner.textContent = message;
  main.classList.toggle("stale", message !== "");
}

async function poll(polled) {
  while (view === polled) {
    try {
      polled.data = await load(polled);
      if (view !== polled) return;
      render();
      showError("");
    } catch (error) {
      if (view !== polled) return;
      showError(`Failed to load data from the operator (${error.message}). Retrying. If you use kubectl port-forward, check that it still runs.`);
    }
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
  }
}

function navigate() {
  const [, cluster, listName] = location.hash.match(/^#\/([a-z0-9][-a-z0-9]*\/[a-z0-9][-a-z0-9.]*)(?:\/(topics|users))?$/) ?? [];
  // Each list has its own filter. The overview's is kept while a cluster is open.
  if (view && !view.cluster) overviewFilter = filter.value;
  filter.value = cluster ? "" : overviewFilter;
  filter.hidden = Boolean(cluster && !listName);
  filter.placeholder = filter.ariaLabel = `Filter ${listName ?? "clusters"}`;

  view = { cluster, listName, offset: 0 };
  document.title = cluster ? `${cluster} · Ottla` : "Ottla";
  render();
  poll(view);
}

// The current rows stay until the new ones arrive.
function loadList(offset) {
  view = { ...view, offset };
  poll(view);
}

function turnPage({ target }) {
  if (!(target instanceof HTMLButtonElement)) return;
  const { offset, pageSize } = view.data;
  loadList(Math.max(offset + (target.name === "next" ? pageSize : -pageSize), 0));
}

addEventListener("hashchange", navigate);
filter.addEventListener("input", () => (view.listName ? loadList(0) : render()));
main.addEventListener("click", turnPage);
navigate();
