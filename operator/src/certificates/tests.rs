use super::*;
use authority::{CaStep, DesiredCa, GenerateReason, LEAD_TIME, Signer, apply_ca_step, next_ca_step};
use ottla_client::admin::CertificatePurpose;
use rcgen::KeyPair;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn fresh_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn generate_ca(now: Timestamp) -> CertificateAuthority {
    apply_ca_step(None, &DesiredCa::default(), ("Test CA", "demo"), now, &mut fresh_key).unwrap()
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

fn signer(from: i64, to: i64) -> Signer {
    let info = CertificateInfo { not_before: at(from), not_after: at(to), ..CertificateInfo::default() };
    Signer { certificate: "certificate".to_owned(), key: "key".to_owned(), info }
}

#[test]
fn each_ca_step_is_due_at_the_right_time() {
    let validity = 3 * LEAD_TIME;
    let single = CertificateAuthority::new(signer(0, validity));
    let step =
        |authority: Option<&CertificateAuthority>, now| next_ca_step(authority, &DesiredCa::default(), now);
    let with_next =
        CertificateAuthority { next: Some(signer(2 * LEAD_TIME, 5 * LEAD_TIME)), ..single.clone() };
    let previous = generate_ca(at(0)).current;
    let not_after = previous.info.not_after.as_second();
    let current = signer(not_after - LEAD_TIME, not_after + 2 * LEAD_TIME);
    let with_previous =
        CertificateAuthority { previous_cas: previous.certificate, ..CertificateAuthority::new(current) };

    for (authority, now, expected) in [
        (None, 0, CaStep::Generate(GenerateReason::Lost)),
        (Some(&single), 2 * LEAD_TIME - 1, CaStep::Keep),
        (Some(&single), 2 * LEAD_TIME, CaStep::AddNext),
        (Some(&with_next), 3 * LEAD_TIME - 1, CaStep::Keep),
        (Some(&single), validity - 1, CaStep::AddNext),
        (Some(&single), validity, CaStep::Generate(GenerateReason::Expired)),
        (Some(&with_next), validity, CaStep::Generate(GenerateReason::Expired)),
        (Some(&with_previous), not_after - 1, CaStep::Keep),
        (Some(&with_previous), not_after, CaStep::RemoveOld),
    ] {
        assert_eq!(step(authority, at(now)), expected, "{now}");
    }

    let with_next = CertificateAuthority { current: signer(0, 4 * LEAD_TIME), ..with_next };
    assert_eq!(step(Some(&with_next), at(3 * LEAD_TIME + BACKDATE_SECONDS - 1)), CaStep::Keep);
    assert_eq!(step(Some(&with_next), at(3 * LEAD_TIME + BACKDATE_SECONDS)), CaStep::Promote);
}

#[test]
fn user_certificate_is_reissued_near_expiry_or_when_the_signing_ca_changes() {
    let start = at(1_790_000_000);
    let authority = generate_ca(start);
    let template = user();
    assert_eq!(template.issue_reason(None, &authority, start), Some(IssueReason::Missing));

    let leaf = template.issue(&authority, start, &fresh_key().unwrap()).unwrap();
    let existing = Some((leaf.certificate.as_str(), leaf.key.as_str()));
    let issue_reason = |authority: &CertificateAuthority, days: i64| {
        template.issue_reason(existing, authority, add_seconds(start, days * DAY))
    };
    assert_eq!(issue_reason(&authority, 334), None);
    assert_eq!(issue_reason(&authority, 335), Some(IssueReason::Expiring));
    assert!(
        matches!(issue_reason(&generate_ca(start), 1), Some(IssueReason::Invalid(_))),
        "signed by another CA"
    );

    let mut desired = DesiredCa { nodes_up_to_date: true, ..DesiredCa::default() };
    desired.spec.generation = Some(1);
    let next = apply_ca_step(Some(authority), &desired, ("Test CA", "demo"), start, &mut fresh_key).unwrap();
    assert_eq!(issue_reason(&next, 1), None, "the next CA does not sign yet");
    let next = apply_ca_step(Some(next), &desired, ("Test CA", "demo"), start, &mut fresh_key).unwrap();
    assert!(matches!(issue_reason(&next, 1), Some(IssueReason::Invalid(_))));
}

#[test]
fn certificate_does_not_outlive_its_ca() {
    let authority = generate_ca(at(1_790_000_000));
    let not_after = authority.current.info.not_after;
    let leaf = user().issue(&authority, add_seconds(not_after, -10 * DAY), &fresh_key().unwrap()).unwrap();

    assert_eq!(CertificateInfo::read(&leaf.certificate).unwrap().not_after, not_after);
    let existing = Some((&*leaf.certificate, &*leaf.key));
    assert_eq!(
        user().issue_reason(existing, &authority, add_seconds(not_after, -DAY)),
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
    let leaf = desired.issue(&generate_ca(now), now, &fresh_key().unwrap()).unwrap();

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
    use p12_keystore::{KeyStore, Pkcs12ImportPolicy};
    let now = at(1_790_000_000);
    let one = generate_ca(now);
    let other = generate_ca(now);
    let read = |bytes: &[u8]| KeyStore::from_pkcs12(bytes, "secret", Pkcs12ImportPolicy::Strict).unwrap();

    let both = one.trust_bundle() + &other.trust_bundle();
    assert_eq!(read(&trust_store(&both, "secret").unwrap()).entries_len(), 2);
    assert!(trust_store("-----BEGIN CERTIFICATE-----\nnonsense", "secret").is_err());

    let leaf = user().issue(&one, now, &fresh_key().unwrap()).unwrap();
    let store = read(&key_store(&leaf, "ada", "secret").unwrap());
    let (alias, chain) = store.private_key_chain().unwrap();
    assert_eq!((alias, chain.certs().len()), ("ada", 1));
}

/// Runs a shell script in `directory`, and returns its output.
fn shell(directory: &std::path::Path, script: &str) -> String {
    let output =
        std::process::Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "needs the openssl command"]
fn cas_from_openssl_sign_and_are_cross_signed_whatever_their_names_and_key_files() {
    for (subject, key, key_file) in [
        ("/DC=com/DC=example/OU=a/OU=b/CN=Kafka", "genrsa -traditional 2048", "cat key"),
        ("/O=Example+OU=Data/CN=Zürich", "genpkey -algorithm ed25519", "cat ca key"),
        ("/CN=Kafka", "ecparam -name secp384r1 -genkey", r"sed 's/$/\r/' key"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let run = |script: &str| shell(directory.path(), script);
        run(&format!("openssl {key} >key; openssl req -x509 -utf8 -key key -subj {subject} -out ca"));
        let data = [("tls.crt", "cat ca"), ("tls.key", key_file)]
            .map(|(name, script)| (name.to_owned(), bytes(&run(script))));
        let now = CertificateInfo::read(&run("cat ca")).unwrap().not_before;
        let secret = Secret { data: Some(data.into()), ..Secret::default() };

        let ca = user_provided::read_ca(&secret, BTreeSet::new(), now).unwrap();
        let previous = generate_ca(now).current;
        for (name, pem) in [
            ("leaf", user().sign(&ca, now, &fresh_key().unwrap()).unwrap()),
            ("cross", previous.cross_sign(&ca.current, now).unwrap()),
            ("previous", previous.certificate),
        ] {
            std::fs::write(directory.path().join(name), pem).unwrap();
        }

        assert_eq!(run("openssl verify -CAfile ca leaf"), "leaf: OK\n");
        assert_eq!(run("openssl verify -CAfile previous -untrusted cross leaf"), "leaf: OK\n");
    }
}
