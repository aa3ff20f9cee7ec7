//! Tests of the preflight findings, and of access, settings and addresses after an adoption (in-place
//! migration) is committed.

use super::{AdoptionRun, Command, KINDS, adopted_from_strimzi, source};
use crate::simulation::{
    api::{Actor, CLUSTERS, Key, SECRETS, SERVICES, STATEFUL_SETS, USERS},
    manifests::{CLUSTER, NAMESPACE, key},
    on_large_stack,
    world::World,
};
use ottla_adoption::Platform;
use ottla_adoption::{AdoptionPlan, SourceKind, preflight::Findings};
use ottla_api::names;
use ottla_quorum::image::{ConfigResource, resource_type};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const MANAGED_BY: &str = "app.kubernetes.io/managed-by";

impl AdoptionRun {
    fn findings(&self) -> Findings {
        self.preflight().unwrap().1
    }

    fn object(&self, kind: &str, name: &str) -> Value {
        self.world.lock().kube.get(&key(kind, name)).map(|object| Value::clone(&object)).unwrap_or_default()
    }

    fn change(&self, kind: &str, name: &str, patch: &Value) {
        self.world.lock().kube.patch(&key(kind, name), Actor::User, patch).unwrap();
    }

    fn remove(&self, kind: &str, name: &str) {
        self.world.lock().kube.delete(&key(kind, name), Actor::User).unwrap();
    }

    fn adopt_and_commit(&self) {
        self.run_to_completion(Command::Adopt, usize::MAX);
        self.run_to_completion(Command::Commit, usize::MAX);
    }
}

#[track_caller]
fn assert_mentions(lines: &BTreeSet<String>, text: &str) {
    assert!(lines.iter().any(|line| line.contains(text)), "{text} is not in {lines:#?}");
}

fn access(world: &World) -> Vec<String> {
    let security = &world.kafka().unwrap().image.security;
    let passwords = security.scram.keys().map(|(_, user)| format!("password of {user}"));
    let acls = security.acls.values().map(|acl| format!("ACL of {}", acl.principal));
    passwords.chain(acls).collect::<BTreeSet<_>>().into_iter().collect()
}

fn delete_bob_and_the_acls_of_ada(world: &mut World) {
    let no_acls = json!({"spec": {"authorization": {"acls": []}}});
    world.kube.patch(&key(source::STRIMZI_USERS, "ada"), Actor::User, &no_acls).unwrap();
    world.kube.delete(&key(source::STRIMZI_USERS, "bob"), Actor::User).unwrap();
}

#[test]
fn commit_applies_revocations_made_during_the_migration() {
    on_large_stack(|| {
        let harness = adopted_from_strimzi(4, |world| {
            assert_eq!(access(world).len(), 4);
            delete_bob_and_the_acls_of_ada(world);
        });

        let world = harness.world.lock();
        assert_eq!(access(&world), ["password of ada"]);
        assert!(world.kube.get(&key(USERS, "ada")).unwrap().is_ready());
    });
}

#[test]
fn commit_that_crashes_after_every_write_revokes_nothing_extra() {
    on_large_stack(|| {
        let run = AdoptionRun::new(SourceKind::Strimzi, 5);
        run.run_to_completion(Command::Adopt, usize::MAX);
        run.remove(source::STRIMZI_USERS, "bob");
        run.run_to_completion(Command::Commit, 1);

        assert_eq!(access(&run.world.lock()), ["ACL of User:ada", "password of ada"]);
        assert!(!run.output.borrow().iter().any(|line| line.contains("User:ada")));
    });
}

#[test]
fn a_plan_without_a_list_of_users_is_committed_with_a_warning() {
    on_large_stack(|| {
        let run = AdoptionRun::new(SourceKind::Strimzi, 6);
        run.run_to_completion(Command::Adopt, usize::MAX);
        let mut plan = json!(AdoptionPlan::load_all(&run).unwrap().pop());
        for field in ["strimzi_users", "remote_helm_records"] {
            plan.as_object_mut().unwrap().remove(field).unwrap();
        }
        let data = json!({"plan-v1.json": crate::certificates::bytes(&plan.to_string())});
        run.change(SECRETS, &format!("{CLUSTER}.adoption"), &json!({"data": data}));

        delete_bob_and_the_acls_of_ada(&mut run.world.lock());
        run.run_to_completion(Command::Commit, usize::MAX);
        assert_eq!(access(&run.world.lock()), ["ACL of User:bob", "password of ada", "password of bob"]);
        assert_mentions(&run.output.borrow(), "warning: User:bob keeps");
    });
}

