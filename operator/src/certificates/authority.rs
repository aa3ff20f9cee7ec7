//! A certificate authority (CA) and its rotation: the current, the next and the previous signing
//! certificates.
//!
//! A new CA starts signing once all nodes trust it and clients will accept it. Applications load their
//! truststores at startup, so either the previous CA cross-signs the new one, or the new one waits until most
//! applications have restarted. The previous CA stays trusted until it expires or the spec distrusts it.
//!
//! A certificate of the cluster CA has full access, and a rotation is often requested because the key was
//! exposed. The previous cluster CA is therefore retired as soon as no node needs it: nodes and the operator
//! stop trusting it, and only the clients' truststore keeps it.

use super::{BACKDATE_SECONDS, CertificateInfo, DAY, IssueError, add_seconds, bytes, split_bundle, text};
use jiff::Timestamp;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use ottla_api::{cluster::CaSpec, export::CA_ORIGIN_KEY, names};
use ottla_pki::{CaProfile, CaScope, KeyPair, PkiError, Signer, is_bundle};
use std::{collections::BTreeMap, fmt};

/// The validity period of a generated CA, in seconds.
pub const CA_VALIDITY: i64 = 3650 * DAY;
/// How long a new CA is trusted before it starts signing, in seconds.
pub const LEAD_TIME: i64 = 180 * DAY;

/// The number of CA rotations that a client can miss and still trust the nodes.
const MAX_CROSS_CERTIFICATES: usize = 3;

const KEY: &str = "ca.key";
/// The optional keys of a CA's Secret, in the order used by [`CertificateAuthority::data`].
pub const OPTIONAL_KEYS: [&str; 10] = [
    "next.crt",
    "next.key",
    "old.crt",
    "cross.crt",
    "parents.crt",
    "retired.crt",
    CA_ORIGIN_KEY,
    "asked-at",
    "revoked",
    "retiring",
];
/// The origin of a user-provided CA.
const USER_PROVIDED: &str = "given";
/// The origin of a CA from Strimzi. It cannot cross-sign a successor, so it is renewed with its own key.
const ADOPTED: &str = "adopted";

/// The contents of a CA's Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateAuthority {
    /// The CA that signs certificates now.
    pub current: Signer,
    /// The CA that will sign next. It is already trusted.
    pub next: Option<Signer>,
    /// Previous CAs that are still trusted, as PEM. Empty if there are none.
    pub previous_cas: String,
    /// Cross-certificates that chain the current CA to the previous ones, as PEM, newest first.
    pub cross_chain: String,
    /// The issuers of user-provided CAs, as PEM. Clients may need them, but nodes do not trust them.
    pub issuer_chain: String,
    /// The source of the newest CA: `USER_PROVIDED`, `ADOPTED`, or the spec's `generation`.
    pub origin: String,
    /// When the user requested the next CA. `None` for an automatic renewal.
    pub requested_at: Option<Timestamp>,
    /// Whether `trustFormer: false` has taken effect. If that setting stays in the spec, it does not apply to
    /// later automatic renewals.
    pub has_revoked: bool,
    /// Those of `previous_cas` that nodes and the operator no longer trust, as PEM.
    pub retired_cas: String,
    /// Whether the previous CAs are to be retired once all nodes have certificates of the current one.
    pub is_retiring: bool,
}

/// The desired state of a CA, and whether the nodes are ready for the next step of a rotation.
#[derive(Clone, Debug, Default)]
pub struct DesiredCa {
    /// The CA's settings in the spec.
    pub spec: CaSpec,
    /// The user-provided CA from the Secret that the spec names, if it can sign.
    pub user_provided: Option<CertificateAuthority>,
    /// Whether this is the clients CA. Only nodes verify its certificates, so clients need not trust it.
    pub is_clients_ca: bool,
    /// Whether all nodes have reported that they trust and present the certificates in their Secrets.
    pub nodes_up_to_date: bool,
}

impl DesiredCa {
    fn origin(&self) -> String {
        self.spec
            .generation
            .filter(|generation| *generation != 0)
            .map(|generation| generation.to_string())
            .unwrap_or_default()
    }

