//! `kubectl ottla backup export` and `manifests`: the objects that re-create a cluster.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use ottla_api::names::{SECRETS_EXPORTED, STORE_CHANGE, STORE_TAKEOVER};
use serde_json::{Value, json};

use super::cluster::{Cluster, MEMBERS};
use super::kubectl::Kubectl;

const TENANT: &str = "KafkaTenant";
/// These describe the old objects, or confirm something for the old cluster alone.
const DROPPED_ANNOTATIONS: [&str; 4] =
    [SECRETS_EXPORTED, STORE_TAKEOVER, STORE_CHANGE, "kubectl.kubernetes.io/last-applied-configuration"];

#[derive(Debug, clap::Args)]
pub(crate) struct Export {
    /// The file to create, or - for standard output. It has private keys and passwords
    file: PathBuf,
}

impl Export {
    pub fn run(self, kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
        let (name, reference) = (&cluster.metadata.name, cluster.reference());
        ensure!(
            !self.file.exists(),
            "{} exists and may hold the only copy of older keys; choose a new name",
            self.file.display()
        );
        let backup = cluster.status.backup.as_ref().filter(|it| it.newest_point.is_some());
        let backup = backup.with_context(|| {
            format!("KafkaCluster {name} has no restore point; set spec.backup, and wait for BackupCurrent")
        })?;
        let resource = kubectl.get(&reference)?.context("the cluster has been deleted")?;
        // Users come before Secrets, so that no exported user lacks its Secret.
        let mut others = kubectl.list(&[&format!("{MEMBERS},kafkaobjectstores.ottla.dev,secrets")])?;
        others.extend(tenants(kubectl)?);
        if others.iter().any(|it| text(it, "/kind") == TENANT) {
            others.extend(kubectl.get(&format!("configmap/{name}.tenant-users"))?);
        }
        let items = select(resource, &others)
            .with_context(|| format!("KafkaCluster {name} has no backup; set spec.backup"))?;
        check_complete(cluster, &items)?;
        let content = format!("{:#}\n", json!({"apiVersion": "v1", "kind": "List", "items": items}));
        self.write(content.as_bytes())
            .with_context(|| format!("failed to create {}", self.file.display()))?;
        eprintln!(
            "Exported {} objects. They include private keys, so encrypt the file and keep it outside of Kubernetes.",
            items.len()
        );
        let annotation = format!("{SECRETS_EXPORTED}={}", versions_digest(name, &others, &backup.location));
        kubectl
            .run(&["annotate", "--overwrite", &reference, &annotation])
            .context("the file is complete, but the status cannot show that")?;
        Ok(())
    }

    /// Never replaces a file, which could have the only copy of an earlier cluster's keys.
    fn write(&self, content: &[u8]) -> io::Result<()> {
        if self.file.as_os_str() == "-" {
            return io::stdout().write_all(content).and_then(|()| io::stdout().flush());
        }
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&self.file)?;
        file.write_all(content).and_then(|()| file.sync_all())
    }
}

/// Prints the cluster, its topics, users and tenants, for version control.
pub(crate) fn print_manifests(kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
    let resource = kubectl.get(&cluster.reference())?.context("the cluster has been deleted")?;
    let mut members: Vec<Value> = kubectl.list(&[MEMBERS])?;
    members.extend(tenants(kubectl)?);
    members.retain(|it| is_member(it, &resource));
    let resources = [&resource].into_iter().chain(&members).map(portable).collect();
    let yaml = ottla_convert::Conversion { resources, findings: Vec::new() }.yaml();
    Ok(io::stdout().write_all(yaml.as_bytes())?)
}

/// The namespace's tenants. An earlier release has no such CRD.
fn tenants(kubectl: &Kubectl) -> anyhow::Result<Vec<Value>> {
    match kubectl.list(&["kafkatenants.ottla.dev"]) {
        Err(error) if format!("{error:#}").contains("doesn't have a resource type") => Ok(Vec::new()),
        tenants => tenants,
    }
}

fn is_member(object: &Value, cluster: &Value) -> bool {
    text(object, "/spec/cluster") == name(cluster)
        && ["", text(cluster, "/metadata/namespace")].contains(&text(object, "/spec/clusterNamespace"))
}

