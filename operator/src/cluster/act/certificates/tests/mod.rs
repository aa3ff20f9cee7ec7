mod changes;
mod restore;
mod retirement;
mod revoked;

use super::*;
use crate::{
    certificates::{
        CertificateAuthority, CertificateInfo, DAY, DesiredCertificate, add_seconds, authority::LEAD_TIME,
        bytes,
    },
    fixtures::{cluster, validated},
};
use jiff::Timestamp;
use ottla_client::admin::{CertificatePurpose, UnixTime};
use ottla_pki::KeyPair;
use serde_json::Value;

/// A simulated cluster with its Secrets and a clock.
struct CertificateFixture {
    cluster: ValidatedCluster,
    observed: Observed,
    secrets: Vec<Secret>,
    user_provided: Vec<Secret>,
    nodes_up_to_date: bool,
    now: Timestamp,
    generated_keys: usize,
}

fn cluster_of(nodes: u32) -> ValidatedCluster {
    cluster_with(nodes, |_| {})
}

fn cluster_with(nodes: u32, change: impl FnOnce(&mut Value)) -> ValidatedCluster {
    let change = |spec: &mut Value| {
        spec["nodePools"][0]["replicas"] = json!(nodes);
        change(spec);
    };
    validated(&cluster(change), &Observed::default()).unwrap()
}

impl CertificateFixture {
    /// A cluster after its first reconciliation.
    fn new() -> Self {
        let now = Timestamp::from_second(1_790_000_000).unwrap();
        let mut fixture = Self {
            cluster: cluster_of(2),
            observed: Observed::default(),
            secrets: Vec::new(),
            user_provided: Vec::new(),
            nodes_up_to_date: false,
            now,
            generated_keys: 0,
        };
        assert!(fixture.reconcile().notices.is_empty(), "no CA was replaced");
        fixture
    }

    /// Runs a renewal and stores the Secrets that it writes.
    fn reconcile(&mut self) -> Renewal {
        self.try_reconcile().unwrap()
    }

    fn try_reconcile(&mut self) -> Result<Renewal, IssueError> {
        let keys = &mut self.generated_keys;
        let mut key = || {
            *keys += 1;
            ottla_pki::generate_key()
        };
        let mut generators = Generators { key: &mut key, password: &mut || "secret".to_owned() };
        let addresses = Addresses::default();
        let inputs = RenewalInputs {
            cluster: &self.cluster,
            addresses: &addresses,
            observed: &self.observed,
            existing: &self.secrets,
            user_provided: &self.user_provided,
            nodes_up_to_date: self.nodes_up_to_date,
            now: self.now,
        };

        let renewal = inputs.renew(&mut generators)?;
        for secret in &renewal.secrets {
            self.secrets.retain(|s| s.name_any() != secret.name_any());
            self.secrets.push(secret.clone());
        }
        Ok(renewal)
    }

    fn reconcile_after(&mut self, seconds: i64) -> Vec<String> {
        self.now = add_seconds(self.now, seconds);
        written_secrets(&self.reconcile())
    }

    fn secret(&mut self, name: &str) -> &mut Secret {
        self.secrets.iter_mut().find(|s| s.name_any() == name).unwrap()
    }

    fn delete_secret(&mut self, name: &str) {
        self.secrets.retain(|s| s.name_any() != name);
    }

    fn cluster_ca(&self) -> CertificateAuthority {
        self.secrets
            .iter()
            .find_map(|s| (s.name_any() == CA).then(|| CertificateAuthority::read(s).unwrap()))
            .unwrap()
    }

    fn text(&mut self, name: &str, key: &str) -> String {
        text(self.secret(name), key).unwrap().to_owned()
    }

    /// Asserts that the operator and the nodes accept each other's certificates, even if one side still uses
    /// its `earlier` Secret.
    fn assert_mutual_trust(&mut self, earlier: &[Secret]) {
        let at = UnixTime::since_unix_epoch(std::time::Duration::from_secs(
            u64::try_from(self.now.as_second()).unwrap(),
        ));
        let current = self.secrets.clone();
        for (trusting, presented) in
            [(&current[..], earlier), (earlier, &current[..]), (&current[..], &current[..])]
        {
            for (verifier, peer, purpose) in [
                (OPERATOR_SECRET, NODE, CertificatePurpose::Server),
                (NODE, OPERATOR_SECRET, CertificatePurpose::Client),
                (NODE, NODE, CertificatePurpose::Both),
            ] {
                let find = |all: &[Secret], name| all.iter().find(|s| s.name_any() == name).unwrap().clone();
                let trusting = find(trusting, verifier);
                let presented = find(presented, peer);
                let part = |secret: &Secret, key| text(secret, key).unwrap().as_bytes().to_vec();
                let identity = Identity::read(
                    &part(&presented, names::CERTIFICATE_FILE),
                    &part(&presented, names::KEY_FILE),
                    &part(&trusting, names::CA_FILE),
                );
                identity.unwrap().check(purpose, at).unwrap();
            }
        }
    }
}

