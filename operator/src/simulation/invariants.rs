//! The invariants that hold throughout a test scenario: (1) no data or credentials are lost, (2) restarts are
//! safe, (3) certificates are renewed and access is revoked, and (4) the status is accurate. Each message
//! starts with the invariant's number.

use super::{
    api::{Actor, CLUSTERS, Change, Object, PODS, PVCS, SECRETS, STATEFUL_SETS, USERS, items, text},
    combined::ExpectedState,
    kafka::Kafka,
    kubelet::Volume,
    manifests::{CLUSTER, NAMESPACE, key},
    world::{Ms, World},
};
use crate::{
    certificates::{self, CertificateAuthority, CertificateInfo},
    clock, metadata,
};
use ottla_api::names;
use ottla_quorum::MetadataImage;
use ottla_wire::Uuid;
use std::collections::{BTreeMap, BTreeSet};

/// How long a status may be wrong, or a deleted user keep access, while no fault affects the operator.
const GRACE_PERIOD: Ms = 150_000;
/// Maximum age of the operator's view of a node. The controller's approval of a restart is valid for 30 s.
const MAX_STALENESS: Ms = 35_000;

/// The user's destructive actions, and the state that the invariant checks keep.
#[derive(Default)]
pub struct InvariantState {
    pub deleted_topics: BTreeSet<String>,
    pub deleted_users: BTreeSet<String>,
    /// Tenant users whose KafkaTenant or KafkaUser was deleted.
    pub revoked_tenant_users: BTreeSet<String>,
    /// Names of PersistentVolumes that a fault destroyed.
    pub lost_volumes: BTreeSet<String>,
    pub has_rotated_ca: bool,
    pub has_hibernated: bool,
    pub has_edited_listeners: bool,
    pub has_disabled_tiering: bool,
    /// The spec has a change that Kubernetes refuses or cannot carry out.
    pub has_refused_change: bool,
    /// The namespace was lost with its volumes, so clusters with new IDs may start.
    pub has_lost_namespace: bool,
    /// Expected access, topic ownership and retention (invariants 8 to 10). Set only in combined scenarios.
    pub expected: Option<ExpectedState>,
    /// Directory IDs of the initial voters that were formatted.
    pub formatted_directories: BTreeSet<Uuid>,
    /// CA keys and passwords, by Secret.
    pub secrets: BTreeMap<String, String>,
    /// The certificates that each user has had since it was last deleted.
    pub certificates: BTreeMap<String, BTreeSet<String>>,
    /// The certificates that users had when they were deleted.
    pub revoked_certificates: BTreeSet<String>,
    /// The ID of the new cluster that started after all volumes were lost.
    replacement_cluster_id: Option<String>,
    checked_change_count: usize,
    last_available_at: Option<Ms>,
    /// When each current problem was first seen.
    problems: BTreeMap<String, Ms>,
}

impl World {
    /// The current Kafka cluster. Earlier ones exist if all volumes were lost.
    pub fn kafka(&self) -> Option<&Kafka> {
        self.invariants
            .replacement_cluster_id
            .as_ref()
            .map_or(self.clusters.values().next(), |id| self.clusters.get(id))
    }

    /// Called when the first volume is formatted with this cluster ID.
    pub fn check_new_cluster(&mut self, id: &str) {
        if !self.invariants.has_lost_namespace && self.kube.all().any(|object| object.key.kind == PVCS) {
            return;
        }
        if self.pods_with_data() > 0 {
            self.record_violation("1: an empty cluster starts, although a pod still has data".to_owned());
        }
        self.invariants.replacement_cluster_id = Some(id.to_owned());
    }

    fn pods_with_data(&self) -> usize {
        let pods = self.kube.list(PODS, NAMESPACE);
        pods.iter()
            .filter(|pod| self.volumes.get(pod.uid()).is_some_and(|volume| *volume != Volume::Empty))
            .count()
    }

