//! `kubectl ottla backup export` and `kubectl ottla manifests`.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use ottla_api::connect::names::CONNECT;
use ottla_api::export::RESTORE_CAS;
use ottla_api::json::{kind, label, remove};
use ottla_api::names::{self, OWNER, SECRETS_EXPORTED};
use ottla_api::tenant::GRANTED_AT;
use ottla_api::user::EXPORTED_AT;
use ottla_definition::export::plan;
use ottla_definition::members::Members;
use ottla_definition::portable::to_portable;
use serde_json::{Value, json};

use crate::cluster::{Cluster, TOPIC_AND_USER_KINDS};
use crate::connect_resources;
use crate::kubectl::Kubectl;
use crate::object::TENANT;

#[derive(Debug, clap::Args)]
pub struct Export {
    /// The file to create, or - for standard output. It has private keys and passwords
    file: PathBuf,
}

impl Export {
    pub fn run(self, kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
        ensure!(
            !self.file.exists(),
            "{} exists and may hold the only copy of older keys; choose a new name",
            self.file.display()
        );

        // Take the timestamp first: the exported objects must be at least as new as their export time.
        let now = Timestamp::now();
        let reference = cluster.reference();
        let resource = kubectl.get(&reference)?.context("the cluster has been deleted")?;
        let export = plan(&resource, &read_objects(kubectl, &cluster.metadata.name)?, now)?;
        export.warnings.iter().for_each(|warning| eprintln!("WARN {warning}"));

        let content = format!("{:#}\n", json!({"apiVersion": "v1", "kind": "List", "items": export.items}));
        write_private_file(&self.file, content.as_bytes())
            .with_context(|| format!("failed to create {}", self.file.display()))?;
        eprintln!(
            "Exported {} objects. They include private keys, so encrypt the file and keep it outside of Kubernetes.",
            export.items.len()
        );

        let annotation = format!("{SECRETS_EXPORTED}={}", export.digest);
        kubectl
            .run(&["annotate", "--overwrite", &reference, &annotation])
            .context("the file is complete, but the status cannot show that")?;
        Ok(())
    }
}

/// Writes to a new file, or for `-` to standard output. An existing file could have the only copy of an
/// earlier cluster's keys.
pub fn write_private_file(path: &Path, content: &[u8]) -> io::Result<()> {
    if path.as_os_str() == "-" {
        return io::stdout().write_all(content).and_then(|()| io::stdout().flush());
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(content).and_then(|()| file.sync_all())
}

/// Prints the cluster, its topics, users, tenants and connectors, for version control.
pub fn print_manifests(kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
    let resource = kubectl.get(&cluster.reference())?.context("the cluster has been deleted")?;
    let mut objects: Vec<Value> = kubectl.list(&[TOPIC_AND_USER_KINDS])?;
    objects.extend(tenants(kubectl)?);
    // The operator generates these from a KafkaConnect.
    objects.retain(|object| label(object, CONNECT).is_none());
    objects.extend(connect_resources(kubectl)?);

    let mut members = Members::of(&resource);
    for object in &objects {
        members.note(object);
    }
    objects.retain(|object| members.admits(object));
    for warning in &members.warnings {
        eprintln!("WARN {warning}");
    }

    let resources = [&resource].into_iter().chain(&objects).map(manifest).collect();
    let yaml = ottla_convert::Conversion { resources, findings: Vec::new() }.yaml();
    Ok(io::stdout().write_all(yaml.as_bytes())?)
}

/// Reads the namespace's candidate objects for an export, except the KafkaCluster.
pub fn read_objects(kubectl: &Kubectl, cluster: &str) -> anyhow::Result<Vec<Value>> {
    // List Secrets last, so that no exported resource lacks its Secret.
    let mut objects = connect_resources(kubectl)?;
    objects.extend(
        kubectl.list::<Value>(&[&format!("{TOPIC_AND_USER_KINDS},kafkaobjectstores.ottla.dev,secrets")])?,
    );
    objects.extend(tenants(kubectl)?);

    // Without tenants, an export must not need a permission on ConfigMaps.
    let has_tenants = objects.iter().any(|object| kind(object) == TENANT);
    match kubectl.get(&format!("configmap/{}", names::tenant_user_record(cluster))) {
        Err(error) if !has_tenants && error.to_string().contains("(Forbidden)") => {
            eprintln!("WARN failed to check for users of deleted tenants: {error}");
        }
        config_map => objects.extend(config_map?),
    }
    Ok(objects)
}

fn manifest(object: &Value) -> Value {
    let mut manifest = to_portable(object);
    for key in [OWNER, EXPORTED_AT, GRANTED_AT, RESTORE_CAS] {
        remove(&mut manifest, "/metadata/annotations", key);
    }
    manifest
}

/// The namespace's KafkaConnects and KafkaConnectors. A role without Kafka Connect may not list them.
fn connect_resources(kubectl: &Kubectl) -> anyhow::Result<Vec<Value>> {
    match connect_resources::list_in_namespace(kubectl) {
        Err(error) if error.to_string().contains("(Forbidden)") => {
            eprintln!("WARN KafkaConnects and KafkaConnectors are left out: {error}");
            Ok(Vec::new())
        }
        result => result,
    }
}

/// The namespace's tenants.
fn tenants(kubectl: &Kubectl) -> anyhow::Result<Vec<Value>> {
    kubectl.list(&["kafkatenants.ottla.dev"])
}
