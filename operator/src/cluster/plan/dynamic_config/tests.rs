use super::*;
use ottla_quorum::{MetadataRecord, image::resource_type};
use ottla_wire::records::metadata::ConfigRecord;

fn values(pairs: &[(&str, &str)]) -> Values {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn live_status(config: &[&str], loggers: &[&str]) -> LiveStatus {
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    LiveStatus { config: names(config), loggers: names(loggers) }
}

/// Two brokers with the cluster-wide `defaults`. The second also has `overrides`.
fn brokers(defaults: &[(&str, &str)], overrides: &[(&str, &str)]) -> BTreeMap<NodeId, CurrentConfig> {
    let current_config = |overrides| CurrentConfig {
        cluster_wide: values(defaults),
        per_broker: values(overrides),
        loggers: Values::new(),
    };
    BTreeMap::from([(NodeId(0), current_config(&[])), (NodeId(1), current_config(overrides))])
}

fn desired_config(defaults: &[(&str, &str)], per_broker: &[(&str, &str)]) -> DesiredConfig {
    let per_broker = BTreeMap::from([(NodeId(0), Values::new()), (NodeId(1), values(per_broker))]);
    DesiredConfig { cluster_wide: values(defaults), per_broker, loggers: Values::new() }
}

fn descriptions(changes: &Changes) -> Vec<String> {
    changes.iter().map(|(resource, changes)| describe_changes(resource, changes)).collect()
}

#[test]
fn sets_changed_properties_and_resets_removed_ones() {
    let managed_keys = live_status(&["log.retention.ms", "log.roll.ms", "num.io.threads"], &[]);
    for (name, desired, current, expected) in [
        (
            "nothing is set yet",
            desired_config(&[("log.retention.ms", "5")], &[("num.io.threads", "4")]),
            brokers(&[], &[]),
            vec!["all brokers: log.retention.ms=5", "broker 1: num.io.threads=4"],
        ),
        (
            "up to date, with an unmanaged property",
            desired_config(&[("log.retention.ms", "5")], &[("num.io.threads", "4")]),
            brokers(&[("log.retention.ms", "5"), ("log.segment.bytes", "7")], &[("num.io.threads", "4")]),
            vec![],
        ),
        (
            "changed by hand",
            desired_config(&[("log.retention.ms", "5")], &[]),
            brokers(&[("log.retention.ms", "6")], &[]),
            vec!["all brokers: log.retention.ms=5"],
        ),
        (
            "a manual override hides the cluster-wide default",
            desired_config(&[("log.retention.ms", "5")], &[]),
            brokers(&[("log.retention.ms", "5")], &[("log.retention.ms", "6")]),
            vec!["broker 1: log.retention.ms reset to its default"],
        ),
        (
            "removed from the spec",
            desired_config(&[], &[]),
            brokers(&[("log.roll.ms", "5"), ("log.segment.bytes", "7")], &[("num.io.threads", "4")]),
            vec![
                "all brokers: log.roll.ms reset to its default",
                "broker 1: num.io.threads reset to its default",
            ],
        ),
    ] {
        assert_eq!(descriptions(&plan(&desired, &managed_keys, &current)), expected, "{name}");
    }
}

#[test]
fn sets_and_resets_log_levels_on_each_node() {
    let mut current = brokers(&[], &[]);
    let levels = values(&[("root", "INFO"), ("ottla_broker.net", "DEBUG")]);
    current.get_mut(&NodeId(0)).unwrap().loggers = levels;
    current.get_mut(&NodeId(1)).unwrap().loggers = values(&[("root", "INFO"), ("ottla_broker.net", "INFO")]);
    let desired =
        DesiredConfig { loggers: values(&[("ottla_broker.net", "DEBUG")]), ..DesiredConfig::default() };
    let managed_keys = live_status(&[], &["ottla_broker.api", "ottla_broker.net", "root"]);

    assert_eq!(
        descriptions(&plan(&desired, &managed_keys, &current)),
        ["loggers of node 1: ottla_broker.net=DEBUG"]
    );

    let resets = "ottla_broker.api reset to its default, root=INFO";
    let expected = [format!("loggers of node 0: {resets}"), format!("loggers of node 1: {resets}")];
    assert_eq!(descriptions(&logger_resets(&desired, &managed_keys, &current)), expected);
    assert!(logger_resets(&desired, &desired.managed_keys(), &current).is_empty());
}

#[test]
fn reads_broker_configuration_from_the_metadata() {
    let mut image = MetadataImage::empty("id".into());
    for (name, key, value) in [("", "log.roll.ms", "5"), ("1", "num.io.threads", "4")] {
        let record = ConfigRecord {
            resource_type: resource_type::BROKER,
            resource_name: name.into(),
            name: key.into(),
            value: Some(value.into()),
            ..ConfigRecord::default()
        };
        image.apply(&MetadataRecord::Config(record)).unwrap();
    }

    let expected = brokers(&[("log.roll.ms", "5")], &[("num.io.threads", "4")]);
    for (id, config) in expected {
        assert_eq!(CurrentConfig::in_image(&image, id), config);
    }
}

#[test]
fn records_each_name_once() {
    let desired = desired_config(&[("b", "1"), ("a", "1")], &[("b", "2")]);
    assert_eq!(desired.managed_keys(), live_status(&["a", "b"], &[]));
    assert_eq!(
        merge_managed_keys(&live_status(&["b", "c"], &["x"]), &desired.managed_keys()),
        live_status(&["a", "b", "c"], &["x"])
    );
}

#[test]
fn with_eligible_leader_replicas_the_highest_min_isr_is_cluster_wide_and_never_deleted() {
    use crate::{cluster::observe::Observed, fixtures};
    use ottla_quorum::{bootstrap::feature_level, features::ELIGIBLE_LEADER_REPLICAS};
    use serde_json::{Value, json};

    let changes = |level, managed: &[&str], [common, pool, node]: [Option<i32>; 3]| {
        let config = |value: Option<i32>| value.map_or(json!({}), |value| json!({min_isr::KEY: value}));
        let resource = fixtures::cluster(|spec: &mut Value| {
            spec["config"] = config(common);
            spec["nodePools"][0]["replicas"] = json!(3);
            spec["nodePools"][0]["config"] = config(pool);
            spec["nodeConfig"] = json!([{"node": 1, "config": config(node)}]);
        });
        let cluster = fixtures::validated(&resource, &Observed::default()).unwrap();
        let mut image = MetadataImage::default();
        image.apply(&feature_level(ELIGIBLE_LEADER_REPLICAS, level).record).unwrap();

        let managed_keys = live_status(managed, &[]);
        let desired = DesiredConfig::for_metadata(&cluster, &managed_keys, Some(&image));
        descriptions(&plan(&desired, &managed_keys, &brokers(&[(min_isr::KEY, "4")], &[])))
    };

    for (spec, expected) in [
        ([Some(1), None, None], 1),
        ([Some(1), None, Some(3)], 3),
        ([Some(3), Some(1), None], 1),
        ([None, None, Some(1)], 2),
        ([None, None, None], 2),
    ] {
        assert_eq!(
            changes(1, &[min_isr::KEY], spec),
            [format!("all brokers: min.insync.replicas={expected}")]
        );
    }
    assert!(changes(1, &[], [None; 3]).is_empty(), "a manual value stays");
    assert_eq!(
        changes(0, &[min_isr::KEY], [None, None, Some(3)]),
        ["all brokers: min.insync.replicas reset to its default", "broker 1: min.insync.replicas=3"]
    );
}