    pub fn check_changes(&mut self) {
        let changes = self.kube.changes[self.invariants.checked_change_count..].to_vec();
        self.invariants.checked_change_count = self.kube.changes.len();

        for change in changes.iter().filter(|change| change.after.key.namespace == NAMESPACE) {
            let after = &change.after;
            let before = change.before.as_ref();
            let is_deleted = change.is_removed || after.is_terminating();
            let is_newly_deleted = is_deleted && before.is_some_and(|old| !old.is_terminating());
            let volume = text(&after["spec"]["volumeName"]);

            self.check_store_key_is_hidden(after);
            self.check_helm_waits(change);
            match after.key.kind.as_str() {
                SECRETS if !change.is_removed => self.check_secret(after),
                CLUSTERS if after.is_ready() && !before.is_some_and(|old| old.is_ready()) => {
                    self.check_ready();
                }
                PVCS if is_newly_deleted
                    && after["status"]["phase"] != "Pending"
                    && !self.is_namespace_deleted()
                    && !self.invariants.lost_volumes.contains(volume) =>
                {
                    self.record_violation(format!(
                        "1: {} is deleted, although its policy is Retain",
                        after.key
                    ));
                }
                PODS | STATEFUL_SETS if is_newly_deleted && change.by == Actor::Operator => {
                    self.check_stop(change);
                }
                // The StatefulSet of a cluster that is being adopted, which has its own invariants.
                STATEFUL_SETS if after["metadata"]["labels"][names::NODE].is_null() => {}
                STATEFUL_SETS if after["spec"]["replicas"] == 0 && !self.invariants.has_hibernated => {
                    self.check_stop(change);
                }
                _ => {}
            }
        }
    }

    /// Helm and Flux judge a resource with the library kstatus, which takes whatever is missing to be fine.
    fn check_helm_waits(&mut self, change: &Change) {
        let object = &change.after;
        let status = &object["status"];
        let is_written = change.before.as_ref().is_none_or(|before| before["status"] != *status);
        if !is_written || !object.has_default_status() {
            return;
        }

        let generation = &object["metadata"]["generation"];
        let ready = object.condition("Ready");
        let helm_succeeds = (status["observedGeneration"].is_null()
            || status["observedGeneration"] == *generation)
            && object.condition("Reconciling")["status"] != "True"
            && (ready.is_null() || object.is_ready());
        let is_by_operator_or_default = change.by == Actor::Operator || ready.is_null();
        if is_by_operator_or_default
            && helm_succeeds
            && !(object.is_ready() && ready["observedGeneration"] == *generation)
        {
            self.record_violation(format!("4: Helm takes {} to be ready with {status}", object.key));
        }
    }

    fn is_namespace_deleted(&self) -> bool {
        let namespace = super::api::Key::new(super::api::NAMESPACES, "", NAMESPACE);
        self.kube.get(&namespace).is_none_or(|object| object.is_terminating())
    }

    fn check_secret(&mut self, object: &Object) {
        let name = &object.key.name;
        let secret = object.secret();
        if let Some(issued) = certificates::text(&secret, "user.crt") {
            self.invariants.certificates.entry(name.clone()).or_default().insert(issued.to_owned());
        }

        let (value, may_change) = if name.ends_with("-ca") {
            let is_rotated = self.invariants.has_rotated_ca && *name == names::cluster_ca_secret(CLUSTER);
            (CertificateAuthority::read(&secret).map(|ca| ca.current.key), is_rotated)
        } else {
            (
                certificates::text(&secret, "password").map(str::to_owned),
                self.invariants.deleted_users.contains(name),
            )
        };

        let Some(value) = value else { return };
        if self
            .invariants
            .secrets
            .insert(name.clone(), value.clone())
            .is_some_and(|previous| previous != value)
            && !may_change
        {
            self.record_violation(format!("1: the key or password in Secret {name} is replaced"));
        }
    }

    fn check_ready(&mut self) {
        let is_available = self.kafka().is_some_and(is_available);
        if !is_available && self.invariants.last_available_at.is_none_or(|at| self.now > at + MAX_STALENESS) {
            self.record_violation("4: Ready becomes True while no broker serves".to_owned());
        }
    }

    /// The operator cannot know of a fault that is more recent than its view.
    fn has_recent_node_loss(&self) -> bool {
        self.faults.node_lost_at.is_some_and(|at| self.now < at + MAX_STALENESS)
    }

    /// Checks that it is safe for the operator to stop a node.
    fn check_stop(&mut self, change: &Change) {
        let id: i32 = text(&change.after["metadata"]["labels"][names::NODE]).parse().unwrap();
        let Some(kafka) =
            self.kafka().filter(|kafka| kafka.nodes.contains_key(&id) && !self.has_recent_node_loss())
        else {
            return;
        };

        // While the whole cluster starts, there is no majority that replacing a new pod could break.
        let is_starting = kafka.nodes.values().all(|node| self.now < node.started + MAX_STALENESS);
        if is_starting
            && 2 * kafka.live_voters().len() <= kafka.voter_count()
            && kafka.serving_brokers().count() == 0
        {
            return;
        }

        let keeps_running = |other: &i32| {
            let sandbox = self
                .sandboxes
                .values()
                .find(|sandbox| sandbox.node.as_ref().is_some_and(|node| node.1 == *other));
            let stateful_set_exists = |owner: &serde_json::Value| {
                self.kube.get(&key(STATEFUL_SETS, text(&owner["name"]))).is_some()
            };
            let pod = sandbox.and_then(|sandbox| self.kube.get(&sandbox.pod.key));
            pod.is_some_and(|pod| {
                !pod.is_terminating()
                    && items(&pod["metadata"]["ownerReferences"]).iter().all(stateful_set_exists)
            })
        };

        let remaining: Vec<_> =
            kafka.nodes.keys().copied().filter(|other| *other != id && keeps_running(other)).collect();
        if let Some(outage) = outage_if_stopped(kafka, id, &remaining) {
            self.record_violation(format!("2: the operator stops node {id}, although {outage}"));
        }
    }

