// The page of one cluster. Each function returns the elements of one section, or none.
"use strict";

// The table of nodes has the details of these reasons.
const NODE_REASONS = ["Ready", "RolloutHeld", "Restarting"];

// A box that stands out more than colored text. Only the tones "bad" and "warn" get one.
function problem(tone, label, ...content) {
  return element("p", ["bad", "warn"].includes(tone) ? `problem ${tone}` : "", element("b", "", label), " ", ...content);
}

// Several conditions can have the same reason and message.
function problems(cluster) {
  if (cluster.invalid) return [problem("bad", "The operator cannot parse this KafkaCluster:", cluster.invalid)];
  if (!isReconciled(cluster)) return [element("p", "", "The operator has not reconciled this cluster yet. If this persists, check its log.")];
  const relevant = conditionsOf(cluster).filter((it) => it.message && !NODE_REASONS.includes(it.reason));
  const distinct = new Map(relevant.map((it) => [`${it.reason} ${it.message}`, it]));
  const state = stateOf(cluster);
  const toneOf = (it) => (it.reason === state.reason ? state.tone : isFailing(it) ? "warn" : "");
  const warnings = (cluster.status.warnings ?? []).map((it) => problem("warn", "Warning:", it));
  return [...[...distinct.values()].map((it) => problem(toneOf(it), `${it.reason}:`, it.message)), ...warnings];
}

// The lists and the section Kafka Connect show these resources first.
function resourceProblems(cluster) {
  const item = ({ kind, text }) => (kind in TABS ? link(`#/${cluster.namespace}/${cluster.name}/${kind}`, text) : text);
  const items = problemCounts(cluster).flatMap((it) => [", ", item(it)]).slice(1);
  return items.length ? [problem("bad", "Resources with problems:", ...items)] : [];
}

const SECURITY_GAPS = {
  Unsecured: "This cluster is unsecured: any client that reaches a listener can read, write and delete all data.",
  "Partly secured": "This cluster is only partly secured. See Listeners and Security below for the settings that are disabled.",
};

function unsecuredNote(cluster) {
  const text = SECURITY_GAPS[securityOf(cluster).text];
  return text ? [element("p", "warn", text)] : [];
}

function factList(all) {
  const fact = ([title, value]) => element("div", "", element("dt", "", title), element("dd", "", colored(value)));
  return element("dl", "facts", ...Object.entries(all).map(fact));
}

function facts(cluster) {
  if (!isReconciled(cluster)) return [];
  const all = {
    Version: versionOf(cluster),
    "Metadata version": cluster.metadataVersion ? plain(cluster.metadataVersion) : absent(cluster),
    "Active controller": activeControllerOf(cluster),
    Security: securityOf(cluster),
    "First certificate expiry": firstExpiryOf(cluster),
  };
  return [factList(all)];
}

function bootstrapServers({ status }) {
  const known = (status?.listeners ?? []).filter((it) => it.bootstrapServers);
  const fact = (it) => element("div", "", element("dt", "", `Bootstrap servers (${it.name})`), element("dd", "", addresses(it.bootstrapServers)));
  return known.length ? [element("dl", "bootstrap", ...known.map(fact))] : [];
}

function throughput(cluster) {
  const [{ rates }, last] = [cluster, currentRates(cluster)];
  if (!last) return [];
  const span = last.at - rates[0].at;
  const figure = (title, field, format) => {
    const peak = Math.max(...rates.map((it) => it[field]));
    const points = rates.map((it) => [(it.at - rates[0].at) / (span || 1), it[field] / (peak || 1)]);
    const history = span ? [curve(points), note(`Peak ${format(peak)}/s in the last ${duration(span)}`)] : [];
    return element("div", "", note(title), element("b", "", `${format(last[field])}/s`), ...history);
  };
  const all = [figure("Records in", "recordsIn", count), figure("Bytes in", "bytesIn", bytes), figure("Bytes out", "bytesOut", bytes)];
  return [element("div", "figures", ...all)];
}

function pendingAction(node, { plan, rollout }) {
  const position = (plan?.nodes ?? []).findIndex((it) => it.node === node.id);
  if (rollout?.node === node.id) return rollout.state === "Restarting" ? "Restarting" : `Restarts next${rollout.reason ? `: ${rollout.reason}` : ""}`;
  return position < 0 ? (node.pending ?? "") : `Restart queued (position ${position + 1})`;
}

