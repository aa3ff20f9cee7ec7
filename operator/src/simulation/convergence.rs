//! Invariant 5: once edits and faults stop, the cluster reaches its spec and the operator stops writing.

use super::{
    api::{CLUSTERS, CONFIG_MAPS, SECRETS, TOPICS, USERS, text},
    harness::CheckResult,
    invariants::has_access,
    kafka::Kafka,
    manifests::{CLUSTER, DYNAMIC, STATIC, Spec, key},
    play::{DesiredResources, RESYNC_SECONDS, ScenarioDriver, ensure},
    world::World,
};
use crate::{certificates, user::credentials::scram::Mechanism};
use ottla_api::names;

/// How long convergence may take, in seconds.
const CONVERGENCE_TIMEOUT: u64 = 900;
/// With a backup, the operator writes the newest restore point to the status every five minutes, so the
/// required idle time is less than half of that.
const BACKUP_IDLE_SECONDS: u64 = 130;

impl ScenarioDriver {
    pub fn converge(&mut self) -> CheckResult {
        let desired = self.desired.clone();
        let check = |world: &World| {
            let kafka = world.kafka().ok_or("no node has started")?;
            desired.check_cluster(world, kafka)?;
            if world.invariants.has_edited_listeners {
                super::listeners::check_converged(world, desired.spec.listener_layout)?;
            }
            desired.check_topics(world, kafka)?;
            desired.check_store(world, kafka)?;
            desired.users.iter().try_for_each(|name| check_user(world, kafka, name))
        };

        // A resource that was still terminating has to be applied again.
        for _ in 0..CONVERGENCE_TIMEOUT / 10 {
            self.apply();
            self.harness.run_for(10)?;
            if check(&self.harness.world.lock()).is_ok() {
                break;
            }
        }

        check(&self.harness.world.lock())
            .map_err(|reason| format!("5: after {CONVERGENCE_TIMEOUT} s, {reason}"))
    }

    /// Lets the operator accept the desired spec, then replaces it with an invalid one that has other
    /// settings.
    pub fn reject_next_spec(&mut self) -> CheckResult {
        self.apply();
        self.harness.run_until(CONVERGENCE_TIMEOUT, |world| {
            let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
            let generation = cluster["metadata"]["generation"].to_string();
            let last_valid = world.kube.get(&key(CONFIG_MAPS, &names::last_valid_spec(CLUSTER)));
            // A restored ConfigMap can have the same generation, so compare the UID too.
            ensure(
                last_valid.is_some_and(|last_valid| {
                    last_valid["data"]["generation"] == generation
                        && last_valid["data"]["uid"] == cluster.uid()
                }),
                "a valid spec is not accepted",
            )
        })?;

        let mut rejected = Spec { has_typo: true, ..self.desired.spec.clone() };
        rejected.static_value += 1;
        rejected.dynamic_value += 1;
        self.desired.invalid_spec = Some(rejected);
        Ok(())
    }

    /// Waits for a whole resync period without a write.
    pub fn await_idle(&mut self) -> CheckResult {
        let seconds = if self.desired.spec.has_backup { BACKUP_IDLE_SECONDS } else { RESYNC_SECONDS };
        self.harness.run_until(CONVERGENCE_TIMEOUT + RESYNC_SECONDS, |world| {
            let (at, request) = &world.last_write;
            ensure(world.now > at + seconds * 1000, format!("the operator still writes: {request}"))
        })?;
        self.converge()
    }
}

pub fn check_ready(world: &World, kind: &str, name: &str) -> CheckResult {
    let object = world
        .kube
        .get(&key(kind, name))
        .filter(|object| !object.is_terminating())
        .ok_or(format!("{name} is missing"))?;
    let ready = object.condition("Ready");
    let is_current = ready["observedGeneration"] == object["metadata"]["generation"];
    ensure(
        object.is_ready() && is_current,
        format!("{} is {}: {}", object.key, text(&ready["reason"]), ready["message"]),
    )
}

