use super::{super::tests, *};
use crate::{
    cluster::{
        act::ActionOutcome, observe::Observed, plan::restart::gate::RolloutBlocker, spec::ValidatedCluster,
    },
    fixtures::{cluster, initial_pvcs, validated},
};
use ottla_api::{
    KafkaCluster, KafkaClusterStatus,
    reasons::cluster::{
        APPLY_REFUSED, BROKER_FENCED, BROKER_UNREACHED, CONFIGURATION_PENDING, CONFIGURATION_REFUSED,
        INVALID_SPEC,
    },
};
use serde_json::json;

/// The data that `StatusInputs` borrows.
struct Fixture {
    resource: KafkaCluster,
    cluster: ValidatedCluster,
    observed: Observed,
    actions: ActionOutcome,
    health_problem: Option<HealthProblem>,
}

impl Fixture {
    /// A ready single-node cluster.
    fn ready() -> Self {
        let resource = cluster(|_| {});
        let cluster = validated(&resource, &Observed::default()).unwrap();
        let observed = tests::observed(&cluster, "Bound", Some(tests::ready()), true);
        let actions = tests::action_outcome(&cluster, &observed);
        Self { resource, cluster, observed, actions, health_problem: None }
    }

    fn outcome(&self) -> Outcome {
        let inputs = StatusInputs::new(&self.resource, &self.cluster, &self.observed, &self.actions);
        outcome(&StatusInputs { health_problem: self.health_problem.clone(), ..inputs })
    }

    fn set_phase(&mut self, phase: &str) {
        self.observed.pvcs[0].status = Some(serde_json::from_value(json!({"phase": phase})).unwrap());
    }

    fn set_pod(&mut self, status: serde_json::Value) {
        self.observed.pods[0].status = Some(serde_json::from_value(status).unwrap());
    }
}

#[test]
fn reports_the_outcome_with_the_highest_priority() {
    let mut fixture = Fixture::ready();
    let node = NodeId(0);
    fixture.cluster.mode = Mode::Hibernated;
    fixture.resource.status = Some(KafkaClusterStatus { voters: vec![0, 1, 2], ..Default::default() });
    fixture.set_phase("Lost");
    fixture.set_pod(json!({"containerStatuses": [{
        "name": "broker", "image": "", "imageID": "", "ready": false, "restartCount": 3,
        "state": {"waiting": {"reason": "CrashLoopBackOff"}},
    }]}));
    fixture.observed.foreign_pvcs.push("data-0-other-main-0".to_owned());
    fixture.actions.scale_down.pending.insert(node, "leaves".to_owned());
    fixture.actions.scale_down.blocked.insert(node);
    fixture.actions.quorum = Some(quorum::QuorumPlan::Blocked("x".to_owned()));
    fixture.actions.restart.is_requested = true;
    fixture.actions.moves.status.filling = vec![0];
    fixture.actions.dynamic_config.not_in_effect = Some((CONFIGURATION_PENDING, "x".to_owned()));
    fixture.health_problem = Some(HealthProblem::Persistent(Outcome::degraded(BROKER_FENCED, "x", true)));
    fixture.actions.restart.blocker = Some(RolloutBlocker::Paused);

    type Fix = fn(&mut Fixture);
    let order: [(&str, Fix); 14] = [
        ("Pausing", |fixture| fixture.cluster.mode = Mode::Running),
        ("QuorumLost", |fixture| fixture.actions.voters = Some(vec![0, 1, 2])),
        ("VolumeLost", |fixture| fixture.set_phase("Bound")),
        ("PodFailing", |fixture| fixture.set_pod(tests::ready())),
        ("ClaimConflict", |fixture| fixture.observed.foreign_pvcs.clear()),
        ("ScaleDownBlocked", |fixture| fixture.actions.scale_down.blocked.clear()),
        ("QuorumChanging", |fixture| fixture.actions.quorum = None),
        ("ScalingDown", |fixture| fixture.actions.scale_down.pending.clear()),
        ("Restarting", |fixture| fixture.actions.restart.is_requested = false),
        ("Rebalancing", |fixture| fixture.actions.moves.status.filling.clear()),
        ("ConfigurationPending", |fixture| fixture.actions.dynamic_config.not_in_effect = None),
        ("BrokerFenced", |fixture| fixture.health_problem = None),
        ("RolloutHeld", |fixture| fixture.actions.restart.blocker = None),
        ("Ready", |_| {}),
    ];

    for (reason, fix) in order {
        assert_eq!(fixture.outcome().reason, reason);
        fix(&mut fixture);
    }
}

