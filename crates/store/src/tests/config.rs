//! These tests have no runtime and send no requests.

use std::collections::BTreeMap;

use super::*;
use crate::config::Backend;

const REGION: &str = "storage.s3.region=eu-west-1";
const LOOPBACK: &str = "storage.s3.endpoint.url=https://127.0.0.1:1
    storage.gcs.endpoint.url=https://127.0.0.1:1
    storage.azure.endpoint.url=https://127.0.0.1:1
    storage.azure.account.name=account";

#[track_caller]
fn assert_rejected<T: Debug>(outcome: Result<T, StoreConfigError>, text: &str) {
    let message = outcome.unwrap_err().to_string();
    assert!(message.contains(text) && !message.contains("SECRET"), "{message}");
}

fn endpoint(lines: &[&str]) -> String {
    let Backend::Cloud(cloud) = parse(lines).unwrap().backend else { panic!("not a cloud") };
    cloud.endpoint
}

#[test]
fn aivens_classes_and_tuning_are_accepted() {
    let tuning = "key.prefix=a/b-\nchunk.size=4194304\nfetch.chunk.cache.size=1\nencryption.enabled=false";
    for (class, lines, location) in [
        ("s3.S3Storage", [S3, S3_KEYS, REGION], "s3://bucket/a/b-"),
        ("gcs.GcsStorage", [GCS, GCS_TOKEN, ""], "gs://bucket/a/b-"),
        ("azure.AzureBlobStorage", [AZURE, AZURE_SAS, "storage.azure.account.name=a"], "azure://bucket/a/b-"),
        ("filesystem.FileSystemStorage", ["storage.root=/tier/", "", ""], "file:///tier/a/b-"),
    ] {
        let class = format!("storage.backend.class=io.aiven.kafka.tieredstorage.storage.{class}");
        let config = parse(&[&lines.join("\n"), &class, tuning]).unwrap();
        assert_eq!((config.location().as_str(), config.warnings), (location, vec![]));
    }
}

#[test]
fn ignored_properties_are_named_in_warnings() {
    for key in ["compression.enabled", "upload.rate.limit.bytes.per.second", "storage.root", "key.prefx"] {
        let warnings = parse(&[S3, S3_KEYS, REGION, &format!("{key}=true")]).unwrap().warnings;
        assert!(
            matches!(&warnings[..], [warning] if warning.starts_with(&format!("rsm.config.{key} is ignored")))
        );
    }
}

#[test]
fn invalid_and_unsupported_properties_are_named_in_errors() {
    for (key, values) in [
        ("storage.backend.class", &["", "hdfs"][..]),
        ("key.prefix", &["/a", "a//", "a/../", "./", "a\\b", "a\tb", ".ottla-staging/"]),
        ("key.prefix.mask", &["true"]),
        ("encryption.enabled", &["TRUE", "yes"]),
        ("segment.format", &["iceberg"]),
        ("iceberg.namespace", &["a"]),
        ("storage.proxy.host", &["a"]),
        ("storage.proxy.url", &["a:3128", "https://a", "http://a/b", "http://u:SECRET@a"]),
        ("storage.upload.buffer.bytes", &["0", "8388607", "2147483649", "1g"]),
        ("storage.s3.sse.algorithm", &["sse-c", "true"]),
        ("storage.s3.sse.kms.key.id", &["SECRET"]),
        ("storage.aws.certificate.check.enabled", &["false"]),
        ("storage.aws.credentials.provider.class", &["a.InstanceProfileCredentialsProvider"]),
        ("storage.aws.secret.access.key", &[""]),
        ("storage.aws.secret.access.key.file", &["/both"]),
        ("storage.s3.bucket.name", &["", "s3://a", "a/b", ".."]),
        ("storage.s3.region", &["", "a.test/"]),
        ("storage.s3.endpoint.url", &["a:9000", "ftp://a", "http://u:SECRET@a", "http://a:99999", "http://"]),
        ("storage.s3.storage.class", &["GLACIER"]),
        ("storage.operation.timeout.ms", &["0", "-1", "1s"]),
    ] {
        for value in values {
            assert_rejected(parse(&[S3, S3_KEYS, REGION, &format!("{key}={value}")]), key);
        }
    }
    assert_rejected(parse(&[S3, S3_KEYS, "storage.s3.endpoint.url=http://a\nstorage.ca.file=/ca"]), "TLS");
}

