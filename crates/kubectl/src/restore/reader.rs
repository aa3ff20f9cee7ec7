//! Reads a backup's definition through a short-lived pod, because often only pods reach the store. The
//! private key stays on this machine.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use ottla_api::json::{items, name, secret_text, set};
use ottla_api::names;
use ottla_api::object_store::applied::{AppliedStore, StorePurpose};
use ottla_api::object_store::mounts;
use ottla_backup::definition::DefinitionBundle;
use serde_json::{Value, json};

use super::store::StoreSettings;
use crate::kubectl::Kubectl;
use crate::object::kind_and_name;

const GENERATED_NAME: &str = "ottla-restore-";
/// Kubernetes stops the pod after this time if the command was interrupted.
const DEADLINE_SECONDS: u32 = 900;
/// The pod has no other user, and its own may be assigned by the platform.
const SECRET_MODE: i32 = 0o444;

/// How the pod runs.
#[derive(Debug, clap::Args)]
pub struct ReaderOptions {
    /// The broker image of the pod that reads the store. Default: the operator's
    #[arg(long, requires = "store")]
    image: Option<String>,
    /// The ServiceAccount of that pod, for a store with workloadIdentity
    #[arg(long, value_name = "NAME", requires = "store")]
    service_account: Option<String>,
}

/// Objects that are deleted with this value.
struct TemporaryObjects<'a> {
    kubectl: &'a Kubectl,
    references: Vec<String>,
}

impl ReaderOptions {
    /// Runs `ottla-tools backup definition` with these `arguments`.
    pub fn read(
        &self,
        kubectl: &Kubectl,
        store: &StoreSettings,
        arguments: &[String],
    ) -> anyhow::Result<DefinitionBundle> {
        let mut applied = applied_store(kubectl, store)?;
        ensure!(
            applied.spec.credentials.workload_identity.is_none() || self.service_account.is_some(),
            "{} uses workloadIdentity; create the brokers' ServiceAccount, and pass it as --service-account",
            kind_and_name(&store.resource)
        );
        let image = self.image.clone().map_or_else(|| default_image(kubectl), Ok)?;

        // The pod gets copies, so that wrong credentials leave nothing behind that a second attempt would
        // use.
        let mut temporary = TemporaryObjects { kubectl, references: Vec::new() };
        let proxy_secret = applied.spec.proxy.as_mut().and_then(|proxy| proxy.secret.as_mut());
        for reference in applied.spec.credentials.secret.iter_mut().chain(proxy_secret) {
            let data = store.secret(kubectl, reference)?.get("data").cloned();
            *reference =
                temporary.create("secret", json!({"kind": "Secret", "data": data}), BTreeMap::new())?;
        }

        let template = self.template(&applied, &image)?;
        let metadata = template.metadata.unwrap_or_default();
        let pod =
            json!({"kind": "Pod", "metadata": {"annotations": metadata.annotations}, "spec": template.spec});
        let pod = temporary.create("pod", pod, metadata.labels.unwrap_or_default())?;

        eprintln!("Reading the backup through pod {pod}.");
        kubectl.run(&["wait", &format!("pod/{pod}"), "--for=condition=Ready", "--timeout=5m"]).with_context(
            || format!("pod {pod} with the image {image} did not start; `kubectl get events` has the reason"),
        )?;
        let mut command =
            vec!["exec", &pod, "--container=reader", "--", "ottla-tools", "backup", "definition"];
        command.extend(arguments.iter().map(String::as_str));
        serde_json::from_str(&kubectl.run(&command)?).context("the pod's output is not a definition")
    }

    fn template(&self, store: &AppliedStore, image: &str) -> anyhow::Result<PodTemplateSpec> {
        let properties = store.properties_for(StorePurpose::Restore, store.base_prefix());
        let variable = |(key, value): (String, String)| json!({"name": format!("KAFKA_{}", key.to_uppercase().replace('.', "_")), "value": value});
        let container = json!({
            "name": "reader",
            "image": image,
            "imagePullPolicy": "IfNotPresent",
            "command": ["ottla-tools", "backup", "idle"],
            "env": Vec::from_iter(properties.into_iter().map(variable)),
            "resources": {"requests": {"cpu": "100m", "memory": "256Mi"}, "limits": {"cpu": "1", "memory": "2Gi"}},
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "readOnlyRootFilesystem": true,
                "capabilities": {"drop": ["ALL"]},
            },
        });

        let mut template = serde_json::from_value(json!({"spec": {
            "containers": [container],
            "restartPolicy": "Never",
            "activeDeadlineSeconds": DEADLINE_SECONDS,
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "serviceAccountName": self.service_account,
            "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        }}))?;
        mounts::apply(&mut template, StorePurpose::Restore, store, SECRET_MODE);
        Ok(template)
    }
}

impl TemporaryObjects<'_> {
    /// Returns the object's name.
    fn create(
        &mut self,
        resource: &str,
        mut object: Value,
        mut labels: BTreeMap<String, String>,
    ) -> anyhow::Result<String> {
        labels.insert("app.kubernetes.io/managed-by".to_owned(), "kubectl-ottla".to_owned());
        set(&mut object, &["apiVersion"], json!("v1"));
        set(&mut object, &["metadata", "generateName"], json!(GENERATED_NAME));
        set(&mut object, &["metadata", "labels"], json!(labels));

        let name = self.kubectl.create(&object)?;
        self.references.push(format!("{resource}/{name}"));
        Ok(name)
    }
}

impl Drop for TemporaryObjects<'_> {
    fn drop(&mut self) {
        for reference in &self.references {
            if let Err(error) = self.kubectl.run(&["delete", reference, "--wait=false"]) {
                eprintln!("WARN failed to delete {reference}: {error}");
            }
        }
    }
}

fn applied_store(kubectl: &Kubectl, store: &StoreSettings) -> anyhow::Result<AppliedStore> {
    let title = kind_and_name(&store.resource);
    let spec = serde_json::from_value(json!(store.resource.get("spec")))
        .with_context(|| format!("{title} is invalid"))?;
    let mut applied = AppliedStore { spec, key_prefix: None, ca_certificates: None };
    if let Err(problem) = applied.check() {
        bail!("{title} is invalid: {problem}");
    }

    if let Some(reference) = applied.ca_secret() {
        let secret = store.secret(kubectl, reference)?;
        let missing = || format!("Secret {} has no key {}", name(&secret), names::CA_FILE);
        applied.ca_certificates = Some(secret_text(&secret, names::CA_FILE).with_context(missing)?);
    }
    Ok(applied)
}

/// Never the image of the definition, which is untrusted.
fn default_image(kubectl: &Kubectl) -> anyhow::Result<String> {
    const HINT: &str = "install Ottla first, or pass the broker's image as --image";
    let selection = ["deployments", "--all-namespaces", "--selector=app.kubernetes.io/name=ottla-operator"];
    let operators: Vec<Value> =
        kubectl.list(&selection).with_context(|| format!("failed to find the operator; {HINT}"))?;

    let containers = operators.iter().flat_map(|operator| items(operator, "/spec/template/spec/containers"));
    let arguments = containers.flat_map(|container| items(container, "/args")).filter_map(Value::as_str);
    let images: BTreeSet<&str> =
        arguments.filter_map(|argument| argument.strip_prefix("--broker-image=")).collect();
    match Vec::from_iter(images)[..] {
        [only] => Ok(only.to_owned()),
        [] => bail!("found no operator; {HINT}"),
        _ => bail!("several operators have different broker images; pass one as --image"),
    }
}