#[test]
fn preflight_reports_cipher_suites_preallocation_users_and_dropped_settings() {
    on_large_stack(|| {
        let run = AdoptionRun::new(SourceKind::Strimzi, 7);
        {
            let mut world = run.world.lock();
            let kafka = world.clusters.get_mut(source::CLUSTER_ID).unwrap();
            let suites = "TLS_AES_256_GCM_SHA384, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
            kafka.configure(&ConfigResource::broker(1), source::CIPHER_SUITES.0, Some(suites.into()));
            let topic = ConfigResource { resource_type: resource_type::TOPIC, name: "orders".into() };
            kafka.configure(&topic, "preallocate", Some("true".into()));
        }
        let nameless = json!({"resource": {"type": "topic"}, "operations": ["Read"]});
        run.change(source::STRIMZI_USERS, "ada", &json!({"spec": {"authorization": {"acls": [nameless]}}}));
        run.change(source::STRIMZI_USERS, "bob", &missing_password());

        let findings = run.findings();
        assert_mentions(&findings.blockers, "SHA384,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384");
        assert_mentions(&findings.blockers, "topic orders sets preallocate");
        assert_mentions(&findings.blockers, "KafkaUser/ada: spec.authorization.acls[0].resource.name");
        assert_mentions(&findings.blockers, "KafkaUser/bob: its password");
        for dropped in ["maintenanceTimeWindows", "clientsCa.validityDays", "clientsCa.renewalDays"] {
            assert_mentions(&findings.warnings, dropped);
        }
    });
}

#[test]
fn rsa_suites_are_accepted_if_tls_12_is_disabled() {
    on_large_stack(|| {
        let run = AdoptionRun::new(SourceKind::Strimzi, 7);
        for (name, value) in [
            ("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"),
            ("ssl.enabled.protocols", "TLSv1.3"),
        ] {
            let mut world = run.world.lock();
            let kafka = world.clusters.get_mut(source::CLUSTER_ID).unwrap();
            kafka.configure(&ConfigResource::broker(1), name, Some(value.into()));
        }

        assert_eq!(run.findings().blockers, BTreeSet::new());
    });
}

fn missing_password() -> Value {
    let password = json!({"valueFrom": {"secretKeyRef": {"name": "missing", "key": "password"}}});
    json!({"spec": {"authentication": {"password": password}}})
}

#[test]
fn a_user_that_breaks_after_preflight_stops_the_commit_while_a_rollback_is_possible() {
    on_large_stack(|| {
        let run = AdoptionRun::new(SourceKind::Strimzi, 8);
        run.run_to_completion(Command::Adopt, usize::MAX);
        run.change(source::STRIMZI_USERS, "bob", &missing_password());

        let error = run.attempt(Command::Commit, usize::MAX).unwrap_err().to_string();
        assert!(error.contains("KafkaUser/bob: its password"), "{error}");
        assert_eq!(run.object(CLUSTERS, CLUSTER)["spec"]["adoption"]["phase"], "migrating");
    });
}

#[test]
fn commit_accepts_and_removes_strimzi_dynamic_settings() {
    on_large_stack(|| {
        let run = AdoptionRun::new(SourceKind::Strimzi, 9);
        run.adopt_and_commit();

        let (name, value) = source::CIPHER_SUITES;
        assert_eq!(run.object(CLUSTERS, CLUSTER)["spec"]["config"][name], value.replace(' ', ""));
        let world = run.world.lock();
        assert!((0..3).all(|id| !world.kafka().unwrap().image.configs.broker(id).contains_key(name)));
    });
}