function diskUsage(disks) {
  const meter = (it) => {
    const used = Math.max(it.total - it.usable, 0);
    const text = `${disks.length > 1 ? `Volume ${it.volume}: ` : ""}${bytes(used)} of ${bytes(it.total)}${it.isFull ? ", full" : ""}`;
    const share = used / (it.total || 1);
    return element("div", "meter", bar(it.isFull || share > 0.85 ? "bad" : "", 0, share), text);
  };
  return disks.length ? element("div", "", ...disks.map(meter)) : "";
}

function nodeRow(node, cluster, commonChanges) {
  const [{ status }, { image, roles = [] }] = [cluster, cluster.nodes[node.id] ?? {}];
  const role = (it) => (it === "controller" && cluster.activeController === node.id ? "active controller" : it);
  const stopped = stateOf(cluster).text === "Hibernated" ? plain("Stopped") : { tone: "bad", text: "Not ready" };
  const planned = status.plan?.nodes.find((it) => it.node === node.id);
  return row(
    status.rollout?.node === node.id ? "current" : "",
    `${node.id}`,
    node.name,
    colored(node.ready ? plain("Ready") : stopped),
    roles.map(role).join(", "),
    image ? Object.assign(wrapping(versionOfImage(image)), { title: image }) : "",
    node.rack ?? "",
    diskUsage((node.ready && cluster.disks[node.id]) || []),
    wrapping(pendingAction(node, status)),
    wrapping((planned?.changes ?? []).filter((it) => !commonChanges.includes(it)).join(", ")),
    wrapping(planned?.atRisk),
  );
}

function nodes(cluster) {
  const { status } = cluster;
  if (!status?.nodes?.length) return [];
  const planned = status.plan?.nodes ?? [];
  const common = (planned[0]?.changes ?? []).filter((change) => planned.every((it) => it.changes.includes(change)));
  const isBlocked = status.rollout?.state === "Held" && status.rollout.node === undefined;
  const titles = ["ID", "Name", "State", "Roles", "Version", "Rack", "Disk usage", "Pending action", "Changes to this node", "Risk of a restart"];
  return [
    heading("Nodes"),
    ...(common.length ? [labeled("Pending changes:", common.join(", "))] : []),
    ...(isBlocked ? [labeled("Rolling restart blocked:", status.rollout.reason)] : []),
    table(titles, status.nodes.map((node) => nodeRow(node, cluster, common))),
  ];
}

const omitted = (total, shown, noun) => (total > shown ? [note(`Showing ${count(shown)} of ${plural(total, noun)}.`)] : []);

function partitionTable(named) {
  const leader = (it) => (it.leader < 0 ? colored({ tone: "bad", text: "none (offline)" }) : `${it.leader}`);
  const behind = (it) => it.replicas.filter((id) => !it.isr.includes(id));
  const rows = named.map((it) => row("", wrapping(it.name), leader(it), it.isr.join(", "), behind(it).join(", ")));
  return table(["Partition", "Leader ID", "In-sync replica IDs", "Out-of-sync replica IDs"], rows);
}

// A long list is collapsed, so that it does not push the other sections off the screen.
function partitionList({ count: total, named }, noun) {
  if (!total) return [];
  const content = [partitionTable(named), ...omitted(total, named.length, noun)];
  return [Object.assign(element("details", "", element("summary", "", plural(total, noun)), ...content), { open: total <= 10 })];
}

function partitions(cluster) {
  const all = cluster.partitions;
  if (!all) {
    const isExpected = !isReconciled(cluster) || cluster.isStandby || stateOf(cluster).text === "Hibernated";
    return isExpected ? [] : [heading("Partitions"), note("Unknown: the operator has no current metadata from the controllers.")];
  }
  return [
    heading("Partitions"),
    element("p", "", `${plural(all.count, "partition")}${all.offline.count || all.lacking ? "" : ", none offline or under-replicated"}`),
    ...partitionList(all.offline, "offline partition"),
    ...partitionList({ count: all.lacking, named: all.named }, "under-replicated partition"),
  ];
}

