//! Resolves a spec and the observed objects into a [`ValidatedCluster`]. Errors name the invalid field.

use super::{
    Invalid, Node, NodeVolume, ValidatedCluster, configuration, enforcement, ephemeral,
    identity::{self, ClusterIdentity, Directory},
    mistakes, overrides, pods, protections, quantity, reassignment, request, security, warnings,
    withdrawn::is_withdrawn,
};
use crate::{cluster::observe::Observed, fault_injection::Bug};
use k8s_openapi::{api::core::v1::PersistentVolumeClaim, apimachinery::pkg::api::resource::Quantity};
use kube::{Resource, ResourceExt};
use ottla_api::{
    ConfigMapping, KafkaCluster,
    cluster::{AdoptedNode, Listener, NodePool, ReplicationDefaults, Volume},
    ids::Uuid,
    names,
    pods::Resources,
    properties::{AUTHORIZER_CLASS, owned_hint},
};
use ottla_config::keys::{self, Visibility};
use std::collections::{BTreeMap, BTreeSet};

/// Validates `cluster` against the observed objects. `new_uuid` generates each cluster or directory ID that
/// is not assigned yet.
///
/// # Errors
/// The first problem found.
pub fn validate(
    cluster: &KafkaCluster,
    observed: &Observed,
    default_image: &str,
    new_uuid: impl FnMut() -> Uuid,
) -> Result<ValidatedCluster, Invalid> {
    let mut pvcs = observed.pvcs.clone();
    pvcs.retain(|claim| !is_withdrawn(claim, cluster, observed));

    let terminating = || pvcs.iter().filter(|c| c.metadata.deletion_timestamp.is_some());
    let is_owned = |c: &&PersistentVolumeClaim| {
        c.owner_references().iter().any(|o| Some(&o.uid) == cluster.meta().uid.as_ref())
    };
    if let Some(claim) = terminating().find(|c| !is_owned(c)) {
        return Err(Invalid::ClaimTerminating(claim.name_any()));
    }

    let config = render_config("spec.config", &cluster.spec.config)?;
    check_listeners(&cluster.spec.listeners)?;
    check_requests(cluster)?;
    ephemeral::check(cluster, observed)?;

    let mut identity = identity::assign(cluster, &pvcs, &ephemeral::known_sets(observed), new_uuid)?;
    // Terminating PVCs of removed nodes matter only if those nodes are being added back.
    let is_desired = |c: &&PersistentVolumeClaim| {
        names::pool_and_id(*c).is_some_and(|(_, id)| identity.nodes.contains_key(&id))
    };
    if let Some(claim) = terminating().find(is_desired) {
        return Err(Invalid::ClaimTerminating(claim.name_any()));
    }
    identity.mark_formatted(&observed.pods);

    let nodes = resolve_nodes(cluster, &identity, observed)?;
    nodes.iter().try_for_each(|node| check_name_lengths(node, &cluster.spec.listeners))?;
    super::hosts::check(&cluster.spec.listeners, &nodes)?;
    super::adoption::check(cluster, &nodes, observed)?;
    let security_overrides = enforcement::check(&cluster.spec, &config, &nodes)?;

    let image = cluster.spec.image.clone();
    let image = image.unwrap_or_else(|| image_for_version(default_image, cluster.spec.version.as_deref()));
    let overrides_image = |node: &Node| node.container().is_some_and(|c| c.image.is_some());
    let version = cluster.spec.version.as_deref();
    let has_custom_image =
        version.is_some() || cluster.spec.image.is_some() || nodes.iter().any(overrides_image);
    let mistakes = mistakes::find(cluster, &nodes, observed);

    let mut validated = ValidatedCluster {
        name: cluster.name_any(),
        namespace: cluster.namespace().unwrap_or_default(),
        owner: cluster
            .controller_owner_ref(&())
            .ok_or_else(|| invalid_field("metadata.uid", "is missing"))?,
        mode: cluster.spec.mode,
        cluster_id: ephemeral::cluster_id(&nodes, observed).unwrap_or(identity.cluster_id),
        initial_voters: initial_voter_list(cluster, &identity),
        reassignment: reassignment::Reassignment::of(cluster)?,
        replication_defaults: replication_defaults(cluster, &nodes, &config, observed),
        adoption: cluster.spec.adoption.clone(),
        readded_brokers: Vec::new(),
        store: None,
        backup: super::backup::AppliedBackup::default(),
        store_problem: None,
        rollout: cluster.spec.rollout.clone(),
        approved_plans: approved_plans(cluster),
        likely_mistake: mistakes
            .iter()
            .find(|mistake| mistake.needs_approval)
            .map(|mistake| mistake.message.clone()),
        restart: requested_restart(cluster).cloned(),
        warnings: [
            mistakes.into_iter().map(|mistake| mistake.message).collect(),
            warnings::of(&nodes),
            Vec::from_iter(super::adoption::warning(cluster)),
            security::warnings(&cluster.spec, &security_overrides),
            configuration::warnings(cluster, &nodes),
            configuration::authorizer_warnings(cluster),
        ]
        .concat(),
        nodes,
        listeners: cluster.spec.listeners.iter().map(Listener::normalized).collect(),
        listener_changes: super::listener_changes::ListenerChanges::default(),
        config,
        loggers: cluster.spec.loggers.iter().map(|(k, v)| (k.clone(), v.as_str().to_owned())).collect(),
        network_policies: cluster.spec.network_policies,
        rack: cluster.spec.rack.as_ref().map(|r| r.topology_key),
        has_custom_image,
        security_overrides,
        authorization: cluster.spec.authorization.clone(),
        security: cluster.spec.security.clone().unwrap_or_default(),
        enforcement_modes: protections::desired_modes(cluster),
        image,
    };

    super::client_racks::apply(&mut validated, cluster.spec.rack.as_ref(), observed.kube_nodes.as_ref())?;
    Ok(validated)
}