const CA: &str = "demo-admin-ca";
const CLIENTS_CA: &str = "demo-clients-ca";
const TRUST: &str = "demo-cluster-ca-cert";
const NODE: &str = "demo-main-0-admin";
const OPERATOR_SECRET: &str = "demo-admin-operator";

fn written_secrets(renewal: &Renewal) -> Vec<String> {
    renewal.secrets.iter().map(ResourceExt::name_any).collect()
}

#[test]
fn a_new_cluster_gets_cas_and_certificates_for_the_nodes_and_the_operator() {
    let mut fixture = CertificateFixture::new();
    let names: Vec<_> = fixture.secrets.iter().map(ResourceExt::name_any).collect();
    assert_eq!(names, [CA, CLIENTS_CA, TRUST, NODE, "demo-main-1-admin", OPERATOR_SECRET]);
    assert_eq!(fixture.generated_keys, 5);

    for secret in &fixture.secrets {
        let owners: Vec<_> = secret.owner_references().iter().map(|owner| owner.uid.as_str()).collect();
        let is_retained = [CA, CLIENTS_CA, TRUST].contains(&&*secret.name_any());
        assert_eq!(owners, if is_retained { vec![] } else { vec!["uid-demo"] }, "the PVCs are retained");
        let keys: Vec<_> = secret.data.as_ref().unwrap().keys().map(String::as_str).collect();
        let has_ca_key = keys.contains(&"ca.key");
        assert_eq!(
            has_ca_key,
            [CA, CLIENTS_CA].contains(&&*secret.name_any()),
            "only CA Secrets have a CA key: {keys:?}"
        );
    }

    let info = CertificateInfo::read(&fixture.text(NODE, names::CERTIFICATE_FILE)).unwrap();
    for host in ["demo-main-0.shop.svc", "demo-replication-bootstrap.shop.svc"] {
        assert!(info.names.contains(host), "{host}");
    }
    fixture.assert_mutual_trust(&fixture.secrets.clone());
}

#[test]
fn issues_nothing_while_no_certificate_is_due() {
    let mut fixture = CertificateFixture::new();
    assert!(fixture.reconcile().secrets.is_empty());
    assert!(fixture.reconcile_after(59 * DAY).is_empty());
    assert!(identity(fixture.secret(OPERATOR_SECRET)).is_some());
}

#[test]
fn renews_a_certificate_after_two_thirds_of_its_validity() {
    let mut fixture = CertificateFixture::new();
    let before = fixture.text(NODE, names::KEY_FILE);
    assert_eq!(fixture.reconcile_after(60 * DAY + 1), [NODE, "demo-main-1-admin", OPERATOR_SECRET]);
    assert_ne!(fixture.text(NODE, names::KEY_FILE), before, "with another key");
    assert!(fixture.reconcile_after(59 * DAY).is_empty());
}

#[test]
fn rewrites_only_the_deleted_or_damaged_secret() {
    let mut fixture = CertificateFixture::new();
    fixture.delete_secret(NODE);
    assert_eq!(written_secrets(&fixture.reconcile()), [NODE]);

    let corrupt = |secret: &mut Secret, key: &str| {
        secret.data.as_mut().unwrap().insert(key.to_owned(), bytes("nonsense"));
    };
    for key in [names::CERTIFICATE_FILE, names::KEY_FILE, names::CA_FILE] {
        corrupt(fixture.secret(NODE), key);
        assert_eq!(written_secrets(&fixture.reconcile()), [NODE], "{key}");
    }

    let other = fixture.text("demo-main-1-admin", names::KEY_FILE);
    fixture.secret(NODE).data.as_mut().unwrap().insert(names::KEY_FILE.to_owned(), bytes(&other));
    assert_eq!(written_secrets(&fixture.reconcile()), [NODE], "another node's key");
    assert!(fixture.reconcile().secrets.is_empty());
}

