//! Listeners with TLS, as files have them.

use super::super::tests::{TUTORIAL, from_file};
use super::*;

const LISTENER: &str = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093,SSL://:9094,SASL_SSL://:9095\n\
    advertised.listeners=PLAINTEXT://localhost:9092,SSL://localhost:9094,SASL_SSL://localhost:9095\n\
    sasl.enabled.mechanisms=SCRAM-SHA-512\n";
const KEYS: &str = "ssl.keystore.location=/keys.jks\nssl.keystore.password=changeit\nssl.key.password=other\n\
    ssl.truststore.location=/trust.jks\nssl.truststore.password=changeit\n";

fn load(lines: &str) -> Result<BTreeMap<ListenerName, ListenerTls>, String> {
    let loaded = from_file(&format!("{TUTORIAL}{LISTENER}{lines}"), &[]);
    loaded.map(|it| it.config.tls).map_err(|errors| errors.to_string())
}

#[test]
fn a_listener_has_its_own_keys_or_those_of_all() {
    let own = "listener.name.ssl.ssl.keystore.location=/own.pem\nssl.client.auth=required\n\
        ssl.enabled.protocols=TLSv1.3,TLSv1.1\nssl.cipher.suites=TLS_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_CBC_SHA\n";
    let found = load(&format!("{KEYS}{own}")).unwrap();
    let ssl = &found[&ListenerName::new("SSL")];
    let sasl = &found[&ListenerName::new("SASL_SSL")];
    let file = |path: &str| Store::File { path: path.into(), password: Some(Secret("changeit".into())) };
    assert_eq!((&ssl.keystore, &sasl.keystore), (&file("/own.pem"), &file("/keys.jks")));
    assert_eq!((ssl.client_auth, sasl.client_auth), (ClientAuth::Required, ClientAuth::None));
    assert_eq!(
        (&ssl.versions[..], &ssl.cipher_suites[..]),
        (&["TLSv1.3"][..], &["TLS_AES_128_GCM_SHA256"][..])
    );
    assert!(!format!("{found:?}").contains("changeit"));
    let text = "ssl.keystore.type=PEM\nssl.keystore.key=K\nssl.keystore.certificate.chain=C\n";
    assert_eq!(load(text).unwrap()[&ListenerName::new("SSL")].keystore, Store::Text(Secret("K\nC".into())));
}

#[test]
fn what_would_let_nobody_in_is_refused() {
    let location = "ssl.keystore.location=/keys.jks\n";
    for (lines, expected) in [
        ("", "listener SSL uses TLS but has no certificate"),
        (&*format!("{location}ssl.client.auth=required\n"), "listener SSL requires client certificates"),
        (&*format!("{location}ssl.enabled.protocols=TLSv1.1\n"), "only TLSv1.2, TLSv1.3"),
        (&*format!("{location}listener.name.ssl.ssl.client.auth=yes\n"), "none, requested or required"),
    ] {
        let error = load(lines).map(|_| ()).unwrap_err();
        assert!(error.contains(expected), "{lines}: {error}");
    }
}
