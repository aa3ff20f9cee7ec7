//! A scripted HTTP server that can also hang and truncate responses.

use std::collections::BTreeMap;
use std::fmt::Display;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

pub fn tls_acceptor(certificate: &rcgen::Certificate, key: &rcgen::KeyPair) -> TlsAcceptor {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.unwrap().with_no_client_auth();

    let key = key.serialize_der().try_into().unwrap();
    Arc::new(builder.with_single_cert(vec![certificate.der().clone()], key).unwrap()).into()
}

#[derive(Clone)]
pub struct Request {
    pub connection: usize,
    pub method: String,
    /// Percent-decoded.
    pub path: String,
    pub query: BTreeMap<String, String>,
    pub headers: BTreeMap<String, String>,
    pub body: Bytes,
}

pub struct Reply {
    head: String,
    body: Bytes,
    delivery: Delivery,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Delivery {
    Complete,
    Never,
    HalfThenClose,
    HalfThenHang,
}

type Handler = Box<dyn FnMut(&Request) -> Reply + Send>;

pub struct Mock {
    pub url: String,
    requests: Mutex<Vec<Request>>,
    handler: Mutex<Handler>,
    /// The pause after each 64 KiB of a request's body.
    pub receive_pause: Mutex<Duration>,
}

impl Reply {
    pub fn new(status: u16, body: impl Into<Bytes>) -> Self {
        let body = body.into();
        let head = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n", body.len());
        let reply = Self { head, body, delivery: Delivery::Complete };
        reply.header("etag", "tag").header("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT")
    }

    /// Like S3's errors, it repeats a credential.
    pub fn error(status: u16, code: &str) -> Self {
        Self::new(status, format!("<Error><Code>{code}</Code><Token-0>SECRET</Token-0></Error>"))
    }

    pub fn header(self, name: &str, value: impl Display) -> Self {
        Self { head: format!("{}{name}: {value}\r\n", self.head), ..self }
    }

    pub fn delivered(self, delivery: Delivery) -> Self {
        Self { delivery, ..self }
    }
}

impl Mock {
    pub async fn start(handler: impl FnMut(&Request) -> Reply + Send + 'static) -> Arc<Self> {
        Self::listen(None, Box::new(handler)).await
    }

    pub async fn listen(tls: Option<TlsAcceptor>, handler: Handler) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        // A small buffer keeps the sender from running far ahead of a slow receiver.
        socket2::SockRef::from(&listener).set_recv_buffer_size(128 << 10).unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let (requests, receive_pause) = Default::default();
        let mock = Arc::new(Self { url, requests, handler: Mutex::new(handler), receive_pause });

        let server = mock.clone();
        tokio::spawn(async move {
            for connection in 0..usize::MAX {
                let (stream, _) = listener.accept().await.unwrap();
                stream.set_nodelay(true).unwrap();
                let server = server.clone();
                let tls = tls.clone();
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => server.serve(tls.accept(stream).await.ok()?, connection).await,
                        None => server.serve(stream, connection).await,
                    }
                });
            }
        });

        mock
    }

    /// Opens a store of any cloud with this server as its endpoint.
    pub fn store(&self, lines: &[&str]) -> Arc<dyn Store> {
        let endpoints =
            ["s3", "gcs", "azure"].map(|backend| format!("storage.{backend}.endpoint.url={}", self.url));
        open(&[&lines.join("\n"), &endpoints.join("\n")])
    }

    pub fn all_stores(&self) -> [Arc<dyn Store>; 3] {
        [[S3, S3_KEYS], [GCS, GCS_TOKEN], [AZURE, AZURE_SAS]].map(|lines| self.store(&lines))
    }

    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().clone()
    }

    pub fn last(&self) -> Request {
        self.requests().pop().unwrap()
    }

    pub fn count(&self, method: &str) -> usize {
        self.requests.lock().iter().filter(|request| request.method == method).count()
    }

    async fn serve(&self, stream: impl AsyncRead + AsyncWrite + Unpin, connection: usize) -> Option<()> {
        let mut stream = BufReader::new(stream);
        loop {
            let pause = *self.receive_pause.lock();
            let request = read_request(&mut stream, connection, pause).await?;
            let Reply { head, body, delivery } = self.handler.lock()(&request);
            self.requests.lock().push(request);

            if delivery != Delivery::Never {
                let length = if delivery == Delivery::Complete { body.len() } else { body.len() / 2 };
                stream.write_all(&[head.as_bytes(), b"\r\n", &body[..length]].concat()).await.ok()?;
                stream.flush().await.ok()?;
            }
            if delivery == Delivery::HalfThenClose {
                return None;
            }
        }
    }
}

async fn read_request(
    stream: &mut BufReader<impl AsyncRead + Unpin>,
    connection: usize,
    pause: Duration,
) -> Option<Request> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        stream.read_line(&mut head).await.ok().filter(|length| *length > 0)?;
    }
    let pairs = head.lines().filter_map(|line| line.split_once(": "));
    let headers: BTreeMap<_, _> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();

    let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    for chunk in body.chunks_mut(64 << 10) {
        stream.read_exact(chunk).await.ok()?;
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }

    let mut words = head.split(' ');
    let method = words.next()?.to_owned();
    let target = words.next()?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let path = form(path.as_bytes()).into_keys().next()?;
    Some(Request { connection, method, path, query: form(query.as_bytes()), headers, body: body.into() })
}

pub fn form(encoded: &[u8]) -> BTreeMap<String, String> {
    form_urlencoded::parse(encoded).into_owned().collect()
}
