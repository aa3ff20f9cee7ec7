use super::*;
use authority::{DesiredCa, LEAD, Signer, Step, Why, step, take};
use ottla_client::admin::Purpose;
use rcgen::KeyPair;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn fresh_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn made(now: Timestamp) -> CertificateAuthority {
    take(None, &DesiredCa::default(), ("Test CA", "demo"), now, &mut fresh_key).unwrap()
}

fn user() -> Wanted {
    Wanted {
        subject: "ada".to_owned(),
        names: BTreeSet::new(),
        purpose: Purpose::Client,
        life: 365 * DAY,
        organization: None,
        renewal: Some(30 * DAY),
    }
}

fn signer(from: i64, to: i64) -> Signer {
    let facts = Facts { not_before: at(from), not_after: at(to), ..Facts::default() };
    Signer { certificate: "certificate".to_owned(), key: "key".to_owned(), facts }
}

#[test]
fn each_step_of_an_authority_has_its_time() {
    let life = 3 * LEAD;
    let lone = CertificateAuthority::lone(signer(0, life));
    let step = |authority: Option<&CertificateAuthority>, now| step(authority, &DesiredCa::default(), now);
    let followed = CertificateAuthority { next: Some(signer(2 * LEAD, 5 * LEAD)), ..lone.clone() };
    let former = made(at(0)).current;
    let end = former.facts.not_after.as_second();
    let current = signer(end - LEAD, end + 2 * LEAD);
    let following = CertificateAuthority { old: former.certificate, ..CertificateAuthority::lone(current) };

    for (authority, now, expected) in [
        (None, 0, Step::Make(Why::Lost)),
        (Some(&lone), 2 * LEAD - 1, Step::Keep),
        (Some(&lone), 2 * LEAD, Step::AddNext),
        (Some(&followed), 3 * LEAD - 1, Step::Keep),
        (Some(&lone), life - 1, Step::AddNext),
        (Some(&lone), life, Step::Make(Why::Expired)),
        (Some(&followed), life, Step::Make(Why::Expired)),
        (Some(&following), end - 1, Step::Keep),
        (Some(&following), end, Step::ForgetOld),
    ] {
        assert_eq!(step(authority, at(now)), expected, "{now}");
    }

    let followed = CertificateAuthority { current: signer(0, 4 * LEAD), ..followed };
    assert_eq!(step(Some(&followed), at(3 * LEAD + BACKDATED - 1)), Step::Keep);
    assert_eq!(step(Some(&followed), at(3 * LEAD + BACKDATED)), Step::Promote);
}

#[test]
fn a_users_certificate_holds_until_shortly_before_its_end_or_until_another_authority_signs() {
    let start = at(1_790_000_000);
    let authority = made(start);
    let wanted = user();
    assert_eq!(wanted.due(None, &authority, start), Some(Due::Missing));

    let signed = wanted.issue(&authority, start, &fresh_key().unwrap()).unwrap();
    let present = Some((signed.certificate.as_str(), signed.key.as_str()));
    let due = |authority: &CertificateAuthority, days: i64| {
        wanted.due(present, authority, later(start, days * DAY))
    };
    assert_eq!(due(&authority, 334), None);
    assert_eq!(due(&authority, 335), Some(Due::Old));
    assert!(matches!(due(&made(start), 1), Some(Due::Invalid(_))), "of another authority");

    let mut desired = DesiredCa { nodes_follow: true, ..DesiredCa::default() };
    desired.spec.generation = Some(1);
    let next = take(Some(authority), &desired, ("Test CA", "demo"), start, &mut fresh_key).unwrap();
    assert_eq!(due(&next, 1), None, "the next one does not sign yet");
    let next = take(Some(next), &desired, ("Test CA", "demo"), start, &mut fresh_key).unwrap();
    assert!(matches!(due(&next, 1), Some(Due::Invalid(_))));
}

#[test]
fn a_certificate_lasts_no_longer_than_its_authority() {
    let authority = made(at(1_790_000_000));
    let end = authority.current.facts.not_after;
    let signed = user().issue(&authority, later(end, -10 * DAY), &fresh_key().unwrap()).unwrap();

    assert_eq!(Facts::read(&signed.certificate).unwrap().not_after, end);
    let present = Some((&*signed.certificate, &*signed.key));
    assert_eq!(user().due(present, &authority, later(end, -DAY)), None, "another one would end as early");
}

#[test]
fn a_certificate_says_names_and_addresses() {
    let now = at(1_790_000_000);
    let names = ["10.0.0.7", "2001:db8::7", "kafka.example.org"].map(str::to_owned);
    let wanted = Wanted { names: names.clone().into(), purpose: Purpose::Both, ..user() };
    let signed = wanted.issue(&made(now), now, &fresh_key().unwrap()).unwrap();

    let facts = Facts::read(&signed.certificate).unwrap();
    assert_eq!(facts.names, names.into());
    assert!(!facts.is_late(later(now, 304 * DAY)) && facts.is_late(later(now, 305 * DAY)), "of 365 days");
}

#[test]
fn stores_for_java_hold_what_they_were_made_of() {
    use p12_keystore::{KeyStore, Pkcs12ImportPolicy};
    let now = at(1_790_000_000);
    let one = made(now);
    let other = made(now);
    let read = |bytes: &[u8]| KeyStore::from_pkcs12(bytes, "secret", Pkcs12ImportPolicy::Strict).unwrap();

    let both = one.trusted() + &other.trusted();
    assert_eq!(read(&trust_store(&both, "secret").unwrap()).entries_len(), 2);
    assert!(trust_store("-----BEGIN CERTIFICATE-----\nnonsense", "secret").is_err());

    let signed = user().issue(&one, now, &fresh_key().unwrap()).unwrap();
    let store = read(&key_store(&signed, "ada", "secret").unwrap());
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
            .map(|(name, it)| (name.to_owned(), bytes(&run(it))));
        let now = Facts::read(&run("cat ca")).unwrap().not_before;
        let secret = Secret { data: Some(data.into()), ..Secret::default() };

        let ca = user_provided::authority(&secret, BTreeSet::new(), now).unwrap();
        let previous = made(now).current;
        for (name, pem) in [
            ("leaf", user().sign(&ca, now, &fresh_key().unwrap()).unwrap()),
            ("cross", previous.vouch_for(&ca.current, now).unwrap()),
            ("previous", previous.certificate),
        ] {
            std::fs::write(directory.path().join(name), pem).unwrap();
        }

        assert_eq!(run("openssl verify -CAfile ca leaf"), "leaf: OK\n");
        assert_eq!(run("openssl verify -CAfile previous -untrusted cross leaf"), "leaf: OK\n");
    }
}
