//! The object stores of the tiered storage tests, and their broker properties. Besides segments, a store
//! contains ownership claims: marker objects that record which cluster owns the bucket prefix.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::watch;

use super::{ConfigPairs, files_in};

const SETTINGS: [(&str, &str); 9] = [
    ("remote.log.storage.system.enable", "true"),
    ("remote.log.manager.task.interval.ms", "50"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
    ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
    ("log.retention.ms", "-1"),
    ("log.retention.check.interval.ms", "30"),
    ("log.initial.task.delay.ms", "0"),
    ("ottla.http.listener", "127.0.0.1:0"),
];

/// The directory backend.
pub struct DirectoryBackend {
    parent: TempDir,
    pub root: String,
}

impl DirectoryBackend {
    pub fn new() -> Self {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("store").display().to_string();
        std::fs::create_dir(&root).unwrap();
        Self { parent, root }
    }

    pub fn settings<'a>(&'a self, overrides: &[(&'a str, &'a str)]) -> ConfigPairs<'a> {
        let backend =
            [("rsm.config.storage.backend.class", "directory"), ("rsm.config.storage.root", &self.root)];
        [&SETTINGS[..], &backend, overrides].concat()
    }

    /// The objects of all topics that have had this name, sorted.
    pub fn objects(&self, topic: &str) -> Vec<PathBuf> {
        let mut topics = files_in(Path::new(&self.root), "");
        topics.retain(|path| path.file_name().unwrap().to_str().unwrap().starts_with(&format!("{topic}-")));
        // A broker can remove a directory at any time.
        let children =
            |dir: PathBuf| dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        let mut all: Vec<_> =
            topics.into_iter().flat_map(children).flat_map(children).filter(|path| path.is_file()).collect();
        all.sort();
        all
    }

    pub fn unmount(&self) {
        std::fs::rename(&self.root, self.parent.path().join("unmounted")).unwrap();
    }

    /// Replaces the root with a link to the root of `other`, so that both are the same store.
    pub fn link_to(&self, other: &Self) {
        self.unmount();
        std::os::unix::fs::symlink(&other.root, &self.root).unwrap();
    }

    pub fn unlink(&self) {
        std::fs::remove_file(&self.root).unwrap();
    }

    pub fn mount(&self) {
        std::fs::rename(self.parent.path().join("unmounted"), &self.root).unwrap();
    }
}

/// The type of a request for a segment's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Upload,
    Read,
    Delete,
}

/// An S3 server on loopback that can delay and reject requests. It stops with the test's runtime.
#[derive(Default)]
pub struct S3Mock {
    pub endpoint: String,
    objects: Mutex<BTreeMap<String, Bytes>>,
    delayed_requests: watch::Sender<Option<(Operation, &'static str)>>,
    requests: Mutex<Vec<(Operation, String)>>,
    denied_operation: Mutex<Option<Operation>>,
    downloaded_bytes: Mutex<usize>,
    /// The year of the mock's clock. If unset, all objects have the same modification time.
    year: Mutex<Option<u16>>,
}

impl S3Mock {
    pub async fn start() -> Arc<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let mock = Arc::new(Self { endpoint, ..Self::default() });
        let router = axum::Router::new().fallback(handle).with_state(Arc::clone(&mock));
        tokio::spawn(axum::serve(listener, router).into_future());
        mock
    }

