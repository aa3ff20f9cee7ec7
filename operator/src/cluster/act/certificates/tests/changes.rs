//! Tests of requested CA rotations and user-provided Secrets.

use super::*;
use rcgen::{BasicConstraints, CertificateParams, IsCa};

pub(super) const IS_CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

/// A user-provided Secret named "mine", whose PEM has a BOM and CRLF line endings, as if saved on Windows.
pub(super) fn user_secret(is_ca: IsCa, host: &str, last_year: i32) -> Secret {
    let mut params = CertificateParams::new([host.to_owned()]).unwrap();
    let key = KeyPair::generate().unwrap();
    (params.is_ca, params.not_after) = (is_ca, rcgen::date_time_ymd(last_year, 1, 1));

    let saved = |pem: String| bytes(&format!("\u{feff}{}", pem.trim().replace('\n', "\r\n")));
    let data = json!({"tls.crt": saved(params.self_signed(&key).unwrap().pem()), "tls.key": saved(key.serialize_pem())});
    serde_json::from_value(json!({"metadata": {"name": "mine"}, "data": data})).unwrap()
}

impl CertificateFixture {
    pub(super) fn set_security(&mut self, security: Value) -> Renewal {
        self.cluster = cluster_with(2, |spec| spec["security"] = security);
        self.reconcile()
    }

    /// Reconciles after all nodes have loaded their Secrets, and checks that mutual trust is never broken.
    pub(super) fn reconcile_after_reload(&mut self) {
        let earlier = self.secrets.clone();
        self.nodes_up_to_date = true;
        self.reconcile();
        self.nodes_up_to_date = false;
        self.assert_mutual_trust(&earlier);
    }

    pub(super) fn is_trusted_by(&mut self, trusted: &str) -> bool {
        let at = UnixTime::since_unix_epoch(self.now.as_duration().unsigned_abs());
        let key_store = self.text(NODE, names::KEY_STORE_FILE);
        Identity::read(key_store.as_bytes(), key_store.as_bytes(), trusted.as_bytes())
            .unwrap()
            .check(CertificatePurpose::Server, at)
            .is_ok()
    }
}

#[test]
fn a_new_ca_signs_once_nodes_trust_it_and_existing_clients_keep_working() {
    let mut fixture = CertificateFixture::new();
    fixture.user_provided = vec![user_secret(IS_CA, "ca", 2040)];
    let first = fixture.text(TRUST, "ca.crt");
    for desired in [json!({"generation": 1}), json!({"secretName": "mine"}), json!({})] {
        let before = fixture.cluster_ca().current;
        assert_eq!(fixture.set_security(json!({"clusterCa": desired})).secret_errors, BTreeSet::new());
        assert!(
            fixture.reconcile_after(DAY).is_empty() && fixture.cluster_ca().current == before,
            "no node has reported"
        );

        fixture.reconcile_after_reload();
        let current = fixture.cluster_ca().current;
        assert!(
            current != before && fixture.is_trusted_by(&first) && fixture.is_trusted_by(&current.certificate)
        );
    }

    assert!(fixture.set_security(json!({"clusterCa": {"trustFormer": false}})).secrets.is_empty());
    fixture.reconcile_after_reload();
    assert_eq!(fixture.text(NODE, "ca.crt"), fixture.cluster_ca().current.certificate);
}

#[test]
fn rotation_waits_for_clients_if_the_ca_cannot_cross_sign() {
    let mut fixture = CertificateFixture::new();
    fixture.user_provided = vec![user_secret(IsCa::Ca(BasicConstraints::Constrained(0)), "ca", 2040)];
    fixture.set_security(json!({"clusterCa": {"secretName": "mine"}}));
    fixture.reconcile_after_reload();

    let status = fixture.set_security(json!({})).ca_statuses.remove(0);
    assert_eq!(status.next_signs_at.unwrap().0, add_seconds(fixture.now, LEAD_TIME));
    fixture.reconcile_after_reload();
    assert!(fixture.cluster_ca().next.is_some());

    fixture.set_security(json!({"clusterCa": {"leadSeconds": 0}}));
    fixture.reconcile_after_reload();
    assert!(fixture.cluster_ca().next.is_none() && fixture.cluster_ca().cross_chain.is_empty());
}

