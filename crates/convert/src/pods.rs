//! Converts the Kubernetes settings common to Strimzi and Bitnami: scheduling, resources and metadata.

use ottla_api::json;
use ottla_api::names::{BROKER_CONTAINER, CLUSTER, POOL};
use serde_json::{Map, Value, json};

use crate::Outcome;
use crate::field::Field;
use crate::output::put;
use crate::sensitive::is_sensitive;
use crate::value::scalar;

pub const JVM_MESSAGE: &str = "Ottla does not run on a JVM";
pub const PROBES_MESSAGE: &str = "Ottla has its own probes, which spec.pods can tune";
pub const POD_EXTRAS_MESSAGE: &str =
    "written for the source's image. If you still need it, see docs/operations/pods.md";
const TEMPLATE: &str = "contains a Helm template: replace it with its result";
/// Labels and annotations that mark an object as managed by a tool. If they were copied, that tool would
/// treat the new objects as its own.
const OWNED_KEYS: [&str; 9] = [
    "strimzi.io/",
    "ottla.dev/",
    "kubectl.kubernetes.io/",
    "meta.helm.sh/",
    "helm.sh/chart",
    "argocd.argoproj.io/tracking-id",
    "app.kubernetes.io/name",
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
];

/// Labels or annotations, excluding `OWNED_KEYS`.
pub fn labels(field: &Field<'_>) -> Map<String, Value> {
    let mut entries = literals(field);
    entries.retain(|key, _| {
        let is_owned = OWNED_KEYS.iter().any(|prefix| key.starts_with(prefix));
        let is_converted =
            ["cluster", "kraft", "node-pools", "next-node-ids", "managed", "use-connector-resources"]
                .map(Some)
                .contains(&key.strip_prefix("strimzi.io/"));

        if is_owned && !is_converted {
            field.key(key).report_dropped("belongs to the tool that manages the object");
        }
        if !is_owned && is_template(key, &field.key(key)) {
            field.key(key).report(Outcome::Unsupported, TEMPLATE);
            return false;
        }
        !is_owned
    });
    entries
}

/// The labels of a selector. None can be dropped, because the selector would match more.
pub fn selector_labels(field: &Field<'_>) -> Map<String, Value> {
    for (_, entry) in field.entries().iter().filter(|(key, value)| is_template(key, value)) {
        entry.report_invalid(TEMPLATE);
    }
    literals(field)
}

/// Helm renders only chart values. In a resource the braces are literal, as in Vault's annotations.
fn is_template(key: &str, entry: &Field<'_>) -> bool {
    entry.document.kind().is_empty() && (key.contains("{{") || json::text(entry.value, "").contains("{{"))
}

fn literals(field: &Field<'_>) -> Map<String, Value> {
    let text = |entry: &Field<'_>| {
        entry.parsed("must be a string", |text| Some(text.to_owned())).unwrap_or_default()
    };
    field.entries().iter().map(|(key, entry)| ((*key).to_owned(), text(entry).into())).collect()
}

/// The `labels` and `annotations` of a field.
pub fn metadata(field: &Field<'_>) -> Value {
    let mut metadata = Value::Null;
    for key in ["labels", "annotations"] {
        put(&mut metadata, key, labels(&field.at(key)));
    }
    metadata
}

pub fn resources(field: &Field<'_>) -> Value {
    let mut resources = Value::Null;
    for part in ["requests", "limits"] {
        let amounts =
            field.at(part).entries().into_iter().filter_map(|(key, entry)| Some((key, entry.quantity()?)));
        put(&mut resources, part, amounts.collect::<Value>());
    }
    resources
}

/// Image pull Secrets, given as names or as references.
pub fn pull_secrets(field: &Field<'_>) -> Vec<Value> {
    let name = |item: &Field<'_>| if item.value.is_object() { item.at("name").text() } else { item.text() };
    field.items().iter().filter_map(name).map(|name| json!({"name": name})).collect()
}

/// Copies the standard `PodSpec` fields into a pool.
pub fn pod_spec(source: &Field<'_>, pool: &mut Value) {
    put(pool, "pods.nodeSelector", selector_labels(&source.at("nodeSelector")));
    put(pool, "pods.tolerations", source.at("tolerations").items().iter().map(toleration).collect::<Value>());
    put(pool, "pods.priorityClassName", source.at("priorityClassName").text());
    put(
        pool,
        "pods.topologySpreadConstraints",
        source.at("topologySpreadConstraints").items().iter().map(spread_constraint).collect::<Value>(),
    );

    let grace = source.at("terminationGracePeriodSeconds");
    match grace.number(0..=i64::MAX) {
        Some(seconds @ 10..=86400) => put(pool, "pods.terminationGracePeriodSeconds", seconds),
        _ => grace.report_dropped("outside the range of 10 to 86400 seconds, so the default applies"),
    }

    for key in ["schedulerName", "runtimeClassName", "dnsPolicy"] {
        put(pool, &format!("podOverrides.spec.{key}"), source.at(key).text());
    }
    for key in ["hostAliases", "dnsConfig"] {
        put(pool, &format!("podOverrides.spec.{key}"), source.at(key).copy());
    }
    put(pool, "podOverrides.spec.hostUsers", source.at("hostUsers").flag());
}

fn toleration(source: &Field<'_>) -> Value {
    let mut toleration = json!({});
    for key in ["key", "operator", "value", "effect"] {
        put(&mut toleration, key, source.at(key).text());
    }
    put(&mut toleration, "tolerationSeconds", source.at("tolerationSeconds").number(0..=i64::MAX));
    toleration
}

