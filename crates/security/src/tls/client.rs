//! TLS for outgoing connections to other nodes: the client certificate and the trusted CAs.

use std::sync::Arc;

use ottla_client::pkix::{PeerRole, ServerVerifier};
use ottla_config::{Calls, Config, ListenerTls};
use rustls::ClientConfig;
use rustls::pki_types::UnixTime;

use super::server::{Stores, TlsError};
use crate::reload::{Files, InForce};

/// The keystore and truststore for connecting to a listener of other nodes.
pub struct ClientTlsStores {
    /// The configuration that specifies the stores.
    pub config: InForce<Config>,
    /// Selects the settings for connections to brokers or to controllers.
    pub calls: fn(&Config) -> &Calls,
}

impl Files for ClientTlsStores {
    type Contents = (ListenerTls, Stores);
    type Settings = ClientConfig;
    type Error = TlsError;

    fn title(&self) -> String {
        "TLS certificates for connections to other nodes".to_owned()
    }

    fn read(&self) -> Result<Self::Contents, TlsError> {
        let tls = self.config.load().as_deref().and_then(|config| (self.calls)(config).tls.clone());
        let tls = tls.ok_or_else(|| TlsError::NoKey("the configuration".to_owned()))?;
        Stores::read(&tls).map(|stores| (tls, stores))
    }

    fn settings(
        &self,
        (tls, stores): &Self::Contents,
        previous: Option<&ClientConfig>,
        now: UnixTime,
    ) -> Result<ClientConfig, TlsError> {
        let opened = stores.open(tls, PeerRole::Client, now)?;
        if previous.is_some() {
            opened.leaf.check_time(now)?;
        }

        let keys = Arc::new(opened.own);
        let config = ClientConfig::builder_with_provider(Arc::clone(&opened.provider))
            .with_protocol_versions(&opened.versions)
            .map_err(TlsError::Settings)?;

        let truststore = stores.truststore(tls)?.unwrap_or_default();
        let verifier = ServerVerifier { truststore, checks_host: tls.checks_names };
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        Ok(config.with_client_cert_resolver(keys))
    }
}