/// Detects whether scaling has changed the replication defaults. A status from an earlier release has no
/// broker count, and counts as unchanged, so that an operator upgrade restarts no node.
fn replication_defaults(
    cluster: &KafkaCluster,
    nodes: &[Node],
    config: &BTreeMap<String, String>,
    observed: &Observed,
) -> ReplicationDefaults {
    let brokers: i32 = nodes.iter().filter(|node| node.is_broker()).take(3).map(|_| 1).sum();
    let before = cluster.status.as_ref().and_then(|status| status.replication_defaults);
    let before = before.filter(|_| !Bug::DefaultsIgnoreScaling.is_injected());

    // Restoring Kubernetes objects loses the status, but can bring back ConfigMaps for another broker count.
    let is_restored = cluster.status.as_ref().is_none_or(|status| status.nodes.is_empty());
    let files = observed.config_maps.iter().filter_map(|map| map.data.as_ref()?.get(names::CONFIG_FILE));
    let is_outdated = |(key, value): (&str, &str)| {
        ["default.replication.factor", "offsets.topic.replication.factor"].contains(&key)
            && !config.contains_key(key)
            && !nodes.iter().any(|node| node.config.contains_key(key))
            && value.parse() != Ok(brokers)
    };

    let pending = match before {
        Some(before) => before.pending || before.brokers != brokers,
        None => {
            is_restored
                && files
                    .flat_map(|file| file.lines())
                    .filter_map(|line| line.split_once('='))
                    .any(is_outdated)
        }
    };
    ReplicationDefaults { brokers, pending }
}

/// The image with its tag replaced by `version`, if one is set.
fn image_for_version(image: &str, version: Option<&str>) -> String {
    let Some(version) = version else { return image.to_owned() };
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    // A colon before the last slash belongs to the registry's port.
    let name = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name);
    format!("{name}:{version}")
}

