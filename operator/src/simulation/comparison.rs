//! Test scenarios ("histories") that also run on a kind cluster, to validate the simulation against
//! Kubernetes.
//!
//! `tests/simulated-histories.json` records what the user does in each step, and how the objects change in
//! the simulation. `tests/e2e/test_simulated_histories.py` repeats the steps on kind and expects the same.

use super::{
    api::{
        Actor, CLUSTERS, CONFIG_MAPS, Key, Object, PODS, PVCS, SECRETS, SERVICES, STATEFUL_SETS, TOPICS,
        USERS, items, text,
    },
    history::{History, Step},
    manifests::NAMESPACE,
    play::ScenarioDriver,
    world::World,
};
use ottla_api::names;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/simulated-histories.json");
const RESOURCES: [&str; 3] = [CLUSTERS, TOPICS, USERS];
const CHILDREN: [&str; 8] =
    [PVCS, CONFIG_MAPS, SECRETS, SERVICES, STATEFUL_SETS, PODS, "networkpolicies", "poddisruptionbudgets"];

fn histories() -> [(&'static str, History); 5] {
    use Step::*;
    let history =
        |replicas, is_secured, steps: &[Step]| History { replicas, is_secured, steps: steps.into() };
    [
        ("edits", history(3, true, &[EditDynamic, EditStatic, DeleteUser(0), DeleteTopic(1)])),
        ("scaling", history(1, false, &[Scale(3), Scale(4), Scale(3)])),
        ("reapply", history(1, true, &[Reapply, ReapplyWithoutUser(1)])),
        ("hibernation", history(1, false, &[ToggleHibernation, EditStatic, ToggleHibernation])),
        ("repairs", history(3, false, &[DeleteOfNode(PODS, 1), DeleteOfNode(STATEFUL_SETS, 2), ToggleTypo])),
    ]
}

/// Describes the objects of a history, step by step.
#[derive(Default)]
struct Recorder {
    /// The resource version at the end of the previous step.
    version: usize,
    /// The UIDs that each name has had at the end of a step.
    uids: BTreeMap<Key, BTreeSet<String>>,
    objects: BTreeSet<String>,
}

impl Recorder {
    fn record(&mut self, step: &str, world: &World) -> Value {
        let mut deleted = Vec::new();
        let mut applied = Vec::new();
        for change in world.kube.changes[self.version..].iter().filter(|change| change.by == Actor::User) {
            let changed = &change.after;
            if change.is_removed || changed.is_terminating() {
                deleted.push(changed.key.to_string());
            } else if RESOURCES.contains(&changed.key.kind.as_str()) {
                applied.push(
                    json!({"kind": changed["kind"], "name": changed.key.name, "spec": changed["spec"]}),
                );
            }
        }

        let is_child = |object: &Object| object["metadata"]["labels"][names::CLUSTER].is_string();
        let list = |kind: &str| world.kube.list(kind, NAMESPACE);
        let children = CHILDREN.into_iter().flat_map(list).filter(|object| is_child(object));
        let all = RESOURCES.into_iter().flat_map(list).chain(children);
        let after: BTreeSet<_> = all.map(|object| self.describe(&object)).collect();
        let before = std::mem::replace(&mut self.objects, after.clone());
        self.version = world.kube.changes.len();

        json!({"step": step, "delete": deleted, "apply": applied,
            "gone": &before - &after, "new": &after - &before})
    }

    /// A one-line summary of the object's platform-independent attributes. The e2e test has the same
    /// function.
    fn describe(&mut self, object: &Object) -> String {
        let uids = self.uids.entry(object.key.clone()).or_default();
        uids.insert(object.uid().to_owned());

        let mut attributes = vec![format!("{} #{}", object.key, uids.len())];
        let owners = items(&object["metadata"]["ownerReferences"]).iter();
        attributes.extend(owners.map(|owner| format!("owner={}", text(&owner["kind"]))));
        attributes.extend(object["spec"]["replicas"].as_i64().map(|count| format!("replicas={count}")));
        attributes.extend(object["data"].as_object().into_iter().flat_map(|data| data.keys().cloned()));
        for type_ in ["Ready", "Progressing", "Degraded"] {
            attributes
                .extend(object.condition(type_)["status"].as_str().map(|status| format!("{type_}={status}")));
        }

        attributes[1..].sort();
        attributes.join(" ")
    }
}

fn record(history: &History) -> Vec<Value> {
    let mut driver = ScenarioDriver::new(0, history);
    let mut recorder = Recorder::default();
    let steps = [None].into_iter().chain(history.steps.iter().map(Some));
    let record_step = |step: Option<&Step>| {
        if let Some(step) = step {
            driver.run_step(*step).unwrap();
        }
        // A resource that was still terminating has to be applied again.
        for _ in 0..2 {
            driver.apply();
            driver.harness.run_for(200).unwrap();
        }
        let name = step.map_or("Create".to_owned(), |step| format!("{step:?}"));
        recorder.record(&name, &driver.harness.world.lock())
    };

    steps.map(record_step).collect()
}

#[test]
fn the_recorded_histories_are_current() {
    let all = histories().map(|(name, history)| (name, super::on_large_stack(|| record(&history))));
    let actual = format!("{:#}\n", json!(BTreeMap::from(all)));
    if std::env::var_os("OTTLA_RECORD_HISTORIES").is_some() {
        std::fs::write(FILE, &actual).unwrap();
    }

    assert!(
        std::fs::read_to_string(FILE).unwrap() == actual,
        "{FILE} is out of date: run this test with OTTLA_RECORD_HISTORIES=1, and review the difference"
    );
}