function singleReplicaTopics(cluster) {
  const topics = cluster.singleReplicaTopics;
  if (!topics) return [];
  const names = element("p", singleReplicaTopicsOf(cluster).tone, topics.named.join(", ") || "None");
  return [heading("Single-replica topics"), names, ...omitted(topics.count, topics.named.length, "topic")];
}

function storeStateOf(cluster) {
  const [reachable, fenced] = ["StoreReachable", "StoreFenced"].map((type) => conditionsOf(cluster).find((it) => it.type === type));
  if (!reachable || stateOf(cluster).text === "Hibernated") return absent(cluster);
  if (fenced?.status === "True") return { tone: "bad", text: "Fenced" };
  if (reachable.status === "True") return plain("Reachable");
  return reachable.reason === "StorePending" ? { tone: "busy", text: "Pending" } : { tone: "bad", text: "Unreachable" };
}

function tieredTopicRow({ name, config }) {
  const retention = (stem) => {
    const [ms, size] = ["ms", "bytes"].map((unit) => Number(config[`${stem}.${unit}`]));
    const limits = [...(ms >= 0 ? [duration(ms)] : []), ...(size >= 0 ? [`${bytes(size)} per partition`] : [])];
    return limits.join(" or ") || (ms === -1 ? "unlimited" : "default");
  };
  const isStopped = /true/i.test(config["remote.log.copy.disable"] ?? "");
  return row("", wrapping(name), retention("local.retention"), retention("retention"), isStopped ? "Disabled" : "Enabled");
}

function tieredStorage(cluster) {
  const [store, topics] = [cluster.status?.tieredStorage, cluster.tieredTopics];
  if (!store && !topics?.count) return [];
  const usage = cluster.storeUsage ?? store?.usage;
  const all = {
    "Object store": storeStateOf(cluster),
    "Remote size": usage ? plain(bytes(usage.remoteBytes)) : UNKNOWN,
    "Upload lag": usage ? plain(`${bytes(usage.copyLagBytes)} in ${plural(usage.copyLagSegments, "segment")}`) : UNKNOWN,
  };
  const rows = (topics?.named ?? []).map(tieredTopicRow);
  return [
    heading("Tiered storage"),
    ...(store ? [factList(all)] : []),
    ...(store?.location ? [labeled("Location:", store.location)] : []),
    ...(rows.length ? [table(["Topic", "Local retention", "Total retention", "Uploads"], rows), ...omitted(topics.count, rows.length, "topic")] : []),
  ];
}

const SECRET_STATES = { Exported: "Exported", ExportOutdated: "Export is outdated", NotExported: "Not exported" };

function backups(cluster) {
  const { backup, restore } = cluster.status ?? {};
  if (!backup && !restore) return [];
  const time = (text) => (text ? moment(Date.parse(text)) : "None");
  const fails = (type) => conditionsOf(cluster).some((it) => it.type === type && it.status === "False");
  const all = {};
  if (backup) {
    all["Oldest restore point"] = plain(time(backup.oldestPoint));
    all["Newest restore point"] = { tone: fails("BackupCurrent") ? "bad" : "", text: time(backup.newestPoint) };
    all["Last drill"] = { tone: fails("DrillSucceeded") ? "bad" : "", text: time(backup.lastDrill) };
    all["CAs and user Secrets"] = { tone: backup.secrets === "Exported" ? "" : "warn", text: SECRET_STATES[backup.secrets] ?? "Unknown" };
  }
  if (restore?.point) all["Restored as of"] = plain(time(restore.point));
  if (restore?.downloadingTopics) all["Left to download"] = plain(`${bytes(restore.remainingBytes)} in ${plural(restore.downloadingTopics, "topic")}`);
  if (restore?.heldTopics) all["Retention hold"] = plain(`${plural(restore.heldTopics, "topic")}, the first until ${time(restore.retentionHolds?.[0]?.until)}`);
  if (restore?.lostOffsets) all["Lost in restores"] = { tone: "warn", text: plural(restore.lostOffsets, "offset") };
  return [heading("Backup"), factList(all), ...(backup?.location ? [labeled("Location:", backup.location)] : [])];
}

