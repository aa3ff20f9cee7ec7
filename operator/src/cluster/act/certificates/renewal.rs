//! What is due of a cluster's certificates, made with keys that are given.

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

/// How long a node's certificate lasts, in seconds, and the operator's.
pub(super) const LIFE: i64 = 90 * DAY;
/// With the names that a certificate had before it has no more than so many.
const MOST_NAMES: usize = 200;

pub(super) type Data = BTreeMap<String, ByteString>;

/// All that decides.
pub struct Situation<'a> {
    /// What is asked for.
    pub cluster: &'a ValidatedCluster,
    /// Under which nodes are found.
    pub addresses: &'a Addresses,
    /// Pods that have addresses.
    pub observed: &'a Observed,
    /// The cluster's Secrets that are there.
    pub present: &'a [Secret],
    /// The user's Secrets that the spec names, as far as they are there.
    pub given: &'a [Secret],
    /// All nodes have reported that they trust and show what their Secrets hold.
    pub nodes_follow: bool,
    /// The time.
    pub now: Timestamp,
}

/// Where new keys and passwords come from.
pub struct Fresh<'a> {
    /// A private key.
    pub key: &'a mut dyn FnMut() -> Result<KeyPair, rcgen::Error>,
    /// A password.
    pub password: &'a mut dyn FnMut() -> String,
}

/// What is to be written, and what came of it.
#[derive(Debug, Default)]
pub struct Renewal {
    /// Secrets that are new or changed; authorities first: what one has signed is worth nothing without it.
    pub secrets: Vec<Secret>,
    /// The operator's own, changed or not.
    pub operator: Option<Secret>,
    /// By node, the fingerprint that it reports once it has all of its Secret.
    pub of_nodes: BTreeMap<String, String>,
    /// What users are told: an authority that was lost is another one now.
    pub news: Vec<String>,
    /// Why Secrets of the user's are not used.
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
    /// Makes what is due.
    ///
    /// # Errors
    /// A certificate cannot be made.
    pub fn renew(&self, fresh: &mut Fresh<'_>) -> Result<Renewal, IssueError> {
        let mut renewal = Renewal::default();
        let name = &self.cluster.name;
        let (nodes, clients) = self.authorities(fresh, &mut renewal)?;
        let files: Vec<_> =
            self.cluster.nodes.iter().map(|node| self.file(node, &clients, &mut renewal)).collect();
        let anchors: BTreeSet<_> = files.iter().flat_map(|file| self.anchors(file, &mut renewal)).collect();
        let trust = self.trust(nodes.trusted() + &nodes.parents + &String::from_iter(anchors), fresh)?;
        renewal.secrets.extend(self.changed(
            &names::trust_secret(name),
            names::labels(name),
            "Opaque",
            trust,
        ));
        for (node, file) in self.cluster.nodes.iter().zip(files) {
            let secret = names::node_secret(&node.name);
            let signed = self.signed(&secret, self.wanted(node), &nodes, fresh)?;
            let (data, mark) = of_node(&signed, &file, &nodes, &clients.trusted());
            renewal.secrets.extend(self.changed(
                &secret,
                names::node_labels(name, &node.pool, node.id),
                TLS,
                data,
            ));
            renewal.of_nodes.insert(node.name.clone(), mark);
        }
        let secret = names::operator_secret(name);
        let signed = self.signed(&secret, operators(), &nodes, fresh)?;
        let made = self.changed(&secret, names::labels(name), TLS, shown(&signed, &nodes));
        renewal.operator = made.as_ref().or(self.find(&secret)).cloned();
        renewal.secrets.extend(made);
        Ok(renewal)
    }

