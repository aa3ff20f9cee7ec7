//! Assesses all connectors of a `KafkaConnect` together: which resource owns each name, and which ACLs they
//! get.
//!
//! Each connector's ACLs are checked before they are merged, because one forbidden rule would block all
//! changes to the user.

use super::{
    derived_acls,
    desired::{self, DesiredConnector},
    facts::WorkerFacts,
};
use crate::{
    acl::{Acl, AclScope, AclSet, MAX_RULES},
    host::AclVerdict,
    resource::Parsed,
    rest::responses::Listing,
};
use kube::ResourceExt;
use ottla_api::{
    KafkaConnector,
    conditions::Outcome,
    reasons::connector::{LIMIT_EXCEEDED, NOT_PERMITTED},
};
use std::collections::{BTreeMap, BTreeSet};

/// What the operator should do with a resource.
#[derive(Clone, Debug, PartialEq)]
pub enum Assessment {
    /// The resource with this name owns the connector.
    Duplicate(String),
    /// This release cannot read the spec.
    Unreadable(Outcome),
    /// The running config must stay as it is.
    Rejected(Outcome),
    /// There is nothing to check the spec against, or the resource is deleted.
    Unresolved,
    Resolved(DesiredConnector),
}

/// The assessments by resource name, and the ACLs that the connectors and the workers need.
#[derive(Debug, Default)]
pub struct Assessments {
    pub by_resource: BTreeMap<String, Assessment>,
    pub acls: AclSet,
}

/// The ACLs that a connector's running config may need.
pub fn recorded_acls(resource: &KafkaConnector) -> AclSet {
    resource.status.iter().flat_map(|status| &status.acls).filter_map(|text| Acl::parse(text)).collect()
}

/// `workers` is `None` while no worker responds. The rules of `undeclared` count toward the limit. `verdict`
/// applies a tenant's rules.
pub fn assess<'a>(
    resources: impl Iterator<Item = &'a Parsed<KafkaConnector>>,
    workers: Option<(&Listing, &WorkerFacts<'_>)>,
    worker_acls: AclSet,
    undeclared: &AclSet,
    verdict: &dyn Fn(&Acl) -> AclVerdict,
) -> Assessments {
    let mut resources = Vec::from_iter(resources);
    resources.sort_by_cached_key(|parsed| {
        let resource = &parsed.resource;
        (!parsed.has_finalizer(), parsed.is_terminating(), resource.creation_timestamp(), resource.name_any())
    });

    let mut all = Assessments { by_resource: BTreeMap::new(), acls: worker_acls };
    all.acls.extend(resources.iter().flat_map(|parsed| recorded_acls(&parsed.resource)));
    let mut scopes: BTreeSet<AclScope> = all.acls.union(undeclared).map(|acl| acl.scope.clone()).collect();

    let mut owners = BTreeMap::new();
    for parsed in resources {
        let name = parsed.resource.name_any();
        let owner = owners.entry(parsed.resource.connector_name()).or_insert_with(|| name.clone());
        let mut assessment =
            if *owner == name { assess_owner(parsed, workers) } else { Assessment::Duplicate(owner.clone()) };

        if let Assessment::Resolved(desired) = &assessment {
            match check_permitted(&desired.acls, verdict).and_then(|()| reserve(&desired.acls, &mut scopes)) {
                Ok(()) => all.acls.extend(desired.acls.iter().cloned()),
                Err(outcome) => assessment = Assessment::Rejected(outcome),
            }
        }
        if needs_provisional_acls(parsed, &assessment, workers.map(|(listing, _)| listing)) {
            let mut acls = derived_acls::provisional_acls(&parsed.resource.spec);
            acls.retain(|acl| !matches!(verdict(acl), AclVerdict::Forbidden(_)));
            if reserve(&acls, &mut scopes).is_ok() {
                all.acls.extend(acls);
            }
        }
        all.by_resource.insert(name, assessment);
    }
    all
}

/// Workers start all connectors in their config topic, before the operator can ask them anything. After a
/// migration or a restore, no status has the ACLs of those.
fn needs_provisional_acls(
    parsed: &Parsed<KafkaConnector>,
    assessment: &Assessment,
    listing: Option<&Listing>,
) -> bool {
    matches!(assessment, Assessment::Unresolved | Assessment::Rejected(_))
        && parsed.resource.status.as_ref().is_none_or(|status| status.acls.is_empty())
        && listing.is_none_or(|listing| listing.names.contains(&parsed.resource.connector_name()))
}

fn assess_owner(
    parsed: &Parsed<KafkaConnector>,
    workers: Option<(&Listing, &WorkerFacts<'_>)>,
) -> Assessment {
    let resource = &parsed.resource;
    if parsed.is_terminating() {
        return Assessment::Unresolved;
    }
    if let Err(outcome) = parsed.check() {
        return Assessment::Unreadable(outcome);
    }

    let result = match workers {
        Some((listing, facts)) => {
            let running = listing.details.get(&resource.connector_name());
            desired::resolve(resource, running, facts).map(Assessment::Resolved)
        }
        None => desired::validate(&resource.spec).map(|_| Assessment::Unresolved),
    };
    result.unwrap_or_else(Assessment::Rejected)
}

fn check_permitted(acls: &AclSet, verdict: &dyn Fn(&Acl) -> AclVerdict) -> Result<(), Outcome> {
    for acl in acls {
        if let AclVerdict::Forbidden(problem) = verdict(acl) {
            let message = format!("the connector needs the ACL \"{acl}\", which is not permitted: {problem}");
            return Err(Outcome::degraded(NOT_PERMITTED, message, false));
        }
    }
    Ok(())
}

/// Adds the rules that `acls` need to `scopes`, if they fit into one `KafkaUser`.
fn reserve(acls: &AclSet, scopes: &mut BTreeSet<AclScope>) -> Result<(), Outcome> {
    let added: BTreeSet<_> =
        acls.iter().map(|acl| &acl.scope).filter(|scope| !scopes.contains(scope)).collect();
    if !added.is_empty() && scopes.len() + added.len() > MAX_RULES {
        let message = format!(
            "with this connector, the workers' user would have more than {MAX_RULES} ACL rules; use prefixes \
             instead of names, or another KafkaConnect"
        );
        return Err(Outcome::degraded(LIMIT_EXCEEDED, message, false));
    }

    scopes.extend(added.into_iter().cloned());
    Ok(())
}