function whyLagIsMissing(cluster) {
  if (cluster.isStandby) return "Unknown: only the leader collects lag.";
  if (stateOf(cluster).text === "Hibernated") return "Unknown: the cluster is hibernated.";
  return cluster.isCollectingLag ? "Collecting lag…" : "Unknown: no broker has reported its groups.";
}

function consumerGroups(cluster) {
  const { groups } = cluster;
  if (!isReconciled(cluster)) return [];
  if (!groups) return [heading("Consumer groups"), note(whyLagIsMissing(cluster))];
  if (!groups.count && !groups.isPartial) return [heading("Consumer groups"), element("p", "", "None")];
  const largest = groups.named[0]?.lag || 1;
  const lag = (it) => element("div", "meter", bar("", 0, it.lag / largest), count(it.lag));
  const rows = groups.named.map((it) => row("", wrapping(it.name), `${it.members}`, lag(it), wrapping(it.topic)));
  return [
    heading("Consumer groups"),
    ...(rows.length ? [table(["Group", "Members", "Lag (records)", "Topic with the largest lag"], rows)] : []),
    ...omitted(groups.count, rows.length, "group"),
    ...(groups.isPartial ? [note("Some brokers sent incomplete data. Groups may be missing, and the lag may be larger.")] : []),
  ];
}

// The operator leaves out the messages, because they can quote a tenant's data.
function connectHealth({ isReady, isProgressing, isDegraded, reason }, ...resource) {
  const tone = isDegraded ? (isReady ? "warn" : "bad") : isProgressing ? "busy" : "";
  const hasMessage = isDegraded || isProgressing;
  return [colored({ tone, text: reason || "Not reconciled" }), ...(hasMessage ? [describeCommand(...resource)] : [])];
}

function connectorRow({ name, class: className, state, tasks, runningTasks, restarts, lag, health }, namespace) {
  const simpleName = Object.assign(wrapping(className.split(".").pop()), { title: className });
  const cells = [state ?? "", `${runningTasks}/${tasks}`, lag === null ? "" : count(lag), count(restarts)];
  return row("", wrapping(name), simpleName, wrapping(...connectHealth(health, "kafkaconnectors", namespace, name)), ...cells);
}

// Connectors with problems come first.
function kafkaConnect({ connects = [] }) {
  const titles = ["Connector", "Class", "Status", "State", "Running tasks", "Lag (records)", "Restarts"];
  const sections = connects.flatMap(({ namespace, name, workers, connectors }) => {
    const summary = labeled(`${namespace}/${name}:`, `${workers.healthy} of ${plural(workers.desired, "worker")} healthy. `);
    summary.append(...connectHealth(workers.health, "kafkaconnects", namespace, name));
    const shown = connectors.toSorted((a, b) => b.health.isDegraded - a.health.isDegraded).slice(0, 50);
    const rows = shown.length ? [table(titles, shown.map((it) => connectorRow(it, namespace)))] : [];
    return [summary, ...rows, ...omitted(connectors.length, shown.length, "connector")];
  });
  return sections.length ? [heading("Kafka Connect"), ...sections] : [];
}

// One line per node, with its downtime marked.
function rollingRestart(roll, { status, now }) {
  const start = roll.restarts[0].from;
  const end = roll.isOver ? Math.max(...roll.restarts.map((it) => it.until)) : now;
  const position = (time) => (time - start) / (end - start || 1);
  const lines = roll.restarts.flatMap(({ node, from, until }) => [
    element("span", "", status?.nodes?.find((it) => it.id === node)?.name ?? `node ${node}`),
    bar(until ? "" : "bad", position(from), position(until ?? now)),
    element("span", "", `${duration((until ?? now) - from)}${until ? "" : " so far"}`),
  ]);
  // The changes of a plan in progress are listed above the nodes.
  const changes = roll.isOver || !status?.plan ? roll.changes.join(", ") : "";
  const length = `${roll.isOver ? "took" : "in progress for"} ${duration(end - start)}`;
  return [labeled(moment(start), [length, changes].filter(Boolean).join(": ")), element("div", "timeline", ...lines)];
}

function rollingRestarts(cluster) {
  return cluster.rolls.length ? [heading("Rolling restarts"), ...cluster.rolls.flatMap((it) => rollingRestart(it, cluster))] : [];
}

