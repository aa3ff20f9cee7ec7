//! Decides which of a cluster's certificates are due, and issues them with keys that the caller generates.

use super::retention;
use crate::{
    certificates::{
        CertificateAuthority, DAY, Due, IssueError, Signed, Wanted, authority::AT_TIMES, bytes, text,
        trust_store, user_provided::Unusable,
    },
    cluster::{
        build::{self, address::Addresses, certificate_names, security::SecurityFile},
        observe::Observed,
        spec::{Node, ValidatedCluster},
    },
};
use jiff::Timestamp;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::ResourceExt;
use ottla_api::{cluster::AuthorityStatus, names};
use ottla_client::admin::{OPERATOR, Purpose, fingerprint};
use rcgen::KeyPair;
use std::collections::{BTreeMap, BTreeSet};

/// The validity of node and operator certificates, in seconds.
pub(super) const LIFE: i64 = 90 * DAY;
/// A reissued certificate keeps its previous SANs only up to this total.
const MOST_NAMES: usize = 200;

pub(super) type Data = BTreeMap<String, ByteString>;

/// The inputs to a certificate renewal.
pub struct Situation<'a> {
    /// The desired state.
    pub cluster: &'a ValidatedCluster,
    /// The nodes' addresses.
    pub addresses: &'a Addresses,
    /// Provides the pods' addresses.
    pub observed: &'a Observed,
    /// The cluster's existing Secrets.
    pub present: &'a [Secret],
    /// The user-provided Secrets that the spec references, except missing ones.
    pub given: &'a [Secret],
    /// All nodes have reported that they have loaded the CAs and certificates in their Secrets.
    pub nodes_follow: bool,
    /// The current time.
    pub now: Timestamp,
}

/// Generators of private keys and passwords.
pub struct Fresh<'a> {
    /// Generates a private key.
    pub key: &'a mut dyn FnMut() -> Result<KeyPair, rcgen::Error>,
    /// Generates a password.
    pub password: &'a mut dyn FnMut() -> String,
}

/// The Secrets to write, and the results to report.
#[derive(Debug, Default)]
pub struct Renewal {
    /// New or changed Secrets. The CAs come first, because a certificate is useless without its CA.
    pub secrets: Vec<Secret>,
    /// The operator's Secret, whether or not it has changed.
    pub operator: Option<Secret>,
    /// By node, the fingerprint that it reports once it has loaded its whole Secret.
    pub of_nodes: BTreeMap<String, String>,
    /// Messages for the user, for example that a lost CA was replaced.
    pub news: Vec<String>,
    /// The reasons why user-provided Secrets were rejected.
    pub unusable: BTreeSet<String>,
    /// For `status.warnings`.
    pub warnings: BTreeSet<String>,
    /// For the status.
    pub authorities: Vec<AuthorityStatus>,
}

impl Renewal {
    pub(super) fn refuse(&mut self, field: &str, secret: &str, why: &Unusable) {
        self.unusable.insert(format!("{field}: Secret {secret} {why}"));
    }
}

/// Names of the Secrets that every cluster has one of.
pub fn common_secrets(cluster: &str) -> [String; 4] {
    [
        names::authority_secret(cluster),
        names::clients_authority_secret(cluster),
        names::trust_secret(cluster),
        names::operator_secret(cluster),
    ]
}

