use std::fs;

use tempfile::NamedTempFile;

use super::mock::{Mock, Reply, Request};
use super::*;
use crate::StoreErrorKind::AccessDenied;

/// A store whose credentials come from a file.
struct Rotation {
    file: NamedTempFile,
    mock: Arc<Mock>,
    store: Arc<dyn Store>,
}

impl Rotation {
    async fn new(lines: &[&str], key: &str) -> Self {
        let file = NamedTempFile::new().unwrap();
        let mock = Mock::start(|_| Reply::new(200, DATA)).await;
        let store = mock.store(&[&lines.join("\n"), &format!("{key}={}", file.path().display())]);
        Self { file, mock, store }
    }

    async fn request_with(&self, content: &str) -> Request {
        fs::write(&self.file, format!("\u{feff}{content}\r\n")).unwrap();
        self.store.get("key", 10).await.unwrap();
        self.mock.last()
    }

    async fn rejects(&self, content: &str, problem: &str) {
        fs::write(&self.file, content).unwrap();
        assert_fails(self.store.get("key", 10).await, AccessDenied, problem);
    }
}

#[tokio::test]
async fn a_part_is_signed_again_when_credentials_expire_during_an_upload() {
    let directory = tempfile::tempdir().unwrap();
    let [current, next] = ["old", "new"].map(|id| {
        let path = directory.path().join(id);
        fs::write(&path, format!("aws.access.key.id={id}\naws.secret.access.key={id}")).unwrap();
        path
    });
    let property = format!("storage.aws.credentials.file={}", current.display());

    let mock = fake_bucket::start(move |request| {
        if request.query.contains_key("partNumber") && next.exists() {
            fs::rename(&next, &current).unwrap();
        }
        let expired = !next.exists() && request.headers["authorization"].contains("Credential=old/");
        expired.then(|| Reply::error(400, "ExpiredToken"))
    })
    .await;
    let store = mock.store(&[S3, &property]);

    let data = pattern(9 * MIB);
    store.upload("key", source(data.clone())).await.unwrap();

    assert!(store.get("key", 9 * MIB).await.unwrap() == data);
    assert!(mock.count("PUT") > 2);
    assert_eq!((mock.count("POST"), mock.count("DELETE")), (2, 0));
}

#[tokio::test]
async fn s3_key_files_rotate() {
    let s3 = Rotation::new(&[S3, "storage.aws.secret.access.key=s"], "storage.aws.access.key.id.file").await;
    s3.rejects("\n", "is empty").await;
    s3.rejects("SECRET\nSECRET", "line break").await;
    fs::remove_file(&s3.file).unwrap();
    assert_fails(s3.store.get("key", 10).await, AccessDenied, s3.file.path().to_str().unwrap());
    for id in ["one", "two"] {
        assert!(s3.request_with(id).await.headers["authorization"].contains(&format!("Credential={id}/")));
    }
}

#[tokio::test]
async fn the_s3_credentials_file_holds_java_properties() {
    let s3 = Rotation::new(&[S3], "storage.aws.credentials.file").await;
    s3.rejects("aws.access.key.id=SECRET", "does not set aws.secret.access.key").await;
    let text = "rsm.config.storage.aws.access.key.id = id\r\naws.secret.access.key: s\r\n\
        aws.session.token=t\\=\\=\r\n#aws.session.token=old";
    let headers = s3.request_with(text).await.headers;
    assert!(headers["authorization"].contains("Credential=id/"));
    assert_eq!(headers["x-amz-security-token"], "t==");
}

#[tokio::test]
async fn gcs_files_rotate() {
    let gcs = Rotation::new(&[GCS], "storage.gcs.credentials.path").await;
    for content in ["\"SECRET\"", r#"{"type":"external_account"}"#] {
        gcs.rejects(content, "service account key").await;
    }
    assert_eq!(gcs.request_with(r#"{"access_token":"t"}"#).await.headers["authorization"], "Bearer t");
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap().serialize_pem();
    let account = serde_json::json!({"private_key": key, "private_key_id": "1", "client_email": "a@b.test"});
    assert!(gcs.request_with(&account.to_string()).await.headers["authorization"].starts_with("Bearer eyJ"));
}

#[tokio::test]
async fn azure_files_rotate() {
    let sas = Rotation::new(&[AZURE], "storage.azure.sas.token.file").await;
    assert_eq!(sas.request_with("?sv=1&sig=a%2B%3D").await.query["sig"], "a+=");
    assert_eq!(sas.request_with("sv=1&sig=b").await.query["sig"], "b");
    let key = Rotation::new(&[AZURE, "storage.azure.account.name=a"], "storage.azure.account.key.file").await;
    key.rejects("SECRET!", "not base64").await;
    assert!(key.request_with("a2V5").await.headers["authorization"].starts_with("SharedKey a:"));
}
