//! Logger names and the inheritance of their levels.

use std::sync::Arc;

use tracing::Level;

use super::*;

#[test]
fn every_module_is_a_logger() {
    // Modules that log nothing, or that run before logging is initialized.
    let silent = ["cli", "memory", "request", "signals"];
    let modules = include_str!("../../lib.rs").lines();
    let modules = modules.filter_map(|line| line.strip_prefix("pub mod ")?.strip_suffix(';'));
    for module in modules.filter(|module| !silent.contains(module)) {
        assert!(exists(&format!("ottla_broker.{module}")), "{module}");
    }
    assert!(LOGGERS.is_sorted() && exists(ROOT) && !exists("") && !exists("ottla_broker."));
}

#[test]
fn levels_are_inherited_from_the_nearest_ancestor_and_applied() {
    let applied = Arc::new(Mutex::new(Targets::new()));
    let sink = Arc::clone(&applied);
    let initial = "warn,ottla_broker::net::frame=trace".parse().unwrap();
    let loggers = Loggers::new(&initial, Box::new(move |targets| *sink.lock() = targets));
    let described =
        |name: &str| loggers.describe().into_iter().find(|(logger, _)| *logger == name).unwrap().1;
    assert_eq!((described("root"), described("ottla_broker.net")), ("WARN", "WARN"));

    loggers.set([("ottla_broker".into(), level("DEBUG")), ("ottla_broker.net".into(), level("FATAL"))]);
    assert_eq!((described("root"), described("ottla_log")), ("WARN", "WARN"));
    assert_eq!((described("ottla_broker.api"), described("ottla_broker.net")), ("DEBUG", "FATAL"));

    let enabled = |target: &str, level| applied.lock().would_enable(target, &level);
    assert!(enabled("ottla_broker::api::fetch", Level::DEBUG) && !enabled("ottla_log::log", Level::INFO));
    assert!(!enabled("ottla_broker::net::slots", Level::ERROR));
    assert!(enabled("ottla_broker::net::frame", Level::TRACE), "the initial level is kept");

    loggers.set([("ottla_broker.net".into(), None), ("root".into(), level("TRACE"))]);
    assert_eq!((described("ottla_broker.net"), described("ottla_quorum")), ("DEBUG", "TRACE"));
    assert_eq!((level("info"), level("OFF")), (None, None));
}

#[test]
fn the_brokers_logger_covers_three_crates_that_have_no_level() {
    let loggers = Loggers::default();
    loggers.set([("ottla_broker".into(), level("DEBUG")), ("ottla_security".into(), level("WARN"))]);

    let is_debug = |module| loggers.targets().would_enable(module, &Level::DEBUG);
    assert!(is_debug("ottla_controller::task") && is_debug("ottla_coordinators::group"));
    assert!(!is_debug("ottla_security::authorizer") && !is_debug("ottla_log::log"));
    assert!(loggers.describe().contains(&("ottla_coordinators.group", "DEBUG")));
}

#[test]
fn the_inter_broker_sender_has_its_own_logger() {
    let loggers = Loggers::default();
    loggers.set([("ottla_broker.inter_broker_sender".into(), level("DEBUG"))]);

    let module = "ottla_broker::cluster_client::inter_broker_sender";
    assert!(loggers.targets().would_enable(module, &Level::DEBUG));
    assert!(loggers.describe().contains(&("ottla_broker.inter_broker_sender", "DEBUG")));
}

#[test]
fn a_level_does_not_reach_a_module_with_a_longer_name() {
    let loggers = Loggers::new(&"ottla_broker::partition::replica=debug".parse().unwrap(), Box::new(|_| ()));

    let is_debug = |module| loggers.targets().would_enable(module, &Level::DEBUG);
    assert!(is_debug("ottla_broker::partition::replica::commit"));
    assert!(!is_debug("ottla_broker::partition::replica_manager"));
}