#[test]
fn exactly_one_source_of_credentials_is_required() {
    let identity = "storage.workload.identity=true";
    let issuer = "storage.workload.identity.endpoint.url=http://127.0.0.1:1";
    for (backend, credentials) in [(S3, S3_KEYS), (GCS, GCS_TOKEN), (AZURE, AZURE_SAS)] {
        assert_rejected(parse(&[backend, LOOPBACK]), "no credentials");
        assert_rejected(parse(&[backend, LOOPBACK, credentials, identity, issuer]), "several sources");

        let config = parse(&[backend, LOOPBACK, credentials]).unwrap();
        assert!(!format!("{config:?} {:?}", crate::open(&config).unwrap()).contains("SECRET"));
    }

    assert_rejected(parse(&[GCS, "storage.gcs.credentials.default=true"]), "not supported");
    assert_rejected(parse(&[GCS, identity]), "endpoint.url is required");
}

#[test]
fn malformed_inline_credentials_and_ca_files_fail_to_open() {
    let open = |backend, line| crate::open(&parse(&[backend, LOOPBACK, S3_KEYS, line]).unwrap());
    assert_rejected(open(GCS, "storage.gcs.credentials.json=SECRET"), "credentials.json");
    assert_rejected(open(AZURE, "storage.azure.account.key=SECRET!"), "account.key");
    assert_rejected(open(S3, "storage.ca.file=/dev/null"), "no certificate");
}

#[test]
fn endpoints_follow_from_the_properties() {
    let s3 = |line| endpoint(&[S3, S3_KEYS, REGION, line]);
    assert_eq!(s3(""), "https://bucket.s3.eu-west-1.amazonaws.com");
    assert_eq!(s3("storage.s3.bucket.name=a.b"), "https://s3.eu-west-1.amazonaws.com");
    assert_eq!(s3("storage.s3.region=cn-north-1"), "https://bucket.s3.cn-north-1.amazonaws.com.cn");
    assert_eq!(s3("storage.s3.endpoint.url=HTTPS://S3.test:443/"), "https://s3.test");

    let hosted = |line| endpoint(&[S3, S3_KEYS, "storage.s3.path.style.access.enabled=false", line]);
    assert_eq!(hosted("storage.s3.endpoint.url=http://s3.test:9000"), "http://bucket.s3.test:9000");
    assert_eq!(hosted("storage.s3.endpoint.url=http://[::1]:9000"), "http://[::1]:9000");

    let azure = |text| endpoint(&[AZURE, &format!("storage.azure.connection.string={text}")]);
    assert_eq!(azure("AccountName=a;AccountKey=aw==;"), "https://a.blob.core.windows.net");
    assert_eq!(azure("AccountName=a;AccountKey=aw==;EndpointSuffix=test"), "https://a.blob.test");
    assert_eq!(azure("BlobEndpoint=http://b.test/a/;SharedAccessSignature=sig=1"), "http://b.test/a");
}

#[test]
fn the_upload_budget_can_be_set() {
    let budget_mib = |value: &str| {
        let pairs = [("backend.class", "directory"), ("root", "/tier"), ("upload.buffer.bytes", value)];
        let properties =
            BTreeMap::from(pairs.map(|(key, value)| (format!("storage.{key}"), value.to_owned())));
        StoreConfig::parse(&properties).unwrap().upload_budget_bytes / MIB
    };

    assert_eq!(["", "67108864"].map(budget_mib), [192, 64]);
}
