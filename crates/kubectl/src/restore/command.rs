//! `kubectl ottla restore cluster`.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::mem::discriminant;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use ottla_api::json::{kind, name, set, text};
use ottla_definition::combine::Access;
use ottla_definition::review::review;
use serde_json::{Value, json};

use super::file::{self, ExportFile};
use super::from_backup::{BackupOptions, Selection};
use super::store::StoreSettings;
use super::{RestoreOptions, RestoreStep, SecretPolicy, plan, rehearsal};
use crate::export::{read_objects, write_private_file};
use crate::kubectl::Kubectl;
use crate::object::{CLUSTER, CONFIG_MAP};
use crate::terminal::{Confirmation, escape_control_characters};

/// Each patch is one run of kubectl.
const CONCURRENT_PATCHES: usize = 8;

#[derive(Debug, clap::Args)]
pub struct RestoreCluster {
    /// A file from `kubectl ottla backup export` or from --output, or - for standard input. With --store,
    /// only its Secrets are used
    #[arg(value_name = "FILE", required_unless_present = "store")]
    export: Option<PathBuf>,
    /// The store with the backup: a file with a KafkaObjectStore and its Secret, or the name of an existing
    /// one
    #[arg(long, value_name = "FILE|NAME")]
    store: Option<String>,
    #[command(flatten)]
    backup: BackupOptions,
    /// Use the last restore point up to this time, such as 2026-12-01T09:30:00Z
    #[arg(long)]
    time: Option<String>,
    /// Leave out spec.backup, the external listeners and the tenants, so that production is not affected
    #[arg(long)]
    rehearsal: bool,
    /// Write the manifests to this new file for editing, instead of restoring. It has private keys
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Restore the point's own users and ACLs, even those that were revoked later
    #[arg(long)]
    allow_revoked: bool,
    /// Restore a backup although a cluster that was restored from it has a newer one
    #[arg(long)]
    allow_outdated: bool,
    /// Also use a point in which partitions are behind. Its transactions can be incomplete
    #[arg(long)]
    allow_partial: bool,
    /// Replace Secrets that have other CAs or credentials than the restored ones, and keep a copy of each
    #[arg(long)]
    replace_secrets: bool,
    /// Restore with the existing Secrets, even if they have other CAs or credentials
    #[arg(long, conflicts_with = "replace_secrets")]
    keep_secrets: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl RestoreCluster {
    pub fn run(self, mut kubectl: Kubectl, requested_name: Option<&str>) -> anyhow::Result<()> {
        self.time.as_deref().map(str::trim).map(ottla_backup::time::parse).transpose()?;
        ensure!(
            !self.rehearsal || self.output.is_some() || kubectl.namespace.is_some(),
            "a rehearsal needs a namespace of its own; pass it as --namespace"
        );
        let mut items = self.read_items(&mut kubectl, requested_name)?;
        self.apply_options(&mut items);

        let export = ExportFile::new(&items)?;
        let cluster = name(&export.cluster);
        ensure!(
            requested_name.is_none_or(|requested| requested == cluster),
            "this would restore KafkaCluster {cluster:?}; leave out --kafka, or pass another export or backup"
        );
        match &self.output {
            Some(path) => write_manifests(path, items, kubectl.namespace.as_deref()),
            None => self.restore(&kubectl, &export, &items),
        }
    }

    fn read_items(&self, kubectl: &mut Kubectl, cluster: Option<&str>) -> anyhow::Result<Vec<Value>> {
        let export = self.export.as_deref().map(read_export).transpose()?;
        let Some(argument) = &self.store else { return Ok(export.unwrap_or_default()) };

        let store = StoreSettings::read(kubectl, argument)?;
        kubectl.namespace = kubectl.namespace.take().or(store.namespace.clone());
        let flags = [("--allow-outdated", self.allow_outdated), ("--allow-partial", self.allow_partial)];
        let selection = Selection {
            cluster,
            time: self.time.as_deref(),
            access: if self.allow_revoked { Access::OfThePoint } else { Access::NeverWider },
            flags: flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect(),
        };

        let restorable = self.backup.read(kubectl, &store, &selection, export.as_deref())?;
        print_warnings(&restorable.warnings);
        Ok(restorable.items)
    }

    fn apply_options(&self, items: &mut Vec<Value>) {
        if self.rehearsal {
            rehearsal::apply(items);
        }

        let fields = [
            ("allowRevoked", self.allow_revoked.then_some(json!(true))),
            ("allowOutdated", self.allow_outdated.then_some(json!(true))),
            ("allowPartial", self.allow_partial.then_some(json!(true))),
            ("time", self.time.as_deref().map(|time| json!(time.trim()))),
        ];
        let Some(cluster) = items.iter_mut().find(|item| kind(item) == CLUSTER) else { return };
        for (field, value) in fields.into_iter().filter_map(|(field, value)| Some((field, value?))) {
            set(cluster, &["spec", "restore", field], value);
        }
    }

    fn restore(&self, kubectl: &Kubectl, export: &ExportFile, items: &[Value]) -> anyhow::Result<()> {
        let options = RestoreOptions { secrets: self.secret_policy(), is_from_backup: self.store.is_some() };
        let make_plan = || {
            let existing_objects = read_namespace(kubectl, export).context(
                "failed to read the namespace; check your permissions, and that Ottla is installed",
            )?;
            anyhow::Ok(plan(items, &existing_objects, &options)?)
        };

        let mut plan = make_plan()?;
        write(kubectl, &plan.steps, "--dry-run=server")
            .context("Kubernetes rejects the restore, and nothing was changed")?;
        print_warnings(&plan.warnings);

        if options.is_from_backup && !plan.steps.is_empty() {
            print_review(items);
            self.confirmation.prompt(&format!("Write {} objects?", plan.steps.len()))?;
            // The namespace may have changed during the prompt.
            plan = make_plan()?;
        }

        write(kubectl, &plan.steps, "--dry-run=none")
            .context("the restore is incomplete; fix the cause, and run the same command again")?;
        print_next_steps(kubectl, &plan.cluster, plan.steps.len());
        Ok(())
    }

    fn secret_policy(&self) -> SecretPolicy {
        if self.replace_secrets {
            SecretPolicy::Replace
        } else if self.keep_secrets {
            SecretPolicy::Keep
        } else {
            SecretPolicy::Fail
        }
    }
}

fn read_export(path: &Path) -> anyhow::Result<Vec<Value>> {
    let file_name = path.display().to_string();
    let mut bytes = Vec::new();
    let read = if file_name == "-" {
        io::stdin().read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|mut file| file.read_to_end(&mut bytes))
    };
    read.with_context(|| format!("failed to read {file_name}"))?;
    Ok(file::decode(&file_name, bytes)?)
}

