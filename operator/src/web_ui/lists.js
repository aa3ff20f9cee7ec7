// The lists of a cluster's topics and users. The operator filters and sorts them, and sends one page at a time.
"use strict";

const STATE_TONES = { Offline: "bad", "Not ready": "bad", Degraded: "warn", "Under-replicated": "warn", Pending: "busy", Ready: "good" };

function stateCell({ state, reason }, ...more) {
  return wrapping(element("b", STATE_TONES[state] ?? "", state), ...(reason ? [" ", element("span", "note", reason)] : []), ...more);
}

// The operator does not keep the messages of topics. `resource` has a namespace only if it is not the cluster's.
function topicHint({ resource, state, reason }, cluster) {
  if (!resource || !(reason || ["Not ready", "Degraded"].includes(state))) return [];
  const location = resource.includes("/") ? resource.split("/") : [cluster.split("/")[0], resource];
  return [describeCommand("kafkatopics", ...location)];
}

function topicTable({ items, hasResources }, cluster) {
  const problemCount = (number, tone) => (number ? colored({ tone, text: count(number) }) : "");
  const unmanaged = () => colored(hasResources ? { tone: "note", text: "none" } : UNKNOWN);
  const rows = items.map((topic) => {
    const { partitions } = topic;
    const numbers = partitions
      ? [count(partitions.count), count(partitions.replicas), problemCount(partitions.offline, "bad"), problemCount(partitions.underReplicated, "warn")]
      : ["", "", "", ""];
    return row("", wrapping(topic.name), stateCell(topic, ...topicHint(topic, cluster)), wrapping(topic.resource) || unmanaged(), ...numbers);
  });
  return table(["Topic", "State", "KafkaTopic", "Partitions", "Replicas", "Offline partitions", "Under-replicated partitions"], rows);
}

function userTable({ items }) {
  const rows = items.map((user) => row("", wrapping(user.name), stateCell(user), wrapping(user.resource), user.authentication ?? "", wrapping(user.message)));
  return table(["User", "State", "KafkaUser", "Authentication", "Message"], rows);
}

const LISTS = {
  topics: { noun: "topic", kind: "KafkaTopic", drawTable: topicTable },
  users: { noun: "user", kind: "KafkaUser", drawTable: userTable },
};

function listWarnings(data, kind) {
  const warnings = [];
  if (!data.hasResources) warnings.push(`The operator has not read all ${kind} resources. If this persists, check its log.`);
  if (data.hasMetadata === false) warnings.push("The operator has no current metadata from the controllers, so only the status of KafkaTopic resources is shown.");
  return warnings.map((text) => element("p", "warn", text));
}

// page.js handles the clicks, because a refresh keeps the old buttons.
function pager({ offset, pageSize, matching, items }) {
  const button = (text, name, disabled) => Object.assign(element("button", "", text), { name, disabled });
  const range = `${count(offset + 1)}–${count(offset + items.length)} of ${count(matching)}`;
  if (matching <= pageSize) return [];
  return [element("p", "pager", button("Previous", "previous", offset === 0), range, button("Next", "next", offset + pageSize >= matching))];
}

// The rows are only a part of the list while the operator lacks resources or metadata.
function totalText({ hasResources, hasMetadata = true }, total, noun) {
  if (hasResources && hasMetadata) return plural(total, noun);
  return total ? `At least ${plural(total, noun)}` : `Unknown number of ${noun}s`;
}

function listPage(cluster, name, data) {
  const { noun, kind, drawTable } = LISTS[name];
  const states = Object.keys(STATE_TONES).filter((state) => data.states[state]);
  const total = states.reduce((sum, state) => sum + data.states[state], 0);
  const summary = labeled(totalText(data, total, noun), states.map((state) => `· ${state}: ${count(data.states[state])}`).join(" "));

  let content = [];
  if (data.isRedacted) content = [note("Use kubectl port-forward to see user names and messages.")];
  else if (data.items.length) content = [...pager(data), drawTable(data, cluster)];
  else if (total) content = [note(`No ${noun} matches the filter.`)];
  return element("article", "", element("h2", "", cluster), tabs(cluster, name), element("section", "", ...listWarnings(data, kind)), summary, ...content);
}
