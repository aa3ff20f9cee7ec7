//! The certificates that release 0.3.0 stored.

use crate::*;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::Timestamp;
use ottla_client::admin::{CertificatePurpose, fingerprint};
use serde_json::Value;

/// A value in a Secret of the cluster `demo`.
pub(super) fn stored(secret: &str, key: &str) -> String {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released-objects/2e851577e2d9/secured.json");
    let text = std::fs::read_to_string(path).unwrap();
    let mut objects = text.lines().filter_map(|line| line.trim_end_matches(',').parse::<Value>().ok());
    let secret =
        objects.find(|object| object["kind"] == "Secret" && object["metadata"]["name"] == secret).unwrap();
    String::from_utf8(BASE64_STANDARD.decode(secret["data"][key].as_str().unwrap()).unwrap()).unwrap()
}

fn stored_ca(secret: &str) -> Signer {
    Signer::read(&stored(secret, "ca.crt"), &stored(secret, "ca.key")).unwrap()
}

fn issued_at(certificate: &CertificateInfo) -> Timestamp {
    add_seconds(certificate.not_before, BACKDATE_SECONDS)
}

/// Everything but the signature, which is random.
fn signed_part(certificate: &str) -> Vec<u8> {
    let der = pem::decode_first(certificate).unwrap();
    x509_parser::parse_x509_certificate(&der).unwrap().1.tbs_certificate.as_ref().to_vec()
}

#[test]
fn a_new_ca_differs_only_in_its_signature() {
    let ca = stored_ca("demo-admin-ca");
    let profile = CaProfile {
        common_name: "Ottla admin CA bb959f96",
        organization: Some("demo"),
        scope: CaScope::Unconstrained,
        validity: 3650 * DAY,
    };

    let new =
        Signer::self_signed(&profile, issued_at(&ca.info), &KeyPair::from_pem(&ca.key).unwrap()).unwrap();
    assert_eq!(signed_part(&new.certificate), signed_part(&ca.certificate));
    assert_eq!(new.key, ca.key);
}

#[test]
fn a_stored_leaf_is_kept_and_a_new_one_differs_only_in_its_signature() {
    for (secret, file, ca, subject, purpose, days) in [
        ("demo-main-0-admin", "tls", "demo-admin-ca", "demo-main-0", CertificatePurpose::Both, 90),
        ("job", "user", "demo-clients-ca", "job", CertificatePurpose::Client, 365),
    ] {
        let ca = stored_ca(ca);
        let certificate = stored(secret, &format!("{file}.crt"));
        let key = stored(secret, &format!("{file}.key"));
        let info = CertificateInfo::read(&certificate).unwrap();
        let now = issued_at(&info);
        let desired = DesiredCertificate {
            subject: subject.to_owned(),
            organization: None,
            names: info.names,
            purpose,
            validity: days * DAY,
            renew_before: None,
        };
        assert_eq!(desired.issue_reason(Some((&certificate, &key)), &ca, now), None, "{secret}");

        let key = KeyPair::from_pem(&key).unwrap();
        assert_eq!(
            signed_part(&desired.sign(&ca, now, &key).unwrap()),
            signed_part(&certificate),
            "{secret}"
        );
        assert_eq!(generate_key().unwrap().algorithm(), key.algorithm(), "{secret}");
    }
}

#[test]
fn a_certificate_is_encoded_as_it_was_stored() {
    let certificate = stored("job", "user.crt");
    assert_eq!(pem::encode_certificate(&pem::decode_first(&certificate).unwrap()), certificate);
}

#[test]
fn a_ca_has_the_fingerprint_that_is_in_the_export() {
    let body = pem::certificate_bodies(&stored("demo-admin-ca", "ca.crt")).next().unwrap();
    assert_eq!(
        fingerprint(body.as_bytes()),
        "101b8153fa6b9854144587bf1fc164a0fb5f86d2a8cdf370e19710ff979ea145"
    );
}