fn initial_voter_list(cluster: &KafkaCluster, identity: &ClusterIdentity) -> String {
    let namespace = cluster.namespace().unwrap_or_default();
    let voters = identity.initial_voters.iter().map(|voter| {
        let name = names::node(&cluster.name_any(), &voter.pool, voter.id);
        format!("{}@{}:{}", voter.id, names::voter_address(&name, &namespace), voter.directory)
    });
    voters.collect::<Vec<_>>().join(",")
}

fn invalid_field(field: impl Into<String>, reason: impl Into<String>) -> Invalid {
    Invalid::Spec { field: field.into(), reason: reason.into() }
}

/// Renders the `config` at `field` as Kafka property strings, without [`AUTHORIZER_CLASS`].
///
/// # Errors
/// The first entry that has an invalid value or is reserved by the operator.
pub fn render_config(field: &str, config: &ConfigMapping) -> Result<BTreeMap<String, String>, Invalid> {
    let mut config = config.rendered().map_err(|e| invalid_field(format!("{field}[{}]", e.key), e.reason))?;
    config.remove(AUTHORIZER_CLASS);

    for key in config.keys() {
        let reserved_hint = owned_hint(key);
        let reserved_prefixes =
            ["controller.quorum.voters", "listener.name.controller.", "listener.name.replication."];
        if let Some(hint) = reserved_hint {
            return Err(invalid_field(format!("{field}[{key}]"), format!("is set by the operator: {hint}")));
        }
        if reserved_prefixes.iter().any(|prefix| key.starts_with(prefix)) {
            return Err(invalid_field(format!("{field}[{key}]"), "is set by the operator"));
        }
        if keys::broker(key).is_some_and(|k| k.visibility == Visibility::DynamicOnly) {
            return Err(invalid_field(
                format!("{field}[{key}]"),
                "is a replication throttle, which is only set dynamically during a partition reassignment: \
                 remove it",
            ));
        }
    }

    Ok(config)
}

/// Checks the constraints that the CEL rules cannot: unique node ports across listeners, and valid label and
/// annotation keys.
fn check_listeners(listeners: &[Listener]) -> Result<(), Invalid> {
    let mut ports = BTreeSet::new();
    for listener in listeners {
        let nodes = listener
            .advertised
            .iter()
            .filter_map(|a| a.node_port.map(|p| (format!("advertised[{}].", a.node), p)));

        let field = format!("spec.listeners[{}]", listener.name);
        for map in [&listener.metadata.labels, &listener.metadata.annotations] {
            pods::check_keys(&format!("{field}.metadata"), map)?;
        }
        for entry in &listener.advertised {
            pods::check_keys(&format!("{field}.advertised[{}].annotations", entry.node), &entry.annotations)?;
        }

        let bootstrap = listener.node_port.map(|p| (String::new(), p));
        for (part, port) in bootstrap.into_iter().chain(nodes) {
            if !ports.insert(port) {
                let field = format!("spec.listeners[{}].{part}nodePort", listener.name);
                return Err(invalid_field(field, format!("port {port} is used more than once")));
            }
        }
    }

    Ok(())
}

/// Checks the names that grow with the node ID, which admission does not know.
fn check_name_lengths(node: &Node, listeners: &[Listener]) -> Result<(), Invalid> {
    let exposed = listeners.iter().filter(|listener| node.is_broker() && listener.type_.has_node_services());
    let services = exposed
        .map(|listener| ("Service", names::node_listener(&node.name, &listener.name), names::MAX_LABEL));
    let mut all = [("StatefulSet", node.name.clone(), names::MAX_NODE_NAME)].into_iter().chain(services);
    let Some((kind, name, limit)) = all.find(|(_, name, limit)| name.len() > *limit) else { return Ok(()) };

    let reason = format!(
        "the name of {kind} {name} would have {} characters, but Kubernetes allows {limit}: use a pool{} with \
         a shorter name",
        name.len(),
        if kind == "Service" { " or a listener" } else { "" }
    );
    Err(invalid_field(format!("spec.nodePools[{}].name", node.pool), reason))
}

