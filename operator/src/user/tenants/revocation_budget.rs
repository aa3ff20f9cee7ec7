//! Divides the limited size of the certificate revocation list among tenants. Does no I/O.
//!
//! A user's entry is reserved before its first certificate is issued. A quarter of the list is kept for users
//! in the cluster's namespace. Of the rest, a tenant may use at most as much as remains free.

use super::record::TenantUserRecord;
use crate::certificates::revocation::{MAX_BYTES, entry_size};
use ottla_client::admin::RevocationList;
use std::collections::BTreeSet;

const SHARED_BYTES: usize = MAX_BYTES / 4 * 3;

/// The subjects that are in the list, or will be when their users are deleted.
pub struct RevocationBudget {
    subjects: BTreeSet<String>,
    bytes: usize,
}

impl RevocationBudget {
    /// Counts the list's entries and the tenants' certificates.
    pub fn new(list: &RevocationList, record: &TenantUserRecord) -> Self {
        let issued_subjects =
            record.0.iter().filter(|(_, user)| user.expires.is_some()).map(|(name, _)| name);
        let subjects: BTreeSet<_> = list.subjects.keys().chain(issued_subjects).cloned().collect();
        let bytes = subjects.iter().map(|subject| entry_size(subject)).sum();
        Self { subjects, bytes }
    }

    /// Whether the tenant with this prefix may have a certificate for `subject`.
    pub fn can_reserve(&self, subject: &str, prefix: &str) -> bool {
        if self.subjects.contains(subject) {
            return true;
        }

        let start = format!("CN={prefix}");
        let tenant_subjects =
            self.subjects.range(start.clone()..).take_while(|subject| subject.starts_with(&start));
        let used: usize = tenant_subjects.map(|subject| entry_size(subject)).sum();
        used + entry_size(subject) <= SHARED_BYTES.saturating_sub(self.bytes)
    }

    /// Reserves an entry.
    pub fn reserve(&mut self, subject: String) {
        let size = entry_size(&subject);
        if self.subjects.insert(subject) {
            self.bytes += size;
        }
    }
}
