// The facts about a cluster that both the overview and its own page show. Most are { tone, text }.
"use strict";

const UNKNOWN = { tone: "note", text: "unknown" };
// The threshold of the alert on certificate expiry.
const EXPIRES_SOON = 14 * DAY;

const plain = (text) => ({ tone: "", text });
const conditionsOf = (cluster) => cluster.status?.conditions ?? [];

// A new resource has the CRD's default status, which has no conditions.
const isReconciled = (cluster) => conditionsOf(cluster).length > 0;

// For the conditions other than the three that make up the state.
const isFailing = ({ type, status }) => !["Ready", "Progressing", "Degraded"].includes(type) && status === (type === "StoreFenced" ? "True" : "False");

// Also has the reason of the condition that explains the state.
function stateOf(cluster) {
  if (cluster.invalid) return { tone: "bad", text: "Invalid" };
  const all = conditionsOf(cluster);
  const [ready, progressing, degraded] = ["Ready", "Progressing", "Degraded"].map((type) => all.find((it) => it.type === type));
  if (!ready) return { tone: "busy", text: "No status yet" };
  if (ready.reason === "Paused") return { tone: "", text: "Hibernated" };
  if (ready.reason === "Pausing") return { tone: "busy", text: "Hibernating" };
  const [isReady, isProgressing, isDegraded] = [ready, progressing, degraded].map((it) => it?.status === "True");
  if (isDegraded) return { tone: "bad", text: isReady ? "Degraded" : "Not ready", reason: degraded.reason };
  if (!isReady) return { tone: "warn", text: "Not ready", reason: ready.reason };
  const failed = all.find(isFailing);
  if (failed) return { tone: "warn", text: "Warning", reason: failed.reason };
  if (isProgressing) return { tone: "busy", text: "Updating", reason: progressing.reason };
  return { tone: "good", text: "Ready", reason: ready.reason === "Ready" ? undefined : ready.reason };
}

const RESOURCE_NOUNS = { topics: "topic", users: "user", connects: "KafkaConnect", connectors: "connector" };

// One { kind, text } for each kind that has resources with a problem.
function problemCounts({ resourceProblems }) {
  const kinds = Object.keys(RESOURCE_NOUNS).filter((kind) => resourceProblems[kind]);
  return kinds.map((kind) => ({ kind, text: plural(resourceProblems[kind], RESOURCE_NOUNS[kind]) }));
}

// The tag of an image, or else the start of its digest.
function versionOfImage(image) {
  const [name, digest] = image.split("@");
  return name.split("/").at(-1).split(":")[1] ?? digest?.slice(0, 19) ?? "latest";
}

function versionOf({ nodes }) {
  const all = new Set(Object.values(nodes).flatMap((it) => (it.image ? [versionOfImage(it.image)] : [])));
  return all.size ? { tone: all.size > 1 ? "busy" : "", text: [...all].sort().join(", ") } : UNKNOWN;
}

// A fact that only a running cluster has.
const absent = (cluster) => (stateOf(cluster).text === "Hibernated" ? { tone: "note", text: "–" } : UNKNOWN);

function activeControllerOf(cluster) {
  return cluster.activeController === null ? absent(cluster) : plain(`node ${cluster.activeController}`);
}

// Covers the client listeners and authorization. TLS between nodes is not a setting of the spec.
function securityOf({ status }) {
  const stages = Object.entries(status?.security?.protections ?? {}).flatMap(([name, stage]) => (name === "nodes" ? [] : [stage]));
  if (!stages.length) return UNKNOWN;
  if (stages.includes("Trial")) return { tone: "warn", text: "Permissive" };
  if (stages.includes("Absent")) return { tone: "warn", text: stages.includes("Enforced") ? "Partly secured" : "Unsecured" };
  if (status.oldListeners?.some((it) => !it.tls || !it.authentication)) return { tone: "warn", text: "Partly secured" };
  return status.security.overrides?.length ? { tone: "warn", text: "Overridden" } : plain("Secured");
}

// The earliest first. A standby replica of the operator knows only the CAs, from the status.
function certificatesOf({ certificates, status }) {
  const kinds = { clusterCa: "cluster-ca", clientsCa: "clients-ca" };
  const cas = (status?.security?.authorities ?? []).map((it) => ({ kind: kinds[it.name], name: "", expiresAt: Date.parse(it.notAfter) }));
  return [...(certificates.length ? certificates : cas)].sort((a, b) => a.expiresAt - b.expiresAt);
}

// Users may ask for short-lived certificates, so theirs are only marked once they have expired.
function expiry({ kind, expiresAt }, now) {
  const left = expiresAt - now;
  if (left <= 0) return { tone: "bad", text: `expired ${duration(-left)} ago` };
  return { tone: left < EXPIRES_SOON && kind !== "user" ? "warn" : "", text: `in ${duration(left)}` };
}

// The CAs alone would suggest a much later date, so this needs all certificates.
function firstExpiryOf(cluster) {
  const first = cluster.certificates.length && certificatesOf(cluster).find((it) => it.kind !== "user");
  return first ? expiry(first, cluster.now) : UNKNOWN;
}

// With one broker, a topic cannot have more replicas.
function singleReplicaTopicsOf(cluster) {
  const topics = cluster.singleReplicaTopics;
  if (!topics) return absent(cluster);
  const brokers = Object.values(cluster.nodes).filter((it) => it.roles.includes("broker"));
  return { tone: topics.count && brokers.length > 1 ? "warn" : "", text: count(topics.count) };
}

// The latest throughput sample, unless it is older than a minute.
function currentRates({ rates, now }) {
  const last = rates.at(-1);
  return last && now - last.at <= 60000 ? last : undefined;
}

const standbyNote = (cluster) =>
  cluster?.isStandby ? [element("p", "warn", "This operator replica is a standby and knows only the status. Connect to the leader to see everything.")] : [];
