//! Decides which Secrets belong to a definition.

use std::collections::BTreeSet;

use ottla_api::export::{ca_secrets, is_ca_or_truststore};
use ottla_api::json::{kind, label, name, secret_text};
use ottla_api::names;
use ottla_client::admin::fingerprint;
use ottla_pki::pem::certificate_bodies;
use serde_json::Value;

use crate::object::SECRET;

/// The label of a user's Secret: the name of its cluster.
pub const USER_OF: &str = "ottla.dev/user-of";

/// In these fields, a key such as `aws.secret.key` has a value, not the name of a Secret.
const FREE_KEYS: [&str; 7] =
    ["annotations", "config", "labels", "loggers", "matchLabels", "nodeSelector", "volumeAttributes"];

/// The Secrets that resources refer to.
#[derive(Debug, Default)]
pub struct SecretReferences {
    /// All of them.
    pub all: BTreeSet<String>,
    /// Those without which something fails.
    pub required: BTreeSet<String>,
}

impl SecretReferences {
    /// Adds the references in a resource's spec.
    pub fn add(&mut self, resource: &Value) {
        self.visit(&resource["spec"], false, false);
    }

    /// Every reference has "secret" in its key, and is either a string or an object with a `name`.
    fn visit(&mut self, value: &Value, is_reference: bool, is_optional: bool) {
        match value {
            Value::String(name) if is_reference => {
                self.all.insert(name.clone());
                if !is_optional {
                    self.required.insert(name.clone());
                }
            }
            Value::Array(items) => {
                for item in items {
                    self.visit(item, is_reference, is_optional);
                }
            }
            Value::Object(fields) => {
                let is_optional = is_optional || fields.get("optional") == Some(&Value::Bool(true));
                let has_free_keys = |key: &str| FREE_KEYS.contains(&key);
                for (key, child) in fields.iter().filter(|(key, _)| !has_free_keys(key)) {
                    let refers = key.to_lowercase().contains("secret") || (is_reference && key == "name");
                    self.visit(child, refers, is_optional || key == "imagePullSecrets");
                }
            }
            _ => {}
        }
    }
}

/// Whether this is an operator-generated Secret that clients depend on.
pub fn is_generated(cluster: &str, object: &Value) -> bool {
    kind(object) == SECRET
        && (is_ca_or_truststore(cluster, name(object)) || label(object, USER_OF) == Some(cluster))
}

/// The value of [`RESTORE_CAS`](ottla_api::export::RESTORE_CAS) for the CA Secrets among `objects`.
pub fn ca_fingerprints(cluster: &str, objects: &[Value]) -> String {
    let entry = |secret: String| {
        let ca_secret = objects.iter().find(|object| kind(object) == SECRET && name(object) == secret)?;
        Some(format!("{secret}={}", fingerprint(signing_ca(ca_secret)?.as_bytes())))
    };
    Vec::from_iter(ca_secrets(cluster).into_iter().filter_map(entry)).join(",")
}

/// The body of the current certificate in a CA Secret.
pub fn signing_ca(secret: &Value) -> Option<String> {
    let pem = secret_text(secret, names::CA_FILE)?;
    certificate_bodies(&pem).next()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_secret_without_which_a_pod_fails_is_required() {
        let pods = json!({
            "imagePullSecrets": [{"name": "pull"}],
            "env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "maybe", "key": "a", "optional": true}}}],
            "volumes": [
                {"name": "vault", "csi": {"volumeAttributes": {"secretProviderClass": "vault"}}},
                {"name": "keys", "secret": {"secretName": "needed"}},
            ],
        });
        let mut references = SecretReferences::default();
        references.add(&json!({"spec": {"pods": pods}}));

        assert_eq!(Vec::from_iter(references.all), ["maybe", "needed", "pull"]);
        assert_eq!(Vec::from_iter(references.required), ["needed"]);
    }
}
