//! A raw Kafka protocol connection, for behavior that client libraries do not offer, such as sending requests
//! without reading the responses.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use ottla_wire::messages::ResponseHeader;
use ottla_wire::{Decoder, Message as _, Request, Str, encode_request};
use rustls::{ClientConfig, ClientConnection, Stream};

use crate::client::Target;

/// How long a read from or a write to the socket may block.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// A blocking connection. Responses arrive in request order.
#[derive(Debug)]
pub struct Connection {
    socket: TcpStream,
    client_id: Str,
    tls: Option<Box<ClientConnection>>,
    /// Buffers file contents before encryption.
    plaintext_buffer: Vec<u8>,
}

impl Connection {
    /// Connects.
    ///
    /// # Errors
    ///
    /// Fails if the address is not reachable.
    pub fn open(address: SocketAddr, client_id: &str) -> anyhow::Result<Self> {
        Self::open_with_timeout(address, client_id, REQUEST_TIMEOUT)
    }

    /// Connects to a target with one address, using its TLS settings. `timeout` limits each read and write.
    ///
    /// # Errors
    ///
    /// The address is not reachable, or the TLS settings are not usable.
    pub fn to(target: &Target, timeout: Duration) -> anyhow::Result<Self> {
        let address = target.bootstrap.to_socket_addrs()?.next().context("the host has no address")?;
        Self::open_with_timeout(address, "bench", timeout)?.with_tls(target.tls()?.as_ref())
    }

    pub(crate) fn open_with_timeout(
        address: SocketAddr,
        client_id: &str,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        let socket = TcpStream::connect_timeout(&address, timeout.min(Duration::from_secs(10)))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        Ok(Self { socket, client_id: Str::from(client_id), tls: None, plaintext_buffer: Vec::new() })
    }

    /// Enables TLS if `settings` is given. Call this before the first request.
    ///
    /// # Errors
    ///
    /// Fails if the settings are invalid.
    pub fn with_tls(mut self, settings: Option<&Arc<ClientConfig>>) -> anyhow::Result<Self> {
        if let Some(settings) = settings {
            let host = self.socket.peer_addr()?.ip().into();
            self.tls = Some(Box::new(ClientConnection::new(Arc::clone(settings), host)?));
        }
        Ok(self)
    }

    fn read(&mut self, bytes: &mut [u8]) -> std::io::Result<()> {
        match &mut self.tls {
            Some(tls) => Stream::new(&mut **tls, &mut self.socket).read_exact(bytes),
            None => self.socket.read_exact(bytes),
        }
    }

    /// Encodes a request with its length prefix.
    ///
    /// # Errors
    ///
    /// The request cannot be encoded in this version.
    pub fn frame<R: Request>(&self, request: &R, version: i16) -> anyhow::Result<Vec<u8>> {
        let parts = encode_request(request, version, 1, Some(self.client_id.clone()))?;
        let body = parts.into_bytes().context("a request of bytes")?;
        let mut frame = i32::try_from(body.len())?.to_be_bytes().to_vec();
        frame.extend_from_slice(&body);
        Ok(frame)
    }

    /// Sends a frame.
    ///
    /// # Errors
    ///
    /// Fails if the connection is closed or the write times out.
    pub fn send(&mut self, frame: &[u8]) -> anyhow::Result<()> {
        match &mut self.tls {
            Some(tls) => Stream::new(&mut **tls, &mut self.socket).write_all(frame).context("send"),
            None => self.socket.write_all(frame).context("send"),
        }
    }

    /// Sends `len` bytes of a file, starting at `position`. The send is zero-copy, so the bytes must not
    /// change until the response arrives.
    ///
    /// # Errors
    ///
    /// Fails like [`Connection::send`], or if the file is too short.
    pub fn send_file(&mut self, file: &File, mut position: u64, len: usize) -> anyhow::Result<()> {
        if let Some(tls) = &mut self.tls {
            self.plaintext_buffer.resize(len, 0);
            file.read_exact_at(&mut self.plaintext_buffer, position)?;
            return Stream::new(&mut **tls, &mut self.socket)
                .write_all(&self.plaintext_buffer)
                .context("send");
        }

        let end = position + len as u64;
        while position < end {
            let remaining = usize::try_from(end - position)?;
            let sent =
                rustix::fs::sendfile(&self.socket, file, Some(&mut position), remaining).context("send")?;
            anyhow::ensure!(sent > 0, "the file is too short");
        }
        Ok(())
    }

    /// Waits for the next response.
    ///
    /// # Errors
    ///
    /// Fails if the connection is closed, the read times out, or the response cannot be decoded.
    pub fn receive<R: Request>(&mut self, version: i16) -> anyhow::Result<R::Response> {
        let mut length = [0; 4];
        self.read(&mut length).context("receive")?;
        let length = usize::try_from(i32::from_be_bytes(length))?;
        anyhow::ensure!(length <= MAX_RESPONSE_BYTES, "an answer of {length} bytes");

        let mut frame = vec![0; length];
        self.read(&mut frame).context("receive")?;

        let mut decoder = Decoder::new(Bytes::from(frame));
        ResponseHeader::decode(&mut decoder, R::KEY.response_header_version(version))?;
        Ok(R::Response::decode(&mut decoder, version)?)
    }

    /// Sends a request and waits for its response.
    ///
    /// # Errors
    ///
    /// See [`Connection::frame`], [`Connection::send`] and [`Connection::receive`].
    pub fn call<R: Request>(&mut self, request: &R, version: i16) -> anyhow::Result<R::Response> {
        let frame = self.frame(request, version)?;
        self.send(&frame)?;
        self.receive::<R>(version)
    }
}