fn resolve_nodes(
    cluster: &KafkaCluster,
    identity: &ClusterIdentity,
    observed: &Observed,
) -> Result<Vec<Node>, Invalid> {
    let pool_of = |name: &str| cluster.spec.node_pools.iter().find(|p| p.name == name);
    let pools = identity.nodes.iter().filter_map(|(id, node)| Some((*id, node, pool_of(&node.pool)?)));
    pools
        .map(|(id, node, pool)| {
            let name = names::node(&cluster.name_any(), &pool.name, id);
            let adopted = cluster.spec.adoption.as_ref().and_then(|adoption| adoption.node(&pool.name, id.0));
            let volumes = if pool.storage.is_ephemeral() {
                vec![ephemeral::volume()]
            } else {
                resolve_volumes(pool, (&name, adopted), &node.directories, &observed.pvcs)?
            };

            let pvc_metadata = pool.storage.metadata.clone();
            for map in [&pvc_metadata.labels, &pvc_metadata.annotations] {
                pods::check_keys(&format!("spec.nodePools[{}].storage.metadata", pool.name), map)?;
            }

            let config = configuration::overrides(cluster, pool, id)?;
            let (overrides, unknown_fields) = overrides::parse(pool)?;
            Ok(Node {
                id,
                pool: pool.name.clone(),
                roles: pool.roles.clone(),
                deletion_policy: pool.storage.deletion_policy,
                ephemeral: ephemeral::empty_dir_source(pool),
                pvc_metadata,
                resources: resources(cluster, pool)?,
                pods: pods::resolve(cluster, pool)?,
                overrides,
                unknown_fields,
                restart: restart_annotation(cluster, &name, observed),
                is_initial_voter: identity.initial_voters.iter().any(|v| v.id == id),
                spec_digest: request::digest_of(cluster, pool, &config, &volumes),
                config,
                volumes,
                name,
            })
        })
        .collect()
}

/// The volumes of a node: the metadata log volume first, then by ID. With this order, the pod template is the
/// same whether a volume is in the spec or being removed. An existing PVC keeps its size and class;
/// [`crate::cluster::volumes`] handles expansion.
fn resolve_volumes(
    pool: &NodePool,
    (node, adopted): (&str, Option<&AdoptedNode>),
    directories: &BTreeMap<i32, Directory>,
    claims: &[PersistentVolumeClaim],
) -> Result<Vec<NodeVolume>, Invalid> {
    let desired = |id: i32| pool.storage.volumes.iter().find(|v| v.id == id);
    let first = pool.storage.volumes.first().map(|v| v.id);
    let volume = |(id, directory): (&i32, &Directory)| {
        let adopted = adopted.and_then(|adopted| adopted.volume(*id));
        let name = adopted.map_or_else(|| names::pvc(node, *id), |volume| volume.claim.clone());
        let claim = claims.iter().find(|c| c.name_any() == name);
        let pvc_spec = claim.and_then(|c| c.spec.as_ref());
        let size = desired(*id).map(|v| size(pool, v)).transpose()?;
        let current_size =
            pvc_spec.and_then(|s| s.resources.as_ref()?.requests.as_ref()?.get("storage")).cloned();

        Ok(NodeVolume {
            id: *id,
            size: current_size.or(size).ok_or_else(|| {
                invalid_field("spec.nodePools", "a volume has no size; set storage.volumes[].size")
            })?,
            class: match pvc_spec {
                Some(pvc_spec) => pvc_spec.storage_class_name.clone(),
                None => desired(*id).and_then(|v| v.class.clone()),
            },
            requested_class: match claim {
                Some(claim) => claim.annotations().get(names::REQUESTED_STORAGE_CLASS).cloned(),
                None => desired(*id).and_then(|volume| volume.class.clone()),
            },
            pvc_name: name,
            sub_path: adopted.map(|volume| volume.path.clone()),
            directory: *directory,
        })
    };

    let mut all = directories.iter().map(volume).collect::<Result<Vec<_>, Invalid>>()?;
    all.sort_by_key(|v| (Some(v.id) != first, v.id));
    Ok(all)
}

