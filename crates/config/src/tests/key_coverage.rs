//! Checks that exactly the keys in `in_use.tsv` take effect, and that each has a test.

use super::*;

/// Another valid value for a key, different from its default.
fn other_value(key: &keys::Key) -> String {
    let special = match key.name {
        "advertised.listeners" => "PLAINTEXT://elsewhere:9092",
        "broker.rack" | "metadata.log.dir" | "log.dir" | "log.dirs" => "/elsewhere",
        "cordoned.log.dirs" => "*",
        "controller.listener.names" => "OTHER",
        "controller.quorum.bootstrap.servers" => "elsewhere:9093",
        "controller.quorum.voters" => "1@elsewhere:9093",
        "inter.broker.listener.name" => "CONTROLLER",
        "listener.security.protocol.map" => "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT",
        "listeners" => "PLAINTEXT://:9095",
        "max.connections.per.ip.overrides" => "127.0.0.1:3",
        "ottla.http.listener" => "127.0.0.1:9405",
        "ottla.admin.listener" => "127.0.0.1:9406",
        "ottla.admin.tls.ca.path" | "ottla.admin.tls.certificate.path" | "ottla.admin.tls.key.path" => {
            "/elsewhere"
        }
        "ottla.client.rack.subnets" => "10.0.0.0/8=a",
        "ottla.partition.limits" => "shop.:5",
        "process.roles" => "broker",
        "group.consumer.assignors" => "range",
        "group.consumer.migration.policy" => "disabled",
        "group.coordinator.rebalance.protocols" => "classic",
        "security.inter.broker.protocol" => "SSL",
        "node.id" | "broker.id" => "7",
        "follower.replication.throttled.replicas" | "leader.replication.throttled.replicas" => "0:1",
        "broker.heartbeat.interval.ms" => "1999",
        "authorizer.class.name" => "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "sasl.enabled.mechanisms" => "SCRAM-SHA-512",
        "sasl.mechanism.controller.protocol" | "sasl.mechanism.inter.broker.protocol" => "PLAIN",
        "ssl.cipher.suites" => "TLS_AES_128_GCM_SHA256",
        "ssl.client.auth" => "required",
        "ssl.enabled.protocols" => "TLSv1.3",
        _ => "",
    };
    if !special.is_empty() {
        return special.to_owned();
    }
    other_values(key).next().unwrap_or_else(|| panic!("no other value for {}", key.name)).to_owned()
}

/// A JAAS entry with the credentials for inter-node connections.
const LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"a\" password=\"x\" user_a=\"x\";";

/// The other settings that `key` needs in order to have an effect.
pub(super) fn prerequisites(key: &str) -> Vec<(&'static str, &'static str)> {
    let listeners = |with: &'static str| ("listeners", with);
    match key {
        "sasl.enabled.mechanisms" | "connections.max.reauth.ms" => vec![
            listeners("PLAINTEXT://:9092,SASL_PLAINTEXT://:9095"),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
        ],
        "sasl.mechanism.controller.protocol" => vec![
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("listener.name.controller.plain.sasl.jaas.config", LOGIN),
        ],
        "sasl.mechanism.inter.broker.protocol" => vec![
            ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("listener.name.plaintext.plain.sasl.jaas.config", LOGIN),
        ],
        "ssl.keystore.key" | "ssl.keystore.certificate.chain" => vec![
            listeners("PLAINTEXT://:9092,SSL://:9095"),
            ("ssl.keystore.key", "K"),
            ("ssl.keystore.certificate.chain", "C"),
        ],
        "ottla.sasl.plain.scram.credentials" => {
            vec![listeners("PLAINTEXT://:9092,SASL_PLAINTEXT://:9095"), ("sasl.enabled.mechanisms", "PLAIN")]
        }
        "ottla.authorizer.trial.enable" | "ottla.authorizer.denied.users" => {
            vec![("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")]
        }
        _ if key.ends_with(".impl.prefix") => {
            vec![("rsm.config.a", "1"), ("rlmm.config.remote.log.metadata.topic.min.isr", "1")]
        }
        _ if key.starts_with("delegation.") => vec![("delegation.token.secret.key", "x")],
        _ if key.contains(".oauthbearer.") => oauth_prerequisites(key),
        _ if key.starts_with("ssl.") => vec![
            listeners("PLAINTEXT://:9092,SSL://:9095"),
            ("ssl.keystore.location", "/keys"),
            ("ssl.truststore.location", if key == "ssl.truststore.certificates" { "" } else { "/trust" }),
        ],
        _ => Vec::new(),
    }
}

fn oauth_prerequisites(key: &str) -> Vec<(&'static str, &'static str)> {
    let url = if key.contains(".introspection.") {
        "ottla.oauthbearer.introspection.endpoint.url"
    } else {
        "sasl.oauthbearer.jwks.endpoint.url"
    };
    let unless = |waived: &str| if key.ends_with(waived) { "" } else { "x" };
    vec![
        ("listeners", "PLAINTEXT://:9092,SASL_PLAINTEXT://:9095"),
        ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        (url, "https://localhost"),
        ("sasl.oauthbearer.expected.issuer", unless("unverified.issuer")),
        ("sasl.oauthbearer.expected.audience", unless("unverified.audience")),
    ]
}

/// Valid non-default values for the property. There may be none.
fn other_values(key: &keys::Key) -> impl Iterator<Item = &'static str> {
    let candidates = [
        "true",
        "false",
        "3",
        "5",
        "100",
        "1500",
        "3000",
        "0.25",
        "1048577",
        "8388609",
        "10000000",
        "200000000",
        "compact",
        "zstd",
        "LogAppendTime",
    ];
    let is_candidate = |value: &&str| Some(*value) != key.default_text() && key.parse(value).is_ok();
    candidates.into_iter().filter(is_candidate).collect::<Vec<_>>().into_iter()
}

