//! Tests of whole stores. Every endpoint that they contact is a mock on the loopback interface.

mod config;
mod contract;
mod credentials;
mod directory;
mod failures;
mod fake_bucket;
mod identity;
mod listing;
mod mock;
mod network;
mod policies;
mod reference_page;
mod uploads;

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::{Store, StoreConfig, StoreConfigError, StoreError, StoreErrorKind, UploadSource};

const MIB: usize = 1 << 20;
const DATA: Bytes = Bytes::from_static(b"0123456789");

const S3: &str = "storage.backend.class=s3\nstorage.s3.bucket.name=bucket";
const GCS: &str = "storage.backend.class=gcs\nstorage.gcs.bucket.name=bucket";
const AZURE: &str = "storage.backend.class=azure\nstorage.azure.container.name=bucket";
const S3_KEYS: &str = "storage.aws.access.key.id=id\nstorage.aws.secret.access.key=SECRET";
const GCS_TOKEN: &str = r#"storage.gcs.credentials.json={"access_token":"SECRET"}"#;
const AZURE_SAS: &str = "storage.azure.sas.token=?sv=1&sig=SECRET";

/// Parses `key=value` lines. The last value of a key applies.
fn parse(lines: &[&str]) -> Result<StoreConfig, StoreConfigError> {
    let pairs = lines.iter().flat_map(|text| text.lines()).filter_map(|line| line.trim().split_once('='));
    StoreConfig::parse(&pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

fn open(lines: &[&str]) -> Arc<dyn Store> {
    let mut config = parse(lines).unwrap();
    config.timeouts.backoff = Duration::from_millis(1);
    crate::open(&config).unwrap()
}

fn open_directory(root: &std::path::Path) -> Arc<dyn Store> {
    open(&["storage.backend.class=directory", &format!("storage.root={}", root.display())])
}

#[track_caller]
fn assert_fails<T: Debug>(outcome: Result<T, StoreError>, kind: StoreErrorKind, text: &str) {
    let error = outcome.unwrap_err();
    assert_eq!(error.kind, kind, "{error}");
    assert!(error.message.contains(text) && !error.message.contains("SECRET"), "{error}");
}

async fn until(condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), poll).await.unwrap();
}

/// Its period is prime, so parts differ from each other.
fn pattern(length: usize) -> Bytes {
    Bytes::from((0..251).collect::<Vec<u8>>().repeat(length / 251 + 1)).slice(..length)
}

struct TestSource<F>(usize, F);

impl<F: Fn(Range<usize>) -> io::Result<Bytes> + Send + Sync> UploadSource for TestSource<F> {
    fn size(&self) -> u64 {
        self.0 as u64
    }

    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        self.1(range.start.try_into().unwrap()..range.end.try_into().unwrap())
    }
}

fn source_with(
    size: usize,
    read: impl Fn(Range<usize>) -> io::Result<Bytes> + Send + Sync + 'static,
) -> Arc<dyn UploadSource> {
    Arc::new(TestSource(size, read))
}

fn source(data: Bytes) -> Arc<dyn UploadSource> {
    source_with(data.len(), move |range| Ok(data.slice(range)))
}
