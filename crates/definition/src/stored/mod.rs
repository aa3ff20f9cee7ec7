//! Turns the definitions in a backup into the objects to restore.
//!
//! They are untrusted: age does not prove who wrote them, and the resources are not even encrypted. So only
//! Ottla's kinds and the Secrets that they name are kept, without a namespace, an owner or a finalizer.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use ottla_api::export::{RESTORE_CAS, is_ca_or_truststore};
use ottla_api::json::{annotate, annotation, kind, name, remove, secret_text, set_secret_text, text};
use ottla_api::names;
use ottla_api::user::EXPORTED_AT;
use ottla_backup::definition::{DefinitionBundle, StoredDefinition};
use ottla_client::admin::REVOCATION_FILE;
use serde_json::Value;

use crate::collect::{CREATION_ORDER, creation_rank};
use crate::combine::{Access, combine};
use crate::encoding::{EncodingError, PrivateKeys, unpack};
use crate::object::{CLUSTER, CONFIG_MAP, CONNECT, CONNECTOR, SECRET, TENANT, USER, kind_and_name};
use crate::portable::{make_new, to_portable};
use crate::secrets::{SecretReferences, ca_fingerprints, is_generated};

const API_VERSION: &str = "ottla.dev/v1alpha1";
const RESOURCE_FIELDS: [&str; 4] = ["apiVersion", "kind", "metadata", "spec"];
const DATA_FIELDS: [&str; 6] = ["apiVersion", "kind", "metadata", "type", "data", "stringData"];
/// Kubernetes itself fills such a Secret with a credential, or accepts its content as one.
const CREDENTIAL_TYPES: [&str; 2] = ["kubernetes.io/service-account-token", "bootstrap.kubernetes.io/token"];

/// Where the Secrets come from.
#[derive(Debug)]
pub enum SecretSource<'a> {
    /// The backup, which these keys open.
    Backup(&'a PrivateKeys),
    /// These objects, which are from an export. Without any, the operator generates new Secrets.
    Objects(&'a [Value]),
}

/// The objects to restore.
#[derive(Debug, Default)]
pub struct Restorable {
    /// The Secrets, and then the resources in the order of their creation.
    pub items: Vec<Value>,
    /// About what was left out.
    pub warnings: Vec<String>,
}

/// Why a backup's definition cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum DefinitionError {
    /// A part cannot be read.
    #[error("failed to read the backup's definition")]
    Encoding(#[from] EncodingError),
    /// It has this many clusters.
    #[error("the backup's definition has {0} KafkaClusters instead of one; restore from an export")]
    ClusterCount(usize),
    /// The cluster had no public keys.
    #[error(
        "the backup has no Secrets, because spec.backup.publicKeys was not set. Pass an export, which has \
         them, or --new-secrets, with which all clients need new certificates and passwords"
    )]
    NoSecrets,
}

/// The objects that restore the point of `bundle`.
///
/// # Errors
/// The definition is damaged, or its Secrets cannot be opened.
pub fn restorable(
    bundle: &DefinitionBundle,
    source: &SecretSource<'_>,
    access: Access,
) -> Result<Restorable, DefinitionError> {
    let mut warnings = Vec::new();
    let at_point = bundle.at_point.as_ref().unwrap_or(&bundle.newest);
    let newest = read_resources(&bundle.newest, &mut warnings)?;
    let mut resources = match &bundle.at_point {
        Some(earlier) => combine(&read_resources(earlier, &mut warnings)?, &newest, access, &mut warnings),
        None => newest,
    };
    remove_foreign_connectors(&mut resources);
    resources.sort_by_key(creation_rank);
    stamp(&mut resources, if access == Access::OfThePoint { at_point } else { &bundle.newest });

    let cluster = resources.iter().find(|resource| kind(resource) == CLUSTER).map(name).unwrap_or_default();
    let available = match source {
        SecretSource::Backup(keys) => open_secrets(bundle, keys, (cluster, access), &mut warnings)?,
        SecretSource::Objects(objects) => by_name(objects.to_vec()),
    };
    let mut items = named_secrets(cluster, &resources, available, &mut warnings);
    let fingerprints = ca_fingerprints(cluster, &items);
    if let Some(cluster) = resources.iter_mut().find(|resource| kind(resource) == CLUSTER) {
        annotate(cluster, RESTORE_CAS, &fingerprints);
    }
    items.append(&mut resources);

    warnings.sort();
    warnings.dedup();
    Ok(Restorable { items, warnings })
}

fn read_resources(
    stored: &StoredDefinition,
    warnings: &mut Vec<String>,
) -> Result<Vec<Value>, DefinitionError> {
    let objects = unpack(&*stored.resources.0)?;
    let clusters = Vec::from_iter(objects.iter().filter(|object| kind(object) == CLUSTER));
    let [cluster] = clusters[..] else { return Err(DefinitionError::ClusterCount(clusters.len())) };

    let mut resources = Vec::new();
    for object in &objects {
        match trusted_resource(object, name(cluster)) {
            Some(resource) => resources.push(resource),
            None => warnings
                .push(format!("{} is left out, because it is not the cluster's", kind_and_name(object))),
        }
    }
    Ok(resources)
}

