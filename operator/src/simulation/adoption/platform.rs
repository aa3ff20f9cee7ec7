//! The plugin's I/O, on the models. Kafka's protocol and the admission policy's CEL are not modeled.

use super::{AdoptionRun, source};
use crate::{
    clock,
    simulation::{
        api::{Actor, Key, Store, items, store::Written, text},
        kafka::Kafka,
        kubelet::Volume,
        manifests::NAMESPACE,
    },
};
use ottla_adoption::{
    AdoptionError, Platform, kinds,
    platform::{ClusterMetadata, Dependents, EffectiveConfig, NodeEndpoint, PartitionReplicas},
};
use ottla_api::names;
use ottla_quorum::MetadataVersion;
use serde_json::Value;
use std::collections::BTreeMap;

type Result<T> = std::result::Result<T, AdoptionError>;

pub const CRASH: &str = "the plugin crashes";

fn key(kind: &str, name: &str) -> Key {
    let (plural, group) = kind.split_once('.').unwrap_or((kind, ""));
    let prefix = if group == "kafka.strimzi.io" { "strimzi-" } else { "" };
    Key::new(&format!("{prefix}{plural}"), if kind == kinds::NODES { "" } else { NAMESPACE }, name)
}

impl AdoptionRun {
    fn write(&self, what: &Key, write: impl FnOnce(&mut Store) -> Written) -> Result<()> {
        let mut world = self.world.lock();
        let before = world.store.changes.len();
        write(&mut world.store).map_err(|it| AdoptionError::Request(it.2))?;
        if world.store.changes.len() == before {
            return Ok(());
        }
        world.log(format!("plugin: writes {what}"));
        self.writes_left.set(self.writes_left.get().saturating_sub(1));
        if self.writes_left.get() == 0 { Err(AdoptionError::Refused(CRASH.to_owned())) } else { Ok(()) }
    }

    fn ask<T>(&self, target: &NodeEndpoint, answer: impl FnOnce(&Kafka, i32) -> Option<T>) -> Result<T> {
        let world = self.world.lock();
        let node =
            world.sandboxes.values().find(|it| it.pod.key.name == target.pod).and_then(|it| world.node(it));
        let found = node.filter(|it| it.listens_on(target.port)).and_then(|it| answer(world.kafka()?, it.id));
        found.ok_or_else(|| AdoptionError::Request(format!("{}:{} does not answer", target.pod, target.port)))
    }
}

impl Platform for AdoptionRun {
    fn get(&self, kind: &str, name: &str) -> Result<Option<Value>> {
        Ok(self.world.lock().store.get(&key(kind, name)).map(|it| Value::clone(&it)))
    }

    fn list(&self, kind: &str, selector: &str) -> Result<Vec<Value>> {
        let has = |object: &Value, term: &str| match term.split_once('=') {
            Some((name, value)) => object["metadata"]["labels"][name] == value,
            None => term.is_empty() || !object["metadata"]["labels"][term].is_null(),
        };
        let all = self.world.lock().store.list(&key(kind, "").kind, NAMESPACE);
        Ok(all
            .iter()
            .filter(|it| selector.split(',').all(|term| has(it, term)))
            .map(|it| Value::clone(it))
            .collect())
    }

    fn list_everywhere(&self, kind: &str, selector: &str) -> Result<Vec<Value>> {
        self.list(kind, selector)
    }

    fn create(&self, kind: &str, object: &Value) -> Result<()> {
        let key = key(kind, text(&object["metadata"]["name"]));
        self.write(&key, |store| store.create(&key, object.clone(), Actor::User))
    }

    fn dry_run(&self, object: &Value) -> Result<()> {
        let Some(claim) = object["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"].as_str() else {
            return Ok(());
        };
        let side = usize::from(object["metadata"]["labels"][names::CLUSTER].is_string());
        match self
            .list(kinds::ADMISSION_POLICIES, "")?
            .iter()
            .find(|it| text(&it["spec"]["variables"][side]["expression"]).contains(claim))
        {
            Some(policy) => Err(AdoptionError::Request(format!("denied by {}", policy["metadata"]["name"]))),
            None => Ok(()),
        }
    }

    fn patch(&self, kind: &str, name: &str, patch: &Value) -> Result<()> {
        self.write(&key(kind, name), |store| store.patch(&key(kind, name), Actor::User, patch))
    }

