//! Decides whether a `KafkaConnect` may use its group, its storage topics and its user name.

use crate::{
    acl::Acl,
    host::{AclVerdict, KafkaView, TenantGrant},
};
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster, KafkaConnect,
    conditions::Outcome,
    reasons::connect::{CONFLICT, NAME_TAKEN, NOT_PERMITTED},
};
use std::collections::BTreeMap;

/// The namespace and name of a `KafkaConnect`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectKey {
    pub namespace: String,
    pub name: String,
}

/// The group and the storage topics that each admitted `KafkaConnect` uses. Workers that shared any of them
/// would corrupt each other's state. `status.groupId` records a claim for the operator's next start.
#[derive(Debug, Default)]
pub struct GroupClaims(BTreeMap<ConnectKey, GroupClaim>);

#[derive(Debug)]
struct GroupClaim {
    /// The namespace and name of the `KafkaCluster`.
    cluster: (String, String),
    group_id: String,
    topics: [String; 3],
}

impl GroupClaims {
    /// Claims the group and the topics of `connect`, unless another resource has one of them.
    pub fn claim(&mut self, key: &ConnectKey, connect: &KafkaConnect) -> Result<(), Outcome> {
        let claim = GroupClaim {
            cluster: (connect.cluster_namespace(), connect.spec.cluster.clone()),
            group_id: connect.group_id(),
            topics: connect.storage_topics().by_field().map(|(_, topic)| topic.to_owned()),
        };

        self.0.remove(key);
        for (owner, other) in self.0.iter().filter(|(_, other)| other.cluster == claim.cluster) {
            let shared = match claim.topics.iter().find(|topic| other.topics.contains(topic)) {
                _ if claim.group_id == other.group_id => format!("spec.groupId: group {}", claim.group_id),
                Some(topic) => format!("spec.storageTopics: topic {topic}"),
                None => continue,
            };
            let message = format!(
                "{shared} is used by KafkaConnect {}/{}; create this resource again with another name for it",
                owner.namespace, owner.name
            );
            return Err(Outcome::degraded(CONFLICT, message, false));
        }

        self.0.insert(key.clone(), claim);
        Ok(())
    }

    pub fn has(&self, key: &ConnectKey) -> bool {
        self.0.contains_key(key)
    }

    pub fn release(&mut self, key: &ConnectKey) {
        self.0.remove(key);
    }
}

/// The permission to use the cluster.
pub struct Admission {
    /// `None` in the cluster's own namespace, where everything is permitted.
    grant: Option<Box<dyn TenantGrant>>,
}

impl Admission {
    /// Checks that a tenant's group and storage topics have its prefix, and that those of other workers have
    /// no tenant's.
    pub fn check(connect: &KafkaConnect, view: &dyn KafkaView) -> Result<Self, Outcome> {
        if !connect.belongs_to_tenant() {
            return check_outside_tenants(connect, view).map(|()| Self { grant: None });
        }

        let grant = view.grant(&connect.namespace().unwrap_or_default(), &connect.group_id())?;
        let prefix = grant.prefix();
        for (field, topic) in connect.storage_topics().by_field() {
            if !topic.starts_with(prefix) {
                let message = format!(
                    "spec.storageTopics.{field}: {topic} does not start with {prefix}, the prefix of this \
                     namespace's KafkaTenant; create the resource again with such a name"
                );
                return Err(Outcome::degraded(NOT_PERMITTED, message, false));
            }
        }
        Ok(Self { grant: Some(grant) })
    }

    pub fn verdict(&self, username: &str, acl: &Acl) -> AclVerdict {
        self.grant.as_ref().map_or(AclVerdict::Permitted, |grant| grant.check(username, &acl.rule()))
    }

    /// Whether this namespace may learn the lag of the group.
    pub fn may_see_group(&self, group: &str) -> bool {
        self.grant.as_ref().is_none_or(|grant| group.starts_with(grant.prefix()))
    }
}

/// Workers run what their config topic says. A tenant that can write it, or join their group, would reach the
/// Secrets of the cluster's namespace.
fn check_outside_tenants(connect: &KafkaConnect, view: &dyn KafkaView) -> Result<(), Outcome> {
    let mut names = vec![("spec.groupId".to_owned(), connect.group_id())];
    for (field, topic) in connect.storage_topics().by_field() {
        names.push((format!("spec.storageTopics.{field}"), topic.to_owned()));
    }

    let prefixes = view.tenant_prefixes()?;
    for (field, name) in names {
        if let Some(prefix) = prefixes.iter().find(|prefix| name.starts_with(*prefix)) {
            let message = format!(
                "{field}: {name} starts with {prefix}, so the KafkaTenant with that prefix could control these \
                 workers; run them in a namespace of that tenant, or change its prefix"
            );
            return Err(Outcome::degraded(NOT_PERMITTED, message, false));
        }
    }
    Ok(())
}

/// Checks that a new `KafkaUser` with this name would take over nothing. Both forms of the name count,
/// because a listener may map a certificate's subject to the plain name. `was_generated` tells whether the
/// operator has created this user before, so that a restore may have brought it back.
pub fn check_user_name(
    name: &str,
    cluster: &KafkaCluster,
    view: &dyn KafkaView,
    was_generated: bool,
) -> Result<(), Outcome> {
    let forms = [name.to_owned(), format!("CN={name}")];
    let mut super_users =
        cluster.spec.authorization.iter().flat_map(|authorization| &authorization.super_users);

    if super_users.any(|user| forms.iter().any(|form| user.strip_prefix("User:").unwrap_or(user) == form)) {
        Err(user_name_taken(name, "is a super user of the cluster"))
    } else if !was_generated && forms.iter().any(|form| view.has_user(form)) {
        Err(user_name_taken(name, "already exists in Kafka"))
    } else {
        Ok(())
    }
}

pub fn user_name_taken(name: &str, problem: &str) -> Outcome {
    let message = format!(
        "spec.groupId: the workers need the user name {name}, which {problem}; set spec.user to a KafkaUser \
         of yours, or create the resource again with another groupId and, to keep the offsets, the same storageTopics"
    );
    Outcome::degraded(NAME_TAKEN, message, false)
}