fn trusted_resource(object: &Value, cluster: &str) -> Option<Value> {
    if kind(object) == CONFIG_MAP {
        let is_own =
            text(object, "/apiVersion") == "v1" && name(object) == names::tenant_user_record(cluster);
        return is_own.then(|| with_only(object, &DATA_FIELDS));
    }

    let is_ours = text(object, "/apiVersion") == API_VERSION && CREATION_ORDER.contains(&kind(object));
    // A member of another cluster in the namespace could give access to that cluster.
    let is_own = ["", cluster].contains(&text(object, "/spec/cluster"));
    (is_ours && is_own).then(|| with_only(object, &RESOURCE_FIELDS))
}

/// Other workers in the namespace would start such a connector at once, with their Secrets.
fn remove_foreign_connectors(resources: &mut Vec<Value>) {
    let connects = resources.iter().filter(|resource| kind(resource) == CONNECT);
    let connects: BTreeSet<String> = connects.map(|connect| name(connect).to_owned()).collect();
    resources.retain(|it| kind(it) != CONNECTOR || connects.contains(text(it, "/spec/connect")));
}

/// kubectl would read an object with `items` as a list of any others.
fn with_only(object: &Value, fields: &[&str]) -> Value {
    let mut portable = to_portable(object);
    if kind(object) == CLUSTER {
        make_new(&mut portable);
    }
    if let Value::Object(all) = &mut portable {
        all.retain(|key, _| fields.contains(&key.as_str()));
    }
    portable
}

/// With this time, the operator withholds access that was withdrawn before the definition could follow.
fn stamp(resources: &mut [Value], stored: &StoredDefinition) {
    let time = Timestamp::from_millisecond(stored.time.0).unwrap_or_default();
    for resource in resources.iter_mut().filter(|resource| [USER, TENANT].contains(&kind(resource))) {
        if annotation(resource, EXPORTED_AT).is_none() {
            annotate(resource, EXPORTED_AT, &format!("{time:.3}"));
        }
    }
}

/// The newest Secrets, and those that only the point has.
fn open_secrets(
    bundle: &DefinitionBundle,
    keys: &PrivateKeys,
    (cluster, access): (&str, Access),
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<String, Value>, DefinitionError> {
    let part = bundle.newest.secrets.as_ref().ok_or(DefinitionError::NoSecrets)?;
    let mut secrets = by_name(keys.decrypt(&part.0)?);

    let earlier = bundle.at_point.as_ref().and_then(|stored| stored.secrets.as_ref());
    let earlier = match earlier.map(|part| keys.decrypt(&part.0)).transpose() {
        Ok(earlier) => by_name(earlier.unwrap_or_default()),
        Err(error) if access == Access::OfThePoint => return Err(error.into()),
        Err(error) => {
            warnings.push(format!("the point's own Secrets are not used, because {error}"));
            BTreeMap::new()
        }
    };

    for (name, secret) in earlier {
        match secrets.get_mut(&name) {
            None => drop(secrets.insert(name, secret)),
            Some(_) if access == Access::NeverWider => {}
            Some(newest) if is_ca_or_truststore(cluster, &name) => copy_revocations(newest, &secret),
            Some(newest) if is_generated(cluster, &secret) => *newest = secret,
            Some(_) => {}
        }
    }
    Ok(secrets)
}

fn copy_revocations(secret: &mut Value, source: &Value) {
    remove(secret, "/data", REVOCATION_FILE);
    if let Some(list) = secret_text(source, REVOCATION_FILE) {
        set_secret_text(secret, REVOCATION_FILE, &list);
    }
}

fn by_name(objects: Vec<Value>) -> BTreeMap<String, Value> {
    let secrets = objects.into_iter().filter(|object| kind(object) == SECRET);
    secrets.map(|secret| (name(&secret).to_owned(), secret)).collect()
}

fn named_secrets(
    cluster: &str,
    resources: &[Value],
    available: BTreeMap<String, Value>,
    warnings: &mut Vec<String>,
) -> Vec<Value> {
    let mut references = SecretReferences::default();
    for resource in resources {
        references.add(resource);
    }
    let users: BTreeSet<&str> =
        resources.iter().filter(|resource| kind(resource) == USER).map(name).collect();
    let is_named = |secret: &Value| {
        references.all.contains(name(secret))
            || is_ca_or_truststore(cluster, name(secret))
            || (is_generated(cluster, secret) && users.contains(name(secret)))
    };
    let is_plain = |secret: &Value| {
        text(secret, "/apiVersion") == "v1" && !CREDENTIAL_TYPES.contains(&text(secret, "/type"))
    };

    let secrets = available.into_values().filter(|secret| is_named(secret) && is_plain(secret));
    let secrets = Vec::from_iter(secrets.map(|secret| with_only(&secret, &DATA_FIELDS)));
    let restored: BTreeSet<&str> = secrets.iter().map(name).collect();
    for missing in references.required.iter().filter(|name| !restored.contains(name.as_str())) {
        warnings.push(format!("Secret {missing} is not restored; create it, unless it exists"));
    }
    secrets
}

#[cfg(test)]
mod tests;
