use super::*;
use crate::tests::{from_file, load};
use crate::{BrokerScope, Config, LoadedConfig, NoConfigs, Sources, validate_broker_configs};

const ENV_PROVIDER: &str = "config.providers=env
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider";

fn load_with_tiering(file: &str, environment: &[(&str, &str)]) -> LoadedConfig {
    from_file(&format!("{ENABLE}=true\n{file}"), environment).unwrap()
}

fn store_of(config: &Config) -> Vec<String> {
    config.remote_storage.store.iter().map(|(key, value)| format!("{key}={value}")).collect()
}

fn metadata_topic(config: &Config) -> (i32, i16, i32, i64) {
    let remote = &config.remote_storage;
    (
        remote.metadata_partitions,
        remote.metadata_replication_factor,
        remote.metadata_min_isr,
        remote.metadata_retention_ms,
    )
}

#[test]
fn tiered_storage_is_disabled_by_default() {
    let config = Config::default_single_node();
    assert_eq!(metadata_topic(&config), (50, 3, 2, -1));
    let remote = config.remote_storage;
    assert_eq!(
        (remote.is_enabled, remote.plugin_class, remote.unsupported, remote.takeover),
        (false, None, None, None)
    );
    assert_eq!(remote.cache_bytes, 64 << 20);
    assert!(load(&[("ottla.remote.cache.bytes", "8388607")]).is_err());
}

#[test]
fn store_settings_come_from_the_file_the_environment_and_providers() {
    let file = format!("{ENV_PROVIDER}\nrsm.config.a=1\nrsm.config.c=${{env:C}}");
    let LoadedConfig { config, warnings } =
        load_with_tiering(&file, &[("KAFKA_RSM_CONFIG_B_X", "2"), ("C", "3")]);
    assert_eq!(store_of(&config), ["a=1", "b.x=2", "c=3"]);
    assert!(warnings.is_empty(), "{warnings:?}");
    assert_eq!(config.with_security(b"", &NoConfigs).unwrap().remote_storage, config.remote_storage);
}

#[test]
fn a_custom_prefix_applies_to_all_sources_in_their_usual_order() {
    let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    let sources = Sources {
        text: Some("my.a=file\nmy.b=file\nrsm.config.e=file".into()),
        environment: ["KAFKA_MY_B", "KAFKA_MY_C", "KAFKA_CFG_MY_D"].map(|name| owned((name, "env"))).into(),
        overrides: [(ENABLE, "true"), (STORE_PREFIX, "my."), ("my.c", "override")].map(owned).into(),
        ..Sources::default()
    };

    let LoadedConfig { config, warnings } = Config::load(&sources).unwrap();
    assert_eq!(store_of(&config), ["a=file", "b=env", "c=override", "d=env"]);
    assert_eq!(warnings, ["server.properties:3: rsm.config.e has no effect"]);
}

#[test]
fn the_metadata_topic_is_configured_under_its_prefix() {
    for prefix in ["rlmm.config.", "my."] {
        let lines = ["num.partitions=5", "replication.factor=4", "min.isr=3", "retention.ms=2"];
        let lines = lines.map(|line| format!("{prefix}remote.log.metadata.topic.{line}\n")).concat();
        let LoadedConfig { config, warnings } =
            load_with_tiering(&format!("{lines}{METADATA_PREFIX}={prefix}"), &[]);
        assert_eq!(metadata_topic(&config), (5, 4, 3, 2));
        assert!(warnings.is_empty(), "{warnings:?}");
    }
}

#[test]
fn invalid_metadata_setting_warns_at_startup_but_fails_strict_validation() {
    let line = "rlmm.config.remote.log.metadata.topic.num.partitions=0";
    let LoadedConfig { config, warnings } = load_with_tiering(line, &[]);
    assert_eq!(config.remote_storage.metadata_partitions, 50);
    assert!(warnings.concat().contains("num.partitions: must be an integer from 1"), "{warnings:?}");
    let check = |text| Config::load(&Sources { text: Some(text), ..Sources::default() });
    assert!(check(format!("{ENABLE}=true\n{line}")).is_err());
    assert!(check(line.into()).is_ok());
}

