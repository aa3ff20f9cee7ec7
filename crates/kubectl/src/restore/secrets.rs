//! Compares the exported Secrets with those that are already in the namespace.
//!
//! A Secret that differs may be newer than the export, or may have been generated when the cluster was
//! recreated empty. Only the user knows which, so a difference that affects clients needs a [`SecretPolicy`].

use ottla_api::export::{CA_FIELDS, CA_LINEAGE_KEYS, CA_ORIGIN_KEY, REPLACED_FOR, ca_secrets};
use ottla_api::json::{name, remove, secret_text, set, set_secret_text, text};
use ottla_api::names;
use ottla_client::admin::{REVOCATION_FILE, RevocationList, fingerprint};
use ottla_definition::secrets::{is_generated, signing_ca};
use ottla_pki::pem::certificate_bodies;
use serde_json::{Value, json};

use super::file::ExportFile;
use super::{LiveObjects, RestorePlan, RestoreStep, SecretPolicy};
use crate::object::kind_and_name;

const USER_PROVIDED_CA_FIELDS: [&str; 2] =
    ["/spec/security/clusterCa/secretName", "/spec/security/clientsCa/secretName"];

pub(super) struct SecretComparison<'a> {
    cluster: &'a Value,
    live_objects: &'a LiveObjects<'a>,
    /// With the same clients CA, exported user certificates stay valid even if they have been renewed since.
    has_same_clients_ca: bool,
}

impl<'a> SecretComparison<'a> {
    pub(super) fn new(file: &'a ExportFile, live_objects: &'a LiveObjects<'a>) -> Self {
        let clients_ca = names::clients_ca_secret(name(&file.cluster));
        let exported = file.secrets.iter().find(|secret| name(secret) == clients_ca);
        let has_same_clients_ca = exported.is_some_and(|exported| {
            live_objects
                .find_matching(exported)
                .is_some_and(|existing| is_same_or_rotated_ca(existing, exported))
        });
        Self { cluster: &file.cluster, live_objects, has_same_clients_ca }
    }

    pub(super) fn is_ca(&self, secret: &Value) -> bool {
        ca_secrets(name(self.cluster)).iter().any(|ca| ca == name(secret))
    }

    /// Describes the difference that would lock out the clients of the exported cluster.
    pub(super) fn conflict(&self, exported: &Value) -> Option<String> {
        let existing = self.live_objects.find_matching(exported)?;
        let differs = |key: &str| secret_text(exported, key) != secret_text(existing, key);

        let difference = if self.is_ca(exported) {
            (!is_same_or_rotated_ca(existing, exported)).then_some("CA")
        } else if USER_PROVIDED_CA_FIELDS.iter().any(|pointer| text(self.cluster, pointer) == name(exported))
        {
            (differs(names::CERTIFICATE_FILE) || differs(names::CA_FILE)).then_some("CA")
        } else if !is_generated(name(self.cluster), exported) {
            None
        } else if differs("password") || differs("ca.password") {
            Some("password")
        } else {
            (differs("user.crt") && !self.has_same_clients_ca).then_some("certificate")
        };
        difference.map(|difference| {
            format!("{} has another {difference} than the saved one", kind_and_name(exported))
        })
    }

    /// Whether the restore puts the exported password into a Secret that does not have it.
    pub(super) fn writes_password(&self, exported: &Value, policy: SecretPolicy) -> bool {
        let is_replaced = policy == SecretPolicy::Replace && self.conflict(exported).is_some();
        secret_text(exported, "password").is_some()
            && (is_replaced || self.live_objects.find_matching(exported).is_none())
    }

