//! Buckets that demand checksums or encryption headers.

use super::mock::{Mock, Reply};
use super::*;

fn rejection(status: u16, code: &str, message: &str) -> Reply {
    Reply::new(status, format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>"))
}

async fn bucket_with_object_lock() -> Arc<Mock> {
    let mut upload_has_checksums = false;
    fake_bucket::start(move |request| {
        if request.query.contains_key("uploads") {
            upload_has_checksums = request.headers.contains_key("x-amz-checksum-algorithm");
        }

        let is_valid = request.headers.contains_key("x-amz-checksum-sha256")
            && (upload_has_checksums || !request.query.contains_key("partNumber"));
        let message = "Content-MD5 OR x-amz-checksum- HTTP header is required with Object Lock parameters";
        (request.method == "PUT" && !is_valid).then(|| rejection(400, "InvalidRequest", message))
    })
    .await
}

#[tokio::test]
async fn object_lock_costs_one_rejected_write() {
    let mock = bucket_with_object_lock().await;
    let store = mock.store(&[S3, S3_KEYS]);

    store.create("a", DATA).await.unwrap();
    store.put("b", DATA).await.unwrap();

    assert_eq!(mock.count("PUT"), 3);
}

#[tokio::test]
async fn object_lock_restarts_a_multipart_upload_with_checksums() {
    let mock = bucket_with_object_lock().await;
    let store = mock.store(&[S3, S3_KEYS]);

    store.upload("key", source(pattern(9 * MIB))).await.unwrap();

    assert!(store.get("key", 9 * MIB).await.unwrap() == pattern(9 * MIB));
    assert_eq!(mock.count("DELETE"), 1);
}

#[tokio::test]
async fn exactly_the_requests_that_create_an_object_ask_for_encryption() {
    let mock = fake_bucket::start(|_| None).await;
    let encryption = "storage.s3.sse.algorithm=aws:kms\nstorage.s3.sse.kms.key.id=alias/kafka";
    for checksum in ["", "storage.aws.checksum.check.enabled=true"] {
        let store = mock.store(&[S3, S3_KEYS, encryption, checksum]);
        store.create("small", DATA).await.unwrap();
        store.upload("large", source(pattern(9 * MIB))).await.unwrap();
        store.upload("aborted", source_with(9 * MIB, |_| Ok(DATA))).await.unwrap_err();
        store.get("small", 10).await.unwrap();
        store.delete(&["small".into()]).await.unwrap();
    }

    for request in mock.requests() {
        let creates =
            request.query.contains_key("uploads") || (request.method == "PUT" && request.query.is_empty());
        let header = |name: &str| request.headers.get(name).map(String::as_str);
        assert_eq!(header("x-amz-server-side-encryption"), creates.then_some("aws:kms"));
        assert_eq!(header("x-amz-server-side-encryption-aws-kms-key-id"), creates.then_some("alias/kafka"));
    }
}

#[tokio::test]
async fn errors_quote_the_server_without_the_credentials() {
    let mock =
        Mock::start(|_| rejection(400, "InvalidRequest", "Token 'SECRET' is for another bucket")).await;
    let session = "storage.aws.session.token=SECRET";
    for lines in [[S3, S3_KEYS, session], [GCS, GCS_TOKEN, ""], [AZURE, AZURE_SAS, ""]] {
        let expected = "(InvalidRequest): \"Token [hidden] is for another bucket\"; check the settings";
        assert_fails(mock.store(&lines).put("key", DATA).await, StoreErrorKind::Unavailable, expected);
    }
}
