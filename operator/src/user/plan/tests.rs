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

    fn plan(&self, username: &str, wanted: &Wanted, made: &Made) -> Plan {
        plan(username, wanted, made, &Present::new(&self.image))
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
fn a_new_user_gets_all_and_then_nothing_is_left_to_do() {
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
fn only_what_the_resource_has_made_is_taken_away() {
    let mut world = World::default();
    for entry in [READ, WRITE, BY_HAND] {
        world.add("ada", entry);
    }
    world.add("eve", WRITE);
    world.set_quota("ada", "producer_byte_rate", 1024.0);
    world.set_quota("ada", "consumer_byte_rate", 1.0);
    let made = Made {
        acls: vec![READ.to_owned(), WRITE.to_owned(), "nonsense".to_owned()],
        quotas: vec!["producer_byte_rate".to_owned(), "request_percentage".to_owned()],
        ..Made::default()
    };

    let less = world.plan("ada", &Wanted { quotas: BTreeMap::new(), ..reader() }, &made);
    assert_eq!(texts(&less.changes.delete), [WRITE]);
    assert_eq!(texts(&less.others), [BY_HAND]);
    assert_eq!(less.changes.quotas, [("producer_byte_rate".to_owned(), None)]);

    let gone = world.plan("ada", &Wanted::default(), &made).changes;
    assert_eq!(texts(&gone.delete), [READ, WRITE]);
}

#[test]
fn what_is_there_and_asked_for_counts_as_made() {
    let mut world = World::default();
    world.add("ada", READ);

    let plan = world.plan("ada", &reader(), &Made::default());
    assert!(plan.changes.create.is_empty() && plan.others.is_empty());
    assert_eq!(plan.made.acls, [READ]);
}

#[test]
fn a_password_goes_when_another_mechanism_is_asked_for() {
    use AuthenticationType::{ScramSha256, ScramSha512};
    let mut world = World::default();
    world.set_password("ada", 1);

    let by_hand = world.plan("ada", &reader(), &Made::default());
    assert_eq!(by_hand.changes.remove_passwords, [], "somebody else's");

    let made = Made { passwords: vec![ScramSha256, ScramSha512], ..Made::default() };
    assert_eq!(world.plan("ada", &reader(), &made).changes.remove_passwords, [ScramSha256]);
    assert_eq!(world.plan("ada", &Wanted::default(), &made).changes.remove_passwords, [ScramSha256]);
}