    /// Plans the writes for one Secret, and returns the resulting Secret.
    pub(super) fn restore(&self, exported: &Value, policy: SecretPolicy, plan: &mut RestorePlan) -> Value {
        let Some(existing) = self.live_objects.find_matching(exported) else {
            plan.steps.push(RestoreStep::Create(exported.clone()));
            return exported.clone();
        };

        let mut desired = existing.clone();
        match self.conflict(exported) {
            Some(_) if policy == SecretPolicy::Replace => {
                self.save_copy(existing, plan);
                overwrite(&mut desired, exported);
            }
            Some(conflict) => plan.warnings.push(format!("{conflict}, and is kept. Clients need its values")),
            None if !is_generated(&plan.cluster, exported)
                && existing.get("data") != exported.get("data") =>
            {
                plan.warnings
                    .push(format!("{} differs from the saved one, and is kept", kind_and_name(exported)));
            }
            None => {}
        }

        if self.is_ca(exported) {
            add_revocations(&mut desired, existing);
            add_revocations(&mut desired, exported);
        }
        plan.update(existing, desired.clone());
        desired
    }

    /// The copy has no owner and none of the cluster's labels, so nothing uses or deletes it.
    fn save_copy(&self, secret: &Value, plan: &mut RestorePlan) {
        let version =
            ["/metadata/uid", "/metadata/resourceVersion"].map(|pointer| text(secret, pointer)).join(" ");
        let stem = format!("{:.230}", name(secret));
        let copy_name =
            format!("{}.replaced-{:.8}", stem.trim_end_matches(['.', '-']), fingerprint(version.as_bytes()));
        plan.warnings
            .push(format!("{} is replaced, and its old data is kept in {copy_name}", kind_and_name(secret)));

        let copy = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": copy_name, "labels": {REPLACED_FOR: plan.cluster}},
            "data": secret.get("data"),
        });
        if self.live_objects.find_matching(&copy).is_none() {
            plan.steps.push(RestoreStep::Create(copy));
        }
    }
}

/// Raises each CA's `generation` in the exported `cluster` to that of its Secret among `cas`, and returns
/// warnings. Any other number would ask the operator for a new CA.
pub(super) fn keep_rotated_cas(cluster: &mut Value, cas: &[Value]) -> Vec<String> {
    let mut warnings = Vec::new();
    for (field, secret_name) in CA_FIELDS.into_iter().zip(ca_secrets(name(cluster))) {
        let secret = cas.iter().find(|secret| name(secret) == secret_name);
        let stored = secret.and_then(|secret| secret_text(secret, CA_ORIGIN_KEY)?.parse::<i64>().ok());
        let settings = format!("/spec/security/{field}");
        let exported = cluster.pointer(&format!("{settings}/generation")).and_then(Value::as_i64);
        let Some(generation) = stored.filter(|stored| *stored > exported.unwrap_or(0)) else { continue };

        set(cluster, &["spec", "security", field, "generation"], generation.into());
        // These describe an earlier CA. They would replace the current one, or distrust certificates in use.
        remove(cluster, &settings, "secretName");
        remove(cluster, &settings, "trustFormer");
        warnings.push(format!(
            "the CA in Secret {secret_name} was rotated after the export, so spec.security.{field} gets its \
             generation {generation}"
        ));
    }
    warnings
}

fn is_same_or_rotated_ca(existing: &Value, exported: &Value) -> bool {
    let ca_history: String =
        CA_LINEAGE_KEYS.into_iter().filter_map(|key| secret_text(existing, key)).collect();
    signing_ca(exported).is_some_and(|ca| certificate_bodies(&ca_history).any(|body| body == ca))
}

fn overwrite(secret: &mut Value, exported: &Value) {
    set(secret, &["data"], exported.get("data").cloned().unwrap_or_default());

    // The operator uses only Secrets with its labels.
    for (key, value) in exported.pointer("/metadata/labels").and_then(Value::as_object).into_iter().flatten()
    {
        set(secret, &["metadata", "labels", key.as_str()], value.clone());
    }
}

/// Merges the revocation list of `other` into `secret`, so that a certificate revoked in either stays
/// revoked.
fn add_revocations(secret: &mut Value, other: &Value) {
    let read =
        |secret: &Value| RevocationList::parse(&secret_text(secret, REVOCATION_FILE).unwrap_or_default()).0;
    let before = read(secret);

    let mut merged = before.clone();
    for (subject, revocation) in read(other).subjects {
        let entry = merged.subjects.entry(subject).or_default();
        *entry = entry.union(revocation);
    }

    if merged != before {
        set_secret_text(secret, REVOCATION_FILE, &merged.to_string());
    }
}