    /// Whether the spec requires a different CA than the newest one. An unusable Secret never starts a
    /// rotation.
    fn replaces(&self, authority: &CertificateAuthority) -> bool {
        let newest = authority.next.as_ref().unwrap_or(&authority.current);
        match &self.user_provided {
            Some(provided) => provided.current.certificate != newest.certificate,
            None => {
                self.spec.secret_name.is_none()
                    && authority.origin.trim_start_matches(ADOPTED) != self.origin()
            }
        }
    }

    fn distrusts_previous(&self, authority: &CertificateAuthority) -> bool {
        self.spec.trust_former == Some(false) && self.nodes_up_to_date && !authority.has_revoked
    }
}

/// The change that `spec` needs if it is older than the CA in `secret`, and would therefore replace that CA.
pub fn fix_for_outdated_spec(secret: &Secret, spec: &CaSpec) -> Option<String> {
    let origin = text(secret, CA_ORIGIN_KEY)?;
    if origin == USER_PROVIDED {
        return spec.secret_name.is_none().then(|| "secretName to the Secret with your own CA".to_owned());
    }

    let generation: i64 = origin.parse().ok()?;
    let is_outdated = spec.secret_name.is_none() && generation > spec.generation.unwrap_or(0);
    is_outdated.then(|| format!("generation to {generation}"))
}

/// The next step in a CA's lifecycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CaStep {
    /// No change is needed.
    Keep,
    /// No CA can sign, so create one.
    Generate(GenerateReason),
    /// Add the next CA, which is trusted but does not sign yet.
    AddNext,
    /// Start signing with the next CA.
    Promote,
    /// Remove previous CAs that have expired or that the spec distrusts.
    RemoveOld,
    /// Stop admitting nodes by the previous CAs.
    Retire,
}

impl CaStep {
    /// A description for the log.
    pub fn description(&self) -> &'static str {
        match self {
            Self::Keep => "the signing CA stays the same",
            Self::Generate(_) => "generate a new CA",
            Self::AddNext => "add a new CA, which is trusted but does not sign yet",
            Self::Promote => "start signing with the new CA",
            Self::RemoveOld => "stop trusting a previous CA",
            Self::Retire => "stop admitting nodes by a previous CA",
        }
    }
}

/// The reason for generating a CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GenerateReason {
    /// Its Secret does not exist.
    Lost,
    /// The CA has expired.
    Expired,
}

impl fmt::Display for GenerateReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lost => "was lost",
            Self::Expired => "has expired",
        })
    }
}

/// Returns the step that is due at `now`.
pub fn next_ca_step(authority: Option<&CertificateAuthority>, desired: &DesiredCa, now: Timestamp) -> CaStep {
    let Some(authority) = authority else { return CaStep::Generate(GenerateReason::Lost) };
    let has_expired = |pem: &str| split_bundle(pem).any(|(_, info)| now >= info.not_after);
    let is_expired = now >= authority.current.info.not_after;

    match authority.next_signs_at(desired) {
        // A generated CA never takes the place of the one that the spec names.
        _ if is_expired && desired.spec.secret_name.is_some() && desired.user_provided.is_none() => {
            CaStep::Keep
        }
        _ if is_expired => CaStep::Generate(GenerateReason::Expired),
        _ if desired.replaces(authority) => CaStep::AddNext,
        // After an automatic renewal, the next CA has been in the nodes' Secrets for months.
        Some(due) if now >= due && (desired.nodes_up_to_date || authority.requested_at.is_none()) => {
            CaStep::Promote
        }
        None if authority.origin != USER_PROVIDED && now >= authority.current.info.renewal_time() => {
            CaStep::AddNext
        }
        _ if has_expired(&authority.previous_cas) || has_expired(&authority.cross_chain) => CaStep::RemoveOld,
        _ if desired.distrusts_previous(authority) && !authority.previous_cas.is_empty() => CaStep::RemoveOld,
        _ if authority.is_retiring && desired.nodes_up_to_date => CaStep::Retire,
        _ => CaStep::Keep,
    }
}