    /// Checks a metadata change that the operator has requested.
    pub fn check_kafka_change(&mut self, cluster: &str, before: &MetadataImage, voters_changed: bool) {
        if self.is_empty_replacement(cluster) {
            return;
        }
        self.check_expected_state(cluster);

        let tiered = |image: &MetadataImage| metadata::tiered_topics(image).count();
        if tiered(&self.clusters[cluster].image) < tiered(before) && !self.invariants.has_disabled_tiering {
            self.record_violation("1: the remote records of a topic are deleted".to_owned());
        }

        let kafka = &self.clusters[cluster];
        let after = &kafka.image;
        let state = &self.invariants;
        let topics = before
            .topics
            .iter()
            .filter(|topic| after.topics.by_id(&topic.id).is_none())
            .map(|topic| &topic.name);
        let topics = topics
            .filter(|name| !state.deleted_topics.contains(&***name))
            .map(|name| format!("1: topic {name} is deleted"));

        let users = before
            .security
            .scram
            .keys()
            .filter(|key| !after.security.scram.contains_key(*key))
            .map(|key| &key.1);
        let users = users
            .filter(|name| {
                !state.deleted_users.contains(&***name) && !state.revoked_tenant_users.contains(&***name)
            })
            .map(|name| format!("1: the password of {name} is deleted"));

        let has_no_majority = voters_changed
            && !self.has_recent_node_loss()
            && kafka.live_voters().len() <= kafka.voter_count() / 2;
        let quorum = has_no_majority.then(|| "2: the new voters have no majority".to_owned());
        if let Some(message) = topics.chain(users).chain(quorum).collect::<Vec<_>>().pop() {
            self.record_violation(message);
        }
    }

    /// Whether a cluster has replaced a lost one and is not restored, so that it has nothing to protect.
    fn is_empty_replacement(&self, cluster: &str) -> bool {
        self.invariants.has_lost_namespace
            && self.invariants.replacement_cluster_id.as_deref() == Some(cluster)
            && ottla_backup::state::restored_point(&self.clusters[cluster].image).is_none()
    }

    pub fn check_expected_state(&mut self, cluster: &str) {
        let result =
            self.invariants.expected.as_ref().map(|expected| expected.check(&self.clusters[cluster]));
        if let Some(Err(violation)) = result {
            self.record_violation(violation);
        }
    }

    /// Checks the conditions that may be wrong for a bounded time.
    pub fn check_state(&mut self) {
        let is_available = self.kafka().is_some_and(is_available);
        if is_available {
            self.invariants.last_available_at = Some(self.now);
        }
        if !self.now.is_multiple_of(5000) {
            return;
        }

        let mut problems = Vec::new();
        if let (Some(cluster), Some(kafka)) = (self.kube.get(&key(CLUSTERS, CLUSTER)), self.kafka()) {
            problems.extend(
                (cluster.is_ready() && !is_available)
                    .then(|| "4: Ready is True while no broker serves".to_owned()),
            );
            let unwritable = unwritable_partition(kafka).filter(|_| cluster.is_ready());
            problems
                .extend(unwritable.map(|partition| {
                    format!("4: Ready is True while clients cannot produce to {partition}")
                }));
            problems.extend(find_unenforced_security_setting(&cluster, kafka));
            problems.extend(self.find_unreported_pod(&cluster));

            let is_gone =
                |name: &&String| self.kube.get(&key(USERS, name)).is_none_or(|user| user.is_terminating());
            let users_with_access = self
                .invariants
                .deleted_users
                .iter()
                .filter(is_gone)
                .filter(|name| is_available && has_access(kafka, name));
            problems.extend(users_with_access.map(|name| format!("3: the deleted user {name} keeps access")));
            let accepts = |id: &i32| {
                self.invariants
                    .revoked_certificates
                    .iter()
                    .any(|pem| kafka.nodes[id].accepts_certificate(pem))
            };
            let accepting = kafka.serving_brokers().filter(accepts);
            problems
                .extend(accepting.map(|id| format!("3: node {id} accepts a certificate of a deleted user")));
        }

        self.invariants.problems.retain(|problem, _| problems.contains(problem));
        for problem in problems {
            let since = *self.invariants.problems.entry(problem.clone()).or_insert(self.now);
            if self.now > since.max(self.faults.active_until) + GRACE_PERIOD {
                self.record_violation(problem);
            }
        }
    }

