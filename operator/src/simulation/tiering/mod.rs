//! Scenarios with tiered storage, and invariant 6: no broker starts without the location of the remote
//! segments, and the store's credentials never leave their Secret.

use super::{
    api::{Actor, CLUSTERS, OBJECT_STORES, Object, SECRETS, text},
    harness::CheckResult,
    history::{History, Step},
    kafka::{Kafka, Node},
    manifests::{CLUSTER, key},
    play::{DesiredResources, ScenarioDriver, ensure},
    world::World,
};
use crate::{certificates, cluster::spec::tiering::INTERNAL_TOPICS, metadata};
use ottla_api::names;
use ottla_client::admin::StoreState;
use ottla_testkit::Rng;
use serde_json::{Value, json};

/// The name of the `KafkaObjectStore` and of its Secret.
pub const STORE: &str = "bucket";
/// The tiered topic. No other step deletes it.
pub const TOPIC: &str = "archive";
const KEY_PREFIX: &str = "store-password-";

#[derive(Clone, Copy, Debug)]
pub enum StoreStep {
    /// Applies the Secret, the store, `spec.tieredStorage` and a tiered topic at once.
    Enable,
    /// Turns off the topic's tiering and removes `spec.tieredStorage`.
    Disable,
    /// Introduces a misconfiguration, replacing any previous one.
    Misconfigure(Misconfiguration),
    /// Changes the store without changing its location.
    EditRegion,
    RotateKey,
    ToggleOutage,
    /// Another cluster takes ownership of the bucket prefix.
    LosePrefixOwnership,
    /// Copies the objects to the other bucket, and confirms that.
    ConfirmMove,
    TakeOver,
    /// Waits until a condition of the cluster has a reason.
    Expect(&'static str, &'static str),
}

/// A misconfiguration that the user corrects before the cluster has to converge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misconfiguration {
    NoStore,
    NoSecret,
    InvalidStore,
    OtherBucket,
    WrongKey,
    NoTieredStorage,
    NoTopicConfig,
}

#[derive(Clone, Default)]
pub struct DesiredStore {
    is_disabled: bool,
    mistake: Option<Misconfiguration>,
    bucket: usize,
    region: usize,
    key: usize,
}

impl DesiredStore {
    fn has(&self, mistake: Misconfiguration) -> bool {
        self.mistake == Some(mistake)
    }

    /// Adds tiering to the manifest of the cluster or of the tiered topic.
    pub fn add_tiering(&self, name: &str, spec: &mut Value) {
        if name == CLUSTER && !self.is_disabled && !self.has(Misconfiguration::NoTieredStorage) {
            spec["tieredStorage"] = json!({"store": STORE});
        }
        if name == CLUSTER {
            spec["config"]["rlmm.config.remote.log.metadata.topic.num.partitions"] = json!(1);
        }
        if name == TOPIC {
            spec["config"] = json!({"remote.log.delete.on.disable": true});
            if !self.has(Misconfiguration::NoTopicConfig) {
                spec["config"]["remote.storage.enable"] = json!(!self.is_disabled);
            }
        }
    }

    pub fn apply(&self, world: &mut World) {
        let valid_key = format!("{KEY_PREFIX}{}", self.key);
        let secret_key =
            certificates::bytes(if self.has(Misconfiguration::WrongKey) { "wrong" } else { &valid_key });
        world.clusters.values_mut().for_each(|kafka| kafka.object_store.key.clone_from(&valid_key));
        let secret = json!({"apiVersion": "v1", "kind": "Secret",
            "data": {"access-key-id": certificates::bytes("id"), "secret-access-key": secret_key}});

        let bucket = format!("bucket-{}", self.bucket + usize::from(self.has(Misconfiguration::OtherBucket)));
        let endpoint =
            if self.has(Misconfiguration::InvalidStore) { "http://store:99999" } else { "http://store" };
        let s3 = json!({"bucket": bucket, "region": self.region.to_string(), "endpoint": endpoint});
        let store = json!({"apiVersion": "ottla.dev/v1alpha1", "kind": "KafkaObjectStore",
            "spec": {"s3": s3, "credentials": {"secret": STORE}}});

        for (kind, object, omitted) in
            [(SECRETS, secret, Misconfiguration::NoSecret), (OBJECT_STORES, store, Misconfiguration::NoStore)]
        {
            let key = key(kind, STORE);
            if self.has(omitted) {
                drop(world.kube.delete(&key, Actor::User));
            } else if world.kube.patch(&key, Actor::User, &object).is_err() {
                world.kube.create(&key, object, Actor::User).unwrap();
            }
        }
    }
}

