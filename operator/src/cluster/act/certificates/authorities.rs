//! Reconciles the cluster CA and the clients CA, applying the rotation step that is due for each.

use super::renewal::{Generators, Renewal, RenewalInputs, common_secrets, operator_certificate_spec};
use crate::certificates::{
    CertificateAuthority, IssueError,
    authority::{self, CaStep, DesiredCa, without},
    split_bundle, text,
    user_provided::{self, UnusableSecret},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use ottla_api::{
    cluster::{CaSpec, CaStatus},
    names,
};

const CA_REPLACED_NOTICE: &str = "nodes load the new certificates within about two minutes, without a restart; TLS \
    clients need the new ca.crt, and mTLS users need new certificates";

/// Whether the CAs take the rotation step that is due.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CaRotation {
    Proceeds,
    /// A CA that can still sign stays as it is, because its Secret cannot be written.
    Waits,
}

/// Describes either the cluster CA or the clients CA.
struct CaRole<'a> {
    field: &'static str,
    spec: Option<&'a CaSpec>,
    title: &'static str,
    secret: &'a str,
    /// A Secret that is created together with the CA. If both are missing, the CA is new rather than lost.
    companion_secret: &'a str,
    is_clients_ca: bool,
    rotation: CaRotation,
}

impl RenewalInputs<'_> {
    /// Returns the cluster CA and the clients CA.
    pub(super) fn reconcile_cas(
        &self,
        rotation: CaRotation,
        generators: &mut Generators<'_>,
        renewal: &mut Renewal,
    ) -> Result<(CertificateAuthority, CertificateAuthority), IssueError> {
        let [cluster_ca, clients_ca, trust, operator] = &common_secrets(&self.cluster.name);
        [cluster_ca, clients_ca].into_iter().try_for_each(|name| self.reject_corrupt_secret(name))?;

        let cluster_ca_spec = self.cluster.security.cluster_ca.as_ref();
        let clients_ca_spec = self.cluster.security.clients_ca.as_ref();
        let role = CaRole {
            field: "clusterCa",
            spec: cluster_ca_spec,
            title: "Ottla admin CA",
            secret: cluster_ca,
            companion_secret: operator,
            is_clients_ca: false,
            rotation,
        };
        let cluster_ca = self.reconcile_ca(
            &role,
            self.existing_secret(clients_ca).and_then(CertificateAuthority::read).as_ref(),
            generators,
            renewal,
        )?;

        let role = CaRole {
            field: "clientsCa",
            spec: clients_ca_spec,
            title: "Ottla clients CA",
            secret: clients_ca,
            companion_secret: trust,
            is_clients_ca: true,
            rotation,
        };
        let clients_ca = self.reconcile_ca(&role, Some(&cluster_ca), generators, renewal)?;
        Ok((cluster_ca, clients_ca))
    }

    /// A corrupt Secret may hold the only copy of a key that clients depend on, so it is never overwritten.
    fn reject_corrupt_secret(&self, name: &str) -> Result<(), IssueError> {
        let Some(corruption) = self.existing_secret(name).and_then(CertificateAuthority::corruption) else {
            return Ok(());
        };
        Err(IssueError::UnusableAuthority(format!(
            "the CA in Secret {name} is damaged: {corruption}. The Secret is left unchanged. Correct it, or \
             restore it from a backup. Deleting it generates a new CA, which existing clients cannot use"
        )))
    }

    /// Computes the next state of a CA, and adds its Secret to `renewal` if it has changed.
    fn reconcile_ca(
        &self,
        role: &CaRole<'_>,
        other: Option<&CertificateAuthority>,
        generators: &mut Generators<'_>,
        renewal: &mut Renewal,
    ) -> Result<CertificateAuthority, IssueError> {
        let cluster = &self.cluster.name;
        let secret = role.secret;
        let spec = role.spec.cloned().unwrap_or_default();
        let stored = self.existing_secret(secret).and_then(CertificateAuthority::read);
        let before = stored.clone().map(|ca| self.handle_replaced_secret(role, ca, renewal));
        let provided = self.user_provided_ca(role, before.as_ref(), other, renewal)?;
        let awaits_removal = !role.is_clients_ca && self.has_leaving_nodes();
        let desired = DesiredCa {
            spec,
            user_provided: provided,
            is_clients_ca: role.is_clients_ca,
            nodes_up_to_date: self.nodes_up_to_date && !awaits_removal,
        };
        if awaits_removal && self.awaits_nodes(before.as_ref(), &desired) {
            renewal.warnings.insert(super::PREVIOUS_CA_ADMITS_NODES.to_owned());
        }

        let step = authority::next_ca_step(before.as_ref(), &desired, self.now);
        if let CaStep::Generate(why) = step
            && self.existing_secret(role.companion_secret).is_some()
        {
            renewal
                .notices
                .push(format!("the CA in Secret {secret} {why} and has been replaced: {CA_REPLACED_NOTICE}"));
        }

        let waits = role.rotation == CaRotation::Waits && !matches!(step, CaStep::Generate(_));
        let updated_ca = match before {
            Some(unchanged) if waits => unchanged,
            _ => authority::apply_ca_step(
                before,
                &desired,
                (role.title, cluster),
                self.now,
                &mut generators.key,
            )?,
        };
        if updated_ca.has_revoked && !updated_ca.previous_cas.is_empty() {
            renewal.warnings.insert(format!(
                "spec.security.{}.trustFormer: false has already taken effect, and does not apply to the CA that was renewed since; to end the trust in that CA, remove the field and then set it again",
                role.field
            ));
        }

        if stored.as_ref() != Some(&updated_ca) {
            tracing::info!(cluster, secret, change = step.description(), "updating the Secret of a CA");
            renewal.secrets.extend(self.secret_if_changed(
                secret,
                names::labels(cluster),
                "Opaque",
                updated_ca.data(),
            ));
        }
        renewal.ca_statuses.push(CaStatus {
            name: role.field.to_owned(),
            not_after: Time(updated_ca.current.info.not_after),
            next_signs_at: updated_ca.next_signs_at(&desired).map(Time),
            trusts_former: !updated_ca.previous_cas.is_empty(),
        });
        Ok(updated_ca)
    }

    /// Whether a step is due for which the nodes are not ready.
    fn awaits_nodes(&self, ca: Option<&CertificateAuthority>, desired: &DesiredCa) -> bool {
        let with_ready_nodes = DesiredCa { nodes_up_to_date: true, ..desired.clone() };
        authority::next_ca_step(ca, desired, self.now)
            != authority::next_ca_step(ca, &with_ready_nodes, self.now)
    }

    /// Nodes that have left the spec run until their partitions have moved, and get no new certificates. A
    /// change of the cluster CA would cut them off.
    fn has_leaving_nodes(&self) -> bool {
        let is_in_spec = |name: String| self.cluster.nodes.iter().any(|node| node.name == name);
        !self.observed.stateful_sets.iter().all(|set| is_in_spec(set.name_any()))
    }

    /// Detects a CA Secret that was replaced externally, by comparing it with the nodes' Secrets. An older
    /// copy is accepted, because that is how a lost CA is restored. The CA in use then stays trusted, and a
    /// previously revoked or retired CA stays so. No client depends on the CA of a cluster that has never
    /// served.
    fn handle_replaced_secret(
        &self,
        role: &CaRole<'_>,
        mut stored: CertificateAuthority,
        renewal: &mut Renewal,
    ) -> CertificateAuthority {
        if self.observed.reports_hold {
            return stored;
        }

        let key = if role.is_clients_ca { names::CLIENTS_CA_FILE } else { names::CA_FILE };
        let bundles: Vec<_> = self
            .cluster
            .nodes
            .iter()
            .filter_map(|node| text(self.existing_secret(&names::node_secret(&node.name))?, key))
            .collect();
        // A bundle begins with the CA that signs.
        let in_use: Vec<_> = bundles.iter().filter_map(|bundle| split_bundle(bundle).next()).collect();
        let (Some((pem, info)), secret) = (in_use.first(), role.secret) else { return stored };

        if in_use.iter().all(|(ca, _)| !stored.trust_bundle().contains(ca)) {
            let is_older = stored.current.info.not_before < info.not_before && self.now < info.not_after;
            let replacement =
                if is_older { "an older copy; the CA that was in use stays trusted" } else { "another CA" };
            renewal
                .notices
                .push(format!("Secret {secret} was replaced by {replacement}: {CA_REPLACED_NOTICE}"));
            stored.previous_cas.push_str(if is_older { pem } else { "" });
        } else if in_use.iter().all(|(ca, _)| *ca == stored.current.certificate) {
            let distrusted = without(&stored.previous_cas, &bundles.concat());
            let revoked = if role.is_clients_ca {
                distrusted.clone()
            } else {
                without(&distrusted, self.cas_for_clients(&stored))
            };
            let retired_since = without(&distrusted, &(revoked.clone() + &stored.retired_cas));
            if !revoked.is_empty() || !retired_since.is_empty() {
                renewal.notices.push(format!(
                    "Secret {secret} was replaced by an older copy, which still lists a previous CA that is \
                     no longer trusted; that CA stays untrusted"
                ));
                stored.previous_cas = without(&stored.previous_cas, &revoked);
                stored.retired_cas = without(&stored.retired_cas, &revoked) + &retired_since;
            }
        }
        stored
    }

    /// The clients' truststore, which tells a retired cluster CA from a revoked one. If that Secret is lost
    /// or outdated, the CA's own list has to do.
    fn cas_for_clients<'a>(&'a self, stored: &'a CertificateAuthority) -> &'a str {
        let trust_secret = self.existing_secret(&names::trust_secret(&self.cluster.name));
        let bundle = trust_secret.and_then(|secret| text(secret, names::CA_FILE));
        bundle.filter(|bundle| bundle.contains(&stored.current.certificate)).unwrap_or(&stored.retired_cas)
    }

    /// The user-provided CA, if the spec names a usable one. Otherwise the stored CA stays in use. Fails if
    /// there is no stored CA either, or if it is an expired cluster CA.
    fn user_provided_ca(
        &self,
        role: &CaRole<'_>,
        stored: Option<&CertificateAuthority>,
        other: Option<&CertificateAuthority>,
        renewal: &mut Renewal,
    ) -> Result<Option<CertificateAuthority>, IssueError> {
        let Some(name) = role.spec.and_then(|spec| spec.secret_name.as_ref()) else { return Ok(None) };
        let why = match self.validate_user_provided_ca(name, role, other) {
            Ok(provided) => return Ok(Some(provided)),
            Err(why) => why,
        };

        let field = format!("spec.security.{}.secretName", role.field);
        if stored.is_some_and(|ca| role.is_clients_ca || self.now < ca.current.info.not_after) {
            renewal.reject_secret(&field, name, &why);
            return Ok(None);
        }

        Err(IssueError::UnusableAuthority(format!(
            "{field}: Secret {name} {why}, and the operator's own Secret {} has no valid CA to fall back \
             on. Put a valid CA into Secret {name}",
            role.secret
        )))
    }

    fn validate_user_provided_ca(
        &self,
        secret: &str,
        role: &CaRole<'_>,
        other: Option<&CertificateAuthority>,
    ) -> Result<CertificateAuthority, UnusableSecret> {
        let names = self
            .cluster
            .nodes
            .iter()
            .flat_map(|node| self.node_certificate_spec(node).names)
            .chain(operator_certificate_spec().names);
        let provided = user_provided::read_ca(
            self.provided_secret(secret)?,
            names.filter(|_| !role.is_clients_ca).collect(),
            self.now,
        )?;

        let (cluster_ca, clients_ca) = match other {
            Some(other) if role.is_clients_ca => (other, &provided),
            Some(other) => (&provided, other),
            None => return Ok(provided),
        };
        let cluster_bundle = cluster_ca.trust_bundle();
        let clients_bundle = clients_ca.trust_bundle() + &clients_ca.issuer_chain;
        if split_bundle(&cluster_bundle).any(|(_, one)| {
            split_bundle(&clients_bundle).any(|(_, other)| other.public_key == one.public_key)
        }) {
            let why = "every user could impersonate a node, because spec.security.clusterCa is the same \
                CA as spec.security.clientsCa or signs it; use separate CAs";
            return Err(UnusableSecret::CannotSign(why.to_owned()));
        }
        Ok(provided)
    }
}
