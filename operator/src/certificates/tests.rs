use super::*;
use authority::{CaStep, DesiredCa, GenerateReason, LEAD_TIME, apply_ca_step, next_ca_step};
use jiff::Timestamp;
use ottla_client::admin::CertificatePurpose;
use ottla_pki::{Signer, generate_key};
use std::collections::BTreeSet;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn generate_ca(now: Timestamp) -> CertificateAuthority {
    apply_ca_step(None, &DesiredCa::default(), ("Test CA", "demo"), now, &mut generate_key).unwrap()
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
    assert_eq!(template.issue_reason(None, &authority.current, start), Some(IssueReason::Missing));

    let leaf = template.issue(&authority.current, start, &generate_key().unwrap()).unwrap();
    let existing = Some((leaf.certificate.as_str(), leaf.key.as_str()));
    let issue_reason = |authority: &CertificateAuthority, days: i64| {
        template.issue_reason(existing, &authority.current, add_seconds(start, days * DAY))
    };
    assert_eq!(issue_reason(&authority, 334), None);
    assert_eq!(issue_reason(&authority, 335), Some(IssueReason::Expiring));
    assert!(
        matches!(issue_reason(&generate_ca(start), 1), Some(IssueReason::Invalid(_))),
        "signed by another CA"
    );

    let mut desired = DesiredCa { nodes_up_to_date: true, ..DesiredCa::default() };
    desired.spec.generation = Some(1);
    let next =
        apply_ca_step(Some(authority), &desired, ("Test CA", "demo"), start, &mut generate_key).unwrap();
    assert_eq!(issue_reason(&next, 1), None, "the next CA does not sign yet");
    let next = apply_ca_step(Some(next), &desired, ("Test CA", "demo"), start, &mut generate_key).unwrap();
    assert!(matches!(issue_reason(&next, 1), Some(IssueReason::Invalid(_))));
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
            ("leaf", user().sign(&ca.current, now, &generate_key().unwrap()).unwrap()),
            ("cross", previous.cross_sign(&ca.current, now).unwrap()),
            ("previous", previous.certificate),
        ] {
            std::fs::write(directory.path().join(name), pem).unwrap();
        }

        assert_eq!(run("openssl verify -CAfile ca leaf"), "leaf: OK\n");
        assert_eq!(run("openssl verify -CAfile previous -untrusted cross leaf"), "leaf: OK\n");
    }
}