    /// What a node's certificate is to be.
    pub(super) fn wanted(&self, node: &Node) -> Wanted {
        let names = certificate_names::of(self.cluster, node, self.addresses, self.observed);
        // Strimzi's nodes authorize each other by this subject.
        let strimzi = self.cluster.pending_adoption().and_then(|it| it.strimzi_cluster.as_ref());
        let subject = strimzi.map_or_else(|| node.name.clone(), |it| format!("{it}-kafka"));
        Wanted {
            subject,
            names,
            purpose: Purpose::Both,
            life: LIFE,
            organization: strimzi.map(|_| STRIMZI),
            renewal: None,
        }
    }

    /// The certificate that is there while it holds, else a new one.
    fn signed(
        &self,
        secret: &str,
        mut wanted: Wanted,
        authority: &CertificateAuthority,
        fresh: &mut Fresh<'_>,
    ) -> Result<Signed, IssueError> {
        let part = |key| self.find(secret).and_then(|secret| text(secret, key));
        let present = part(names::CERTIFICATE_FILE).zip(part(names::KEY_FILE));
        let why = match (wanted.due(present, authority, self.now), present) {
            (None, Some((certificate, key))) => {
                return Ok(Signed { certificate: certificate.to_owned(), key: key.to_owned() });
            }
            (Some(Due::Names(before)), _) => {
                // Clients go by addresses that they were told before until they learn of new ones.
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
        wanted.issue(authority, self.now, &(fresh.key)()?)
    }

    /// What clients check the nodes' certificates with. The file for Java is another one each time that it is
    /// made, so it is made where the authorities are others, and keeps its password.
    fn trust(&self, trusted: String, fresh: &mut Fresh<'_>) -> Result<Data, IssueError> {
        let there = self.find(&names::trust_secret(&self.cluster.name));
        let [store, password] = names::TRUST_STORE_FILES;
        let has = |key| there.is_some_and(|it| it.data.as_ref().is_some_and(|data| data.contains_key(key)));
        if let Some(data) = there.and_then(|it| it.data.clone())
            && has(store)
            && has(password)
            && data.get(names::AUTHORITIES_FILE) == Some(&bytes(&trusted))
        {
            return Ok(data);
        }
        let secret = there.and_then(|it| text(it, password)).map_or_else(&mut fresh.password, str::to_owned);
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

    /// The Secret with this data; none where it is there and has the same. What others have put into it is
    /// theirs.
    pub(super) fn changed(
        &self,
        name: &str,
        labels: BTreeMap<String, String>,
        type_: &str,
        data: Data,
    ) -> Option<Secret> {
        let there = self.find(name).and_then(|secret| secret.data.as_ref());
        let is_same = |key: &str| there.is_some_and(|there| there.get(key) == data.get(key));
        let has_all = data.keys().map(String::as_str).chain(AT_TIMES).all(is_same);
        let mut metadata = build::metadata(self.cluster, name.to_owned(), labels);
        if retention::is_retained(&self.cluster.name, name) {
            metadata.owner_references =
                retention::owner(self.cluster, self.observed).map(|it| vec![it.clone()]);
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

/// What the operator's certificate is to be.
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

/// What a node's Secret holds, and the fingerprint of its security file. That file begins with a digest of
/// the others, so its fingerprint stands for all of them.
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
    let others: Vec<u8> = data.values().flat_map(|it| it.0.iter().copied()).collect();
    let text = format!("# beside {}\n{file}", fingerprint(&others));
    data.insert(names::SECURITY_FILE.to_owned(), bytes(&text));
    // The node does not read it, so it is no part of the digest.
    data.insert(names::CLIENT_FILE.to_owned(), bytes(&build::security::client_properties()));
    (data, fingerprint(text.as_bytes()))
}

/// A certificate, its key, and whom its owner trusts.
pub(super) fn shown(signed: &Signed, authority: &CertificateAuthority) -> Data {
    let parts = [
        (names::CERTIFICATE_FILE, bytes(&signed.certificate)),
        (names::KEY_FILE, bytes(&signed.key)),
        (names::AUTHORITIES_FILE, bytes(&authority.trusted())),
    ];
    parts.map(|(key, value)| (key.to_owned(), value)).into()
}
