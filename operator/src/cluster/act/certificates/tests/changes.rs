//! Tests of requested CA rotations and user-provided Secrets.

use super::*;
use rcgen::{BasicConstraints, CertificateParams, IsCa};

const AUTHORITY: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

/// A user-provided Secret named `mine`, whose PEM has a BOM and CRLF line endings, as if saved on Windows.
fn mine(is_ca: IsCa, host: &str, last_year: i32) -> Secret {
    let mut params = CertificateParams::new([host.to_owned()]).unwrap();
    let key = KeyPair::generate().unwrap();
    (params.is_ca, params.not_after) = (is_ca, rcgen::date_time_ymd(last_year, 1, 1));

    let saved = |pem: String| bytes(&format!("\u{feff}{}", pem.trim().replace('\n', "\r\n")));
    let data = json!({"tls.crt": saved(params.self_signed(&key).unwrap().pem()), "tls.key": saved(key.serialize_pem())});
    serde_json::from_value(json!({"metadata": {"name": "mine"}, "data": data})).unwrap()
}

impl World {
    fn ask(&mut self, security: Value) -> Renewal {
        self.cluster = cluster_with(2, |spec| spec["security"] = security);
        self.pass()
    }

    /// Reconciles after all nodes have loaded their Secrets, and checks that mutual trust is never broken.
    fn follow(&mut self) {
        let earlier = self.secrets.clone();
        self.nodes_follow = true;
        self.pass();
        self.nodes_follow = false;
        self.all_trust_all(&earlier);
    }

    fn is_believed_by(&mut self, trusted: &str) -> bool {
        let at = UnixTime::since_unix_epoch(self.now.as_duration().unsigned_abs());
        let key_store = self.text(NODE, names::KEY_STORE_FILE);
        Identity::read(key_store.as_bytes(), key_store.as_bytes(), trusted.as_bytes())
            .unwrap()
            .check(Purpose::Server, at)
            .is_ok()
    }
}

#[test]
fn a_new_ca_signs_once_nodes_trust_it_and_existing_clients_keep_working() {
    let mut world = World::new();
    world.given = vec![mine(AUTHORITY, "ca", 2040)];
    let first = world.text(TRUST, "ca.crt");
    for desired in [json!({"generation": 1}), json!({"secretName": "mine"}), json!({})] {
        let before = world.authority().current;
        assert_eq!(world.ask(json!({"clusterCa": desired})).unusable, BTreeSet::new());
        assert!(world.after(DAY).is_empty() && world.authority().current == before, "no node has reported");

        world.follow();
        let current = world.authority().current;
        assert!(
            current != before && world.is_believed_by(&first) && world.is_believed_by(&current.certificate)
        );
    }

    assert!(world.ask(json!({"clusterCa": {"trustFormer": false}})).secrets.is_empty());
    world.follow();
    assert_eq!(world.text(NODE, "ca.crt"), world.authority().current.certificate);
}

#[test]
fn rotation_waits_for_clients_if_the_ca_cannot_cross_sign() {
    let mut world = World::new();
    world.given = vec![mine(IsCa::Ca(BasicConstraints::Constrained(0)), "ca", 2040)];
    world.ask(json!({"clusterCa": {"secretName": "mine"}}));
    world.follow();

    let status = world.ask(json!({})).authorities.remove(0);
    assert_eq!(status.next_signs_at.unwrap().0, later(world.now, LEAD));
    world.follow();
    assert!(world.authority().next.is_some());

    world.ask(json!({"clusterCa": {"leadSeconds": 0}}));
    world.follow();
    assert!(world.authority().next.is_none() && world.authority().cross.is_empty());
}

#[test]
fn a_secret_that_cannot_sign_changes_nothing() {
    let mut world = World::new();
    for (provided, why) in [
        (None, "does not exist"),
        (Some(mine(IsCa::NoCa, "ca", 2040)), "lacks CA:TRUE"),
        (Some(mine(AUTHORITY, "ca", 2020)), "expired or not yet valid"),
    ] {
        world.given = Vec::from_iter(provided);
        let renewal = world.ask(json!({"clusterCa": {"secretName": "mine"}}));
        let message = renewal.unusable.first().unwrap();
        assert!(
            message.starts_with("spec.security.clusterCa.secretName: Secret mine") && message.contains(why),
            "{message}"
        );
        assert!(renewal.secrets.is_empty());
    }

    world.given = vec![mine(AUTHORITY, "ca", 2040)];
    let both = world.ask(json!({"clusterCa": {"secretName": "mine"}, "clientsCa": {"secretName": "mine"}}));
    assert!(both.unusable.first().unwrap().contains("could impersonate a node"));
    assert!(!written(&both).contains(&CLIENTS_CA.to_owned()));
}

