//! The S3 operations of the discarding store. A discarded object is listed, but reading it fails.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use bytes::Bytes;

use super::http::{Request, Response};

/// The client treats this time as unknown.
const LAST_MODIFIED: &str = "<LastModified>1970-01-01T00:00:00Z</LastModified>";

#[derive(Default)]
pub(super) struct Bucket {
    objects: BTreeMap<String, Object>,
    /// The parts of open multipart uploads, by upload ID and part number.
    uploads: BTreeMap<String, BTreeMap<u32, Object>>,
    last_upload_id: u64,
}

struct Object {
    size: usize,
    /// `None` if it was discarded.
    content: Option<Bytes>,
}

impl Bucket {
    /// `body` is `None` if it was discarded.
    pub fn handle(&mut self, request: &Request, body: Option<Bytes>) -> anyhow::Result<Response> {
        // The path is /BUCKET/KEY.
        let key = request.path.splitn(3, '/').nth(2).unwrap_or_default();
        let has = |name: &str| request.query.contains_key(name);
        let upload_id = request.parameter("uploadId");
        let object = Object { size: request.body_bytes, content: body };

        match request.method.as_str() {
            "GET" if has("list-type") => Ok(self.list(request)),
            "GET" => self.read(key, request),
            "PUT" if has("uploadId") => {
                let parts = self.uploads.get_mut(upload_id).context("unknown upload ID")?;
                parts.insert(request.parameter("partNumber").parse()?, object);
                Ok(Response::ok(""))
            }
            "PUT" if request.headers.contains_key("if-none-match") && self.objects.contains_key(key) => {
                Ok(Response::error(412, "PreconditionFailed"))
            }
            "PUT" => {
                self.objects.insert(key.to_owned(), object);
                Ok(Response::ok(""))
            }
            "POST" if has("uploads") => Ok(self.start_upload()),
            "POST" if has("uploadId") => self.complete_upload(key, upload_id),
            "POST" if has("delete") => {
                Ok(self.delete(std::str::from_utf8(&object.content.unwrap_or_default())?))
            }
            "DELETE" if has("uploadId") => {
                self.uploads.remove(upload_id);
                Ok(Response::ok(""))
            }
            method => bail!("{method} {} is not supported", request.path),
        }
    }

    /// Returns all keys in one page.
    fn list(&self, request: &Request) -> Response {
        let prefix = request.parameter("prefix");
        let entries = self
            .objects
            .range(prefix.to_owned()..)
            .take_while(|(key, _)| key.starts_with(prefix))
            .filter(|(key, _)| key.as_str() > request.parameter("start-after"))
            .map(|(key, Object { size, .. })| {
                format!("<Contents><Key>{key}</Key><Size>{size}</Size>{LAST_MODIFIED}</Contents>")
            });
        document("ListBucketResult", &entries.collect::<String>())
    }

    fn read(&self, key: &str, request: &Request) -> anyhow::Result<Response> {
        let Some(object) = self.objects.get(key) else { return Ok(Response::error(404, "NoSuchKey")) };
        let Some(content) = &object.content else {
            eprintln!("warning: a client tried to read the discarded object {key}; use --store minio");
            return Ok(Response::error(403, "InvalidObjectState"));
        };
        let Some(range) = request.headers.get("range") else { return Ok(Response::ok(content.clone())) };

        let (first, last) = range.trim_start_matches("bytes=").split_once('-').context("malformed range")?;
        let start = first.parse::<usize>()?;
        let end = last.parse::<usize>()?.saturating_add(1).min(content.len());
        if start >= end {
            return Ok(Response::error(416, "InvalidRange"));
        }

        let content_range = Some(format!("bytes {start}-{}/{}", end - 1, content.len()));
        Ok(Response { status: 206, content_range, body: content.slice(start..end) })
    }

    fn start_upload(&mut self) -> Response {
        self.last_upload_id += 1;
        self.uploads.insert(self.last_upload_id.to_string(), BTreeMap::new());
        document("InitiateMultipartUploadResult", &format!("<UploadId>{}</UploadId>", self.last_upload_id))
    }

    fn complete_upload(&mut self, key: &str, upload_id: &str) -> anyhow::Result<Response> {
        let parts = self.uploads.remove(upload_id).context("unknown upload ID")?;
        let size = parts.values().map(|part| part.size).sum();
        let contents: Option<Vec<Bytes>> = parts.into_values().map(|part| part.content).collect();
        let content = contents.map(|contents| Bytes::from(contents.concat()));

        self.objects.insert(key.to_owned(), Object { size, content });
        Ok(document("CompleteMultipartUploadResult", "<ETag>0</ETag>"))
    }

    fn delete(&mut self, xml: &str) -> Response {
        let mut deleted = Vec::new();
        for (key, _) in xml.split("<Key>").filter_map(|rest| rest.split_once("</Key>")) {
            self.objects.remove(key);
            deleted.push(format!("<Deleted><Key>{key}</Key></Deleted>"));
        }
        document("DeleteResult", &deleted.concat())
    }
}

fn document(root: &str, content: &str) -> Response {
    Response::ok(format!("<{root}>{content}</{root}>"))
}
