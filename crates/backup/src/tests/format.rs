//! Every release must restore `fixtures/v1`. Never change it: a new format gets a directory of its own.

use std::fs;

use ottla_quorum::MetadataRecord;
use ottla_wire::Uuid;
use ottla_wire::records::metadata::{AccessControlEntryRecord, ConfigRecord, RemoveTopicRecord};

use super::cluster::BROKER;
use super::*;
use crate::Point;
use crate::catalog::PartitionChange;
use crate::extent::PackId;
use crate::restore::decode_record;
use crate::timeline::TimeStep;

const PLAN: u64 = 7;

fn acl() -> MetadataRecord {
    MetadataRecord::AccessControlEntry(AccessControlEntryRecord {
        id: Uuid::from_bytes([4; 16]),
        resource_type: 2,
        resource_name: "t".into(),
        pattern_type: 3,
        principal: "User:ada".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    })
}

fn write_fixture(root: &Path) {
    let mut backup = BackupFixture::new(1, settings());
    let topic_id = Uuid::from_bytes([3; 16]);
    backup.state().add_topic("deleted", topic_id);
    backup.state().apply(&acl());
    let resource_name = "t".into();
    let name = "retention.ms".into();
    let value = Some("-1".into());
    let config = ConfigRecord { resource_type: 2, resource_name, name, value, ..Default::default() };
    backup.state().apply(&MetadataRecord::Config(config));
    backup.log().append("purged");
    backup.log().append_transactional(1, "aborted");
    backup.log().end_transaction(1, false);
    backup.log().append_transactional(2, "committed");
    backup.create_point();

    backup.state().apply(&MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id, ..Default::default() }));
    backup.append_and_create_point("truncated");

    backup.log().truncate(4);
    backup.state().elect(0, BROKER);
    backup.log().start = Offset(1);
    backup.log().append_transactional(3, "open");
    backup.state().committing = vec![2];
    backup.append_and_create_point("plain");
    block_on(backup.repository.store_plan(PLAN, &backup.plan(NEWEST).unwrap())).unwrap();
    for (key, content) in backup.store.memory.objects.lock().iter() {
        fs::create_dir_all(root.join(key).parent().unwrap()).unwrap();
        fs::write(root.join(key), content).unwrap();
    }
}

fn load(store: &TestStore, root: &Path, directory: &Path) {
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            load(store, root, &path);
        } else {
            let key = path.strip_prefix(root).unwrap().display().to_string();
            store.memory.objects.lock().insert(key, fs::read(&path).unwrap().into());
        }
    }
}

#[test]
fn a_backup_in_format_version_1_is_restored() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/v1");
    if std::env::var("OTTLA_UPDATE_FIXTURES").is_ok_and(|value| value == "1") && !root.exists() {
        write_fixture(&root);
    }
    let backup = BackupFixture::new(0, settings());
    load(&backup.store, &root, &root);
    let repository = block_on(backup.repository.location.find(None)).unwrap();
    assert_eq!(block_on(repository.parent()), Ok(None));

    let points = [1, 2, 3]
        .map(|sequence| block_on(repository.read::<Point>(&repository.point_key(sequence))).unwrap());
    let kinds = points[2].partitions.iter().map(|(_, change)| match change {
        PartitionChange::Leader { .. } => "leader",
        PartitionChange::Start(_) => "start",
        PartitionChange::Extents(_) => "extents",
    });
    assert_eq!(kinds.collect::<Vec<_>>(), ["leader", "start", "extents"]);
    let mut replayed = Catalog::default();
    for point in points.iter() {
        replayed.apply(point).unwrap();
    }
    assert_eq!(
        replayed,
        block_on(repository.read::<Catalog>(&repository.catalog_key(replayed.id()))).unwrap()
    );
    assert_eq!(
        (&*replayed.deleted[0].name, replayed.deleted[0].last_point),
        ("deleted", points[0].header.id)
    );

    assert_eq!(backup.restored_records(at(points[1].header.id)), "0:purged 4:truncated");
    for plan in [backup.plan(NEWEST).unwrap(), block_on(repository.load_plan(PLAN)).unwrap()] {
        assert_eq!(backup.records(&plan), "3:committed 5:plain");
        assert_eq!(decode_record(&plan.records[0]), Ok(acl()));
        assert_eq!((plan.point, plan.first_producer_id), (replayed.id(), 1_900_000_000_000_000));
        let topic = &plan.topics[0];
        assert_eq!((&*topic.name, topic.replicas, &*topic.configs["retention.ms"]), ("t", 1, "-1"));
        assert_eq!(topic.partitions[0], Offset(1)..Offset(8));
        assert_eq!((topic.leader_epoch.0, topic.hold_until.0), (132_774_400, 1_900_000_001_000));
    }
}

#[test]
fn the_name_clock_and_collection_objects_of_0_2_0_are_read() {
    const EMPTY: &[u8] = b"OTBK\xa0\x16\xd0\x52\x01";
    const CURSOR: &[u8] = b"OTBK\x6c\xa0\x78\x1a\x01\x02\xac\x02";
    let objects = [
        ("backups/clusters/other", &b""[..]),
        ("backups/names/other.kafka.main", EMPTY),
        ("backups/source/jumps/000000000002_1800000005000_1700000000000", EMPTY),
        ("backups/source/gaps/000000000003_1700000000000_1700000900000", EMPTY),
        ("backups/source/collection", CURSOR),
    ];

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/v1");
    let backup = BackupFixture::new(0, settings());
    load(&backup.store, &root, &root);
    for (key, body) in objects {
        backup.store.memory.objects.lock().insert(key.to_owned(), Bytes::from_static(body));
    }
    let repository = block_on(backup.repository.location.find(Some("source"))).unwrap();

    let named = block_on(repository.location.named_backups(|name| name == Some("kafka.main"))).unwrap();
    assert_eq!(Vec::from_iter(named.iter().map(|backup| &*backup.cluster_id)), ["other"]);

    let step = |sequence, from, to| TimeStep {
        from: TimestampMs(from),
        to: PointId { sequence, time: TimestampMs(to) },
    };
    assert_eq!(block_on(repository.clock_resets()), Ok(vec![step(2, 1_800_000_005_000, 1_700_000_000_000)]));
    assert_eq!(block_on(repository.gaps()), Ok(vec![step(3, 1_700_000_000_000, 1_700_000_900_000)]));

    let cursor = block_on(repository.read::<PackId>("backups/source/collection"));
    assert_eq!(cursor, Ok(PackId { sequence: 2, nonce: 300 }));
}
