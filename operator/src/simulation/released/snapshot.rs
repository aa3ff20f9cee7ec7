//! Loads what a release stored on a real cluster into the simulation. `tests/e2e/write_release_objects.py`
//! describes the files.

use crate::simulation::{
    api::{Actor, CLUSTERS, Key, PODS, items, text},
    harness::Harness,
    kafka::Kafka,
    kubelet::Volume,
    manifests::NAMESPACE,
    play::{DesiredResources, ScenarioDriver},
    world::World,
};
use bytes::Bytes;
use jiff::Timestamp;
use ottla_api::names;
use ottla_quorum::{MetadataRecord, VoterSet, control::ControlRecord};
use ottla_wire::batch::batches;
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// Replaces the message of each stored `Ready` condition, which shows whether the operator has rewritten it.
pub const STALE_MESSAGE: &str = "written by the release";
/// How long the nodes get to start before the operator does.
const START_SECONDS: u64 = 40;

/// The directory of each release that has a fixture.
pub fn releases() -> Vec<PathBuf> {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests");
    let fixtures = tests.join("released-objects");

    let last = fs::read_to_string(tests.join("releases.txt")).unwrap();
    assert!(fixtures.join(last.trim()).exists(), "run tests/write-release-objects.sh for {last}");
    fs::read_dir(fixtures).unwrap().map(|entry| entry.unwrap().path()).collect()
}

pub fn read_json(file: &Path) -> Value {
    serde_json::from_slice(&fs::read(file).unwrap()).unwrap()
}

pub fn key_of(object: &Value) -> Key {
    let plural = format!("{}s", text(&object["kind"]).to_lowercase()).replace("policys", "policies");
    Key::new(&plural, text(&object["metadata"]["namespace"]), text(&object["metadata"]["name"]))
}

/// One moment of a cluster.
pub struct Snapshot {
    stored: Value,
    metadata_log: Bytes,
}

impl Snapshot {
    pub fn read(release: &Path, name: &str) -> Self {
        let stored = read_json(&release.join(format!("{name}.json")));
        Self { stored, metadata_log: fs::read(release.join(format!("{name}.metadata"))).unwrap().into() }
    }

    pub fn objects(&self) -> &[Value] {
        items(&self.stored["objects"])
    }

    pub fn cluster_id(&self) -> &str {
        text(&self.stored["volumes"].as_object().unwrap().values().next().unwrap()["clusterId"])
    }

    /// The cluster's metadata and voters, without running nodes.
    pub fn kafka(&self) -> Kafka {
        let mut kafka = Kafka::new(self.cluster_id());
        let mut voters = None;
        for batch in batches(&self.metadata_log).map(Result::unwrap) {
            for record in batch.records().unwrap().map(Result::unwrap) {
                if !batch.header.is_control() {
                    replay(&mut kafka, MetadataRecord::decode(record.value.unwrap()).unwrap());
                } else if let ControlRecord::Voters(set) =
                    ControlRecord::decode(record.key.as_ref(), record.value).unwrap()
                {
                    voters = Some(VoterSet::from_record(&set));
                }
            }
        }

        let voters = voters.unwrap();
        kafka.bootstrap(&initial_controllers(&voters), voters.ids().next().unwrap());
        kafka
    }

    /// The nodes run in their pods, from the release's ConfigMaps and Secrets. Today's operator starts next.
    pub fn resume(&self) -> ScenarioDriver {
        let mut harness = self.harness();
        let mut world = harness.world.lock();
        world.clusters.insert(self.cluster_id().to_owned(), self.kafka());
        for (name, identity) in self.stored["volumes"].as_object().unwrap() {
            let cluster = text(&identity["clusterId"]).to_owned();
            let directory = text(&identity["directoryId"]).parse().unwrap();
            world.volumes.insert(name.clone(), Volume::Formatted { cluster, directory });
        }
        for object in self.objects() {
            load(&mut world, before_the_start(object));
        }
        world.faults.is_operator_down = true;
        drop(world);

        harness.downtime = START_SECONDS * 1000;
        harness.run_for(START_SECONDS).unwrap();
        for cluster in self.objects().iter().filter(|object| key_of(object).kind == CLUSTERS) {
            load(&mut harness.world.lock(), cluster.clone());
        }
        ScenarioDriver { harness, desired: DesiredResources::default() }
    }

    /// The cluster's namespace is empty, and only the backup of `lost` is left.
    pub fn after_disaster(&self, mut lost: Kafka) -> ScenarioDriver {
        let mut harness = self.harness();
        harness.skip_days(1);
        lost.nodes.clear();

        let mut world = harness.world.lock();
        world.clusters.insert(self.cluster_id().to_owned(), lost);
        world.invariants.has_lost_namespace = true;
        for object in self.objects().iter().filter(|object| key_of(object).namespace != NAMESPACE) {
            load(&mut world, object.clone());
        }
        drop(world);

        harness.run_for(10).unwrap();
        ScenarioDriver { harness, desired: DesiredResources::default() }
    }

    /// Its clock starts at the snapshot's time, so the certificates never expire.
    fn harness(&self) -> Harness {
        let mut harness = Harness::new(0);
        harness.set_wall_clock(text(&self.stored["time"]).parse::<Timestamp>().unwrap());
        harness.runs_connect = true;

        // The simulation does not run Connect's workers, so they stay on their Kubernetes node.
        for kube_node in self.objects().iter().filter_map(|pod| pod["spec"]["nodeName"].as_str()) {
            drop(harness.world.lock().kube.create(&Key::new("nodes", "", kube_node), json!({}), Actor::User));
        }
        harness
    }
}

fn replay(kafka: &mut Kafka, record: MetadataRecord) {
    use MetadataRecord::{BeginTransaction, EndTransaction, NoOp};
    if !matches!(record, BeginTransaction(_) | EndTransaction(_) | NoOp(_)) {
        kafka.append(record);
    }
}

fn initial_controllers(voters: &VoterSet) -> String {
    let entries = voters.iter().map(|voter| {
        let endpoint = &voter.endpoints[0];
        format!("{}@{}:{}:{}", voter.id, endpoint.host, endpoint.port, voter.directory_id)
    });
    entries.collect::<Vec<_>>().join(",")
}

/// The modeled kubelet starts only the pods that it has scheduled, and no cluster is ready until then.
fn before_the_start(object: &Value) -> Value {
    let mut object = object.clone();
    let kind = key_of(&object).kind;
    if kind == PODS && object["metadata"]["labels"][names::NODE].is_string() {
        object["spec"].as_object_mut().unwrap().remove("nodeName");
        object["status"] = json!({"phase": "Pending"});
    } else if kind == CLUSTERS {
        object["status"] = Value::Null;
    }
    object
}

fn load(world: &mut World, mut object: Value) {
    let managers = items(&object["metadata"]["managedFields"]).iter();
    let patched = managers.filter_map(|manager| manager["fieldsV1"]["f:status"].as_object());
    let fields = patched.flat_map(|status| status.keys()).filter_map(|field| field.strip_prefix("f:"));
    world.kube.patched_status_fields.extend(fields.map(str::to_owned));

    let key = key_of(&object);
    let conditions = object.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
    for condition in conditions.filter(|_| key.kind.starts_with("kafka")).into_iter().flatten() {
        if condition["type"] == "Ready" {
            condition["message"] = json!(STALE_MESSAGE);
        }
    }
    world.kube.load(&key, object);
}
