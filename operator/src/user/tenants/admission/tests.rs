//! Tests the admission of tenant users: their names, ACLs, quotas and limits.

use super::*;
use crate::{
    fixtures::{TestRng, cluster, secured_cluster, tenant, tenant_resource},
    ownership::OwnedKind,
    user::tenants::record::RecordedUser,
};
use ottla_client::admin::Revocation;
use ottla_quorum::MetadataImage;
use ottla_wire::{
    Uuid,
    records::metadata::{AccessControlEntryRecord, ClientQuotaRecord, client_quota_record::EntityData},
};
use serde_json::{Value, json};

fn user(namespace: &str, name: &str, age: i64, spec: &Value) -> KafkaUser {
    serde_json::from_value(tenant_resource("KafkaUser", namespace, name, age, spec)).unwrap()
}

fn rule(type_: &str, pattern: &str, name: &str, operation: &str) -> Value {
    json!({"resource": {"type": type_, "patternType": pattern, "name": name}, "operations": [operation]})
}

fn with_acls(namespace: &str, name: &str, rules: &[Value]) -> KafkaUser {
    user(namespace, name, 0, &json!({"authorization": {"type": "simple", "acls": rules}}))
}

fn shared_with_red() -> TenantsByTopic {
    [("blue.x".to_owned(), ["red".to_owned()].into())].into()
}

/// A simulated cluster that applies each admission decision to its metadata.
#[derive(Default)]
struct Fixture {
    tenants: Vec<KafkaTenant>,
    readers: Option<Readers>,
    record: TenantUserRecord,
    image: MetadataImage,
    revocation_list: RevocationList,
    is_suspended: bool,
}

impl Fixture {
    fn new(spec: &Value) -> Self {
        let tenants = vec![tenant("red", 1, spec), tenant("blue", 0, &json!({}))];
        Self { tenants, readers: Some(Readers::default()), ..Self::default() }
    }

    fn apply(&mut self, users: &[KafkaUser]) -> Vec<AdmissionDecision> {
        let cluster = if self.is_suspended { cluster(|_| {}) } else { secured_cluster() };
        let admission = UserAdmission {
            grants: &Grants::new(&cluster, self.tenants.clone(), &MetadataImage::default()),
            reserved_names: ["red.monitor".to_owned()].into(),
            record: &self.record,
            cluster_uid: "restored",
            existing_users: &ExistingUsers::new(&self.image),
            readers: self.readers.as_ref(),
            revocation_list: &self.revocation_list,
        };
        let mut owners = OwnerRecords::read(OwnedKind::User, &self.image);
        let mut decisions = admission.evaluate(&Vec::from_iter(users), &mut owners).0;
        let decisions: Vec<_> =
            users.iter().map(|user| decisions.remove(&user.qualified_name()).unwrap()).collect();

        (self.record, self.image) = Default::default();
        for (user, decision) in users.iter().zip(&decisions) {
            match decision {
                AdmissionDecision::Admitted => self.create_user(user, UserSettings::of(user)),
                AdmissionDecision::Restricted(Restriction { acls, quotas, .. }) => {
                    self.create_user(
                        user,
                        UserSettings {
                            acls: acls.clone(),
                            quotas: quotas.clone(),
                            ..UserSettings::default()
                        },
                    );
                }
                AdmissionDecision::Rejected(_)
                | AdmissionDecision::AmbiguousOwner(_)
                | AdmissionDecision::Pending => {}
            }
        }
        decisions
    }

    fn create_user(&mut self, user: &KafkaUser, settings: UserSettings) {
        self.record.0.insert(
            user.username(),
            RecordedUser { resource: user.qualified_name(), ..RecordedUser::default() },
        );

        for acl in settings.acls {
            let id = u128::try_from(self.image.security.acls.values().count() + 1).unwrap();
            let record = AccessControlEntryRecord {
                id: Uuid::from_bytes(id.to_be_bytes()),
                resource_type: acl.resource_type,
                resource_name: acl.name.into(),
                pattern_type: acl.pattern_type,
                principal: plan::principal(&user.username()).into(),
                host: acl.host.into(),
                operation: acl.operation,
                permission_type: acl.permission,
                ..Default::default()
            };
            self.image.apply(&record.into()).unwrap();
        }

        for (key, value) in settings.quotas {
            let name = Some(user.username().into());
            let entity =
                vec![EntityData { entity_type: "user".into(), entity_name: name, ..Default::default() }];
            self.image
                .apply(&ClientQuotaRecord { entity, key: key.into(), value, ..Default::default() }.into())
                .unwrap();
        }
    }

