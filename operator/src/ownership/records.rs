//! The recorded owners of contested names. They are in Kafka's metadata, so every restore point has them.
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

const GROUP_PREFIX: &str = "__ottla_owner:";
/// A group property that no broker setting restricts, and its default.
const PROPERTY: &str = "share.auto.offset.reset";
const VALUE: &str = "latest";
const RECORDS_PER_REQUEST: usize = 200;

/// The records of one kind, and the changes that a reconciliation makes to them.
#[derive(Clone, Debug)]
pub struct OwnerRecords {
    kind: OwnedKind,
    /// The owners in Kafka, by name. An interrupted change can leave several, of which the first counts.
    stored: BTreeMap<String, Vec<String>>,
    confirmed: BTreeMap<String, String>,
    forgotten: BTreeSet<String>,
}

impl OwnerRecords {
    /// Reads the records from the metadata.
    pub fn read(kind: OwnedKind, image: &MetadataImage) -> Self {
        let prefix = format!("{GROUP_PREFIX}{}:", kind.as_str());
        let groups = image.configs.of_type(resource_type::GROUP).filter(|(_, it)| it.contains_key(PROPERTY));
        // A user's name can contain a colon, but a resource's name cannot.
        let records =
            groups.filter_map(|(group, _)| group.name.strip_prefix(prefix.as_str())?.split_once(':'));

        let mut stored = BTreeMap::<String, Vec<String>>::new();
        for (owner, name) in records {
            stored.entry(name.to_owned()).or_default().push(owner.to_owned());
        }
        Self { kind, stored, confirmed: BTreeMap::new(), forgotten: BTreeSet::new() }
    }

    /// Whether there is no record, either in Kafka or to be saved.
    pub fn is_empty(&self) -> bool {
        self.stored.is_empty() && self.confirmed.is_empty()
    }

    /// The names that have a record in Kafka.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.stored.keys().map(String::as_str)
    }

    /// The owner that Kafka has for a name.
    pub fn owner(&self, name: &str) -> Option<&str> {
        self.stored.get(name)?.first().map(String::as_str)
    }

    /// Notes the current owner of a name. A name that was never contested needs no record.
    pub fn confirm(&mut self, name: &str, owner: &str, is_contested: bool) {
        if is_contested || self.stored.contains_key(name) {
            self.confirmed.insert(name.to_owned(), owner.to_owned());
        }
    }

    /// Drops the records of names that have no confirmed owner and do not exist.
    pub fn forget_unused(&mut self, exists: impl Fn(&str) -> bool) {
        let unused = self.stored.keys().filter(|it| !self.confirmed.contains_key(*it) && !exists(it));
        self.forgotten = unused.cloned().collect();
    }

    /// Writes the changes, if there are any. A rejection is only logged, because the oldest supported brokers
    /// have no group configs. The statuses of the resources then show the owners.
    ///
    /// # Errors
    /// Kafka does not respond.
    pub async fn save(&self, admin: &Admin) -> Result<(), KafkaError> {
        let changes = self.changes();
        for batch in changes.chunks(RECORDS_PER_REQUEST) {
            let request: BTreeMap<_, _> = batch.iter().cloned().collect();
            for (group, result) in admin.alter_all(&request).await? {
                match result {
                    Err(error) if error.is_final() => tracing::warn!(
                        record = &*group, %error,
                        "failed to record an owner in Kafka; delete the duplicate, or upgrade the brokers"
                    ),
                    result => result?,
                }
            }
        }
        Ok(())
    }

    /// Additions come first, so that an interruption leaves no name without a record.
    pub(super) fn changes(&self) -> Vec<(ConfigResource, Vec<ConfigChange>)> {
        let mut changes = Vec::new();
        for (name, owner) in &self.confirmed {
            if self.stored.get(name).is_none_or(|it| !it.contains(owner)) {
                changes.push(self.change(name, owner, Some(VALUE)));
            }
        }

        for (name, owners) in &self.stored {
            for owner in owners {
                if self.forgotten.contains(name) || self.confirmed.get(name).is_some_and(|it| it != owner) {
                    changes.push(self.change(name, owner, None));
                }
            }
        }
        changes
    }

    fn change(&self, name: &str, owner: &str, value: Option<&str>) -> (ConfigResource, Vec<ConfigChange>) {
        let group = format!("{GROUP_PREFIX}{}:{owner}:{name}", self.kind.as_str());
        let resource = ConfigResource { resource_type: resource_type::GROUP, name: group.into() };
        (resource, vec![(PROPERTY.to_owned(), value.map(str::to_owned))])
    }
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
