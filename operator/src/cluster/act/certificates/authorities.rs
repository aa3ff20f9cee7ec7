//! Reconciles the cluster CA and the clients CA, applying the rotation step that is due for each.

use super::renewal::{Fresh, Renewal, Situation, common_secrets, operators};
use crate::certificates::{
    CertificateAuthority, IssueError,
    authority::{self, DesiredCa, Step},
    each, text,
    user_provided::{self, Unusable},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use ottla_api::{
    cluster::{AuthoritySpec, AuthorityStatus},
    names,
};

const REPLACED: &str = "nodes load the new certificates within about two minutes, without a restart; TLS \
    clients need the new ca.crt, and mTLS users need new certificates";

/// Describes either the cluster CA or the clients CA.
struct Role<'a> {
    field: &'static str,
    spec: Option<&'a AuthoritySpec>,
    title: &'static str,
    secret: &'a str,
    /// A Secret that is created together with the CA. If both are missing, the CA is new rather than lost.
    witness: &'a str,
    is_for_users: bool,
}

impl Situation<'_> {
    /// Returns the cluster CA and the clients CA.
    pub(super) fn authorities(
        &self,
        generators: &mut Fresh<'_>,
        renewal: &mut Renewal,
    ) -> Result<(CertificateAuthority, CertificateAuthority), IssueError> {
        let [nodes, clients, trust, operator] = &common_secrets(&self.cluster.name);
        [nodes, clients].into_iter().try_for_each(|name| self.reject_damaged(name))?;

        let cluster_ca_spec = self.cluster.security.cluster_ca.as_ref();
        let clients_ca_spec = self.cluster.security.clients_ca.as_ref();
        let role = Role {
            field: "clusterCa",
            spec: cluster_ca_spec,
            title: "Ottla admin CA",
            secret: nodes,
            witness: operator,
            is_for_users: false,
        };
        let nodes = self.authority(
            &role,
            self.find(clients).and_then(CertificateAuthority::read).as_ref(),
            generators,
            renewal,
        )?;

        let role = Role {
            field: "clientsCa",
            spec: clients_ca_spec,
            title: "Ottla clients CA",
            secret: clients,
            witness: trust,
            is_for_users: true,
        };
        let clients = self.authority(&role, Some(&nodes), generators, renewal)?;
        Ok((nodes, clients))
    }

    /// A damaged Secret may hold the only copy of a key that clients depend on, so it is never overwritten.
    fn reject_damaged(&self, name: &str) -> Result<(), IssueError> {
        let Some(damage) = self.find(name).and_then(CertificateAuthority::damage) else { return Ok(()) };
        Err(IssueError::UnusableAuthority(format!(
            "the CA in Secret {name} is damaged: {damage}. The Secret is left unchanged. Correct it, or \
             restore it from a backup. Deleting it generates a new CA, which existing clients cannot use"
        )))
    }

    /// Computes the next state of a CA, and adds its Secret to `renewal` if it has changed.
    fn authority(
        &self,
        role: &Role<'_>,
        other: Option<&CertificateAuthority>,
        generators: &mut Fresh<'_>,
        renewal: &mut Renewal,
    ) -> Result<CertificateAuthority, IssueError> {
        let cluster = &self.cluster.name;
        let secret = role.secret;
        let spec = role.spec.cloned().unwrap_or_default();
        let stored = self.find(secret).and_then(CertificateAuthority::read);
        let before = stored.clone().map(|ca| self.compared_with_nodes(role, ca, renewal));
        let provided = self.provided(role, before.as_ref(), other, renewal)?;
        let desired = DesiredCa {
            spec,
            given: provided,
            is_for_users: role.is_for_users,
            nodes_follow: self.nodes_follow,
        };

        let step = authority::step(before.as_ref(), &desired, self.now);
        if let Step::Make(why) = step
            && self.find(role.witness).is_some()
        {
            renewal.news.push(format!("the CA in Secret {secret} {why} and has been replaced: {REPLACED}"));
        }

        let authority =
            authority::take(before, &desired, (role.title, cluster), self.now, &mut generators.key)?;
        if authority.has_revoked && !authority.old.is_empty() {
            renewal.warnings.insert(format!(
                "spec.security.{}.trustFormer: false has already taken effect, and does not apply to the CA that was renewed since; to end the trust in that CA, remove the field and then set it again",
                role.field
            ));
        }

        if stored.as_ref() != Some(&authority) {
            tracing::info!(cluster, secret, change = step.description(), "updating the Secret of a CA");
            renewal.secrets.extend(self.changed(secret, names::labels(cluster), "Opaque", authority.data()));
        }
        renewal.authorities.push(AuthorityStatus {
            name: role.field.to_owned(),
            not_after: Time(authority.current.facts.not_after),
            next_signs_at: authority.next_signs_at(&desired).map(Time),
            trusts_former: !authority.old.is_empty(),
        });
        Ok(authority)
    }

    /// Detects a CA Secret that was replaced externally, by comparing it with the nodes' Secrets. An older
    /// copy is accepted, because restoring one is how a lost CA is recovered. But it neither locks out the
    /// clients of the CA in use, nor brings back a previous CA that was no longer trusted.
    fn compared_with_nodes(
        &self,
        role: &Role<'_>,
        mut stored: CertificateAuthority,
        renewal: &mut Renewal,
    ) -> CertificateAuthority {
        let key = if role.is_for_users { names::CLIENTS_AUTHORITIES_FILE } else { names::AUTHORITIES_FILE };
        let bundles: Vec<_> = self
            .cluster
            .nodes
            .iter()
            .filter_map(|node| text(self.find(&names::node_secret(&node.name))?, key))
            .collect();
        // A bundle begins with the CA that signs.
        let in_use: Vec<_> = bundles.iter().filter_map(|bundle| each(bundle).next()).collect();
        let (Some((pem, facts)), secret) = (in_use.first(), role.secret) else { return stored };

        if in_use.iter().all(|(ca, _)| !stored.trusted().contains(ca)) {
            let is_older = stored.current.facts.not_before < facts.not_before && self.now < facts.not_after;
            let replacement =
                if is_older { "an older copy; the CA that was in use stays trusted" } else { "another CA" };
            renewal.news.push(format!("Secret {secret} was replaced by {replacement}: {REPLACED}"));
            stored.old.push_str(if is_older { pem } else { "" });
        } else if in_use.iter().all(|(ca, _)| *ca == stored.current.certificate) {
            let all = each(&stored.old).map(|(ca, _)| ca);
            let (kept, revoked): (Vec<_>, Vec<_>) =
                all.partition(|pem| bundles.iter().any(|all| all.contains(pem)));
            if !revoked.is_empty() {
                renewal.news.push(format!(
                    "Secret {secret} was replaced by an older copy, which still lists a previous CA that is \
                     no longer trusted; that CA stays untrusted"
                ));
                stored.old = kept.concat();
            }
        }
        stored
    }

    /// The user-provided CA, if the spec names a usable one. Otherwise the stored CA stays in use. Without
    /// one, or if nodes depend on one that has expired, no certificate can be issued.
    fn provided(
        &self,
        role: &Role<'_>,
        stored: Option<&CertificateAuthority>,
        other: Option<&CertificateAuthority>,
        renewal: &mut Renewal,
    ) -> Result<Option<CertificateAuthority>, IssueError> {
        let Some(name) = role.spec.and_then(|spec| spec.secret_name.as_ref()) else { return Ok(None) };
        let why = match self.given_authority(name, role, other) {
            Ok(provided) => return Ok(Some(provided)),
            Err(why) => why,
        };

        let field = format!("spec.security.{}.secretName", role.field);
        if stored.is_some_and(|ca| role.is_for_users || self.now < ca.current.facts.not_after) {
            renewal.refuse(&field, name, &why);
            return Ok(None);
        }

        Err(IssueError::UnusableAuthority(format!(
            "{field}: Secret {name} {why}, and the operator's own Secret {} has no valid CA to fall back \
             on. Put a valid CA into Secret {name}",
            role.secret
        )))
    }

    fn given_authority(
        &self,
        secret: &str,
        role: &Role<'_>,
        other: Option<&CertificateAuthority>,
    ) -> Result<CertificateAuthority, Unusable> {
        let names =
            self.cluster.nodes.iter().flat_map(|node| self.wanted(node).names).chain(operators().names);
        let provided = user_provided::authority(
            self.given(secret)?,
            names.filter(|_| !role.is_for_users).collect(),
            self.now,
        )?;

        let (nodes, users) = match other {
            Some(other) if role.is_for_users => (other, &provided),
            Some(other) => (&provided, other),
            None => return Ok(provided),
        };
        let cluster_bundle = nodes.trusted();
        let clients_bundle = users.trusted() + &users.parents;
        if each(&cluster_bundle)
            .any(|(_, one)| each(&clients_bundle).any(|(_, other)| other.public_key == one.public_key))
        {
            let why = "every user could impersonate a node, because spec.security.clusterCa is the same \
                CA as spec.security.clientsCa or signs it; use separate CAs";
            return Err(Unusable::Signs(why.to_owned()));
        }
        Ok(provided)
    }
}
