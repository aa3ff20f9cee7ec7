//! Adds the object store's credentials and CA to a pod. The Secret volumes are optional, so that a
//! broker still starts and serves local records if a Secret is missing.

use super::applied::{AppliedStore, StorePurpose};
use crate::names;
use k8s_openapi::api::core::v1::{
    DownwardAPIVolumeFile, DownwardAPIVolumeSource, ObjectFieldSelector, PodTemplateSpec, SecretVolumeSource,
    Volume, VolumeMount,
};

/// AKS injects a token only into pods with this label. EKS and GKE need only the ServiceAccount.
const AZURE_IDENTITY: &str = "azure.workload.identity/use";

/// Mounts the files for `store` in `template`, which must have no sidecars yet. `mode` is the file mode of
/// the credentials.
pub fn apply(template: &mut PodTemplateSpec, purpose: StorePurpose, store: &AppliedStore, mode: i32) {
    let metadata = template.metadata.get_or_insert_default();
    if store.spec.azure.is_some() && store.spec.credentials.workload_identity.is_some() {
        metadata.labels.get_or_insert_default().insert(AZURE_IDENTITY.to_owned(), "true".to_owned());
    }

    if let Some(certificates) = &store.ca_certificates {
        // Brokers read the CA only at startup. It is embedded in the pod template so that a change restarts
        // them.
        metadata
            .annotations
            .get_or_insert_default()
            .insert(purpose.ca_annotation().to_owned(), certificates.clone());
        mount(template, ca_volume(purpose));
    }

    if let Some(name) = &store.spec.credentials.secret {
        mount(template, secret_volume(purpose.volume(), name, mode));
    }
    if let Some(name) = store.proxy_secret() {
        mount(template, secret_volume(purpose.proxy_volume(), name, mode));
    }
}

fn secret_volume(name: String, secret_name: &str, mode: i32) -> Volume {
    let secret = SecretVolumeSource {
        secret_name: Some(secret_name.to_owned()),
        default_mode: Some(mode),
        optional: Some(true),
        items: None,
    };
    Volume { name, secret: Some(secret), ..Volume::default() }
}

fn ca_volume(purpose: StorePurpose) -> Volume {
    let field_path = format!("metadata.annotations['{}']", purpose.ca_annotation());
    let file = DownwardAPIVolumeFile {
        path: names::CA_FILE.to_owned(),
        field_ref: Some(ObjectFieldSelector { field_path, api_version: Some("v1".to_owned()) }),
        ..DownwardAPIVolumeFile::default()
    };
    let source = DownwardAPIVolumeSource { items: Some(vec![file]), default_mode: None };
    Volume { name: purpose.ca_volume(), downward_api: Some(source), ..Volume::default() }
}

fn mount(template: &mut PodTemplateSpec, volume: Volume) {
    let Some(spec) = &mut template.spec else { return };
    for container in &mut spec.containers {
        container.volume_mounts.get_or_insert_default().push(VolumeMount {
            name: volume.name.clone(),
            mount_path: format!("/etc/{}", volume.name),
            read_only: Some(true),
            ..VolumeMount::default()
        });
    }
    spec.volumes.get_or_insert_default().push(volume);
}
