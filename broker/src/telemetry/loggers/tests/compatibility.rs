//! Released logger names still control the code that they controlled when they were released.

use std::collections::BTreeSet;
use std::path::Path;

use tracing::Level;

use crate::telemetry::loggers::*;

/// The loggers below `ottla_broker` that releases accept over the wire.
const RELEASED: &str = "admin api broker cleaner client_metrics controller coordinator group net node \
    outbox partition quota replication security share sharing storage telemetry \
    transaction transaction_links";

fn released_loggers() -> Vec<String> {
    let modules = RELEASED.split(' ').map(|module| format!("ottla_broker.{module}"));
    modules.chain(["ottla_broker", "ottla_log", "ottla_quorum"].map(String::from)).collect()
}

/// The released path of each module that logs, and its log target today.
fn modules() -> Vec<(&'static str, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let rows = include_str!("../../released_modules.tsv").lines().filter(|line| !line.starts_with('#'));
    let module = |row: &'static str| {
        let (released, file) = row.split_once('\t').unwrap();
        assert!(root.join(file).is_file(), "{file} has moved: update released_modules.tsv and RENAMED");

        let path = file.trim_start_matches("crates/").trim_end_matches(".rs").split('/');
        let path: Vec<_> = path.filter(|part| !["src", "mod", "lib", "main"].contains(part)).collect();
        (released, format!("ottla_{}", path.join("::")))
    };
    rows.map(module).collect()
}

/// The filter that the releases built from these levels.
fn released_filter(levels: &[(&str, LevelFilter)]) -> Targets {
    let mut all: BTreeMap<&str, LevelFilter> = levels.iter().copied().collect();
    for (module, former) in
        [("ottla_broker::coordinator", "ottla_broker::group"), ("ottla_broker::node", "ottla_broker::broker")]
    {
        if let Some(level) = all.get(former).copied() {
            all.entry(module).or_insert(level);
        }
    }
    Targets::new().with_default(LevelFilter::INFO).with_targets(all)
}

fn assert_as_released(levels: &[(&str, LevelFilter)], loggers: &Loggers, modules: &[(&str, String)]) {
    let expected = released_filter(levels);
    let actual = loggers.targets();
    for (released, current) in modules {
        for level in [Level::DEBUG, Level::INFO] {
            let is_logged = actual.would_enable(current, &level);
            assert_eq!(is_logged, expected.would_enable(released, &level), "{current} with {levels:?}");
        }
    }
}

#[test]
fn each_pair_of_released_loggers_controls_the_same_code() {
    let names = released_loggers();
    let modules = modules();
    for (first, second) in names.iter().flat_map(|first| names.iter().map(move |second| (first, second))) {
        assert!(exists(first), "{first}");

        let loggers = Loggers::default();
        loggers.set([(first.clone(), level("ERROR")), (second.clone(), level("DEBUG"))]);
        let levels = [(&*target(first), LevelFilter::ERROR), (&*target(second), LevelFilter::DEBUG)];
        assert_as_released(&levels, &loggers, &modules);
        assert!(loggers.describe().contains(&(second, "DEBUG")), "{second}");

        loggers.set([(first.clone(), None), (second.clone(), None)]);
        assert_as_released(&[], &loggers, &modules);
    }
}

#[test]
fn each_released_module_path_in_the_environment_controls_the_same_code() {
    let modules = modules();
    let mut paths = BTreeSet::from(["ottla"]);
    for (released, _) in &modules {
        paths.extend(released.match_indices("::").map(|(at, _)| &released[..at]).chain([*released]));
    }

    for path in paths {
        let loggers = Loggers::new(&format!("{path}=debug").parse().unwrap(), Box::new(|_| ()));
        assert_as_released(&[(path, LevelFilter::DEBUG)], &loggers, &modules);
    }
}

#[test]
fn a_current_name_wins_over_a_former_name_and_both_report_their_own_level() {
    let loggers = Loggers::default();
    let is_debug = || loggers.targets().would_enable("ottla_controller::task", &Level::DEBUG);
    let described =
        |name: &str| loggers.describe().into_iter().find(|(logger, _)| *logger == name).unwrap().1;
    let both = || (described("ottla_broker.controller"), described("ottla_controller"));

    loggers.set([("ottla_broker".into(), level("DEBUG"))]);
    assert_eq!((is_debug(), both()), (true, ("DEBUG", "DEBUG")));

    loggers.set([("ottla_broker.controller".into(), level("WARN"))]);
    assert_eq!((is_debug(), both()), (false, ("WARN", "WARN")));

    loggers.set([("ottla_controller".into(), level("TRACE"))]);
    assert_eq!((is_debug(), both()), (true, ("WARN", "TRACE")));
}

#[test]
fn the_newer_of_two_former_names_wins() {
    let loggers = Loggers::default();
    loggers.set([
        ("ottla_broker.outbox".into(), level("ERROR")),
        ("ottla_broker.inter_broker_sender".into(), level("DEBUG")),
    ]);

    let module = "ottla_broker::cluster_client::inter_broker_sender";
    assert!(loggers.targets().would_enable(module, &Level::DEBUG));
}
