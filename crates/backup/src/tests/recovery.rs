//! A restored cluster has the data of its point, and is never less protected than at the end of the backup.

use std::collections::{BTreeMap, BTreeSet};

use ottla_quorum::{MetadataImage, MetadataRecord};
use ottla_testkit::Rng;
use ottla_wire::Uuid;
use ottla_wire::records::metadata::{
    AccessControlEntryRecord, ConfigRecord, RemoveAccessControlEntryRecord, RemoveUserScramCredentialRecord,
    UserScramCredentialRecord,
};

use super::*;
use crate::definition::{DefinitionPart, PartContent};
use crate::protections::Protections;
use crate::restore::{Recovery, RecoveryOptions, decode_record};

const USERS: [&str; 3] = ["ada", "bob", "eve"];
const DENY: i8 = 2;
const ALLOW: i8 = 3;
const DEFAULT_RETENTION: i64 = 50;
const OPTIONS: RecoveryOptions =
    RecoveryOptions { has_offset_gap: true, default_retention: [DEFAULT_RETENTION, i64::MAX] };

/// What protects the cluster at one time.
#[derive(Debug, Clone, Default)]
struct Model {
    /// The ID of each user's rule, by its permission.
    rules: BTreeMap<(&'static str, i8), Uuid>,
    passwords: BTreeMap<&'static str, u8>,
    super_users: BTreeSet<String>,
    retention: Option<i64>,
    records: i64,
}

impl Model {
    fn change(&mut self, backup: &mut BackupFixture, rng: &mut Rng, step: u8) {
        let user = USERS[rng.below(3)];
        match rng.below(6) {
            0 => self.toggle_rule(backup, (user, ALLOW), step),
            1 => self.toggle_rule(backup, (user, DENY), step),
            2 => self.set_password(backup, user, (!rng.one_in(3)).then_some(step)),
            3 => self.set_retention(backup, [None, Some(10), Some(100), Some(-1)][rng.below(4)]),
            4 => {
                if !self.super_users.remove(user) {
                    self.super_users.insert(user.to_owned());
                }
                store_definition(backup, &self.protections(), step);
            }
            _ => {
                backup.log().append("record");
                self.records += 1;
            }
        }
    }

