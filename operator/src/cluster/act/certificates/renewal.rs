//! Decides which of a cluster's certificates are due, and issues them with keys that the caller generates.

use super::{authorities::CaRotation, retention};
use crate::{
    certificates::{
        CertificateAuthority, CertificateWithKey, DAY, DesiredCertificate, IssueError, IssueReason,
        authority::OPTIONAL_KEYS, bytes, text, user_provided::UnusableSecret,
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
use ottla_api::{cluster::CaStatus, names};
use ottla_client::admin::{CertificatePurpose, OPERATOR, fingerprint};
use ottla_pki::{KeyPair, PkiError, StorePassword, trust_store};
use std::collections::{BTreeMap, BTreeSet};

/// The validity of node and operator certificates, in seconds.
pub(super) const VALIDITY_SECONDS: i64 = 90 * DAY;
/// A reissued certificate keeps its previous SANs only up to this total.
const MAX_SANS: usize = 200;

pub(super) type Data = BTreeMap<String, ByteString>;

/// The inputs to a certificate renewal.
pub struct RenewalInputs<'a> {
    /// The desired state.
    pub cluster: &'a ValidatedCluster,
    /// The nodes' addresses.
    pub addresses: &'a Addresses,
    /// Provides the pods' addresses.
    pub observed: &'a Observed,
    /// The cluster's existing Secrets.
    pub existing: &'a [Secret],
    /// The user-provided Secrets that the spec references, except missing ones.
    pub user_provided: &'a [Secret],
    /// All nodes have reported that they have loaded the CAs and certificates in their Secrets.
    pub nodes_up_to_date: bool,
    /// The current time.
    pub now: Timestamp,
}

/// Generators of private keys and passwords.
pub struct Generators<'a> {
    /// Generates a private key.
    pub key: &'a mut dyn FnMut() -> Result<KeyPair, PkiError>,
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
    pub node_fingerprints: BTreeMap<String, String>,
    /// Messages for the user, for example that a lost CA was replaced.
    pub notices: Vec<String>,
    /// The reasons why user-provided Secrets were rejected.
    pub secret_errors: BTreeSet<String>,
    /// For `status.warnings`.
    pub warnings: BTreeSet<String>,
    /// For the status.
    pub ca_statuses: Vec<CaStatus>,
    /// A previous cluster CA still admits nodes after a requested rotation.
    pub is_retiring_ca: bool,
    /// A node's listener gets another security protocol.
    pub changes_protocol: bool,
}

impl Renewal {
    pub(super) fn reject_secret(&mut self, field: &str, secret: &str, why: &UnusableSecret) {
        self.secret_errors.insert(format!("{field}: Secret {secret} {why}"));
    }
}

/// Names of the Secrets that every cluster has one of.
pub fn common_secrets(cluster: &str) -> [String; 4] {
    [
        names::cluster_ca_secret(cluster),
        names::clients_ca_secret(cluster),
        names::trust_secret(cluster),
        names::operator_secret(cluster),
    ]
}

