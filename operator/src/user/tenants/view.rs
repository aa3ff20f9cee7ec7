//! A snapshot of a cluster's tenants for one user reconciliation. A grant is a namespace's permission to use
//! a tenant's prefix, and a `GrantRecord` stores the grants of the last reconciliation.

use super::{grant_record::GrantRecord, record::TenantUserRecord, recovery::UserRecovery};
use crate::{
    certificates, clock,
    context::Context,
    tenant::{grants::Grants, withdrawals},
    triggers::ClusterKey,
    user::{
        plan::{ExistingUsers, plain_name},
        reconcile::UserInput,
        revocation,
    },
};
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt, api::ListParams};
use ottla_api::{KafkaCluster, KafkaTenant, KafkaUser, names};
use ottla_client::admin::RevocationList;
use ottla_quorum::MetadataImage;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A cluster whose tenants and metadata are known.
pub struct TenantView<'a> {
    pub key: &'a ClusterKey,
    cluster: &'a KafkaCluster,
    pub cluster_uid: String,
    pub image: &'a MetadataImage,
    pub existing_users: ExistingUsers<'a>,
    pub grants: Grants,
    /// The versions of the `KafkaTenant`s in the watch cache.
    versions: TenantVersions,
    /// The tenants' resources, including terminating ones.
    pub users: Vec<&'a KafkaUser>,
    /// The super users and the users of the cluster's own namespace, without `CN=`.
    pub reserved_names: BTreeSet<String>,
}

/// The generation of each `KafkaTenant`, by UID.
type TenantVersions = BTreeMap<Option<String>, Option<i64>>;

impl<'a> TenantView<'a> {
    pub fn new(
        input: &'a UserInput,
        cluster: &'a KafkaCluster,
        mut tenants: Vec<KafkaTenant>,
        image: &'a MetadataImage,
    ) -> Self {
        let versions = versions(&tenants);
        withdrawals::remove_revoked_namespaces(&mut tenants, image);
        let grants = Grants::new(cluster, tenants, image);

        let (users, local_users): (Vec<&KafkaUser>, Vec<_>) =
            input.users.iter().map(Arc::as_ref).partition(|user| user.belongs_to_tenant());
        let super_users = grants.super_users.iter().map(|name| plain_name(name).to_owned());
        let reserved_names = local_users.into_iter().map(KafkaUser::common_name).chain(super_users).collect();

        let cluster_uid = cluster.uid().unwrap_or_default();
        let existing_users = ExistingUsers::new(image);
        Self {
            key: &input.key,
            cluster,
            cluster_uid,
            image,
            existing_users,
            grants,
            versions,
            users,
            reserved_names,
        }
    }

    /// Whether the watch of `KafkaTenant`s is up to date.
    pub async fn is_current(&self, context: &Context) -> Result<bool, kube::Error> {
        Ok(list_versions(self.key, context).await? == self.versions)
    }

    /// Returns `recorded` updated to the current grants.
    pub fn next_grants(&self, recorded: &GrantRecord) -> GrantRecord {
        // Ignore grants recorded by an empty cluster that ran before the restore. They never applied to the
        // restored data.
        let cluster_id = self.image.cluster_id.to_string();
        let is_unrelated_cluster = recorded.cluster_id != cluster_id
            && self.source_id().is_some_and(|id| *id != recorded.cluster_id);

        let next = if is_unrelated_cluster {
            GrantRecord::default().updated_to(&self.grants)
        } else {
            recorded.updated_to(&self.grants)
        };

        // A record without a cluster ID is from an earlier release. An upgrade must not revoke anything.
        let cluster_id_changed = !recorded.cluster_id.is_empty() && recorded.cluster_id != cluster_id;
        let is_restored = self.existing_users.restored_access_ms().is_some()
            && (cluster_id_changed || recorded.is_restored);

        let is_same_cluster = recorded.cluster == self.cluster_uid && recorded.cluster_id == cluster_id;
        let deleted_users_read_at =
            if is_same_cluster { recorded.deleted_users_read_at } else { clock::now().as_second() };
        GrantRecord {
            cluster: self.cluster_uid.clone(),
            cluster_id,
            is_restored,
            deleted_users_read_at,
            ..next
        }
    }

    /// The ID of the cluster that this one is restored from.
    fn source_id(&self) -> Option<&String> {
        self.cluster.spec.restore.as_ref()?.cluster_id.as_ref()
    }

    pub fn recovery<'b>(&'b self, recorded: &'b GrantRecord) -> UserRecovery<'b> {
        let has_same_data = recorded.cluster_id.as_str() == &*self.image.cluster_id;
        let is_in_backup = self.source_id() == Some(&recorded.cluster_id)
            && self
                .existing_users
                .restored_access_ms()
                .is_some_and(|point_ms| point_ms / 1000 > recorded.deleted_users_read_at);

        UserRecovery {
            previous_grants: (has_same_data || is_in_backup).then_some(recorded),
            cluster_uid: &self.cluster_uid,
            users: &self.users,
            reserved_names: &self.reserved_names,
            existing_users: &self.existing_users,
        }
    }

    /// The revocation list, or an empty one if no user is waiting for its first certificate.
    pub async fn revocation_list(
        &self,
        record: &TenantUserRecord,
        clients_ca: &mut Option<Secret>,
        context: &Context,
    ) -> Result<RevocationList, kube::Error> {
        if self.users.iter().all(|user| !revocation::is_tls(user) || record.has_certificate(&user.username()))
        {
            return Ok(RevocationList::default());
        }

        let name = names::clients_ca_secret(&self.key.name);
        context
            .secret_versions
            .refresh(clients_ca, context.writer.client(), &self.key.namespace, &name)
            .await?;
        Ok(certificates::revocation::read(clients_ca.as_ref()))
    }
}

fn versions(tenants: &[KafkaTenant]) -> TenantVersions {
    tenants.iter().map(|tenant| (tenant.uid(), tenant.metadata.generation)).collect()
}

/// Lists the tenants' versions from the API server, bypassing the watch cache.
async fn list_versions(key: &ClusterKey, context: &Context) -> Result<TenantVersions, kube::Error> {
    let api = Api::<KafkaTenant>::namespaced(context.writer.client().clone(), &key.namespace);
    let mut tenants = match api.list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Vec::new(),
        listed => listed?.items,
    };
    tenants.retain(|tenant| tenant.spec.cluster == key.name);
    Ok(versions(&tenants))
}
