//! `kubectl ottla restore cluster`.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::mem::discriminant;
use std::panic::resume_unwind;
use std::path::PathBuf;

use anyhow::{Context as _, anyhow, ensure};
use serde_json::{Value, json};

use super::file::{self, ExportFile};
use super::{RestoreOptions, RestoreStep, SecretPolicy, plan};
use crate::export::command::read_objects;
use crate::kubectl::Kubectl;
use crate::object::{CLUSTER, CONFIG_MAP, kind, name, text};

/// Each patch is one run of kubectl.
const CONCURRENT_PATCHES: usize = 8;

/// The backup does not record these changes, so the command cannot tell whether there were any.
const UNRECORDED_CHANGES: &str = "\
These changes since the export can be undone, and no status lists them:
  - Revoked certificates can be valid again. To revoke them again, apply the user's KafkaUser with the
    type tls and at least its former validityDays, wait for status.certificateNotAfter, and delete it.
    If the user is still needed, apply it again, and restart its clients with the new Secret.
  - The KafkaCluster has its exported security settings and broker properties. Apply later changes again.
  - A tenant that you removed from a KafkaTopic's spec.readers can read again. Remove it again.
  - A renamed KafkaTopic or KafkaTenant returns with its old name and spec.
    Apply the current spec under both names, annotate the new resource with ottla.dev/owner=NEW_NAME, and
    wait until one of them reports the conflict. Only then delete the old resource.";

#[derive(Debug, clap::Args)]
pub struct RestoreCluster {
    /// The file from `kubectl ottla backup export`, or - for standard input
    file: PathBuf,
    /// Use the last restore point up to this time, such as 2026-12-01T09:30:00Z
    #[arg(long)]
    time: Option<String>,
    /// Replace Secrets that have other CAs or credentials than the export, and keep a copy of each
    #[arg(long)]
    replace_secrets: bool,
    /// Restore with the existing Secrets, even if they have other CAs or credentials than the export
    #[arg(long, conflicts_with = "replace_secrets")]
    keep_secrets: bool,
}

impl RestoreCluster {
    pub fn run(self, kubectl: &Kubectl, requested_name: Option<&str>) -> anyhow::Result<()> {
        let file_name = self.file.display().to_string();
        let bytes = self.read().with_context(|| format!("failed to read {file_name}"))?;
        let items = file::decode(&file_name, bytes)?;
        let export = ExportFile::new(&items)?;
        let cluster = name(&export.cluster);
        ensure!(
            requested_name.is_none_or(|requested| requested == cluster),
            "{file_name} restores KafkaCluster {cluster}; leave out --kafka, or pass another export"
        );

        let existing_objects = read_namespace(kubectl, &export)
            .context("failed to read the namespace; check your permissions, and that Ottla is installed")?;
        let plan = plan(&items, &existing_objects, &self.options())?;
        write(kubectl, &plan.steps, "--dry-run=server")
            .context("Kubernetes rejects the restore, and nothing was changed")?;

        plan.warnings.iter().for_each(|warning| eprintln!("WARN {warning}"));
        write(kubectl, &plan.steps, "--dry-run=none")
            .context("the restore is incomplete; fix the cause, and run the same command again")?;
        print_next_steps(kubectl, cluster, plan.steps.len());
        Ok(())
    }

