//! A certificate with its key, and the authorities whose certificates are accepted: each side of the admin
//! port has one.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    ServerConfig, SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::environment::WallClock;
use crate::identity::Identity;

/// The name that the operator's certificate is for.
pub const OPERATOR: &str = "ottla-operator";
/// `id-kp-clientAuth` (RFC 5280), 1.3.6.1.5.5.7.3.2, as DER has it without tag and length.
const CLIENT_AUTH: [u8; 8] = [0x2B, 6, 1, 5, 5, 7, 3, 2];

/// Why an identity cannot be read or used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// No certificate in the text, or one that cannot be read.
    #[error("failed to parse the {what}: {reason}")]
    Unreadable {
        /// Which of the texts.
        what: &'static str,
        /// What is wrong.
        reason: String,
    },
    /// The key is another certificate's, or of a kind that is not known.
    #[error(
        "the private key does not match the certificate, or is of an unsupported type: provide the \
         certificate's own key ({0})"
    )]
    Key(rustls::Error),
    /// None of the authorities vouches for the certificate, now and for this purpose.
    #[error(
        "the certificate failed validation: {0}; it must be signed by a trusted CA, be valid now and \
         allow this key usage"
    )]
    Invalid(webpki::Error),
    /// The authorities cannot be used.
    #[error("failed to set up TLS with the CA certificates: {0}")]
    Authorities(String),
}

/// What a certificate is to be used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To answer.
    Server,
    /// To ask: the operator's.
    Client,
    /// Both: a node's, since nodes also ask each other.
    Both,
}

impl Identity {
    /// Reads PEM: a certificate (and those between it and an authority), its private key, the authorities'
    /// certificates.
    ///
    /// # Errors
    /// Something is missing, cannot be read, or the key is not the certificate's.
    pub fn read(certificate: &[u8], key: &[u8], authorities: &[u8]) -> Result<Self, IdentityError> {
        let chain = certificates("certificate", certificate)?;
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|error| IdentityError::Unreadable { what: "key", reason: error.to_string() })?;
        let authorities = certificates("CA certificates", authorities)?;
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            roots.add(authority.clone()).map_err(|error| IdentityError::Authorities(error.to_string()))?;
        }
        let certified = CertifiedKey::from_der(chain, key, &provider()).map_err(IdentityError::Key)?;
        Ok(Self { certified: Arc::new(certified), roots: Arc::new(roots), authorities })
    }

    /// Whether one of the authorities vouches for the certificate, at this time and for this purpose.
    ///
    /// # Errors
    /// It does not; expired, for instance, or another authority's.
    pub fn check(&self, purpose: Purpose, now: UnixTime) -> Result<(), IdentityError> {
        let usages = match purpose {
            Purpose::Server => &[KeyUsage::server_auth()][..],
            Purpose::Client => &[KeyUsage::client_auth()],
            Purpose::Both => &[KeyUsage::server_auth(), KeyUsage::client_auth()],
        };
        usages.iter().try_for_each(|usage| self.verify(*usage, now)).map_err(IdentityError::Invalid)
    }

    fn verify(&self, usage: KeyUsage, now: UnixTime) -> Result<(), webpki::Error> {
        let anchors: Vec<TrustAnchor<'_>> =
            self.authorities.iter().filter_map(|it| anchor_from_trusted_cert(it).ok()).collect();
        let (first, between) = self.certified.cert.split_first().ok_or(webpki::Error::BadDer)?;
        let certificate = EndEntityCert::try_from(first)?;
        let algorithms = provider().signature_verification_algorithms.all;
        certificate.verify_for_usage(algorithms, &anchors, between, now, usage, None, None).map(drop)
    }

    /// The TLS settings of an admin port. It accepts only clients with a certificate of one of the
    /// authorities that holds `now`. Where the port's own certificate names clients among its uses, other
    /// nodes have such a certificate, too; then only one for [`OPERATOR`] counts.
    ///
    /// # Errors
    /// The authorities cannot be used.
    pub fn server(&self, now: UnixTime) -> Result<ServerConfig, IdentityError> {
        let believed = self.believed()?;
        self.serving(match self.verify(KeyUsage::required(&CLIENT_AUTH), now) {
            Ok(()) => Arc::new(OperatorAlone(believed)),
            Err(_) => believed,
        })
    }

    /// Accepts clients with a certificate of one of the authorities.
    fn believed(&self) -> Result<Arc<dyn ClientCertVerifier>, IdentityError> {
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.roots), provider());
        verifier.build().map_err(|error| IdentityError::Authorities(error.to_string()))
    }

    fn serving(&self, verifier: Arc<dyn ClientCertVerifier>) -> Result<ServerConfig, IdentityError> {
        let config = ServerConfig::builder_with_details(provider(), Arc::new(WallClock))
            .with_protocol_versions(&[&TLS13]);
        let config = config.map_err(|error| IdentityError::Authorities(error.to_string()))?;
        let own = Arc::new(rustls::sign::SingleCertAndKey::from(Arc::clone(&self.certified)));
        Ok(config.with_client_cert_verifier(verifier).with_cert_resolver(own))
    }

    /// The TLS settings of a listener for nodes. It accepts only clients with a certificate of one of the
    /// authorities.
    ///
    /// # Errors
    /// The authorities cannot be used.
    pub fn listener(&self) -> Result<ServerConfig, IdentityError> {
        self.serving(self.believed()?)
    }

    /// The TLS settings of a client that accepts only servers with a certificate of one of the authorities.
    ///
    /// # Errors
    /// The authorities cannot be used.
    pub fn client(&self) -> Result<ClientConfig, IdentityError> {
        let config = ClientConfig::builder_with_details(provider(), Arc::new(WallClock))
            .with_protocol_versions(&[&TLS13]);
        let config = config.map_err(|error| IdentityError::Authorities(error.to_string()))?;
        let own = Arc::new(rustls::sign::SingleCertAndKey::from(Arc::clone(&self.certified)));
        Ok(config.with_root_certificates(Arc::clone(&self.roots)).with_client_cert_resolver(own))
    }
}

/// Accepts those whom the inner verifier accepts, if their certificate is for [`OPERATOR`].
#[derive(Debug)]
struct OperatorAlone(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for OperatorAlone {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.0.verify_client_cert(end_entity, intermediates, now)?;
        let certificate = EndEntityCert::try_from(end_entity)
            .map_err(|_| Error::InvalidCertificate(CertificateError::BadEncoding))?;
        let expected = ServerName::try_from(OPERATOR).map_err(|error| Error::General(error.to_string()))?;
        if certificate.verify_is_valid_for_subject_name(&expected).is_err() {
            let presented = certificate.valid_dns_names().map(str::to_owned).collect();
            let error = CertificateError::NotValidForNameContext { expected, presented };
            return Err(Error::InvalidCertificate(error));
        }
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// Always the same library of cryptography, whatever the process has as its default.
fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: std::sync::LazyLock<Arc<CryptoProvider>> =
        std::sync::LazyLock::new(|| Arc::new(aws_lc_rs::default_provider()));
    Arc::clone(&PROVIDER)
}

fn certificates(what: &'static str, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let unreadable = |reason: String| IdentityError::Unreadable { what, reason };
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
    let all = all.map_err(|error| unreadable(error.to_string()))?;
    if all.is_empty() { Err(unreadable("no certificate found".to_owned())) } else { Ok(all) }
}
