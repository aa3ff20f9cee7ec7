//! Runs the production operator against models of Kubernetes and Kafka, in virtual time and from a seed.
//!
//! A [`history`] is a test scenario of edits and faults. [`run_with_trace`] runs it, and the [`harness`]
//! advances the operator and the [`world`] in turn. [`invariants`] and [`convergence`] check the result. The
//! histories of [`combined`] mix tenants, restores and the other features.
//!
//! A seed replays exactly, apart from key material. For that, the operator uses only biased `select!`s, takes
//! its random numbers from [`crate::ids`], and never acts in the order of a hash map.

mod access;
mod admission;
mod adoption;
mod api;
mod backup_status;
mod combined;
mod comparison;
mod connections;
mod controllers;
mod convergence;
mod definitions;
mod ephemeral;
mod external_listeners;
mod harness;
mod history;
mod idle;
mod injected_bugs;
mod invariants;
mod kafka;
mod kubelet;
mod listeners;
mod load_balancers;
mod manifests;
mod manual_restarts;
mod outages;
mod paused;
mod play;
mod racks;
mod recovery;
mod refusals;
mod released;
mod routes;
mod tenant_restores;
mod tenants;
mod tiering;
mod topics;
mod two_operators;
mod unsupported_release;
mod withdrawn_access;
mod world;

use crate::fault_injection::{self, Bug};
use api::{Actor, USERS};
use harness::CheckResult;
use history::{History, Step};
use manifests::{DYNAMIC, TOPIC_NAMES, key};
use ottla_testkit::seeds;
use play::{ScenarioDriver, ensure};
use serde_json::json;
use tracing_subscriber::EnvFilter;
use world::World;

const SEEDS: &str = "OTTLA_OPERATOR";
/// Random histories in the fast tier.
const HISTORIES: u64 = 3;
/// Lines of the trace that a failure prints.
const TRACE_TAIL_LINES: usize = 60;

thread_local! {
    /// The memory limit of the operator's container, in bytes.
    pub(crate) static MEMORY_LIMIT: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
}

/// Runs a history. The error contains the violated invariant, the history and the end of the trace.
fn run(seed: u64, history: &History, bug: Option<Bug>) -> Result<(), String> {
    let (result, trace) = run_with_trace(seed, history, bug);
    result.map_err(|violation| {
        let tail = trace[trace.len().saturating_sub(TRACE_TAIL_LINES)..].join("\n");
        format!("{SEEDS}_SEED={seed} violates invariant {violation}\n{history:?}\n{tail}")
    })
}

/// Runs a history, and returns the result and the trace.
fn run_with_trace(seed: u64, history: &History, bug: Option<Bug>) -> (CheckResult, Vec<String>) {
    on_large_stack(|| {
        fault_injection::inject(bug);
        let _seed_guard = seeds::SeedGuard("OTTLA_OPERATOR_SEED", seed);
        let _logs = seeds::env_number("OTTLA_OPERATOR_SEED").map(|_| print_log());
        let mut driver = ScenarioDriver::new(seed, history);
        let result = driver.run_scenario(&history.steps);
        (result, std::mem::take(&mut driver.harness.world.lock().trace))
    })
}

/// Prints the operator's log and the trace of this thread, until the guard is dropped.
fn print_log() -> tracing::subscriber::DefaultGuard {
    let logs = tracing_subscriber::fmt().without_time().with_ansi(false).with_test_writer();
    let logs = logs.with_env_filter(EnvFilter::new("ottla_operator=info"));
    tracing::subscriber::set_default(logs.finish())
}

/// Runs a script on a new cluster. A failure prints the end of the trace.
fn run_script(seed: u64, history: &History, run: impl FnOnce(&mut ScenarioDriver) -> CheckResult + Send) {
    on_large_stack(|| {
        let mut driver = ScenarioDriver::new(seed, history);
        if let Err(failure) = run(&mut driver) {
            let trace = &driver.harness.world.lock().trace;
            panic!(
                "seed {seed}: {failure}\n{}",
                trace[trace.len().saturating_sub(TRACE_TAIL_LINES)..].join("\n")
            );
        }
    });
}

/// The operator's futures are large in a debug build.
fn on_large_stack<T: Send>(action: impl FnOnce() -> T + Send) -> T {
    let thread = std::thread::Builder::new().stack_size(64 << 20);
    std::thread::scope(|scope| thread.spawn_scoped(scope, action).unwrap().join().unwrap())
}

