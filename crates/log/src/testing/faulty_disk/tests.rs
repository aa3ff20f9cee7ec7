use std::io::{ErrorKind, IoSlice};

use super::*;
use crate::disk::{Disk, DiskFile, OpenMode};

fn dir() -> &'static Path {
    Path::new("/d")
}

fn disk() -> FaultyDisk {
    let disk = FaultyDisk::in_memory();
    disk.create_dir_all(dir()).unwrap();
    disk.make_durable();
    disk
}

fn write(disk: &FaultyDisk, name: &str, bytes: &[u8]) -> Arc<dyn DiskFile> {
    let file = disk.open(&dir().join(name), OpenMode::Truncate).unwrap();
    file.write_at(&[IoSlice::new(bytes)], 0).unwrap();
    file
}

#[test]
fn only_synced_files_in_synced_directories_always_survive() {
    let mut lost = 0;
    let mut torn = 0;
    let mut intact = 0;
    for seed in 0..200 {
        let disk = disk();
        write(&disk, "kept", &[1; 10_000]).sync().unwrap();
        disk.sync_dir(dir()).unwrap();
        write(&disk, "other", &[2; 10_000]);

        disk.cut_power(seed).unwrap();
        assert_eq!(disk.read(&dir().join("kept")).unwrap(), [1; 10_000]);
        match disk.read(&dir().join("other")) {
            Err(_) => lost += 1,
            Ok(content) if content == [2; 10_000] => intact += 1,
            Ok(_) => torn += 1,
        }
    }

    assert!(lost > 10 && torn > 10 && intact > 10, "{lost} {torn} {intact}");
}

#[test]
fn replaced_files_are_old_or_new() {
    let mut old = 0;
    let mut new = 0;
    for seed in 0..100 {
        let disk = disk();
        write(&disk, "f", b"old").sync().unwrap();
        disk.sync_dir(dir()).unwrap();
        write(&disk, "f.tmp", b"new").sync().unwrap();
        disk.rename(&dir().join("f.tmp"), &dir().join("f")).unwrap();

        disk.cut_power(seed).unwrap();
        match &*disk.read(&dir().join("f")).unwrap() {
            b"old" => old += 1,
            b"new" => new += 1,
            other => panic!("{other:?}"),
        }
    }

    assert!(old > 10 && new > 10, "{old} {new}");
}

#[test]
fn losing_a_directory_entry_loses_its_files() {
    let mut lost = 0;
    let mut survived = 0;
    for seed in 0..100 {
        let disk = disk();
        let inner = dir().join("a/b");
        disk.create_dir_all(&inner).unwrap();
        write(&disk, "a/b/f", b"content").sync().unwrap();
        disk.sync_dir(&inner).unwrap();

        disk.cut_power(seed).unwrap();
        match disk.read(&inner.join("f")) {
            Ok(content) => survived += usize::from(content == b"content"),
            Err(_) => lost += 1,
        }
    }

    assert!(lost > 10 && survived > 10, "{lost} {survived}");
}

#[test]
fn renamed_directory_keeps_its_contents() {
    let disk = disk();
    disk.create_dir_all(&dir().join("a")).unwrap();
    write(&disk, "a/f", b"content").sync().unwrap();
    disk.make_durable();

    disk.rename(&dir().join("a"), &dir().join("b")).unwrap();
    assert_eq!(disk.list(dir()).unwrap(), ["b"]);
    disk.sync_dir(dir()).unwrap();
    disk.cut_power(1).unwrap();
    assert_eq!(disk.read(&dir().join("b/f")).unwrap(), b"content");
}

#[test]
fn full_disk_causes_a_partial_write() {
    let disk = disk();
    let file = disk.open(&dir().join("f"), OpenMode::Create).unwrap();
    disk.set_space_left(Some(3));

    let error = file.write_at(&[IoSlice::new(b"hello")], 0).unwrap_err();
    assert_eq!((error.kind(), file.len().unwrap()), (ErrorKind::StorageFull, 3));
}

#[test]
fn unsynced_changes_in_a_renamed_directory_do_not_affect_its_replacement() {
    let mut lost = 0;
    for seed in 0..100 {
        let disk = disk();
        disk.create_dir_all(&dir().join("a")).unwrap();
        write(&disk, "a/f", b"old");
        disk.rename(&dir().join("a"), &dir().join("old")).unwrap();
        disk.sync_dir(dir()).unwrap();

        disk.create_dir_all(&dir().join("a")).unwrap();
        write(&disk, "a/f", b"new").sync().unwrap();
        disk.sync_dir(&dir().join("a")).unwrap();
        disk.sync_dir(dir()).unwrap();

        disk.cut_power(seed).unwrap();
        assert_eq!(disk.read(&dir().join("a/f")).unwrap(), b"new");
        lost += usize::from(disk.read(&dir().join("old/f")).is_err());
    }

    assert!(lost > 10, "{lost}");
}

#[test]
fn real_and_in_memory_disks_agree_after_a_power_loss() {
    for seed in 0..50 {
        let root = tempfile::tempdir().unwrap();
        let created = root.path().join("a/b");
        let renamed = root.path().join("a/c");
        let outcomes = [FaultyDisk::in_memory(), FaultyDisk::new(root.path()).unwrap()].map(|disk| {
            disk.create_dir_all(&created).unwrap();
            disk.make_durable();
            disk.open(&created.join("f"), OpenMode::Create)
                .unwrap()
                .write_at(&[IoSlice::new(&[7; 9_000])], 0)
                .unwrap();
            disk.rename(&created, &renamed).unwrap();

            disk.cut_power(seed).unwrap();
            [&created, &renamed].map(|dir| (disk.list(dir).ok(), disk.read(&dir.join("f")).ok()))
        });

        assert_eq!(outcomes[0], outcomes[1], "{seed}");
    }
}
