//! Adds the listener settings from user-provided Secrets to a node's security file (the TLS and SASL
//! properties in the node's Secret). If a Secret is unusable, the listener keeps its previous settings.

use super::renewal::{Renewal, RenewalInputs};
use crate::{
    certificates::{
        CertificateAuthority, public_roots, split_bundle, text,
        user_provided::{self, UnusableSecret},
    },
    cluster::{
        build::{address::BrokerPhase, security::SecurityFile},
        observe::pod,
        spec::Node,
    },
};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use ottla_api::{cluster::Listener, names};

const CHAIN: &str = "ssl.keystore.certificate.chain";

/// The purpose for which a listener references a Secret.
#[derive(Clone, Copy)]
pub(super) enum SecretUsage {
    Certificate,
    ClientCas,
    OAuthTruststore,
    OAuthClientCredentials,
}

impl SecretUsage {
    /// The Secrets that a listener references, each with its purpose.
    pub(super) fn for_listener(listener: &Listener) -> impl Iterator<Item = (Self, &String)> {
        let authentication = listener.authentication();
        let trust =
            if listener.requires_client_certificates() { Self::ClientCas } else { Self::OAuthTruststore };

        let references = [
            (Self::Certificate, listener.certificate_secret.as_ref()),
            (trust, authentication.and_then(|auth| auth.trust_secret.as_ref())),
            (
                Self::OAuthClientCredentials,
                authentication.and_then(|auth| auth.oauth.as_ref()?.client_secret.as_ref()),
            ),
        ];
        references.into_iter().filter_map(|(usage, secret)| Some((usage, secret?)))
    }

    /// The spec field that references the Secret, and the prefix of the properties that it sets.
    fn field_and_prefix(self) -> (&'static str, &'static str) {
        match self {
            Self::Certificate => ("certificateSecret", "ssl.keystore."),
            Self::ClientCas => ("authentication.trustSecret", "ssl.truststore."),
            Self::OAuthTruststore => ("authentication.trustSecret", "ottla.oauthbearer.truststore."),
            Self::OAuthClientCredentials => {
                ("authentication.oauth.clientSecret", "ottla.oauthbearer.introspection.client.")
            }
        }
    }
}

impl RenewalInputs<'_> {
    /// Builds the security file of a node.
    pub(super) fn security_file(
        &self,
        node: &Node,
        clients_ca: &CertificateAuthority,
        renewal: &mut Renewal,
    ) -> SecurityFile {
        let before = self
            .existing_secret(&names::node_secret(&node.name))
            .and_then(|secret| text(secret, names::SECURITY_FILE));
        let before = SecurityFile::read(before.unwrap_or_default());
        let mut file = SecurityFile::of(self.cluster, node);
        file.keep_removed_listeners(&before, |listener| self.may_have_listener(node, listener));

        if let Some(secret) =
            self.cluster.pending_adoption().and_then(|adoption| adoption.sasl_secret.as_ref())
        {
            let text = self
                .provided_secret(secret)
                .and_then(|secret| user_provided::required_text(secret, names::SECURITY_FILE));
            let text = text.inspect_err(|why| renewal.reject_secret("spec.adoption.saslSecret", secret, why));
            file.inherit_sasl(&text.map_or_else(|_| before.clone(), SecurityFile::read));
        }

        for listener in self.cluster.listeners.iter().filter(|_| node.is_broker()) {
            for (usage, secret) in SecretUsage::for_listener(listener) {
                let (field, prefix) = usage.field_and_prefix();
                match self
                    .provided_secret(secret)
                    .and_then(|secret| self.secret_properties(usage, secret, (listener, node), clients_ca))
                {
                    Ok(values) => values.iter().for_each(|(key, value)| {
                        file.set_for_listener(&listener.name, &format!("{prefix}{key}"), value);
                    }),
                    Err(why) => {
                        renewal.reject_secret(
                            &format!("spec.listeners[{}].{field}", listener.name),
                            secret,
                            &why,
                        );
                        file.copy_from(&before, &listener.name, prefix);
                    }
                }
            }
        }

        renewal.changes_protocol |= file.changes_protocol_of(&before);
        file
    }

    /// The trust anchors for the user-provided certificates in a file: the root of each chain, and its last
    /// certificate. ACME issuers leave out the root, and change their intermediate CA between renewals.
    pub(super) fn trust_anchors(&self, file: &SecurityFile, renewal: &mut Renewal) -> Vec<String> {
        let mut anchors = Vec::new();
        for listener in self.cluster.exposed_listeners() {
            let chain = file.pem(&listener.name, CHAIN).unwrap_or_default();
            let Some((last, info)) = split_bundle(&chain).last() else { continue };

            let mut roots: Vec<_> =
                split_bundle(&chain).filter(|(_, info)| info.is_root).map(|(pem, _)| pem).collect();
            if roots.is_empty() {
                roots = split_bundle(&chain).flat_map(|(_, info)| public_roots(&info)).collect();
            }
            if roots.is_empty() {
                renewal.warnings.insert(format!(
                    "spec.listeners[{}].certificateSecret: the Secret lacks the root CA, so clients trust only {} and fail if a renewal changes it; add the root CA as ca.crt",
                    listener.name, info.subject
                ));
            }

            anchors.extend(roots.into_iter().chain([last]));
        }
        anchors
    }

    /// The properties that a Secret sets, without their prefix. Inline PEM is used only if `location` is
    /// empty.
    fn secret_properties(
        &self,
        usage: SecretUsage,
        secret: &Secret,
        (listener, node): (&Listener, &Node),
        clients_ca: &CertificateAuthority,
    ) -> Result<Vec<(&'static str, String)>, UnusableSecret> {
        let no_file = ("location", String::new());
        Ok(match usage {
            SecretUsage::Certificate => {
                let phase = self.pod(node).map_or(BrokerPhase::Starting(None), BrokerPhase::Running);
                let host = self
                    .addresses
                    .advertised(self.cluster, listener, node, phase)
                    .map(|address| address.host);
                let signed = user_provided::certificate(
                    secret,
                    host.as_deref().filter(|host| !host.contains('$')),
                    self.now,
                )?;
                vec![no_file, ("key", signed.key), ("certificate.chain", signed.certificate)]
            }
            SecretUsage::ClientCas => {
                vec![
                    no_file,
                    ("certificates", clients_ca.trust_bundle() + &user_provided::read_trusted_cas(secret)?),
                ]
            }
            SecretUsage::OAuthTruststore => vec![("certificates", user_provided::read_trusted_cas(secret)?)],
            SecretUsage::OAuthClientCredentials => {
                let part = |key| user_provided::required_text(secret, key).map(str::to_owned);
                vec![("id", part("username")?), ("secret", part("password")?)]
            }
        })
    }

    /// Whether the node has the listener or may start with it. Only a ready pod without its port rules that
    /// out.
    fn may_have_listener(&self, node: &Node, listener: &str) -> bool {
        self.pod(node).filter(|pod| pod::is_ready(pod)).and_then(|pod| pod.spec.as_ref()).is_none_or(|spec| {
            let mut ports = spec.containers.iter().flat_map(|container| container.ports.iter().flatten());
            ports.any(|port| port.name == Some(names::container_port(listener)))
        })
    }

    fn pod(&self, node: &Node) -> Option<&Pod> {
        self.observed.pods.iter().find(|pod| pod.name_any() == names::pod(&node.name))
    }
}