fn spread_constraint(source: &Field<'_>) -> Value {
    source.at("labelSelector").report_dropped("the operator selects the pods that have the same role");
    let policy = source.at("whenUnsatisfiable").one_of(&["DoNotSchedule", "ScheduleAnyway"]);
    json!({
        "maxSkew": source.at("maxSkew").number(1..=1000).unwrap_or(1),
        "topologyKey": source.at("topologyKey").required().text(),
        "whenUnsatisfiable": policy.unwrap_or("DoNotSchedule"),
    })
}

/// Maps a label of the source's Kafka pods to the equivalent Ottla label.
pub type Relabel<'a> = &'a dyn Fn(&str, &str) -> Option<(&'static str, String)>;

/// An affinity whose selectors for the source's Kafka pods match the new pods instead.
pub fn affinity(source: &Field<'_>, cluster: &str, relabel: Relabel<'_>) -> Value {
    let mut affinity = Value::Null;
    put(&mut affinity, "nodeAffinity", source.at("nodeAffinity").copy());

    for key in ["podAffinity", "podAntiAffinity"] {
        let field = source.at(key);
        let mut rules = field.copy();
        rewrite_selectors(&mut rules, cluster, relabel);
        if rules != *field.value {
            field.report_changed("selectors for Kafka pods now use Ottla's labels. Check any others");
        } else if field.is_set() {
            field.report_changed(
                "copied, but the new pods have other labels: check that the selectors still match",
            );
        }
        put(&mut affinity, key, rules);
    }

    affinity
}

fn rewrite_selectors(value: &mut Value, cluster: &str, relabel: Relabel<'_>) {
    if let Some(Value::Object(labels)) = value.pointer_mut("/labelSelector/matchLabels") {
        let rewrite =
            |(key, value): (String, Value)| match scalar(&value).and_then(|text| relabel(&key, &text)) {
                Some((key, value)) => (key.to_owned(), value.into()),
                None => (key, value),
            };
        *labels = std::mem::take(labels).into_iter().map(rewrite).collect();
    }

    if let Some(Value::Array(expressions)) = value.pointer_mut("/labelSelector/matchExpressions") {
        for expression in expressions {
            let values = expression.get("values").and_then(Value::as_array).into_iter().flatten();
            let values: Vec<_> = values
                .filter_map(scalar)
                .map(|old| (relabel(json::text(expression, "/key"), &old), old))
                .collect();
            if let Some(key) = values.iter().find_map(|(new, _)| Some(new.as_ref()?.0)) {
                put(expression, "key", key);
                put(
                    expression,
                    "values",
                    values.into_iter().map(|(new, old)| new.map_or(old, |label| label.1)).collect::<Value>(),
                );
            }
        }
    }

    // Other clusters in the namespace can have pools of the same name.
    if let Some(Value::Object(selector)) =
        value.get_mut("labelSelector").filter(|selector| selector.to_string().contains(POOL))
        && let Value::Object(labels) = selector.entry("matchLabels").or_insert_with(|| json!({}))
    {
        labels.entry(CLUSTER).or_insert_with(|| cluster.into());
    }

    match value {
        Value::Object(map) => map.values_mut().for_each(|child| rewrite_selectors(child, cluster, relabel)),
        Value::Array(list) => list.iter_mut().for_each(|item| rewrite_selectors(item, cluster, relabel)),
        _ => {}
    }
}

/// Keeps the parts of the security contexts that go beyond the restricted Pod Security Standard.
pub fn security_contexts(pod: &Field<'_>, container: &Field<'_>, pool: &mut Value) {
    put(pool, "podOverrides.spec.securityContext", security_context(pod));
    let context = security_context(container);
    if !context.is_null() {
        put(
            pool,
            "podOverrides.spec.containers",
            json!([{"name": BROKER_CONTAINER, "securityContext": context}]),
        );
    }
}

fn security_context(source: &Field<'_>) -> Value {
    const REPLACED: &str = "Ottla's pods have their own user and meet the restricted Pod Security Standard";
    let mut context = Value::Null;
    if source.at("enabled").flag() == Some(false) {
        source.report_dropped(REPLACED);
        return context;
    }

    for (key, field) in source.entries() {
        match key {
            "seccompProfile" if json::text(field.value, "/type") != "Localhost" => {
                field.report_dropped(REPLACED);
            }
            "seccompProfile" | "seLinuxOptions" | "appArmorProfile" | "sysctls" | "supplementalGroups" => {
                put(&mut context, key, field.copy());
            }
            "runAsUser"
            | "runAsGroup"
            | "runAsNonRoot"
            | "fsGroup"
            | "fsGroupChangePolicy"
            | "privileged"
            | "capabilities"
            | "allowPrivilegeEscalation"
            | "readOnlyRootFilesystem" => field.report_dropped(REPLACED),
            _ => {}
        }
    }

    context
}

/// Reports an environment variable of the source's image, which Ottla does not read.
pub fn report_env_var(source: &Field<'_>, name: &str) {
    let value = source.at("value").value;
    if (is_sensitive(name) || crate::sensitive::contains_sensitive(value))
        && (value.is_null() || !crate::sensitive::is_off(value))
    {
        source.report_unsupported(&format!(
            "Ottla does not read {name}. Set its equivalent in the converted listeners, users or config"
        ));
    } else {
        source.report_dropped(&format!(
            "{name} was meant for the source's image. If you still need it, set spec.pods.env"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_for_a_pool_also_names_the_cluster() {
        let mut term = json!({"labelSelector": {"matchLabels": {"old": "kafka"}}});
        rewrite_selectors(&mut term, "demo", &|_, pool| Some((POOL, pool.to_owned())));
        let labels = json!({CLUSTER: "demo", POOL: "kafka"});
        assert_eq!(term, json!({"labelSelector": {"matchLabels": labels}}));
    }
}
