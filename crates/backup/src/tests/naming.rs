//! Clusters that share a location find the backups of their own name.

use super::*;

#[test]
fn an_empty_cluster_finds_the_backups_with_its_name_or_without_one() {
    let mut unnamed = BackupFixture::new(1, settings());
    unnamed.create_point();
    let start = |id: &str, name: &str, parent: Option<&str>| {
        let repository = unnamed.repository.location.repository(id);
        block_on(repository.register(parent.map(str::to_owned))).unwrap();
        let backups = block_on(repository.record_name(name)).unwrap();
        Vec::from_iter(backups.iter().map(|backup| format!("{} {}", backup.cluster_id, backup.is_named)))
    };

    assert_eq!(start("first", "shop.demo", None), ["source false"]);
    assert!(start("source", "shop.demo-2", None).is_empty());
    assert!(start("first", "shop.demo", None).is_empty());
    assert_eq!(start("empty", "shop.demo", None), ["first true"]);
    assert!(start("restored", "shop.demo", Some("first")).is_empty());
}

#[test]
fn a_backup_name_must_be_valid_in_a_file_name() {
    let backup = BackupFixture::new(1, settings());
    for name in ["", "shop/demo", "a".repeat(161).as_str()] {
        assert_fails(block_on(backup.repository.record_name(name)), &["name must have"]);
    }
}
