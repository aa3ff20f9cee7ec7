//! Dynamic broker configs and their validation.

use super::*;

#[test]
fn dynamic_configs_override_static_ones() {
    let config = load(&[("max.connections", "10"), ("num.partitions", "3")]).unwrap();
    let cluster = BTreeMap::from([("max.connections", "20"), ("max.connections.per.ip", "5")]);
    let broker = BTreeMap::from([("max.connections", "30"), ("num.partitions", "9")]);

    let changed = config.with_dynamic(&cluster, &broker).unwrap();
    assert_eq!((changed.network.max_connections, changed.network.max_connections_per_ip), (Some(30), 5));
    assert_eq!(changed.topics.num_partitions, 3, "read-only keys are unchanged");

    let reset = changed.with_dynamic(&NoConfigs, &NoConfigs).unwrap();
    assert_eq!(reset.network.max_connections, Some(10), "the static value applies again");
}

#[test]
fn the_largest_connection_limit_differs_from_an_unset_one() {
    let config = load(&[]).unwrap();
    assert_eq!(config.network.max_connections, None);

    let cluster = BTreeMap::from([("max.connections", "2147483647")]);
    let changed = config.with_dynamic(&cluster, &NoConfigs).unwrap();
    assert_eq!(changed.network.max_connections, Some(i32::MAX));
    assert_eq!(changed.with_dynamic(&NoConfigs, &NoConfigs).unwrap().network.max_connections, None);
}

#[test]
fn only_local_log_directories_can_be_cordoned() {
    let dirs = ("log.dirs", "/a,/b");
    let cordoned = |value| load(&[dirs, ("cordoned.log.dirs", value)]).map(|config| config.cordoned_log_dirs);
    assert_eq!(cordoned("").unwrap(), Vec::<PathBuf>::new());
    assert_eq!(cordoned("/b").unwrap(), [PathBuf::from("/b")]);
    assert_eq!(cordoned("*").unwrap(), [PathBuf::from("/a"), PathBuf::from("/b")]);
    let error_for = |value| cordoned(value).unwrap_err();
    assert!(["/a,*", "/c"].iter().all(|value| error_for(value).contains("cordoned.log.dirs")));

    let config = load(&[dirs, ("cordoned.log.dirs", "/a")]).unwrap();
    let updated = |value| {
        let broker = BTreeMap::from([("cordoned.log.dirs", value), ("max.connections", "7")]);
        let updated = config.with_dynamic(&NoConfigs, &broker).unwrap();
        assert_eq!(updated.network.max_connections, Some(7));
        updated.cordoned_log_dirs
    };
    assert_eq!((updated("/b"), updated("")), (vec![PathBuf::from("/b")], Vec::new()));
    assert_eq!(updated("/elsewhere"), [PathBuf::from("/a")], "an unknown directory is ignored");

    let others = BTreeMap::from([("cordoned.log.dirs", "/elsewhere")]);
    assert!(
        validate_broker_configs(&config, &NoConfigs, &NoConfigs, &others, BrokerScope::PerBroker).is_ok(),
        "another node may have it"
    );
}

#[test]
fn validates_dynamic_changes() {
    use BrokerScope::{Cluster, PerBroker};
    let check = |key, value, scope| match validate_broker_config(key, value, scope) {
        Ok(()) => "accepted".to_owned(),
        Err(error) => error.to_string(),
    };

    assert_eq!(check("message.max.bytes", "1", Cluster), "accepted");
    assert_eq!(check("message.max.bytes", "1", PerBroker), "accepted");
    assert_eq!(
        check("message.max.bytes", "x", Cluster).split(": ").next(),
        Some("invalid value \"x\" for message.max.bytes")
    );
    assert_eq!(
        check("node.id", "1", PerBroker),
        "node.id cannot be changed dynamically: set it in the broker's configuration and restart the broker"
    );
    assert_eq!(
        check("listeners", "PLAINTEXT://:1", PerBroker),
        "listeners cannot be changed dynamically: set it in the broker's configuration and restart the broker"
    );
    assert_eq!(
        check("ssl.keystore.type", "PEM", Cluster),
        "ssl.keystore.type cannot be changed as a cluster-wide default: set it per broker"
    );
    assert!(check("ssl.keystore.typ", "PEM", Cluster).contains("did you mean ssl.keystore.type?"));
    assert!(!check("max.connections", "secret", Cluster).contains("hidden"));

    assert!(validate_topic_config("retention.ms", "-2").unwrap_err().to_string().contains("at least -1"));
    assert!(
        validate_topic_config("retention", "1")
            .unwrap_err()
            .to_string()
            .contains("unknown property retention")
    );
}

#[test]
fn lists_are_appended_to_and_subtracted_from() {
    let append = |current, value| list_append(Scope::Topic, "cleanup.policy", current, value).unwrap();
    let subtract = |current, value| list_subtract(Scope::Topic, "cleanup.policy", current, value).unwrap();
    assert_eq!(append(None, "compact"), "delete,compact");
    assert_eq!(append(Some("compact"), "compact,delete"), "compact,delete");
    assert_eq!(subtract(None, "delete"), "");
    assert_eq!(subtract(Some("compact,delete"), "delete"), "compact");
    assert!(
        list_append(Scope::Topic, "retention.ms", None, "1").unwrap_err().to_string().contains("not a list")
    );
    assert!(list_append(Scope::Topic, "nothing", None, "1").is_err());
}
