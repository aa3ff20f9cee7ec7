use super::*;
use crate::keys::Scope;
use crate::tests::{KAFKA_SAMPLE_PROPERTIES, from_file};
use crate::value::Type;
use crate::{KeystoreSource, ListenerName, Secret};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const LISTENERS: &str = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093,SSL://:9094,SASL_SSL://:9095\n\
    ssl.keystore.location=/keys\nssl.truststore.location=/trust\nsasl.enabled.mechanisms=SCRAM-SHA-256\n";

fn load(lines: &str, environment: &[(&str, &str)]) -> Result<Config, String> {
    let loaded = from_file(&format!("{KAFKA_SAMPLE_PROPERTIES}{LISTENERS}{lines}"), environment);
    loaded.map(|node| node.config).map_err(|errors| errors.to_string())
}

#[test]
fn every_security_key_takes_effect_or_prevents_startup() {
    let oauth = "sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url=file:/keys\n\
        sasl.oauthbearer.allow.unverified.issuer=true\nsasl.oauthbearer.allow.unverified.audience=true\n\
        ssl.allow.dn.changes=true\nssl.allow.san.changes=true\n";
    let effect = |line: &str| load(&format!("{oauth}{line}"), &[]).map(|config| (config.tls, config.sasl));
    let before = effect("").unwrap();

    let mut case_count = 0;
    for key in keys::all(Scope::Broker).filter_map(|key| base_key(key.name)).filter(|key| !is_harmless(key)) {
        let value = match key.value_type {
            _ if key.name == "ssl.client.auth" => "required",
            Type::Boolean => "false",
            Type::Int | Type::Long => "4321",
            _ => "com.example.Other",
        };
        for listener in ["", "sasl_ssl.", "sasl_ssl.oauthbearer.", "SASL_SSL.", "sasl.ssl.", "typo."] {
            let line = format!(
                "{}{listener}{}={value}",
                if listener.is_empty() { "" } else { LISTENER_PREFIX },
                key.name
            );
            assert!(effect(&line).as_ref() != Ok(&before), "{line} is ignored");
            case_count += 1;
        }
    }

    assert!(case_count > 200, "{case_count}");
}

#[test]
fn rejects_a_java_plugin_but_accepts_kafkas_built_in_class() {
    let key = "listener.name.sasl_ssl.plain.sasl.server.callback.handler.class";
    assert!(load(&format!("{key}=com.example.Ldap"), &[]).unwrap_err().contains("no Java plugins"));
    assert!(crate::validate_broker_config(key, "com.example.Ldap", crate::BrokerScope::Cluster).is_err());
    let built_in_class = "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler";
    load(&format!("{key}={built_in_class}"), &[]).unwrap();
    for key in keys::all(Scope::Broker) {
        assert_eq!(
            unsupported_setting_error(key.name, key.default_text().unwrap_or_default(), &Origin::Request),
            None
        );
    }
}

#[test]
fn typos_are_rejected_and_a_controller_ignores_the_brokers_listeners() {
    assert!(
        load("listener.name.sasl_ssl.ssl.client.aut=required", &[]).unwrap_err().contains("ssl.client.auth")
    );
    assert!(load("", &[("KAFKA_CFG_SSL_CLIENT_AUT", "required")]).unwrap_err().contains("ssl.client.auth"));

    let controller = "process.roles=controller\nnode.id=1\nlisteners=CONTROLLER://a:9093\n\
        controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@a:9093\n";
    let starts =
        |name| from_file(&format!("{controller}listener.name.{name}.ssl.client.auth=required"), &[]).is_ok();
    assert_eq!(["external", "controler", "CONTROLLER"].map(starts), [true, false, false]);
}

#[test]
fn per_listener_inline_truststore_overrides_the_global_file() {
    let tls = load("listener.name.ssl.ssl.truststore.certificates=PEM", &[]).unwrap().tls;
    assert_eq!(tls[&ListenerName::new("SSL")].truststore, Some(KeystoreSource::Text(Secret("PEM".into()))));
    assert!(matches!(tls[&ListenerName::new("SASL_SSL")].truststore, Some(KeystoreSource::File { .. })));
    assert!(load("ssl.truststore.certificates=PEM", &[]).unwrap_err().contains("remove one"));
}

#[test]
fn bitnami_variables_require_certificates_or_prevent_startup() {
    let variables = [
        ("KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH", "required"),
        ("KAFKA_CFG_LISTENER_NAME_SASL_SSL_SCRAM_SHA_256_CONNECTIONS_MAX_REAUTH_MS", "5000"),
    ];
    let config = load("listener.name.sasl_ssl.ssl.client.auth=none", &variables).unwrap();
    let listener = ListenerName::new("SASL_SSL");
    assert_eq!(config.tls[&listener].client_auth, ClientAuth::Required);
    assert!(config.sasl.listeners[&listener].mechanisms[&Mechanism::ScramSha256].is_some());

    assert!(
        load("", &[("KAFKA_TLS_CLIENT_AUTH", "required")]).unwrap_err().contains("ssl.client.auth=required")
    );
    load("", &[("KAFKA_TLS_CLIENT_AUTH", "none")]).unwrap();
}

#[test]
fn a_jaas_file_provides_users_and_login_unless_a_property_overrides_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let options = format!("-Xmx1g -Dpw=secret -Djava.security.auth.login.config={}", file.path().display());
    let plain = "sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
        inter.broker.listener.name=SASL_SSL\nadvertised.listeners=SASL_SSL://host:9095\n";
    let read = |text: &str, lines: &str| {
        std::fs::write(&file, text).unwrap();
        let config = load(&format!("{plain}{lines}"), &[("KAFKA_OPTS", &options)])?;
        let users = &config.sasl.listeners[&ListenerName::new("SASL_SSL")].users;
        let login = config.inter_broker_security.sasl;
        Ok::<_, String>(format!("{users:?} {}", login.unwrap().password.0))
    };
    let module = |user: &str| format!("{PLAIN} required username=a password=\"${{pw}}\" user_{user}=x;");

    let text = format!(
        "\u{feff}// users\r\nKafkaServer{{\r\n a.Scram required user_no=x;\r\n{}}};Client {{}};",
        module("ada")
    );
    assert_eq!(read(&text, "").unwrap(), r#"{"ada": "x"} secret"#);

    let per_listener = format!("{text}sasl_ssl.KafkaServer {{ {} }};", module("bob"));
    assert_eq!(read(&per_listener, "").unwrap(), r#"{"bob": "x"} secret"#);

    let key = format!("listener.name.sasl_ssl.plain.sasl.jaas.config={}", module("eve"));
    assert_eq!(read("broken", &key).unwrap(), r#"{"eve": "x"} ${pw}"#);

    for (text, reason) in
        [("", "add a section"), (&*text.replace("pw", "no"), "no -D option"), (&text[..40], "KafkaServer")]
    {
        assert!(read(text, "").unwrap_err().contains(reason), "{text}");
    }
}
