//! Checks whether a cluster's Secrets and tenants still match its export, the set of manifests that the user
//! saves for disaster recovery.

use crate::{
    certificates::{self, authority},
    context::Context,
    triggers::ClusterKey,
};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{Api, Client, ResourceExt, api::ListParams, core::DeserializeGuard};
use ottla_api::{
    KafkaCluster, KafkaTenant,
    export::{self, CA_FIELDS, CA_LINEAGE_KEYS, ExportedVersions, RESTORE_CAS},
    names,
    reasons::cluster::{EXPORT_OUTDATED, NOT_EXPORTED},
};
use ottla_client::admin::fingerprint;
use ottla_pki::pem;

/// The value of `status.backup.secrets`.
///
/// # Errors
/// The first request that fails.
pub async fn export_state(
    cluster: &KafkaCluster,
    location: &str,
    context: &Context,
) -> Result<&'static str, kube::Error> {
    let Some(exported) = cluster.annotations().get(names::SECRETS_EXPORTED) else {
        return Ok(NOT_EXPORTED.as_str());
    };

    let key = ClusterKey::of(cluster);
    let mut versions = secret_versions(&key, context.writer.client()).await?;
    add_tenants(&mut versions, &key, context).await?;

    let is_current = fingerprint(versions.into_text(location).as_bytes()) == *exported;
    Ok(if is_current { "Exported" } else { EXPORT_OUTDATED.as_str() })
}

/// How a CA Secret conflicts with the export that a cluster is restored from.
#[derive(Debug, PartialEq, Eq)]
pub enum CaConflict {
    /// This Secret is missing, or has another CA.
    Mismatch(String),
    /// The Secret has a successor of the exported CA, which the exported spec would replace.
    Rotated {
        /// `clusterCa` or `clientsCa`.
        field: &'static str,
        /// The name of the Secret.
        secret: String,
        /// The field and the value that keep the CA.
        fix: String,
    },
}

/// The first conflict between the CA Secrets and the export that `cluster` is restored from.
///
/// # Errors
/// The first request that fails.
pub async fn ca_conflict(cluster: &KafkaCluster, client: &Client) -> Result<Option<CaConflict>, kube::Error> {
    let Some(exported) = cluster.annotations().get(RESTORE_CAS) else { return Ok(None) };

    let key = ClusterKey::of(cluster);
    let api = Api::<Secret>::namespaced(client.clone(), &key.namespace);
    let security = cluster.spec.security.clone().unwrap_or_default();
    let specs = CA_FIELDS.into_iter().zip([security.cluster_ca, security.clients_ca]);
    for (name, (field, spec)) in export::ca_secrets(&key.name).into_iter().zip(specs) {
        let expected =
            exported.split(',').find_map(|entry| entry.strip_prefix(name.as_str())?.strip_prefix('='));
        // A cluster that is restored under another name gets CAs of its own.
        let Some(expected) = expected else { continue };
        let Some(secret) = api.get_opt(&name).await?.filter(|secret| has_ca(secret, expected)) else {
            return Ok(Some(CaConflict::Mismatch(name)));
        };
        if let Some(fix) = authority::fix_for_outdated_spec(&secret, &spec.unwrap_or_default()) {
            return Ok(Some(CaConflict::Rotated { field, secret: name, fix }));
        }
    }
    Ok(None)
}

fn has_ca(secret: &Secret, expected: &str) -> bool {
    let bundles = CA_LINEAGE_KEYS.into_iter().filter_map(|key| certificates::text(secret, key));
    bundles.flat_map(pem::certificate_bodies).any(|body| fingerprint(body.as_bytes()) == expected)
}

async fn secret_versions(key: &ClusterKey, client: &Client) -> Result<ExportedVersions, kube::Error> {
    let api = Api::<Secret>::namespaced(client.clone(), &key.namespace);
    let cluster_selector = ListParams::default().labels(&names::cluster_selector(&key.name));
    let user_selector = ListParams::default().labels(&format!("ottla.dev/user-of={}", key.name));

    let mut secrets = api.list_metadata(&cluster_selector).await?.items;
    secrets.retain(|secret| export::is_ca_or_truststore(&key.name, &secret.name_any()));
    secrets.extend(api.list_metadata(&user_selector).await?.items);

    let mut versions = ExportedVersions::default();
    for secret in secrets {
        versions.add(&secret.name_any(), &secret.resource_version().unwrap_or_default());
    }
    Ok(versions)
}