#[test]
fn a_secret_that_cannot_sign_changes_nothing() {
    let mut fixture = CertificateFixture::new();
    for (provided, why) in [
        (None, "does not exist"),
        (Some(user_secret(IsCa::NoCa, "ca", 2040)), "lacks CA:TRUE"),
        (Some(user_secret(IS_CA, "ca", 2020)), "expired or not yet valid"),
    ] {
        fixture.user_provided = Vec::from_iter(provided);
        let renewal = fixture.set_security(json!({"clusterCa": {"secretName": "mine"}}));
        let message = renewal.secret_errors.first().unwrap();
        assert!(
            message.starts_with("spec.security.clusterCa.secretName: Secret mine") && message.contains(why),
            "{message}"
        );
        assert!(renewal.secrets.is_empty());
    }

    fixture.user_provided = vec![user_secret(IS_CA, "ca", 2040)];
    let both = fixture
        .set_security(json!({"clusterCa": {"secretName": "mine"}, "clientsCa": {"secretName": "mine"}}));
    assert!(both.secret_errors.first().unwrap().contains("could impersonate a node"));
    assert!(!written_secrets(&both).contains(&CLIENTS_CA.to_owned()));
}

#[test]
fn a_wrong_certificate_never_replaces_a_good_one() {
    let mut fixture = CertificateFixture::new();
    fixture.cluster = cluster_with(2, |spec| {
        spec["listeners"][0]["tls"] = json!(true);
        spec["listeners"][0]["certificateSecret"] = json!("mine");
    });
    let good = || user_secret(IsCa::NoCa, "*.shop.svc", 2040);
    fixture.user_provided = vec![good()];
    assert_eq!(fixture.reconcile().secret_errors, BTreeSet::new());
    assert!(fixture.text(NODE, names::SECURITY_FILE).contains("internal.ssl.keystore.key=-----BEGIN"));
    assert_eq!(fixture.text(TRUST, "ca.crt").matches("BEGIN").count(), 2);

    let mut other_key = good();
    other_key.data.as_mut().unwrap().extend(good().data.unwrap().remove_entry("tls.key"));
    for (wrong, why) in [
        (other_key, "does not match the first certificate"),
        (user_secret(IsCa::NoCa, "*.shop.svc", 2020), "expired or not yet valid"),
        (user_secret(IsCa::NoCa, "*.svc", 2040), "is not valid for host demo-main-0.shop.svc"),
    ] {
        fixture.user_provided = vec![wrong];
        let renewal = fixture.reconcile();
        assert!(renewal.secrets.is_empty() && renewal.secret_errors.first().unwrap().contains(why), "{why}");
    }
}

#[test]
fn a_missing_user_provided_ca_is_not_replaced_by_a_generated_one() {
    for (field, secret) in [("clusterCa", CA), ("clientsCa", CLIENTS_CA)] {
        let mut fixture = CertificateFixture::new();
        fixture.cluster = cluster_with(2, |spec| spec["security"] = json!({field: {"secretName": "mine"}}));
        fixture.delete_secret(secret);

        let error = fixture.try_reconcile().map(|renewal| written_secrets(&renewal)).unwrap_err().to_string();
        let expected = format!("spec.security.{field}.secretName: Secret mine does not exist");
        assert!(error.starts_with(&expected), "{error}");

        fixture.user_provided = vec![user_secret(IS_CA, "ca", 2040)];
        fixture.reconcile();
        assert_eq!(fixture.text(secret, "origin"), "given");
    }
}

#[test]
fn an_expired_user_provided_ca_is_not_replaced_by_a_generated_one() {
    for (field, secret) in [("clusterCa", CA), ("clientsCa", CLIENTS_CA)] {
        let mut fixture = CertificateFixture::new();
        fixture.secrets.clear();
        fixture.user_provided = vec![user_secret(IS_CA, "ca", 2028)];
        fixture.set_security(json!({field: {"secretName": "mine"}}));
        let before = fixture.text(secret, "ca.crt");

        fixture.now = "2028-01-02T00:00:00Z".parse().unwrap();
        let result = fixture.try_reconcile();
        assert_eq!(fixture.text(secret, "ca.crt"), before, "{field}");
        if secret == CA {
            assert!(matches!(result, Err(IssueError::UnusableAuthority(_))));
        } else {
            let renewal = result.unwrap();
            assert!(renewal.secret_errors.first().unwrap().contains("expired or not yet valid"));
            assert!(
                written_secrets(&renewal).contains(&NODE.to_owned()),
                "node certificates are still renewed"
            );
        }

        fixture.user_provided = vec![user_secret(IS_CA, "ca", 2040)];
        fixture.reconcile();
        assert_ne!(fixture.text(secret, "ca.crt"), before, "{field}");
        assert_eq!(fixture.text(secret, "origin"), "given");
    }
}

