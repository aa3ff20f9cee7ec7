//! rustls server and client certificate verifiers, backed by a [`Truststore`].

use std::sync::LazyLock;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::rules::PeerRole;
use super::{Truststore, normalized};

static SCHEMES: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| crypto::aws_lc_rs::default_provider().signature_verification_algorithms);

/// Verifies servers.
#[derive(Debug)]
pub struct ServerVerifier {
    /// The trusted certificates.
    pub truststore: Truststore,
    /// False if `ssl.endpoint.identification.algorithm` is empty.
    pub checks_host: bool,
}

/// Verifies clients.
#[derive(Debug)]
pub struct ClientVerifier {
    /// The trusted certificates.
    pub truststore: Truststore,
    /// Whether a client without a certificate is rejected.
    pub is_required: bool,
}

/// Implements the methods that both verifier traits share.
macro_rules! handshake_signatures {
    ($($method:ident),*) => {
        $(fn $method(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::$method(message, &normalized::key_only(certificate)?, signature, &SCHEMES)
        })*

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            SCHEMES.supported_schemes()
        }
    };
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.truststore.verify(
            leaf,
            intermediates,
            (PeerRole::Server, self.checks_host.then_some(host)),
            now,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!(verify_tls12_signature, verify_tls13_signature);
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.truststore.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.truststore.verify(leaf, intermediates, (PeerRole::Client, None), now)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!(verify_tls12_signature, verify_tls13_signature);
}
