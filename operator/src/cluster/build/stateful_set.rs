//! Builds one StatefulSet per node, with one replica and the `OnDelete` strategy, so that the operator
//! controls when each pod gets a new template.

use super::{environment, names, requests, security};
use crate::{
    cluster::{
        observe::rollout_restart,
        spec::{Node, ValidatedCluster, object_store::StorePurpose},
    },
    context::PodIds,
    digest::digest,
};
use k8s_openapi::{
    DeepMerge,
    api::{
        apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy},
        core::v1::{
            Affinity, Capabilities, ConfigMapVolumeSource, Container, ContainerPort, HTTPGetAction,
            Lifecycle, LifecycleHandler, PersistentVolumeClaimVolumeSource, PodAffinityTerm, PodAntiAffinity,
            PodSchedulingGate, PodSecurityContext, PodSpec, PodTemplateSpec, Probe, SeccompProfile,
            SecretVolumeSource, SecurityContext, SleepAction, TopologySpreadConstraint, Volume, VolumeMount,
            WeightedPodAffinityTerm,
        },
    },
    apimachinery::pkg::{
        apis::meta::v1::{LabelSelector, ObjectMeta},
        util::intstr::IntOrString,
    },
};
use kube::ResourceExt;
use ottla_api::object_store::mounts;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Long enough for a graceful shutdown that hands over leadership and flushes the logs.
pub(super) const TERMINATION_GRACE_SECONDS: i64 = 120;

/// How long a terminating pod keeps serving. kube-proxy syncs endpoint changes once per second.
pub const PRE_STOP_SECONDS: i64 = 2;

/// Builds a node's StatefulSet. `deployed` is its existing one.
pub fn build(
    cluster: &ValidatedCluster,
    node: &Node,
    properties: &str,
    ids: PodIds,
    deployed: Option<&StatefulSet>,
) -> StatefulSet {
    let mut template = template(cluster, node, ids);
    let stores =
        cluster.store.iter().map(|store| (StorePurpose::Tiering, store)).chain(cluster.backup.stores());
    for (purpose, store) in stores.filter(|_| node.is_broker()) {
        mounts::apply(&mut template, purpose, store, secret_mode(ids));
    }

    super::pod_details::apply(&mut template, cluster, node);
    if let Some(overrides) = node.overrides.clone() {
        replace_spread(&mut template, &overrides);
        template.merge_from(overrides);
    }
    requests::fill_defaults(&mut template);

    if let Some(spec) = template.spec.as_mut().filter(|_| cluster.has_ephemeral_quorum()) {
        let gate = PodSchedulingGate { name: names::FORMAT_GATE.to_owned() };
        spec.scheduling_gates.get_or_insert_default().push(gate);
    }
    if let Some(restart) = &node.restart {
        annotate(&mut template.metadata, names::RESTART, restart);
    }

    let properties = &without_transaction_defaults(cluster, node, properties);
    let content = pod_digest(&template, node.unknown_fields.as_ref(), &lines_requiring_restart(properties));
    let digest = deployed.and_then(|set| reusable_digest(set, &content)).unwrap_or(&content).clone();
    annotate(&mut template.metadata, names::TEMPLATE_DIGEST, &digest);
    if let Some(ids) = unformatted_directories(node) {
        annotate(&mut template.metadata, names::DIRECTORIES_TO_FORMAT, &ids);
    }
    if let Some(key) = cluster.rack.filter(|_| node.is_broker()) {
        environment::add_rack_file(&mut template, key);
    }

    // This is not worth a restart, so the digests do not cover it. A running pod's successor gets it.
    let annotations = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
    annotations
        .entry(names::DEFAULT_CONTAINER.to_owned())
        .or_insert_with(|| names::BROKER_CONTAINER.to_owned());

    let mut metadata = super::node_metadata(cluster, node);
    let ignored_restart = deployed.map_or("", rollout_restart::ignored_value).to_owned();
    metadata.annotations.get_or_insert_default().insert(names::IGNORED_RESTART.to_owned(), ignored_restart);
    let digests = [
        (names::TEMPLATE_DIGEST, &digest),
        (names::CONTENT_DIGEST, &content),
        (names::SPEC_DIGEST, &node.spec_digest),
    ];
    for (key, value) in digests {
        metadata.annotations.get_or_insert_default().insert(key.to_owned(), value.clone());
    }

    StatefulSet {
        metadata,
        spec: Some(StatefulSetSpec {
            replicas: Some(1),
            service_name: Some(node.name.clone()),
            selector: LabelSelector { match_labels: Some(selector(cluster, node)), match_expressions: None },
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".to_owned()),
                rolling_update: None,
            }),
            revision_history_limit: Some(2),
            template,
            ..StatefulSetSpec::default()
        }),
        status: None,
    }
}