    /// Each decision as its reason, with `+` if the user keeps access.
    fn reasons(&mut self, users: &[KafkaUser]) -> Vec<String> {
        let reason = |decision| match decision {
            AdmissionDecision::Admitted => "+".to_owned(),
            AdmissionDecision::Restricted(restriction) => format!("+{}", restriction.outcome.reason),
            AdmissionDecision::Rejected(outcome) | AdmissionDecision::AmbiguousOwner(outcome) => {
                outcome.reason.to_string()
            }
            AdmissionDecision::Pending => "pending".to_owned(),
        };
        self.apply(users).into_iter().map(reason).collect()
    }

    fn acls(&self, name: &str) -> Vec<String> {
        ExistingUsers::new(&self.image).settings_of(name).to_managed().acls
    }
}

#[test]
fn a_rejection_names_its_cause() {
    let tls = json!({"authentication": {"type": "tls"}});
    for (user, cause) in [
        (user("green", "red.app", 0, &tls), "grants namespace green"),
        (user("red", "blue.app", 0, &tls), "does not start with red."),
        (user("red", "red.root", 0, &tls), "super user"),
        (user("red", "red.monitor", 0, &tls), "KafkaUser in the cluster's namespace"),
        (
            with_acls("red", "red.app", &[rule("topic", "literal", "*", "Read")]),
            "only names that start with red.",
        ),
        (
            with_acls("red", "red.app", &[rule("topic", "literal", "blue.x", "Read")]),
            "add red to spec.readers",
        ),
        (with_acls("red", "red.app", &[rule("group", "prefix", "red.", "All")]), "group configs"),
        (
            with_acls("red", "red.app", &[rule("cluster", "literal", "kafka-cluster", "Create")]),
            "IdempotentWrite",
        ),
    ] {
        let decision = Fixture::new(&json!({})).apply(&[user]).remove(0);
        assert!(
            matches!(&decision, AdmissionDecision::Rejected(outcome) if outcome.message.contains(cause)),
            "{decision:?}"
        );
    }
}

#[test]
fn forbidden_edit_is_ignored_and_removal_from_readers_deletes_only_that_acl() {
    let mut fixture = Fixture::new(&json!({}));
    fixture.readers = Some(Readers { granted: shared_with_red(), ..Readers::default() });
    let rules = [rule("topic", "prefix", "red.", "Write"), rule("topic", "literal", "blue.x", "Read")];
    assert_eq!(fixture.reasons(&[with_acls("red", "red.app", &rules)]), ["+"]);

    let before = fixture.acls("red.app");
    let with_wildcard = [&rules[..], &[rule("topic", "literal", "*", "All")]].concat();
    assert_eq!(fixture.reasons(&[with_acls("red", "red.app", &with_wildcard)]), ["+NotPermitted"]);
    assert_eq!(fixture.acls("red.app"), before);

    fixture.readers = Some(Readers::default());
    assert_eq!(fixture.reasons(&[with_acls("red", "red.app", &rules)]), ["+NotPermitted"]);
    assert_eq!(fixture.acls("red.app"), ["allow Write topic prefix * red."]);

    fixture.readers = None;
    assert_eq!(fixture.reasons(&[with_acls("red", "red.app", &rules)]), ["pending"]);
}

fn denied(name: &str) -> Value {
    let mut rule = rule("topic", "literal", name, "Read");
    rule["type"] = json!("deny");
    rule
}

#[test]
fn a_user_that_breaks_a_rule_can_only_lose_access() {
    let allowed = |name| rule("topic", "literal", name, "Read");
    let quota_limit = json!({"quotas": {"producerByteRate": 100}});
    for (tenant_spec, forbidden, reason) in [
        (json!({}), vec![allowed("*"), denied("blue.x")], "+NotPermitted"),
        (quota_limit, Vec::new(), "+LimitExceeded"),
    ] {
        let mut fixture = Fixture::new(&json!({}));
        let rules = [allowed("red.kept"), allowed("red.removed"), denied("red.old")];
        assert_eq!(fixture.reasons(&[with_acls("red", "red.app", &rules)]), ["+"]);

        fixture.tenants[0] = tenant("red", 1, &tenant_spec);
        let rules = [vec![allowed("red.kept"), allowed("red.added"), denied("red.new")], forbidden].concat();
        assert_eq!(fixture.reasons(&[with_acls("red", "red.app", &rules)]), [reason]);
        assert_eq!(
            fixture.acls("red.app"),
            [
                "deny Read topic literal * red.new",
                "deny Read topic literal * red.old",
                "allow Read topic literal * red.kept",
            ]
        );
    }
}

