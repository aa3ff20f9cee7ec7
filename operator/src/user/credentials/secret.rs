//! Builds a user's Secret: the credentials under Strimzi's key names, and a ready-to-use client
//! configuration.
//!
//! The Secret has no owner reference, so that users keep their passwords if the CRD is deleted.

use super::{
    certificate::{self, UserCertificate},
    client_listeners::{ClientListener, ClientListeners},
};
pub use crate::certificates::text;
use crate::certificates::{CertificateWithKey, bytes};
use k8s_openapi::{ByteString, api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::ResourceExt;
use ottla_api::{KafkaUser, cluster::SaslMechanism, names::FIELD_MANAGER, user::AuthenticationType};
use ottla_properties::Charset;
use std::collections::BTreeMap;

/// Label: name of the user's `KafkaCluster`. It differs from the label of the cluster's own objects, so that
/// a user with the same name as one of the cluster's Secrets cannot take that Secret over.
pub const USER_OF: &str = "ottla.dev/user-of";
/// Key of the password.
pub const PASSWORD: &str = "password";

/// The credential with which a user authenticates.
pub enum UserCredential<'a> {
    /// A password.
    Password(AuthenticationType, &'a str),
    /// A certificate.
    Certificate(&'a UserCertificate),
}

/// The `data` of a Secret.
pub type Data = BTreeMap<String, ByteString>;

/// Whether the operator created the Secret for a user of this cluster.
pub fn is_managed_secret(secret: &Secret, cluster: &str) -> bool {
    secret.labels().get(USER_OF).is_some_and(|label| label == cluster)
        && secret.labels().get("app.kubernetes.io/managed-by").is_some_and(|label| label == FIELD_MANAGER)
}

/// The Secret of `user`.
pub fn secret(user: &KafkaUser, data: Data) -> Secret {
    let metadata = &user.spec.template.secret.metadata;
    let operator_labels = [
        ("app.kubernetes.io/name", "ottla"),
        ("app.kubernetes.io/managed-by", FIELD_MANAGER),
        (USER_OF, &user.spec.cluster),
    ];
    let operator_labels = operator_labels.map(|(key, value)| (key.to_owned(), value.to_owned()));

    Secret {
        metadata: ObjectMeta {
            name: Some(user.name_any()),
            namespace: user.namespace(),
            labels: Some(metadata.labels.clone().into_iter().chain(operator_labels).collect()),
            annotations: Some(metadata.annotations.clone()).filter(|annotations| !annotations.is_empty()),
            ..ObjectMeta::default()
        },
        type_: Some("Opaque".to_owned()),
        data: Some(data),
        ..Secret::default()
    }
}

/// Whether `existing` has the data of `desired`, and at least its labels and annotations.
pub fn is_up_to_date(existing: &Secret, desired: &Secret) -> bool {
    let has = |existing: &BTreeMap<String, String>, desired: &BTreeMap<String, String>| {
        desired.iter().all(|(key, value)| existing.get(key) == Some(value))
    };
    existing.data == desired.data
        && has(existing.labels(), desired.labels())
        && has(existing.annotations(), desired.annotations())
}

/// Builds the data of a user's Secret. Connection settings are omitted if no listener accepts the credential.
pub fn data(username: &str, credential: &UserCredential<'_>, client_listeners: &ClientListeners) -> Data {
    let (type_, mut data, settings) = match credential {
        UserCredential::Password(type_, password) => {
            let listener = client_listeners.for_user_type(*type_);
            let mechanism =
                listener.map_or(SaslMechanism::ScramSha512, |listener| listener.mechanism(*type_));
            let jaas = jaas(mechanism, username, password);
            (*type_, with_password(password, &jaas), sasl_settings(mechanism, jaas))
        }
        UserCredential::Certificate(user_certificate) => (
            AuthenticationType::Tls,
            with_certificate(user_certificate),
            keystore_settings(&user_certificate.leaf),
        ),
    };

    if let Some(client_listener) = client_listeners.for_user_type(type_) {
        let mut client_settings = vec![
            ("bootstrap.servers", client_listener.bootstrap.clone()),
            ("security.protocol", protocol(credential, client_listener)),
        ];
        client_settings.extend(settings);
        if client_listener.uses_tls {
            client_settings.extend(truststore_settings(&client_listeners.ca_bundle));
            data.insert("cluster-ca.crt".to_owned(), bytes(&client_listeners.ca_bundle));
        }

        data.insert("bootstrap.servers".to_owned(), bytes(&client_listener.bootstrap));
        let properties = ottla_properties::render(client_settings, Charset::Ascii);
        data.insert("client.properties".to_owned(), bytes(&properties));
    }

    data
}

fn with_password(password: &str, jaas: &str) -> Data {
    Data::from([(PASSWORD.to_owned(), bytes(password)), ("sasl.jaas.config".to_owned(), bytes(jaas))])
}

fn with_certificate(user_certificate: &UserCertificate) -> Data {
    Data::from([
        ("ca.crt".to_owned(), bytes(&user_certificate.ca_bundle)),
        (certificate::CERTIFICATE.to_owned(), bytes(&user_certificate.leaf.certificate)),
        (certificate::KEY.to_owned(), bytes(&user_certificate.leaf.key)),
        (certificate::KEYSTORE.to_owned(), ByteString(user_certificate.keystore.clone())),
        (certificate::KEYSTORE_PASSWORD.to_owned(), bytes(&user_certificate.keystore_password)),
    ])
}

fn protocol(credential: &UserCredential<'_>, client_listener: &ClientListener) -> String {
    let protocol = match credential {
        UserCredential::Certificate(_) => "SSL",
        UserCredential::Password(..) if client_listener.uses_tls => "SASL_SSL",
        UserCredential::Password(..) => "SASL_PLAINTEXT",
    };
    protocol.to_owned()
}

/// Java client properties.
type Settings = Vec<(&'static str, String)>;

fn sasl_settings(mechanism: SaslMechanism, jaas: String) -> Settings {
    vec![("sasl.mechanism", mechanism.as_str().to_owned()), ("sasl.jaas.config", jaas)]
}

fn keystore_settings(leaf: &CertificateWithKey) -> Settings {
    vec![
        ("ssl.keystore.type", "PEM".to_owned()),
        ("ssl.keystore.certificate.chain", leaf.certificate.clone()),
        ("ssl.keystore.key", leaf.key.clone()),
    ]
}

fn truststore_settings(ca_bundle: &str) -> Settings {
    vec![("ssl.truststore.type", "PEM".to_owned()), ("ssl.truststore.certificates", ca_bundle.to_owned())]
}

/// `sasl.jaas.config`.
fn jaas(mechanism: SaslMechanism, username: &str, password: &str) -> String {
    let quoted = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
    let module = match mechanism {
        SaslMechanism::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
        SaslMechanism::ScramSha256 | SaslMechanism::ScramSha512 => {
            "org.apache.kafka.common.security.scram.ScramLoginModule"
        }
    };
    format!("{module} required username=\"{}\" password=\"{}\";", quoted(username), quoted(password))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::user;
    use serde_json::json;

    fn client_listeners(uses_tls: bool) -> ClientListeners {
        let client_listener = ClientListener {
            bootstrap: "demo:9094".to_owned(),
            uses_tls,
            user_type: Some(AuthenticationType::ScramSha512),
            mechanisms: Vec::new(),
            is_internal: true,
        };
        ClientListeners {
            is_changing: false,
            credentials: Vec::new(),
            listeners: vec![client_listener],
            ca_bundle: "-----BEGIN\nAAAA\n".to_owned(),
        }
    }

    fn texts(
        credential: &UserCredential<'_>,
        client_listeners: &ClientListeners,
    ) -> BTreeMap<String, String> {
        let data = data("ada", credential, client_listeners);
        data.into_iter().map(|(key, value)| (key, String::from_utf8(value.0).unwrap())).collect()
    }

    #[test]
    fn a_password_secret_has_a_complete_client_configuration() {
        let credential = UserCredential::Password(AuthenticationType::ScramSha512, r#"p"\ä"#);
        let texts = texts(&credential, &client_listeners(true));

        assert_eq!(texts["password"], r#"p"\ä"#);
        let module = "org.apache.kafka.common.security.scram.ScramLoginModule required";
        assert_eq!(texts["sasl.jaas.config"], format!(r#"{module} username="ada" password="p\"\\ä";"#));

        let expected = [
            "bootstrap.servers=demo:9094",
            "security.protocol=SASL_SSL",
            "sasl.mechanism=SCRAM-SHA-512",
            &format!(r#"sasl.jaas.config={module} username="ada" password="p\\"\\\\\u00e4";"#),
            "ssl.truststore.type=PEM",
            r"ssl.truststore.certificates=-----BEGIN\nAAAA\n",
        ];
        assert_eq!(texts["client.properties"].lines().collect::<Vec<_>>(), expected);
        assert_eq!(
            (&*texts["bootstrap.servers"], &*texts["cluster-ca.crt"]),
            ("demo:9094", "-----BEGIN\nAAAA\n")
        );
    }

    #[test]
    fn clients_get_a_mechanism_that_the_sasl_listener_offers() {
        use SaslMechanism::{Plain, ScramSha256, ScramSha512};
        for (mechanisms, name, module) in [
            (vec![Plain, ScramSha512, ScramSha256], "SCRAM-SHA-256", ".scram.ScramLoginModule"),
            (vec![Plain, ScramSha512], "SCRAM-SHA-512", ".scram.ScramLoginModule"),
            (vec![Plain], "PLAIN", ".plain.PlainLoginModule"),
        ] {
            let mut all = client_listeners(false);
            (all.listeners[0].user_type, all.listeners[0].mechanisms) = (None, mechanisms);

            let texts = texts(&UserCredential::Password(AuthenticationType::ScramSha256, "p"), &all);
            assert!(texts["client.properties"].contains(&format!("sasl.mechanism={name}\n")), "{name}");
            assert!(
                texts["client.properties"].contains(module) && texts["sasl.jaas.config"].contains(module)
            );
        }
    }

    #[test]
    fn omits_the_trust_store_without_tls_and_connection_settings_without_a_listener() {
        let credential = UserCredential::Password(AuthenticationType::ScramSha512, "p");
        let plain = texts(&credential, &client_listeners(false));
        assert!(plain["client.properties"].contains("security.protocol=SASL_PLAINTEXT\n"));
        assert!(!plain["client.properties"].contains("truststore") && !plain.contains_key("cluster-ca.crt"));

        let without_listener = texts(&credential, &ClientListeners::default());
        assert_eq!(without_listener.keys().collect::<Vec<_>>(), ["password", "sasl.jaas.config"]);
    }

    #[test]
    fn recognizes_managed_secrets_by_label_and_detects_drift() {
        let spec = json!({"template": {"secret": {"metadata": {"labels": {"team": "a"}, "annotations": {"b": "c"}}}}});
        let desired =
            secret(&user("ada", 0, &spec), Data::from([("password".to_owned(), ByteString(vec![1]))]));
        assert!(
            is_managed_secret(&desired, "demo")
                && !is_managed_secret(&desired, "other")
                && !is_managed_secret(&Secret::default(), "demo")
        );

        let mut existing = desired.clone();
        existing.labels_mut().insert("more".to_owned(), "of others".to_owned());
        assert!(is_up_to_date(&existing, &desired));

        existing.labels_mut().remove("team");
        assert!(!is_up_to_date(&existing, &desired));

        let changed = Secret { data: None, ..desired.clone() };
        assert!(!is_up_to_date(&changed, &desired));
    }
}
