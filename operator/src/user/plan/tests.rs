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
struct World {
    image: MetadataImage,
    last: u8,
}

impl World {
    fn apply(&mut self, record: MetadataRecord) {
        self.image.apply(&record).unwrap();
    }

    fn add(&mut self, username: &str, entry: &str) {
        let entry = acl::parse(entry).unwrap();
        self.last += 1;
        let record = AccessControlEntryRecord {
            id: Uuid::from_bytes([self.last; 16]),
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

    fn plan(&self, username: &str, wanted: &Wanted, managed: &Made) -> Plan {
        plan(username, wanted, managed, &Present::new(&self.image))
    }
}

fn texts(entries: &Entries) -> Vec<String> {
    entries.iter().map(acl::text).collect()
}

const READ: &str = "allow Read topic literal * orders";
const WRITE: &str = "allow Write topic literal * orders";
const BY_HAND: &str = "deny Delete topic literal * orders";

fn reader() -> Wanted {
    let rules = json!([{"resource": {"type": "topic", "name": "orders"}, "operations": ["Read"]}]);
    Wanted::of(&user(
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
    let mut world = World::default();
    let first = world.plan("ada", &reader(), &Made::default());
    assert_eq!(texts(&first.changes.create), [READ]);
    assert_eq!(first.changes.quotas, [("producer_byte_rate".to_owned(), Some(1024.0))]);
    assert_eq!(
        (&*first.made.acls, &*first.made.quotas),
        (&[READ.to_owned()][..], &["producer_byte_rate".to_owned()][..])
    );

    world.add("ada", READ);
    world.set_quota("ada", "producer_byte_rate", 1024.0);
    let second = world.plan("ada", &reader(), &first.made);
    assert_eq!(second, Plan { made: first.made, ..Plan::default() });
}

#[test]
fn deletes_only_managed_acls_and_quotas() {
    let mut world = World::default();
    for entry in [READ, WRITE, BY_HAND] {
        world.add("ada", entry);
    }
    world.add("eve", WRITE);
    world.set_quota("ada", "producer_byte_rate", 1024.0);
    world.set_quota("ada", "consumer_byte_rate", 1.0);
    let managed = Made {
        acls: vec![READ.to_owned(), WRITE.to_owned(), "nonsense".to_owned()],
        quotas: vec!["producer_byte_rate".to_owned(), "request_percentage".to_owned()],
        ..Made::default()
    };

    let reduced = world.plan("ada", &Wanted { quotas: BTreeMap::new(), ..reader() }, &managed);
    assert_eq!(texts(&reduced.changes.delete), [WRITE]);
    assert_eq!(texts(&reduced.others), [BY_HAND]);
    assert_eq!(reduced.changes.quotas, [("producer_byte_rate".to_owned(), None)]);

    let deleted = world.plan("ada", &Wanted::default(), &managed).changes;
    assert_eq!(texts(&deleted.delete), [READ, WRITE]);
}

#[test]
fn adopts_an_existing_acl_that_matches_the_spec() {
    let mut world = World::default();
    world.add("ada", READ);

    let plan = world.plan("ada", &reader(), &Made::default());
    assert!(plan.changes.create.is_empty() && plan.others.is_empty());
    assert_eq!(plan.made.acls, [READ]);
}

#[test]
fn changing_the_mechanism_removes_the_previous_credential() {
    use AuthenticationType::{ScramSha256, ScramSha512};
    let mut world = World::default();
    world.set_password("ada", 1);

    let unmanaged = world.plan("ada", &reader(), &Made::default());
    assert_eq!(unmanaged.changes.remove_passwords, [], "the credential is unmanaged");

    let managed = Made { passwords: vec![ScramSha256, ScramSha512], ..Made::default() };
    assert_eq!(world.plan("ada", &reader(), &managed).changes.remove_passwords, [ScramSha256]);
    assert_eq!(world.plan("ada", &Wanted::default(), &managed).changes.remove_passwords, [ScramSha256]);
}