#[test]
fn unapplied_dynamic_config_delays_readiness() {
    let mut fixture = Fixture::ready();
    let ready = |generation| Outcome::ready("x").conditions(&[], generation, jiff::Timestamp::UNIX_EPOCH);
    let mut state = |reason, conditions| {
        fixture.resource.status = Some(KafkaClusterStatus { conditions, ..Default::default() });
        fixture.actions.dynamic_config.not_in_effect = Some((reason, "x".to_owned()));
        fixture.outcome().state
    };

    assert_eq!(state(CONFIGURATION_PENDING, Vec::new()), State::Progressing, "it has never been in effect");
    assert_eq!(state(BROKER_UNREACHED, ready(Some(0))), State::ReadyProgressing, "the spec has changed");
    assert_eq!(state(BROKER_UNREACHED, ready(Some(1))), State::Ready);
    assert_eq!(state(CONFIGURATION_REFUSED, Vec::new()), State::Ready, "waiting would not fix it");
}

#[test]
fn a_transient_problem_is_reported_only_if_it_was_before() {
    let mut fixture = Fixture::ready();
    fixture.health_problem = Some(HealthProblem::Transient { last_reported: None });
    assert_eq!(fixture.outcome().reason, "Ready");

    let last_reported = Some(Outcome::degraded(BROKER_FENCED, "x", true));
    fixture.health_problem = Some(HealthProblem::Transient { last_reported });
    assert_eq!(fixture.outcome().reason, "BrokerFenced");
}

#[test]
fn names_missing_controllers_of_retained_pvcs() {
    let mut fixture = Fixture::ready();
    let hint = "belong to controllers demo-main-0, which are missing from spec.nodePools";
    let has_hint = |fixture: &Fixture| fixture.outcome().message.contains(hint);
    fixture.observed.pvcs = initial_pvcs(&fixture.resource);
    fixture.observed.pods.clear();
    assert!(!has_hint(&fixture), "the controllers are unchanged");

    let renamed = cluster(|spec| spec["nodePools"][0]["name"] = "other".into());
    fixture.cluster = validated(&renamed, &fixture.observed).unwrap();
    assert_eq!(fixture.outcome().state, State::Progressing);
    assert!(has_hint(&fixture));

    fixture.actions.voters = Some(vec![0]);
    assert!(!has_hint(&fixture), "its voters are known");
}

#[test]
fn hibernated_and_paused_are_the_same_mode() {
    use kube::CustomResourceExt;
    let schema = json!(KafkaCluster::crd().spec.versions[0].schema);
    let field = &schema["openAPIV3Schema"]["properties"]["spec"]["properties"]["mode"];
    assert_eq!(field["default"], "running");

    for mode in ["hibernated", "paused"] {
        assert_eq!(cluster(|spec| spec["mode"] = json!(mode)).spec.mode, Mode::Hibernated);
        assert!(field["enum"].as_array().unwrap().contains(&json!(mode)));
    }
}

#[test]
fn a_refused_object_does_not_hide_hibernation() {
    let is_hibernated = |outcome: Outcome| {
        let mut resource = cluster(|spec| spec["mode"] = json!("hibernated"));
        let conditions = outcome.conditions(&[], None, jiff::Timestamp::UNIX_EPOCH);
        resource.status = Some(KafkaClusterStatus { conditions, ..KafkaClusterStatus::default() });
        resource.is_hibernated()
    };
    let refused = |fixture: &Fixture| {
        with_refusal(fixture.outcome(), (APPLY_REFUSED, "Service demo: denied".to_owned()))
    };

    let mut fixture = Fixture::ready();
    assert!(!is_hibernated(refused(&fixture)), "the nodes run with the last valid spec");
    assert!(!is_hibernated(Outcome::degraded(INVALID_SPEC, "spec.config: unknown key", false)));

    fixture.cluster.mode = Mode::Hibernated;
    assert_eq!(fixture.outcome().reason, "Pausing");
    assert!(is_hibernated(refused(&fixture)));

    fixture.observed = Observed::default();
    assert_eq!(fixture.outcome().reason, "Paused");
    assert!(is_hibernated(refused(&fixture)));
    assert!(is_hibernated(fixture.outcome()));
}

#[test]
fn a_majority_of_the_voters_on_one_kubernetes_node_is_a_warning() {
    let mut fixture = Fixture::ready();
    fixture.resource = cluster(|spec| spec["nodePools"][0]["replicas"] = json!(3));
    fixture.cluster = validated(&fixture.resource, &Observed::default()).unwrap();
    fixture.observed = crate::fixtures::observed_running(&fixture.resource);
    fixture.actions.voters = Some(vec![0, 1, 2]);
    let mut warnings = |hosts: [&str; 3]| {
        for (pod, host) in fixture.observed.pods.iter_mut().zip(hosts) {
            pod.spec.as_mut().unwrap().node_name = Some(host.to_owned());
        }
        StatusInputs::new(&fixture.resource, &fixture.cluster, &fixture.observed, &fixture.actions)
            .status()
            .warnings
    };

    assert!(warnings(["a", "b", "c"]).is_empty());
    assert!(warnings(["a", "b", "b"])[0].contains("2 of 3 voters run on Kubernetes node b"));
}