impl ScenarioDriver {
    pub fn run_store_step(&mut self, step: StoreStep) -> CheckResult {
        if let StoreStep::Expect(type_, reason) = step {
            return self.harness.run_until(150, |world| {
                let actual = condition(world, type_);
                ensure(actual["reason"] == reason, format!("{type_} is {actual}, not {reason}"))
            });
        }

        let desired = self.desired.store.get_or_insert_default();
        let mut world = self.harness.world.lock();
        let store = &mut world.clusters.values_mut().next().unwrap().object_store;
        match step {
            StoreStep::Enable => self.desired.topics.extend([(TOPIC, 1)]),
            StoreStep::Disable => desired.is_disabled = true,
            StoreStep::Misconfigure(mistake) => desired.mistake = Some(mistake),
            StoreStep::EditRegion => desired.region += 1,
            StoreStep::RotateKey => desired.key += 1,
            StoreStep::ToggleOutage => store.is_down ^= true,
            StoreStep::LosePrefixOwnership => store.foreign_owner = Some(42),
            StoreStep::ConfirmMove => {
                let [from, to] = [0, 1].map(|offset| format!("bucket-{}", desired.bucket + offset));
                store.uploaded_to = store.uploaded_to.as_ref().map(|location| location.replace(&from, &to));
                (desired.bucket, desired.mistake) = (desired.bucket + 1, None);
                set_suggested_annotation(&mut world, "Degraded", names::STORE_CHANGE);
            }
            StoreStep::TakeOver => set_suggested_annotation(&mut world, "StoreFenced", names::STORE_TAKEOVER),
            StoreStep::Expect(..) => {}
        }

        world.invariants.has_disabled_tiering = desired.is_disabled;
        Ok(())
    }

    pub fn repair_store(&mut self) {
        self.desired.store.iter_mut().for_each(|store| store.mistake = None);
        self.harness.world.lock().clusters.values_mut().for_each(|kafka| kafka.object_store.is_down = false);
    }
}

fn condition(world: &World, type_: &str) -> Value {
    world
        .kube
        .get(&key(CLUSTERS, CLUSTER))
        .map(|cluster| cluster.condition(type_).clone())
        .unwrap_or_default()
}

fn set_suggested_annotation(world: &mut World, type_: &str, annotation: &str) {
    let condition = condition(world, type_);
    let (_, value) = text(&condition["message"]).split_once(&format!("{annotation}=")).unwrap();
    let patch = json!({"metadata": {"annotations": {annotation: value}}});
    world.kube.patch(&key(CLUSTERS, CLUSTER), Actor::User, &patch).unwrap();
}

impl World {
    pub fn check_store_location(&mut self, node: &Node) {
        let expected = self.kafka().and_then(|kafka| kafka.object_store.uploaded_to.clone());
        let actual = node.store_location();
        if expected.is_some() && expected != actual {
            self.record_violation(format!(
                "6: node {} starts with {actual:?}, but the segments are in {expected:?}",
                node.id
            ));
        }
    }

    pub fn check_store_key_is_hidden(&mut self, object: &Object) {
        if self.kafka().is_some_and(|kafka| !kafka.object_store.key.is_empty())
            && object.json().contains(KEY_PREFIX)
        {
            self.record_violation(format!("6: {} contains the store's key", object.key));
        }
    }
}

impl DesiredResources {
    pub fn check_store(&self, world: &World, kafka: &Kafka) -> CheckResult {
        let statuses = ["StoreReachable", "StoreFenced"]
            .map(|type_| text(&condition(world, type_)["status"]).to_owned());
        let Some(desired) = self.store.as_ref().filter(|store| !store.is_disabled) else {
            let is_off = kafka.nodes.values().all(|node| node.store_location().is_none());
            return ensure(is_off && statuses == ["", ""], "tiered storage is still on");
        };

        ensure(statuses == ["True", "False"], format!("StoreReachable and StoreFenced are {statuses:?}"))?;
        ensure(metadata::tiered_topics(&kafka.image).eq([TOPIC]), "the topic is not tiered")?;
        for node in kafka.nodes.values() {
            let is_current = kafka.store_report(node).state == StoreState::Ready
                && node.store_location() == kafka.object_store.uploaded_to
                && node.config.remote_storage.store["storage.s3.region"] == desired.region.to_string();
            ensure(is_current, format!("node {} does not use the current store", node.id))?;
        }

        INTERNAL_TOPICS.iter().try_for_each(|name| {
            let minimum = kafka.image.configs.topic(name).get("min.insync.replicas").cloned();
            let expected = if self.spec.replicas >= 3 { "2" } else { "1" };
            ensure(minimum.as_deref() == Some(expected), format!("{name} has a minimum ISR of {minimum:?}"))
        })
    }
}

/// A random history on a tiered cluster, with store steps between the others.
fn generate(seed: u64) -> History {
    use Misconfiguration::{
        InvalidStore, NoSecret, NoStore, NoTieredStorage, NoTopicConfig, OtherBucket, WrongKey,
    };
    let mistakes = [NoStore, NoSecret, InvalidStore, OtherBucket, WrongKey, NoTieredStorage, NoTopicConfig];
    let others = [StoreStep::EditRegion, StoreStep::RotateKey, StoreStep::ToggleOutage];
    let all = [&mistakes.map(StoreStep::Misconfigure)[..], &others].concat();

    let mut history = History::generate(seed);
    let mut rng = Rng::new(!seed);
    for step in std::mem::replace(&mut history.steps, vec![Step::Store(StoreStep::Enable), Step::Settle]) {
        history.steps.extend(rng.one_in(2).then(|| Step::Store(all[rng.below(all.len())])));
        history.steps.push(step);
    }

    // A re-created cluster cannot start without its store, so tiering stays enabled in those scenarios.
    let re_creates = |step: &Step| {
        matches!(step, Step::Reapply | Step::ReapplyWithoutUser(_) | Step::RestoreWithoutTopic(_))
    };
    if !history.steps.iter().any(re_creates) && rng.one_in(2) {
        history.steps.push(Step::Store(StoreStep::Disable));
    }
    history
}

mod tests;
