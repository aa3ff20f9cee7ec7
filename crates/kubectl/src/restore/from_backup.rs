//! Gets the objects of `kubectl ottla restore cluster --store` from the backup.

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use ottla_api::json::{kind, name, set};
use ottla_backup::time;
use ottla_definition::combine::Access;
use ottla_definition::encoding::PrivateKeys;
use ottla_definition::stored::{Restorable, SecretSource, restorable};
use serde_json::{Value, json};

use super::reader::ReaderOptions;
use super::store::StoreSettings;
use crate::kubectl::Kubectl;
use crate::object::CLUSTER;
use crate::terminal::escape_control_characters;

/// The options that need `--store`.
#[derive(Debug, clap::Args)]
pub struct BackupOptions {
    /// The file from age-keygen with a private key for spec.backup.publicKeys
    #[arg(long, value_name = "FILE", requires = "store", conflicts_with_all = ["export", "new_secrets"])]
    key: Option<PathBuf>,
    /// Restore without the Secrets. All clients then need new certificates and passwords
    #[arg(long, requires = "store", conflicts_with = "export")]
    new_secrets: bool,
    /// The cluster whose backup to restore, if --kafka and the namespace match several
    #[arg(long, value_name = "ID", allow_hyphen_values = true, requires = "store")]
    cluster_id: Option<String>,
    #[command(flatten)]
    reader: ReaderOptions,
}

/// Which point of which cluster is restored, and how.
pub struct Selection<'a> {
    pub cluster: Option<&'a str>,
    pub time: Option<&'a str>,
    pub access: Access,
    /// Options of `ottla-tools backup definition`.
    pub flags: Vec<&'static str>,
}

impl BackupOptions {
    /// The objects to restore. `export` supplies the Secrets if there is no key.
    pub fn read(
        &self,
        kubectl: &Kubectl,
        store: &StoreSettings,
        selection: &Selection<'_>,
        export: Option<&[Value]>,
    ) -> anyhow::Result<Restorable> {
        let keys = self.key.as_ref().map(read_keys).transpose()?;
        let source = match (&keys, export) {
            (Some(keys), _) => SecretSource::Backup(keys),
            (None, Some(objects)) => SecretSource::Objects(objects),
            (None, None) if self.new_secrets => SecretSource::Objects(&[]),
            (None, None) => bail!(
                "the restore needs the cluster's Secrets: pass --key with your private key, or an export. To \
                 give all clients new certificates and passwords instead, pass --new-secrets"
            ),
        };

        let namespace = ensure_namespace(kubectl)?;
        let bundle = self.reader.read(kubectl, store, &self.tool_arguments(selection, &namespace))?;
        let summary =
            format!("Restoring cluster {} as of {}.", bundle.cluster_id, time::format(bundle.point));
        eprintln!("{}", escape_control_characters(&summary));

        let mut restored = restorable(&bundle, &source, selection.access)?;
        restored.warnings.extend(bundle.warnings);
        store.add_to(&mut restored.items);
        set_source(&mut restored.items, name(&store.resource), &bundle.cluster_id);
        Ok(restored)
    }

    fn tool_arguments(&self, selection: &Selection<'_>, namespace: &str) -> Vec<String> {
        let values = [
            ("namespace", Some(namespace)),
            ("name", selection.cluster),
            ("cluster-id", self.cluster_id.as_deref()),
            ("time", selection.time),
        ];
        let values =
            values.into_iter().filter_map(|(option, value)| Some(format!("--{option}={}", value?.trim())));
        values.chain(selection.flags.iter().map(|flag| (*flag).to_owned())).collect()
    }
}

fn read_keys(path: &PathBuf) -> anyhow::Result<PrivateKeys> {
    let context = || format!("failed to read the key in {}", path.display());
    let bytes = std::fs::read(path).with_context(context)?;
    let text = ottla_convert::decode_text(&bytes).map_err(anyhow::Error::msg).with_context(context)?;
    PrivateKeys::parse(&text).with_context(context)
}

/// Creates the namespace if it is missing, and returns its name.
fn ensure_namespace(kubectl: &Kubectl) -> anyhow::Result<String> {
    let namespace = match &kubectl.namespace {
        Some(namespace) => namespace.clone(),
        None => kubectl
            .run(&["config", "view", "--minify", "--output=jsonpath={..namespace}"])
            .unwrap_or_default(),
    };
    if namespace.is_empty() {
        return Ok("default".to_owned());
    }

    // A user who may not read the namespace cannot create it either.
    if let Ok(None) = kubectl.get(&format!("namespace/{namespace}")) {
        kubectl.create(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}))?;
        eprintln!("Created namespace {namespace}.");
    }
    Ok(namespace)
}

/// The definition must not choose where the records come from, nor waive a check.
fn set_source(items: &mut [Value], store: &str, cluster_id: &str) {
    if let Some(cluster) = items.iter_mut().find(|item| kind(item) == CLUSTER) {
        set(cluster, &["spec", "restore"], json!({"store": store, "clusterId": cluster_id}));
    }
}
