use super::*;
use crate::fixtures;
use ottla_backup::state::StateEntry;
use serde_json::json;

const OLD: Claimant<'static> =
    Claimant { resource: "old", created: 1, is_in_effect: false, is_designated: false, is_successor: false };
const NEW: Claimant<'static> = Claimant { resource: "new", created: 2, ..OLD };

#[test]
fn oldest_resource_wins_only_if_the_name_is_unused_in_kafka() {
    assert_eq!(choose(&[NEW, OLD], None, false), Ok(1));
    assert_eq!(choose(&[OLD, NEW], None, true), Err(NoOwner::Undecided(vec!["new".into(), "old".into()])));
    assert_eq!(choose(&[NEW], None, true), Ok(0));
}

#[test]
fn precedence_is_stored_owner_then_status_then_annotation() {
    let designated = Claimant { is_designated: true, ..NEW };
    let in_effect = Claimant { is_in_effect: true, ..OLD };

    assert_eq!(choose(&[in_effect, NEW], Some("new"), true), Ok(1));
    assert_eq!(choose(&[in_effect, designated], None, true), Ok(0));
    assert_eq!(choose(&[OLD, designated], None, true), Ok(1));
    assert!(choose(&[Claimant { is_designated: true, ..OLD }, designated], None, true).is_err());
}

#[test]
fn only_an_annotated_resource_replaces_a_missing_owner() {
    let in_effect = Claimant { is_in_effect: true, ..OLD };

    assert_eq!(choose(&[in_effect], Some("gone"), true), Err(NoOwner::Reserved("gone".into())));
    assert_eq!(choose(&[OLD, Claimant { is_designated: true, ..NEW }], Some("gone"), true), Ok(1));
    assert_eq!(choose(&[OLD], Some("gone"), false), Ok(0));
}

#[test]
fn owner_record_is_written_once_then_replaced_and_removed() {
    let mut image = MetadataImage::default();
    let mut reconcile = |owner: Option<&str>, is_contested: bool, exists: bool| {
        let mut records = OwnerRecords::read(OwnedKind::User, &image);
        if let Some(owner) = owner {
            records.set_owner("a:b", owner, is_contested);
        }
        records.remove_unused(|_| exists);
        records.apply_to(&mut image);

        assert!(OwnerRecords::read(OwnedKind::Topic, &image).is_empty());
        let groups: Vec<_> = image.configs.iter().map(|(resource, _)| resource.name.to_string()).collect();
        (records.changes().len(), groups.join(" "))
    };

    assert_eq!(reconcile(Some("red/x"), false, true), (0, String::new()));
    assert_eq!(reconcile(Some("red/x"), true, false), (1, "__ottla_owner:user:red/x:a:b".to_owned()));
    assert_eq!(reconcile(Some("red/x"), false, false).0, 0);
    assert_eq!(reconcile(None, false, true).0, 0);
    assert_eq!(reconcile(Some("y"), false, true), (2, "__ottla_owner:user:y:a:b".to_owned()));
    assert_eq!(reconcile(None, false, false), (1, String::new()));
}

#[test]
fn owners_are_unknown_until_the_metadata_is_restored() {
    let restored =
        fixtures::cluster(|spec| spec["restore"] = json!({"store": "main", "clusterId": "source"}));
    let mut image = MetadataImage::default();
    assert!(is_restoring(&restored, &image));
    assert!(!is_restoring(&fixtures::cluster(|_| {}), &image));

    image.apply(&StateEntry::set(state::CLUSTER, state::POINT, &1).record()).unwrap();
    assert!(!is_restoring(&restored, &image));
}
