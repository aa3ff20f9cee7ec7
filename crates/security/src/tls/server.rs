//! TLS for a listener: the server certificate, and the verification of client certificates.

use std::sync::Arc;

use ottla_client::admin::RevocationList;
use ottla_client::pkix::{ClientVerifier, KeySelector, PeerRole, PkixError, Truststore};
use ottla_client::stores::{self, StoreError};
use ottla_config::{ClientAuth, KeystoreSource, ListenerTls, MappingRuleError, Secret};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::UnixTime;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};

use super::LeafCertificate;
use crate::revocation::RevocationVerifier;

/// An error in a listener's TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("{path}: {source}")]
    Io {
        /// The file.
        path: String,
        /// The underlying error.
        source: std::io::Error,
    },
    /// A keystore or truststore cannot be parsed.
    #[error("{store} {source}")]
    Store {
        /// The file or property that contains the store.
        store: String,
        /// The underlying error.
        source: StoreError,
    },
    /// The keystore lacks a key, or a certificate for it.
    #[error("{0} contains no private key with a certificate")]
    NoKey(String),
    /// The key or its certificate cannot be used.
    #[error("{0}: {1}")]
    Key(String, PkixError),
    /// The certificate is not a valid replacement for the current one.
    #[error("the certificate {0}")]
    InvalidReplacement(String),
    /// A principal mapping rule cannot be parsed.
    #[error("ssl.principal.mapping.rules: {0}")]
    Rules(MappingRuleError),
    /// The TLS settings are incompatible with each other.
    #[error("{0}")]
    Settings(rustls::Error),
}

/// The raw contents of a listener's keystore and truststore.
#[derive(PartialEq, Eq)]
pub struct Stores {
    keystore_bytes: Vec<u8>,
    truststore_bytes: Option<Vec<u8>>,
}

/// A parsed keystore, with the configured cipher suites and protocol versions.
pub(super) struct KeyMaterial {
    pub(super) keys: KeySelector,
    pub(super) leaf: LeafCertificate,
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) versions: Vec<&'static SupportedProtocolVersion>,
}

impl Stores {
    /// Reads the stores. Blocks on I/O.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read(settings: &ListenerTls) -> Result<Self, TlsError> {
        let truststore_bytes = settings.truststore.as_ref().map(bytes).transpose()?;
        Ok(Self { keystore_bytes: bytes(&settings.keystore)?, truststore_bytes })
    }

    /// Parses the keystore, and resolves the cipher suites and protocol versions.
    ///
    /// # Errors
    /// The keystore is invalid, or has no usable key and certificate.
    pub(super) fn open(
        &self,
        settings: &ListenerTls,
        role: PeerRole,
        now: UnixTime,
    ) -> Result<KeyMaterial, TlsError> {
        let store = &settings.keystore;
        let key_password = settings.key_password.as_ref().map(|secret| &*secret.0);
        let keystore = stores::read_keystore(&self.keystore_bytes, password(store), key_password)
            .map_err(|source| TlsError::Store { store: name(store), source })?;

        let provider = provider(&settings.cipher_suites);
        let keys = KeySelector::new(keystore, role, &provider, now).map_err(|error| match error {
            PkixError::NoKey | PkixError::NoCertificate => TlsError::NoKey(name(store)),
            error => TlsError::Key(name(store), error),
        })?;
        if let Some(warning) = keys.ambiguity() {
            tracing::warn!("keystore {} {warning}", name(store));
        }

        let leaf = keys.best().cert.first().and_then(|certificate| LeafCertificate::parse(certificate));
        let leaf = leaf.ok_or_else(|| TlsError::NoKey(name(store)))?;

        let all = [("TLSv1.2", &TLS12), ("TLSv1.3", &TLS13)];
        let enabled_versions = all.into_iter().filter(|(name, _)| settings.versions.contains(name));
        let versions = enabled_versions.map(|(_, version)| version).collect();
        Ok(KeyMaterial { keys, leaf, provider, versions })
    }

    /// The trusted certificates; `None` without a truststore.
    ///
    /// # Errors
    /// The truststore cannot be read.
    pub(super) fn truststore(&self, settings: &ListenerTls) -> Result<Option<Truststore>, TlsError> {
        let Some((store, bytes)) = settings.truststore.as_ref().zip(self.truststore_bytes.as_ref()) else {
            return Ok(None);
        };

        let read = stores::read_truststore(bytes, password(store));
        read.map(Some).map_err(|source| TlsError::Store { store: name(store), source })
    }

    /// Builds a listener's TLS configuration. Also returns the certificate that it presents.
    ///
    /// # Errors
    /// A store or a setting is invalid.
    pub(crate) fn server(
        &self,
        settings: &ListenerTls,
        revoked: &Arc<RevocationList>,
        now: UnixTime,
    ) -> Result<(ServerConfig, LeafCertificate), TlsError> {
        let KeyMaterial { keys, leaf, provider, versions } = self.open(settings, PeerRole::Server, now)?;

        // Without client authentication, the truststore does not need to be valid.
        let truststore =
            if settings.client_auth == ClientAuth::None { None } else { self.truststore(settings)? };
        let is_required = settings.client_auth == ClientAuth::Required;
        let verifier: Arc<dyn ClientCertVerifier> = match truststore {
            Some(truststore) => Arc::new(RevocationVerifier {
                inner: ClientVerifier { truststore, is_required },
                list: Arc::clone(revoked),
            }),
            None => WebPkiClientVerifier::no_client_auth(),
        };

        // Each configuration has its own session cache, so clients are verified again after a reload.
        let config = ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions);
        let config = config.map_err(TlsError::Settings)?.with_client_cert_verifier(verifier);
        Ok((config.with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(keys.best())))), leaf))
    }
}

fn password(store: &KeystoreSource) -> Option<&str> {
    match store {
        KeystoreSource::File { password, .. } => password.as_ref().map(|secret| &*secret.0),
        KeystoreSource::Text(_) => None,
    }
}

fn bytes(store: &KeystoreSource) -> Result<Vec<u8>, TlsError> {
    match store {
        KeystoreSource::File { path, .. } => {
            std::fs::read(path).map_err(|source| TlsError::Io { path: path.display().to_string(), source })
        }
        KeystoreSource::Text(Secret(text)) => Ok(text.clone().into_bytes()),
    }
}

fn name(store: &KeystoreSource) -> String {
    match store {
        KeystoreSource::File { path, .. } => path.display().to_string(),
        KeystoreSource::Text(_) => "the configuration".to_owned(),
    }
}

/// A crypto provider restricted to `enabled_suites`, or with all cipher suites if the list is empty.
fn provider(enabled_suites: &[&str]) -> Arc<CryptoProvider> {
    let mut provider = aws_lc_rs::default_provider();
    // Java's names for the TLS 1.3 suites omit the version.
    let name = |suite: &SupportedCipherSuite| format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
    provider
        .cipher_suites
        .retain(|suite| enabled_suites.is_empty() || enabled_suites.contains(&&*name(suite)));
    Arc::new(provider)
}