/// The file must name the store that the brokers really write to.
fn check_complete(cluster: &Cluster, items: &[Value]) -> anyhow::Result<()> {
    let is_rejected = cluster.status.conditions.iter().any(|it| {
        matches!(
            &*it.reason,
            "InvalidSpec" | "StoreChangeRefused" | "StoreUnusable" | "ReferenceNotFound" | "RestoreRefused"
        )
    });
    let is_waiting = cluster.status.warnings.iter().any(|it| it.starts_with("spec.backup"));
    ensure!(
        cluster.is_observed() && !is_rejected && !is_waiting,
        "the spec is not in effect, so the file might restore nothing; run `kubectl ottla status`"
    );
    for secret in items.iter().filter_map(|it| it.get("spec")).flat_map(|it| secret_names(it, false)) {
        if !items.iter().any(|it| text(it, "/kind") == "Secret" && name(it) == secret) {
            eprintln!("WARN Secret {secret} does not exist, so the file lacks it");
        }
    }
    Ok(())
}

fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

fn remove(object: &mut Value, parent: &str, key: &str) {
    if let Some(Value::Object(parent)) = object.pointer_mut(parent) {
        parent.remove(key);
    }
}

/// The objects in the order of their creation; `None` without a backup. Secrets come first, or the operator
/// would generate new ones.
pub fn select(mut cluster: Value, others: &[Value]) -> Option<Vec<Value>> {
    let restore = json!({"store": cluster.pointer("/spec/backup/store")?, "clusterId": cluster.pointer("/status/clusterId")?});
    cluster.get_mut("spec")?.as_object_mut()?.insert("restore".to_owned(), restore);
    // The restored cluster uploads its own remote segments.
    remove(&mut cluster, "/spec/tieredStorage", "keyPrefix");
    // It has neither the PVCs nor the Services that an adopted cluster has inherited.
    if cluster.pointer("/spec/adoption").is_some() {
        remove(&mut cluster, "/spec", "adoption");
        let listeners = cluster.pointer_mut("/spec/listeners").and_then(Value::as_array_mut);
        listeners.into_iter().flatten().for_each(|it| remove(it, "", "advertised"));
    }
    let of_kind = |kind| others.iter().filter(move |it| text(it, "/kind") == kind);
    let used = ["/spec/backup/store", "/spec/tieredStorage/store"].map(|it| text(&cluster, it));
    let stores = of_kind("KafkaObjectStore").filter(|it| used.contains(&name(it)));
    let members = others.iter().filter(|it| is_member(it, &cluster));
    let members = members.filter(|it| it.pointer("/metadata/deletionTimestamp").is_none());
    // The operator revokes the recorded users of a tenant that is missing when the cluster starts.
    let (tenants, members): (Vec<_>, Vec<_>) = members.partition(|it| text(it, "/kind") == TENANT);
    let resources: Vec<_> =
        stores.chain(tenants).chain(of_kind("ConfigMap")).chain([&cluster]).chain(members).collect();
    let referenced: BTreeSet<_> =
        resources.iter().filter_map(|it| it.get("spec")).flat_map(|it| secret_names(it, false)).collect();
    let secrets =
        of_kind("Secret").filter(|it| is_generated(name(&cluster), it) || referenced.contains(name(it)));
    Some(secrets.chain(resources).map(portable).collect())
}

/// Every field that refers to a Secret has that word in its name, and is a name or has one.
fn secret_names(value: &Value, is_reference: bool) -> Vec<&str> {
    let refers = |key: &str| key.to_lowercase().contains("secret") || (is_reference && key == "name");
    match value {
        Value::String(name) if is_reference => vec![name],
        Value::Array(items) => items.iter().flat_map(|it| secret_names(it, is_reference)).collect(),
        Value::Object(fields) => fields.iter().flat_map(|(key, it)| secret_names(it, refers(key))).collect(),
        _ => Vec::new(),
    }
}

/// Whether this is a Secret of the operator that clients depend on.
fn is_generated(cluster: &str, object: &Value) -> bool {
    let is_ca =
        matches!(name(object).strip_prefix(cluster), Some("-admin-ca" | "-clients-ca" | "-cluster-ca-cert"));
    text(object, "/kind") == "Secret"
        && (is_ca || text(object, "/metadata/labels/ottla.dev~1user-of") == cluster)
}