fn annotate(metadata: &mut Option<ObjectMeta>, key: &str, value: &str) {
    let annotations = metadata.get_or_insert_default().annotations.get_or_insert_default();
    annotations.insert(key.to_owned(), value.to_owned());
}

/// The template digest of `set` and its pod, if the newly rendered `content` is equivalent. The two differ in
/// a StatefulSet whose template digest also covered the controller addresses when it was stored.
fn reusable_digest<'a>(set: &'a StatefulSet, content: &str) -> Option<&'a String> {
    let is_same = set.annotations().get(names::CONTENT_DIGEST)? == content;
    set.annotations().get(names::TEMPLATE_DIGEST).filter(|_| is_same)
}

/// The stored digests do not cover these defaults, so including them would restart every node.
fn without_transaction_defaults(cluster: &ValidatedCluster, node: &Node, properties: &str) -> String {
    let defaults = super::properties::transaction_defaults(cluster, node);
    let lines = properties.lines().filter(|line| defaults.iter().all(|default| default != line));
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// The properties whose change requires a restart. A running node learns the controllers from the quorum, and
/// reloads its security settings from its Secret.
fn lines_requiring_restart(properties: &str) -> String {
    let lines = properties
        .lines()
        .filter(|line| !line.starts_with(super::CONTROLLERS) && !security::FAIL_CLOSED_LINES.contains(line));
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// Digest of everything that defines a running pod. The format container is excluded, because it runs once
/// and has no later effect. So is the variable with the listeners, which are in `properties` too.
pub(super) fn pod_digest(
    template: &PodTemplateSpec,
    unknown_fields: Option<&Value>,
    properties: &str,
) -> String {
    let mut template = template.clone();
    if let Some(spec) = &mut template.spec {
        spec.init_containers = spec
            .init_containers
            .take()
            .map(|list| list.into_iter().filter(|c| c.name != names::FORMAT_CONTAINER).collect::<Vec<_>>())
            .filter(|list| !list.is_empty());
    }
    environment::remove_listeners_variable(&mut template);

    match unknown_fields {
        None => digest(&json!([template, properties])),
        Some(unknown_fields) => digest(&json!([template, properties, unknown_fields])),
    }
}

fn selector(cluster: &ValidatedCluster, node: &Node) -> BTreeMap<String, String> {
    BTreeMap::from([
        (names::CLUSTER.to_owned(), cluster.name.clone()),
        (names::NODE.to_owned(), node.id.to_string()),
    ])
}

fn template(cluster: &ValidatedCluster, node: &Node, ids: PodIds) -> PodTemplateSpec {
    let mut labels = names::node_labels(&cluster.name, &node.pool, node.id);
    labels.insert(names::IN_SERVICE.to_owned(), "true".to_owned());
    if node.is_broker() {
        labels.insert(names::BROKER.to_owned(), "true".to_owned());
    }
    if node.is_controller() {
        labels.insert(names::CONTROLLER.to_owned(), "true".to_owned());
    }
    if node.ephemeral.is_some() {
        labels.insert(names::EPHEMERAL.to_owned(), "true".to_owned());
    }

    PodTemplateSpec {
        metadata: Some(ObjectMeta { labels: Some(labels), ..ObjectMeta::default() }),
        spec: Some(PodSpec {
            init_containers: format_container(cluster, node).map(|c| vec![c]),
            containers: vec![broker_container(cluster, node)],
            volumes: Some(volumes(node, ids)),
            security_context: Some(pod_security(ids)),
            termination_grace_period_seconds: Some(TERMINATION_GRACE_SECONDS),
            automount_service_account_token: Some(false),
            // A Service named `kafka` would put `KAFKA_PORT` into the environment, which the broker reads as
            // configuration.
            enable_service_links: Some(false),
            affinity: Some(zone_anti_affinity(cluster, node)),
            topology_spread_constraints: Some(host_spread(cluster, node)),
            ..PodSpec::default()
        }),
    }
}

/// Spreads pods across Kubernetes nodes. The constraint is soft, so that there may be fewer Kubernetes nodes
/// than Kafka nodes.
fn host_spread(cluster: &ValidatedCluster, node: &Node) -> Vec<TopologySpreadConstraint> {
    vec![TopologySpreadConstraint {
        max_skew: 1,
        topology_key: "kubernetes.io/hostname".to_owned(),
        when_unsatisfiable: "ScheduleAnyway".to_owned(),
        label_selector: Some(same_role_selector(cluster, node)),
        ..TopologySpreadConstraint::default()
    }]
}

/// Spreads pods across zones. This is not a second spread constraint, because the scheduler ignores
/// Kubernetes nodes that lack the topology label of any constraint. Without zone labels, pods would not be
/// spread at all.
fn zone_anti_affinity(cluster: &ValidatedCluster, node: &Node) -> Affinity {
    let term = PodAffinityTerm {
        topology_key: "topology.kubernetes.io/zone".to_owned(),
        label_selector: Some(same_role_selector(cluster, node)),
        ..PodAffinityTerm::default()
    };
    let preferred = vec![WeightedPodAffinityTerm { weight: 100, pod_affinity_term: term }];
    let pod_anti_affinity = Some(PodAntiAffinity {
        preferred_during_scheduling_ignored_during_execution: Some(preferred),
        ..PodAntiAffinity::default()
    });
    Affinity { pod_anti_affinity, ..Affinity::default() }
}

/// Selects the pods to spread against: brokers for a broker, and controllers for a dedicated controller.
pub(super) fn same_role_selector(cluster: &ValidatedCluster, node: &Node) -> LabelSelector {
    let role = if node.is_broker() { names::BROKER } else { names::CONTROLLER };
    let labels = BTreeMap::from([
        (names::CLUSTER.to_owned(), cluster.name.clone()),
        (role.to_owned(), "true".to_owned()),
    ]);
    LabelSelector { match_labels: Some(labels), match_expressions: None }
}

/// The user's spread constraints and affinity replace the defaults instead of merging with them. An empty
/// list or object disables the default.
fn replace_spread(template: &mut PodTemplateSpec, overrides: &PodTemplateSpec) {
    let (Some(spec), Some(custom)) = (template.spec.as_mut(), overrides.spec.as_ref()) else { return };
    if custom.topology_spread_constraints.is_some() {
        spec.topology_spread_constraints = None;
    }
    if custom.affinity.is_some() {
        spec.affinity = None;
    }
}

/// The comma-separated IDs of the directories that are not formatted yet.
fn unformatted_directories(node: &Node) -> Option<String> {
    let ids = node.volumes.iter().filter(|v| !v.directory.formatted).map(|v| v.directory.id.to_string());
    Some(ids.collect::<Vec<_>>().join(",")).filter(|ids| !ids.is_empty())
}

/// The quorum option of the format container. It lists all initial voters with their operator-assigned
/// directory IDs only if this node is one of them and its metadata log is not formatted yet.
pub fn initial_controllers_option(cluster: &ValidatedCluster, node: &Node) -> String {
    let bootstraps_quorum =
        node.is_initial_voter && node.volumes.first().is_some_and(|v| !v.directory.formatted);
    if bootstraps_quorum {
        format!("--initial-controllers={}", cluster.initial_voters)
    } else {
        "--no-initial-controllers".to_owned()
    }
}

/// The init container that formats new volumes, if the node needs one.
pub(super) fn format_container(cluster: &ValidatedCluster, node: &Node) -> Option<Container> {
    if node.ephemeral.is_none() {
        unformatted_directories(node)?;
    }

    let (cluster_id, env) = if cluster.has_ephemeral_quorum() {
        (
            format!("$({})", names::CLUSTER_ID_ENV),
            vec![
                environment::cluster_id(cluster),
                environment::from_annotation(names::INITIAL_CONTROLLERS_ENV, names::FORMAT_OPTION),
            ],
        )
    } else {
        (
            cluster.cluster_id.to_string(),
            vec![environment::from_config_map(
                node,
                names::INITIAL_CONTROLLERS_ENV,
                names::INITIAL_CONTROLLERS_ENV,
            )],
        )
    };

    let args = [
        "format",
        "--cluster-id",
        &cluster_id,
        "--config",
        &config_path(),
        "--ignore-formatted",
        &format!("$({})", names::INITIAL_CONTROLLERS_ENV),
    ];
    let mut args = args.map(str::to_owned).to_vec();
    if cluster.has_ephemeral_brokers() {
        args.push(format!("--feature={}=0", ottla_quorum::features::ELIGIBLE_LEADER_REPLICAS));
    }

    Some(Container {
        name: names::FORMAT_CONTAINER.to_owned(),
        image: Some(cluster.image.clone()),
        args: Some(args),
        env: Some(env),
        volume_mounts: Some(mounts(node)),
        security_context: Some(container_security()),
        resources: requests::from_spec(node),
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        ..Container::default()
    })
}

fn broker_container(cluster: &ValidatedCluster, node: &Node) -> Container {
    Container {
        name: names::BROKER_CONTAINER.to_owned(),
        image: Some(cluster.image.clone()),
        args: Some(vec![config_path()]),
        // Lets `kubectl exec POD -- bin/kafka-topics.sh` work as in Kafka tutorials.
        working_dir: Some("/opt/kafka".to_owned()),
        env: Some(environment::of_broker(cluster, node)),
        ports: Some(container_ports(cluster, node)),
        liveness_probe: Some(probe("/livez", 10, 6)),
        readiness_probe: Some(probe("/readyz", 1, 5)),
        volume_mounts: Some(mounts(node).into_iter().chain([admin_mount()]).collect()),
        security_context: Some(container_security()),
        resources: requests::from_spec(node),
        lifecycle: Some(Lifecycle { pre_stop: Some(pre_stop_sleep()), ..Lifecycle::default() }),
        // If the broker fails to start, the last lines of its log become the condition's message.
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        ..Container::default()
    }
}

/// Keeps the broker serving until Services no longer route to it.
fn pre_stop_sleep() -> LifecycleHandler {
    LifecycleHandler { sleep: Some(SleepAction { seconds: PRE_STOP_SECONDS }), ..LifecycleHandler::default() }
}

fn config_path() -> String {
    format!("{}/{}", names::CONFIG_DIRECTORY, names::CONFIG_FILE)
}

fn container_ports(cluster: &ValidatedCluster, node: &Node) -> Vec<ContainerPort> {
    let listeners = cluster.listeners.iter().map(|l| (l.name.as_str(), l.port));
    let broker = listeners.chain([("replication", names::REPLICATION_PORT)]).filter(|_| node.is_broker());
    let controller = node.is_controller().then_some(("controller", names::CONTROLLER_PORT));

    broker
        .chain(controller)
        .chain([("http", names::HTTP_PORT), (names::ADMIN, names::ADMIN_PORT)])
        .map(|(name, port)| ContainerPort {
            name: Some(names::container_port(name)),
            container_port: port,
            protocol: Some("TCP".to_owned()),
            ..ContainerPort::default()
        })
        .collect()
}

fn probe(path: &str, period: i32, failures: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::Int(names::HTTP_PORT),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period),
        timeout_seconds: Some(2),
        failure_threshold: Some(failures),
        ..Probe::default()
    }
}

