//! Checks that normalization does not make forged certificates valid. `tests/differential/test_tls.py`
//! compares the results with the JDK's.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use super::*;

type TestCertificate = CertifiedIssuer<'static, KeyPair>;
const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

fn issue(name: &str, is_ca: IsCa, issuer: Option<&TestCertificate>) -> TestCertificate {
    let mut params = CertificateParams::default();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = is_ca;
    match issuer {
        Some(issuer) => TestCertificate::signed_by(params, key, issuer).unwrap(),
        None => TestCertificate::self_signed(params, key).unwrap(),
    }
}

fn verify(trusted: &TestCertificate, chain: &[&[u8]]) -> Result<(), String> {
    let chain: Vec<_> = chain.iter().copied().map(CertificateDer::from).collect();
    let store = Truststore::new(vec![trusted.der().clone()]).unwrap();
    store
        .verify(&chain[0], &chain[1..], (PeerRole::Client, None), UnixTime::now())
        .map_err(|error| crate::describe_io_error(&std::io::Error::other(error)))
}

#[test]
fn a_non_ca_entry_is_trusted_directly_but_not_as_an_issuer() {
    let ca = issue("ca", CA, None);
    for (flag, issuer) in [(IsCa::ExplicitNoCa, None), (IsCa::NoCa, None), (IsCa::NoCa, Some(&ca))] {
        let client = issue("client", flag, issuer);
        let forged = issue("admin", IsCa::NoCa, Some(&client));
        assert_eq!(verify(&client, &[client.der()]), Ok(()));
        for trusted in [&client, &ca] {
            assert!(verify(trusted, &[forged.der(), client.der()]).unwrap_err().contains("is not a CA"));
        }
    }
}

#[test]
fn a_tampered_certificate_is_rejected_even_with_the_original_in_the_chain() {
    let ca = issue("ca", CA, None);
    let client = issue("admin", CA, Some(&ca));
    assert_eq!(verify(&ca, &[client.der()]), Ok(()));

    // 0x20 flips the case of a letter, which normalization ignores. The first byte is a tag that is not
    // signed.
    for (index, bit) in (1..client.der().len()).flat_map(|index| [(index, 0x01), (index, 0x20)]) {
        let mut changed = client.der().to_vec();
        changed[index] ^= bit;
        assert!(verify(&ca, &[&changed, client.der()]).is_err(), "byte {index}");
    }
}

#[test]
fn a_normalized_certificate_from_a_peer_is_rejected() {
    let ca = issue("ca", CA, None);
    let intermediate = issue("middle", CA, Some(&ca));
    let client = issue("client", IsCa::NoCa, Some(&intermediate));
    assert_eq!(verify(&ca, &[client.der(), intermediate.der()]), Ok(()));
    assert!(
        verify(&ca, &[&normalized::leaf(client.der(), Some("other")).unwrap(), intermediate.der()]).is_err()
    );
    assert!(verify(&ca, &[client.der(), &normalized::issuer(intermediate.der()).unwrap()]).is_err());
}

#[test]
fn a_rejection_has_a_readable_message() {
    let ca = issue("ca", CA, None);
    let rejection = |change: fn(&mut CertificateParams)| {
        let mut params = CertificateParams::default();
        change(&mut params);
        verify(&ca, &[params.signed_by(&KeyPair::generate().unwrap(), &ca).unwrap().der()]).unwrap_err()
    };

    let critical = rejection(|params| {
        params.custom_extensions = vec![rcgen::CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0])];
        params.custom_extensions[0].set_criticality(true);
    });

    // Change the signature algorithm from ecdsa-with-SHA256 to an unassigned OID.
    let mut unsupported = issue("client", IsCa::NoCa, Some(&ca)).der().to_vec();
    while let Some(at) = unsupported.windows(5).position(|window| window == [0xCE, 0x3D, 4, 3, 2]) {
        unsupported[at + 4] = 9;
    }

    for (text, expected) in [
        (critical, "unsupported critical extension"),
        (rejection(|params| params.not_after = rcgen::date_time_ymd(1974, 1, 1)), "expired before"),
        (rejection(|params| params.not_after = rcgen::date_time_ymd(2001, 1, 1)), "certificate expired"),
        (verify(&ca, &[&unsupported]).unwrap_err(), "unsupported signature algorithm"),
        (verify(&ca, &[issue("stranger", CA, None).der()]).unwrap_err(), "not signed by a trusted CA"),
    ] {
        assert!(text.contains(expected) && !text.contains("Other") && text.len() < 300, "{text}");
    }
}