/// A user-provided Secret with a certificate that `parent` has signed, and without a root.
fn signed_by(parent: &Secret, is_ca: IsCa, host: &str) -> Secret {
    let parent = crate::certificates::user_provided::read_ca(
        parent,
        BTreeSet::new(),
        Timestamp::UNIX_EPOCH + jiff::SignedDuration::from_hours(480_000),
    );

    let mut params = CertificateParams::new([host.to_owned()]).unwrap();
    let key = KeyPair::generate().unwrap();
    params.is_ca = is_ca;
    params.distinguished_name.push(rcgen::DnType::CommonName, host);
    let certificate = parent.unwrap().current.sign(&params, None, &key).unwrap();
    let data = json!({"tls.crt": bytes(&certificate), "tls.key": bytes(&key.serialize_pem())});
    serde_json::from_value(json!({"metadata": {"name": "mine"}, "data": data})).unwrap()
}

#[test]
fn clients_that_trust_only_the_root_trust_brokers_of_an_intermediate_ca() {
    let mut fixture = CertificateFixture::new();
    let root = user_secret(IS_CA, "root", 2040);
    let trusted: String =
        crate::certificates::split_bundle(text(&root, "tls.crt").unwrap()).map(|entry| entry.0).collect();
    fixture.secrets.clear();

    for name in ["first", "renewed"] {
        fixture.user_provided = vec![signed_by(&root, IS_CA, name)];
        assert_eq!(
            fixture.set_security(json!({"clusterCa": {"secretName": "mine"}})).secret_errors,
            BTreeSet::new()
        );
        fixture.reconcile_after_reload();
        assert!(fixture.is_trusted_by(&trusted), "{name}");
    }
}

#[test]
fn adds_a_missing_public_root_to_the_trust_bundle_or_warns() {
    let mut fixture = CertificateFixture::new();
    fixture.cluster = cluster_with(2, |spec| {
        spec["listeners"][0]["tls"] = json!(true);
        spec["listeners"][0]["certificateSecret"] = json!("mine");
    });
    fixture.user_provided = vec![signed_by(&user_secret(IS_CA, "private", 2040), IsCa::NoCa, "*.shop.svc")];
    assert!(fixture.reconcile().warnings.first().unwrap().contains("lacks the root CA"));

    // Only the issuer's name selects the root, so any key may sign.
    let roots =
        webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().map(|der| ottla_pki::pem::encode_certificate(der));
    let root = roots
        .into_iter()
        .find(|pem| CertificateInfo::read(pem).unwrap().subject.ends_with("ISRG Root X1"))
        .unwrap();
    let issuer = rcgen::Issuer::from_ca_cert_pem(&root, KeyPair::generate().unwrap()).unwrap();
    let intermediate =
        CertificateParams::default().signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap();
    let chain = format!("{}{}", text(&fixture.user_provided[0], "tls.crt").unwrap(), intermediate.pem());
    fixture.user_provided[0].data.as_mut().unwrap().insert("tls.crt".to_owned(), bytes(&chain));
    assert!(fixture.reconcile().warnings.is_empty() && fixture.text(TRUST, "ca.crt").contains(&root));
}

