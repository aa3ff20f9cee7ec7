//! Tests that the previous cluster CA stops admitting nodes after a requested rotation.

use super::{
    changes::{IS_CA, user_secret},
    *,
};
use crate::fixtures::observed_running;

impl CertificateFixture {
    /// Requests a new cluster CA, and continues until it signs.
    fn rotate(&mut self, spec: &Value) {
        let before = self.cluster_ca().current;
        self.set_security(json!({"clusterCa": spec}));
        self.reconcile_after_reload();
        assert_ne!(self.cluster_ca().current, before);
    }

    /// Whether the holder of this CA's key can pass as a node, to the nodes and to the operator alike.
    fn admits(&mut self, ca: &CertificateAuthority) -> bool {
        let key = KeyPair::generate().unwrap();
        let signed = renewal::operator_certificate_spec().issue(&ca.current, self.now, &key).unwrap();
        let presented = signed.certificate + &ca.chain();
        let at = UnixTime::since_unix_epoch(self.now.as_duration().unsigned_abs());

        let [first, second, operator] = [NODE, "demo-main-1-admin", OPERATOR_SECRET].map(|verifier| {
            let trusted = self.text(verifier, names::CA_FILE);
            let identity = Identity::read(presented.as_bytes(), signed.key.as_bytes(), trusted.as_bytes());
            identity.unwrap().check(CertificatePurpose::Client, at).is_ok()
        });
        assert!(first == second && second == operator);
        first
    }

    fn assert_settled(&mut self) {
        self.nodes_up_to_date = true;
        let renewal = self.reconcile();
        self.nodes_up_to_date = false;
        assert_eq!((written_secrets(&renewal), renewal.notices), (Vec::new(), Vec::new()));
    }
}

#[test]
fn the_previous_ca_admits_nodes_until_all_have_reported_and_clients_notice_nothing() {
    let mut fixture = CertificateFixture::new();
    let old = fixture.cluster_ca();
    fixture.rotate(&json!({"generation": 1}));
    let trust = fixture.secret(TRUST).clone();
    let key_store = fixture.text(NODE, names::KEY_STORE_FILE);

    assert!(fixture.reconcile_after(DAY).is_empty() && fixture.reconcile().is_retiring_ca);
    assert!(fixture.admits(&old), "a node is down, or still has its previous certificate");

    fixture.reconcile_after_reload();
    let new = fixture.cluster_ca();
    assert!(!fixture.admits(&old) && fixture.admits(&new) && !fixture.reconcile().is_retiring_ca);
    assert_eq!(
        (fixture.secret(TRUST).clone(), fixture.text(NODE, names::KEY_STORE_FILE)),
        (trust, key_store)
    );
    assert!(fixture.is_trusted_by(&old.current.certificate));
    assert!(fixture.text(CA, "old.crt").contains(&old.current.certificate), "an older export still matches");
    fixture.assert_settled();

    for lost in [TRUST, NODE, OPERATOR_SECRET] {
        fixture.delete_secret(lost);
        let renewal = fixture.reconcile();
        assert_eq!((written_secrets(&renewal), renewal.notices), (vec![lost.to_owned()], Vec::new()));
        assert!(!fixture.admits(&old), "{lost}");
    }
}

#[test]
fn a_retired_ca_stays_retired_through_later_rotations_until_it_expires() {
    let mut fixture = CertificateFixture::new();
    let first = fixture.cluster_ca();
    fixture.reconcile_after(DAY);
    fixture.rotate(&json!({"generation": 1}));
    fixture.reconcile_after_reload();
    let second = fixture.cluster_ca();

    // An automatic renewal retires nothing.
    fixture.reconcile_after(second.current.info.renewal_time().as_second() - fixture.now.as_second());
    fixture.reconcile_after(LEAD_TIME + DAY);
    fixture.assert_settled();
    assert_ne!(fixture.cluster_ca().current, second.current);
    assert_eq!([&first, &second].map(|ca| fixture.admits(ca)), [false, true]);

    fixture.rotate(&json!({"generation": 2}));
    assert_eq!([&first, &second].map(|ca| fixture.admits(ca)), [false, true]);
    fixture.reconcile_after_reload();
    assert_eq!([&first, &second].map(|ca| fixture.admits(ca)), [false, false]);

    fixture.reconcile_after(first.current.info.not_after.as_second() - fixture.now.as_second());
    assert!(!fixture.cluster_ca().retired_cas.contains(&first.current.certificate));
    assert!(!fixture.admits(&second));
}

