//! Converts the chart's StatefulSets into pools.

use ottla_api::names::{CLUSTER, POOL};
use serde_json::{Value, json};

use super::layout::Chart;
use crate::cluster::{Cluster, MAX_REPLICAS, Pool, ZOOKEEPER_MESSAGE};
use crate::field::Field;
use crate::output::put;
use crate::pods;

/// Name, CPU and memory requests, CPU and memory limits.
const PRESETS: [[&str; 5]; 7] = [
    ["nano", "100m", "128Mi", "150m", "192Mi"],
    ["micro", "250m", "256Mi", "375m", "384Mi"],
    ["small", "500m", "512Mi", "750m", "768Mi"],
    ["medium", "500m", "1Gi", "750m", "1536Mi"],
    ["large", "1", "2Gi", "1500m", "3Gi"],
    ["xlarge", "1", "3Gi", "3", "6Gi"],
    ["2xlarge", "1", "3Gi", "6", "12Gi"],
];

/// A StatefulSet of the chart, with the defaults of its size and first node ID.
struct NodeGroup<'a> {
    source: Field<'a>,
    name: &'static str,
    roles: Vec<&'static str>,
    replicas: i64,
    first_id: i64,
}

/// Returns the values of each pool of Kafka nodes, in the order of the pools.
pub fn convert<'a>(chart: &Chart<'a>, cluster: &mut Cluster) -> Vec<Field<'a>> {
    let sources = groups(chart).into_iter().filter_map(|group| add(chart, group, cluster)).collect();

    let zookeeper = chart.at("zookeeper");
    if chart.uses_zookeeper() {
        zookeeper.report_changed(ZOOKEEPER_MESSAGE);
    }
    if chart.uses_zookeeper() && !cluster.has_role("controller") {
        let replicas = zookeeper.at("replicaCount").number(0..=MAX_REPLICAS).unwrap_or(1).max(1);
        let first = cluster.node_count();
        let spec = json!({"storage": storage(chart, &zookeeper)});
        let name = "controller".to_owned();
        let source_ids = (first..first + replicas).collect();
        cluster.add_pool(
            &zookeeper,
            Pool { name, roles: vec!["controller"], source_ids, service: Value::Null, spec },
        );
        zookeeper.report_dropped("only the number of nodes and their storage carry over to the controllers");
    } else {
        zookeeper.report_dropped("Ottla does not use ZooKeeper");
    }
    chart.values.report_all_dropped(
        &["externalZookeeper", "zookeeperChrootPath", "tls.zookeeper", "sasl.zookeeper", "auth.zookeeper"],
        "Ottla does not use ZooKeeper",
    );

    for role in ["broker", "controller"] {
        if !cluster.has_role(role) {
            chart
                .versioned(&format!("{role}.replicaCount"), &["replicaCount"])
                .report_invalid(&format!("no node has the {role} role: set it to at least 1"));
        }
    }
    sources
}

fn groups<'a>(chart: &Chart<'a>) -> Vec<NodeGroup<'a>> {
    let combined = vec!["broker", "controller"];
    if chart.is_legacy {
        let roles = if chart.uses_zookeeper() { vec!["broker"] } else { combined };
        return vec![NodeGroup {
            source: chart.values.clone(),
            name: "kafka",
            roles,
            replicas: 1,
            first_id: 0,
        }];
    }

    let roles = if chart.at("controller.controllerOnly").is_true() { vec!["controller"] } else { combined };
    vec![
        NodeGroup { source: chart.at("controller"), name: "controller", roles, replicas: 3, first_id: 0 },
        NodeGroup {
            source: chart.at("broker"),
            name: "broker",
            roles: vec!["broker"],
            replicas: 0,
            first_id: 100,
        },
    ]
}

fn add<'a>(chart: &Chart<'a>, group: NodeGroup<'a>, cluster: &mut Cluster) -> Option<Field<'a>> {
    let NodeGroup { source, name, roles, replicas, first_id } = group;
    let replicas = source.at("replicaCount").number(0..=MAX_REPLICAS).unwrap_or(replicas);
    if replicas == 0 {
        source.report_dropped("has no nodes");
        return None;
    }

    let first_id =
        source.at("minId").or(source.at("minBrokerId")).number(0..=i32::MAX.into()).unwrap_or(first_id);

    let mut spec = json!({"storage": storage(chart, &source)});
    put(&mut spec, "resources", resources(chart, &source));
    put(&mut spec, "pods.metadata.labels", pods::labels(&chart.at("commonLabels")));
    put(&mut spec, "pods.metadata.labels", pods::labels(&source.at("podLabels")));
    put(&mut spec, "pods.metadata.annotations", pods::labels(&source.at("podAnnotations")));
    put(&mut spec, "pods.affinity", affinity(&source, &cluster.name, name));
    put(&mut spec, "pods.imagePullSecrets", pods::pull_secrets(&chart.global("imagePullSecrets")));
    if chart.at("serviceAccount.create").flag() == Some(false) {
        put(&mut spec, "pods.serviceAccountName", chart.at("serviceAccount.name").text());
    } else {
        chart.at("serviceAccount").report_dropped("pods use the default ServiceAccount, without its token");
    }

    pods::pod_spec(&source, &mut spec);
    pods::security_contexts(
        &source.at("podSecurityContext"),
        &source.at("containerSecurityContext"),
        &mut spec,
    );
    super::report_container(&source);

    let source_ids = (first_id..first_id + replicas).collect();
    cluster.add_pool(
        &source.at("minId"),
        Pool { name: name.to_owned(), roles, source_ids, service: Value::Null, spec },
    );
    Some(source)
}

