//! Stores which resource owns a topic, prefix or user that several resources compete for. The owner records
//! are in Kafka's metadata, so every backup includes them.
//!
//! Kafka has no free-form metadata. A record is therefore a config of the unused group ID
//! `__ottla_owner:KIND:OWNER:NAME`, which no tenant's prefix can match.

use super::OwnedKind;
use crate::kafka::{Admin, ConfigChange, KafkaError};
use ottla_quorum::{
    MetadataImage,
    image::{ConfigResource, resource_type},
};
use std::collections::{BTreeMap, BTreeSet};

const OWNER_PREFIX: &str = "__ottla_owner:";
const RENAME_TARGET_PREFIX: &str = "__ottla_successor:";
/// A group property that no broker setting restricts, and its default.
const PROPERTY: &str = "share.auto.offset.reset";
const VALUE: &str = "latest";
const RECORDS_PER_REQUEST: usize = 200;

/// A resource that coexisted with the owner and had the same spec, as happens during a rename. It becomes the
/// owner when the owner is deleted, unless it has been edited or re-created since.
#[derive(Clone, Debug)]
pub struct RenameTarget(String);

impl RenameTarget {
    /// Identifies one generation of a resource.
    pub fn new(resource: &str, uid: &str, generation: Option<i64>) -> Self {
        Self(format!("{resource}@{uid}@{}", generation.unwrap_or_default()))
    }
}

/// The records of one kind, and the changes that a reconciliation makes to them.
#[derive(Clone, Debug)]
pub struct OwnerRecords {
    kind: OwnedKind,
    /// The owners stored in Kafka, by name. An interrupted update can leave several, and the first is used.
    stored_owners: BTreeMap<String, Vec<String>>,
    /// The owners to save, by name.
    desired_owners: BTreeMap<String, String>,
    /// The names whose records are to be deleted.
    obsolete_names: BTreeSet<String>,
    stored_rename_targets: BTreeMap<String, Vec<String>>,
    desired_rename_targets: BTreeMap<String, String>,
}

impl OwnerRecords {
    /// Reads the records from the metadata.
    pub fn read(kind: OwnedKind, image: &MetadataImage) -> Self {
        Self {
            kind,
            stored_owners: read_groups(OWNER_PREFIX, kind, image),
            desired_owners: BTreeMap::new(),
            obsolete_names: BTreeSet::new(),
            stored_rename_targets: read_groups(RENAME_TARGET_PREFIX, kind, image),
            desired_rename_targets: BTreeMap::new(),
        }
    }

    /// Whether there is no record, either in Kafka or to be saved.
    pub fn is_empty(&self) -> bool {
        self.stored_owners.is_empty() && self.desired_owners.is_empty()
    }

