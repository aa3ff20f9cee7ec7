//! Decides which tenant owns a prefix when prefixes overlap, using the rules of [`crate::ownership`]. Does no
//! I/O.

use super::withdrawals::RestoredRevocations;
use crate::ownership::{self, NoOwner, OwnedKind, OwnerCandidate, OwnerRecords, RenameTarget};
use kube::ResourceExt;
use ottla_api::{KafkaTenant, names::OWNER};
use ottla_quorum::MetadataImage;
use std::cmp::Reverse;

/// Whether a tenant owns its prefix.
pub enum PrefixOwnership {
    Owner,
    /// Another tenant owns the prefix. Contains the condition message.
    Rejected(String),
    /// The owner is ambiguous. It may be this tenant, so its users keep their access. Contains the condition
    /// message.
    Ambiguous(String),
}

/// Sorts the tenants, and returns their verdicts in that order. The owners' prefixes never overlap.
pub fn assign(
    tenants: &mut [KafkaTenant],
    records: &mut OwnerRecords,
    image: &MetadataImage,
) -> Vec<PrefixOwnership> {
    // Overlap is not transitive. Process the highest-priority tenants first, so that a tenant that has
    // already lost does not block a third one.
    tenants.sort_by_cached_key(|tenant| {
        let candidate = to_candidate(tenant, records);
        let is_recorded = records.owner(&tenant.spec.prefix) == Some(candidate.resource);
        (
            Reverse((is_recorded, candidate.is_owner_in_status, candidate.has_owner_annotation)),
            candidate.created,
            tenant.name_any(),
        )
    });
    let tenants = &*tenants;

    let mut owners = Vec::new();
    let mut verdicts = Vec::new();
    for tenant in tenants {
        verdicts.push(match choose(tenant, tenants, &owners, records, image) {
            Ok(owner) if name(owner) == name(tenant) => {
                owners.push(tenant);
                PrefixOwnership::Owner
            }
            Ok(owner) if owner.spec.prefix == tenant.spec.prefix => {
                PrefixOwnership::Rejected(same_prefix_message(tenant, owner, tenants, image))
            }
            Ok(owner) => PrefixOwnership::Rejected(overlap_message(tenant, owner)),
            Err(problem) => without_owner(tenant, &problem),
        });
    }

    update_records(records, tenants, &owners, image);
    verdicts
}

/// The owner of a tenant's prefix, given the `owners` that are decided already.
fn choose<'a>(
    tenant: &KafkaTenant,
    tenants: &'a [KafkaTenant],
    owners: &[&'a KafkaTenant],
    records: &OwnerRecords,
    image: &MetadataImage,
) -> Result<&'a KafkaTenant, NoOwner> {
    let prefix = tenant.spec.prefix.as_str();
    if let Some(owner) = owner_of(prefix, owners) {
        return Ok(owner);
    }

    let overlapping = tenants.iter().filter(|tenant| overlap(&tenant.spec.prefix, prefix));
    let mut competing_tenants: Vec<_> =
        overlapping.filter(|tenant| owner_of(&tenant.spec.prefix, owners).is_none()).collect();
    let candidates: Vec<_> =
        competing_tenants.iter().copied().map(|tenant| to_candidate(tenant, records)).collect();

    // Deleting a tenant revokes its users, so a recorded prefix stays reserved even if no topic or user has
    // it.
    let recorded = recorded_owner(prefix, records);
    let exists = recorded.is_some()
        || (competing_tenants.len() > 1
            && competing_tenants.iter().any(|tenant| is_used(&tenant.spec.prefix, image)));
    let index = ownership::choose_owner(&candidates, recorded, exists)?;
    Ok(competing_tenants.swap_remove(index))
}

fn update_records(
    records: &mut OwnerRecords,
    tenants: &[KafkaTenant],
    owners: &[&KafkaTenant],
    image: &MetadataImage,
) {
    let overlap_count =
        |prefix: &str| tenants.iter().filter(|tenant| overlap(&tenant.spec.prefix, prefix)).count();
    let revocations = RestoredRevocations::read(image);
    for owner in owners {
        let prefix = owner.spec.prefix.as_str();
        let is_contested = overlap_count(prefix) > 1
            || records.names().any(|recorded| recorded != prefix && overlap(recorded, prefix));
        records.set_owner(prefix, name(owner), is_contested);

        // A tenant with the same spec as the owner may be a rename of it. Record none if a restored backup
        // has revocations: only the topic and user reconcilers remove revoked namespaces from the specs, so
        // the reconcilers would disagree on which specs are equal, and overwrite each other's rename targets.
        let rename_targets =
            tenants.iter().filter(|tenant| name(tenant) != name(owner) && tenant.spec == owner.spec);
        let rename_targets = rename_targets.filter(|_| !revocations.has_revocations(prefix));
        records.set_rename_target(prefix, &Vec::from_iter(rename_targets.map(to_rename_target)));
    }

    records.remove_unused(|prefix| {
        owner_of(prefix, owners).is_none() && (overlap_count(prefix) > 0 || is_used(prefix, image))
    });
}