fn size(pool: &NodePool, volume: &Volume) -> Result<Quantity, Invalid> {
    let field = || format!("spec.nodePools[{}].storage.volumes[{}].size", pool.name, volume.id);
    let requested = Quantity(volume.size.clone());
    match quantity::bytes(&requested) {
        None => Err(invalid_field(field(), format!("{} is not a valid size, such as 10Gi", volume.size))),
        Some(0) => Err(invalid_field(field(), "must be greater than zero")),
        Some(_) => Ok(requested),
    }
}

/// The plan that the annotation approves, and the approved plan in the status. A GitOps tool may remove the
/// annotation while the rollout is in progress.
fn approved_plans(cluster: &KafkaCluster) -> BTreeSet<String> {
    let in_progress =
        cluster.status.as_ref().and_then(|status| status.plan.as_ref()).filter(|plan| plan.approved);
    cluster
        .annotations()
        .get(names::APPROVE)
        .into_iter()
        .chain(in_progress.map(|plan| &plan.id))
        .cloned()
        .collect()
}

/// The value of the restart annotation, or else that of the restart in progress.
pub fn requested_restart(cluster: &KafkaCluster) -> Option<&String> {
    let in_progress = || cluster.status.as_ref()?.plan.as_ref()?.restart.as_ref();
    cluster.annotations().get(names::RESTART).or_else(in_progress)
}

/// The restart value for a node's pod template. If the annotation is removed, the node keeps its current
/// value, so that the removal causes no restart.
fn restart_annotation(cluster: &KafkaCluster, node: &str, observed: &Observed) -> Option<String> {
    let set = observed.stateful_sets.iter().find(|set| set.name_any() == node);
    let template = set.and_then(|set| set.spec.as_ref()?.template.metadata.as_ref()?.annotations.as_ref());
    requested_restart(cluster).or_else(|| template?.get(names::RESTART)).cloned()
}

/// The pool's resources, or else the cluster's.
fn resources(cluster: &KafkaCluster, pool: &NodePool) -> Result<Option<Resources>, Invalid> {
    let (field, configured) = match &pool.resources {
        Some(pool_resources) => (format!("spec.nodePools[{}].resources", pool.name), Some(pool_resources)),
        None => ("spec.resources".to_owned(), cluster.spec.resources.as_ref()),
    };

    let parts = configured.into_iter().flat_map(|r| [("requests", &r.requests), ("limits", &r.limits)]);
    let mut amounts =
        parts.flat_map(|(part, amounts)| amounts.iter().map(move |(name, amount)| (part, name, amount)));
    if let Some((part, name, amount)) = amounts.find(|(_, _, amount)| quantity::bytes(amount).is_none()) {
        let reason = format!("{} is not a quantity, such as 500m, 2 or 4Gi", amount.0);
        return Err(invalid_field(format!("{field}.{part}[{name}]"), reason));
    }

    Ok(configured.cloned())
}

/// The CRD has this rule too, but only from Kubernetes 1.34. Like the CRD, this checks resources that no node
/// uses, so that an accepted spec can be restored on any version.
fn check_requests(cluster: &KafkaCluster) -> Result<(), Invalid> {
    if let Some(resources) = &cluster.spec.resources {
        check_requests_within_limits("spec.resources", resources)?;
    }

    for pool in &cluster.spec.node_pools {
        if let Some(resources) = &pool.resources {
            check_requests_within_limits(&format!("spec.nodePools[{}].resources", pool.name), resources)?;
        }
    }
    Ok(())
}

fn check_requests_within_limits(field: &str, resources: &Resources) -> Result<(), Invalid> {
    for (name, request) in &resources.requests {
        if let Some(limit) = resources.limits.get(name).filter(|limit| quantity::exceeds(request, limit)) {
            let reason =
                format!("a request must not exceed its limit; lower it to {} or raise the limit", limit.0);
            return Err(invalid_field(format!("{field}.requests[{name}]"), reason));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