async fn add_tenants(
    versions: &mut ExportedVersions,
    key: &ClusterKey,
    context: &Context,
) -> Result<(), kube::Error> {
    let client = context.writer.client();
    let tenants = match context.tenants.for_cluster(key) {
        Some(cached_tenants) => cached_tenants,
        None => list_tenants(key, client).await?,
    };
    if tenants.is_empty() {
        return Ok(());
    }

    for tenant in tenants {
        versions
            .add_tenant(&tenant.uid().unwrap_or_default(), tenant.metadata.generation.unwrap_or_default());
    }

    let maps = Api::<ConfigMap>::namespaced(client.clone(), &key.namespace);
    if let Some(user_map) = maps.get_metadata_opt(&names::tenant_user_record(&key.name)).await? {
        versions.add(&user_map.name_any(), &user_map.resource_version().unwrap_or_default());
    }
    Ok(())
}

/// Lists the tenants directly. Used until the watch has synced, which it cannot do without the CRD or RBAC
/// permission.
async fn list_tenants(key: &ClusterKey, client: &Client) -> Result<Vec<KafkaTenant>, kube::Error> {
    let api = Api::<DeserializeGuard<KafkaTenant>>::namespaced(client.clone(), &key.namespace);
    let all = match api.list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Vec::new(),
        listed => listed?.items,
    };
    Ok(all
        .into_iter()
        .filter_map(|guard| guard.0.ok())
        .filter(|tenant| tenant.spec.cluster == key.name)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{self, SecretStore};
    use serde_json::{Value, json};

    const CA: &str = "demo-admin-ca";

    fn ca_secret(key: &str, body: &str) -> Value {
        let pem = format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
        let data = json!({key: certificates::bytes(&pem)});
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": CA}, "data": data})
    }

    fn exported_cluster() -> KafkaCluster {
        let mut old = fixtures::cluster_json(|spec| spec["backup"] = json!({"store": "main"}));
        let generation = old["metadata"]["generation"].clone();
        old["status"] =
            json!({"observedGeneration": generation, "clusterId": "id", "backup": {"newestPoint": "noon"}});

        let export =
            ottla_definition::export::plan(&old, &[ca_secret("ca.crt", "old")], jiff::Timestamp::UNIX_EPOCH);
        let mut cluster = export.unwrap().items.pop().unwrap();
        cluster["metadata"]["namespace"] = json!("shop");
        serde_json::from_value(cluster).unwrap()
    }

    #[tokio::test]
    async fn an_exported_cluster_accepts_only_its_own_ca_or_a_successor() {
        let store = SecretStore::default();
        let context = store.context(Vec::new());
        let client = context.writer.client();
        let cluster = exported_cluster();
        let mismatch = || Some(CaConflict::Mismatch(CA.to_owned()));
        assert_eq!(ca_conflict(&fixtures::cluster(|_| {}), client).await.unwrap(), None);
        assert_eq!(ca_conflict(&cluster, client).await.unwrap(), mismatch());

        for (key, body, expected) in
            [("ca.crt", "old", None), ("ca.crt", "new", mismatch()), ("old.crt", "old", None)]
        {
            store.patch(CA, &ca_secret(key, body));
            assert_eq!(ca_conflict(&cluster, client).await.unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn an_exported_spec_must_not_replace_a_ca_that_is_newer() {
        let store = SecretStore::default();
        let context = store.context(Vec::new());
        store.patch(CA, &ca_secret("old.crt", "old"));

        for (origin, spec, expected) in [
            ("1", json!({}), Some("generation to 1")),
            ("1", json!({"generation": 1}), None),
            ("1", json!({"generation": 2}), None),
            ("given", json!({}), Some("secretName to the Secret with your own CA")),
            ("given", json!({"secretName": "own"}), None),
            ("adopted", json!({}), None),
        ] {
            store.patch(CA, &json!({"data": {"origin": certificates::bytes(origin)}}));
            let mut cluster = exported_cluster();
            cluster.spec.security = serde_json::from_value(json!({"clusterCa": spec})).unwrap();

            let expected = expected.map(|fix| CaConflict::Rotated {
                field: "clusterCa",
                secret: CA.to_owned(),
                fix: fix.to_owned(),
            });
            assert_eq!(
                ca_conflict(&cluster, context.writer.client()).await.unwrap(),
                expected,
                "{origin} {spec}"
            );
        }
    }
}