#[test]
fn no_acl_changes_while_the_cluster_does_not_enforce_acls() {
    let mut fixture = Fixture::new(&json!({}));
    fixture.apply(&[with_acls("red", "red.app", &[rule("topic", "literal", "red.a", "Read")])]);

    fixture.is_suspended = true;
    let edited = with_acls("red", "red.app", &[denied("red.b")]);
    assert_eq!(fixture.reasons(&[edited]), ["+AuthorizationNotEnforced"]);
    assert_eq!(fixture.acls("red.app"), ["allow Read topic literal * red.a"]);
}

#[test]
fn reader_of_an_unmanaged_topic_keeps_its_acls_but_gets_no_new_ones() {
    let users = ["red.old", "red.new"]
        .map(|name| with_acls("red", name, &[rule("topic", "literal", "blue.x", "Read")]));
    let mut fixture = Fixture::new(&json!({}));
    fixture.readers = Some(Readers { granted: shared_with_red(), ..Readers::default() });
    assert_eq!(fixture.reasons(&users[..1]), ["+"]);

    fixture.readers = Some(Readers { frozen: shared_with_red(), ..Readers::default() });
    assert_eq!(fixture.reasons(&users), ["+", "NotPermitted"]);
}

#[test]
fn limits_block_only_new_users_and_higher_quotas() {
    let limits = |users, sum| json!({"limits": {"users": users}, "quotas": {"producerByteRate": sum}});
    let with_quota = |name, age, rate| user("red", name, age, &json!({"quotas": {"producerByteRate": rate}}));
    let mut fixture = Fixture::new(&limits(2, 100));
    let users = [
        with_quota("red.a", 3, 60),
        with_quota("red.b", 2, 50),
        with_quota("red.c", 1, 40),
        with_quota("red.d", 0, 1),
    ];

    assert_eq!(fixture.reasons(&users), ["+", "LimitExceeded", "+", "LimitExceeded"]);

    fixture.tenants[0] = tenant("red", 1, &limits(1, 10));
    assert_eq!(fixture.reasons(&users), ["+", "LimitExceeded", "+", "LimitExceeded"]);
    assert_eq!(
        fixture.reasons(&[with_quota("red.a", 3, 61), with_quota("red.c", 1, 30)]),
        ["+LimitExceeded", "+"]
    );
    assert_eq!(
        fixture.reasons(&[user("red", "red.a", 3, &json!({}))]),
        ["+LimitExceeded"],
        "it needs a quota"
    );
}

#[test]
fn a_user_name_stays_with_the_resource_that_has_it() {
    let mut fixture = Fixture::new(&json!({}));
    let named = |name, age| user("red", name, age, &json!({"userName": "red.app"}));
    assert_eq!(fixture.reasons(&[named("young", 0)]), ["+"]);
    assert_eq!(fixture.reasons(&[named("old", 9), named("young", 0)]), ["Conflict", "+"]);
}

#[test]
fn a_tenant_that_keeps_replacing_its_certificate_users_cannot_fill_the_revocation_list() {
    let mut fixture = Fixture::new(&json!({}));
    let tls_user = |team: &str, index: usize| {
        user(team, &format!("{team}.{index:056}"), 0, &json!({"authentication": {"type": "tls"}}))
    };
    for round in 0..6 {
        let users: Vec<_> = (0..1_000).map(|index| tls_user("red", round * 1_000 + index)).collect();
        fixture.apply(&users);
        let deleted = std::mem::take(&mut fixture.record.0).into_keys();
        fixture.revocation_list.subjects.extend(deleted.map(|subject| (subject, Revocation::default())));
    }
    assert!((2_000..2_200).contains(&fixture.revocation_list.subjects.len()));

    let with_password = user("red", "red.app", 0, &json!({"authentication": {"type": "scram-sha-512"}}));
    let users = [tls_user("red", 9_999), tls_user("red", 0), with_password, tls_user("blue", 0)];
    assert_eq!(fixture.reasons(&users), ["LimitExceeded", "+", "+", "+"]);
}

