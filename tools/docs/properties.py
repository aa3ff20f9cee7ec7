"""The reference of broker, topic and group properties, from the tables in crates/config."""

import re
from dataclasses import dataclass

from pages import code, escape, generated, table
from repository import Repository, SourceError

SOURCE = "crates/config/src/"

BROKER = """
Ottla reads Apache Kafka's broker configuration properties (`server.properties`). On Kubernetes, set them in `spec.config` of the
`KafkaCluster`: see [Configuration](../operations/configuration.md). Each property can also be set as an [environment variable](environment.md).

The Default column shows the value of a property that is not set. The operator sets some properties itself, such as the listeners.
A node that starts without `process.roles` assumes the settings of a single-node cluster.

| Update mode | How a change takes effect |
|---|---|
| static | The node must restart. Kafka calls this mode read-only. |
| dynamic | Without a restart, for one broker or for all. Kafka calls this mode cluster-wide. |
| dynamic, per broker | Without a restart, with `kafka-configs` for one broker. A change in `spec.config` still causes a rolling restart. |
| dynamic only | Only with `kafka-configs`, not in `server.properties` or `spec.config`. |
"""
TOPIC = """
Set topic configuration properties in `spec.config` of a [`KafkaTopic`](kafkatopic.md), or with `kafka-configs --entity-type topics`.
All of them are dynamic: a change needs no restart. A topic that does not set a property inherits the
[broker property](broker-properties.md) in the Broker default column.
"""
GROUP = """
Set the properties of a consumer group, share group or streams group with `kafka-configs --entity-type groups`.
All of them are dynamic: a change needs no restart. A group that does not set a property inherits the
[broker property](broker-properties.md) in the Broker default column.
"""
# Kafka's own table of properties lacks these, and so does ours.
SECURITY = """
`NAME` is the name of a listener and `MECHANISM` a SASL mechanism, both in lower case.
The `ssl.*` and OAuth properties, `sasl.enabled.mechanisms` and `connections.max.reauth.ms` can also be set for one listener, with the prefix `listener.name.NAME.`.
[The security model](../concepts/security-model.md) has the background.

| Property | Default | Description |
|---|---|---|
| `super.users` | none | Principals that have full access regardless of ACLs, such as `User:admin`, separated by semicolons. |
| `allow.everyone.if.no.acl.found` | `false` | Whether every client may use a resource that has no ACL. |
| `listener.name.NAME.MECHANISM.sasl.jaas.config` | none | The JAAS configuration of a mechanism, such as the users and passwords for PLAIN. |
| `listener.name.NAME.oauthbearer.sasl.server.callback.handler.class` | none | Only Kafka's `OAuthBearerValidatorCallbackHandler` is supported. |
| `listener.name.NAME.ottla.plaintext.enable` | `false` | Whether a TLS listener also accepts plaintext connections. |
| `listener.name.NAME.ottla.anonymous.enable` | `false` | Whether a listener with authentication also accepts clients that do not authenticate. |
"""
TIERED_STORAGE = """
These static properties apply if `remote.log.storage.system.enable` is `true`. DescribeConfigs never returns their values.
Other `rlmm.config.*` properties are ignored.

| Property | Default | Description |
|---|---|---|
| `rsm.config.*` | none | The [object store and its credentials](object-store-properties.md). |
| `rlmm.config.remote.log.metadata.topic.num.partitions` | `50` | Number of partitions with which `__remote_log_metadata` is created. |
| `rlmm.config.remote.log.metadata.topic.replication.factor` | `3` | Replication factor of that topic. |
| `rlmm.config.remote.log.metadata.topic.min.isr` | `2` | `min.insync.replicas` of that topic. |
| `rlmm.config.remote.log.metadata.topic.retention.ms` | `-1` | Retention of that topic; -1 is unlimited. It must exceed the retention of every tiered topic. |
"""
PREFIX_ONLY = ("sasl.jaas.config", "sasl.server.callback.handler.class")
# Tests in crates/config compare the page with the code that these two lists describe.
STATIC = ("listeners", "listener.security.protocol.map")  # dynamic in Kafka
BUILT_IN_ONLY = (
    "principal.builder.class",
    "sasl.client.callback.handler.class",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    "sasl.oauthbearer.jwt.validator.class",
    "security.providers",
    "ssl.engine.factory.class",
    "ssl.provider",
    "ssl.trustmanager.algorithm",
)
IGNORED = "These properties are not supported and have no effect. Valid values are accepted unless Status says otherwise."
# Checks in crates/config that reject some valid values of a property that has no effect.
RESTRICTED = {
    "streams.assignor.name": "any value but `sticky` is rejected",
    "alter.config.policy.class.name": "any class is rejected",
    "create.topic.policy.class.name": "any class is rejected",
}
REJECTED = """
These security properties select Java plugins or providers, which Ottla does not support. A value that names one of Kafka's built-in
classes or algorithms is accepted. Any other value is rejected, because ignoring it could weaken security.
"""
REMOVED = "Kafka no longer has these properties. A name that ends with a dot is a prefix."


@dataclass(frozen=True)
class Property:
    scope: str
    name: str
    type: str
    default: str
    valid: str
    mode: str
    visibility: str
    synonyms: str
    description: str  # empty if the property has no effect


def rows(repository: Repository, name: str) -> list[list[str]]:
    return [it.split("\t") for it in repository.read(SOURCE + name).splitlines() if it and not it.startswith("#")]


def load(repository: Repository) -> list[Property]:
    described = {(scope, name): text for scope, name, _, text in rows(repository, "in_use.tsv")}
    all_rows = sorted(rows(repository, "keys.tsv") + rows(repository, "ottla.tsv"))
    return [Property(*[*row, described.get((row[0], row[1]), "")]) for row in all_rows]


