//! The behavior that every [`Store`] shares.

use futures::FutureExt;
use futures::future::join_all;

use super::*;
use crate::StoreErrorKind::{AlreadyExists, Corrupt, NotFound, Unavailable};

const ODD_NAME: &str = "a b+c%2F~#?*=[é]";

async fn check(store: &dyn Store, prefix: &str) {
    reads(store, &format!("{prefix}read/{ODD_NAME}")).await;
    one_creator_wins(store, &format!("{prefix}created")).await;
    stats(store, &format!("{prefix}stat")).await;
    uploads(store, prefix).await;
    lists_and_deletes(store, prefix).await;
    store.delete(&store.list(prefix).await.unwrap()).await.unwrap();
    assert_eq!(store.list(prefix).await.unwrap(), [""; 0]);
}

async fn reads(store: &dyn Store, key: &str) {
    assert_fails(store.get(key, 10).await, NotFound, key);
    assert_fails(store.get_range(key, 0..1).await, NotFound, key);

    store.put(key, pattern(99)).await.unwrap();
    store.put(key, DATA).await.unwrap();
    assert_eq!(store.get(key, 10).await.unwrap(), DATA);
    assert_fails(store.get(key, 9).await, Corrupt, key);

    for (range, expected) in [(0..10, "0123456789"), (3..5, "34"), (9..10, "9"), (0..0, ""), (10..10, "")] {
        assert_eq!(store.get_range(key, range).await.unwrap(), expected);
    }
    for range in [5..11, 10..11, 20..30, 0..1 << 50] {
        assert_fails(store.get_range(key, range).await, Corrupt, key);
    }

    store.put(key, Bytes::new()).await.unwrap();
    assert_fails(store.get_range(key, 0..1).await, Corrupt, key);
}

async fn stats(store: &dyn Store, key: &str) {
    assert_eq!(store.stat(key).await.unwrap(), None);
    for size in [0, 1, 10] {
        store.put(key, pattern(size)).await.unwrap();
        let metadata = store.stat(key).await.unwrap().unwrap();
        assert_eq!(metadata.size, size as u64);
        assert!(metadata.modified_ms.is_some());
    }
}

/// The mocks of the clouds are covered in `listing`.
async fn pages(store: &dyn Store, prefix: &str) {
    let keys = ["a", "b/1", "b/2", "b/3/x", "c", "d/1"].map(|name| format!("{prefix}{name}"));
    for key in &keys {
        store.put(key, DATA).await.unwrap();
    }

    for limit in 1..=keys.len() + 1 {
        let mut listed = Vec::new();
        let mut next = Some(String::new());
        while let Some(after) = next {
            let page = store.list_page(prefix, Some(&after), limit).await.unwrap();
            assert!(
                page.objects.len() <= limit && page.objects.iter().all(|object| object.modified_ms.is_some())
            );
            next = page.next;
            listed.extend(page.objects.into_iter().map(|object| object.key));
        }
        assert_eq!(listed, keys);
    }

    let page = store.list_page(prefix, Some(&format!("{prefix}b/15")), 2).await.unwrap();
    assert_eq!(page.into_keys(), keys[2..4]);
    store.delete(&keys).await.unwrap();
}

async fn one_creator_wins(store: &dyn Store, key: &str) {
    let mut outcomes = join_all((1..=4).map(|length| store.create(key, pattern(length)))).await;
    let winner = store.get(key, 10).await.unwrap().len() - 1;
    outcomes.remove(winner).unwrap();
    for outcome in outcomes {
        assert_fails(outcome, AlreadyExists, key);
    }
}

async fn uploads(store: &dyn Store, prefix: &str) {
    for size in [0, 1000, 16 * MIB + 1] {
        let key = format!("{prefix}upload/{size}");
        let data = pattern(size);
        store.upload(&key, source(data.clone())).await.unwrap();
        assert!(store.get(&key, size).await.unwrap() == data, "{size} bytes");
    }

    let key = format!("{prefix}failed/upload");
    let deleted = source_with(9 * MIB, |_| Err(io::ErrorKind::NotFound.into()));
    for source in [deleted, source_with(11, |_| Ok(DATA))] {
        assert_fails(store.upload(&key, source).await, Unavailable, "local data");
        assert_fails(store.get(&key, usize::MAX).await, NotFound, &key);
    }
}

async fn lists_and_deletes(store: &dyn Store, prefix: &str) {
    let keys = [&format!("d/{ODD_NAME}/x"), "d/b-c", "d/b/c", "d2/a"].map(|name| format!("{prefix}{name}"));
    for key in &keys {
        store.put(key, DATA).await.unwrap();
    }

    let directory = format!("{prefix}d/");
    assert_eq!(store.list(&directory).await.unwrap(), keys[..3]);

    store.delete(&[]).await.unwrap();
    store.delete(&keys[..1]).await.unwrap();
    store.delete(&keys[..2]).await.unwrap();
    assert_eq!(store.list(&directory).await.unwrap(), keys[2..3]);
}

#[test]
fn memory_without_a_runtime() {
    let store = crate::MemoryStore::default();
    *store.now_ms.lock() = Some(1);
    check(&store, "p/").now_or_never().unwrap();
    pages(&store, "p/").now_or_never().unwrap();
}

#[tokio::test]
async fn directory() {
    let root = tempfile::tempdir().unwrap();
    check(&*open_directory(root.path()), "p/").await;
    pages(&*open_directory(root.path()), "p/").await;
    assert_eq!(root.path().read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn s3_and_gcs_mocks() {
    for lines in [[S3, S3_KEYS], [GCS, GCS_TOKEN]] {
        let mock = fake_bucket::start(|_| None).await;
        check(&*mock.store(&lines), "p/").await;
        assert_eq!(mock.requests()[0].path, format!("/bucket/p/read/{ODD_NAME}"));
    }
}

#[tokio::test]
#[ignore = "needs a server; see docs/operations/object-stores.md"]
async fn real_server() {
    let text = std::fs::read_to_string(std::env::var("OTTLA_STORE_PROPERTIES").unwrap()).unwrap();
    let config = parse(&[&text.replace("rsm.config.", "")]).unwrap();
    let prefix = format!("{}contract-{:x}/", config.prefix, fastrand::u64(..));
    let store = crate::open(&config).unwrap();
    check(&*store, &prefix).await;
    pages(&*store, &prefix).await;
}
