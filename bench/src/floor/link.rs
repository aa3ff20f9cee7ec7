//! Length-prefixed frames over blocking mTLS, with rustls's default provider and ciphers, as in the broker.

use std::io::{self, BufRead as _, BufReader, IoSlice, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection};

use crate::tls;

/// Kafka's default `socket.request.max.bytes`.
const MAX_FRAME: usize = 100 << 20;
/// Without a buffer, rustls makes a system call for every 4 KiB.
const READ_BUFFER: usize = 256 << 10;

pub(super) struct Tls {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

pub(super) struct Link {
    socket: BufReader<TcpStream>,
    tls: Connection,
    /// Its memory is reused once the previous frame is dropped.
    frame: BytesMut,
}

impl Tls {
    pub fn load(keystore: &Path) -> anyhow::Result<Self> {
        let certificate = CertificateDer::from_pem_file(keystore)?;
        let key = PrivateKeyDer::from_pem_file(keystore)?;
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone())?;

        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots.clone()), tls::provider());
        let server = tls::server_builder()?
            .with_client_cert_verifier(verifier.build()?)
            .with_single_cert(vec![certificate.clone()], key.clone_key())?;
        let client = tls::client_builder()?
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate], key)?;
        Ok(Self { server: Arc::new(server), client: Arc::new(client) })
    }

    pub fn accept(&self, socket: TcpStream) -> anyhow::Result<Link> {
        Link::new(socket, ServerConnection::new(Arc::clone(&self.server))?.into())
    }

    pub fn connect(&self, port: u16) -> anyhow::Result<Link> {
        let socket =
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).with_context(|| format!("port {port}"))?;
        Link::new(socket, ClientConnection::new(Arc::clone(&self.client), Ipv4Addr::LOCALHOST.into())?.into())
    }
}

impl Link {
    fn new(mut socket: TcpStream, mut tls: Connection) -> anyhow::Result<Self> {
        socket.set_nodelay(true)?;
        tls.set_buffer_limit(None);
        while tls.is_handshaking() {
            tls.complete_io(&mut socket).context("TLS handshake")?;
        }
        Ok(Self { socket: BufReader::with_capacity(READ_BUFFER, socket), tls, frame: BytesMut::new() })
    }

    /// Returns the next frame without its length, or `None` if the connection ended between frames.
    pub fn receive(&mut self) -> anyhow::Result<Option<Bytes>> {
        if self.fill(4).is_err() {
            return Ok(None);
        }
        let length = self.frame.get_u32() as usize;
        ensure!(length <= MAX_FRAME, "a frame of {length} bytes exceeds the limit of {MAX_FRAME}");
        self.fill(length)?;
        Ok(Some(self.frame.split().freeze()))
    }

    /// Whether the start of another frame has been read from the socket already.
    pub fn has_input(&mut self) -> anyhow::Result<bool> {
        while self.tls.wants_read() && !self.socket.buffer().is_empty() {
            self.decrypt()?;
        }
        Ok(!self.tls.wants_read())
    }

    /// Encrypts a frame, which [`Link::flush`] then sends.
    pub fn queue(&mut self, frame: &[u8]) -> anyhow::Result<()> {
        let length = u32::try_from(frame.len())?.to_be_bytes();
        let queued = self.tls.writer().write_vectored(&[IoSlice::new(&length), IoSlice::new(frame)])?;
        ensure!(queued == length.len() + frame.len(), "TLS accepted only part of a frame");
        Ok(())
    }

    pub fn flush(&mut self) -> io::Result<()> {
        while self.tls.wants_write() {
            self.tls.write_tls(self.socket.get_mut())?;
        }
        Ok(())
    }

    /// The buffer grows with the bytes that arrive, because `length` is untrusted.
    fn fill(&mut self, length: usize) -> anyhow::Result<()> {
        while self.frame.len() < length {
            while self.tls.wants_read() {
                self.decrypt()?;
            }

            let mut reader = self.tls.reader();
            let plaintext = reader.fill_buf()?;
            let chunk = plaintext.get(..length - self.frame.len()).unwrap_or(plaintext);
            let count = chunk.len();
            ensure!(count > 0, "the peer closed the connection");
            self.frame.extend_from_slice(chunk);
            reader.consume(count);
        }
        Ok(())
    }

    fn decrypt(&mut self) -> anyhow::Result<()> {
        ensure!(self.tls.read_tls(&mut self.socket)? > 0, "the peer closed the connection");
        self.tls.process_new_packets()?;
        Ok(())
    }
}
