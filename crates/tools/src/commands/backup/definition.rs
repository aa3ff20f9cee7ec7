//! `ottla-backup definition`, which `kubectl ottla restore cluster` runs in a pod.

use anyhow::bail;
use clap::Args;
use ottla_backup::NamedBackup;
use ottla_backup::restore::ClusterRestore;

use super::RestorePointOptions;
use super::store::open_location;

#[derive(Debug, Args)]
pub(super) struct PrintDefinition {
    /// The name of the KafkaCluster
    #[arg(long)]
    name: Option<String>,
    /// The namespace to prefer if several clusters match
    #[arg(long)]
    namespace: String,
    /// The cluster whose backup to read
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    cluster_id: Option<String>,
    #[command(flatten)]
    point: RestorePointOptions,
    /// Also read a backup whose restored cluster has a newer one
    #[arg(long)]
    allow_outdated: bool,
}

impl PrintDefinition {
    pub(super) async fn run(self) -> anyhow::Result<()> {
        let location = open_location(None)?;
        let source = match self.cluster_id {
            Some(id) => Some(id),
            None => choose(location.named_backups(|_| true).await?, self.name.as_deref(), &self.namespace)?,
        };

        let restore =
            ClusterRestore { source, point: self.point.choice(), allows_outdated: self.allow_outdated };
        let (repository, selected) = restore.choose(&location, "").await?;
        let mut bundle = repository.definition_bundle(selected.catalog.id()).await?;
        bundle.warnings = selected.warnings;
        Ok(serde_json::to_writer(std::io::BufWriter::new(std::io::stdout().lock()), &bundle)?)
    }
}

/// `None` if the store has no backup.
fn choose(
    mut backups: Vec<NamedBackup>,
    name: Option<&str>,
    namespace: &str,
) -> anyhow::Result<Option<String>> {
    let parts = |backup: &NamedBackup| {
        let (namespace, name) =
            backup.name.as_deref().and_then(|name| name.split_once('.')).unwrap_or_default();
        (namespace.to_owned(), name.to_owned())
    };
    let describe = |backup: &NamedBackup| {
        format!("{} ({})", backup.cluster_id, backup.name.as_deref().unwrap_or("without a name"))
    };
    if backups.is_empty() {
        return Ok(None);
    }

    backups.retain(|backup| !backup.is_superseded);
    let all = Vec::from_iter(backups.iter().map(describe)).join(", ");
    backups.retain(|backup| name.is_none_or(|name| parts(backup).1 == name));
    if backups.iter().any(|backup| parts(backup).0 == namespace) {
        backups.retain(|backup| parts(backup).0 == namespace);
    }

    match &backups[..] {
        [only] => Ok(Some(only.cluster_id.clone())),
        _ => bail!("{} backups match; choose one of these with --cluster-id: {all}", backups.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_backup_with_the_name_is_chosen_and_the_namespace_breaks_a_tie() {
        let backups = [
            ("old", "shop.demo", true),
            ("new", "shop.demo", false),
            ("test", "lab.demo", false),
            ("logs", "ops.logs", false),
        ];
        let backups = backups.map(|(id, name, is_superseded)| NamedBackup {
            cluster_id: id.to_owned(),
            name: Some(name.to_owned()),
            is_superseded,
        });
        let chosen = |name, namespace| choose(backups.to_vec(), name, namespace).map(Option::unwrap);

        assert_eq!(chosen(None, "shop").unwrap(), "new");
        assert_eq!(chosen(Some("logs"), "shop").unwrap(), "logs");
        assert!(chosen(Some("demo"), "rehearsal").unwrap_err().to_string().starts_with("2 backups match"));
        assert!(chosen(Some("typo"), "shop").unwrap_err().to_string().contains("new (shop.demo)"));
    }
}
