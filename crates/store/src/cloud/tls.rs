//! Validates the certificates of stores and token services.
//!
//! A certificate is accepted by the rules of the public web, or by Kafka's rules for the entries of the CA
//! file (`docs/decisions/0028`). Neither includes the other: only Kafka's allow a server certificate with
//! `CA:TRUE`, and only the web's allow one without the key usage `digitalSignature`.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use ottla_client::pkix::{ServerVerifier, Truststore};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use super::credentials::read_text;
use crate::StoreConfigError;
use crate::config::{CA_FILE, invalid, unusable};

#[derive(Debug)]
struct StoreVerifier {
    web: Arc<WebPkiServerVerifier>,
    kafka: ServerVerifier,
}

pub(super) fn client_config(ca_file: Option<&Path>) -> Result<ClientConfig, StoreConfigError> {
    let mut roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
    let truststore = match ca_file {
        None => Truststore::default(),
        Some(path) => load_ca_file(path, &mut roots).map_err(|error| {
            invalid(CA_FILE, format!("must name a file of PEM certificates: {}: {error}", path.display()))
        })?,
    };

    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let web = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
    let verifier = StoreVerifier {
        web: web.build().map_err(unusable)?,
        kafka: ServerVerifier { truststore, checks_host: true },
    };

    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(unusable)?;
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

/// Also adds the certificates to `roots`.
fn load_ca_file(path: &Path, roots: &mut RootCertStore) -> Result<Truststore, Box<dyn Error>> {
    let text = read_text(path)?;
    let certificates = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>()?;
    if certificates.is_empty() {
        return Err("no certificate found".into());
    }

    for certificate in &certificates {
        roots.add(certificate.clone())?;
    }
    Ok(Truststore::new(certificates)?)
}

impl ServerCertVerifier for StoreVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.web.verify_server_cert(leaf, intermediates, host, ocsp, now).or_else(|web| {
            let outcome = self.kafka.verify_server_cert(leaf, intermediates, host, ocsp, now);
            outcome.map_err(|kafka| clearer_error(web, kafka))
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.kafka.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.kafka.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.kafka.supported_verify_schemes()
    }
}

/// Only the web's verifier knows the public CAs, but its `Other` errors name rules that do not apply here.
fn clearer_error(web: rustls::Error, kafka: rustls::Error) -> rustls::Error {
    if matches!(web, rustls::Error::InvalidCertificate(CertificateError::Other(_))) { kafka } else { web }
}
