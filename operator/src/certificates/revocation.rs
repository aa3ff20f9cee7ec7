//! The revocation list of a cluster's users (docs/dev/decisions/0031).
//!
//! The list is stored in the clients CA's Secret, so it is backed up and deleted with the CA. Each node's
//! Secret has a copy. Both are written with merge patches, so server-side apply of the other keys does not
//! affect them.

use super::{CertificateAuthority, DAY, bytes, split_bundle, text};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use ottla_client::admin::{REVOCATION_FILE, Revocation, RevocationList, fingerprint};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The largest list, in bytes: half of what a Secret can hold.
pub const MAX_BYTES: usize = 512 * 1024;
/// How to shorten the list.
pub const HOW_TO_SHORTEN: &str = "to shorten the list, replace the clients CA by increasing \
    spec.security.clientsCa.generation, and once all clients have new certificates, set \
    spec.security.clientsCa.trustFormer: false";
/// Bytes of an entry's line, without the subject.
const ENTRY_BYTES: usize = 31;

/// The list in a Secret. Invalid lines are dropped.
pub fn read(secret: Option<&Secret>) -> RevocationList {
    RevocationList::parse(secret.and_then(|secret| text(secret, REVOCATION_FILE)).unwrap_or_default()).0
}

/// The size of a subject's entry, in bytes.
pub fn entry_size(subject: &str) -> usize {
    subject.len() + ENTRY_BYTES
}

/// The size of the entries, in bytes.
pub fn size(list: &RevocationList) -> usize {
    list.subjects.keys().map(|subject| entry_size(subject)).sum()
}

/// Adds entries, merging each with any existing entry for its subject. Returns the subjects that exceed the
/// size limit.
pub fn extend(
    list: &mut RevocationList,
    entries: impl IntoIterator<Item = (String, Revocation)>,
) -> BTreeSet<String> {
    let mut size = size(list);
    let mut rejected = BTreeSet::new();
    for (subject, new) in entries {
        if let Some(entry) = list.subjects.get_mut(&subject) {
            *entry = entry.union(new);
        } else if size + entry_size(&subject) <= MAX_BYTES {
            size += entry_size(&subject);
            list.subjects.insert(subject, new);
        } else {
            rejected.insert(subject);
        }
    }
    rejected
}

/// Drops the entries whose certificates have expired, a day late because clocks differ.
///
/// If the list is long and only one CA is trusted, also drops the entries that predate that CA. A short list
/// keeps them, in case the previous CA is restored. User-provided CAs are exempt, because they may have been
/// renewed with the same key.
pub fn prune(list: &mut RevocationList, authority: Option<&CertificateAuthority>, now: Timestamp) {
    list.subjects.retain(|_, entry| now.as_second() <= entry.expires.saturating_add(DAY));
    let is_only_trusted_ca = |ca: &&CertificateAuthority| {
        !ca.is_user_provided() && ca.next.is_none() && ca.previous_cas.is_empty()
    };
    if let Some(authority) = authority.filter(is_only_trusted_ca).filter(|_| size(list) > MAX_BYTES / 4) {
        let since = authority.current.info.not_before.as_second();
        list.subjects.retain(|_, entry| entry.issued_before == 0 || entry.issued_before > since);
    }
}

/// The subject fingerprints of the CAs in a PEM bundle, for [`RevocationList::issuers`].
pub fn issuers(bundle: &str) -> impl Iterator<Item = String> {
    split_bundle(bundle).map(|(_, ca)| fingerprint(&ca.raw_subject))
}

/// The merge patch that stores `list` in the CA's Secret, or `None` if it is up to date. The user and cluster
/// controllers run concurrently, so the patch fails if the Secret has changed since it was read.
pub fn patch(ca: &Secret, list: &RevocationList) -> Option<Value> {
    let desired = list.to_string();
    let is_stored = text(ca, REVOCATION_FILE).map_or(list.subjects.is_empty(), |stored| stored == desired);
    let metadata = json!({"uid": ca.uid(), "resourceVersion": ca.resource_version()});
    (!is_stored).then(|| json!({"metadata": metadata, "data": {REVOCATION_FILE: bytes(&desired)}}))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::{
        add_seconds,
        authority::{DesiredCa, apply_ca_step},
    };

    const NOW: i64 = 1_790_000_000;
    const ENTRY: Revocation = Revocation { issued_before: NOW, expires: NOW + 365 * DAY };

    fn at(days: i64) -> Timestamp {
        add_seconds(Timestamp::UNIX_EPOCH, NOW + days * DAY)
    }

    fn users(count: usize) -> impl Iterator<Item = (String, Revocation)> {
        (0..count).map(|index| (format!("CN={index:064}"), ENTRY))
    }

    #[test]
    fn five_thousand_of_the_longest_names_fit_and_a_full_list_drops_no_entry() {
        let mut list = RevocationList::default();
        assert!(extend(&mut list, users(5000)).is_empty());
        let rejected = extend(&mut list, users(6000));
        assert_eq!(rejected.len() + list.subjects.len(), 6000);
        assert!(!rejected.is_empty() && list.to_string().len() < MAX_BYTES + 100);
        let again = users(1).map(|(name, entry)| (name, Revocation { issued_before: NOW + 1, ..entry }));
        assert!(extend(&mut list, again).is_empty());
        assert_eq!(list.subjects.values().next().unwrap().issued_before, NOW + 1);
    }

    #[test]
    fn prunes_entries_on_expiry_or_from_a_long_list_after_ca_replacement() {
        let mut key = ottla_pki::generate_key;
        let mut ca =
            |day| apply_ca_step(None, &DesiredCa::default(), ("Clients", "demo"), at(day), &mut key).unwrap();
        let first = ca(-1);
        let second = ca(1);
        let remaining = |count, authority: &CertificateAuthority, day| {
            let mut list = RevocationList { subjects: users(count).collect(), ..RevocationList::default() };
            prune(&mut list, Some(authority), at(day));
            list.subjects.len()
        };

        assert_eq!((remaining(1, &first, 366), remaining(1, &first, 367)), (1, 0));
        assert_eq!(
            (remaining(5000, &first, 2), remaining(5000, &second, 2), remaining(1, &second, 2)),
            (5000, 0, 1)
        );
        assert_eq!(
            remaining(
                5000,
                &CertificateAuthority { previous_cas: first.trust_bundle(), ..second.clone() },
                2
            ),
            5000
        );
        assert_eq!(
            remaining(5000, &CertificateAuthority::user_provided(second.current, String::new()), 2),
            5000
        );
    }
}