def default(it: Property) -> str:
    return {"required": "required", "null": "none", "=": "empty"}.get(it.default) or code(it.default[1:])


def allowed(valid: str) -> str:
    kind, _, rest = valid.partition(":")
    names = ", ".join(code(name) for name in rest.split("|") if name)
    if kind in ("range", "range-or"):
        low, high, *other = rest.split(":")
        return ", or ".join([f"{low} to {high}" if low and high else f"at least {low}" if low else f"at most {high}", *other])
    texts = {
        "": "",
        "in": names,
        "in-any-case": names,
        "list": names and f"any of {names}",
        "list-not-empty": f"one or more of {names}" if names else "not empty",
        "not-empty": "not empty",
        "prefix-limits": "`PREFIX:PARTITIONS` pairs",
        "rack-subnets": "`CIDR=RACK` pairs",
        "throttled-replicas": "`PARTITION:BROKER` pairs, or `*`",
    }
    if kind not in texts:
        raise SourceError(f"{SOURCE}: unknown kind of validation {kind}. Add it to tools/docs/properties.py.")
    return texts[kind]


def update_mode(it: Property) -> str:
    if it.visibility == "dynamic-only":
        return "dynamic only"
    return (
        "static"
        if it.name in STATIC
        else {"read-only": "static", "cluster-wide": "dynamic", "per-broker": "dynamic, per broker"}[it.mode]
    )


def name(it: Property) -> str:
    return code(it.name) + (" (internal)" if it.visibility == "internal" else "")


def supported(properties: list[Property], column: str, cells: dict[str, str]) -> str:
    return table(
        ["Property", "Type", "Default", "Allowed values", column, "Description"],
        ([name(it), it.type, default(it), allowed(it.valid), cells[it.name], escape(it.description)] for it in properties),
    )


def unsupported(title: str, text: str, status: str, properties: list[Property]) -> list[str]:
    listed = ([name(it), it.type, default(it), RESTRICTED.get(it.name, status)] for it in properties)
    listing = table(["Property", "Type", "Kafka's default", "Status"], listed)
    return [f"## {title}", text, listing] if properties else []


def removed(repository: Repository) -> str:
    statuses = {"warn": "ignored", "error": "rejected, or ignored if `process.roles` is set"}
    listed = ([code(key), statuses[status], escape(advice)] for key, status, advice, *_ in rows(repository, "removed.tsv"))
    return table(["Property", "Status", "What to do"], listed)


def check_own_properties(repository: Repository, properties: list[Property]) -> None:
    read = {name for text in repository.rust(SOURCE).values() for name in re.findall(r'"(ottla\.[a-z.]+[a-z])(?<!\.tsv)"', text)}
    if missing := sorted(it for it in read - {it.name for it in properties} if f".{it}`" not in SECURITY):
        raise SourceError(f"{SOURCE}: add {', '.join(missing)} to ottla.tsv, or to SECURITY in tools/docs/properties.py.")


def broker_page(repository: Repository, properties: list[Property]) -> str:
    modes = {it.name: update_mode(it) for it in properties}
    used = [it for it in properties if it.description]
    unused = [it for it in properties if not it.description and it.name not in PREFIX_ONLY]
    rejected = [it for it in unused if it.name in BUILT_IN_ONLY]
    return generated(
        "Broker properties",
        SOURCE,
        BROKER,
        "## Supported Kafka properties",
        supported([it for it in used if not it.name.startswith("ottla.")], "Update mode", modes),
        "## Ottla's own properties",
        supported([it for it in used if it.name.startswith("ottla.")], "Update mode", modes),
        "`ottla.backup.store.*` and `ottla.restore.store.*` configure the [stores of backups](object-store-properties.md).",
        "## Authorizer and listener properties",
        SECURITY,
        "## Object store and remote log metadata properties",
        TIERED_STORAGE,
        *unsupported("Ignored properties", IGNORED, "ignored", [it for it in unused if it not in rejected]),
        *unsupported("Rejected properties", REJECTED, "built-in values only", rejected),
        "## Removed properties",
        REMOVED,
        removed(repository),
    )


def overrides_page(title: str, introduction: str, properties: list[Property], *more: str) -> str:
    inherited = {it.name: ", ".join(code(key) for key in it.synonyms.split(",") if key) for it in properties}
    return generated(
        title,
        SOURCE,
        introduction,
        "## Supported properties",
        supported([it for it in properties if it.description], "Broker default", inherited),
        *unsupported("Ignored properties", IGNORED, "ignored", [it for it in properties if not it.description]),
        *more,
    )


def reference(repository: Repository) -> dict[str, str]:
    scopes: dict[str, list[Property]] = {"broker": [], "topic": [], "group": [], "client-metrics": []}
    for it in load(repository):
        scopes[it.scope].append(it)
    check_own_properties(repository, scopes["broker"])
    subscriptions = table(
        ["Property", "Type", "Default", "Description"],
        ([name(it), it.type, default(it), escape(it.description) or "Ignored."] for it in scopes["client-metrics"]),
    )
    client_metrics = ["## Client metrics subscriptions", "See [Client metrics](../operations/client-metrics.md).", subscriptions]
    return {
        "broker-properties.md": broker_page(repository, scopes["broker"]),
        "topic-properties.md": overrides_page("Topic properties", TOPIC, scopes["topic"]),
        "group-properties.md": overrides_page("Group and client metrics properties", GROUP, scopes["group"], *client_metrics),
    }
