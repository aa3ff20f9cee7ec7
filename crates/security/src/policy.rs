//! One listener's TLS and SASL requirements. The policy can be replaced at run time.

use std::sync::Arc;

use ottla_client::admin::{MissingSecurity, RevocationList};
use ottla_client::pkix::subject;
use ottla_config::{ClientAuth, Config, ListenerName, ListenerSasl, ListenerTls, MappingRules};
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::Principal;
use super::oauth::OAuthValidator;
use super::reload::{Reloadable, SettingsFiles};
use super::revocation::{RevocationWatch, Revocations};
use super::tls::{LeafCertificate, NodeTls, Stores, TlsError};

/// How a listener treats a connection without TLS or without authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Enforcement {
    /// The connection is accepted.
    None,
    /// The connection is accepted and recorded as a violation.
    Permissive,
    /// The connection is closed.
    Enforced,
}

impl Enforcement {
    fn permissive_if(is_permissive: bool) -> Self {
        if is_permissive { Self::Permissive } else { Self::Enforced }
    }
}

/// A listener's security requirements for its clients.
pub struct ListenerPolicy {
    /// The TLS settings, or `None` without TLS.
    pub tls: Option<Handshake>,
    /// The SASL settings, or `None` without SASL.
    pub sasl: Option<Arc<ListenerSasl>>,
    /// Validates OAUTHBEARER tokens.
    pub validator: Option<Arc<OAuthValidator>>,
    /// Whether a node certificate replaces the SASL login.
    pub tls_skips_sasl: bool,
    encryption: Enforcement,
    authentication: Enforcement,
}

/// A listener's TLS handshake settings, and its mapping from certificates to principals.
pub struct Handshake(Peers);

enum Peers {
    Clients {
        settings: Arc<ServerConfig>,
        rules: MappingRules,
        leaf: LeafCertificate,
        revocations: Revocations,
    },
    Nodes(Reloadable<NodeTls>),
}

impl Handshake {
    /// The settings for a new connection; `None` while there is no certificate.
    pub fn settings(&self) -> Option<Arc<ServerConfig>> {
        match &self.0 {
            Peers::Clients { settings, .. } => Some(Arc::clone(settings)),
            Peers::Nodes(node_tls) => Some(Arc::clone(&node_tls.load().as_ref()?.listener)),
        }
    }

    /// Watches for the revocation of a client certificate. Node certificates are never revoked.
    pub fn watch_revocation(&self, certificate: &CertificateDer<'_>) -> Option<RevocationWatch> {
        match &self.0 {
            Peers::Clients { revocations, .. } => RevocationWatch::new(certificate, revocations),
            Peers::Nodes(_) => None,
        }
    }

    /// Maps a peer's certificate to a principal. Returns `None` if no mapping rule matches.
    pub fn principal(&self, certificate: &CertificateDer<'static>) -> Option<Principal> {
        match &self.0 {
            Peers::Clients { rules, .. } => {
                Some(Principal::user(rules.apply(&subject::of_certificate(certificate)?)?.into()))
            }
            Peers::Nodes(_) => {
                Some(Principal::node(subject::common_name(certificate).unwrap_or_default().into()))
            }
        }
    }
}

impl ListenerPolicy {
    /// How the listener treats a connection that does not meet the given requirement.
    #[inline]
    pub fn enforcement(&self, missing_security: MissingSecurity) -> Enforcement {
        match missing_security {
            MissingSecurity::Tls => self.encryption,
            MissingSecurity::Authentication => self.authentication,
        }
    }

    /// When the listener's certificate expires, in seconds since the Unix epoch.
    pub fn certificate_expiry(&self) -> Option<i64> {
        self.leaf().map(LeafCertificate::not_after)
    }

    pub(super) fn leaf(&self) -> Option<&LeafCertificate> {
        match &self.tls.as_ref()?.0 {
            Peers::Clients { leaf, .. } => Some(leaf),
            Peers::Nodes(_) => None,
        }
    }