#[test]
fn trust_former_false_does_not_apply_to_a_later_automatic_renewal() {
    let mut fixture = CertificateFixture::new();
    let trusts_former = |fixture: &mut CertificateFixture, spec: &Value| {
        fixture.set_security(json!({"clientsCa": spec}));
        (0..3).for_each(|_| fixture.reconcile_after_reload());
        fixture.text(NODE, "clients-ca.crt").matches("BEGIN").count() > 1
    };

    let strict = json!({"secretName": "mine", "trustFormer": false});
    fixture.user_provided = vec![user_secret(IS_CA, "ca", 2040)];
    assert!(!trusts_former(&mut fixture, &strict));

    fixture.user_provided = vec![user_secret(IS_CA, "ca", 2041)];
    assert!(trusts_former(&mut fixture, &strict), "users still have certificates of the previous CA");
    assert!(fixture.reconcile().warnings.first().unwrap().contains("has already taken effect"));

    assert!(trusts_former(&mut fixture, &json!({"secretName": "mine"})));
    assert!(!trusts_former(&mut fixture, &strict), "it was set again");
    assert!(
        !trusts_former(&mut fixture, &json!({"generation": 1, "trustFormer": false})),
        "a requested rotation"
    );
}

#[test]
fn restoring_an_old_ca_secret_is_reported_and_keeps_the_current_ca_trusted() {
    let mut fixture = CertificateFixture::new();
    let first = fixture.secret(CLIENTS_CA).clone();
    let first_ca = fixture.text(CLIENTS_CA, "ca.crt");

    fixture.reconcile_after(DAY);
    fixture.set_security(json!({"clientsCa": {"generation": 1}}));
    fixture.reconcile_after_reload();
    let second = fixture.secret(CLIENTS_CA).clone();
    let second_ca = fixture.text(CLIENTS_CA, "ca.crt");

    fixture.set_security(json!({"clientsCa": {"generation": 1, "trustFormer": false}}));
    fixture.reconcile_after_reload();
    assert!(fixture.set_security(json!({"clientsCa": {"generation": 1}})).notices.is_empty());

    for (copy, is_first_trusted) in [(second, false), (first, true)] {
        *fixture.secret(CLIENTS_CA) = copy;
        assert!(fixture.reconcile().notices[0].contains("older copy"));
        let trusted = fixture.text(NODE, "clients-ca.crt");
        assert!(trusted.contains(&second_ca) && trusted.contains(&first_ca) == is_first_trusted);
        assert!(fixture.reconcile().notices.is_empty());
    }
}

#[test]
fn the_tools_in_a_pod_find_every_file_that_their_properties_name() {
    let mut fixture = CertificateFixture::new();
    let properties = fixture.text(NODE, names::CLIENT_FILE);
    let files: Vec<_> = properties.lines().filter_map(|line| line.split_once("=/etc/ottla-admin/")).collect();
    assert_eq!(files.len(), 2);
    assert!(files.iter().all(|(_, file)| fixture.text(NODE, file).contains("BEGIN CERTIFICATE")));
}

#[test]
fn the_certificate_and_the_trusted_cas_of_a_listener_have_expiry_metrics() {
    let oauth =
        json!({"issuer": "https://localhost", "audience": "kafka", "jwksUrl": "https://localhost/keys"});
    // Both expire before the clients CA, which shares the bundle of an mTLS listener and must not count.
    let cas = [2027, 2028].map(|year| text(&user_secret(IS_CA, "ca", year), "tls.crt").unwrap().to_owned());
    let bundle = cas.concat();
    let trusted = json!({"metadata": {"name": "trusted"}, "data": {"ca.crt": bytes(&bundle)}});
    let trusted: Secret = serde_json::from_value(trusted).unwrap();
    let start_of = |year| Some(rcgen::date_time_ymd(year, 1, 1).unix_timestamp());

    for authentication in [json!({"type": "tls"}), json!({"type": "oauth", "oauth": oauth})] {
        let mut fixture = CertificateFixture::new();
        fixture.cluster = cluster_with(2, |spec| {
            let listener = &mut spec["listeners"][0];
            listener["tls"] = json!(true);
            listener["certificateSecret"] = json!("mine");
            listener["authentication"] = authentication.clone();
            listener["authentication"]["trustSecret"] = json!("trusted");
        });
        fixture.user_provided = vec![user_secret(IsCa::NoCa, "*.shop.svc", 2040), trusted.clone()];
        assert_eq!(fixture.reconcile().secret_errors, BTreeSet::new());

        let all = expiry::of("demo", &fixture.secrets);
        let expiries =
            ["listener", "trusted-ca"].map(|kind| all.get(&(kind, "internal".to_owned())).copied());
        assert_eq!(expiries, [start_of(2040), start_of(2028)], "{authentication}");
    }
}
