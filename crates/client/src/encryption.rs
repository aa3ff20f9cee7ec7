//! TLS for outgoing connections, with an optional fallback to plaintext.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use tokio::io::BufReader;
use tokio_rustls::TlsConnector;

use crate::environment::Stream;

/// The read buffer of a connection, in bytes. rustls would otherwise make a system call for every 4 KiB.
const READ_BUFFER: usize = 32 * 1024;

/// Returns the TLS config for a new connection, or `None` while no certificate is available.
type ConfigProvider = dyn Fn() -> Option<Arc<ClientConfig>> + Send + Sync;

/// The TLS settings for connecting to a node.
#[derive(Clone)]
pub struct ConnectionTls {
    settings: Arc<ConfigProvider>,
    is_required: Arc<AtomicBool>,
    is_strict: bool,
    pub(crate) skips_sasl: bool,
}

impl ConnectionTls {
    /// `settings` is called for each new connection. Unless TLS is required, the connection falls back to
    /// plaintext if the node does not support TLS or rejects our certificate.
    pub fn new(
        settings: impl Fn() -> Option<Arc<ClientConfig>> + Send + Sync + 'static,
        is_required: bool,
    ) -> Self {
        Self {
            settings: Arc::new(settings),
            is_required: Arc::new(is_required.into()),
            is_strict: false,
            skips_sasl: false,
        }
    }

    /// Falls back to plaintext only if the node does not support TLS, and never after a certificate error.
    #[must_use]
    pub fn strict(self) -> Self {
        Self { is_strict: true, ..self }
    }

    /// Sets whether the certificate authenticates the caller, so that only plaintext connections use SASL.
    #[must_use]
    pub fn skipping_sasl(self, skips_sasl: bool) -> Self {
        Self { skips_sasl, ..self }
    }

    /// Whether plaintext may be tried after TLS has failed with `error`.
    pub(crate) fn may_fall_back(&self, error: &io::Error) -> bool {
        let tls = error.get_ref().and_then(|inner| inner.downcast_ref());
        let is_rejected =
            matches!(tls, Some(rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_)));
        !(self.is_required() || (self.is_strict && is_rejected))
    }

    /// Sets whether future connections require TLS. This affects all clones.
    pub fn set_required(&self, is_required: bool) {
        self.is_required.store(is_required, Ordering::Relaxed);
    }

    /// Whether TLS is required or a certificate is available.
    pub(crate) fn should_attempt(&self) -> bool {
        self.is_required() || (self.settings)().is_some()
    }

    pub(crate) fn is_required(&self) -> bool {
        self.is_required.load(Ordering::Relaxed)
    }

    /// Performs the TLS handshake. The node's certificate must be valid for the host in `address`
    /// (`host:port`).
    pub(crate) async fn handshake(
        &self,
        address: &str,
        socket: Box<dyn Stream>,
    ) -> io::Result<Box<dyn Stream>> {
        let settings = (self.settings)().ok_or_else(|| {
            io::Error::other(
                "cannot connect with TLS: the connecting node has no valid TLS certificate; check its \
                 certificate and key files",
            )
        })?;

        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let name = ServerName::try_from(host).map_err(io::Error::other)?;

        let socket = BufReader::with_capacity(READ_BUFFER, socket);
        Ok(Box::new(TlsConnector::from(settings).connect(name, socket).await?))
    }
}

/// Formats an I/O error, with readable text for the certificate errors that rustls prints as debug output.
pub fn describe_io_error(error: &io::Error) -> String {
    let problem = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::Other(other)) => return other.to_string(),
        Some(rustls::Error::InvalidCertificate(problem)) => problem,
        _ => return error.to_string(),
    };

    let reason = match problem {
        CertificateError::UnknownIssuer => "it is not signed by a trusted CA (UnknownIssuer)".to_owned(),
        CertificateError::BadSignature => "a signature does not match its key (BadSignature)".to_owned(),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "it uses an unsupported signature algorithm".to_owned()
        }
        CertificateError::Other(other) => other.to_string(),
        problem => problem.to_string(),
    };
    format!("invalid peer certificate: {reason}")
}

impl fmt::Debug for ConnectionTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encryption").field("is_needed", &self.is_required).finish_non_exhaustive()
    }
}
