//! A model of the XML API that S3 and GCS share.

use std::collections::BTreeMap;

use super::mock::{Mock, Reply, Request};
use super::*;

#[derive(Default)]
struct FakeBucket {
    objects: BTreeMap<String, Bytes>,
    parts: BTreeMap<(String, String), Bytes>,
}

/// Serves a bucket. A reply from `fault` replaces the bucket's.
pub async fn start(mut fault: impl FnMut(&Request) -> Option<Reply> + Send + 'static) -> Arc<Mock> {
    let mut bucket = FakeBucket::default();
    Mock::start(move |request| fault(request).unwrap_or_else(|| bucket.handle(request))).await
}

impl FakeBucket {
    fn handle(&mut self, request: &Request) -> Reply {
        let key = request.path.strip_prefix("/bucket/").unwrap_or_default().to_owned();
        let has = |name| request.query.contains_key(name) || request.headers.contains_key(name);
        let exists = self.objects.contains_key(&key);

        match request.method.as_str() {
            "GET" if has("list-type") => return self.list(request),
            "GET" if exists => return read(&self.objects[&key], request),
            "PUT" if exists && (has("if-none-match") || has("x-goog-if-generation-match")) => {
                return Reply::error(412, "PreconditionFailed");
            }
            "PUT" if has("partNumber") => {
                self.parts.insert((key, request.query["partNumber"].clone()), request.body.clone());
            }
            "PUT" => drop(self.objects.insert(key, request.body.clone())),
            "POST" if has("uploads") => return Reply::new(200, "<R><UploadId>1</UploadId></R>"),
            "POST" if has("uploadId") => {
                let numbers = elements(request, "PartNumber").into_iter();
                let parts: Vec<_> =
                    numbers.map(|number| self.parts.remove(&(key.clone(), number)).unwrap()).collect();
                self.objects.insert(key, parts.concat().into());
                return Reply::new(200, "<R><ETag>tag</ETag></R>");
            }
            "POST" if has("delete") => {
                let keys = elements(request, "Key");
                assert!(keys.len() <= 1000);
                self.objects.retain(|key, _| !keys.contains(key));
                return Reply::new(200, "<R><Deleted><Key>key</Key></Deleted></R>");
            }
            "DELETE" if has("uploadId") => self.parts.retain(|(part_key, _), _| *part_key != key),
            "DELETE" if exists => drop(self.objects.remove(&key)),
            _ => return Reply::error(404, "NoSuchKey"),
        }

        Reply::new(200, "")
    }

    /// Lists one key per page, in descending order.
    fn list(&self, request: &Request) -> Reply {
        let page: usize = request.query.get("continuation-token").map_or(0, |token| token.parse().unwrap());
        let key = self.objects.keys().rev().filter(|key| key.starts_with(&request.query["prefix"])).nth(page);
        let Some(key) = key else { return Reply::new(200, "<R></R>") };
        let details = "<Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
        let next = format!("<NextContinuationToken>{}</NextContinuationToken>", page + 1);
        Reply::new(200, format!("<R><Contents><Key>{key}</Key>{details}</Contents>{next}</R>"))
    }
}

fn read(data: &Bytes, request: &Request) -> Reply {
    let Some(range) = request.headers.get("range") else { return Reply::new(200, data.clone()) };
    let (first, last) = range.trim_start_matches("bytes=").split_once('-').unwrap();
    let first: usize = first.parse().unwrap();
    let last: usize = last.parse().unwrap();
    if first >= data.len() {
        return Reply::error(416, "InvalidRange");
    }

    let last = last.min(data.len() - 1);
    let range = format!("bytes {first}-{last}/{}", data.len());
    Reply::new(206, data.slice(first..=last)).header("content-range", range)
}

fn elements(request: &Request, name: &str) -> Vec<String> {
    let body = String::from_utf8_lossy(&request.body);
    body.split(&format!("<{name}>")).skip(1).map(|rest| rest.split('<').next().unwrap().to_owned()).collect()
}
