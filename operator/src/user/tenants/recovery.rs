//! Repairs the stored list of tenant users (the record) when it is older than the cluster's data, as after a
//! restore. A grant is a namespace's permission to use a tenant's prefix.
//!
//! The missing information comes from the tenants' namespaces: the statuses of their `KafkaUser`s, and a
//! ConfigMap listing users that were deleted while they could not be revoked. A tenant can edit that list, so
//! it can only revoke users with the tenant's own prefix. The list is never deleted, because a restore may be
//! repeated.

use super::{
    grant_record::GrantRecord,
    record::{RecordLocation, RecordedUser, TenantRecord, TenantUserRecord},
};
use crate::{
    clock,
    cluster::observe::ignore_forbidden,
    context::Context,
    tenant::withdrawals::NamespaceGrant,
    triggers::ClusterKey,
    user::{
        plan::{ExistingUsers, plain_name},
        reconcile::UserReconcileError,
        work::has_credentials,
    },
};
use futures::{StreamExt, stream};
use jiff::Timestamp;
use kube::ResourceExt;
use ottla_api::{KafkaUser, KafkaUserStatus};
use std::collections::BTreeSet;

const MAX_CONCURRENT_REQUESTS: usize = 8;

/// The input of a recovery.
pub struct UserRecovery<'a> {
    /// The grants under which this data was last reconciled, if they are known.
    pub previous_grants: Option<&'a GrantRecord>,
    /// The UID of the `KafkaCluster`.
    pub cluster_uid: &'a str,
    /// The tenants' resources, including terminating ones.
    pub users: &'a [&'a KafkaUser],
    /// Names, without `CN=`, that never belong to a tenant.
    pub reserved_names: &'a BTreeSet<String>,
    /// The users that exist in Kafka.
    pub existing_users: &'a ExistingUsers<'a>,
}

impl UserRecovery<'_> {
    /// Adds to `record` the live and deleted users from the namespaces in `grants`.
    ///
    /// # Errors
    /// The API server does not respond.
    pub async fn run(
        &self,
        record: &mut TenantUserRecord,
        grants: &[NamespaceGrant],
        cluster: &ClusterKey,
        context: &Context,
    ) -> Result<(), kube::Error> {
        let reads: Vec<_> =
            grants.iter().map(|grant| read_deleted(cluster, &grant.namespace, context)).collect();
        let mut deletion_lists = stream::iter(reads).buffered(MAX_CONCURRENT_REQUESTS);
        for grant in grants {
            let deleted = deletion_lists.next().await.transpose()?.unwrap_or_default();
            self.recover(record, grant, deleted);
        }
        Ok(())
    }

    fn recover(&self, record: &mut TenantUserRecord, grant: &NamespaceGrant, mut deleted: TenantUserRecord) {
        // Skip deletions that the previous cluster already processed, because their names may be in use
        // again.
        if let Some(previous_grants) = self.previous_grants.filter(|record| record.granted.contains(grant)) {
            deleted.0.retain(|_, user| {
                user.deleted_at.is_none_or(|at| at >= previous_grants.deleted_users_read_at)
            });
        }

        for user in
            self.users.iter().filter(|user| user.metadata.namespace.as_ref() == Some(&grant.namespace))
        {
            let Some(status) = user.status.as_ref().filter(|status| has_credentials(status)) else {
                continue;
            };
            let Some(name) = &status.username else { continue };
            let recovered_entry = entry_from_status(user, status);

            // A re-created resource that has been reconciled supersedes the deletion.
            if deleted.0.get(name).is_some_and(|entry| entry.uid != recovered_entry.uid) {
                deleted.0.remove(name);
            }
            self.merge(record, grant, name, recovered_entry);
        }

        for (name, user) in deleted.0 {
            let recovered_entry =
                RecordedUser { deleted: true, expires: user.expires, ..RecordedUser::default() };
            self.merge(record, grant, &name, recovered_entry);
        }
    }

    fn merge(
        &self,
        record: &mut TenantUserRecord,
        grant: &NamespaceGrant,
        name: &str,
        recovered_entry: RecordedUser,
    ) {
        let old = record.0.get(name);
        let is_granted =
            plain_name(name).starts_with(&grant.prefix) && !self.reserved_names.contains(plain_name(name));
        let needs_update = match old {
            Some(old) => old.cluster != self.cluster_uid && !old.deleted,
            None => self.existing_users.has_access(name),
        };

        if is_granted && needs_update {
            let expires = old
                .and_then(|entry| entry.expires)
                .max(recovered_entry.expires.filter(|_| name.starts_with("CN=")));
            record.0.insert(name.to_owned(), RecordedUser { expires, ..recovered_entry });
        }
    }
}