#[test]
fn unused_plugin_settings_cause_a_warning() {
    assert!(from_file("rsm.config.a=1", &[]).unwrap().warnings.concat().contains("a has no effect"));
    assert!(load_with_tiering("rlmm.config.a=1", &[]).warnings.concat().contains("a has no effect"));
}

#[test]
fn unsupported_plugins_are_reported_without_preventing_startup() {
    let unsupported =
        |key, class| load_with_tiering(&format!("{key}={class}"), &[]).config.remote_storage.unsupported;
    assert_eq!(unsupported(STORE_CLASS, AIVEN_PLUGIN), None);
    for key in [STORE_CLASS, METADATA_CLASS] {
        assert!(unsupported(key, "a.Plugin").unwrap().starts_with(&format!("{key}=a.Plugin ")));
    }
}

#[test]
fn dynamic_changes_apply() {
    let config = load_with_tiering("rsm.config.a=1", &[]).config;
    let dynamic = BTreeMap::from([
        ("remote.log.manager.copier.thread.pool.size", "11"),
        ("remote.log.manager.expiration.thread.pool.size", "12"),
        ("remote.log.reader.threads", "13"),
        ("remote.fetch.max.wait.ms", "14"),
        ("remote.list.offsets.request.timeout.ms", "15"),
        ("remote.log.manager.copy.max.bytes.per.second", "16"),
        ("remote.log.manager.fetch.max.bytes.per.second", "17"),
        ("follower.fetch.last.tiered.offset.enable", "true"),
        ("ottla.remote.allow.gaps", "true"),
        ("ottla.remote.takeover", "claim"),
    ]);
    let expected = RemoteStorageConfig {
        copier_threads: 11,
        expiration_threads: 12,
        reader_threads: 13,
        fetch_max_wait: Duration::from_millis(14),
        list_offsets_timeout: Duration::from_millis(15),
        copy_bytes_per_second: 16,
        fetch_bytes_per_second: 17,
        follower_skips_uploaded: true,
        allows_gaps: true,
        takeover: Some("claim".into()),
        ..config.remote_storage.clone()
    };

    assert_eq!(
        validate_broker_configs(&config, &NoConfigs, &NoConfigs, &dynamic, BrokerScope::Cluster),
        Ok(())
    );
    assert_eq!(config.with_dynamic(&dynamic, &NoConfigs).unwrap().remote_storage, expected);
    assert_eq!(config.with_dynamic(&NoConfigs, &dynamic).unwrap().remote_storage, expected);

    let static_only =
        BTreeMap::from([(ENABLE, "false"), ("rsm.config.a", "2"), ("ottla.remote.cache.bytes", "9999999")]);
    assert_eq!(config.with_dynamic(&static_only, &NoConfigs).unwrap().remote_storage, config.remote_storage);
}

#[test]
fn plugin_values_are_never_shown() {
    for key in
        ["rsm.config.a", "my.a", "rlmm.config.ssl.protocol", "rlmm.config.remote.log.metadata.topic.min.isr"]
    {
        // DescribeConfigs returns a value only if one of these two lookups finds the key.
        assert!(keys::broker(key).or(keys::of_listener_override(key)).is_none());
        for value in ["hunter2", "hunter2${env:MISSING}", "hunter2${env:invalid:path}"] {
            for is_enabled in [true, false] {
                let file =
                    format!("{ENV_PROVIDER}\n{ENABLE}={is_enabled}\n{STORE_PREFIX}=my.\n{key}={value}");
                let debug_output = format!("{:?}", from_file(&file, &[("KAFKA_MY_B", r"hunter2\n")]));
                assert!(debug_output.contains(key) && !debug_output.contains("hunter2"), "{debug_output}");
            }
        }
    }
}