fn write_manifests(path: &Path, resources: Vec<Value>, namespace: Option<&str>) -> anyhow::Result<()> {
    print_review(&resources);
    let count = resources.len();
    let text = if path.extension().is_some_and(|extension| extension == "json") {
        format!("{:#}\n", json!({"apiVersion": "v1", "kind": "List", "items": resources}))
    } else {
        ottla_convert::Conversion { resources, findings: Vec::new() }.yaml()
    };

    let file_name = path.display();
    write_private_file(path, text.as_bytes()).with_context(|| format!("failed to create {file_name}"))?;
    // The manifests name no namespace.
    let namespace = namespace.unwrap_or("NAMESPACE");
    eprintln!(
        "Wrote {count} objects, which include private keys. Check them, and then run: \
         kubectl ottla restore cluster {file_name} --namespace {namespace}"
    );
    Ok(())
}

fn print_review(items: &[Value]) {
    eprintln!("Anyone who can write to the bucket can change these settings. Check that they are yours:");
    for line in review(items) {
        eprintln!("  {}", escape_control_characters(&line));
    }
}

/// They can have text from the backup.
fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        eprintln!("WARN {}", escape_control_characters(&warning.replace('\n', " ")));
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
        ["/metadata/resourceVersion", "/metadata/labels", "/metadata/annotations", "/data", "/spec/restore"]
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
         Kafka Connect workers stay stopped until you run:\n  \
         kubectl ottla {options}--kafka={cluster} restore connectors"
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
