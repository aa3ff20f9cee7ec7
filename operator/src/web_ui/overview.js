// The overview: one row per cluster, with problems first.
"use strict";

const SEVERITY = ["bad", "warn", "busy"];

// The values of the columns State and Security.
const LABELS = [
  ...["invalid", "no status yet", "hibernated", "hibernating", "degraded", "not ready", "warning", "updating", "ready"],
  ...["secured", "overridden", "permissive", "partly secured", "unsecured"],
];

function resourceProblemsOf(cluster) {
  const counts = problemCounts(cluster).map((it) => it.text);
  if (counts.length) return { tone: "bad", text: counts.join(", ") };
  return Object.values(cluster.resourceProblems).includes(null) ? UNKNOWN : plain("0");
}

function readyNodesOf(cluster) {
  const all = cluster.status?.nodes ?? [];
  return all.length ? plain(`${all.filter((it) => it.ready).length}/${all.length}`) : UNKNOWN;
}

const partitionCount = (cluster, number, tone) => (number === undefined ? absent(cluster) : { tone: number ? tone : "", text: count(number) });

function recordsInOf(cluster) {
  const rates = currentRates(cluster);
  return rates ? plain(count(rates.recordsIn)) : absent(cluster);
}

// The columns after the name and the state.
const COLUMNS = {
  "Resources with problems": resourceProblemsOf,
  Version: versionOf,
  "Nodes ready": readyNodesOf,
  "Active controller": activeControllerOf,
  Security: securityOf,
  "First certificate expiry": firstExpiryOf,
  "Offline partitions": (it) => partitionCount(it, it.partitions?.offline.count, "bad"),
  "Under-replicated partitions": (it) => partitionCount(it, it.partitions?.lacking, "warn"),
  "Single-replica topics": singleReplicaTopicsOf,
  "Records in/s": recordsInOf,
};

// A line breaks only between two counts.
function countsCell({ tone, text }) {
  const counts = text.split(/(?<=,) /).flatMap((it) => [" ", element("span", "unbroken", it)]);
  return wrapping(element("span", tone, ...counts.slice(1)));
}

function overviewRow(cluster) {
  const [name, state] = [`${cluster.namespace}/${cluster.name}`, stateOf(cluster)];
  const facts = Object.values(COLUMNS).map((fact) => fact(cluster));
  const rank = SEVERITY.findIndex((tone) => [state, ...facts].some((it) => it.tone === tone));
  const reason = state.reason ? [" ", element("span", "note", state.reason)] : [];
  const [problems, ...others] = facts;
  return {
    ...row("", wrapping(link(`#/${name}`, name)), wrapping(element("b", state.tone, state.text), ...reason), countsCell(problems), ...others.map(colored)),
    rank: rank < 0 ? SEVERITY.length : rank,
    names: [name, versionOf(cluster).text].join("\n").toLowerCase(),
    labels: [state, securityOf(cluster)].map((it) => it.text.toLowerCase()),
    reason: state.reason?.toLowerCase() ?? "",
  };
}

// The words of a filter in lower case. The words of one label, such as "not ready", stay together.
function termsOf(filter) {
  const terms = [];
  for (const word of filter.toLowerCase().match(/\S+/g) ?? []) {
    const continuesLabel = terms.length && LABELS.some((it) => it.startsWith(`${terms.at(-1)} ${word}`));
    terms.push(continuesLabel ? `${terms.pop()} ${word}` : word);
  }
  return terms;
}

// A term matches any part of a name or reason, but only the start of a label. A whole label is not searched in reasons.
// So "ready" finds neither "Not ready" nor "NodesNotReady". list.rs has the same rule.
function matchesTerm({ names, labels, reason }, term) {
  return names.includes(term) || labels.some((it) => it.startsWith(term)) || (!LABELS.includes(term) && reason.includes(term));
}

function totals(clusters) {
  const states = clusters.map((it) => stateOf(it).text);
  const each = [...new Set(states)].sort().map((state) => `${state}: ${count(states.filter((it) => it === state).length)}`);
  return labeled(plural(clusters.length, "cluster"), `· ${each.join(" · ")}`);
}

// Shows the clusters that match every term of `filter`. The operator has sorted them by name.
function overview(clusters, filter) {
  if (!clusters.length) return element("p", "", "No KafkaCluster exists in the namespaces that this operator watches.");
  const terms = termsOf(filter);
  const rows = clusters.map(overviewRow).filter((it) => terms.every((term) => matchesTerm(it, term)));
  rows.sort((a, b) => a.rank - b.rank);
  const content = rows.length ? table(["Cluster", "State", ...Object.keys(COLUMNS)], rows) : note("No cluster matches the filter.");
  return element("div", "overview", ...standbyNote(clusters[0]), totals(clusters), content);
}