#[test]
fn reissues_a_certificate_with_the_wrong_sans_or_key_usage() {
    let mut fixture = CertificateFixture::new();
    let other = fixture.secret("demo-main-1-admin").data.clone();
    fixture.secret(NODE).data = other;
    assert_eq!(written_secrets(&fixture.reconcile()), [NODE]);

    let operator_data = fixture.secret(OPERATOR_SECRET).data.clone();
    fixture.secret(NODE).data = operator_data;
    assert_eq!(written_secrets(&fixture.reconcile()), [NODE]);
}

#[test]
fn replaces_a_lost_ca_reissues_all_certificates_and_reports_it() {
    let mut fixture = CertificateFixture::new();
    let before = fixture.cluster_ca();
    fixture.delete_secret(CA);

    let renewal = fixture.reconcile();
    assert_eq!(written_secrets(&renewal), [CA, TRUST, NODE, "demo-main-1-admin", OPERATOR_SECRET]);
    assert!(renewal.notices[0].contains("was lost"));
    assert_ne!(fixture.cluster_ca(), before);
    assert!(fixture.reconcile().secrets.is_empty());
}

#[test]
fn a_damaged_ca_is_reported_and_left_unchanged() {
    let other = CertificateFixture::new().cluster_ca().current;
    let truncated = &other.certificate[..200];
    for name in [CA, CLIENTS_CA] {
        for (key, value, reported_key) in [
            ("ca.crt", truncated, "ca.crt"),
            ("ca.crt", "", "ca.crt"),
            ("ca.crt", &other.certificate, "ca.key"),
            ("ca.key", "nonsense", "ca.key"),
            ("ca.key", &other.key, "ca.key"),
            ("next.crt", &other.certificate, "next.key"),
            ("next.key", &other.key, "next.crt"),
            ("old.crt", truncated, "old.crt"),
            ("retired.crt", truncated, "retired.crt"),
        ] {
            let mut fixture = CertificateFixture::new();
            let intact = fixture.secret(name).clone();
            fixture.secret(name).data.as_mut().unwrap().insert(key.to_owned(), bytes(value));
            let error = fixture.try_reconcile().unwrap_err().to_string();
            assert!(error.contains(&format!("Secret {name} is damaged: {reported_key} ")), "{error}");

            *fixture.secret(name) = intact;
            assert!(fixture.reconcile().secrets.is_empty());
        }
    }
}

#[test]
fn automatic_ca_rotation_never_breaks_mutual_trust() {
    let mut fixture = CertificateFixture::new();
    let first = fixture.cluster_ca().current;
    let mut signers = vec![first.certificate.clone()];
    let mut max_trusted_cas = 0;
    let days = (first.info.not_after.as_second() - fixture.now.as_second()) / DAY;

    // Run until a few days after the first CA has expired.
    for _ in 0..=days / 20 {
        let earlier = fixture.secrets.clone();
        fixture.reconcile_after(20 * DAY);
        fixture.assert_mutual_trust(&earlier);
        let ca = fixture.cluster_ca();
        if !signers.contains(&ca.current.certificate) {
            signers.push(ca.current.certificate.clone());
        }
        max_trusted_cas = max_trusted_cas.max(ca.trust_bundle().matches("BEGIN").count());
        assert_eq!(fixture.text(NODE, names::CA_FILE), ca.trust_bundle());
    }

    assert_eq!((signers.len(), max_trusted_cas), (2, 2));
    assert!(!fixture.text(NODE, names::CA_FILE).contains(&first.certificate), "it has expired");
}

#[test]
fn the_next_ca_is_trusted_long_before_it_signs() {
    let mut fixture = CertificateFixture::new();
    let first = fixture.cluster_ca().current;
    fixture.reconcile_after(first.info.renewal_time().as_second() - fixture.now.as_second());
    let next = fixture.cluster_ca().next.unwrap();

    fixture.reconcile_after(LEAD_TIME - 10 * DAY);
    assert_eq!(fixture.cluster_ca().current, first);
    fixture.reconcile_after(10 * DAY);
    assert_eq!(fixture.cluster_ca().current, next);
}

