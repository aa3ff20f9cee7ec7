use super::mock::{Delivery, Mock, Reply, tls_acceptor};
use super::*;
use crate::StoreErrorKind::{AccessDenied, BucketNotFound, Throttled, Unavailable};
use crate::limits::CONCURRENT_READS;

#[tokio::test]
async fn every_operation_reports_the_cause_after_bounded_retries() {
    for (status, code, kind, attempts) in [
        (403, "SignatureDoesNotMatch", AccessDenied, 3),
        (400, "ExpiredToken", AccessDenied, 3),
        (404, "NoSuchBucket", BucketNotFound, 1),
        (404, "ContainerNotFound", BucketNotFound, 1),
        (404, "NoRoute", Unavailable, 5),
        (503, "SlowDown", Throttled, 5),
        (429, "TooManyRequests", Throttled, 5),
        (500, "InternalError", Unavailable, 5),
    ] {
        let mock = Mock::start(move |_| Reply::error(status, code)).await;
        for store in mock.all_stores() {
            assert_fails(store.put("key", DATA).await, kind, "://bucket/key");
            assert_fails(store.create("key", DATA).await, kind, code);
            assert_fails(store.get("key", 10).await, kind, code);
            assert_fails(store.delete(&["key".into()]).await, kind, code);
            assert_fails(store.list("d/").await, kind, code);
        }

        assert_eq!(mock.requests().len(), 3 * 5 * attempts, "{code}");
    }
}

#[tokio::test]
async fn a_read_survives_throttling_and_a_truncated_body() {
    let truncated = Reply::new(200, DATA).delivered(Delivery::HalfThenClose);
    let mut replies = [Reply::error(503, "SlowDown"), truncated, Reply::new(200, DATA)].into_iter();
    let mock = Mock::start(move |_| replies.next().unwrap()).await;
    assert_eq!(mock.store(&[S3, S3_KEYS]).get("key", 10).await.unwrap(), DATA);
}

#[tokio::test]
async fn a_response_with_other_bytes_than_requested_is_never_returned() {
    for (status, body, range, delivery) in [
        (206, "2345", "bytes 2-5/10", Delivery::HalfThenClose),
        (206, "234", "bytes 2-5/10", Delivery::Complete),
        (206, "23456", "bytes 2-5/10", Delivery::Complete),
        (206, "0123", "bytes 0-3/10", Delivery::Complete),
        (200, "0123456789", "", Delivery::Complete),
    ] {
        let reply = move || Reply::new(status, body).header("content-range", range).delivered(delivery);
        for store in Mock::start(move |_| reply()).await.all_stores() {
            assert_fails(store.get_range("key", 2..6).await, Unavailable, "key");
        }
    }
}

#[tokio::test]
async fn an_empty_partial_response_at_the_end_means_a_short_object() {
    let mock = Mock::start(|_| Reply::new(206, "").header("content-range", "bytes 10-9/10")).await;
    for store in mock.all_stores() {
        assert_fails(store.get_range("key", 10..11).await, StoreErrorKind::Corrupt, "has 10 bytes");
    }
}

#[tokio::test]
async fn a_hanging_server_times_out() {
    for delivery in [Delivery::Never, Delivery::HalfThenHang] {
        let mock = Mock::start(move |_| Reply::new(200, DATA).delivered(delivery)).await;
        for timeout in ["storage.attempt.timeout.ms=20", "storage.s3.api.call.timeout=20"] {
            let store = mock.store(&[S3, S3_KEYS, timeout]);
            assert_fails(store.get("key", 10).await, Unavailable, "timed out after 20 ms");
        }
    }
}

#[tokio::test]
async fn hanging_reads_are_limited_and_do_not_block_writes() {
    let hang = || Reply::new(200, "").delivered(Delivery::Never);
    let mock = fake_bucket::start(move |request| (request.method == "GET").then(hang)).await;
    let store = mock.store(&[S3, S3_KEYS]);

    for store in vec![store.clone(); CONCURRENT_READS + 10] {
        tokio::spawn(async move { store.get("key", 10).await });
    }
    until(|| mock.count("GET") >= CONCURRENT_READS).await;

    store.put("key", DATA).await.unwrap();
    assert_eq!(mock.count("GET"), CONCURRENT_READS);
}

#[tokio::test]
async fn a_redirect_is_not_followed_and_names_the_region() {
    let other = Mock::start(|_| Reply::new(200, DATA)).await;
    let url = other.url.clone();
    let redirect = move || Reply::new(301, "").header("location", &url);
    let mock = Mock::start(move |_| redirect().header("x-amz-bucket-region", "eu-west-1")).await;
    assert_fails(mock.store(&[S3, S3_KEYS]).get("key", 10).await, Unavailable, "region is eu-west-1");
    assert!(other.requests().is_empty());
}

#[tokio::test]
async fn bulk_deletes_carry_content_md5() {
    let reject = || Reply::error(400, "MissingContentMD5");
    let mock =
        fake_bucket::start(move |request| (!request.headers.contains_key("content-md5")).then(reject)).await;
    let store = mock.store(&[S3, S3_KEYS]);
    store.delete(&(0..1001).map(|index| index.to_string()).collect::<Vec<_>>()).await.unwrap();
    assert_eq!(mock.count("POST"), 2);
    store.delete(&["key".into()]).await.unwrap();
    assert_eq!(mock.last().headers["content-md5"], "uB2jHZfeCOtDR59u3JbOEQ==");
}

#[tokio::test]
async fn a_bulk_delete_fails_if_one_key_remains() {
    for (key, code, expected) in [
        ("b", "AccessDenied", Err(AccessDenied)),
        ("b", "NoSuchKey", Ok(())),
        ("not-requested", "InternalError", Err(Unavailable)),
    ] {
        let body = format!("<R><Error><Key>{key}</Key><Code>{code}</Code><Message>m</Message></Error></R>");
        let mock = Mock::start(move |_| Reply::new(200, body.clone())).await;

        let outcome = mock.store(&[S3, S3_KEYS]).delete(&["a".into(), "b".into()]).await;
        assert_eq!(outcome.map_err(|error| error.kind), expected);
    }
}

#[tokio::test]
async fn deleting_a_missing_blob_succeeds() {
    let mock = Mock::start(|_| Reply::new(404, "").header("x-ms-error-code", "BlobNotFound")).await;
    mock.store(&[AZURE, AZURE_SAS]).delete(&["a/b?%2F é".into()]).await.unwrap();
    assert_eq!(mock.last().path, "/bucket/a/b?%2F é");
}

#[tokio::test]
async fn tls_needs_a_trusted_certificate_and_connections_are_reused() {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let tls = tls_acceptor(&issued.cert, &issued.signing_key);
    let mock = Mock::listen(Some(tls), Box::new(|_| Reply::new(200, DATA))).await;
    assert_fails(mock.store(&[S3, S3_KEYS]).get("key", 10).await, Unavailable, "UnknownIssuer");

    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca, issued.cert.pem()).unwrap();
    let store = mock.store(&[S3, S3_KEYS, &format!("storage.ca.file={}", ca.path().display())]);
    for _ in 0..10 {
        assert_eq!(store.get("key", 10).await.unwrap(), DATA);
    }
    assert!(mock.last().connection - mock.requests()[0].connection < 5);
}
