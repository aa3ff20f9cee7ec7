//! Identity validation, and the JSON format of responses.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::UnixTime;
use serde_json::json;

use super::{Blocker, CertificatePurpose, Identity, IdentityError, ShutdownPermit, StopImpact};

type TestCa = CertifiedIssuer<'static, KeyPair>;

fn new_ca() -> TestCa {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Issues a certificate and key for the host `node`.
fn issue(ca: &TestCa, usage: ExtendedKeyUsagePurpose) -> (String, String) {
    issue_for(ca, vec![usage])
}

fn issue_for(ca: &TestCa, usages: Vec<ExtendedKeyUsagePurpose>) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["node".to_owned()]).unwrap();
    params.extended_key_usages = usages;
    params.not_before = rcgen::date_time_ymd(2026, 1, 1);
    params.not_after = rcgen::date_time_ymd(2026, 4, 1);
    (params.signed_by(&key, ca).unwrap().pem(), key.serialize_pem())
}

/// Days after the beginning of 2026.
fn day(days: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs((20_454 + days) * 86_400))
}

fn read((certificate, key): &(String, String), ca_bundle: &str) -> Result<Identity, IdentityError> {
    Identity::read(certificate.as_bytes(), key.as_bytes(), ca_bundle.as_bytes())
}

#[test]
fn a_certificate_is_valid_only_for_its_period_purpose_and_ca() {
    let ca = new_ca();
    let other_ca = new_ca();
    let issued = issue(&ca, ExtendedKeyUsagePurpose::ServerAuth);
    let identity = read(&issued, &ca.pem()).unwrap();

    assert!(identity.check(CertificatePurpose::Server, day(40)).is_ok());
    for (purpose, at) in [
        (CertificatePurpose::Client, day(40)),
        (CertificatePurpose::Both, day(40)),
        (CertificatePurpose::Server, day(100)),
    ] {
        assert!(identity.check(purpose, at).is_err(), "{purpose:?} {at:?}");
    }

    assert!(read(&issued, &other_ca.pem()).unwrap().check(CertificatePurpose::Server, day(40)).is_err());
    let both = other_ca.pem() + &ca.pem();
    assert!(read(&issued, &both).unwrap().check(CertificatePurpose::Server, day(40)).is_ok());

    let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let peer = read(&issue_for(&ca, usages), &ca.pem()).unwrap();
    for purpose in [CertificatePurpose::Server, CertificatePurpose::Client, CertificatePurpose::Both] {
        assert!(peer.check(purpose, day(40)).is_ok(), "{purpose:?}");
    }
}

#[test]
fn missing_malformed_or_mismatched_pem_is_rejected() {
    let ca = new_ca();
    let issued = issue(&ca, ExtendedKeyUsagePurpose::ServerAuth);
    let other = issue(&ca, ExtendedKeyUsagePurpose::ServerAuth);

    let mismatched = (issued.0.clone(), other.1);
    assert!(matches!(read(&mismatched, &ca.pem()), Err(IdentityError::Key(_))));

    let empty = (String::new(), issued.1.clone());
    assert!(matches!(read(&empty, &ca.pem()), Err(IdentityError::Unreadable { what: "certificate", .. })));

    let damaged = (issued.0.clone(), issued.1.replace("BEGIN", "BEGUN"));
    assert!(matches!(read(&damaged, &ca.pem()), Err(IdentityError::Unreadable { what: "key", .. })));
    assert!(matches!(read(&issued, ""), Err(IdentityError::Unreadable { what: "CA certificates", .. })));
}

#[test]
fn permits_have_a_stable_json_format() {
    let granted = ShutdownPermit::Granted {
        for_ms: 30_000,
        cost: StopImpact { partitions: vec!["t-0".to_owned()], loses_quorum: false },
    };
    let blockers = vec![
        Blocker::BelowMinIsr { partition: "t-1".to_owned(), in_sync: vec![3], min_isr: 2 },
        Blocker::NewController { for_ms: 5 },
    ];

    for (permit, text) in [
        (
            granted,
            json!({"verdict": "granted", "forMs": 30_000, "cost": {"partitions": ["t-0"], "majority": false}}),
        ),
        (ShutdownPermit::NotNeeded, json!({"verdict": "not-needed"})),
        (
            ShutdownPermit::Refused { blockers, count: 2 },
            json!({"verdict": "refused", "count": 2, "blockers": [
                {"reason": "below-min-isr", "partition": "t-1", "inSync": [3], "minIsr": 2},
                {"reason": "new-controller", "forMs": 5},
            ]}),
        ),
    ] {
        assert_eq!(serde_json::to_value(&permit).unwrap(), text);
        assert_eq!(serde_json::from_value::<ShutdownPermit>(text).unwrap(), permit);
    }
}
