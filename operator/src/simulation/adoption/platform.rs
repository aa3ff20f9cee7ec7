//! The kubectl plugin's I/O, backed by the simulation. Kafka's protocol and the admission policy's CEL are
//! not modeled.

use super::{AdoptionRun, source};
use crate::{
    clock,
    simulation::{
        api::{Actor, Key, Store, WriteResult, items, text},
        kafka::Kafka,
        kubelet::Volume,
        manifests::NAMESPACE,
    },
};
use ottla_adoption::{
    AdoptionError, Platform, kinds,
    platform::{
        AclBinding, CascadePolicy, ClusterMetadata, EffectiveConfig, KafkaProperties, NodeEndpoint,
        PartitionReplicas,
    },
};
use ottla_api::names;
use ottla_quorum::{MetadataVersion, image::ConfigResource};
use ottla_testkit_kube::matches_label_selector;
use ottla_wire::{
    Str,
    records::metadata::{
        AccessControlEntryRecord, RemoveAccessControlEntryRecord, RemoveUserScramCredentialRecord,
    },
};
use serde_json::Value;
use std::collections::BTreeMap;

type Result<T> = std::result::Result<T, AdoptionError>;

pub const CRASH: &str = "the plugin crashes";
const SHA_512: i8 = 2;

fn key(kind: &str, name: &str) -> Key {
    let (plural, group) = kind.split_once('.').unwrap_or((kind, ""));
    let prefix = if group == "kafka.strimzi.io" { "strimzi-" } else { "" };
    Key::new(&format!("{prefix}{plural}"), if kind == kinds::NODES { "" } else { NAMESPACE }, name)
}

