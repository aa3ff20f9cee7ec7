//! New certificates and stores.

use crate::*;
use jiff::Timestamp;
use ottla_client::admin::CertificatePurpose;
use p12_keystore::{KeyStore, Pkcs12ImportPolicy};
use std::collections::BTreeSet;

const PASSWORD: StorePassword<'_> = StorePassword::Secret("secret");

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn generate_ca(now: Timestamp) -> Signer {
    let profile = CaProfile {
        common_name: "Test CA",
        organization: None,
        scope: CaScope::Leaves,
        validity: 3650 * DAY,
    };
    Signer::self_signed(&profile, now, &generate_key().unwrap()).unwrap()
}

fn user() -> DesiredCertificate {
    DesiredCertificate {
        subject: "ada".to_owned(),
        names: BTreeSet::new(),
        purpose: CertificatePurpose::Client,
        validity: 365 * DAY,
        organization: None,
        renew_before: Some(30 * DAY),
    }
}

#[test]
fn certificate_does_not_outlive_its_ca() {
    let ca = generate_ca(at(1_790_000_000));
    let not_after = ca.info.not_after;
    let leaf = user().issue(&ca, add_seconds(not_after, -10 * DAY), &generate_key().unwrap()).unwrap();

    assert_eq!(CertificateInfo::read(&leaf.certificate).unwrap().not_after, not_after);
    let existing = Some((&*leaf.certificate, &*leaf.key));
    assert_eq!(
        user().issue_reason(existing, &ca, add_seconds(not_after, -DAY)),
        None,
        "renewal would not extend it"
    );
}

#[test]
fn certificate_contains_dns_names_and_ip_addresses() {
    let now = at(1_790_000_000);
    let names = ["10.0.0.7", "2001:db8::7", "kafka.example.org"].map(str::to_owned);
    let desired =
        DesiredCertificate { names: names.clone().into(), purpose: CertificatePurpose::Both, ..user() };
    let leaf = desired.issue(&generate_ca(now), now, &generate_key().unwrap()).unwrap();

    let info = CertificateInfo::read(&leaf.certificate).unwrap();
    assert_eq!(info.names, names.into());
    assert!(
        !info.is_renewal_overdue(add_seconds(now, 304 * DAY))
            && info.is_renewal_overdue(add_seconds(now, 305 * DAY)),
        "valid for 365 days"
    );
}

#[test]
fn pkcs12_stores_round_trip() {
    let now = at(1_790_000_000);
    let one = generate_ca(now);
    let other = generate_ca(now);
    let read = |bytes: &[u8]| KeyStore::from_pkcs12(bytes, "secret", Pkcs12ImportPolicy::Strict).unwrap();

    let both = format!("{}{}", one.certificate, other.certificate);
    assert_eq!(read(&trust_store(&both, PASSWORD).unwrap()).entries_len(), 2);
    assert!(trust_store("-----BEGIN CERTIFICATE-----\nnonsense", PASSWORD).is_err());

    let leaf = user().issue(&one, now, &generate_key().unwrap()).unwrap();
    let store = read(&key_store(&leaf, "ada", PASSWORD).unwrap());
    let (alias, chain) = store.private_key_chain().unwrap();
    assert_eq!((alias, chain.certs().len()), ("ada", 1));
}