#[test]
fn commit_removes_helm_ownership_and_release_secrets_in_any_namespace() {
    // Gzip and Base64 of `{"namespace": NAMESPACE, "chart": {"metadata": {"name": "kafka"}}}`, and the same
    // for the namespace `other`.
    const RELEASES: [(&str, &str); 2] = [
        (
            "flux-system",
            "H4sIAAAAAAACA6tWykvMTS0uSExOVbJSKs7IL1DSUUrOSCwqUbKqVspNLUlM\
             SSxJBLFB6oBKshPTshOVamtrASZkVUI6AAAA",
        ),
        (
            "other",
            "H4sIAAAAAAACA6tWykvMTS0uSExOVbJSyi/JSC1S0lFKzkgsKlGyqlbKTS1J\
             TEksSQSxQQqBarIT07ITlWprawGadhxyOwAAAA==",
        ),
    ];
    on_large_stack(|| {
        let run = AdoptionRun::new(SourceKind::Bitnami, 10);
        let release_secrets = RELEASES.map(|(namespace, release)| {
            run.harness.borrow().create_namespace(namespace);
            let record = json!({
                "metadata": {"labels": {"owner": "helm", "name": "old", "version": "1"}},
                "data": {"release": crate::certificates::bytes(release)},
            });
            let key = Key::new(SECRETS, namespace, "sh.helm.release.v1.old.v1");
            run.world.lock().kube.create(&key, record, Actor::User).unwrap();
            key
        });
        let annotation = |kind: &str, name: &str| {
            run.object(kind, name)["metadata"]["annotations"]["meta.helm.sh/release-namespace"].clone()
        };
        assert_eq!(annotation(STATEFUL_SETS, "old-main"), NAMESPACE);
        run.adopt_and_commit();

        assert_eq!(release_secrets.map(|record| run.world.lock().kube.get(&record).is_some()), [false, true]);
        for (kind, name) in
            [(SERVICES, "old-bootstrap"), (SERVICES, "old-headless"), (SECRETS, "old-passwords")]
        {
            assert!(annotation(kind, name).is_null(), "Helm could take over {kind}/{name}");
        }
    });
}

#[test]
fn operator_repairs_adopted_objects_until_their_annotation_is_removed() {
    for kind in KINDS {
        on_large_stack(|| {
            let run = AdoptionRun::new(kind, 11);
            let old_spec = run.object(SERVICES, "old-main-0")["spec"].clone();
            run.change(SERVICES, "old-main-2", &json!({"metadata": {"labels": {MANAGED_BY: "team"}}}));
            run.adopt_and_commit();
            assert_eq!(run.object(SERVICES, "old-main-2")["metadata"]["labels"][MANAGED_BY], "team");

            let routes = || {
                ["old-bootstrap", "old-headless", "old-main-0"].map(|name| {
                    let service = run.object(SERVICES, name);
                    json!([
                        service["spec"]["selector"],
                        service["spec"]["ports"],
                        service["metadata"]["labels"]
                    ])
                })
            };
            let ca_cert = || run.object(SECRETS, "old-cluster-ca-cert")["data"]["ca.crt"].clone();
            let before = (routes(), ca_cert());

            // The invariants of an adoption need the bootstrap Service at all times.
            run.checks_invariants.set(false);
            run.remove(SERVICES, "old-bootstrap");
            run.remove(SERVICES, "old-headless");
            run.change(SERVICES, "old-main-0", &json!({"spec": old_spec}));
            run.change(
                SERVICES,
                "old-main-1",
                &json!({"metadata": {"annotations": {(names::ADOPTED_BY): null}}}),
            );
            if kind == SourceKind::Strimzi {
                run.remove(SECRETS, "old-cluster-ca-cert");
            }
            run.sleep(15);
            assert_eq!((routes(), ca_cert()), before);

            run.checks_invariants.set(true);
            run.remove(SERVICES, "old-main-1");
            run.sleep(330);
            assert!(run.object(SERVICES, "old-main-1").is_null());
        });
    }
}

#[test]
fn controller_super_user_is_not_set_on_brokers_and_is_removed_at_commit() {
    on_large_stack(|| {
        let run = AdoptionRun::with_layout(SourceKind::Bitnami, source::NodeLayout::Dedicated, 12);
        let super_users = |ids: [i32; 3]| {
            let world = run.world.lock();
            let nodes = &world.kafka().unwrap().nodes;
            ids.map(|id| nodes[&id].config.authorizer.as_ref().unwrap().super_users.join(";"))
        };
        assert_mentions(
            &run.findings().warnings,
            "User:quorum is a super user only on dedicated controllers",
        );

        run.run_to_completion(Command::Adopt, usize::MAX);
        assert_eq!(super_users([0, 1, 2]), ["User:n;User:quorum"; 3]);
        assert_eq!(super_users([3, 4, 5]), ["User:n"; 3]);

        run.run_to_completion(Command::Commit, usize::MAX);
        assert_eq!(super_users([0, 1, 2]), ["User:n"; 3]);
        assert_eq!(super_users([3, 4, 5]), ["User:n"; 3]);
    });
}