fn mounts(node: &Node) -> Vec<VolumeMount> {
    let data = node.volumes.iter().map(|volume| VolumeMount {
        name: format!("data-{}", volume.id),
        mount_path: if volume.sub_path.is_some() {
            names::log_directory(volume.id)
        } else {
            names::mount_path(volume.id)
        },
        sub_path: volume.sub_path.clone(),
        ..VolumeMount::default()
    });
    let config = VolumeMount {
        name: "config".to_owned(),
        mount_path: names::CONFIG_DIRECTORY.to_owned(),
        read_only: Some(true),
        ..VolumeMount::default()
    };

    data.chain([config]).collect()
}

/// Mounted as a directory, because Kubernetes does not update Secret files that are mounted with `subPath`.
fn admin_mount() -> VolumeMount {
    VolumeMount {
        name: names::ADMIN.to_owned(),
        mount_path: names::ADMIN_DIRECTORY.to_owned(),
        read_only: Some(true),
        ..VolumeMount::default()
    }
}

fn volumes(node: &Node, ids: PodIds) -> Vec<Volume> {
    let data = node.volumes.iter().map(|volume| Volume {
        name: format!("data-{}", volume.id),
        empty_dir: node.ephemeral.clone(),
        persistent_volume_claim: node.ephemeral.is_none().then(|| PersistentVolumeClaimVolumeSource {
            claim_name: volume.pvc_name.clone(),
            read_only: None,
        }),
        ..Volume::default()
    });
    let config = Volume {
        name: "config".to_owned(),
        config_map: Some(ConfigMapVolumeSource {
            name: node.name.clone(),
            ..ConfigMapVolumeSource::default()
        }),
        ..Volume::default()
    };
    let admin = Volume {
        name: names::ADMIN.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(names::node_secret(&node.name)),
            default_mode: Some(secret_mode(ids)),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    };

    data.chain([config, admin]).collect()
}

/// The process reads Secrets through the pod's fsGroup. A platform that assigns the IDs may set none.
pub(super) fn secret_mode(ids: PodIds) -> i32 {
    if ids == PodIds::Image { 0o440 } else { 0o444 }
}

/// A platform that assigns user and group IDs per namespace fills in missing IDs and rejects any others.
/// Elsewhere the IDs must be set, or volumes would be owned by root.
fn pod_security(ids: PodIds) -> PodSecurityContext {
    let id = (ids == PodIds::Image).then_some(names::USER);
    PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: id,
        run_as_group: id,
        fs_group: id,
        // Changing the ownership of a full volume at each start would take minutes.
        fs_group_change_policy: Some("OnRootMismatch".to_owned()),
        seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".to_owned(), localhost_profile: None }),
        ..PodSecurityContext::default()
    }
}

fn container_security() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        read_only_root_filesystem: Some(true),
        capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), add: None }),
        ..SecurityContext::default()
    }
}