function stage(status, setting, whenAbsent = "Disabled") {
  const stages = { Enforced: plain("Enforced"), Trial: { tone: "warn", text: "Permissive" }, Absent: plain(whenAbsent) };
  return colored(stages[status.security?.protections[setting]] ?? UNKNOWN);
}

// Brokers serve it until they restart.
function oldListenerRow({ name, type, bootstrapServers, tls, authentication }) {
  const address = bootstrapServers ? wrapping(addresses(bootstrapServers)) : "";
  return row("", `${name} (until the restart)`, type, address, "", "", ...[tls, authentication].map((it) => (it ? "Enforced" : "Disabled")));
}

function listeners({ status }) {
  const rows = (status?.listeners ?? []).map((it) => {
    const stages = ["tls", "authentication"].map((setting) => stage(status, `${it.name.toLowerCase()}.${setting}`));
    const address = it.bootstrapServers ? wrapping(addresses(it.bootstrapServers)) : colored({ tone: "note", text: "pending" });
    return row("", it.name, it.type, address, it.securityProtocol ?? "", it.saslMechanism ?? "", ...stages);
  });
  rows.push(...(status?.oldListeners ?? []).map(oldListenerRow));
  const titles = ["Name", "Type", "Bootstrap servers", "Protocol", "SASL mechanism", "TLS", "Authentication"];
  return rows.length ? [heading("Listeners"), table(titles, rows)] : [];
}

function security({ status }) {
  if (!status?.security) return [];
  const { overrides, waiting, openClients, proposedAcls } = status.security;
  const acl = (user, { resource, operations }) => `${user}: ${operations.join(", ")} on ${[resource.type, resource.name].join(" ").trim()}`;
  const lists = {
    "Broker properties that override security settings": overrides,
    "Why settings are still in permissive mode": waiting,
    "Clients that connected without TLS or authentication": openClients,
    "Requests that ACLs would deny": Object.entries(proposedAcls ?? {}).flatMap(([user, acls]) => acls.map((it) => acl(user, it))),
  };
  return [
    heading("Security"),
    element("p", "", "Authorization (ACLs): ", stage(status, "authorization")),
    element("p", "", "TLS between nodes: ", stage(status, "nodes", "Not enforced")),
    ...Object.entries(lists).flatMap(([title, items]) => (items?.length ? [note(title), list(items)] : [])),
  ];
}

const CERTIFICATE_KINDS = {
  "cluster-ca": "Cluster CA",
  "clients-ca": "Clients CA",
  "trusted-ca": "CA trusted by a listener",
  operator: "Operator",
  node: "Node",
  listener: "Listener",
  user: "User (first to expire)",
};

function certificates(cluster) {
  const line = (it) => row("", CERTIFICATE_KINDS[it.kind] ?? it.kind, colored(expiry(it, cluster.now)), moment(it.expiresAt), it.name);
  const rows = certificatesOf(cluster).map(line);
  return rows.length ? [heading("Certificates"), table(["Certificate", "Expires", "Date", "Secret, listener or user"], rows)] : [];
}

const SECTIONS = [
  standbyNote, problems, resourceProblems, unsecuredNote, facts, bootstrapServers, throughput, nodes, partitions, singleReplicaTopics, tieredStorage,
  backups, consumerGroups, kafkaConnect, rollingRestarts, listeners, security, certificates,
];

const TABS = { "": "Cluster", topics: "Topics", users: "Users" };

// The links between the pages of a cluster. `current` is "", "topics" or "users".
function tabs(cluster, current) {
  const tab = ([page, title]) => (page === current ? element("b", "", title) : link(`#/${cluster}${page && `/${page}`}`, title));
  return element("nav", "", ...Object.entries(TABS).map(tab));
}

// Each section has its own element, so that one that appears does not make the others redraw.
function clusterPage(cluster) {
  const { tone, text } = stateOf(cluster);
  const name = `${cluster.namespace}/${cluster.name}`;
  const title = element("h2", "", name, element("small", tone, text));
  return element("article", "", title, tabs(name, ""), ...SECTIONS.map((section) => element("section", "", ...section(cluster))));
}