impl RenewalInputs<'_> {
    /// Issues the certificates that are due.
    ///
    /// # Errors
    /// A certificate cannot be issued.
    pub fn renew(&self, generators: &mut Generators<'_>) -> Result<Renewal, IssueError> {
        self.renew_with(CaRotation::Proceeds, generators)
    }

    /// Like [`Self::renew`], but the rotation of the CAs can wait.
    pub(super) fn renew_with(
        &self,
        rotation: CaRotation,
        generators: &mut Generators<'_>,
    ) -> Result<Renewal, IssueError> {
        let mut renewal = Renewal::default();
        let name = &self.cluster.name;
        let (cluster_ca, clients_ca) = self.reconcile_cas(rotation, generators, &mut renewal)?;
        renewal.is_retiring_ca = cluster_ca.is_retiring;
        let files: Vec<_> = self
            .cluster
            .nodes
            .iter()
            .map(|node| self.security_file(node, &clients_ca, &mut renewal))
            .collect();

        let anchors: BTreeSet<_> =
            files.iter().flat_map(|file| self.trust_anchors(file, &mut renewal)).collect();
        let trust = self.trust_secret_data(
            cluster_ca.trust_bundle() + &cluster_ca.issuer_chain + &String::from_iter(anchors),
            generators,
        )?;
        renewal.secrets.extend(self.secret_if_changed(
            &names::trust_secret(name),
            names::labels(name),
            "Opaque",
            trust,
        ));

        for (node, file) in self.cluster.nodes.iter().zip(files) {
            let secret = names::node_secret(&node.name);
            let signed =
                self.ensure_certificate(&secret, self.node_certificate_spec(node), &cluster_ca, generators)?;
            let (data, file_fingerprint) =
                node_secret_data(&signed, &file, &cluster_ca, &clients_ca.trust_bundle());
            renewal.secrets.extend(self.secret_if_changed(
                &secret,
                names::node_labels(name, &node.pool, node.id),
                TLS,
                data,
            ));
            renewal.node_fingerprints.insert(node.name.clone(), file_fingerprint);
        }

        let secret = names::operator_secret(name);
        let signed =
            self.ensure_certificate(&secret, operator_certificate_spec(), &cluster_ca, generators)?;
        let updated =
            self.secret_if_changed(&secret, names::labels(name), TLS, tls_secret_data(&signed, &cluster_ca));
        renewal.operator = updated.as_ref().or(self.existing_secret(&secret)).cloned();
        renewal.secrets.extend(updated);
        Ok(renewal)
    }

    /// The desired properties of a node's certificate.
    pub(super) fn node_certificate_spec(&self, node: &Node) -> DesiredCertificate {
        let names = certificate_names::for_node(self.cluster, node, self.addresses, self.observed);
        // Strimzi's nodes authorize each other by this subject.
        let strimzi = self.cluster.pending_adoption().and_then(|adoption| adoption.strimzi_cluster.as_ref());
        let subject = strimzi.map_or_else(|| node.name.clone(), |name| format!("{name}-kafka"));
        DesiredCertificate {
            subject,
            names,
            purpose: CertificatePurpose::Both,
            validity: VALIDITY_SECONDS,
            organization: strimzi.map(|_| STRIMZI),
            renew_before: None,
        }
    }

    /// Returns the existing certificate, or issues a new one if it is due.
    fn ensure_certificate(
        &self,
        secret: &str,
        mut desired: DesiredCertificate,
        ca: &CertificateAuthority,
        generators: &mut Generators<'_>,
    ) -> Result<CertificateWithKey, IssueError> {
        let part = |key| self.existing_secret(secret).and_then(|secret| text(secret, key));
        let existing = part(names::CERTIFICATE_FILE).zip(part(names::KEY_FILE));
        let why = match (desired.issue_reason(existing, &ca.current, self.now), existing) {
            (None, Some((certificate, key))) => {
                return Ok(CertificateWithKey { certificate: certificate.to_owned(), key: key.to_owned() });
            }
            (Some(IssueReason::Names(before)), _) => {
                // Clients keep using the previous addresses until they refresh their metadata.
                let free_slots = MAX_SANS.saturating_sub(desired.names.len());
                desired.names.extend(before.into_iter().take(free_slots));
                IssueReason::Names(BTreeSet::new())
            }
            (why, _) => why.unwrap_or(IssueReason::Missing),
        };

        tracing::info!(
            cluster = self.cluster.name, secret, reason = %why,
            "issuing certificate"
        );
        Ok(desired.issue(&ca.current, self.now, &(generators.key)()?)?)
    }

    /// Builds the data of the clients' trust Secret. The Java truststore differs each time it is generated,
    /// so it is regenerated only if the CAs have changed, and keeps its password.
    fn trust_secret_data(
        &self,
        trusted: String,
        generators: &mut Generators<'_>,
    ) -> Result<Data, IssueError> {
        let existing = self.existing_secret(&names::trust_secret(&self.cluster.name));
        let [store, password] = names::TRUST_STORE_FILES;
        let has = |key| {
            existing.is_some_and(|store_password| {
                store_password.data.as_ref().is_some_and(|data| data.contains_key(key))
            })
        };
        if let Some(data) = existing.and_then(|store_password| store_password.data.clone())
            && has(store)
            && has(password)
            && data.get(names::CA_FILE) == Some(&bytes(&trusted))
        {
            return Ok(data);
        }

        let store_password = existing
            .and_then(|store_password| text(store_password, password))
            .map_or_else(&mut generators.password, str::to_owned);
        let parts = [
            (names::CA_FILE, bytes(&trusted)),
            (store, ByteString(trust_store(&trusted, StorePassword::Secret(&store_password))?)),
            (password, bytes(&store_password)),
        ];
        Ok(parts.map(|(key, value)| (key.to_owned(), value)).into())
    }

    pub(super) fn provided_secret(&self, name: &str) -> Result<&Secret, UnusableSecret> {
        self.user_provided.iter().find(|secret| secret.name_any() == name).ok_or(UnusableSecret::Missing)
    }

    pub(super) fn existing_secret(&self, name: &str) -> Option<&Secret> {
        self.existing.iter().find(|secret| secret.name_any() == name)
    }

    /// Builds a Secret with this data, or returns `None` if the existing Secret already has it. Ignores keys
    /// that others have added.
    pub(super) fn secret_if_changed(
        &self,
        name: &str,
        labels: BTreeMap<String, String>,
        type_: &str,
        data: Data,
    ) -> Option<Secret> {
        let existing = self.existing_secret(name).and_then(|secret| secret.data.as_ref());
        let is_same = |key: &str| existing.is_some_and(|existing| existing.get(key) == data.get(key));
        let has_all = data.keys().map(String::as_str).chain(OPTIONAL_KEYS).all(is_same);

        let mut metadata = build::metadata(self.cluster, name.to_owned(), labels);
        if retention::is_retained(&self.cluster.name, name) {
            metadata.owner_references =
                retention::owner(self.cluster, self.observed).map(|owner| vec![owner.clone()]);
            metadata.annotations = Some(build::pvc::keep_annotations());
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
pub(super) fn operator_certificate_spec() -> DesiredCertificate {
    let names = BTreeSet::from([OPERATOR.to_owned()]);
    DesiredCertificate {
        subject: OPERATOR.to_owned(),
        names,
        purpose: CertificatePurpose::Client,
        validity: VALIDITY_SECONDS,
        organization: None,
        renew_before: None,
    }
}

/// Returns the data of a node's Secret and the fingerprint of its security file. That file begins with a
/// digest of the other files, so its fingerprint covers all of them.
pub(super) fn node_secret_data(
    signed: &CertificateWithKey,
    file: &SecurityFile,
    cluster_ca: &CertificateAuthority,
    clients_bundle: &str,
) -> (Data, String) {
    let mut data = tls_secret_data(signed, cluster_ca);
    let key_store = format!("{}{}{}", signed.key, signed.certificate, cluster_ca.chain());
    data.insert(names::KEY_STORE_FILE.to_owned(), bytes(&key_store));
    data.insert(names::CLIENTS_CA_FILE.to_owned(), bytes(clients_bundle));

    let others: Vec<u8> = data.values().flat_map(|value| value.0.iter().copied()).collect();
    let text = format!("# beside {}\n{file}", fingerprint(&others));
    data.insert(names::SECURITY_FILE.to_owned(), bytes(&text));

    // The node does not read this file, so the digest excludes it.
    data.insert(names::CLIENT_FILE.to_owned(), bytes(&build::security::client_properties()));
    (data, fingerprint(text.as_bytes()))
}

/// The data of a TLS Secret: the certificate, its key and the trusted CAs.
pub(super) fn tls_secret_data(signed: &CertificateWithKey, ca: &CertificateAuthority) -> Data {
    let parts = [
        (names::CERTIFICATE_FILE, bytes(&signed.certificate)),
        (names::KEY_FILE, bytes(&signed.key)),
        (names::CA_FILE, bytes(&ca.node_trust_bundle())),
    ];
    parts.map(|(key, value)| (key.to_owned(), value)).into()
}
