use std::sync::atomic::{AtomicUsize, Ordering};

use super::mock::{Delivery, Reply};
use super::*;

#[tokio::test]
async fn a_failed_part_or_completion_aborts_the_upload() {
    // S3 reports a failed completion with status 200.
    for (method, status) in [("PUT", 403), ("POST", 200)] {
        let mock = fake_bucket::start(move |request| {
            let fails = request.method == method && request.query.contains_key("uploadId");
            fails.then(|| Reply::error(status, "AccessDenied"))
        })
        .await;

        let outcome = mock.store(&[S3, S3_KEYS]).upload("key", source(pattern(8 * MIB + 1))).await;
        assert_fails(outcome, StoreErrorKind::AccessDenied, "failed to upload s3://bucket/key");
        assert_eq!(mock.count("DELETE"), 1);
    }
}

#[tokio::test]
async fn uploads_share_one_memory_limit_and_are_aborted_when_dropped() {
    let hang = || Reply::new(200, "").delivered(Delivery::Never);
    let mock = fake_bucket::start(move |request| request.query.contains_key("partNumber").then(hang)).await;
    let store = mock.store(&[GCS, GCS_TOKEN, "storage.upload.buffer.bytes=33554432"]);
    let loaded = Arc::new(AtomicUsize::new(0));
    let counter = loaded.clone();
    let counted = source_with(100 * MIB, move |range| {
        counter.fetch_add(range.len(), Ordering::SeqCst);
        Ok(pattern(range.len()))
    });

    let uploads = futures::future::join_all(["a", "b", "c"].map(|key| store.upload(key, counted.clone())));
    let small_write = async {
        until(|| mock.count("POST") == 3 && mock.count("PUT") >= 4).await;
        store.put("small", DATA).await.unwrap();
    };
    tokio::select! {
        outcomes = uploads => panic!("{outcomes:?}"),
        () = small_write => assert_eq!(loaded.load(Ordering::SeqCst), 32 * MIB),
    }

    until(|| mock.count("DELETE") == 3).await;
    store.upload("next", source(pattern(8 * MIB))).await.unwrap();
}

#[tokio::test]
async fn storage_class_and_checksum_apply_to_both_kinds_of_upload() {
    let mock = fake_bucket::start(|_| None).await;
    let options = "storage.s3.storage.class=STANDARD_IA\nstorage.aws.checksum.check.enabled=true";
    for size in [1, 8 * MIB + 1] {
        mock.store(&[S3, S3_KEYS, options]).upload("key", source(pattern(size))).await.unwrap();
    }
    let requests = mock.requests();
    assert!(requests[..2].iter().all(|request| request.headers["x-amz-storage-class"] == "STANDARD_IA"));
    assert_eq!(
        requests.iter().filter(|request| request.headers.contains_key("x-amz-checksum-sha256")).count(),
        3
    );
}

#[tokio::test]
async fn one_upload_fills_the_budget() {
    // These parts succeed, so that the send window grows.
    const SENT: usize = 12;

    for (budget, parts) in [("", 24), ("storage.upload.buffer.bytes=8388608", 1)] {
        let hang = || Reply::new(200, "").delivered(Delivery::Never);
        let mock = fake_bucket::start(move |request| {
            let number: usize = request.query.get("partNumber")?.parse().ok()?;
            (number > SENT).then(hang)
        })
        .await;
        let store = mock.store(&[GCS, GCS_TOKEN, budget, "storage.attempt.timeout.ms=600000"]);
        let part = pattern(8 * MIB);

        let upload = store.upload("key", source_with(1024 * MIB, move |_| Ok(part.clone())));
        let small_write = async {
            until(|| mock.count("PUT") >= SENT + parts).await;
            store.put("small", DATA).await.unwrap();
        };
        tokio::select! {
            outcome = upload => panic!("{outcome:?}"),
            () = small_write => assert_eq!(mock.count("PUT"), SENT + parts + 1),
        }
        assert_eq!(store.upload_budget_bytes(), parts * 8 * MIB);
    }
}

#[tokio::test]
async fn an_upload_that_outlasts_its_timeouts_is_sent_once_while_it_makes_progress() {
    let mock = fake_bucket::start(|_| None).await;
    // 8 MiB take over 2.5 seconds.
    *mock.receive_pause.lock() = Duration::from_millis(20);
    let store =
        mock.store(&[GCS, GCS_TOKEN, "storage.attempt.timeout.ms=1500\nstorage.operation.timeout.ms=1500"]);

    let whole = store.put("whole", pattern(8 * MIB));
    let parts = store.upload("parts", source(pattern(8 * MIB + 1)));
    futures::future::try_join(whole, parts).await.unwrap();

    assert_eq!(mock.count("PUT"), 3);
    assert!(store.get("whole", 8 * MIB).await.unwrap() == pattern(8 * MIB));
    assert_eq!(store.concurrent_writes(16 * MIB), 2);
}