/// Applies the step that is due and returns the resulting CA. A generated CA has `title` as the prefix of its
/// common name, and `cluster` as its organization.
///
/// # Errors
/// Fails if a certificate cannot be generated.
pub fn apply_ca_step(
    before: Option<CertificateAuthority>,
    desired: &DesiredCa,
    (title, cluster): (&str, &str),
    now: Timestamp,
    fresh_key: &mut impl FnMut() -> Result<KeyPair, PkiError>,
) -> Result<CertificateAuthority, IssueError> {
    let mut generate = || -> Result<_, IssueError> {
        let signer = generate_signer(title, cluster, now, &fresh_key()?)?;
        Ok(CertificateAuthority { origin: desired.origin(), ..CertificateAuthority::new(signer) })
    };
    let mut new = || desired.user_provided.clone().map_or_else(&mut generate, Ok);

    let after = match (next_ca_step(before.as_ref(), desired, now), before) {
        (_, None) | (CaStep::Generate(_), _) => new()?,
        (CaStep::Keep, Some(authority)) => authority,
        (CaStep::AddNext, Some(authority))
            if authority.origin == ADOPTED && !desired.replaces(&authority) =>
        {
            let next = authority.current.renewed(now, CA_VALIDITY)?;
            CertificateAuthority {
                next: Some(next),
                origin: String::new(),
                requested_at: Some(now),
                ..authority
            }
        }
        (CaStep::AddNext, Some(authority)) => {
            let new = new()?;
            let requested_at = desired.replaces(&authority).then_some(now);
            let issuer_chain = unexpired(&(authority.issuer_chain.clone() + &new.issuer_chain), now);
            // A rotation requested in the spec is not an automatic renewal.
            let has_revoked = authority.has_revoked && new.origin == authority.origin;
            CertificateAuthority {
                next: Some(new.current),
                origin: new.origin,
                has_revoked,
                issuer_chain,
                requested_at,
                ..authority
            }
        }
        (CaStep::Promote, Some(authority)) => {
            let is_requested = authority.requested_at.is_some();
            let is_retiring = authority.is_retiring || (is_requested && !desired.is_clients_ca);
            CertificateAuthority { is_retiring, ..authority.promoted(now) }
        }
        (CaStep::Retire, Some(authority)) => CertificateAuthority {
            retired_cas: authority.previous_cas.clone(),
            is_retiring: false,
            ..authority
        },
        (CaStep::RemoveOld, Some(authority)) => {
            let previous_cas = if desired.distrusts_previous(&authority) {
                String::new()
            } else {
                unexpired(&authority.previous_cas, now)
            };
            let cross = split_bundle(&authority.cross_chain).take_while(|(_, info)| now < info.not_after);
            let removed = without(&authority.previous_cas, &previous_cas);
            CertificateAuthority {
                retired_cas: without(&authority.retired_cas, &removed),
                is_retiring: authority.is_retiring && !previous_cas.is_empty(),
                previous_cas,
                cross_chain: cross.map(|(pem, _)| pem).collect(),
                ..authority
            }
        }
    };

    let is_done = after.previous_cas.is_empty() && after.requested_at.is_none();
    Ok(CertificateAuthority {
        has_revoked: desired.spec.trust_former == Some(false) && (after.has_revoked || is_done),
        ..after
    })
}

fn generate_signer(title: &str, cluster: &str, now: Timestamp, key: &KeyPair) -> Result<Signer, PkiError> {
    // The suffix gives distinct names to CAs that are trusted at the same time.
    let suffix: String =
        key.public_key_raw().iter().skip(1).take(4).map(|byte| format!("{byte:02x}")).collect();
    let profile = CaProfile {
        common_name: &format!("{title} {suffix}"),
        organization: Some(cluster),
        scope: CaScope::Unconstrained,
        validity: CA_VALIDITY,
    };
    Signer::self_signed(&profile, now, key)
}