    fn add_tls(
        &mut self,
        (tls, stores, revoked): &TlsContents,
        revocations: Revocations,
        now: UnixTime,
    ) -> Result<(), TlsError> {
        let rules = MappingRules::parse(&tls.mapping_rules).map_err(TlsError::Rules)?;
        let (settings, leaf) = stores.server(tls, revoked, now)?;
        self.tls = Some(Handshake(Peers::Clients { settings: Arc::new(settings), rules, leaf, revocations }));

        // A required client certificate rules out plaintext.
        self.encryption =
            Enforcement::permissive_if(tls.allows_plaintext && tls.client_auth != ClientAuth::Required);
        self.authentication = match tls.client_auth {
            ClientAuth::None | ClientAuth::Requested => Enforcement::None,
            ClientAuth::Expected => Enforcement::Permissive,
            ClientAuth::Required => Enforcement::Enforced,
        };
        Ok(())
    }

    fn add_sasl(&mut self, sasl: &ListenerSasl, previous: Option<&Self>) -> Result<(), TlsError> {
        self.sasl = Some(Arc::new(sasl.clone()));
        self.authentication = Enforcement::permissive_if(sasl.allows_anonymous);

        if let Some(oauth) = &sasl.oauth {
            // Reuse the previous validator, which has the provider's keys cached.
            let reused = previous
                .and_then(|policy| policy.validator.clone())
                .filter(|validator| validator.settings() == oauth);
            self.validator = Some(reused.map_or_else(|| OAuthValidator::new(oauth).map(Arc::new), Ok)?);
        }
        Ok(())
    }
}

impl std::fmt::Debug for ListenerPolicy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Policy").field(&self.encryption).field(&self.authentication).finish()
    }
}

/// The sources of a listener's policy.
pub(super) struct ListenerFiles {
    pub(super) listener: ListenerName,
    pub(super) config: Reloadable<Config>,
    /// The node certificate, if this is an inter-broker or controller listener.
    pub(super) node_tls: Option<Reloadable<NodeTls>>,
    pub(super) revocations: Revocations,
}

/// A new revocation list creates a new policy. Its TLS session cache is empty, so clients are verified again.
type TlsContents = (ListenerTls, Stores, Arc<RevocationList>);

/// The inputs of a policy, which are compared to detect changes.
#[derive(PartialEq)]
pub(super) struct ListenerContents {
    tls: Option<TlsContents>,
    sasl: Option<ListenerSasl>,
    requires_node_tls: bool,
    node_tls_skips_sasl: bool,
}

impl SettingsFiles for ListenerFiles {
    type Contents = ListenerContents;
    type Settings = ListenerPolicy;
    type Error = TlsError;

    fn title(&self) -> String {
        format!("settings of listener {}", self.listener)
    }

    fn read(&self) -> Result<ListenerContents, TlsError> {
        let config =
            self.config.load_full().ok_or_else(|| TlsError::NoKey("the configuration".to_owned()))?;
        let revoked = Arc::clone(&self.revocations.borrow());
        let tls = config
            .tls
            .get(&self.listener)
            .map(|tls| Stores::read(tls).map(|stores| (tls.clone(), stores, revoked)));

        Ok(ListenerContents {
            tls: tls.transpose()?,
            sasl: config.sasl.listeners.get(&self.listener).cloned(),
            requires_node_tls: self.node_tls.is_some() && !config.allows_plaintext_from_nodes,
            node_tls_skips_sasl: self.node_tls.is_some() && config.node_tls_skips_sasl,
        })
    }

    fn settings(
        &self,
        contents: &ListenerContents,
        previous: Option<&ListenerPolicy>,
        now: UnixTime,
    ) -> Result<ListenerPolicy, TlsError> {
        let mut policy = ListenerPolicy {
            tls: self.node_tls.clone().map(|node_tls| Handshake(Peers::Nodes(node_tls))),
            sasl: None,
            validator: None,
            tls_skips_sasl: contents.node_tls_skips_sasl && contents.tls.is_none(),
            encryption: if contents.requires_node_tls { Enforcement::Enforced } else { Enforcement::None },
            authentication: Enforcement::None,
        };

        if let Some(tls) = &contents.tls {
            policy.add_tls(tls, self.revocations.clone(), now)?;
        }
        if let Some(sasl) = &contents.sasl {
            policy.add_sasl(sasl, previous)?;
        }

        // Never replace a valid certificate with one that is expired or not yet valid.
        let previous_is_valid =
            previous.and_then(ListenerPolicy::leaf).is_some_and(|leaf| leaf.check_validity(now).is_ok());
        if let Some(leaf) = policy.leaf().filter(|_| previous_is_valid) {
            leaf.check_validity(now)?;
        }
        Ok(policy)
    }
}
