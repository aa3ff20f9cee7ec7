use std::fs;

use super::*;
use crate::StoreErrorKind::{BucketNotFound, Unavailable};

#[tokio::test]
async fn a_missing_root_fails_every_operation_and_is_not_created() {
    let volume = tempfile::tempdir().unwrap();
    let root = volume.path().join("root");
    let store = open_directory(&root);

    assert_fails(store.put("a/b", DATA).await, BucketNotFound, "not mounted");
    assert_fails(store.upload("a", source(DATA)).await, BucketNotFound, "");
    assert_fails(store.get("a/b", 10).await, BucketNotFound, "");
    assert_fails(store.list("a/").await, BucketNotFound, "");
    assert_fails(store.delete(&["a/b".into()]).await, BucketNotFound, "");

    fs::create_dir(&root).unwrap();
    store.put("a%/b#1", DATA).await.unwrap();
    assert_eq!(fs::read(root.join("a%/b#1")).unwrap(), DATA);
}

#[tokio::test]
async fn keys_cannot_leave_the_root() {
    let volume = tempfile::tempdir().unwrap();
    let root = volume.path().join("root");
    let outside = volume.path().join("outside");
    fs::create_dir(&root).unwrap();
    fs::write(&outside, "kept").unwrap();
    let store = open_directory(&root);

    for key in ["../outside", outside.to_str().unwrap(), "a//b", "a/", ""] {
        assert_fails(store.put(key, DATA).await, Unavailable, "the key must");
        assert_fails(store.get(key, 10).await, Unavailable, "the key must");
        assert_fails(store.delete(&[key.into()]).await, Unavailable, "the key must");
    }
    assert_fails(store.list("../").await, Unavailable, "the key must");
    assert_eq!(fs::read(outside).unwrap(), b"kept");
}

#[tokio::test]
async fn deleting_a_key_removes_the_file_of_its_unfinished_upload() {
    let root = tempfile::tempdir().unwrap();
    let store = open_directory(root.path());
    let (resume, paused) = std::sync::mpsc::channel::<()>();
    let paused = parking_lot::Mutex::new(paused);
    let stalled = source_with(10, move |_| paused.lock().recv().map(|()| DATA).map_err(io::Error::other));
    let staged = || root.path().join("t/0/.ottla-staging").read_dir().map_or(0, Iterator::count);

    let delete = async {
        until(|| staged() == 1).await;
        assert_eq!(store.list("t/").await.unwrap(), [""; 0]);
        store.delete(&["t/0/a".into()]).await.unwrap();
        assert_eq!(staged(), 1);
        store.delete(&["t/0/a.log".into()]).await.unwrap();
        assert_eq!(root.path().read_dir().unwrap().count(), 0);
        resume.send(()).unwrap();
    };

    assert_fails(tokio::join!(store.upload("t/0/a.log", stalled), delete).0, Unavailable, "a.log");
}

#[tokio::test]
async fn removing_empty_directories_does_not_fail_concurrent_writes() {
    let root = tempfile::tempdir().unwrap();
    let store = &open_directory(root.path());
    let writers = (0..3).map(|writer| async move {
        for _ in 0..25 {
            let key = format!("a/b/{writer}");
            store.put(&key, DATA).await.unwrap();
            assert!(store.list("a/").await.unwrap().contains(&key));
            store.delete(&[key]).await.unwrap();
        }
    });

    futures::future::join_all(writers).await;
    assert_eq!(root.path().read_dir().unwrap().count(), 0);
}
