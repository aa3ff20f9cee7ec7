//! Reads whether the export of the Secrets is current.

use crate::triggers::ClusterKey;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, ResourceExt, api::ListParams};
use ottla_api::{KafkaCluster, names};
use ottla_client::admin::fingerprint;
use std::collections::BTreeSet;

/// The value of `status.backup.secrets`. The kubectl plugin computes the same digest.
///
/// # Errors
/// The first request that fails.
pub async fn export_state(
    cluster: &KafkaCluster,
    location: &str,
    client: &Client,
) -> Result<&'static str, kube::Error> {
    let Some(exported) = cluster.annotations().get(names::SECRETS_EXPORTED) else { return Ok("NotExported") };
    let ClusterKey { namespace, name } = ClusterKey::of(cluster);
    let api = Api::<Secret>::namespaced(client.clone(), &namespace);
    let mut secrets =
        api.list_metadata(&ListParams::default().labels(&format!("ottla.dev/user-of={name}"))).await?.items;
    for secret in
        [names::authority_secret(&name), names::clients_authority_secret(&name), names::trust_secret(&name)]
    {
        secrets.extend(api.get_metadata_opt(&secret).await?);
    }
    let versions: BTreeSet<_> = secrets
        .iter()
        .map(|it| format!("{} {}\n", it.name_any(), it.resource_version().unwrap_or_default()))
        .collect();
    Ok(if fingerprint((String::from_iter(versions) + location).as_bytes()) == *exported {
        "Exported"
    } else {
        "ExportOutdated"
    })
}