const TIERED: (&str, &str) = ("remote.storage.enable", "true");

/// Renders the effective configuration, or the error, for comparison. Omits the raw settings.
pub(super) fn render(config: Result<Config, String>) -> String {
    match config {
        Ok(config) => {
            let topic = TopicConfig::resolve(&config.layers(), &NoConfigs);
            let tiered = TopicConfig::resolve(&config.layers(), &BTreeMap::from([TIERED])).log.tiering;
            // The controller looks this up for each request.
            let limits = config
                .layers()
                .synonyms(&[PARTITION_LIMITS])
                .iter()
                .find_map(|synonym| partition_limits(&synonym.value));
            format!(
                "{:?} {topic:?} {tiered:?} {limits:?}",
                Config { settings: Settings::default(), ..config }
            )
        }
        Err(error) => error,
    }
}

#[test]
fn every_implemented_broker_key_changes_the_configuration() {
    for key in keys::all(Scope::Broker).filter(|key| key.visibility != keys::Visibility::DynamicOnly) {
        // `config.providers` only affects other values, and passwords are hidden from `Debug` output. The
        // `providers`, `ssl` and `sasl` modules test these.
        let is_compared = key.name != "config.providers" && !key.is_sensitive();
        if key.status != Status::InUse || !is_compared {
            continue;
        }

        let value = other_value(key);
        let mut settings = prerequisites(key.name);
        let baseline = render(load(&settings));
        settings.push((key.name, &value));
        if key.name == "broker.id" {
            settings.push(("node.id", "7"));
        }

        assert_ne!(render(load(&settings)), baseline, "{} is listed as in use", key.name);
    }
}

#[test]
fn every_implemented_topic_key_changes_the_topic_configuration() {
    let config = Config::default_single_node();
    for key in keys::all(Scope::Topic).filter(|key| key.status == Status::InUse) {
        let value = other_value(key);
        let mut overrides = BTreeMap::from_iter((key.name != TIERED.0).then_some(TIERED));
        let unchanged = TopicConfig::resolve(&config.layers(), &overrides);
        overrides.insert(key.name, &value);
        let changed = TopicConfig::resolve(&config.layers(), &overrides);
        assert_ne!(changed, unchanged, "{} is listed as in use", key.name);
    }
}

/// A failure means that either the code reads a property needlessly, or `in_use.tsv` is missing it.
#[test]
fn no_key_without_effect_changes_the_configuration() {
    let baseline = render(load(&[]));
    let without_effect = |key: &&keys::Key| key.status == Status::NoEffect;
    for key in keys::all(Scope::Broker).filter(without_effect) {
        for value in other_values(key) {
            let config = load(&[(key.name, value)]);
            // Values that request an unsupported feature are rejected.
            if config.is_ok() {
                assert_eq!(render(config), baseline, "{} = {value} is not listed as in use", key.name);
            }
        }
    }

    let config = Config::default_single_node();
    for key in keys::all(Scope::Topic).filter(without_effect) {
        for value in other_values(key) {
            let overrides = BTreeMap::from([(key.name, value)]);
            if validate_topic_configs(&config.layers(), &NoConfigs, &overrides).is_ok() {
                let changed = TopicConfig::resolve(&config.layers(), &overrides);
                assert_eq!(changed, TopicConfig::default(), "{} = {value} is not listed as in use", key.name);
            }
        }
    }
}

/// Whether `text` has a test of that name.
fn has_test(text: &str, name: &str) -> bool {
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let is_definition = |line: &str| {
        let line = line.strip_prefix("async ").unwrap_or(line);
        line.strip_prefix("fn ").is_some_and(|rest| rest.starts_with(&format!("{name}(")))
    };
    lines.iter().enumerate().any(|(at, line)| {
        let above = lines.iter().take(at).rev().take_while(|line| line.starts_with("#["));
        is_definition(line)
            && above.into_iter().any(|line| line.starts_with("#[test]") || line.starts_with("#[tokio::test"))
    })
}

#[test]
fn every_key_in_use_names_an_existing_test() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for key in
        [Scope::Broker, Scope::Topic, Scope::Group, Scope::ClientMetrics].into_iter().flat_map(keys::all)
    {
        if key.status == Status::NoEffect {
            assert_eq!(key.test_name, "", "{}", key.name);
            continue;
        }

        let (file, name) =
            key.test_name.split_once("::").unwrap_or_else(|| panic!("{} has no test", key.name));
        let text = std::fs::read_to_string(root.join(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
        assert!(has_test(&text, name), "{}: there is no test {name} in {file}", key.name);
    }
}

#[test]
fn has_test_matches_only_test_functions() {
    let text = "#[test]\n#[ignore]\nfn one() {\n}\nfn two() {}\n#[tokio::test(flavor = \"x\")]\nasync fn three() {\n";
    assert!(has_test(text, "one") && has_test(text, "three"));
    assert!(!has_test(text, "two") && !has_test(text, "on") && !has_test(text, "four"));
}

#[test]
fn every_in_use_row_names_a_known_property() {
    for line in include_str!("../in_use.tsv").lines().filter(|line| !line.starts_with('#')) {
        let columns: Vec<&str> = line.split('\t').collect();
        let scope = keys::scope(columns[0]);
        assert!(columns.len() == 4 && keys::find(scope, columns[1]).is_some(), "{line}");
    }
}