/// Removes expired and duplicate certificates from a PEM bundle.
fn unexpired(pem: &str, now: Timestamp) -> String {
    let valid = split_bundle(pem).filter(|(_, info)| now < info.not_after);
    valid.fold(
        String::new(),
        |all, (certificate, _)| if all.contains(&certificate) { all } else { all + &certificate },
    )
}

/// The certificates of a PEM bundle that are not in `removed`.
pub fn without(pem: &str, removed: &str) -> String {
    let removed: Vec<_> = split_bundle(removed).map(|(certificate, _)| certificate).collect();
    split_bundle(pem).map(|(certificate, _)| certificate).filter(|it| !removed.contains(it)).collect()
}

impl CertificateAuthority {
    /// A CA without a predecessor or successor.
    pub fn new(current: Signer) -> Self {
        let (next, previous_cas, cross_chain, issuer_chain, origin, requested_at) = Default::default();
        Self {
            current,
            next,
            previous_cas,
            cross_chain,
            issuer_chain,
            origin,
            requested_at,
            has_revoked: false,
            retired_cas: String::new(),
            is_retiring: false,
        }
    }

    pub(super) fn user_provided(current: Signer, issuer_chain: String) -> Self {
        Self { issuer_chain, origin: USER_PROVIDED.to_owned(), ..Self::new(current) }
    }

    /// Whether the newest CA comes from a Secret that the spec names.
    pub fn is_user_provided(&self) -> bool {
        self.origin == USER_PROVIDED
    }

    /// Reads a CA from its Secret. `None` if there is no matching certificate and key.
    pub fn read(secret: &Secret) -> Option<Self> {
        let current = Signer::read(text(secret, names::CA_FILE)?, text(secret, KEY)?)?;
        let [
            next,
            key,
            previous_cas,
            cross_chain,
            issuer_chain,
            retired_cas,
            origin,
            requested_at,
            revoked,
            retiring,
        ] = OPTIONAL_KEYS.map(|key| text(secret, key).unwrap_or_default().to_owned());
        Some(Self {
            current,
            next: Signer::read(&next, &key),
            previous_cas,
            cross_chain,
            issuer_chain,
            origin,
            requested_at: requested_at.parse().ok(),
            has_revoked: !revoked.is_empty(),
            retired_cas,
            is_retiring: !retiring.is_empty(),
        })
    }

    /// Describes any corruption in a CA's Secret. [`Self::read`] treats a corrupt CA or part as missing.
    pub fn corruption(secret: &Secret) -> Option<String> {
        let has =
            |key: &str| secret.data.iter().any(|data| data.get(key).is_some_and(|value| !value.0.is_empty()));
        let part = |key| text(secret, key).unwrap_or_default();
        let [next, next_key, old, cross, parents, retired, ..] = OPTIONAL_KEYS;

        let rotation = (has(next) || has(next_key)).then_some((next, next_key));
        for (certificate, key) in [(names::CA_FILE, KEY)].into_iter().chain(rotation) {
            if CertificateInfo::read(part(certificate)).is_none() {
                return Some(format!("{certificate} is missing or is not a PEM certificate"));
            }
            if Signer::read(part(certificate), part(key)).is_none() {
                return Some(format!("{key} is missing or is not the private key of {certificate}"));
            }
        }

        let bundle =
            [old, cross, parents, retired].into_iter().find(|key| has(key) && !is_bundle(part(key)))?;
        Some(format!("{bundle} is not a list of PEM certificates"))
    }

    /// The data of the CA's Secret.
    pub fn data(&self) -> BTreeMap<String, ByteString> {
        let (next, key) = self.next.as_ref().map_or(("", ""), |signer| (&signer.certificate, &signer.key));
        let requested_at = self.requested_at.map(|time| time.to_string()).unwrap_or_default();
        let flag = |is_set| if is_set { "true" } else { "" };

        let optional = [
            next,
            key,
            &self.previous_cas,
            &self.cross_chain,
            &self.issuer_chain,
            &self.retired_cas,
            &self.origin,
            &requested_at,
            flag(self.has_revoked),
            flag(self.is_retiring),
        ];
        let optional = OPTIONAL_KEYS.into_iter().zip(optional).filter(|(_, value)| !value.is_empty());
        let required = [(names::CA_FILE, &*self.current.certificate), (KEY, &self.current.key)];
        required.into_iter().chain(optional).map(|(key, value)| (key.to_owned(), bytes(value))).collect()
    }