impl Situation<'_> {
    /// Issues the certificates that are due.
    ///
    /// # Errors
    /// A certificate cannot be issued.
    pub fn renew(&self, generators: &mut Fresh<'_>) -> Result<Renewal, IssueError> {
        let mut renewal = Renewal::default();
        let name = &self.cluster.name;
        let (nodes, clients) = self.authorities(generators, &mut renewal)?;
        let files: Vec<_> =
            self.cluster.nodes.iter().map(|node| self.file(node, &clients, &mut renewal)).collect();

        let anchors: BTreeSet<_> = files.iter().flat_map(|file| self.anchors(file, &mut renewal)).collect();
        let trust = self.trust(nodes.trusted() + &nodes.parents + &String::from_iter(anchors), generators)?;
        renewal.secrets.extend(self.changed(
            &names::trust_secret(name),
            names::labels(name),
            "Opaque",
            trust,
        ));

        for (node, file) in self.cluster.nodes.iter().zip(files) {
            let secret = names::node_secret(&node.name);
            let signed = self.signed(&secret, self.wanted(node), &nodes, generators)?;
            let (data, file_fingerprint) = of_node(&signed, &file, &nodes, &clients.trusted());
            renewal.secrets.extend(self.changed(
                &secret,
                names::node_labels(name, &node.pool, node.id),
                TLS,
                data,
            ));
            renewal.of_nodes.insert(node.name.clone(), file_fingerprint);
        }

        let secret = names::operator_secret(name);
        let signed = self.signed(&secret, operators(), &nodes, generators)?;
        let updated = self.changed(&secret, names::labels(name), TLS, shown(&signed, &nodes));
        renewal.operator = updated.as_ref().or(self.find(&secret)).cloned();
        renewal.secrets.extend(updated);
        Ok(renewal)
    }

    /// The desired properties of a node's certificate.
    pub(super) fn wanted(&self, node: &Node) -> Wanted {
        let names = certificate_names::of(self.cluster, node, self.addresses, self.observed);
        // Strimzi's nodes authorize each other by this subject.
        let strimzi = self.cluster.pending_adoption().and_then(|adoption| adoption.strimzi_cluster.as_ref());
        let subject = strimzi.map_or_else(|| node.name.clone(), |name| format!("{name}-kafka"));
        Wanted {
            subject,
            names,
            purpose: Purpose::Both,
            life: LIFE,
            organization: strimzi.map(|_| STRIMZI),
            renewal: None,
        }
    }

    /// Returns the existing certificate, or issues a new one if it is due.
    fn signed(
        &self,
        secret: &str,
        mut wanted: Wanted,
        authority: &CertificateAuthority,
        generators: &mut Fresh<'_>,
    ) -> Result<Signed, IssueError> {
        let part = |key| self.find(secret).and_then(|secret| text(secret, key));
        let present = part(names::CERTIFICATE_FILE).zip(part(names::KEY_FILE));
        let why = match (wanted.due(present, authority, self.now), present) {
            (None, Some((certificate, key))) => {
                return Ok(Signed { certificate: certificate.to_owned(), key: key.to_owned() });
            }
            (Some(Due::Names(before)), _) => {
                // Clients keep using the previous addresses until they refresh their metadata.
                let room = MOST_NAMES.saturating_sub(wanted.names.len());
                wanted.names.extend(before.into_iter().take(room));
                Due::Names(BTreeSet::new())
            }
            (why, _) => why.unwrap_or(Due::Missing),
        };

        tracing::info!(
            cluster = self.cluster.name, secret, reason = %why,
            "issuing certificate"
        );
        wanted.issue(authority, self.now, &(generators.key)()?)
    }

    /// Builds the data of the clients' trust Secret. The Java truststore differs each time it is generated,
    /// so it is regenerated only if the CAs have changed, and keeps its password.
    fn trust(&self, trusted: String, generators: &mut Fresh<'_>) -> Result<Data, IssueError> {
        let existing = self.find(&names::trust_secret(&self.cluster.name));
        let [store, password] = names::TRUST_STORE_FILES;
        let has = |key| {
            existing.is_some_and(|secret| secret.data.as_ref().is_some_and(|data| data.contains_key(key)))
        };
        if let Some(data) = existing.and_then(|secret| secret.data.clone())
            && has(store)
            && has(password)
            && data.get(names::AUTHORITIES_FILE) == Some(&bytes(&trusted))
        {
            return Ok(data);
        }

        let secret = existing
            .and_then(|secret| text(secret, password))
            .map_or_else(&mut generators.password, str::to_owned);
        let parts = [
            (names::AUTHORITIES_FILE, bytes(&trusted)),
            (store, ByteString(trust_store(&trusted, &secret)?)),
            (password, bytes(&secret)),
        ];
        Ok(parts.map(|(key, value)| (key.to_owned(), value)).into())
    }

    pub(super) fn given(&self, name: &str) -> Result<&Secret, Unusable> {
        self.given.iter().find(|secret| secret.name_any() == name).ok_or(Unusable::Missing)
    }

    pub(super) fn find(&self, name: &str) -> Option<&Secret> {
        self.present.iter().find(|secret| secret.name_any() == name)
    }

    /// Builds a Secret with this data, or returns `None` if the existing Secret already has it. Ignores keys
    /// that others have added.
    pub(super) fn changed(
        &self,
        name: &str,
        labels: BTreeMap<String, String>,
        type_: &str,
        data: Data,
    ) -> Option<Secret> {
        let existing = self.find(name).and_then(|secret| secret.data.as_ref());
        let is_same = |key: &str| existing.is_some_and(|existing| existing.get(key) == data.get(key));
        let has_all = data.keys().map(String::as_str).chain(AT_TIMES).all(is_same);

        let mut metadata = build::metadata(self.cluster, name.to_owned(), labels);
        if retention::is_retained(&self.cluster.name, name) {
            metadata.owner_references =
                retention::owner(self.cluster, self.observed).map(|owner| vec![owner.clone()]);
            metadata.annotations = Some(build::pvc::marks());
        }

        (!has_all).then(|| Secret {
            metadata,
            type_: Some(type_.to_owned()),
            data: Some(data),
            ..Secret::default()
        })
    }
}