/// Adds a user that is not revoked yet to the list of deleted users in its own namespace.
///
/// # Errors
/// The API server does not respond, or rejects the write.
pub async fn record_deleted_user(
    user: &KafkaUser,
    status: &KafkaUserStatus,
    cluster: &ClusterKey,
    context: &Context,
) -> Result<(), UserReconcileError> {
    let location = RecordLocation::of_tenant_namespace(cluster, &user.namespace().unwrap_or_default());
    let mut deletion_list = TenantRecord::read(&location, context).await?;

    let name = status.username.clone().unwrap_or_else(|| user.username());
    let deleted_at = Some(clock::now().as_second());
    deletion_list
        .users
        .0
        .insert(name, RecordedUser { deleted: true, deleted_at, ..entry_from_status(user, status) });
    Ok(deletion_list.save(&location, context).await?)
}

async fn read_deleted(
    cluster: &ClusterKey,
    namespace: &str,
    context: &Context,
) -> Result<TenantUserRecord, kube::Error> {
    if !context.tenants.is_watched(namespace) {
        return Ok(TenantUserRecord::default());
    }
    let deletion_list = ignore_forbidden(
        TenantRecord::read(&RecordLocation::of_tenant_namespace(cluster, namespace), context).await,
    )?;
    Ok(deletion_list.unwrap_or_default().users)
}

/// The entry of a resource that an earlier `KafkaCluster` has reconciled.
fn entry_from_status(user: &KafkaUser, status: &KafkaUserStatus) -> RecordedUser {
    let not_after = status.certificate_not_after.as_ref().and_then(|time| time.parse::<Timestamp>().ok());
    RecordedUser {
        resource: user.qualified_name(),
        uid: user.uid().unwrap_or_default(),
        expires: not_after.map(Timestamp::as_second),
        ..RecordedUser::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::tenant_resource;
    use ottla_quorum::MetadataImage;
    use ottla_wire::records::metadata::UserScramCredentialRecord;
    use serde_json::json;

    #[test]
    fn deletion_list_revokes_only_the_tenants_own_users_that_were_not_recreated() {
        let names = ["red.unknown", "red.gone", "red.again", "red.root", "blue.app"];
        let mut image = MetadataImage::default();
        for name in &names[1..] {
            let password =
                UserScramCredentialRecord { name: (*name).into(), mechanism: 2, ..Default::default() };
            image.apply(&password.into()).unwrap();
        }
        let mut recreated = tenant_resource("KafkaUser", "red", "red.again", 0, &json!({}));
        recreated["status"] = json!({"username": "red.again", "secret": "red.again"});
        let recreated: KafkaUser = serde_json::from_value(recreated).unwrap();

        let recovery = UserRecovery {
            previous_grants: None,
            cluster_uid: "restored",
            users: &[&recreated],
            reserved_names: &["red.root".to_owned()].into(),
            existing_users: &ExistingUsers::new(&image),
        };
        let grant = NamespaceGrant { prefix: "red.".to_owned(), namespace: "red".to_owned() };
        let deletion_list =
            TenantUserRecord(names.map(|name| (name.to_owned(), RecordedUser::default())).into());
        let mut record = TenantUserRecord::default();
        recovery.recover(&mut record, &grant, deletion_list);

        let entries: Vec<_> = record.0.iter().map(|(name, entry)| (name.as_str(), entry.deleted)).collect();
        assert_eq!(entries, [("red.again", false), ("red.gone", true)]);
    }
}