#[test]
fn a_retired_ca_that_comes_back_can_be_replaced_again() {
    let mut fixture = CertificateFixture::new();
    fixture.user_provided = vec![user_secret(IS_CA, "ca", 2040)];
    for spec in [json!({"secretName": "mine"}), json!({}), json!({"secretName": "mine"})] {
        fixture.rotate(&spec);
        fixture.reconcile_after_reload();
    }
    let mine = fixture.cluster_ca();

    fixture.rotate(&json!({}));
    assert!(fixture.admits(&mine));
    fixture.reconcile_after_reload();
    assert!(!fixture.admits(&mine));
    fixture.assert_settled();
}

#[test]
fn the_previous_clients_ca_stays_trusted() {
    let mut fixture = CertificateFixture::new();
    let old = fixture.text(CLIENTS_CA, names::CA_FILE);
    fixture.set_security(json!({"clientsCa": {"generation": 1}}));
    fixture.reconcile_after_reload();

    fixture.assert_settled();
    assert_ne!(fixture.text(CLIENTS_CA, names::CA_FILE), old);
    assert!(fixture.text(NODE, names::CLIENTS_CA_FILE).contains(&old));
}

#[test]
fn the_cluster_ca_waits_for_a_node_that_is_being_removed() {
    let mut fixture = CertificateFixture::new();
    let old = fixture.cluster_ca();
    let running =
        |nodes: u32| observed_running(&cluster(|spec| spec["nodePools"][0]["replicas"] = json!(nodes)));
    fixture.set_security(json!({"clusterCa": {"generation": 1}}));

    // The first step makes the new CA sign, and the second retires the old one.
    for is_admitted_afterward in [true, false] {
        fixture.observed = running(3);
        fixture.reconcile();
        let before = fixture.cluster_ca();
        fixture.reconcile_after_reload();
        assert_eq!(fixture.cluster_ca(), before);
        assert!(fixture.reconcile().warnings.iter().any(|warning| warning.contains("being removed")));

        fixture.observed = running(2);
        fixture.reconcile_after_reload();
        assert_ne!(fixture.cluster_ca(), before);
        assert_eq!(fixture.admits(&old), is_admitted_afterward);
    }
}

#[test]
fn an_older_copy_of_the_secret_brings_back_neither_a_retired_nor_a_revoked_ca() {
    let mut fixture = CertificateFixture::new();
    let old = fixture.cluster_ca();
    fixture.rotate(&json!({"generation": 1}));
    let retiring = fixture.secret(CA).clone();
    fixture.reconcile_after_reload();
    let retired = fixture.secret(CA).clone();

    *fixture.secret(CA) = retiring;
    assert!(fixture.reconcile().notices[0].contains("older copy"));
    assert!(!fixture.admits(&old) && fixture.text(TRUST, names::CA_FILE).contains(&old.current.certificate));
    assert!(fixture.reconcile().notices.is_empty());

    fixture.set_security(json!({"clusterCa": {"generation": 1, "trustFormer": false}}));
    fixture.reconcile_after_reload();
    fixture.set_security(json!({"clusterCa": {"generation": 1}}));
    *fixture.secret(CA) = retired;
    assert!(fixture.reconcile().notices[0].contains("older copy"));
    assert!(!fixture.admits(&old) && !fixture.text(TRUST, names::CA_FILE).contains(&old.current.certificate));
    fixture.assert_settled();
}
