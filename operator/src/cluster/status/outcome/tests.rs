use super::{super::tests, *};
use crate::{
    cluster::{act::Done, observe::Observed, plan::restart::gate::Held, spec::ValidatedCluster},
    fixtures::{claims, cluster, validated},
};
use ottla_api::{KafkaCluster, KafkaClusterStatus};
use serde_json::json;

/// The inputs of `Findings`.
struct World {
    resource: KafkaCluster,
    cluster: ValidatedCluster,
    observed: Observed,
    done: Done,
    trouble: Option<Trouble>,
}

impl World {
    /// A ready single-node cluster.
    fn ready() -> Self {
        let resource = cluster(|_| {});
        let cluster = validated(&resource, &Observed::default()).unwrap();
        let observed = tests::observed(&cluster, "Bound", Some(tests::ready()), true);
        let done = tests::done(&cluster, &observed);
        Self { resource, cluster, observed, done, trouble: None }
    }

    fn outcome(&self) -> Outcome {
        let found = Findings::new(&self.resource, &self.cluster, &self.observed, &self.done);
        outcome(&Findings { trouble: self.trouble.clone(), ..found })
    }

    fn set_phase(&mut self, phase: &str) {
        self.observed.claims[0].status = Some(serde_json::from_value(json!({"phase": phase})).unwrap());
    }

    fn set_pod(&mut self, status: serde_json::Value) {
        self.observed.pods[0].status = Some(serde_json::from_value(status).unwrap());
    }
}

#[test]
fn reports_the_finding_with_the_highest_priority() {
    let mut world = World::ready();
    let node = NodeId(0);
    world.cluster.mode = Mode::Paused;
    world.resource.status = Some(KafkaClusterStatus { voters: vec![0, 1, 2], ..Default::default() });
    world.set_phase("Lost");
    world.set_pod(json!({"containerStatuses": [{
        "name": "broker", "image": "", "imageID": "", "ready": false, "restartCount": 3,
        "state": {"waiting": {"reason": "CrashLoopBackOff"}},
    }]}));
    world.observed.foreign_claims.push("data-0-other-main-0".to_owned());
    world.done.scale_down.held.insert(node, "leaves".to_owned());
    world.done.scale_down.blocked.insert(node);
    world.done.quorum = Some(quorum::Plan::Waits("x".to_owned()));
    world.done.restart.is_asked = true;
    world.done.moves.record.filling = vec![0];
    world.done.configured.lacks = Some((PENDING, "x".to_owned()));
    world.trouble = Some(Trouble::Lasting(Outcome::degraded("BrokerFenced", "x", true)));
    world.done.restart.held = Some(Held::Paused);

    type Fix = fn(&mut World);
    let order: [(&str, Fix); 14] = [
        ("Pausing", |world| world.cluster.mode = Mode::Running),
        ("QuorumLost", |world| world.done.voters = Some(vec![0, 1, 2])),
        ("VolumeLost", |world| world.set_phase("Bound")),
        ("PodFailing", |world| world.set_pod(tests::ready())),
        ("ClaimConflict", |world| world.observed.foreign_claims.clear()),
        ("ScaleDownBlocked", |world| world.done.scale_down.blocked.clear()),
        ("QuorumChanging", |world| world.done.quorum = None),
        ("ScalingDown", |world| world.done.scale_down.held.clear()),
        ("Restarting", |world| world.done.restart.is_asked = false),
        ("Rebalancing", |world| world.done.moves.record.filling.clear()),
        (PENDING, |world| world.done.configured.lacks = None),
        ("BrokerFenced", |world| world.trouble = None),
        ("RolloutHeld", |world| world.done.restart.held = None),
        ("Ready", |_| {}),
    ];

    for (reason, fix) in order {
        assert_eq!(world.outcome().reason, reason);
        mend(&mut world);
    }
}

#[test]
fn unapplied_dynamic_config_delays_readiness() {
    let mut world = World::ready();
    let ready = |generation| Outcome::ready("x").conditions(&[], generation, jiff::Timestamp::UNIX_EPOCH);
    let mut state = |reason, conditions| {
        world.resource.status = Some(KafkaClusterStatus { conditions, ..Default::default() });
        world.done.configured.lacks = Some((reason, "x".to_owned()));
        world.outcome().state
    };

    assert_eq!(state(PENDING, Vec::new()), State::Progressing, "it has never been in effect");
    assert_eq!(state(UNREACHED, ready(Some(0))), State::ReadyProgressing, "the spec has changed");
    assert_eq!(state(UNREACHED, ready(Some(1))), State::Ready);
    assert_eq!(state("ConfigurationRefused", Vec::new()), State::Ready, "waiting would not fix it");
}

#[test]
fn a_transient_problem_is_reported_only_if_it_was_before() {
    let mut world = World::ready();
    world.trouble = Some(Trouble::Passing { told_before: None });
    assert_eq!(world.outcome().reason, "Ready");

    let last_reported = Some(Outcome::degraded("BrokerFenced", "x", true));
    world.trouble = Some(Trouble::Passing { told_before: last_reported });
    assert_eq!(world.outcome().reason, "BrokerFenced");
}

#[test]
fn names_missing_controllers_of_retained_pvcs() {
    let mut world = World::ready();
    let hint = "belong to controllers demo-main-0, which are missing from spec.nodePools";
    let has_hint = |world: &World| world.outcome().message.contains(hint);
    world.observed.claims = claims(&world.resource);
    world.observed.pods.clear();
    assert!(!has_hint(&world), "the controllers are unchanged");

    let renamed = cluster(|spec| spec["nodePools"][0]["name"] = "other".into());
    world.cluster = validated(&renamed, &world.observed).unwrap();
    assert_eq!(world.outcome().state, State::Progressing);
    assert!(has_hint(&world));

    world.done.voters = Some(vec![0]);
    assert!(!has_hint(&world), "its voters are known");
}

#[test]
fn hibernated_and_paused_are_the_same_mode() {
    use kube::CustomResourceExt;
    let schema = json!(KafkaCluster::crd().spec.versions[0].schema);
    let field = &schema["openAPIV3Schema"]["properties"]["spec"]["properties"]["mode"];
    assert_eq!(field["default"], "running");

    for mode in ["hibernated", "paused"] {
        assert_eq!(cluster(|spec| spec["mode"] = json!(mode)).spec.mode, Mode::Paused);
        assert!(field["enum"].as_array().unwrap().contains(&json!(mode)));
    }
}

#[test]
fn a_majority_of_the_voters_on_one_kubernetes_node_is_a_warning() {
    let mut world = World::ready();
    world.resource = cluster(|spec| spec["nodePools"][0]["replicas"] = json!(3));
    world.cluster = validated(&world.resource, &Observed::default()).unwrap();
    world.observed = crate::fixtures::volumes_there(&world.resource);
    world.done.voters = Some(vec![0, 1, 2]);
    let mut warnings = |hosts: [&str; 3]| {
        for (pod, host) in world.observed.pods.iter_mut().zip(hosts) {
            pod.spec.as_mut().unwrap().node_name = Some(host.to_owned());
        }
        Findings::new(&world.resource, &world.cluster, &world.observed, &world.done).status().warnings
    };

    assert!(warnings(["a", "b", "c"]).is_empty());
    assert!(warnings(["a", "b", "b"])[0].contains("2 of 3 voters run on Kubernetes node b"));
}
