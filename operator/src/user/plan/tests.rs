use super::*;
use crate::fixtures::user;
use ottla_quorum::MetadataRecord;
use ottla_wire::{
    Uuid,
    records::metadata::{AccessControlEntryRecord, ClientQuotaRecord, client_quota_record::EntityData},
};
use serde_json::json;

/// Builds cluster metadata record by record.
#[derive(Default)]
struct MetadataFixture {
    image: MetadataImage,
    last_acl_id: u8,
}

impl MetadataFixture {
    fn apply(&mut self, record: MetadataRecord) {
        self.image.apply(&record).unwrap();
    }

    fn add_acl(&mut self, username: &str, entry: &str) {
        let entry = acl::parse(entry).unwrap();
        self.last_acl_id += 1;
        let record = AccessControlEntryRecord {
            id: Uuid::from_bytes([self.last_acl_id; 16]),
            principal: principal(username).into(),
            resource_type: entry.resource_type,
            resource_name: entry.name.into(),
            pattern_type: entry.pattern_type,
            host: entry.host.into(),
            operation: entry.operation,
            permission_type: entry.permission,
            ..Default::default()
        };
        self.apply(MetadataRecord::AccessControlEntry(record));
    }

    fn set_quota(&mut self, username: &str, key: &str, value: f64) {
        let entity = EntityData {
            entity_type: "user".into(),
            entity_name: Some(username.into()),
            ..Default::default()
        };
        let record = ClientQuotaRecord { entity: vec![entity], key: key.into(), value, ..Default::default() };
        self.apply(MetadataRecord::ClientQuota(record));
    }

    fn set_password(&mut self, username: &str, mechanism: i8) {
        let record = UserScramCredentialRecord { name: username.into(), mechanism, ..Default::default() };
        self.apply(MetadataRecord::UserScramCredential(record));
    }

    fn plan(&self, username: &str, desired: &UserSettings, managed: &ManagedEntries) -> UserPlan {
        plan(username, desired, managed, &ExistingUsers::new(&self.image))
    }
}

fn texts(entries: &AclSet) -> Vec<String> {
    entries.iter().map(acl::text).collect()
}

const READ: &str = "allow Read topic literal * orders";
const WRITE: &str = "allow Write topic literal * orders";
const UNMANAGED: &str = "deny Delete topic literal * orders";

fn reader() -> UserSettings {
    let rules = json!([{"resource": {"type": "topic", "name": "orders"}, "operations": ["Read"]}]);
    UserSettings::of(&user(
        "ada",
        0,
        &json!({
            "authentication": {"type": "scram-sha-512"},
            "authorization": {"type": "simple", "acls": rules},
            "quotas": {"producerByteRate": 1024},
        }),
    ))
}

#[test]
fn plans_everything_for_a_new_user_and_nothing_once_applied() {
    let mut world = MetadataFixture::default();
    let first = world.plan("ada", &reader(), &ManagedEntries::default());
    assert_eq!(texts(&first.changes.create), [READ]);
    assert_eq!(first.changes.quotas, [("producer_byte_rate".to_owned(), Some(1024.0))]);
    assert_eq!(
        (&*first.managed.acls, &*first.managed.quotas),
        (&[READ.to_owned()][..], &["producer_byte_rate".to_owned()][..])
    );

    world.add_acl("ada", READ);
    world.set_quota("ada", "producer_byte_rate", 1024.0);
    let second = world.plan("ada", &reader(), &first.managed);
    assert_eq!(second, UserPlan { managed: first.managed, ..UserPlan::default() });
}

#[test]
fn deletes_only_managed_acls_and_quotas() {
    let mut world = MetadataFixture::default();
    for entry in [READ, WRITE, UNMANAGED] {
        world.add_acl("ada", entry);
    }
    world.add_acl("eve", WRITE);
    world.set_quota("ada", "producer_byte_rate", 1024.0);
    world.set_quota("ada", "consumer_byte_rate", 1.0);
    let managed = ManagedEntries {
        acls: vec![READ.to_owned(), WRITE.to_owned(), "nonsense".to_owned()],
        quotas: vec!["producer_byte_rate".to_owned(), "request_percentage".to_owned()],
        ..ManagedEntries::default()
    };

    let reduced = world.plan("ada", &UserSettings { quotas: BTreeMap::new(), ..reader() }, &managed);
    assert_eq!(texts(&reduced.changes.delete), [WRITE]);
    assert_eq!(texts(&reduced.unmanaged_acls), [UNMANAGED]);
    assert_eq!(reduced.changes.quotas, [("producer_byte_rate".to_owned(), None)]);

    let deleted = world.plan("ada", &UserSettings::default(), &managed).changes;
    assert_eq!(texts(&deleted.delete), [READ, WRITE]);
}

#[test]
fn adopts_an_existing_acl_that_matches_the_spec() {
    let mut world = MetadataFixture::default();
    world.add_acl("ada", READ);

    let plan = world.plan("ada", &reader(), &ManagedEntries::default());
    assert!(plan.changes.create.is_empty() && plan.unmanaged_acls.is_empty());
    assert_eq!(plan.managed.acls, [READ]);
}

#[test]
fn changing_the_mechanism_removes_the_previous_credential() {
    use AuthenticationType::{ScramSha256, ScramSha512};
    let mut world = MetadataFixture::default();
    world.set_password("ada", 1);

    let unmanaged = world.plan("ada", &reader(), &ManagedEntries::default());
    assert_eq!(unmanaged.changes.remove_passwords, [], "the credential is unmanaged");

    let managed = ManagedEntries { passwords: vec![ScramSha256, ScramSha512], ..ManagedEntries::default() };
    assert_eq!(world.plan("ada", &reader(), &managed).changes.remove_passwords, [ScramSha256]);
    assert_eq!(world.plan("ada", &UserSettings::default(), &managed).changes.remove_passwords, [ScramSha256]);
}
