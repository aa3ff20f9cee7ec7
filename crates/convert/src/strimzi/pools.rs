//! Converts KafkaNodePools, or the nodes of a Kafka without pools, with their storage and pod templates.

use std::collections::BTreeSet;

use ottla_api::json;
use ottla_api::names::{CLUSTER, POOL};
use serde_json::{Value, json};

use super::convert_metadata;
use crate::cluster::{Cluster, MAX_REPLICAS, Pool, ZOOKEEPER_MESSAGE};
use crate::document::Document;
use crate::field::Field;
use crate::output::put;
use crate::value::scalar;
use crate::{names, pods};

pub fn convert(root: &Field<'_>, mut pools: Vec<&Document>, cluster: &mut Cluster) {
    let kafka = root.at("spec.kafka");
    let zookeeper = root.at("spec.zookeeper");
    cluster.max_pool_name_len = max_pool_name(root, &pools, &cluster.name);

    let annotation = root.at("metadata.annotations").key("strimzi.io/node-pools");
    if pools.is_empty() && kafka.at("replicas").is_set() && annotation.value != "enabled" {
        let roles = if zookeeper.is_set() { vec!["broker"] } else { vec!["broker", "controller"] };
        kafka
            .at("replicas")
            .report_changed(&format!("became the pool kafka, with {} nodes", roles.join(" and ")));
        add(cluster, "kafka".to_owned(), roles, &kafka, &kafka);
    } else {
        kafka.report_all_dropped(&["replicas", "storage"], "the KafkaNodePools override it");
    }

    // Strimzi assigns node IDs in this order.
    pools.sort_by_key(|pool| pool.name());
    for document in pools {
        node_pool(document, &kafka, cluster);
    }

    if zookeeper.is_set() && !cluster.has_role("controller") {
        zookeeper.report_changed(ZOOKEEPER_MESSAGE);
        zookeeper.report_all_dropped(
            &["config", "jvmOptions", "jmxOptions", "logging", "metricsConfig"],
            "applies only to ZooKeeper",
        );
        add(cluster, "controllers".to_owned(), vec!["controller"], &zookeeper, &zookeeper);
    } else {
        zookeeper.report_dropped("the cluster has KRaft controllers");
    }

    for role in ["broker", "controller"] {
        if !cluster.has_role(role) {
            kafka.report_invalid(&format!(
                "no node has the {role} role: pass the files with its KafkaNodePools too"
            ));
        }
    }
}

fn max_pool_name(root: &Field<'_>, pools: &[&Document], cluster: &str) -> usize {
    let nodes: i64 =
        pools.iter().filter_map(|pool| pool.root().at("spec.replicas").number(0..=MAX_REPLICAS)).sum();
    let listeners = root.at("spec.kafka.listeners").value.as_array().into_iter().flatten();
    let name_lengths = listeners
        .filter(|listener| json::text(listener, "/type") != "internal")
        .map(|listener| json::text(listener, "/name").len());
    // A reserved listener name grows by one character.
    names::max_pool_name_len(cluster, (nodes - 1).max(0), name_lengths.max().unwrap_or(0) + 1)
}

fn node_pool(document: &Document, kafka: &Field<'_>, cluster: &mut Cluster) {
    let root = document.root();
    let (name, metadata) = convert_metadata(document);
    for part in ["labels", "annotations"] {
        for key in metadata.get(part).and_then(Value::as_object).into_iter().flat_map(serde_json::Map::keys) {
            root.at("metadata").at(part).key(key).report_dropped("a pool is part of the KafkaCluster");
        }
    }

    let spec = root.at("spec");
    let roles = spec.at("roles").required().items();
    let mut roles: Vec<_> =
        roles.into_iter().filter_map(|role| role.required().one_of(&["broker", "controller"])).collect();
    roles.sort_unstable();
    roles.dedup();

    spec.at("jvmOptions").report_dropped(pods::JVM_MESSAGE);
    let name = names::pool(&root.at("metadata.name"), &name, cluster.max_pool_name_len);
    add(cluster, name, roles, &spec, kafka);
}

/// Each part of a pool's template replaces that part of `defaults` as a whole.
fn add(
    cluster: &mut Cluster,
    name: String,
    roles: Vec<&'static str>,
    source: &Field<'_>,
    defaults: &Field<'_>,
) {
    let inherited = |path| if source.at(path).exists() { source.at(path) } else { defaults.at(path) };
    let pod = inherited("template.pod");
    let container = inherited("template.kafkaContainer");

    let mut spec = json!({"storage": storage(&source.at("storage").required())});
    if spec.pointer("/storage/volumes").is_some() {
        put(
            &mut spec,
            "storage.metadata",
            pods::metadata(&inherited("template.persistentVolumeClaim").at("metadata")),
        );
    }

    put(&mut spec, "resources", pods::resources(&inherited("resources")));
    put(&mut spec, "pods.metadata", pods::metadata(&pod.at("metadata")));
    put(&mut spec, "pods.imagePullSecrets", pods::pull_secrets(&pod.at("imagePullSecrets")));
    let relabel = |key: &str, value: &str| relabel(defaults.document, cluster, &pod, key, value);
    put(&mut spec, "pods.affinity", pods::affinity(&pod.at("affinity"), &cluster.name, &relabel));
    pods::pod_spec(&pod, &mut spec);
    pods::security_contexts(&pod.at("securityContext"), &container.at("securityContext"), &mut spec);

    pod.at("volumes").report_dropped(pods::POD_EXTRAS_MESSAGE);
    container.at("volumeMounts").report_dropped(pods::POD_EXTRAS_MESSAGE);
    source.at("template.initContainer").report_dropped("the operator manages its own");
    for variable in container.at("env").items() {
        pods::report_env_var(&variable, json::text(variable.value, "/name"));
    }

    let template = inherited("template.perPodService");
    if template.is_set() {
        template.report_changed("applies only to listeners of type cluster-ip, nodeport and loadbalancer");
    }
    let service = pods::metadata(&template.at("metadata"));
    let source_ids = source_ids(source, cluster);
    cluster.add_pool(&source.at("replicas"), Pool { name, roles, source_ids, service, spec });
}

