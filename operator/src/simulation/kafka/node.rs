//! One broker or controller process. Its behavior follows from the files that the operator gave it.

use super::network::Handshake;
use crate::{
    certificates::{CertificateInfo, text},
    clock,
    simulation::{
        api::{Object, timestamp},
        world::Ms,
    },
};
use jiff::Timestamp;
use ottla_api::names;
use ottla_client::admin::{
    AccessReport, Address, Addresses, CertificatePurpose, Identity, REVOCATION_FILE, RevocationList,
    UnixTime, fingerprint,
};
use ottla_config::{Config, ListenerName, NoConfigs};
use ottla_testkit::Rng;
use ottla_wire::Uuid;
use serde_json::Value;
use std::sync::Arc;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_util::sync::CancellationToken;

pub struct Node {
    pub id: i32,
    pub directory: Uuid,
    /// The configuration at start, without the security file.
    initial_config: Config,
    pub config: Config,
    secret: Option<Arc<Object>>,
    /// The mounted key for the object store.
    pub store_key: Option<String>,
    /// The last valid certificate that the node loaded, and when it expires.
    pub identity: Option<(Identity, Timestamp)>,
    /// The last successful handshake on the admin port, with the certificate that the node presented.
    pub last_handshake: Option<Arc<(Handshake, CertificateDer<'static>)>>,
    /// The security config and revocation list that the node reports as applied.
    pub access: AccessReport,
    pub(super) revocation_list: RevocationList,
    pub addresses: Addresses,
    /// The broker epoch, once it has registered.
    pub epoch: Option<i64>,
    pub started: Ms,
    pub started_at: Value,
    /// When its logs are open.
    pub recovered_at: Ms,
    /// When its replicas have caught up.
    pub caught_up_at: Ms,
    pub stopping_since: Option<Ms>,
    pub is_ready: bool,
    /// Closes its connections.
    pub exited: CancellationToken,
}

impl Node {
    pub fn new(config: Config, directory: Uuid, now: Ms, rng: &mut Rng) -> Self {
        let address = |name: &ListenerName| {
            let advertised = config.advertised_listeners.iter().find(|listener| listener.name == *name);
            (
                name.to_string(),
                advertised.map(|listener| Address { host: listener.host.clone(), port: listener.port }),
            )
        };
        let bound = config.listeners.iter().map(|listener| &listener.name);
        let recovered_at = now + 500 + rng.next_u64() % 4000;

        Self {
            id: config.node_id,
            directory,
            addresses: Addresses(
                bound.filter(|name| !config.controller_listener_names.contains(name)).map(address).collect(),
            ),
            initial_config: config.clone(),
            config,
            secret: None,
            store_key: None,
            identity: None,
            last_handshake: None,
            access: AccessReport::default(),
            revocation_list: RevocationList::default(),
            epoch: None,
            started: now,
            started_at: timestamp(0),
            recovered_at,
            caught_up_at: recovered_at + rng.next_u64() % if rng.one_in(5) { 20_000 } else { 2000 },
            stopping_since: None,
            is_ready: false,
            exited: CancellationToken::new(),
        }
    }

    /// Reads the mounted Secret. Files that are not valid leave the previous ones in effect.
    pub fn load(&mut self, mounted: Arc<Object>) {
        if self.secret.replace(Arc::clone(&mounted)).is_some_and(|previous| Arc::ptr_eq(&previous, &mounted))
        {
            return;
        }

        let secret = mounted.secret();
        let file = |name| text(&secret, name).unwrap_or_default();
        let [certificate, key, trusted] =
            [names::CERTIFICATE_FILE, names::KEY_FILE, names::CA_FILE].map(file);
        if let Ok(identity) = Identity::read(certificate.as_bytes(), key.as_bytes(), trusted.as_bytes())
            && identity.check(CertificatePurpose::Both, unix_time()).is_ok()
        {
            self.identity = Some((identity, CertificateInfo::read(certificate).unwrap().not_after));
        }

        let mut revocations = self.access.revocations.clone().unwrap_or_default();
        if let Some(list) = text(&secret, REVOCATION_FILE) {
            (self.revocation_list, revocations) =
                (RevocationList::parse(list).0, fingerprint(list.as_bytes()));
        }

        let security = file(names::SECURITY_FILE).as_bytes();
        match self.initial_config.with_security(security, &NoConfigs) {
            Ok(config) => {
                self.config = config;
                self.access = AccessReport {
                    applied_config_hash: Some(fingerprint(security)),
                    ..AccessReport::default()
                };
            }
            Err(errors) => self.access.problems = vec![errors.to_string()],
        }
        self.access.revocations = Some(revocations);
    }

    /// Whether a user's certificate is neither expired nor in the node's revocation list.
    pub fn accepts_certificate(&self, certificate: &str) -> bool {
        let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()).unwrap();
        let issuer = fingerprint(pem.parse_x509().unwrap().issuer().as_raw());
        let cert_info = CertificateInfo::from_der(&pem.contents).unwrap();
        clock::now() < cert_info.not_after
            && !self.revocation_list.revokes(&issuer, &cert_info.subject, cert_info.not_before.as_second())
    }

    /// Whether the node enforces a security setting, named as in `status.security.protections`.
    pub fn enforces(&self, setting_name: &str) -> bool {
        let config = &self.config;
        let Some((listener, setting)) = setting_name.split_once('.') else {
            return match setting_name {
                "nodes" => !config.allows_plaintext_from_nodes,
                _ => config
                    .authorizer
                    .as_ref()
                    .is_some_and(|authorizer| !authorizer.is_permissive && !authorizer.allows_without_acls),
            };
        };

        let name = ListenerName::new(listener);
        match setting {
            _ if config.listeners.iter().all(|bound| bound.name != name) => true,
            "tls" => config.tls.get(&name).is_some_and(|tls| !tls.allows_plaintext),
            _ => match config.sasl.listeners.get(&name) {
                Some(sasl) => !sasl.allows_anonymous,
                None => config
                    .tls
                    .get(&name)
                    .is_some_and(|tls| tls.client_auth == ottla_config::ClientAuth::Required),
            },
        }
    }

    /// A broker accepts connections only once it is unfenced.
    pub fn listens_on(&self, port: u16) -> bool {
        let is_bound = self.config.listeners.iter().any(|listener| listener.port == port);
        match i32::from(port) {
            names::ADMIN_PORT => true,
            names::CONTROLLER_PORT => is_bound,
            _ => is_bound && self.is_ready,
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.exited.cancel();
    }
}

pub fn unix_time() -> UnixTime {
    UnixTime::since_unix_epoch(clock::now().as_duration().unsigned_abs())
}
