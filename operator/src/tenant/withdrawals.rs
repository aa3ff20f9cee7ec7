//! Tracks revocations of a namespace's permission (its grant) to use a tenant's prefix.
//!
//! Each revocation leaves a tombstone in Kafka. Backups include the tombstones, so after a restore, an older
//! exported `KafkaTenant` manifest cannot grant the access again. A tombstone is a group config with its
//! default value on an unused group ID, which has no effect on any broker.

use crate::kafka::{Admin, KafkaError};
use kube::ResourceExt;
use ottla_api::{KafkaTenant, conditions::Outcome, reasons::tenant::ACCESS_WITHDRAWN, user::EXPORTED_AT};
use ottla_quorum::{
    MetadataImage,
    image::{ConfigResource, resource_type},
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The start of a tombstone's group ID, followed by `CLUSTER_ID:NAMESPACE:PREFIX`.
const GROUP_PREFIX: &str = ottla_backup::restore::WITHDRAWN_GRANT_PREFIX;
const PROPERTY: &str = "share.auto.offset.reset";
const VALUE: &str = "latest";
const MAX_TOMBSTONES_PER_REQUEST: usize = 250;

/// One namespace's permission to use one prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NamespaceGrant {
    /// The tenant's `spec.prefix`.
    pub prefix: String,
    /// One of its `spec.namespaces`.
    pub namespace: String,
}

struct Tombstone<'a> {
    group: &'a ConfigResource,
    /// The cluster on which the grant was removed.
    cluster_id: &'a str,
    grant: NamespaceGrant,
}

/// The namespaces that had lost their grant when the backup was taken, by prefix.
pub struct RestoredRevocations(BTreeMap<String, BTreeSet<String>>);

impl RestoredRevocations {
    /// Reads the tombstones. This scans every group config, so call it once for all tenants.
    pub fn read(image: &MetadataImage) -> Self {
        let mut by_prefix = BTreeMap::<_, BTreeSet<_>>::new();
        // Skip tombstones written by this cluster. Without a restore, an existing grant is newer than its
        // tombstone.
        for tombstone in tombstones(image).filter(|tombstone| tombstone.cluster_id != &*image.cluster_id) {
            by_prefix.entry(tombstone.grant.prefix).or_default().insert(tombstone.grant.namespace);
        }
        Self(by_prefix)
    }

    /// Whether [`remove_revoked_namespaces`] can affect a tenant with this prefix.
    pub fn has_revocations(&self, prefix: &str) -> bool {
        self.0.contains_key(prefix)
    }

    /// The condition of a tenant that [`remove_revoked_namespaces`] would change.
    pub fn outcome(&self, tenant: &KafkaTenant) -> Option<Outcome> {
        let revoked = Vec::from_iter(self.revoked_namespaces(tenant));
        if revoked.is_empty() {
            return None;
        }

        let message = format!(
            "spec.namespaces: the restored backup shows that the grant for {} was removed, so this exported \
             KafkaTenant does not restore it. Remove the namespace or delete the tenant, or remove the \
             annotation {EXPORTED_AT} to grant access again",
            revoked.join(", ")
        );
        Some(Outcome::degraded(ACCESS_WITHDRAWN, message, revoked.len() < tenant.spec.namespaces.len()))
    }

    /// The namespaces that [`remove_revoked_namespaces`] would remove.
    pub fn revoked_namespaces(&self, tenant: &KafkaTenant) -> BTreeSet<String> {
        let is_exported = tenant.annotations().contains_key(EXPORTED_AT);
        let Some(revoked) = self.0.get(&tenant.spec.prefix).filter(|_| is_exported) else {
            return BTreeSet::new();
        };
        revoked.iter().filter(|namespace| tenant.includes(namespace)).cloned().collect()
    }
}

/// Removes from exported tenants the namespaces that had lost their grant when the backup was taken.
pub fn remove_revoked_namespaces(tenants: &mut [KafkaTenant], image: &MetadataImage) {
    let revocations = RestoredRevocations::read(image);
    for tenant in tenants {
        let revoked = revocations.revoked_namespaces(tenant);
        tenant.spec.namespaces.retain(|namespace| !revoked.contains(namespace));
    }
}

/// Writes tombstones for revoked grants.
///
/// # Errors
/// Kafka does not respond.
pub async fn write_tombstones(
    revoked: &BTreeSet<NamespaceGrant>,
    image: &MetadataImage,
    admin: &Admin,
) -> Result<(), KafkaError> {
    let mut groups: Vec<_> = revoked.iter().map(|grant| group(&image.cluster_id, grant)).collect();
    groups.retain(|resource| image.configs.get(resource).is_none());
    write(&groups, Some(VALUE), admin).await
}