#[test]
fn a_wrong_certificate_never_replaces_a_good_one() {
    let mut world = World::new();
    world.cluster = cluster_with(2, |spec| {
        spec["listeners"][0]["tls"] = json!(true);
        spec["listeners"][0]["certificateSecret"] = json!("mine");
    });
    let good = || mine(IsCa::NoCa, "*.shop.svc", 2040);
    world.given = vec![good()];
    assert_eq!(world.pass().unusable, BTreeSet::new());
    assert!(world.text(NODE, names::SECURITY_FILE).contains("internal.ssl.keystore.key=-----BEGIN"));
    assert_eq!(world.text(TRUST, "ca.crt").matches("BEGIN").count(), 2);

    let mut other_key = good();
    other_key.data.as_mut().unwrap().extend(good().data.unwrap().remove_entry("tls.key"));
    for (wrong, why) in [
        (other_key, "does not match the first certificate"),
        (mine(IsCa::NoCa, "*.shop.svc", 2020), "expired or not yet valid"),
        (mine(IsCa::NoCa, "*.svc", 2040), "is not valid for host demo-main-0.shop.svc"),
    ] {
        world.given = vec![wrong];
        let renewal = world.pass();
        assert!(renewal.secrets.is_empty() && renewal.unusable.first().unwrap().contains(why), "{why}");
    }
}

#[test]
fn a_missing_user_provided_ca_is_not_replaced_by_a_generated_one() {
    for (field, secret) in [("clusterCa", CA), ("clientsCa", CLIENTS_CA)] {
        let mut world = World::new();
        world.cluster = cluster_with(2, |spec| spec["security"] = json!({field: {"secretName": "mine"}}));
        world.forget(secret);

        let error = world.try_pass().map(|renewal| written(&renewal)).unwrap_err().to_string();
        let expected = format!("spec.security.{field}.secretName: Secret mine does not exist");
        assert!(error.starts_with(&expected), "{error}");

        world.given = vec![mine(AUTHORITY, "ca", 2040)];
        world.pass();
        assert_eq!(world.text(secret, "origin"), "given");
    }
}

#[test]
fn an_expired_user_provided_ca_is_not_replaced_by_a_generated_one() {
    for (field, secret) in [("clusterCa", CA), ("clientsCa", CLIENTS_CA)] {
        let mut world = World::new();
        world.secrets.clear();
        world.given = vec![mine(AUTHORITY, "ca", 2028)];
        world.ask(json!({field: {"secretName": "mine"}}));
        let before = world.text(secret, "ca.crt");

        world.now = "2028-01-02T00:00:00Z".parse().unwrap();
        let result = world.try_pass();
        assert_eq!(world.text(secret, "ca.crt"), before, "{field}");
        if secret == CA {
            assert!(matches!(result, Err(IssueError::UnusableAuthority(_))));
        } else {
            let renewal = result.unwrap();
            assert!(renewal.unusable.first().unwrap().contains("expired or not yet valid"));
            assert!(written(&renewal).contains(&NODE.to_owned()), "node certificates are still renewed");
        }

        world.given = vec![mine(AUTHORITY, "ca", 2040)];
        world.pass();
        assert_ne!(world.text(secret, "ca.crt"), before, "{field}");
        assert_eq!(world.text(secret, "origin"), "given");
    }
}

