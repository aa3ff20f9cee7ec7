//! One listener's TLS and SASL requirements. The policy can be replaced at run time.

use std::sync::Arc;

use ottla_client::admin::{Lack, RevocationList};
use ottla_client::pkix::subject;
use ottla_config::{ClientAuth, Config, ListenerName, ListenerSasl, ListenerTls, MappingRules};
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::Principal;
use super::oauth::Validator;
use super::reload::{Files, InForce};
use super::revocation::{RevocationWatch, Revocations};
use super::tls::{Leaf, NodeTls, Stores, TlsError};

/// What a listener does with a connection that lacks something.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Demand {
    /// It serves it.
    None,
    /// It serves it, and notes who it was.
    Trial,
    /// It ends it.
    Enforced,
}

impl Demand {
    fn unless(is_lenient: bool) -> Self {
        if is_lenient { Self::Trial } else { Self::Enforced }
    }
}

/// What a listener asks of its clients.
pub struct Policy {
    /// How it shakes hands; `None` if it speaks no TLS.
    pub handshake: Option<Handshake>,
    /// Its mechanisms; `None` if it has no SASL.
    pub sasl: Option<Arc<ListenerSasl>>,
    /// Judges the tokens of OAUTHBEARER.
    pub validator: Option<Arc<Validator>>,
    /// Whether a node certificate replaces the SASL login.
    pub tls_skips_sasl: bool,
    encryption: Demand,
    authentication: Demand,
}

/// The TLS of a listener.
pub struct Handshake(Peers);

enum Peers {
    Clients { settings: Arc<ServerConfig>, rules: MappingRules, leaf: Leaf, revocations: Revocations },
    Nodes(InForce<NodeTls>),
}

impl Handshake {
    /// The settings for a new connection; `None` while there is no certificate.
    pub fn settings(&self) -> Option<Arc<ServerConfig>> {
        match &self.0 {
            Peers::Clients { settings, .. } => Some(Arc::clone(settings)),
            Peers::Nodes(own) => Some(Arc::clone(&own.load().as_ref()?.listener)),
        }
    }

    /// Watches for the revocation of a client's certificate. Those of nodes are never revoked.
    pub fn watch(&self, certificate: &CertificateDer<'_>) -> Option<RevocationWatch> {
        match &self.0 {
            Peers::Clients { revocations, .. } => RevocationWatch::new(certificate, revocations),
            Peers::Nodes(_) => None,
        }
    }

    /// Who has shown this certificate; `None` if no rule gives it a name.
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

impl Policy {
    /// What becomes of a connection that lacks this.
    #[inline]
    pub fn demand(&self, lack: Lack) -> Demand {
        match lack {
            Lack::Tls => self.encryption,
            Lack::Authentication => self.authentication,
        }
    }

    /// When the certificate that clients see ends, in seconds since 1970.
    pub fn certificate_end(&self) -> Option<i64> {
        self.leaf().map(Leaf::not_after)
    }

    pub(super) fn leaf(&self) -> Option<&Leaf> {
        match &self.handshake.as_ref()?.0 {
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
        self.handshake =
            Some(Handshake(Peers::Clients { settings: Arc::new(settings), rules, leaf, revocations }));
        // Nobody shows a certificate in plain text.
        self.encryption = Demand::unless(tls.takes_plain_text && tls.client_auth != ClientAuth::Required);
        self.authentication = match tls.client_auth {
            ClientAuth::None | ClientAuth::Requested => Demand::None,
            ClientAuth::Expected => Demand::Trial,
            ClientAuth::Required => Demand::Enforced,
        };
        Ok(())
    }

    fn add_sasl(&mut self, sasl: &ListenerSasl, former: Option<&Self>) -> Result<(), TlsError> {
        self.sasl = Some(Arc::new(sasl.clone()));
        self.authentication = Demand::unless(sasl.takes_anonymous);
        if let Some(oauth) = &sasl.oauth {
            // The former one has the provider's keys.
            let kept = former.and_then(|it| it.validator.clone()).filter(|it| it.settings() == oauth);
            self.validator = Some(kept.map_or_else(|| Validator::new(oauth).map(Arc::new), Ok)?);
        }
        Ok(())
    }
}

impl std::fmt::Debug for Policy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Policy").field(&self.encryption).field(&self.authentication).finish()
    }
}

/// Where a listener's policy comes from.
pub(super) struct ListenerFiles {
    pub(super) listener: ListenerName,
    pub(super) config: InForce<Config>,
    /// The node's own certificate, if other nodes call this listener.
    pub(super) among_nodes: Option<InForce<NodeTls>>,
    pub(super) revocations: Revocations,
}

/// A new revocation list makes a new policy, whose empty session cache sends clients through the verifier.
type TlsContents = (ListenerTls, Stores, Arc<RevocationList>);

/// All that a policy is made of.
#[derive(PartialEq)]
pub(super) struct ListenerContents {
    tls: Option<TlsContents>,
    sasl: Option<ListenerSasl>,
    refuses_plain_nodes: bool,
    node_tls_skips_sasl: bool,
}

impl Files for ListenerFiles {
    type Contents = ListenerContents;
    type Settings = Policy;
    type Error = TlsError;

    fn title(&self) -> String {
        format!("settings of listener {}", self.listener)
    }

    fn read(&self) -> Result<ListenerContents, TlsError> {
        let config =
            self.config.load_full().ok_or_else(|| TlsError::NoKey("the configuration".to_owned()))?;
        let revoked = Arc::clone(&self.revocations.borrow());
        let tls =
            config.tls.get(&self.listener).map(|tls| Stores::read(tls).map(|it| (tls.clone(), it, revoked)));
        Ok(ListenerContents {
            tls: tls.transpose()?,
            sasl: config.sasl.listeners.get(&self.listener).cloned(),
            refuses_plain_nodes: self.among_nodes.is_some() && !config.takes_plain_text_from_nodes,
            node_tls_skips_sasl: self.among_nodes.is_some() && config.node_tls_skips_sasl,
        })
    }

    fn settings(
        &self,
        contents: &ListenerContents,
        former: Option<&Policy>,
        now: UnixTime,
    ) -> Result<Policy, TlsError> {
        let mut policy = Policy {
            handshake: self.among_nodes.clone().map(|own| Handshake(Peers::Nodes(own))),
            sasl: None,
            validator: None,
            tls_skips_sasl: contents.node_tls_skips_sasl && contents.tls.is_none(),
            encryption: if contents.refuses_plain_nodes { Demand::Enforced } else { Demand::None },
            authentication: Demand::None,
        };
        if let Some(tls) = &contents.tls {
            policy.add_tls(tls, self.revocations.clone(), now)?;
        }
        if let Some(sasl) = &contents.sasl {
            policy.add_sasl(sasl, former)?;
        }
        let serves_well = former.and_then(Policy::leaf).is_some_and(|leaf| leaf.check_time(now).is_ok());
        if let Some(leaf) = policy.leaf().filter(|_| serves_well) {
            leaf.check_time(now)?;
        }
        Ok(policy)
    }
}