    /// The trust bundle, as PEM: the current, next and previous CAs.
    pub fn trust_bundle(&self) -> String {
        let next = self.next.as_ref().map_or("", |next| next.certificate.as_str());
        format!("{}{next}{}", self.current.certificate, self.previous_cas)
    }

    /// The CAs whose certificates count as those of nodes, as PEM: the trust bundle without the retired CAs.
    pub fn node_trust_bundle(&self) -> String {
        if self.retired_cas.is_empty() {
            return self.trust_bundle();
        }
        Self { previous_cas: without(&self.previous_cas, &self.retired_cas), ..self.clone() }.trust_bundle()
    }

    /// The chain that a broker sends after its own certificate, as PEM: the cross-certificates, then the
    /// intermediate CAs up to the roots. OpenSSL follows only the first path, so the path to the previous CAs
    /// comes first.
    pub fn chain(&self) -> String {
        let ca_certificates =
            format!("{}{}{}", self.current.certificate, self.previous_cas, self.issuer_chain);
        let ca_certificates: Vec<_> =
            split_bundle(&ca_certificates).filter(|(_, info)| !info.is_root).collect();

        let mut chain = self.cross_chain.clone();
        let previous = split_bundle(&self.cross_chain).last().map(|(_, info)| info.issuer);
        for mut name in previous.into_iter().chain([self.current.info.subject.clone()]) {
            while let Some((pem, info)) =
                ca_certificates.iter().find(|(pem, info)| info.subject == name && !chain.contains(pem))
            {
                chain.push_str(pem);
                name.clone_from(&info.issuer);
            }
        }
        chain
    }

    /// The time from which clients are assumed to trust the next CA. `None` if there is no next CA.
    pub fn next_signs_at(&self, desired: &DesiredCa) -> Option<Timestamp> {
        let next = self.next.as_ref()?;
        let Some(requested_at) = self.requested_at else {
            return Some(add_seconds(next.info.not_before, BACKDATE_SECONDS + LEAD_TIME));
        };

        let is_trusted = desired.is_clients_ca || self.cross_certificates(next, requested_at).is_some();
        let lead = desired.spec.lead_seconds.unwrap_or(if is_trusted { 0 } else { LEAD_TIME });
        Some(add_seconds(requested_at, lead).min(add_seconds(self.current.info.not_after, -DAY)))
    }

    /// The cross-certificates to send once `next` signs. `None` if the current CA cannot cross-sign it.
    fn cross_certificates(&self, next: &Signer, now: Timestamp) -> Option<String> {
        let current_info = &self.current.info;
        let next_info = &next.info;
        if (&current_info.subject, &current_info.public_key) == (&next_info.subject, &next_info.public_key) {
            return Some(self.cross_chain.clone());
        }

        let parents_allow = split_bundle(&self.issuer_chain)
            .filter(|_| !current_info.is_root)
            .all(|(_, parent)| !parent.has_path_len_constraint);
        let cross = self
            .current
            .cross_sign(next, now)
            .ok()
            .filter(|_| parents_allow && !current_info.has_path_len_constraint)?;
        Some(
            split_bundle(&(cross + &self.cross_chain))
                .take(MAX_CROSS_CERTIFICATES)
                .map(|(pem, _)| pem)
                .collect(),
        )
    }

    fn promoted(mut self, now: Timestamp) -> Self {
        let Some(next) = self.next.take() else { return self };
        let cross_chain = self.cross_certificates(&next, now).unwrap_or_default();
        // A user-provided CA can be retired and come back, and nodes still have its certificates.
        let retired_cas = without(&self.retired_cas, &self.current.certificate);
        let previous_cas = unexpired(&(self.current.certificate + &self.previous_cas), now);
        Self { current: next, previous_cas, retired_cas, cross_chain, requested_at: None, ..self }
    }
}
