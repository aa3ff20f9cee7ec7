//! Who is at the other end of a connection, and whether the listener still serves such a client.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_client::admin::Lack;
use ottla_common::clock;
use ottla_security::tls::InForce;
use ottla_security::{Authentication, Demand, Evidence, Policy, Principal, RevocationWatch, Trial};
use ottla_wire::{ApiKey, Str};

use crate::config::ListenerName;
use crate::quota::Mute;
use crate::request::{Lifetime, Refusal};

/// A trial notes one connection no more often than this.
const NOTED_EVERY: Duration = Duration::from_secs(1);

/// What all requests of a connection have in common.
#[derive(Debug)]
pub struct ConnectionContext {
    /// The listener that accepted it.
    pub listener: ListenerName,
    /// What that listener asks of its clients now.
    pub policy: InForce<Policy>,
    /// Who it is. On a listener with SASL this is known once the client has proven it.
    pub principal: Principal,
    /// How it has proven that.
    pub evidence: Evidence,
    /// How far the client has come with SASL; `None` where it goes without.
    pub authentication: Option<Authentication>,
    /// Its address.
    pub address: IpAddr,
    /// Its address as Kafka prints it.
    pub host: Str,
    /// Until when the connection is not read.
    pub mute: Mute,
    /// Ends when the client leaves.
    pub lifetime: Arc<Lifetime>,
    pub(super) is_encrypted: bool,
    /// Present if the client has presented a certificate, until the connection waits on it.
    pub(super) revocation: Option<RevocationWatch>,
    /// When a trial last noted that it lacks TLS, and that it lacks authentication.
    noted: [Option<Instant>; 2],
}

impl ConnectionContext {
    /// A client that has said nothing yet.
    pub(super) fn new(listener: ListenerName, policy: InForce<Policy>, source: SocketAddr) -> Self {
        let address = source.ip().to_canonical();
        Self {
            listener,
            policy,
            principal: Principal::anonymous(),
            evidence: Evidence::None,
            authentication: None,
            address,
            host: Str::from(format!("/{address}")),
            mute: Mute::default(),
            lifetime: Arc::new(Lifetime::from_port(source.port())),
            is_encrypted: false,
            revocation: None,
            noted: [None; 2],
        }
    }

    /// Whether the client has to go on with SASL before anything else.
    pub(super) fn is_authenticating(&self) -> bool {
        self.authentication.as_ref().is_some_and(|it| !it.is_over() && !it.is_optional())
    }

    /// Takes the state of SASL back after a message was judged.
    pub(super) fn resume(&mut self, authentication: Authentication) {
        if let Some(identity) = authentication.identity() {
            (self.principal, self.evidence) = (identity.principal.clone(), identity.evidence);
        }
        self.authentication = Some(authentication);
    }

    /// Decides whether a request may come now. The policy of this moment counts, so a listener that closes
    /// ends the open connections that it would not take any more.
    ///
    /// # Errors
    /// The request ends the connection.
    pub fn admit(
        &mut self,
        api: ApiKey,
        client_id: &str,
        trial: &Trial,
        now: Instant,
    ) -> Result<(), Refusal> {
        let skips_sasl = !matches!(api, ApiKey::ApiVersions | ApiKey::SaslHandshake);
        self.authentication.take_if(|it| skips_sasl && it.is_optional());
        if self.authentication.as_mut().is_some_and(|it| !it.permits(api, now)) {
            return Err(Refusal::NotAuthenticated(api));
        }
        let is_anonymous = self.authentication.is_none() && self.evidence == Evidence::None;
        let lacks = [(!self.is_encrypted).then_some(Lack::Tls), is_anonymous.then_some(Lack::Authentication)];
        let policy = self.policy.load();
        for (lack, noted) in lacks.into_iter().zip(&mut self.noted).filter_map(|(lack, at)| Some((lack?, at)))
        {
            match (policy.as_ref().map_or(Demand::Enforced, |it| it.demand(lack)), lack) {
                (Demand::Enforced, Lack::Tls) => return Err(Refusal::NotEncrypted),
                (Demand::Enforced, Lack::Authentication) => return Err(Refusal::NotAuthenticated(api)),
                (Demand::Trial, _) if noted.is_none_or(|at| at + NOTED_EVERY <= now) => {
                    trial.note_client(&self.listener, lack, self.address, client_id, clock::monotonic());
                    *noted = Some(now);
                }
                _ => {}
            }
        }
        Ok(())
    }
}
