//! TLS for outgoing connections to other nodes: the client certificate and the trusted CAs.

use std::sync::Arc;

use ottla_client::pkix::{PeerRole, ServerVerifier};
use ottla_config::{Config, InterNodeSecurity, ListenerTls};
use rustls::ClientConfig;
use rustls::pki_types::UnixTime;

use super::server::{Stores, TlsError};
use crate::reload::{Reloadable, SettingsFiles};

/// The keystore and truststore for connecting to a listener of other nodes.
pub struct ClientTlsStores {
    /// The configuration that specifies the stores.
    pub config: Reloadable<Config>,
    /// Selects the settings for connections to brokers or to controllers.
    pub select: fn(&Config) -> &InterNodeSecurity,
}

impl SettingsFiles for ClientTlsStores {
    type Contents = (ListenerTls, Stores);
    type Settings = ClientConfig;
    type Error = TlsError;

    fn title(&self) -> String {
        "TLS certificates for connections to other nodes".to_owned()
    }

    fn read(&self) -> Result<Self::Contents, TlsError> {
        let tls = self.config.load().as_deref().and_then(|config| (self.select)(config).tls.clone());
        let tls = tls.ok_or_else(|| TlsError::NoKey("the configuration".to_owned()))?;
        Stores::read(&tls).map(|stores| (tls, stores))
    }

    fn settings(
        &self,
        (tls, stores): &Self::Contents,
        previous: Option<&ClientConfig>,
        now: UnixTime,
    ) -> Result<ClientConfig, TlsError> {
        let key_material = stores.open(tls, PeerRole::Client, now)?;
        if previous.is_some() {
            key_material.leaf.check_validity(now)?;
        }

        let keys = Arc::new(key_material.keys);
        let config = ClientConfig::builder_with_provider(Arc::clone(&key_material.provider))
            .with_protocol_versions(&key_material.versions)
            .map_err(TlsError::Settings)?;

        let truststore = stores.truststore(tls)?.unwrap_or_default();
        let verifier = ServerVerifier { truststore, checks_host: tls.verifies_hostname };
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        Ok(config.with_client_cert_resolver(keys))
    }
}