    /// Checks the certificates of running nodes, and those of users unless the cluster is down.
    pub fn check_certificates(&mut self) {
        let Some(kafka) = self.kafka() else { return };
        let nodes = kafka
            .nodes
            .values()
            .map(|node| (format!("node {}", node.id), node.identity.as_ref().map(|identity| identity.1)));
        let users =
            self.kube.list(USERS, NAMESPACE).into_iter().filter(|_| is_available(kafka)).filter_map(|user| {
                let secret = self.kube.get(&key(SECRETS, &user.key.name))?.secret();
                let cert_info = CertificateInfo::read(certificates::text(&secret, "user.crt")?)?;
                Some((user.key.to_string(), Some(cert_info.not_after)))
            });

        let expired: Vec<_> = nodes
            .chain(users)
            .filter(|(_, not_after)| not_after.is_none_or(|expiry| expiry <= clock::now()))
            .collect();
        if let Some((owner, _)) = expired.first() {
            self.record_violation(format!("3: the certificate of {owner} has expired"));
        }
    }
}

/// Describes the outage if node `id` stops and only the processes in `remaining` keep running. This shares no
/// logic with the simulated controller's restart approval, so a wrong approval is detected too.
fn outage_if_stopped(kafka: &Kafka, id: i32, remaining: &[i32]) -> Option<String> {
    let count_remaining = |ids: &[i32]| ids.iter().filter(|id| remaining.contains(id)).count();
    let voters = kafka.live_voters();
    let size = kafka.voter_count();
    if size < 3 {
        return None;
    }

    if voters.contains(&id) && 2 * count_remaining(&voters) <= size {
        return Some(format!("only {} of {size} voters remain", count_remaining(&voters)));
    }

    let is_active = kafka.image.active_broker(id).is_some();
    kafka.partitions().filter(|(_, _, partition)| is_active && partition.isr.contains(&id)).find_map(
        |(topic, index, partition)| {
            let count = count_remaining(&partition.isr);
            let minimum = kafka.min_isr(&topic.name, partition);
            let exceeds_min_isr = partition.replicas.len() > minimum;
            (exceeds_min_isr && count < minimum).then(|| {
                format!("{}-{index} keeps {count} of the {minimum} in-sync replicas it needs", topic.name)
            })
        },
    )
}

/// A partition that rejects `acks=all`: its leader does not serve, or too few in-sync replicas do.
fn unwritable_partition(kafka: &Kafka) -> Option<String> {
    let serving: Vec<_> = kafka.serving_brokers().collect();
    let (topic, index, _) = kafka.partitions().find(|(topic, _, partition)| {
        let in_sync = partition.isr.iter().filter(|id| serving.contains(id)).count();
        !serving.contains(&partition.leader) || in_sync < kafka.min_isr(&topic.name, partition)
    })?;
    Some(format!("{}-{index}", topic.name))
}

pub fn is_available(kafka: &Kafka) -> bool {
    kafka.leader.is_some() && kafka.serving_brokers().next().is_some()
}

/// Whether a user has a password, or an ACL that allows something.
pub fn has_access(kafka: &Kafka, name: &str) -> bool {
    const ALLOW: i8 = 3;
    let security = &kafka.image.security;
    let principals = [format!("User:{name}"), format!("User:CN={name}")];
    security.scram.keys().any(|(_, user)| **user == *name)
        || security
            .acls
            .values()
            .any(|acl| acl.permission_type == ALLOW && principals.iter().any(|p| **p == *acl.principal))
}

fn find_unenforced_security_setting(cluster: &Object, kafka: &Kafka) -> Option<String> {
    let security = &cluster["status"]["security"];
    let is_pending = |id: i32| items(&security["pendingNodes"]).iter().any(|pending| *pending == id);
    let mut enforced = security["protections"].as_object()?.iter().filter(|(_, stage)| *stage == "Enforced");
    enforced.find_map(|(name, _)| {
        let node = kafka
            .nodes
            .values()
            .find(|node| node.is_ready && !is_pending(node.id) && !node.enforces(name))?;
        Some(format!("4: the status says that {name} is enforced, and node {} does not enforce it", node.id))
    })
}
