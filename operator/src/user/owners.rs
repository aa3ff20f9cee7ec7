//! Decides which `KafkaUser` owns a Kafka user that several of them claim, using the rules of
//! [`crate::ownership`]. Does no I/O.

use super::{
    plan::{ExistingUsers, UserSettings},
    work::has_credentials,
};
use crate::ownership::{self, NoOwner, OwnedKind, OwnerCandidate, OwnerRecords};
use kube::ResourceExt;
use ottla_api::{
    KafkaUser,
    conditions::{self, ConditionType, Outcome},
    reasons::user::CONFLICT,
};
use std::{collections::BTreeMap, sync::Arc};

/// Resources, split by whether they own their user.
#[derive(Default)]
pub struct UserOwnership<'a> {
    /// At most one for each user.
    pub owners: Vec<&'a Arc<KafkaUser>>,
    /// The others, each with its condition.
    pub rejected: Vec<(&'a KafkaUser, Outcome)>,
}

/// Resolves conflicts among the resources in the cluster's namespace. Tenant admission has already resolved
/// conflicts among tenants' resources.
pub fn resolve_ownership<'a>(
    users: Vec<&'a Arc<KafkaUser>>,
    records: &mut OwnerRecords,
    existing_users: &ExistingUsers<'_>,
) -> UserOwnership<'a> {
    let (tenant_users, local_users): (Vec<_>, Vec<_>) =
        users.into_iter().partition(|user| user.belongs_to_tenant());
    let mut by_name = BTreeMap::<_, Vec<&'a Arc<KafkaUser>>>::new();
    for user in local_users {
        by_name.entry(user.username()).or_default().push(user);
    }

    let mut user_ownership = UserOwnership::default();
    for (name, group) in by_name {
        let resources: Vec<&KafkaUser> = group.iter().copied().map(Arc::as_ref).collect();
        // The cluster's namespace takes precedence over a tenant's resource.
        let recorded = records.owner(&name).filter(|owner| !owner.contains('/'));
        let owner = choose(&name, &resources, recorded, status_shows_ownership, existing_users);
        for user in group {
            match conflict(user, &owner) {
                Some(outcome) => user_ownership.rejected.push((Arc::as_ref(user), outcome)),
                None => user_ownership.owners.push(user),
            }
        }
        if let Ok(owner) = &owner {
            records.set_owner(&name, owner, resources.len() > 1);
        }
    }
    user_ownership.owners.extend(tenant_users);
    user_ownership
}

/// The qualified name of the resource that owns the user `name`.
///
/// # Errors
/// None of `resources` owns the user.
pub fn choose(
    name: &str,
    resources: &[&KafkaUser],
    recorded: Option<&str>,
    is_owner_in_status: impl Fn(&KafkaUser) -> bool,
    existing_users: &ExistingUsers<'_>,
) -> Result<String, NoOwner> {
    let names: Vec<_> = resources.iter().map(|user| user.qualified_name()).collect();
    let claimants = resources.iter().copied().zip(&names).map(|(user, resource)| OwnerCandidate {
        resource,
        created: user.creation_timestamp().map_or(0, |time| time.0.as_second()),
        is_owner_in_status: is_owner_in_status(user),
        has_owner_annotation: ownership::has_owner_annotation(user.annotations(), resource),
        // Deleting a `KafkaUser` must revoke its user, even if an identical copy exists.
        is_rename_target: false,
    });
    let claimants: Vec<_> = claimants.collect();

    // A rejected duplicate must not create the user again after its owner was deleted.
    let index =
        ownership::choose_owner(&claimants, recorded, recorded.is_some() || exists(name, existing_users))?;
    Ok(names.get(index).cloned().unwrap_or_default())
}

/// Whether the user has a password, an ACL or a quota.
pub fn exists(name: &str, existing_users: &ExistingUsers<'_>) -> bool {
    existing_users.settings_of(name) != UserSettings::default()
}

/// The condition of a resource, unless it is the `owner`.
pub fn conflict(user: &KafkaUser, owner: &Result<String, NoOwner>) -> Option<Outcome> {
    let resource = user.qualified_name();
    let message = match owner {
        Ok(owner) if *owner == resource => return None,
        Ok(owner) => format!(
            "spec.userName: user {} is already managed by KafkaUser {owner}, so this one has no effect",
            user.username()
        ),
        Err(no_owner) => no_owner.message(OwnedKind::User, &user.username(), &resource),
    };
    Some(Outcome::degraded(CONFLICT, message, false))
}

fn status_shows_ownership(user: &KafkaUser) -> bool {
    user.status.as_ref().is_some_and(|status| {
        let ready = conditions::find(ConditionType::Ready, &status.conditions);
        has_credentials(status)
            && status.username == Some(user.username())
            && ready.is_none_or(|condition| condition.reason != CONFLICT)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::user;
    use ottla_quorum::MetadataImage;
    use ottla_wire::records::metadata::UserScramCredentialRecord;
    use serde_json::json;

    fn owners(users: &[KafkaUser], image: &MetadataImage) -> Vec<String> {
        let users: Vec<_> = users.iter().cloned().map(Arc::new).collect();
        let mut records = OwnerRecords::read(OwnedKind::User, image);
        let user_ownership =
            resolve_ownership(users.iter().collect(), &mut records, &ExistingUsers::new(image));
        assert_eq!(user_ownership.owners.len() + user_ownership.rejected.len(), users.len());
        user_ownership.owners.iter().map(|user| user.name_any()).collect()
    }

    #[test]
    fn the_oldest_resource_owns_a_new_user() {
        let users = [
            user("younger", 1, &json!({"userName": "ada"})),
            user("ada", 9, &json!({})),
            user("certified", 99, &json!({"userName": "ada", "authentication": {"type": "tls"}})),
        ];
        assert_eq!(owners(&users, &MetadataImage::default()), ["certified", "ada"]);
        assert!(conflict(&users[0], &Ok("ada".to_owned())).unwrap().message.contains("KafkaUser ada"));
    }

    #[test]
    fn age_does_not_decide_who_owns_an_existing_user() {
        let mut image = MetadataImage::default();
        let password = UserScramCredentialRecord { name: "ada".into(), mechanism: 2, ..Default::default() };
        image.apply(&password.into()).unwrap();
        let mut users = [user("a-copy", 9, &json!({"userName": "ada"})), user("ada", 1, &json!({}))];
        assert!(owners(&users, &image).is_empty());

        users[1].status = serde_json::from_value(json!({"username": "ada", "secret": "ada"})).unwrap();
        assert_eq!(owners(&users, &image), ["ada"]);
    }
}