    fn delete(&self, kind: &str, name: &str, _: Dependents) -> Result<()> {
        let Some(object) = self.get(kind, name)? else { return Ok(()) };
        let is_managed = object["metadata"]["annotations"]["strimzi.io/managed"] != "false";
        assert!(kind != kinds::STRIMZI_TOPICS || !is_managed, "Strimzi would delete topic {name}");
        self.write(&key(kind, name), |store| store.delete(&key(kind, name), Actor::User))
    }

    fn is_allowed(&self, _: &str, _: &str) -> Result<bool> {
        Ok(true)
    }

    fn exec(&self, pod: &str, command: &[&str]) -> Result<String> {
        let id = pod.rsplit('-').next().unwrap().parse().unwrap();
        Ok(match command {
            ["id", _] => "1001\n".to_owned(),
            ["cat", path] if path.ends_with("/meta.properties") => {
                let Volume::Formatted { cluster, directory } = self.world.lock().volumes[pod].clone() else {
                    panic!("{pod} is empty")
                };
                format!("node.id={id}\ncluster.id={cluster}\ndirectory.id={directory}\n")
            }
            ["cat", _] => source::properties(self.kind, id),
            _ => {
                let slices = self.list("endpointslices", "kubernetes.io/service-name=old-headless")?;
                let own =
                    slices.iter().flat_map(|it| items(&it["endpoints"])).filter(|it| it["hostname"] == pod);
                own.map(|it| text(&it["addresses"][0])).collect()
            }
        })
    }

    fn voters(&self, controller: &NodeEndpoint) -> Result<BTreeMap<i32, bool>> {
        self.ask(controller, |kafka, id| {
            let voters = kafka.voters.as_ref().filter(|_| kafka.leader == Some(id))?;
            Some(voters.iter().map(|it| (it.id, kafka.live_voters().contains(&it.id))).collect())
        })
    }

    fn metadata(&self, broker: &NodeEndpoint) -> Result<ClusterMetadata> {
        self.ask(broker, |kafka, _| {
            let brokers =
                kafka.image.cluster.brokers.values().filter(|it| !it.fenced).map(|it| it.id).collect();
            let mut metadata = ClusterMetadata { brokers, ..ClusterMetadata::default() };
            for (topic, index, it) in kafka.partitions() {
                let partition = PartitionReplicas {
                    leader: it.leader,
                    replicas: it.replicas.to_vec(),
                    isr: it.isr.to_vec(),
                };
                metadata.topics.entry(topic.name.to_string()).or_default().insert(index, partition);
            }
            Some(metadata)
        })
    }

    fn broker_config(&self, broker: &NodeEndpoint, _: i32) -> Result<EffectiveConfig> {
        self.ask(broker, |_, _| Some(EffectiveConfig::default()))
    }

    fn topic_configs(
        &self,
        broker: &NodeEndpoint,
        topics: &[String],
    ) -> Result<BTreeMap<String, EffectiveConfig>> {
        self.ask(broker, |_, _| {
            Some(topics.iter().map(|it| (it.clone(), EffectiveConfig::default())).collect())
        })
    }

    fn scram_credentials(&self, broker: &NodeEndpoint) -> Result<Vec<(String, String)>> {
        self.ask(broker, |_, _| Some(Vec::new()))
    }

    fn accepts_login(&self, _: &NodeEndpoint) -> Result<bool> {
        unreachable!("the modeled source has no SCRAM credentials")
    }

    fn features(&self, node: &NodeEndpoint) -> Result<BTreeMap<String, i16>> {
        let levels = [
            (MetadataVersion::FEATURE, MetadataVersion::LATEST.level()),
            ("kraft.version", self.kraft_version.get()),
        ];
        self.ask(node, |_, _| Some(levels.map(|(name, level)| (name.to_owned(), level)).into()))
    }

    fn upgrade_feature(&self, controller: &NodeEndpoint, _: &str, level: i16) -> Result<()> {
        self.ask(controller, |kafka, id| (kafka.leader == Some(id)).then(|| self.kraft_version.set(level)))
    }

    fn now(&self) -> i64 {
        clock::now().as_second()
    }

    fn sleep(&self, seconds: u32) {
        (0..seconds).for_each(|_| self.tick());
    }

    fn say(&self, line: &str) {
        self.world.lock().log(format!("plugin: {line}"));
    }
}