/// Runs steps on a secured cluster of three nodes.
fn assert_passes(steps: &[Step]) {
    let history = History { replicas: 3, is_secured: true, steps: steps.to_vec() };
    run(0, &history, None).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn a_new_cluster_becomes_ready_and_the_operator_stops_writing() {
    assert_passes(&[]);
}

#[test]
fn a_partial_restore_deletes_no_topic() {
    assert_passes(&[Step::RestoreWithoutTopic(2)]);
}

#[test]
fn a_topic_with_the_delete_policy_is_deleted_with_its_resource() {
    on_large_stack(|| {
        let mut driver =
            ScenarioDriver::new(0, &History { replicas: 1, is_secured: false, steps: Vec::new() });
        driver.run_scenario(&[Step::DeleteTopic(0)]).unwrap();
        let world = driver.harness.world.lock();
        let exists = TOPIC_NAMES.map(|name| world.kafka().unwrap().image.topics.by_name(name).is_some());
        assert_eq!(exists, [false, true, true]);
    });
}

#[test]
fn a_topic_that_is_set_to_retain_just_before_its_deletion_is_kept() {
    assert_passes(&[Step::ReleaseTopic(0)]);
}

#[test]
fn a_topic_that_is_set_to_retain_and_deleted_while_the_operator_is_down_is_kept() {
    let crash = Step::Crash { after_writes: 0, down_seconds: 10 };
    assert_passes(&[crash, Step::Wait { seconds: 1 }, Step::ReleaseTopic(0)]);
}

#[test]
fn a_static_change_made_while_the_operator_is_down_is_rolled_out() {
    assert_passes(&[Step::Crash { after_writes: 0, down_seconds: 10 }, Step::EditStatic]);
}

#[test]
fn a_cluster_that_is_deleted_and_applied_again_keeps_its_cas() {
    assert_passes(&[Step::Reapply]);
}

#[test]
fn deleted_user_certificates_are_revoked_under_an_invalid_spec_and_stay_revoked() {
    let carol = 2;
    let wait = Step::Wait { seconds: 200 };
    let recreate_user = [Step::ToggleTypo, Step::ApplyUser(carol), Step::Reapply, wait, wait];
    assert_passes(&[&[Step::ToggleTypo, Step::DeleteUser(carol), wait], &recreate_user[..]].concat());
}

#[test]
fn a_cluster_that_resumes_with_a_static_change_is_not_ready_before_it_serves() {
    let wait = Step::Wait { seconds: 60 };
    assert_passes(&[Step::ToggleHibernation, wait, Step::EditStatic, wait, Step::ToggleHibernation]);
}

#[test]
fn certificates_are_renewed_before_they_expire() {
    assert_passes(&[Step::Age { days: 100 }]);
}

#[test]
fn a_scale_up_followed_by_an_invalid_spec_completes() {
    let history = History { replicas: 1, is_secured: true, steps: vec![Step::Scale(3), Step::ToggleTypo] };
    run(0, &history, None).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn a_restored_user_that_is_deleted_before_the_cluster_runs_is_revoked() {
    for deletion in [Step::DeleteUser(0), Step::ReapplyWithoutUser(0)] {
        assert_passes(&[Step::ToggleHibernation, Step::RestoreWithoutTopic(2), deletion]);
    }
}

#[test]
fn a_deleted_user_is_revoked_if_a_restore_comes_first() {
    assert_passes(&[Step::ToggleHibernation, Step::ReapplyWithoutUser(2), Step::RestoreWithoutTopic(2)]);
    for seed in [86, 472] {
        run(seed, &History::generate(seed), None).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn the_user_finalizer_is_added_again_after_kubectl_replace() {
    let wait = Step::Wait { seconds: 10 };
    let crash = Step::Crash { after_writes: 0, down_seconds: 10 };
    // An operator that was down sees the deletion only because of the finalizer.
    let deletions = [crash, Step::DeleteUser(0), Step::DeleteUser(2), Step::Wait { seconds: 200 }];
    for before in [wait, Step::ToggleHibernation] {
        let replaces = [before, wait, Step::ReplaceUser(0), Step::ReplaceUser(2), wait];
        assert_passes(&[&replaces[..], &deletions].concat());
    }
}

#[test]
fn a_user_that_is_deleted_right_after_a_replace_is_revoked() {
    let [ada, carol] = [0, 2].map(|user| [Step::ReplaceUser(user), Step::DeleteUser(user)]);
    assert_passes(&[&ada[..], &carol, &[Step::Wait { seconds: 200 }]].concat());
    assert_passes(&[&ada[..], &carol, &[Step::ApplyUser(0), Step::ApplyUser(2)]].concat());
}

#[test]
fn a_cluster_that_does_not_parse_is_reconciled_with_its_last_valid_spec() {
    let wait = Step::Wait { seconds: 200 };
    let crash = Step::Crash { after_writes: 0, down_seconds: 2 };
    assert_passes(&[Step::ToggleUnparsable, crash, Step::DeleteUser(0), wait, Step::Age { days: 100 }]);
}

#[test]
fn the_operator_stops_writing_while_a_users_secret_is_rejected() {
    for code in [403, 500] {
        on_large_stack(|| {
            let mut driver =
                ScenarioDriver::new(0, &History { replicas: 1, is_secured: true, steps: Vec::new() });
            driver.converge().unwrap();

            let world = driver.harness.world.clone();
            let [dave, erin] = ["dave", "erin"].map(|name| key(USERS, name));
            let mut other = manifests::user("erin");
            other["spec"]["authentication"]["password"] =
                json!({"valueFrom": {"secretKeyRef": {"name": "missing", "key": "password"}}});
            world.lock().faults.secret_writes_fail_with = Some(code);
            world.lock().kube.create(&dave, manifests::user("dave"), Actor::User).unwrap();
            world.lock().kube.create(&erin, other, Actor::User).unwrap();

            driver.harness.run_for(30).unwrap();
            let last_write = world.lock().last_write.clone();
            driver.harness.run_for(60).unwrap();
            assert_eq!(world.lock().last_write, last_write, "{code}");
            let reason = |user| world.lock().kube.get(user).unwrap().condition("Ready")["reason"].clone();
            assert_eq!([reason(&dave), reason(&erin)], ["ApplyRefused", "SecretNotFound"]);

            world.lock().faults.secret_writes_fail_with = None;
            driver.desired.users.insert("dave");
            driver.converge().unwrap();
        });
    }
}

#[test]
fn a_rebuild_that_a_crash_interrupts_is_completed() {
    for after_writes in 1..=4 {
        let crash = Step::Crash { after_writes, down_seconds: 2 };
        let loss = Step::LoseVolume { node: 0, is_wiped: false };
        assert_passes(&[Step::Wait { seconds: 30 }, crash, loss, Step::Wait { seconds: 30 }]);
    }
}

#[test]
fn a_static_edit_while_all_nodes_start_keeps_the_quorum() {
    let steps = vec![Step::Scale(5), Step::Settle, Step::RestoreWithoutTopic(1), Step::EditStatic];
    let history = History { replicas: 3, is_secured: false, steps };
    for seed in seeds::from_environment("OTTLA_OPERATOR_COLD_START", 0, 3) {
        run(seed, &history, None).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn an_edit_is_noticed_soon_after_all_watches_have_expired() {
    on_large_stack(|| {
        let mut driver =
            ScenarioDriver::new(0, &History { replicas: 1, is_secured: false, steps: Vec::new() });
        driver.converge().unwrap();

        for step in [Step::DropWatches, Step::Wait { seconds: 1 }, Step::EditDynamic] {
            driver.run_step(step).unwrap();
        }
        driver.apply();

        let expected = Some(driver.desired.spec.dynamic_setting());
        let is_applied = |world: &World| {
            ensure(world.kafka().unwrap().setting(DYNAMIC) == expected, "the edit is not applied")
        };
        driver.harness.run_until(10, is_applied).unwrap();
    });
}

#[test]
fn a_cluster_over_the_memory_budget_is_reported() {
    on_large_stack(|| {
        let mut driver =
            ScenarioDriver::new(0, &History { replicas: 1, is_secured: false, steps: Vec::new() });
        driver.converge().unwrap();

        MEMORY_LIMIT.set(Some(3_000));
        driver.run_step(Step::Crash { after_writes: 0, down_seconds: 2 }).unwrap();
        let is_reported = |world: &World| {
            ensure(world.trace.iter().any(|line| line.contains("TopicsNotLookedAfter")), "there is no event")
        };
        driver.harness.run_until(120, is_reported).unwrap();
    });
}

#[test]
fn user_deleted_during_hibernation_reports_why_it_is_blocked() {
    on_large_stack(|| {
        let mut driver =
            ScenarioDriver::new(0, &History { replicas: 1, is_secured: true, steps: Vec::new() });
        driver.converge().unwrap();

        let wait = || Step::Wait { seconds: 60 };
        for step in [Step::ToggleHibernation, wait(), Step::DeleteUser(0), wait()] {
            driver.run_step(step).unwrap();
            driver.apply();
        }
        let ready = |driver: &ScenarioDriver| {
            driver
                .harness
                .world
                .lock()
                .kube
                .get(&key(USERS, "ada"))
                .map(|user| user.condition("Ready").to_string())
        };
        assert!(ready(&driver).unwrap().contains("is hibernated, so the user's credentials"));

        driver.run_step(Step::ToggleHibernation).unwrap();
        driver.converge().unwrap();
        driver.run_step(wait()).unwrap();
        assert_eq!(ready(&driver), None);
    });
}

#[test]
fn a_cluster_recreated_with_fewer_brokers_drains_the_removed_brokers() {
    let hibernated = [Step::Scale(5), Step::Settle, Step::ToggleHibernation, Step::Wait { seconds: 60 }];
    for re_creation in [Step::Reapply, Step::RestoreWithoutTopic(0)] {
        assert_passes(&[&hibernated[..], &[Step::Scale(3), re_creation]].concat());
    }
}

#[test]
fn scale_down_completes_after_the_cluster_is_recreated() {
    for seconds in [1, 3, 10] {
        let deleted = [Step::ToggleHibernation, Step::Reapply];
        assert_passes(
            &[&[Step::Scale(5), Step::Settle, Step::Scale(3), Step::Wait { seconds }][..], &deleted].concat(),
        );
    }
}

#[test]
fn the_restored_config_map_of_a_removed_node_is_deleted() {
    let hibernated = [Step::Scale(4), Step::Settle, Step::ToggleHibernation, Step::Wait { seconds: 60 }];
    assert_passes(&[&hibernated[..], &[Step::Scale(3), Step::RestoreWithoutTopic(0)]].concat());
}

#[test]
fn the_replication_defaults_follow_a_scale_up_across_a_restore() {
    let wait = Step::Wait { seconds: 30 };
    let steps = vec![Step::ToggleHibernation, wait, Step::Scale(3), Step::RestoreWithoutTopic(0), wait];
    let history = History { replicas: 1, is_secured: false, steps };
    run(0, &history, None).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn validated_config_change_is_applied_after_the_validating_broker_loses_its_service() {
    for after_writes in 2..6 {
        let crash = Step::Crash { after_writes, down_seconds: 10 };
        let wait = Step::Wait { seconds: 3 };
        assert_passes(&[crash, Step::EditStatic, wait, Step::DeleteOfNode("services", 0)]);
    }
}

#[test]
fn a_seed_replays_exactly() {
    for seed in seeds::from_environment("OTTLA_OPERATOR_REPLAY", 0, 4) {
        let [first, second] = [(); 2].map(|()| run_with_trace(seed, &History::generate(seed), None).1);
        let common_lines = first.iter().zip(&second).take_while(|(a, b)| a == b).count();
        let [first, second] = [&first, &second]
            .map(|trace| &trace[common_lines.saturating_sub(5)..trace.len().min(common_lines + 5)]);
        assert!(first == second, "seed {seed} diverges: {first:#?} and {second:#?}");
    }
}

#[test]
fn random_histories_keep_the_invariants() {
    let fails = |seed: &u64| {
        // A panic must not end a long search.
        let result = std::panic::catch_unwind(|| run(*seed, &History::generate(*seed), None));
        let result = result.unwrap_or_else(|_| Err(format!("{SEEDS}_SEED={seed} panics")));
        println!("{}", result.as_ref().map_or_else(String::clone, |()| format!("seed {seed} passes")));
        result.is_err()
    };

    let failed: Vec<_> = seeds::sample(SEEDS, HISTORIES).into_iter().filter(fails).collect();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}