/// Without the namespace, and without what refers to the old objects.
fn portable(object: &Value) -> Value {
    let mut object = object.clone();
    remove(&mut object, "", "status");
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.retain(|key, _| ["name", "labels", "annotations"].contains(&key.as_str()));
    }
    for key in DROPPED_ANNOTATIONS {
        remove(&mut object, "/metadata/annotations", key);
    }
    remove(&mut object, "/spec", "clusterNamespace");
    if text(&object, "/kind") == "KafkaTopic" {
        remove(&mut object, "/spec", "restore");
    }
    object
}

/// The operator computes the same, to report whether the export is outdated.
fn versions_digest(cluster: &str, objects: &[Value], location: &str) -> String {
    let secrets = objects.iter().filter(|it| is_generated(cluster, it));
    let versions: BTreeSet<_> =
        secrets.map(|it| format!("{} {}\n", name(it), text(it, "/metadata/resourceVersion"))).collect();
    digest(&SHA256, (String::from_iter(versions) + location).as_bytes())
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(kind: &str, name: &str, spec: &Value) -> Value {
        let metadata = json!({"name": name, "namespace": "shop", "uid": "u", "ownerReferences": []});
        json!({"kind": kind, "metadata": metadata, "spec": spec, "status": {"clusterId": "new"}})
    }

    #[test]
    fn an_adopted_cluster_is_restored_without_its_old_addresses() {
        let listener = json!({"name": "tls", "advertised": [{"node": 0, "host": "old"}]});
        let spec = json!({"backup": {"store": "main"}, "adoption": {}, "listeners": [listener]});
        let spec = &select(object("KafkaCluster", "demo", &spec), &[]).unwrap()[0]["spec"];
        assert_eq!((spec.get("adoption"), &spec["listeners"]), (None, &json!([{"name": "tls"}])));
    }

    #[test]
    fn tenants_are_restored_before_their_cluster_and_members_of_other_clusters_are_left_out() {
        let others = [
            object("KafkaTopic", "own", &json!({"cluster": "demo", "clusterNamespace": "shop"})),
            object("KafkaTopic", "remote", &json!({"cluster": "demo", "clusterNamespace": "kafka"})),
            object("KafkaTenant", "red", &json!({"cluster": "demo"})),
            object("ConfigMap", "demo.tenant-users", &Value::Null),
        ];
        let items =
            select(object("KafkaCluster", "demo", &json!({"backup": {"store": "main"}})), &others).unwrap();
        assert_eq!(Vec::from_iter(items.iter().map(name)), ["red", "demo.tenant-users", "demo", "own"]);
    }

    #[test]
    fn an_export_has_this_clusters_objects_and_restores_its_own_backup() {
        let spec = json!({"backup": {"store": "main"}, "restore": {"store": "old", "clusterId": "old", "time": "noon"}});
        let password = json!({"valueFrom": {"secretKeyRef": {"name": "given", "key": "password"}}});
        let mut others = vec![
            object("KafkaUser", "app", &json!({"cluster": "demo", "authentication": {"password": password}})),
            object("KafkaTopic", "orders", &json!({"cluster": "demo", "restore": {}})),
            object("KafkaTopic", "foreign", &json!({"cluster": "demo-2"})),
            object("KafkaObjectStore", "main", &json!({"credentials": {"secret": "keys"}})),
            object("KafkaObjectStore", "old", &json!({"credentials": {"secret": "old-keys"}})),
            json!({"kind": "Secret", "metadata": {"name": "app", "labels": {"ottla.dev/user-of": "demo"}}}),
        ];
        let secrets = [
            "demo-admin-ca",
            "demo-2-admin-ca",
            "demo-main-0-admin",
            "given",
            "password",
            "keys",
            "old-keys",
        ];
        others.extend(secrets.map(|it| object("Secret", it, &Value::Null)));
        let items = select(object("KafkaCluster", "demo", &spec), &others).unwrap();
        assert_eq!(
            Vec::from_iter(items.iter().map(name)),
            ["app", "demo-admin-ca", "given", "keys", "main", "demo", "app", "orders"]
        );
        assert_eq!(items[5]["spec"]["restore"], json!({"store": "main", "clusterId": "new"}));
        assert_eq!(
            items[7],
            json!({"kind": "KafkaTopic", "metadata": {"name": "orders"}, "spec": {"cluster": "demo"}})
        );
        assert_eq!(select(object("KafkaCluster", "demo", &json!({})), &others), None);
    }
}