fn properties(values: &BTreeMap<Str, Str>) -> KafkaProperties {
    values.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

fn binding(record: &AccessControlEntryRecord) -> AclBinding {
    AclBinding {
        principal: record.principal.to_string(),
        host: record.host.to_string(),
        resource_type: record.resource_type,
        resource_name: record.resource_name.to_string(),
        pattern_type: record.pattern_type,
        operation: record.operation,
        permission_type: record.permission_type,
    }
}

impl AdoptionRun {
    fn write(&self, object_key: &Key, write: impl FnOnce(&mut Store) -> WriteResult) -> Result<()> {
        let mut world = self.world.lock();
        let before = world.kube.changes.len();
        write(&mut world.kube).map_err(|error| AdoptionError::Request(error.2))?;
        if world.kube.changes.len() == before {
            return Ok(());
        }
        world.log(format!("plugin: writes {object_key}"));
        self.count_write()
    }

    fn alter(&self, broker: &NodeEndpoint, change: impl FnOnce(&mut Kafka)) -> Result<()> {
        self.query_node(broker, |kafka, _| kafka.leader)?;
        change(self.world.lock().clusters.get_mut(source::CLUSTER_ID).unwrap());
        self.count_write()
    }

    fn count_write(&self) -> Result<()> {
        self.writes_left.set(self.writes_left.get().saturating_sub(1));
        if self.writes_left.get() == 0 { Err(AdoptionError::Precondition(CRASH.to_owned())) } else { Ok(()) }
    }

    fn select(&self, kind: &str, namespace: &str, selector: &str) -> Vec<Value> {
        let all = self.world.lock().kube.list(&key(kind, "").kind, namespace);
        all.iter()
            .filter(|object| matches_label_selector(object, selector))
            .map(|object| Value::clone(object))
            .collect()
    }

    fn query_node<T>(
        &self,
        target: &NodeEndpoint,
        respond: impl FnOnce(&Kafka, i32) -> Option<T>,
    ) -> Result<T> {
        let world = self.world.lock();
        let node = world
            .sandboxes
            .values()
            .find(|sandbox| sandbox.pod.key.name == target.pod)
            .and_then(|sandbox| world.node(sandbox));
        let response = node
            .filter(|node| node.listens_on(target.port))
            .and_then(|node| respond(world.kafka()?, node.id));
        response
            .ok_or_else(|| AdoptionError::Request(format!("{}:{} does not answer", target.pod, target.port)))
    }
}

impl Platform for AdoptionRun {
    fn get(&self, kind: &str, name: &str) -> Result<Option<Value>> {
        Ok(self.world.lock().kube.get(&key(kind, name)).map(|object| Value::clone(&object)))
    }

    fn list(&self, kind: &str, selector: &str) -> Result<Vec<Value>> {
        Ok(self.select(kind, NAMESPACE, selector))
    }

    fn list_all_namespaces(&self, kind: &str, selector: &str) -> Result<Vec<Value>> {
        Ok(self.select(kind, "", selector))
    }

    fn create(&self, kind: &str, object: &Value) -> Result<()> {
        let key = key(kind, text(&object["metadata"]["name"]));
        self.write(&key, |store| store.create(&key, object.clone(), Actor::User))
    }

    fn dry_run(&self, object: &Value) -> Result<()> {
        let Some(pvc) = object["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"].as_str() else {
            return Ok(());
        };
        let variable_index = usize::from(object["metadata"]["labels"][names::CLUSTER].is_string());
        match self
            .list(kinds::ADMISSION_POLICIES, "")?
            .iter()
            .find(|policy| text(&policy["spec"]["variables"][variable_index]["expression"]).contains(pvc))
        {
            Some(policy) => Err(AdoptionError::Request(format!("denied by {}", policy["metadata"]["name"]))),
            None => Ok(()),
        }
    }

    fn patch(&self, kind: &str, name: &str, patch: &Value) -> Result<()> {
        self.write(&key(kind, name), |store| store.patch(&key(kind, name), Actor::User, patch))
    }

    fn delete(&self, kind: &str, name: &str, _: CascadePolicy) -> Result<()> {
        let Some(object) = self.get(kind, name)? else { return Ok(()) };
        let is_managed = object["metadata"]["annotations"]["strimzi.io/managed"] != "false";
        assert!(kind != kinds::STRIMZI_TOPICS || !is_managed, "Strimzi would delete topic {name}");
        self.write(&key(kind, name), |store| store.delete(&key(kind, name), Actor::User))
    }

    fn is_allowed(&self, _: &str, _: &str) -> Result<bool> {
        Ok(true)
    }

    fn is_allowed_in(&self, _: &str, _: &str, _: &str) -> Result<bool> {
        Ok(true)
    }

    fn delete_in(&self, namespace: &str, kind: &str, name: &str) -> Result<()> {
        let key = Key::new(kind, namespace, name);
        if self.world.lock().kube.get(&key).is_none() {
            return Ok(());
        }
        self.write(&key, |store| store.delete(&key, Actor::User))
    }

    fn exec(&self, pod: &str, command: &[&str]) -> Result<String> {
        let id = || source::node_id(pod).unwrap();
        Ok(match command {
            ["id", _] => "1001\n".to_owned(),
            ["cat", path] if path.ends_with("/meta.properties") => {
                let Volume::Formatted { cluster, directory } = self.world.lock().volumes[pod].clone() else {
                    panic!("{pod} is empty")
                };
                format!("node.id={}\ncluster.id={cluster}\ndirectory.id={directory}\n", id())
            }
            ["cat", _] => source::properties(self.kind, self.layout, id()),
            _ => {
                let slices = self.list("endpointslices", "kubernetes.io/service-name=old-headless")?;
                let pod_endpoints = slices
                    .iter()
                    .flat_map(|slice| items(&slice["endpoints"]))
                    .filter(|endpoint| endpoint["hostname"] == pod);
                pod_endpoints.map(|endpoint| text(&endpoint["addresses"][0])).collect()
            }
        })
    }

    fn voters(&self, controller: &NodeEndpoint) -> Result<BTreeMap<i32, bool>> {
        self.query_node(controller, |kafka, id| {
            let voters = kafka.voters.as_ref().filter(|_| kafka.leader == Some(id))?;
            Some(voters.iter().map(|voter| (voter.id, kafka.live_voters().contains(&voter.id))).collect())
        })
    }

    fn metadata(&self, broker: &NodeEndpoint) -> Result<ClusterMetadata> {
        self.query_node(broker, |kafka, _| {
            let brokers = kafka
                .image
                .cluster
                .brokers
                .values()
                .filter(|broker| !broker.fenced)
                .map(|broker| broker.id)
                .collect();
            let mut metadata = ClusterMetadata { brokers, ..ClusterMetadata::default() };
            for (topic, index, state) in kafka.partitions() {
                let partition = PartitionReplicas {
                    leader: state.leader,
                    replicas: state.replicas.to_vec(),
                    isr: state.isr.to_vec(),
                };
                metadata.topics.entry(topic.name.to_string()).or_default().insert(index, partition);
            }
            Some(metadata)
        })
    }

    fn broker_config(&self, broker: &NodeEndpoint, _: i32) -> Result<EffectiveConfig> {
        self.query_node(broker, |kafka, id| {
            let mut dynamic = properties(&kafka.image.configs.default_broker());
            dynamic.extend(properties(&kafka.image.configs.broker(id)));
            // Apache Kafka normalizes lists, and Ottla returns them as they are stored.
            if broker.pod.starts_with("old-") {
                for value in dynamic.values_mut() {
                    *value = value.replace(", ", ",");
                }
            }
            Some(EffectiveConfig { all: dynamic.clone(), explicit: dynamic.clone(), dynamic })
        })
    }

    fn delete_broker_config(&self, broker: &NodeEndpoint, id: i32, key: &str) -> Result<()> {
        self.alter(broker, |kafka| kafka.configure(&ConfigResource::broker(id), key, None))
    }

    fn topic_configs(
        &self,
        broker: &NodeEndpoint,
        topics: &[String],
    ) -> Result<BTreeMap<String, EffectiveConfig>> {
        self.query_node(broker, |kafka, _| {
            let config = |name: &str| EffectiveConfig {
                explicit: properties(&kafka.image.configs.topic(name)),
                ..EffectiveConfig::default()
            };
            Some(topics.iter().map(|topic| (topic.clone(), config(topic))).collect())
        })
    }

    fn scram_credentials(&self, broker: &NodeEndpoint) -> Result<Vec<(String, String)>> {
        self.query_node(broker, |kafka, _| {
            let name = |code: i8| if code == SHA_512 { "SCRAM-SHA-512" } else { "SCRAM-SHA-256" };
            let credentials = kafka.image.security.scram.keys();
            Some(credentials.map(|(code, user)| (user.to_string(), name(*code).to_owned())).collect())
        })
    }

    fn delete_scram_sha_512(&self, broker: &NodeEndpoint, user: &str) -> Result<()> {
        let record =
            RemoveUserScramCredentialRecord { name: user.into(), mechanism: SHA_512, ..Default::default() };
        self.alter(broker, |kafka| kafka.append(record))
    }

    fn acls(&self, broker: &NodeEndpoint) -> Result<Vec<AclBinding>> {
        self.query_node(broker, |kafka, _| Some(kafka.image.security.acls.values().map(binding).collect()))
    }

    fn delete_acl(&self, broker: &NodeEndpoint, acl: &AclBinding) -> Result<()> {
        self.alter(broker, |kafka| {
            let id = kafka.image.security.acls.values().find(|record| binding(record) == *acl).unwrap().id;
            kafka.append(RemoveAccessControlEntryRecord { id, ..Default::default() });
        })
    }

    fn can_authenticate(&self, _: &NodeEndpoint) -> Result<bool> {
        unreachable!("the modeled chart has no SCRAM credentials")
    }

    fn features(&self, node: &NodeEndpoint) -> Result<BTreeMap<String, i16>> {
        let levels = [
            (MetadataVersion::FEATURE, MetadataVersion::LATEST.level()),
            ("kraft.version", self.kraft_version.get()),
        ];
        self.query_node(node, |_, _| Some(levels.map(|(name, level)| (name.to_owned(), level)).into()))
    }

    fn may_upgrade_features(&self, controller: &NodeEndpoint) -> Result<bool> {
        self.query_node(controller, |_, _| Some(true))
    }

    fn upgrade_feature(&self, controller: &NodeEndpoint, _: &str, level: i16) -> Result<()> {
        self.query_node(controller, |kafka, id| {
            (kafka.leader == Some(id)).then(|| self.kraft_version.set(level))
        })
    }

    fn now(&self) -> i64 {
        clock::now().as_second()
    }

    fn sleep(&self, seconds: u32) {
        (0..seconds).for_each(|_| self.tick());
    }

    fn print_progress(&self, line: &str) {
        self.output.borrow_mut().insert(line.to_owned());
        self.world.lock().log(format!("plugin: {line}"));
    }
}