fn check_rejected(world: &World) -> CheckResult {
    let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).ok_or("the cluster is missing")?;
    let degraded = cluster.condition("Degraded");
    let is_reported = degraded["status"] == "True" && degraded["reason"] == "InvalidSpec";
    ensure(cluster.is_ready() && is_reported, format!("the last valid spec is not ready: {degraded}"))
}

impl DesiredResources {
    fn check_cluster(&self, world: &World, kafka: &Kafka) -> CheckResult {
        match self.invalid_spec {
            None => check_ready(world, CLUSTERS, CLUSTER)?,
            Some(_) => check_rejected(world)?,
        }

        let sizes = [
            kafka.nodes.len(),
            kafka.serving_brokers().count(),
            kafka.image.cluster.brokers.len(),
            kafka.live_voters().len(),
            kafka.voter_count(),
        ];
        let Spec { replicas, controllers, .. } = self.spec;
        let voters = if controllers > 0 { controllers } else { replicas };
        ensure(
            sizes == [replicas + controllers, replicas, replicas, voters, voters],
            format!("processes, serving and registered brokers, live and all voters are {sizes:?}"),
        )?;

        for node in kafka.nodes.values() {
            let is_current = node.config.settings.text(STATIC) == Some(self.spec.static_setting().as_str());
            ensure(is_current, format!("node {} has an old {STATIC}", node.id))?;
            let is_secured = ["internal.tls", "internal.authentication", "authorization"]
                .map(|setting| node.enforces(setting));
            ensure(
                is_secured == [self.spec.is_secured; 3],
                format!("node {} enforces {is_secured:?}", node.id),
            )?;
        }

        ensure(
            kafka.setting(DYNAMIC) == Some(self.spec.dynamic_setting()),
            format!("the cluster has an old {DYNAMIC}"),
        )
    }

    fn check_topics(&self, world: &World, kafka: &Kafka) -> CheckResult {
        for (name, count) in &self.topics {
            check_ready(world, TOPICS, name)?;
            let actual = kafka.image.topics.by_name(name).map(|topic| topic.partitions.len());
            ensure(actual == Some(*count), format!("topic {name} has {actual:?} partitions"))?;
        }

        let replicas = self.spec.replicas.min(3);
        for (topic, index, partition) in kafka.partitions() {
            let has_too_few_replicas = topic.name.starts_with("__") && partition.replicas.len() < replicas;
            let is_settled = partition.leader >= 0
                && partition.isr.len() == partition.replicas.len()
                && !partition.is_reassigning();
            ensure(
                is_settled && !has_too_few_replicas,
                format!(
                    "{}-{index} has replicas {:?} and ISR {:?}",
                    topic.name, partition.replicas, partition.isr
                ),
            )?;
        }

        let minimum = kafka.image.configs.topic("__transaction_state").get("min.insync.replicas").cloned();
        ensure(
            minimum.as_deref() == Some(if replicas == 3 { "2" } else { "1" }),
            format!("__transaction_state has min.insync.replicas {minimum:?}"),
        )?;

        let default = kafka.setting("default.replication.factor");
        ensure(
            default == Some(replicas.to_string()),
            format!("the default replication factor is {default:?}"),
        )
    }
}

fn check_user(world: &World, kafka: &Kafka, name: &str) -> CheckResult {
    check_ready(world, USERS, name)?;

    let secret = world.kube.get(&key(SECRETS, name)).ok_or(format!("user {name} has no Secret"))?.secret();
    let stored = kafka.image.security.scram.get(&(Mechanism::Sha512.code(), name.into()));
    let password = certificates::text(&secret, "password");
    let can_log_in = password.is_none_or(|password| {
        stored.is_some_and(|credential| Mechanism::Sha512.matches(credential, password))
    });
    let certificate = certificates::text(&secret, "user.crt");
    let is_accepted =
        certificate.is_none_or(|pem| kafka.nodes.values().all(|node| node.accepts_certificate(pem)));

    ensure(can_log_in && is_accepted && has_access(kafka, name), format!("user {name} has no access"))
}
