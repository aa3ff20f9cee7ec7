//! The part of HTTP/1.1 that the broker's S3 client uses.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};

use anyhow::{Context as _, ensure};
use bytes::Bytes;

pub(super) struct Request {
    pub method: String,
    /// Not decoded, because the brokers' keys need no escaping.
    pub path: String,
    pub query: BTreeMap<String, String>,
    /// The names are in lower case.
    pub headers: BTreeMap<String, String>,
    pub body_bytes: usize,
}

pub(super) struct Response {
    pub status: u16,
    pub content_range: Option<String>,
    pub body: Bytes,
}

impl Request {
    /// Returns `None` if the connection ended between requests.
    pub fn read_head(stream: &mut impl BufRead) -> anyhow::Result<Option<Self>> {
        let mut lines = stream.lines();
        let Some(first) = lines.next().transpose()? else { return Ok(None) };
        let mut words = first.split(' ');
        let (method, target) = words.next().zip(words.next()).context("malformed request line")?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));

        let mut headers = BTreeMap::<String, String>::new();
        for line in lines {
            let line = line?;
            let Some((name, value)) = line.split_once(':') else { break };
            headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }
        ensure!(!headers.contains_key("transfer-encoding"), "{path}: chunked requests are not supported");

        Ok(Some(Self {
            method: method.to_owned(),
            path: path.to_owned(),
            query: form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
            body_bytes: headers.get("content-length").map_or(Ok(0), |length| length.parse::<usize>())?,
            headers,
        }))
    }

    /// Consumes the body, and returns it if `keep` is set.
    pub fn read_body(&self, stream: &mut impl BufRead, keep: bool) -> io::Result<Option<Bytes>> {
        let mut body = Vec::new();
        let mut remaining = self.body_bytes;
        while remaining > 0 {
            let buffered = stream.fill_buf()?;
            let chunk = buffered.get(..remaining).unwrap_or(buffered);
            if chunk.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if keep {
                body.extend_from_slice(chunk);
            }

            let length = chunk.len();
            stream.consume(length);
            remaining -= length;
        }
        Ok(keep.then(|| Bytes::from(body)))
    }

    /// A query parameter, which is empty if it is absent.
    pub fn parameter(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }
}

impl Response {
    pub fn ok(body: impl Into<Bytes>) -> Self {
        Self { status: 200, content_range: None, body: body.into() }
    }

    pub fn error(status: u16, code: &str) -> Self {
        Self { status, ..Self::ok(format!("<Error><Code>{code}</Code></Error>")) }
    }

    pub fn write(&self, stream: &mut impl Write) -> io::Result<()> {
        let status = self.status;
        let length = self.body.len();
        // The client requires an entity tag, but never compares it.
        let mut head = format!("HTTP/1.1 {status} \r\nETag: \"0\"\r\nContent-Length: {length}\r\n");
        head.extend(self.content_range.iter().map(|range| format!("Content-Range: {range}\r\n")));
        head.push_str("\r\n");

        stream.write_all(head.as_bytes())?;
        stream.write_all(&self.body)?;
        stream.flush()
    }
}