#[test]
fn reissues_a_server_only_certificate() {
    let mut fixture = CertificateFixture::new();
    let names = CertificateInfo::read(&fixture.text(NODE, names::CERTIFICATE_FILE)).unwrap().names;
    let subject = "demo-main-0".to_owned();
    let before = DesiredCertificate {
        subject,
        names,
        purpose: CertificatePurpose::Server,
        validity: 90 * DAY,
        organization: None,
        renew_before: None,
    };
    let key = KeyPair::generate().unwrap();
    let signed = before.issue(&fixture.cluster_ca().current, fixture.now, &key).unwrap();
    let data = fixture.secret(NODE).data.as_mut().unwrap();
    data.insert(names::CERTIFICATE_FILE.to_owned(), bytes(&signed.certificate));
    data.insert(names::KEY_FILE.to_owned(), bytes(&signed.key));

    assert_eq!(written_secrets(&fixture.reconcile()), [NODE]);
}

#[test]
fn more_nodes_get_certificates_and_the_others_keep_theirs() {
    let mut fixture = CertificateFixture::new();
    fixture.cluster = cluster_of(3);
    assert_eq!(written_secrets(&fixture.reconcile()), ["demo-main-2-admin"]);
}

#[test]
fn the_trust_secret_has_all_trusted_cas_and_a_java_truststore() {
    let mut fixture = CertificateFixture::new();
    let store = fixture.secret(TRUST).data.clone().unwrap()["ca.p12"].clone();
    assert_eq!(fixture.text(TRUST, "ca.crt"), fixture.cluster_ca().trust_bundle());
    assert_eq!(fixture.text(TRUST, "ca.password"), "secret");
    assert!(fixture.reconcile().secrets.is_empty(), "the truststore is not regenerated");

    // The password is kept, because users may have copied it.
    let trust_data = fixture.secret(TRUST).data.as_mut().unwrap();
    trust_data.insert("ca.password".to_owned(), bytes("chosen"));
    trust_data.remove("ca.p12");
    assert_eq!(written_secrets(&fixture.reconcile()), [TRUST]);
    assert_eq!(fixture.text(TRUST, "ca.password"), "chosen");
    assert_ne!(fixture.secret(TRUST).data.clone().unwrap()["ca.p12"], store);
}

#[test]
fn node_secrets_have_the_files_that_the_listeners_need() {
    let mut fixture = CertificateFixture::new();
    let certificate = fixture.text(NODE, "tls.crt");
    fixture.cluster = cluster_with(2, |spec| {
        spec["listeners"][1] = json!({"name": "external", "port": 9094, "type": "internal", "tls": true});
    });
    fixture.reconcile();
    assert_ne!(fixture.text(NODE, "tls.crt"), certificate, "it has more SANs");
    let both = fixture.text(NODE, "tls.key") + &fixture.text(NODE, "tls.crt");
    assert_eq!(fixture.text(NODE, "tls.pem"), both);

    fixture.cluster = cluster_with(2, |spec| {
        let authentication = json!({"type": "tls"});
        spec["listeners"][1] = json!({"name": "external", "port": 9094, "type": "internal", "tls": true, "authentication": authentication});
    });
    let certificate = fixture.text(NODE, "tls.crt");
    fixture.reconcile();
    assert_eq!(fixture.text(NODE, "tls.crt"), certificate);
    let clients = CertificateAuthority::read(fixture.secret(CLIENTS_CA)).unwrap();
    assert_eq!(fixture.text(NODE, "clients-ca.crt"), clients.trust_bundle());
    assert!(fixture.reconcile().secrets.is_empty());
}

#[test]
fn a_certificate_keeps_previous_sans_until_it_is_renewed() {
    let mut fixture = CertificateFixture::new();
    let with_san = |name: &str| {
        let names = json!([name]);
        cluster_with(1, move |spec| {
            spec["listeners"][1]["tls"] = json!(true);
            spec["listeners"][1]["alternativeNames"] = names;
        })
    };
    let names = |fixture: &mut CertificateFixture, name: &str| {
        fixture.cluster = with_san(name);
        fixture.reconcile();
        let names = CertificateInfo::read(&fixture.text(NODE, "tls.crt")).unwrap().names;
        names.into_iter().filter(|san| san.ends_with("example.org")).collect::<Vec<_>>()
    };

    assert_eq!(names(&mut fixture, "a.example.org"), ["a.example.org"]);
    assert_eq!(names(&mut fixture, "b.example.org"), ["a.example.org", "b.example.org"]);
    fixture.now = add_seconds(fixture.now, 61 * DAY);
    assert_eq!(names(&mut fixture, "b.example.org"), ["b.example.org"], "until it is renewed");
}
