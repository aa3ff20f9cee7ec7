//! Clusters that share a location find the backups of their own name.

use super::*;

#[test]
fn backups_are_found_by_name_and_superseded_by_their_restores() {
    let mut unnamed = BackupFixture::new(1, settings());
    unnamed.create_point();
    let location = &unnamed.repository.location;
    for (id, name, parent) in [
        ("first", "shop.demo", None),
        ("other", "shop.demo-2", None),
        ("restored", "shop.demo", Some("first")),
    ] {
        let repository = location.repository(id);
        block_on(repository.register(parent.map(str::to_owned))).unwrap();
        block_on(repository.record_name(name)).unwrap();
    }
    let find = |wanted| {
        let backups = block_on(location.named_backups(|name| name == wanted)).unwrap();
        Vec::from_iter(backups.iter().map(|backup| format!("{} {}", backup.cluster_id, backup.is_superseded)))
    };

    assert_eq!(find(Some("shop.demo")), ["first true", "restored false"]);
    assert_eq!(find(None), ["source false"]);
    assert!(find(Some("shop")).is_empty());
}

#[test]
fn a_backup_name_must_be_valid_in_a_file_name() {
    let backup = BackupFixture::new(1, settings());
    for name in ["", "shop/demo", "a".repeat(161).as_str()] {
        assert_fails(block_on(backup.repository.record_name(name)), &["name must have"]);
    }
}