/// The Secret `mine` with a certificate that `parent` has signed, and without a root.
fn signed_by(parent: &Secret, is_ca: IsCa, host: &str) -> Secret {
    let parent = crate::certificates::user_provided::authority(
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
    let mut world = World::new();
    let root = mine(AUTHORITY, "root", 2040);
    let trusted: String = crate::certificates::each(text(&root, "tls.crt").unwrap()).map(|it| it.0).collect();
    world.secrets.clear();

    for name in ["first", "renewed"] {
        world.given = vec![signed_by(&root, AUTHORITY, name)];
        assert_eq!(world.ask(json!({"clusterCa": {"secretName": "mine"}})).unusable, BTreeSet::new());
        world.follow();
        assert!(world.is_believed_by(&trusted), "{name}");
    }
}

#[test]
fn the_bundle_has_the_public_root_of_a_chain_without_one_or_there_is_a_warning() {
    let mut world = World::new();
    world.cluster = cluster_with(2, |spec| {
        spec["listeners"][0]["tls"] = json!(true);
        spec["listeners"][0]["certificateSecret"] = json!("mine");
    });
    world.given = vec![signed_by(&mine(AUTHORITY, "private", 2040), IsCa::NoCa, "*.shop.svc")];
    assert!(world.pass().warnings.first().unwrap().contains("lacks the root CA"));

    // Only the issuer's name selects the root, so any key may sign.
    let roots = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().map(|der| crate::certificates::pem(der));
    let root =
        roots.into_iter().find(|pem| Facts::read(pem).unwrap().subject.ends_with("ISRG Root X1")).unwrap();
    let issuer = rcgen::Issuer::from_ca_cert_pem(&root, KeyPair::generate().unwrap()).unwrap();
    let intermediate =
        CertificateParams::default().signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap();
    let chain = format!("{}{}", text(&world.given[0], "tls.crt").unwrap(), intermediate.pem());
    world.given[0].data.as_mut().unwrap().insert("tls.crt".to_owned(), bytes(&chain));
    assert!(world.pass().warnings.is_empty() && world.text(TRUST, "ca.crt").contains(&root));
}

#[test]
fn trust_former_false_does_not_apply_to_a_later_automatic_renewal() {
    let mut world = World::new();
    let trusts_former = |world: &mut World, spec: &Value| {
        world.ask(json!({"clientsCa": spec}));
        (0..3).for_each(|_| world.follow());
        world.text(NODE, "clients-ca.crt").matches("BEGIN").count() > 1
    };

    let strict = json!({"secretName": "mine", "trustFormer": false});
    world.given = vec![mine(AUTHORITY, "ca", 2040)];
    assert!(!trusts_former(&mut world, &strict));

    world.given = vec![mine(AUTHORITY, "ca", 2041)];
    assert!(trusts_former(&mut world, &strict), "users still have certificates of the previous CA");
    assert!(world.pass().warnings.first().unwrap().contains("has already taken effect"));

    assert!(trusts_former(&mut world, &json!({"secretName": "mine"})));
    assert!(!trusts_former(&mut world, &strict), "it was set again");
    assert!(
        !trusts_former(&mut world, &json!({"generation": 1, "trustFormer": false})),
        "a requested rotation"
    );
}

#[test]
fn an_older_copy_of_a_ca_secret_is_reported_and_neither_locks_out_nor_readmits_clients() {
    let mut world = World::new();
    let first = world.secret(CLIENTS_CA).clone();
    let first_ca = world.text(CLIENTS_CA, "ca.crt");

    world.after(DAY);
    world.ask(json!({"clientsCa": {"generation": 1}}));
    world.follow();
    let second = world.secret(CLIENTS_CA).clone();
    let second_ca = world.text(CLIENTS_CA, "ca.crt");

    world.ask(json!({"clientsCa": {"generation": 1, "trustFormer": false}}));
    world.follow();
    assert!(world.ask(json!({"clientsCa": {"generation": 1}})).news.is_empty());

    for (copy, is_first_trusted) in [(second, false), (first, true)] {
        *world.secret(CLIENTS_CA) = copy;
        assert!(world.pass().news[0].contains("older copy"));
        let trusted = world.text(NODE, "clients-ca.crt");
        assert!(trusted.contains(&second_ca) && trusted.contains(&first_ca) == is_first_trusted);
        assert!(world.pass().news.is_empty());
    }
}

#[test]
fn the_tools_in_a_pod_find_every_file_that_their_properties_name() {
    let mut world = World::new();
    let properties = world.text(NODE, names::CLIENT_FILE);
    let files: Vec<_> = properties.lines().filter_map(|line| line.split_once("=/etc/ottla-admin/")).collect();
    assert_eq!(files.len(), 2);
    assert!(files.iter().all(|(_, file)| world.text(NODE, file).contains("BEGIN CERTIFICATE")));
}

#[test]
fn the_certificate_and_the_trusted_cas_of_a_listener_have_expiry_metrics() {
    let oauth =
        json!({"issuer": "https://localhost", "audience": "kafka", "jwksUrl": "https://localhost/keys"});
    // Both expire before the clients CA, which shares the bundle of an mTLS listener and must not count.
    let cas = [2027, 2028].map(|year| text(&mine(AUTHORITY, "ca", year), "tls.crt").unwrap().to_owned());
    let bundle = cas.concat();
    let trusted = json!({"metadata": {"name": "trusted"}, "data": {"ca.crt": bytes(&bundle)}});
    let trusted: Secret = serde_json::from_value(trusted).unwrap();
    let start_of = |year| Some(rcgen::date_time_ymd(year, 1, 1).unix_timestamp());

    for authentication in [json!({"type": "tls"}), json!({"type": "oauth", "oauth": oauth})] {
        let mut world = World::new();
        world.cluster = cluster_with(2, |spec| {
            let listener = &mut spec["listeners"][0];
            listener["tls"] = json!(true);
            listener["certificateSecret"] = json!("mine");
            listener["authentication"] = authentication.clone();
            listener["authentication"]["trustSecret"] = json!("trusted");
        });
        world.given = vec![mine(IsCa::NoCa, "*.shop.svc", 2040), trusted.clone()];
        assert_eq!(world.pass().unusable, BTreeSet::new());

        let all = expiry::of("demo", &world.secrets);
        let found = ["listener", "trusted-ca"].map(|kind| all.get(&(kind, "internal".to_owned())).copied());
        assert_eq!(found, [start_of(2040), start_of(2028)], "{authentication}");
    }
}