const PREFIXES: [&str; 6] = ["a.", "a_", "a.b.", "a-", "b.", "kafka-"];
const NAMES: [&str; 12] =
    ["*", "a", "a.", "a.x", "a_x", "a.b.", "a.b.x", "a-x", "b.", "b.x", "k", "kafka-cluster"];
const TYPES: [&str; 4] = ["topic", "group", "transactionalId", "cluster"];
const OPERATIONS: [&str; 11] = [
    "All",
    "Read",
    "Write",
    "Create",
    "Delete",
    "Alter",
    "Describe",
    "ClusterAction",
    "DescribeConfigs",
    "AlterConfigs",
    "IdempotentWrite",
];

fn random_user(rng: &mut TestRng, tenant: &KafkaTenant) -> KafkaUser {
    let random_rule = |rng: &mut TestRng| {
        let type_ = TYPES[rng.below(8).saturating_sub(4)];
        let pattern = ["literal", "prefix"][rng.below(2)];
        let operation = if rng.one_in(2) { "Read" } else { OPERATIONS[rng.below(11)] };
        rule(
            type_,
            pattern,
            if type_ == "cluster" { "kafka-cluster" } else { NAMES[rng.below(12)] },
            operation,
        )
    };

    let rules: Vec<_> = (0..=rng.below(2)).map(|_| random_rule(rng)).collect();
    let mut user = with_acls(&tenant.name_any(), "app", &rules);
    user.spec.user_name = Some(format!("{}app", tenant.spec.prefix));
    user
}

/// Matches an ACL's resource pattern as Kafka's authorizer does, independently of the code under test.
fn matches_resource(acl: &AccessControlEntryRecord, name: &str) -> bool {
    match acl.pattern_type {
        4 => name.starts_with(&*acl.resource_name),
        _ => [name, "*"].contains(&&*acl.resource_name),
    }
}

#[test]
fn no_sequence_of_edits_allows_access_outside_the_prefix_except_to_shared_topics() {
    let mut own_prefix_matches = 0;
    let mut shared_matches = 0;
    for seed in 0..3_000 {
        let rng = &mut TestRng::new(seed);
        let random_tenant = |(name, age)| tenant(name, age, &json!({"prefix": PREFIXES[rng.below(6)]}));
        let mut fixture =
            Fixture { tenants: [("red", 1), ("blue", 0)].map(random_tenant).into(), ..Fixture::default() };
        for _ in 0..6 {
            let granted = NAMES[1..].iter().filter(|_| rng.one_in(2));
            let readers: TenantsByTopic =
                granted.map(|name| ((*name).to_owned(), ["red".to_owned()].into())).collect();
            fixture.readers = Some(Readers { granted: readers.clone(), ..Readers::default() });
            let users: Vec<_> = fixture.tenants.iter().map(|tenant| random_user(rng, tenant)).collect();
            fixture.apply(&users);

            for acl in fixture.image.security.acls.values() {
                let resource = &fixture.record.0[acl.principal.trim_start_matches("User:")].resource;
                let owner = resource.split('/').next().unwrap();
                for name in NAMES.iter().chain(&["other"]).filter(|name| matches_resource(acl, name)) {
                    let first = fixture.tenants.iter().find(|tenant| name.starts_with(&tenant.spec.prefix));
                    let is_read = acl.resource_type == 2 && [3, 8].contains(&acl.operation);
                    match acl.resource_type {
                        4 => assert_eq!(acl.operation, 12, "seed {seed}"),
                        _ if first.is_some_and(|tenant| tenant.name_any() == owner) => {
                            own_prefix_matches += 1;
                        }
                        _ if is_read && owner == "red" && readers.contains_key(*name) => shared_matches += 1,
                        _ => panic!("seed {seed}: {acl:?} reaches {name}"),
                    }
                }
            }
        }
    }

    assert!(
        own_prefix_matches > 500 && shared_matches > 500,
        "too little was admitted: {own_prefix_matches} and {shared_matches}"
    );
}