fn owner_of<'a>(prefix: &str, owners: &[&'a KafkaTenant]) -> Option<&'a KafkaTenant> {
    owners.iter().copied().find(|owner| overlap(&owner.spec.prefix, prefix))
}

fn recorded_owner<'a>(prefix: &str, records: &'a OwnerRecords) -> Option<&'a str> {
    records
        .owner(prefix)
        .or_else(|| records.owner(records.names().find(|recorded| overlap(recorded, prefix))?))
}

fn name(tenant: &KafkaTenant) -> &str {
    tenant.metadata.name.as_deref().unwrap_or_default()
}

fn to_rename_target(tenant: &KafkaTenant) -> RenameTarget {
    let uid = tenant.metadata.uid.as_deref().unwrap_or_default();
    RenameTarget::new(name(tenant), uid, tenant.metadata.generation)
}

fn to_candidate<'a>(tenant: &'a KafkaTenant, records: &OwnerRecords) -> OwnerCandidate<'a> {
    OwnerCandidate {
        resource: name(tenant),
        created: tenant.creation_timestamp().map_or(i64::MIN, |time| time.0.as_second()),
        is_owner_in_status: tenant.status.as_ref().is_some_and(|status| status.usage.is_some()),
        has_owner_annotation: ownership::has_owner_annotation(tenant.annotations(), name(tenant)),
        is_rename_target: records.has_rename_target(&tenant.spec.prefix, &to_rename_target(tenant)),
    }
}

/// Whether Kafka has a topic or a user with the prefix.
fn is_used(prefix: &str, image: &MetadataImage) -> bool {
    let mut acl_users = image.security.acls.values().filter_map(|acl| acl.principal.strip_prefix("User:"));
    image.topics.with_prefix(prefix).next().is_some()
        || image.security.scram.keys().any(|(_, user)| user.starts_with(prefix))
        || acl_users.any(|user| user.strip_prefix("CN=").unwrap_or(user).starts_with(prefix))
}

/// Kafka rejects topics that differ only in `.` and `_`, so one tenant could block another's names.
fn overlap(left: &str, right: &str) -> bool {
    let normalize = |byte| if byte == b'_' { b'.' } else { byte };
    left.bytes().zip(right.bytes()).all(|(left, right)| normalize(left) == normalize(right))
}

/// The message for a tenant with exactly the owner's prefix, which may be a rename. Deleting the owner would
/// revoke its users, so the message advises that only if this tenant is sure to become the owner.
fn same_prefix_message(
    tenant: &KafkaTenant,
    owner: &KafkaTenant,
    tenants: &[KafkaTenant],
    image: &MetadataImage,
) -> String {
    let prefix = tenant.spec.prefix.as_str();
    let old = name(owner);
    let overlap_count = tenants.iter().filter(|other| overlap(&other.spec.prefix, prefix)).count();

    let next_step = if overlap_count > 2 {
        format!("keep {old} for now, and first delete the other tenants that overlap it")
    } else if tenant.spec != owner.spec {
        format!("keep {old} for now, and first give this one the same spec")
    } else if RestoredRevocations::read(image).has_revocations(prefix) {
        format!("annotate this one with {OWNER}={}, and then delete {old}", name(tenant))
    } else {
        format!("delete {old}, and this one takes over")
    };
    format!(
        "spec.prefix: KafkaTenant {old} owns the prefix {prefix}, so this one has no effect. If this is a \
         rename, {next_step}. Otherwise, create this one again with another prefix"
    )
}

fn overlap_message(tenant: &KafkaTenant, owner: &KafkaTenant) -> String {
    let older = if owner.creation_timestamp() <= tenant.creation_timestamp() { "the older " } else { "" };
    format!(
        "spec.prefix: {} overlaps the prefix {} of {older}KafkaTenant {}, so this one has no effect; create it \
         again with another prefix",
        tenant.spec.prefix,
        owner.spec.prefix,
        name(owner)
    )
}

fn without_owner(tenant: &KafkaTenant, problem: &NoOwner) -> PrefixOwnership {
    let message = problem.message(OwnedKind::Prefix, &tenant.spec.prefix, name(tenant));
    match problem {
        NoOwner::Reserved(_) => PrefixOwnership::Rejected(message),
        NoOwner::Ambiguous(_) => PrefixOwnership::Ambiguous(message),
    }
}

#[cfg(test)]
mod tests;