fn relabel(
    kafka: &Document,
    cluster: &Cluster,
    pod: &Field<'_>,
    key: &str,
    value: &str,
) -> Option<(&'static str, String)> {
    let whole_cluster = Some((CLUSTER, cluster.name.clone()));
    let pool = |name: &str| Some((POOL, names::pool(pod, name, cluster.max_pool_name_len)));
    let has_zookeeper = kafka.value.pointer("/spec/zookeeper").is_some()
        && kafka.value.pointer("/spec/kafka/replicas").is_some();
    match (key, value.strip_prefix(kafka.name())) {
        ("strimzi.io/name", Some("-kafka")) if has_zookeeper => pool("kafka"),
        ("strimzi.io/name", Some("-zookeeper")) => pool("controllers"),
        ("strimzi.io/name", Some("-kafka"))
        | ("strimzi.io/cluster" | "app.kubernetes.io/instance", Some("")) => whole_cluster,
        ("strimzi.io/pool-name", _) => pool(value),
        ("strimzi.io/kind", _) if value == "Kafka" => whole_cluster,
        ("strimzi.io/component-type" | "app.kubernetes.io/name", _) => match value {
            "kafka" if has_zookeeper => pool("kafka"),
            "kafka" => whole_cluster,
            "zookeeper" => pool("controllers"),
            _ => None,
        },
        _ => None,
    }
}

/// The pool's Strimzi node IDs: first from `status.nodeIds`, then from the `next-node-ids` annotation, then
/// the lowest unused IDs.
fn source_ids(source: &Field<'_>, cluster: &Cluster) -> Vec<i64> {
    let root = source.document.root();
    let replicas = source.at("replicas").required().number(0..=MAX_REPLICAS).unwrap_or(1);
    let exported = root.at("status.nodeIds").items();
    let annotation = root.at("metadata.annotations").key("strimzi.io/next-node-ids");
    let ranges = scalar(annotation.value).unwrap_or_default();
    let requested = ranges.split(['[', ']', ',']).filter_map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.trim().parse::<i64>().ok()?..=last.trim().parse().ok()?)
    });

    let mut used_ids: BTreeSet<_> = cluster.pools.iter().flat_map(|pool| &pool.source_ids).copied().collect();
    let candidates = exported.iter().filter_map(|id| id.value.as_i64()).chain(requested.flatten()).chain(0..);
    candidates.filter(|id| used_ids.insert(*id)).take(usize::try_from(replicas).unwrap_or(0)).collect()
}

fn storage(source: &Field<'_>) -> Value {
    let is_jbod = source.at("type").one_of(&["jbod", "persistent-claim", "ephemeral"]) == Some("jbod");
    let volumes = if is_jbod { source.at("volumes").required().items() } else { vec![source.clone()] };
    let id = |volume: &Field<'_>| volume.at("id").number(0..=99).unwrap_or(0);
    if volumes.len() > 8 || volumes.iter().map(id).collect::<BTreeSet<_>>().len() < volumes.len() {
        source.report_invalid("a node can have at most 8 volumes, each with its own id");
    }

    // The first volume stores the metadata log.
    let mut ordered: Vec<_> = volumes
        .into_iter()
        .map(|volume| ((volume.at("kraftMetadata").one_of(&["shared"]).is_none(), id(&volume)), volume))
        .collect();
    ordered.sort_by_key(|entry| entry.0);

    let is_ephemeral = |volume: &Field<'_>| {
        volume.at("type").required().one_of(&["persistent-claim", "ephemeral"]) == Some("ephemeral")
    };
    let (ephemeral, pvcs): (Vec<_>, Vec<_>) =
        ordered.into_iter().map(|entry| entry.1).partition(is_ephemeral);
    if let ([only], []) = (ephemeral.as_slice(), pvcs.as_slice()) {
        let mut storage = json!({"type": "ephemeral"});
        put(&mut storage, "size", only.at("sizeLimit").quantity());
        return storage;
    }

    for volume in &ephemeral {
        volume.report_dropped("a pool has either PVCs or one ephemeral volume");
    }
    if pvcs.is_empty() {
        return json!({"type": "ephemeral"});
    }

    let delete_claim_count = pvcs.iter().filter(|claim| claim.at("deleteClaim").is_true()).count();
    if (1..pvcs.len()).contains(&delete_claim_count) {
        source.report_changed("deleteClaim differs between the volumes, so all PVCs are retained");
    }
    let volumes = pvcs.iter().map(|claim| {
        let mut volume = json!({"id": id(claim), "size": claim.at("size").required().quantity()});
        put(&mut volume, "class", claim.at("class").text());
        volume
    });
    let policy = if delete_claim_count == pvcs.len() { "Delete" } else { "Retain" };
    json!({"deletionPolicy": policy, "volumes": volumes.collect::<Value>()})
}