fn storage(chart: &Chart<'_>, source: &Field<'_>) -> Value {
    let persistence = source.at("persistence");
    let policy = source.at("persistentVolumeClaimRetentionPolicy");
    if persistence.at("enabled").flag() == Some(false) {
        policy.report_dropped("the pool has no PVCs");
        return json!({"type": "ephemeral"});
    }

    persistence.at("existingClaim").report_unsupported(
        "the cluster would start on new, empty PVCs. To keep the data, see docs/operations/adopt.md",
    );

    let mut volume = json!({"id": 0, "size": persistence.at("size").quantity().as_deref().unwrap_or("8Gi")});
    let class = chart
        .global("storageClass")
        .or(persistence.at("storageClass"))
        .or(chart.global("defaultStorageClass"));
    match class.text().as_deref() {
        Some("-") => {
            class.report_dropped(
                "PVCs without a class are not supported, so the default StorageClass applies",
            );
        }
        name => put(&mut volume, "class", name),
    }

    let is_enabled = policy.at("enabled").is_true();
    let [scaled, deleted] = ["whenScaled", "whenDeleted"]
        .map(|key| policy.at(key).one_of(&["Retain", "Delete"]) == Some("Delete") && is_enabled);
    if scaled != deleted {
        policy.report_changed("one policy covers both scaling and deletion, so PVCs are always retained");
    }

    let mut storage =
        json!({"deletionPolicy": if scaled && deleted { "Delete" } else { "Retain" }, "volumes": [volume]});
    put(&mut storage, "metadata", pods::metadata(&persistence));
    storage
}

fn resources(chart: &Chart<'_>, source: &Field<'_>) -> Value {
    let explicit = pods::resources(&source.at("resources"));
    let field = source.at("resourcesPreset");
    if !explicit.is_null() || chart.is_legacy {
        return explicit;
    }

    let names: Vec<_> = PRESETS.iter().map(|[name, ..]| *name).chain(["none"]).collect();
    let preset_name = field.one_of(&names);
    let Some([_, cpu, memory, cpu_limit, memory_limit]) =
        PRESETS.iter().find(|[name, ..]| Some(*name) == preset_name)
    else {
        field.report_changed(
            "without a preset or resources, the operator's default requests apply. See \
             docs/operations/sizing.md",
        );
        return Value::Null;
    };

    field.report_changed("became requests and limits for CPU and memory");
    json!({"requests": {"cpu": cpu, "memory": memory}, "limits": {"cpu": cpu_limit, "memory": memory_limit}})
}

fn affinity(source: &Field<'_>, cluster: &str, pool: &str) -> Value {
    if !source.at("affinity").is_set() {
        return affinity_presets(source, cluster, pool);
    }
    pods::affinity(&source.at("affinity"), cluster, &|key, value| match (
        key.strip_prefix("app.kubernetes.io/")?,
        value,
    ) {
        ("name" | "part-of" | "component", "kafka") => Some((CLUSTER, cluster.to_owned())),
        ("instance", release) if release.contains("kafka") => Some((CLUSTER, cluster.to_owned())),
        ("component", "controller-eligible") => Some((POOL, "controller".to_owned())),
        ("component", "broker") => Some((POOL, "broker".to_owned())),
        _ => None,
    })
}

fn affinity_presets(source: &Field<'_>, cluster: &str, pool: &str) -> Value {
    let rule =
        |strength: Field<'_>, required: Value, preferred: Value| match strength.one_of(&["soft", "hard"])? {
            "hard" => Some(json!({"requiredDuringSchedulingIgnoredDuringExecution": required})),
            _ => Some(json!({"preferredDuringSchedulingIgnoredDuringExecution": [preferred]})),
        };

    let mut affinity = Value::Null;
    for kind in ["podAffinity", "podAntiAffinity"] {
        let preset = source.at(&format!("{kind}Preset"));
        if preset.is_set() {
            let term = json!({
                "topologyKey": source.at("topologyKey").text().as_deref().unwrap_or("kubernetes.io/hostname"),
                "labelSelector": {"matchLabels": {CLUSTER: cluster, POOL: pool}},
            });
            put(
                &mut affinity,
                kind,
                rule(preset, json!([term]), json!({"weight": 1, "podAffinityTerm": term})),
            );
        }
    }

    let preset = source.at("nodeAffinityPreset");
    if preset.at("type").is_set() {
        let key = preset.at("key").required().text();
        let values = preset.at("values").required().texts();
        let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]});
        put(
            &mut affinity,
            "nodeAffinity",
            rule(
                preset.at("type"),
                json!({"nodeSelectorTerms": [term]}),
                json!({"weight": 1, "preference": term}),
            ),
        );
    }

    affinity
}
