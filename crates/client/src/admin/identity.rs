//! Parses and validates the certificate, private key and trusted CAs of one side of an admin connection, and
//! builds TLS configs from them.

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

/// The DNS name in the operator's certificate.
pub const OPERATOR: &str = "ottla-operator";
/// The OID of `id-kp-clientAuth` (RFC 5280), 1.3.6.1.5.5.7.3.2, DER-encoded without tag and length.
const CLIENT_AUTH: [u8; 8] = [0x2B, 6, 1, 5, 5, 7, 3, 2];

/// An error in parsing or using an identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A PEM input is empty or malformed.
    #[error("failed to parse the {what}: {reason}")]
    Unreadable {
        /// The name of the input: the certificate, the key or the CA certificates.
        what: &'static str,
        /// The parse error.
        reason: String,
    },
    /// The key does not match the certificate, or its type is unsupported.
    #[error(
        "the private key does not match the certificate, or is of an unsupported type: provide the \
         certificate's own key ({0})"
    )]
    Key(rustls::Error),
    /// The certificate is not signed by a trusted CA, not currently valid, or not valid for the purpose.
    #[error(
        "the certificate failed validation: {0}; it must be signed by a trusted CA, be valid now and \
         allow this key usage"
    )]
    Invalid(webpki::Error),
    /// TLS cannot be set up with the CA certificates.
    #[error("failed to set up TLS with the CA certificates: {0}")]
    CaCertificates(String),
}

/// The extended key usage that a certificate must allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificatePurpose {
    /// Server authentication.
    Server,
    /// Client authentication, as in the operator's certificate.
    Client,
    /// Both, as in a node's certificate, because nodes also connect to each other.
    Both,
}

impl Identity {
    /// Parses a certificate with its intermediates, its private key and the CA certificates, all in PEM
    /// format.
    ///
    /// # Errors
    /// An input is empty or malformed, or the key does not match the certificate.
    pub fn read(certificate: &[u8], key: &[u8], ca_certificates: &[u8]) -> Result<Self, IdentityError> {
        let chain = parse_certificates("certificate", certificate)?;
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|error| IdentityError::Unreadable { what: "key", reason: error.to_string() })?;
        let ca_certificates = parse_certificates("CA certificates", ca_certificates)?;

        let mut roots = RootCertStore::empty();
        for ca in &ca_certificates {
            roots.add(ca.clone()).map_err(|error| IdentityError::CaCertificates(error.to_string()))?;
        }

        let certified = CertifiedKey::from_der(chain, key, &provider()).map_err(IdentityError::Key)?;
        Ok(Self { certified: Arc::new(certified), roots: Arc::new(roots), ca_certificates })
    }

    /// Verifies that the certificate is signed by a trusted CA, and valid for `purpose` at `now`.
    ///
    /// # Errors
    /// Verification fails, for example because the certificate has expired or its issuer is not trusted.
    pub fn check(&self, purpose: CertificatePurpose, now: UnixTime) -> Result<(), IdentityError> {
        let usages = match purpose {
            CertificatePurpose::Server => &[KeyUsage::server_auth()][..],
            CertificatePurpose::Client => &[KeyUsage::client_auth()],
            CertificatePurpose::Both => &[KeyUsage::server_auth(), KeyUsage::client_auth()],
        };
        usages.iter().try_for_each(|usage| self.verify(*usage, now)).map_err(IdentityError::Invalid)
    }

    fn verify(&self, usage: KeyUsage, now: UnixTime) -> Result<(), webpki::Error> {
        let anchors: Vec<TrustAnchor<'_>> =
            self.ca_certificates.iter().filter_map(|ca| anchor_from_trusted_cert(ca).ok()).collect();
        let (leaf, intermediates) = self.certified.cert.split_first().ok_or(webpki::Error::BadDer)?;
        let certificate = EndEntityCert::try_from(leaf)?;

        let algorithms = provider().signature_verification_algorithms.all;
        certificate.verify_for_usage(algorithms, &anchors, intermediates, now, usage, None, None).map(drop)
    }

    /// The TLS config of an admin port, which requires a client certificate from a trusted CA.
    ///
    /// If this node's certificate explicitly allows client authentication at `now`, the other nodes'
    /// certificates do too. To deny those nodes access, only a certificate for [`OPERATOR`] is then accepted.
    ///
    /// # Errors
    /// TLS cannot be set up with the CA certificates.
    pub fn admin_server_config(&self, now: UnixTime) -> Result<ServerConfig, IdentityError> {
        let verifier = self.client_verifier()?;
        self.server_config_with(match self.verify(KeyUsage::required(&CLIENT_AUTH), now) {
            Ok(()) => Arc::new(OperatorOnlyVerifier(verifier)),
            Err(_) => verifier,
        })
    }

    /// Accepts any client certificate signed by a trusted CA.
    fn client_verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, IdentityError> {
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.roots), provider());
        verifier.build().map_err(|error| IdentityError::CaCertificates(error.to_string()))
    }

    fn server_config_with(
        &self,
        verifier: Arc<dyn ClientCertVerifier>,
    ) -> Result<ServerConfig, IdentityError> {
        let config = ServerConfig::builder_with_details(provider(), Arc::new(WallClock))
            .with_protocol_versions(&[&TLS13]);
        let config = config.map_err(|error| IdentityError::CaCertificates(error.to_string()))?;
        let resolver = Arc::new(rustls::sign::SingleCertAndKey::from(Arc::clone(&self.certified)));
        Ok(config.with_client_cert_verifier(verifier).with_cert_resolver(resolver))
    }

    /// The TLS config of an inter-node listener, which requires a client certificate from a trusted CA.
    ///
    /// # Errors
    /// TLS cannot be set up with the CA certificates.
    pub fn listener_config(&self) -> Result<ServerConfig, IdentityError> {
        self.server_config_with(self.client_verifier()?)
    }

    /// The TLS config of a client, which requires a server certificate from a trusted CA.
    ///
    /// # Errors
    /// TLS cannot be set up with the CA certificates.
    pub fn client_config(&self) -> Result<ClientConfig, IdentityError> {
        let config = ClientConfig::builder_with_details(provider(), Arc::new(WallClock))
            .with_protocol_versions(&[&TLS13]);
        let config = config.map_err(|error| IdentityError::CaCertificates(error.to_string()))?;
        let resolver = Arc::new(rustls::sign::SingleCertAndKey::from(Arc::clone(&self.certified)));
        Ok(config.with_root_certificates(Arc::clone(&self.roots)).with_client_cert_resolver(resolver))
    }
}

/// Accepts a certificate only if the inner verifier does and it is issued for [`OPERATOR`].
#[derive(Debug)]
struct OperatorOnlyVerifier(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for OperatorOnlyVerifier {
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

/// Always aws-lc-rs, regardless of the process's default crypto provider.
fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: std::sync::LazyLock<Arc<CryptoProvider>> =
        std::sync::LazyLock::new(|| Arc::new(aws_lc_rs::default_provider()));
    Arc::clone(&PROVIDER)
}

fn parse_certificates(
    what: &'static str,
    text: &[u8],
) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let unreadable = |reason: String| IdentityError::Unreadable { what, reason };
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
    let parsed = parsed.map_err(|error| unreadable(error.to_string()))?;
    if parsed.is_empty() { Err(unreadable("no certificate found".to_owned())) } else { Ok(parsed) }
}
