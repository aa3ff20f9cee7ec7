//! What this node shows when it calls a listener with TLS, and which nodes it believes there.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::server::{Stores, TlsError};
use crate::config::{Calls, Config, ListenerTls};
use crate::security::reload::{Files, InForce};

/// The stores of a listener of other nodes.
pub struct Believed {
    /// The configuration that names them.
    pub config: InForce<Config>,
    /// Which nodes are called.
    pub calls: fn(&Config) -> &Calls,
}

impl Files for Believed {
    type Contents = (ListenerTls, Stores);
    type Settings = ClientConfig;
    type Error = TlsError;

    fn title(&self) -> String {
        "certificates of this node among others".to_owned()
    }

    fn read(&self) -> Result<Self::Contents, TlsError> {
        let tls = self.config.load().as_deref().and_then(|config| (self.calls)(config).tls.clone());
        let tls = tls.ok_or_else(|| TlsError::NoKey("the configuration".to_owned()))?;
        Stores::read(&tls).map(|stores| (tls, stores))
    }

    fn settings(
        &self,
        (tls, stores): &Self::Contents,
        former: Option<&ClientConfig>,
        now: UnixTime,
    ) -> Result<ClientConfig, TlsError> {
        let opened = stores.open(tls)?;
        if former.is_some() {
            opened.leaf.check_time(now)?;
        }
        let own = Arc::new(SingleCertAndKey::from(opened.own));
        let config = ClientConfig::builder_with_provider(Arc::clone(&opened.provider))
            .with_protocol_versions(&opened.versions)
            .map_err(TlsError::Settings)?;
        let roots = Arc::new(stores.roots(tls)?.unwrap_or_else(RootCertStore::empty));
        if tls.checks_names {
            return Ok(config.with_root_certificates(roots).with_client_cert_resolver(own));
        }
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, opened.provider).build();
        let verifier = verifier.map_err(|error| TlsError::NoAuthority(error.to_string()))?;
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(AnyName(verifier)));
        Ok(config.with_client_cert_resolver(own))
    }
}

/// Believes whoever has a certificate of the authorities, whatever host that is for.
#[derive(Debug)]
struct AnyName(Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            verified => verified,
        }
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
