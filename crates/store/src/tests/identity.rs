use super::mock::{Delivery, Mock, Reply, Request, form};
use super::*;
use crate::config::identity::WorkloadIdentity;

/// Returns the last requests to the token server and to the store, after a rejection and two reads.
async fn exchange(lines: &[&str], response: &'static str, exchanges: usize) -> (Request, Request) {
    let mut rejections = (0..3).map(|_| Reply::error(404, "NoSuchKey"));
    let issuer = Mock::start(move |_| rejections.next().unwrap_or_else(|| Reply::new(200, response))).await;
    let bucket = Mock::start(|_| Reply::new(200, DATA)).await;
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "SECRET").unwrap();
    let store = bucket.store(&[
        &lines.join("\n"),
        "storage.workload.identity=true",
        &format!("storage.workload.identity.endpoint.url={}", issuer.url),
        &format!("storage.workload.identity.token.file={}", token.path().display()),
    ]);

    assert_fails(store.get("key", 10).await, StoreErrorKind::AccessDenied, "responded with 404");
    for _ in 0..2 {
        store.get("key", 10).await.unwrap();
    }

    assert_eq!((issuer.requests().len(), bucket.requests().len()), (3 + exchanges, 2));
    (issuer.last(), bucket.last())
}

#[tokio::test]
async fn irsa() {
    let response = "<R><AssumeRoleWithWebIdentityResult><Credentials><SessionToken>t</SessionToken>\
        <AccessKeyId>id</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
        <Expiration>2126-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>";
    let (login, read) = exchange(&[S3, "storage.workload.identity.role.arn=arn:role"], response, 1).await;
    assert_eq!([&login.query["RoleArn"], &login.query["WebIdentityToken"]], ["arn:role", "SECRET"]);
    assert_eq!(read.headers["x-amz-security-token"], "t");
}

#[tokio::test]
async fn eks_pod_identity() {
    let json = r#"{"AccessKeyId":"i","SecretAccessKey":"s","Token":"t","Expiration":"2126-01-01T00:00:00Z"}"#;
    let (login, read) = exchange(&[S3], json, 1).await;
    assert_eq!(login.headers["authorization"], "SECRET");
    assert_eq!(read.headers["x-amz-security-token"], "t");
}

#[tokio::test]
async fn gke_caches_a_token_until_it_is_about_to_expire() {
    let (login, read) = exchange(&[GCS], r#"{"access_token":"t","expires_in":3599}"#, 1).await;
    assert_eq!(login.headers["metadata-flavor"], "Google");
    assert_eq!(read.headers["authorization"], "Bearer t");
    exchange(&[GCS], r#"{"access_token":"t","expires_in":30}"#, 2).await;
}

#[tokio::test]
async fn azure() {
    let ids = "storage.workload.identity.client.id=client\nstorage.workload.identity.tenant.id=tenant";
    let (login, read) = exchange(&[AZURE, ids], r#"{"access_token":"t","expires_in":3599}"#, 1).await;
    assert_eq!(login.path, "/tenant/oauth2/v2.0/token");
    assert_eq!(form(&login.body)["client_assertion"], "SECRET");
    assert_eq!(read.headers["authorization"], "Bearer t");
}

#[test]
fn workload_identity_settings_come_only_from_injected_variables() {
    fn all(name: &str) -> Option<String> {
        let is_url = name.ends_with("_URI") || name.ends_with("_HOST");
        Some(if is_url { "https://issuer.test/" } else { name }.to_owned())
    }

    let identity = WorkloadIdentity::default();
    let irsa = identity.aws("eu-west-1", all).unwrap();
    assert_eq!(irsa.endpoint, "https://sts.eu-west-1.amazonaws.com");
    assert_eq!(irsa.token_file, "AWS_WEB_IDENTITY_TOKEN_FILE");

    let pod = identity.aws("eu-west-1", |name| all(name).filter(|_| name.contains("CONTAINER"))).unwrap();
    assert_eq!((pod.endpoint.as_str(), pod.role_arn), ("https://issuer.test", None));
    assert_eq!(identity.azure(all).unwrap().endpoint, "https://issuer.test");

    assert!(identity.aws("eu-west-1", |_| None).unwrap_err().to_string().contains("neither IRSA"));
    assert!(identity.azure(|_| None).unwrap_err().to_string().contains("AZURE_CLIENT_ID"));
}

#[test]
fn irsa_prefers_the_region_of_the_pod() {
    let irsa =
        WorkloadIdentity::default().aws("eu-west-1", |name| Some(name.replace("AWS_REGION", "us-east-2")));
    assert_eq!(irsa.unwrap().endpoint, "https://sts.us-east-2.amazonaws.com");
}

#[tokio::test]
async fn a_store_opens_without_its_injected_identity() {
    let issuer = Mock::start(|_| Reply::error(403, "AccessDenied")).await;
    let bucket = Mock::start(|_| Reply::new(200, DATA)).await;
    let endpoint = format!("storage.workload.identity.endpoint.url={}", issuer.url);

    for cloud in [S3, AZURE] {
        let store = bucket.store(&[cloud, "storage.workload.identity=true", &endpoint]);
        assert_fails(store.get("key", 10).await, StoreErrorKind::AccessDenied, "failed to get credentials");
    }
    assert!(bucket.requests().is_empty());
}

#[tokio::test]
async fn an_outage_of_the_token_service_is_not_denied_access() {
    use StoreErrorKind::{AccessDenied, Unavailable};

    let azure = "storage.workload.identity.client.id=client\nstorage.workload.identity.tenant.id=tenant";
    let token = tempfile::NamedTempFile::new().unwrap();
    let token_file = format!("storage.workload.identity.token.file={}", token.path().display());
    let bucket = Mock::start(|_| Reply::new(200, DATA)).await;

    for (status, code, delivery, kind) in [
        (503, "ServiceUnavailable", Delivery::Complete, Unavailable),
        (429, "TooManyRequests", Delivery::Complete, Unavailable),
        (400, "Throttling", Delivery::Complete, Unavailable),
        (200, "", Delivery::HalfThenClose, Unavailable),
        (400, "InvalidIdentityToken", Delivery::Complete, AccessDenied),
        (403, "AccessDenied", Delivery::Complete, AccessDenied),
    ] {
        let issuer = Mock::start(move |_| Reply::error(status, code).delivered(delivery)).await;
        let endpoint = format!("storage.workload.identity.endpoint.url={}", issuer.url);
        for (cloud, ids) in [(S3, "storage.workload.identity.role.arn=arn:role"), (GCS, ""), (AZURE, azure)] {
            let store = bucket.store(&[cloud, ids, "storage.workload.identity=true", &endpoint, &token_file]);
            assert_fails(store.get("key", 10).await, kind, "failed to get credentials");
        }
    }
}