    fn toggle_rule(&mut self, backup: &mut BackupFixture, rule: (&'static str, i8), step: u8) {
        let record = if let Some(id) = self.rules.remove(&rule) {
            RemoveAccessControlEntryRecord { id, ..Default::default() }.into()
        } else {
            let id = Uuid::from_bytes([step; 16]);
            self.rules.insert(rule, id);
            MetadataRecord::AccessControlEntry(AccessControlEntryRecord {
                id,
                resource_type: 2,
                resource_name: "t".into(),
                pattern_type: 3,
                principal: format!("User:{}", rule.0).as_str().into(),
                host: "*".into(),
                operation: 3,
                permission_type: rule.1,
                ..Default::default()
            })
        };
        backup.state().apply(&record);
    }

    fn set_password(&mut self, backup: &mut BackupFixture, user: &'static str, password: Option<u8>) {
        let name = user.into();
        if let Some(password) = password {
            self.passwords.insert(user, password);
            let salt = vec![password].into();
            let record = UserScramCredentialRecord {
                name,
                mechanism: 1,
                salt,
                iterations: 4096,
                ..Default::default()
            };
            backup.state().apply(&record.into());
        } else if self.passwords.remove(user).is_some() {
            backup
                .state()
                .apply(&RemoveUserScramCredentialRecord { name, mechanism: 1, ..Default::default() }.into());
        }
    }

    fn set_retention(&mut self, backup: &mut BackupFixture, retention: Option<i64>) {
        self.retention = retention;
        backup.state().apply(&MetadataRecord::Config(ConfigRecord {
            resource_type: 2,
            resource_name: "t".into(),
            name: "retention.ms".into(),
            value: retention.map(|ms| ms.to_string().as_str().into()),
            ..Default::default()
        }));
    }

    fn protections(&self) -> Protections {
        let mut protections = Protections::default();
        protections.access.allow_only("superUsers", self.super_users.clone());
        protections
    }

    fn users_with(&self, permission: i8) -> BTreeSet<String> {
        self.rules.keys().filter(|rule| rule.1 == permission).map(|rule| format!("User:{}", rule.0)).collect()
    }
}

fn store_definition(backup: &mut BackupFixture, protections: &Protections, step: u8) {
    let parts = BTreeMap::from([
        (
            DefinitionPart::Protections,
            PartContent::new(step.to_string(), serde_json::to_vec(protections).unwrap()),
        ),
        (
            DefinitionPart::Resources,
            PartContent::new(step.to_string(), serde_json::to_vec(protections).unwrap()),
        ),
    ]);
    block_on(backup.coordinator.update_definition(&backup.cluster, &parts)).unwrap();
}

fn recover(backup: &BackupFixture, point: PointId, allows_revoked: bool) -> (Recovery, RestorePlan) {
    let repository = &backup.repository;
    let catalog = block_on(repository.choose(at(point))).unwrap().catalog;
    let recovery = block_on(repository.recovery(&catalog, allows_revoked)).unwrap();
    let plan = block_on(repository.plan_recovery((&catalog, &recovery), RESTORE_OPTIONS, OPTIONS)).unwrap();
    (recovery, plan)
}

/// The users with an ALLOW rule, those with a DENY rule, and the passwords.
fn restored_access(plan: &RestorePlan) -> (BTreeSet<String>, BTreeSet<String>, BTreeMap<String, u8>) {
    let (mut allowed, mut denied, mut passwords) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
    let mut image = MetadataImage::default();
    for record in plan.records.iter().map(|record| decode_record(record).unwrap()) {
        image.apply(&record).unwrap();
        match record {
            MetadataRecord::AccessControlEntry(acl) => {
                let users = if acl.permission_type == DENY { &mut denied } else { &mut allowed };
                assert!(users.insert(acl.principal.to_string()), "{acl:?} is restored twice");
            }
            MetadataRecord::UserScramCredential(user) => {
                passwords.insert(user.name.to_string(), user.salt[0]);
            }
            _ => {}
        }
    }
    (allowed, denied, passwords)
}

fn retention_limit(ms: Option<i64>) -> i64 {
    ms.map_or(DEFAULT_RETENTION, |ms| if ms < 0 { i64::MAX } else { ms })
}

fn check_default_restore(backup: &BackupFixture, (id, point): &(PointId, Model), end: &Model) {
    let (recovery, plan) = recover(backup, *id, false);
    let passwords = end.passwords.iter().filter(|(user, _)| point.passwords.contains_key(*user));
    let expected = (
        &point.users_with(ALLOW) & &end.users_with(ALLOW),
        &point.users_with(DENY) | &end.users_with(DENY),
        passwords.map(|(user, password)| ((*user).to_owned(), *password)).collect(),
    );
    assert_eq!(restored_access(&plan), expected);

    let retention = plan.topics[0].configs.get("retention.ms").map(|ms| ms.parse().unwrap());
    assert_eq!(
        retention_limit(retention),
        retention_limit(point.retention).max(retention_limit(end.retention))
    );
    assert!(plan.partitions[&key(0)].offsets.end.0 > end.records + i64::from(i32::MAX), "offsets are reused");
    assert_eq!(backup.restored_records(at(*id)).matches("record").count() as i64, point.records);
    assert_eq!(plan.partitions[&key(0)].added.offsets.start.0, point.records, "the gap follows the records");

    let is_held = !recovery.weaker_settings(&point.protections()).is_empty();
    assert_eq!(is_held, !point.super_users.is_subset(&end.super_users));
    assert!(recovery.weaker_settings(&end.protections()).is_empty());
}

fn check_own_access_and_definition(backup: &BackupFixture, (id, point): &(PointId, Model)) {
    let (recovery, plan) = recover(backup, *id, true);
    let passwords = point.passwords.iter().map(|(user, password)| ((*user).to_owned(), *password)).collect();
    assert_eq!(restored_access(&plan), (point.users_with(ALLOW), point.users_with(DENY), passwords));
    assert!(recovery.weaker_settings(&point.protections()).is_empty());

    let bundle = block_on(backup.repository.definition_bundle(*id)).unwrap();
    let resources = bundle.at_point.unwrap_or(bundle.newest).resources;
    assert_eq!(serde_json::from_slice::<Protections>(&resources.0).unwrap(), point.protections());
}

#[test]
fn no_history_lets_a_restore_widen_access_shorten_a_retention_or_reuse_an_offset() {
    for seed in 0..300 {
        println!("seed {seed}");
        let mut rng = Rng::new(seed);
        let mut backup = BackupFixture::new(1, settings());
        let mut model = Model::default();
        backup.create_point();
        store_definition(&mut backup, &model.protections(), 0);

        let mut points = Vec::new();
        for step in 1..40 {
            model.change(&mut backup, &mut rng, step);
            if rng.one_in(10) {
                backup.restart();
            }
            if rng.one_in(2) || step == 39 {
                points.push((backup.create_point(), model.clone()));
            }
        }

        // The older ones have expired.
        for point in points.iter().rev().take(8).step_by(3) {
            check_default_restore(&backup, point, &model);
            check_own_access_and_definition(&backup, point);
        }
    }
}

#[test]
fn where_resources_without_acls_are_open_a_later_rule_is_restored() {
    let mut backup = BackupFixture::new(1, settings());
    let mut model = Model::default();
    let point = backup.create_point();
    model.toggle_rule(&mut backup, ("bob", ALLOW), 1);
    let parts = BTreeMap::from([(
        DefinitionPart::Authorizer,
        crate::protections::AclMode::AllowsByDefault.to_part(),
    )]);
    block_on(backup.coordinator.update_definition(&backup.cluster, &parts)).unwrap();
    backup.create_point();

    assert_eq!(restored_access(&recover(&backup, point, false).1).0, model.users_with(ALLOW));
}

#[test]
fn a_definition_is_written_once_and_deleted_after_its_last_point() {
    let versions = |backup: &BackupFixture| {
        backup.store.memory.objects.lock().keys().filter(|key| key.contains("_resources_")).count()
    };
    let mut backup = BackupFixture::new(1, settings());
    backup.create_point();
    for step in [1, 1, 2, 2] {
        store_definition(&mut backup, &Protections::default(), step);
        backup.create_point();
        backup.restart();
    }
    assert_eq!(versions(&backup), 2);

    backup.create_points(60);
    assert_eq!(versions(&backup), 1, "the newest one never expires");
}

#[test]
fn a_backup_without_resources_says_how_to_restore_it() {
    let mut backup = BackupFixture::new(1, settings());
    let point = backup.create_point();
    assert_fails(block_on(backup.repository.definition_bundle(point)), &["from an export"]);
}