    pub fn settings<'a>(&'a self, overrides: &[(&'a str, &'a str)]) -> ConfigPairs<'a> {
        let backend = [
            ("rsm.config.storage.backend.class", "s3"),
            ("rsm.config.storage.s3.endpoint.url", &self.endpoint),
            ("rsm.config.storage.s3.bucket.name", "bucket"),
            ("rsm.config.storage.aws.access.key.id", "test"),
            ("rsm.config.storage.aws.secret.access.key", "test"),
            ("rsm.config.storage.attempt.timeout.ms", "120000"),
        ];
        [&SETTINGS[..], &backend, overrides].concat()
    }

    /// Delays requests of this type until [`Self::release`].
    pub fn hold(&self, operation: Operation) {
        self.hold_only(operation, "");
    }

    /// Like [`Self::hold`], but only for keys with this suffix.
    pub fn hold_only(&self, operation: Operation, suffix: &'static str) {
        self.delayed_requests.send_replace(Some((operation, suffix)));
    }

    pub fn release(&self) {
        self.delayed_requests.send_replace(None);
    }

    /// Denies segment uploads or deletions. Ownership claims can still be written.
    pub fn reject(&self, operation: Option<Operation>) {
        *self.denied_operation.lock() = operation;
    }

    /// Sets the store's clock. Each ownership claim is listed as one second newer than the previous one.
    pub fn set_year(&self, year: u16) {
        *self.year.lock() = Some(year);
    }

    /// The bytes of all ranges that were read.
    pub fn downloaded_bytes(&self) -> usize {
        *self.downloaded_bytes.lock()
    }

    /// How many requests have arrived for keys with this suffix.
    pub fn request_count(&self, operation: Operation, suffix: &str) -> usize {
        self.requests.lock().iter().filter(|(kind, key)| *kind == operation && key.ends_with(suffix)).count()
    }

    pub fn segment_objects(&self) -> usize {
        self.objects.lock().keys().filter(|key| !is_ownership_claim(key)).count()
    }

    async fn record_and_delay(&self, operation: Operation, key: &str) {
        if !is_ownership_claim(key) {
            self.requests.lock().push((operation, key.to_owned()));
            let matches = |(held, suffix)| held == operation && key.ends_with(suffix);
            self.delayed_requests.subscribe().wait_for(|held| !held.is_some_and(matches)).await.unwrap();
        }
    }

    fn rejection(&self, operation: Operation, key: &str) -> Option<Response> {
        let is_rejected = *self.denied_operation.lock() == Some(operation) && !is_ownership_claim(key);
        is_rejected
            .then(|| (StatusCode::FORBIDDEN, "<Error><Code>AccessDenied</Code></Error>").into_response())
    }

    /// Lists only the ownership claims, because brokers list nothing else.
    fn list(&self) -> Response {
        let row = |(index, key): (usize, &String)| {
            let (year, second) = self.year.lock().map_or((2026, 0), |year| (year, index));
            let time = format!("<LastModified>{year}-01-01T00:00:{second:02}Z</LastModified>");
            format!("<Contents><Key>{key}</Key><Size>1</Size>{time}</Contents>")
        };
        let rows: Vec<_> =
            self.objects.lock().keys().filter(|key| is_ownership_claim(key)).enumerate().map(row).collect();
        format!("<R>{}</R>", rows.concat()).into_response()
    }

    async fn get(&self, key: &str, headers: &HeaderMap) -> Response {
        self.record_and_delay(Operation::Read, key).await;
        let Some(data) = self.objects.lock().get(key).cloned() else {
            return StatusCode::NOT_FOUND.into_response();
        };
        let Some(range) = headers.get("range") else { return data.into_response() };

        let (first, last) = range.to_str().unwrap().trim_start_matches("bytes=").split_once('-').unwrap();
        let [first, last] = [first, last].map(|bound| bound.parse::<usize>().unwrap().min(data.len() - 1));
        let range = [("content-range", format!("bytes {first}-{last}/{}", data.len()))];
        *self.downloaded_bytes.lock() += last + 1 - first;
        (StatusCode::PARTIAL_CONTENT, range, data.slice(first..=last)).into_response()
    }

    async fn put(&self, key: &str, headers: &HeaderMap, body: Bytes) -> Response {
        self.record_and_delay(Operation::Upload, key).await;
        if let Some(response) = self.rejection(Operation::Upload, key) {
            return response;
        }

        let mut objects = self.objects.lock();
        if headers.contains_key("if-none-match") && objects.contains_key(key) {
            return StatusCode::PRECONDITION_FAILED.into_response();
        }

        objects.insert(key.to_owned(), body);
        StatusCode::OK.into_response()
    }

    async fn delete(&self, body: &str) -> Response {
        let keys: Vec<_> =
            body.split("<Key>").skip(1).map(|element| element.split('<').next().unwrap()).collect();
        self.record_and_delay(Operation::Delete, keys[0]).await;
        if let Some(response) = self.rejection(Operation::Delete, keys[0]) {
            return response;
        }
        self.objects.lock().retain(|key, _| !keys.contains(&key.as_str()));
        "<R><Deleted><Key>key</Key></Deleted></R>".into_response()
    }
}

async fn handle(
    State(mock): State<Arc<S3Mock>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> impl IntoResponse {
    let response = match (method.as_str(), uri.path().strip_prefix("/bucket/").unwrap_or_default()) {
        ("GET", "") => mock.list(),
        ("GET", key) => mock.get(key, &headers).await,
        ("PUT", key) => mock.put(key, &headers, body).await,
        ("POST", "") => mock.delete(str::from_utf8(&body).unwrap()).await,
        _ => StatusCode::NOT_IMPLEMENTED.into_response(),
    };
    ([("etag", "tag"), ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT")], response)
}

fn is_ownership_claim(key: &str) -> bool {
    key.starts_with("ottla-claims/")
}