/// The tombstones of grants that are active again.
pub fn obsolete_tombstones(
    active_grants: &BTreeSet<NamespaceGrant>,
    image: &MetadataImage,
) -> Vec<ConfigResource> {
    tombstones(image)
        .filter(|tombstone| active_grants.contains(&tombstone.grant))
        .map(|tombstone| tombstone.group.clone())
        .collect()
}

/// Deletes the result of [`obsolete_tombstones`].
///
/// # Errors
/// Kafka does not respond.
pub async fn delete_tombstones(groups: &[ConfigResource], admin: &Admin) -> Result<(), KafkaError> {
    write(groups, None, admin).await
}

async fn write(groups: &[ConfigResource], value: Option<&str>, admin: &Admin) -> Result<(), KafkaError> {
    let change = vec![(PROPERTY.to_owned(), value.map(str::to_owned))];
    for batch in groups.chunks(MAX_TOMBSTONES_PER_REQUEST) {
        let changes: BTreeMap<_, _> =
            batch.iter().map(|resource| (resource.clone(), change.clone())).collect();
        for (group, result) in admin.alter_all(&changes).await? {
            match result {
                // Brokers without group configs have no backups either.
                Err(error) if error.is_permanent() => {
                    tracing::info!(%group, %error, "the brokers rejected the note of a removed grant");
                }
                result => result?,
            }
        }
    }
    Ok(())
}

fn group(cluster_id: &str, grant: &NamespaceGrant) -> ConfigResource {
    let name = format!("{GROUP_PREFIX}{cluster_id}:{}:{}", grant.namespace, grant.prefix);
    ConfigResource { resource_type: resource_type::GROUP, name: name.into() }
}

fn tombstones(image: &MetadataImage) -> impl Iterator<Item = Tombstone<'_>> {
    image.configs.of_type(resource_type::GROUP).filter_map(|(group, _)| {
        let (rest, prefix) = group.name.strip_prefix(GROUP_PREFIX)?.rsplit_once(':')?;
        let (cluster_id, namespace) = rest.rsplit_once(':')?;
        let grant = NamespaceGrant { prefix: prefix.to_owned(), namespace: namespace.to_owned() };
        Some(Tombstone { group, cluster_id, grant })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::tenant;
    use ottla_wire::records::metadata::ConfigRecord;
    use serde_json::json;

    fn image_with_tombstones(grants: impl IntoIterator<Item = NamespaceGrant>) -> MetadataImage {
        let mut image = MetadataImage::default();
        for grant in grants {
            let record = ConfigRecord {
                resource_type: resource_type::GROUP,
                resource_name: group("old", &grant).name,
                name: PROPERTY.into(),
                value: Some(VALUE.into()),
                ..Default::default()
            };
            image.apply(&record.into()).unwrap();
        }
        image
    }

    #[test]
    fn finds_the_revoked_namespaces_of_each_prefix() {
        let grant = |index: u32| NamespaceGrant {
            prefix: format!("t{}.", index % 200),
            namespace: format!("n{index}"),
        };
        let revocations = RestoredRevocations::read(&image_with_tombstones((0..2000).map(grant)));

        for (prefix, expected) in [("t1.", "n1 n201"), ("t2.", "n2"), ("t200.", "")] {
            let mut team = tenant("team", 0, &json!({"prefix": prefix, "namespaces": ["n1", "n2", "n201"]}));
            team.annotations_mut().insert(EXPORTED_AT.to_owned(), String::new());
            assert_eq!(Vec::from_iter(revocations.revoked_namespaces(&team)).join(" "), expected);
            assert_eq!(revocations.has_revocations(prefix), !expected.is_empty());
        }
    }

    #[test]
    fn only_an_exported_tenant_on_another_cluster_loses_a_revoked_namespace() {
        let grant = NamespaceGrant { prefix: "red.".to_owned(), namespace: "jobs".to_owned() };
        let mut image = image_with_tombstones([grant.clone()]);

        for (cluster_id, is_exported, remaining) in [("new", true, 1), ("new", false, 2), ("old", true, 2)] {
            image.cluster_id = cluster_id.into();
            let mut red = tenant("red", 0, &json!({"namespaces": ["red", "jobs"]}));
            red.annotations_mut().extend(is_exported.then(|| (EXPORTED_AT.to_owned(), String::new())));
            assert_eq!(RestoredRevocations::read(&image).outcome(&red).is_some(), remaining == 1);

            remove_revoked_namespaces(std::slice::from_mut(&mut red), &image);
            assert_eq!(red.spec.namespaces, ["red", "jobs"][..remaining]);
        }
        assert_eq!(obsolete_tombstones(&[grant].into(), &image).len(), 1);
    }
}