    /// The names that have a record in Kafka.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.stored_owners.keys().map(String::as_str)
    }

    /// The stored owner of a name.
    pub fn owner(&self, name: &str) -> Option<&str> {
        self.stored_owners.get(name)?.first().map(String::as_str)
    }

    /// Whether this rename target is stored for a name.
    pub fn has_rename_target(&self, name: &str, target: &RenameTarget) -> bool {
        self.stored_rename_targets.get(name).is_some_and(|targets| targets.contains(&target.0))
    }

    /// Sets the rename target to save for a name, if the name has an owner to save and exactly one candidate.
    pub fn set_rename_target(&mut self, name: &str, candidates: &[RenameTarget]) {
        if let [target] = candidates
            && self.desired_owners.contains_key(name)
        {
            self.desired_rename_targets.insert(name.to_owned(), target.0.clone());
        }
    }

    /// Sets the owner to save for a name. No record is needed if no other resource ever competed for the
    /// name, except during a rename.
    pub fn set_owner(&mut self, name: &str, owner: &str, is_contested: bool) {
        let mut targets = self.stored_rename_targets.get(name).into_iter().flatten();
        let is_renamed = targets.any(|target| target.split('@').next() == Some(owner));

        if is_renamed && !is_contested {
            self.obsolete_names.insert(name.to_owned());
        } else if is_contested || self.stored_owners.contains_key(name) {
            self.desired_owners.insert(name.to_owned(), owner.to_owned());
        }
    }

    /// Marks records for deletion if their name has no owner to save and does not exist in Kafka.
    pub fn remove_unused(&mut self, exists: impl Fn(&str) -> bool) {
        let unused = self
            .stored_owners
            .keys()
            .filter(|name| !self.desired_owners.contains_key(*name) && !exists(name));
        self.obsolete_names.extend(unused.cloned());
    }

    /// Writes the changes, if there are any. A rejection is only logged, because the statuses of the
    /// resources then show the owners.
    ///
    /// # Errors
    /// Kafka does not respond.
    pub async fn save(&self, admin: &Admin) -> Result<(), KafkaError> {
        let changes = self.changes();
        for batch in changes.chunks(RECORDS_PER_REQUEST) {
            let request: BTreeMap<_, _> = batch.iter().cloned().collect();
            for (group, result) in admin.alter_all(&request).await? {
                match result {
                    Err(error) if error.is_permanent() => tracing::warn!(
                        record = &*group, %error,
                        "failed to record an owner in Kafka; delete the duplicate resource"
                    ),
                    result => result?,
                }
            }
        }
        Ok(())
    }

    /// The config changes to write. Additions precede deletions, so that an interruption does not leave a
    /// name without a record.
    pub(super) fn changes(&self) -> Vec<(ConfigResource, Vec<ConfigChange>)> {
        let tables = [
            (OWNER_PREFIX, &self.stored_owners, &self.desired_owners),
            (RENAME_TARGET_PREFIX, &self.stored_rename_targets, &self.desired_rename_targets),
        ];

        let names: BTreeSet<_> = self.desired_owners.keys().chain(&self.obsolete_names).collect();
        let mut changes = Vec::new();
        for name in names {
            for (prefix, stored, desired_by_name) in tables {
                let stored = stored.get(name).map(Vec::as_slice).unwrap_or_default();
                let desired = desired_by_name.get(name);

                let added = desired.filter(|resource| !stored.contains(*resource));
                changes.extend(added.map(|resource| self.change(prefix, name, resource, Some(VALUE))));
                let removed = stored.iter().filter(|resource| Some(*resource) != desired);
                changes.extend(removed.map(|resource| self.change(prefix, name, resource, None)));
            }
        }
        changes
    }

    fn change(
        &self,
        prefix: &str,
        name: &str,
        owner: &str,
        value: Option<&str>,
    ) -> (ConfigResource, Vec<ConfigChange>) {
        let group = format!("{prefix}{}:{owner}:{name}", self.kind.as_str());
        let resource = ConfigResource { resource_type: resource_type::GROUP, name: group.into() };
        (resource, vec![(PROPERTY.to_owned(), value.map(str::to_owned))])
    }
}

/// Parses the group IDs with this prefix. Returns the resource names by owned name.
fn read_groups(prefix: &str, kind: OwnedKind, image: &MetadataImage) -> BTreeMap<String, Vec<String>> {
    let prefix = format!("{prefix}{}:", kind.as_str());
    let groups =
        image.configs.of_type(resource_type::GROUP).filter(|(_, config)| config.contains_key(PROPERTY));
    // A user's name can contain a colon, but a resource's name cannot.
    let records = groups.filter_map(|(group, _)| group.name.strip_prefix(prefix.as_str())?.split_once(':'));

    let mut stored = BTreeMap::<String, Vec<String>>::new();
    for (owner, name) in records {
        stored.entry(name.to_owned()).or_default().push(owner.to_owned());
    }
    stored
}

#[cfg(test)]
impl OwnerRecords {
    /// Has the effect of [`Self::save`] on an image.
    pub(crate) fn apply_to(&self, image: &mut MetadataImage) {
        for (resource, changes) in self.changes() {
            for (key, value) in changes {
                let record = ottla_wire::records::metadata::ConfigRecord {
                    resource_type: resource.resource_type,
                    resource_name: resource.name.clone(),
                    name: key.into(),
                    value: value.map(Into::into),
                    ..Default::default()
                };
                image.apply(&record.into()).unwrap();
            }
        }
    }
}