/// The organization in the certificates of Strimzi's nodes.
pub(super) const STRIMZI: &str = "io.strimzi";
const TLS: &str = "kubernetes.io/tls";

/// The desired properties of the operator's certificate.
pub(super) fn operators() -> Wanted {
    let names = BTreeSet::from([OPERATOR.to_owned()]);
    Wanted {
        subject: OPERATOR.to_owned(),
        names,
        purpose: Purpose::Client,
        life: LIFE,
        organization: None,
        renewal: None,
    }
}

/// Returns the data of a node's Secret and the fingerprint of its security file. That file begins with a
/// digest of the other files, so its fingerprint covers all of them.
pub(super) fn of_node(
    signed: &Signed,
    file: &SecurityFile,
    nodes: &CertificateAuthority,
    clients_bundle: &str,
) -> (Data, String) {
    let mut data = shown(signed, nodes);
    let key_store = format!("{}{}{}", signed.key, signed.certificate, nodes.chain());
    data.insert(names::KEY_STORE_FILE.to_owned(), bytes(&key_store));
    data.insert(names::CLIENTS_AUTHORITIES_FILE.to_owned(), bytes(clients_bundle));

    let others: Vec<u8> = data.values().flat_map(|value| value.0.iter().copied()).collect();
    let text = format!("# beside {}\n{file}", fingerprint(&others));
    data.insert(names::SECURITY_FILE.to_owned(), bytes(&text));

    // The node does not read this file, so the digest excludes it.
    data.insert(names::CLIENT_FILE.to_owned(), bytes(&build::security::client_properties()));
    (data, fingerprint(text.as_bytes()))
}

/// The data of a TLS Secret: the certificate, its key and the trusted CAs.
pub(super) fn shown(signed: &Signed, authority: &CertificateAuthority) -> Data {
    let parts = [
        (names::CERTIFICATE_FILE, bytes(&signed.certificate)),
        (names::KEY_FILE, bytes(&signed.key)),
        (names::AUTHORITIES_FILE, bytes(&authority.trusted())),
    ];
    parts.map(|(key, value)| (key.to_owned(), value)).into()
}