    fn read(&self) -> io::Result<Vec<u8>> {
        if self.file.as_os_str() != "-" {
            return std::fs::read(&self.file);
        }

        let mut bytes = Vec::new();
        io::stdin().read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn options(&self) -> RestoreOptions {
        let secrets = if self.replace_secrets {
            SecretPolicy::Replace
        } else if self.keep_secrets {
            SecretPolicy::Keep
        } else {
            SecretPolicy::Fail
        };
        RestoreOptions { secrets, time: self.time.clone() }
    }
}

fn read_namespace(kubectl: &Kubectl, export: &ExportFile) -> anyhow::Result<Vec<Value>> {
    let mut objects = read_objects(kubectl, name(&export.cluster))?;
    objects.extend(kubectl.list::<Value>(&["kafkaclusters.ottla.dev,persistentvolumeclaims"])?);

    // Users may have added ConfigMaps that their pods need to the export.
    for map in export.resources.iter().filter(|resource| kind(resource) == CONFIG_MAP) {
        objects.extend(kubectl.get(&format!("configmap/{}", name(map)))?);
    }
    Ok(objects)
}

fn write(kubectl: &Kubectl, steps: &[RestoreStep], dry_run: &str) -> anyhow::Result<()> {
    for batch in steps.chunk_by(can_batch) {
        let items: Vec<&Value> = batch.iter().map(object_of).collect();
        if matches!(batch, [RestoreStep::Create(_), ..]) {
            let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
            kubectl
                .run_with_input(&["create", "--filename=-", "--output=name", dry_run], &list)
                .map_err(without_repeated_lines)?;
        } else {
            items.chunks(CONCURRENT_PATCHES).try_for_each(|chunk| patch_all(kubectl, chunk, dry_run))?;
        }
    }
    Ok(())
}

/// kubectl reports a shared cause, such as a missing namespace, once for each object.
fn without_repeated_lines(error: anyhow::Error) -> anyhow::Error {
    let message = format!("{error:#}");
    let mut seen = BTreeSet::new();
    let lines = Vec::from_iter(message.lines().filter(|line| seen.insert(*line)));
    anyhow!(lines.join("\n"))
}

fn patch_all(kubectl: &Kubectl, objects: &[&Value], dry_run: &str) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let calls =
            Vec::from_iter(objects.iter().map(|object| scope.spawn(move || patch(kubectl, object, dry_run))));
        calls.into_iter().try_for_each(|call| call.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

/// `kubectl replace` would rewrite the last applied configuration, which breaks the next `kubectl apply`.
fn patch(kubectl: &Kubectl, object: &Value, dry_run: &str) -> anyhow::Result<()> {
    let operations: Value =
        ["/metadata/resourceVersion", "/metadata/labels", "/metadata/annotations", "/data"]
            .into_iter()
            .filter_map(|path| {
                object.pointer(path).map(|value| json!({"op": "add", "path": path, "value": value}))
            })
            .collect();

    let group = if text(object, "/apiVersion") == "v1" { "" } else { ".ottla.dev" };
    let reference = format!("{}s{group}/{}", kind(object).to_lowercase(), name(object));
    let arguments = ["patch", reference.as_str(), "--type=json", "--patch-file=/dev/stdin", dry_run];
    kubectl.run_with_input(&arguments, &operations).map(drop)
}

/// kubectl continues after an error, so a step must not be batched with a step that it depends on.
fn can_batch(first: &RestoreStep, second: &RestoreStep) -> bool {
    discriminant(first) == discriminant(second) && kind(object_of(first)) == kind(object_of(second))
}

fn object_of(step: &RestoreStep) -> &Value {
    let (RestoreStep::Create(object) | RestoreStep::Replace(object)) = step;
    object
}

fn print_next_steps(kubectl: &Kubectl, cluster: &str, writes: usize) {
    if writes == 0 {
        eprintln!("{CLUSTER} {cluster} already has this restore, so nothing was changed.");
    } else {
        eprintln!("Wrote {writes} objects. The operator now restores {CLUSTER} {cluster}.");
    }

    let options: String = kubectl.options().map(|option| option + " ").collect();
    eprintln!(
        "To wait for it, run:\n  \
         kubectl {options}wait kafkaclusters.ottla.dev/{cluster} --for=condition=Restored --timeout=30m\n\
         Then check status.restore.revoked, the tenants' status.unmanagedUsers, and resources with the \
         reason AccessWithdrawn.\n\
         {UNRECORDED_CHANGES}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_namespace_is_reported_once() {
        let missing =
            r#"Error from server (NotFound): error when creating "STDIN": namespaces "a" not found"#;
        let error = without_repeated_lines(anyhow!("{missing}\n{missing}\nanother cause\n{missing}"));

        assert_eq!(error.to_string(), format!("{missing}\nanother cause"));
    }
}
