//! Decides from the nodes' reports which security settings (`protections` in the status) move from permissive
//! mode (`EnforcementMode::Trial`) to enforcement, and builds the security status.
//!
//! With `spec.security.target: closed`, a setting is enforced once every node has observed clients for
//! `quietSeconds` and has seen none that it would reject. The status lists such clients as `openClients`. A
//! node that is down, or has restarted since, may have seen one too.

use crate::{
    certificates::add_seconds,
    cluster::spec::{ValidatedCluster, protections},
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use ottla_api::cluster::{EnforcementMode, ProposedAcl, ProposedResource, SecurityStatus, Target};
use ottla_client::admin::{AccessReport, Denial, InsecureClient, MAX_LIST_LEN};
use std::collections::{BTreeMap, BTreeSet};

const DEFAULT_QUIET_SECONDS: i64 = 3600;

/// The security reports of the ready nodes.
#[derive(Clone, Debug, Default)]
pub struct SecurityReports {
    /// The reports of the nodes that responded.
    pub all: Vec<AccessReport>,
    /// The nodes that have not loaded their latest Secret, or did not respond.
    pub pending: Vec<i32>,
    /// The reasons why nodes cannot apply their Secret.
    pub rejections: Vec<String>,
}

impl SecurityReports {
    /// Whether every node of the cluster has fully applied its Secret.
    pub fn are_complete(&self, cluster: &ValidatedCluster) -> bool {
        self.all.len() == cluster.nodes.len() && self.pending.is_empty() && self.rejections.is_empty()
    }
}

/// The observation period of permissive mode, in seconds.
pub fn observation_seconds(cluster: &ValidatedCluster) -> i64 {
    cluster.security.quiet_seconds.unwrap_or(DEFAULT_QUIET_SECONDS)
}

/// Builds the security status, except for the CAs. The next reconciliation applies its enforcement modes to
/// the nodes.
pub fn plan(
    cluster: &ValidatedCluster,
    before: Option<&SecurityStatus>,
    reports: &SecurityReports,
    now: Timestamp,
) -> SecurityStatus {
    let permissive = || {
        cluster
            .enforcement_modes
            .keys()
            .filter(|name| cluster.has_enforcement_mode(name, EnforcementMode::Trial))
    };
    let is_continued = |before: &&SecurityStatus| {
        permissive().all(|name| before.protections.get(name) == Some(&EnforcementMode::Trial))
    };
    let since = before.filter(is_continued).and_then(|status| Some(status.trial_since.as_ref()?.0));
    let since = since.or_else(|| reports.are_complete(cluster).then(|| add_seconds(now, 0)));

    let violations = Violations::of(cluster, reports);
    let mut status = SecurityStatus {
        protections: cluster.enforcement_modes.clone(),
        overrides: cluster.security_overrides.clone(),
        pending_nodes: reports.pending.clone(),
        trial_since: since.filter(|_| permissive().next().is_some()).map(Time),
        open_clients: violations
            .clients
            .iter()
            .take(MAX_LIST_LEN)
            .map(|client| format!("{}: {:?} at {}", setting_name(client), client.client_id, client.address))
            .collect(),
        proposed_acls: proposed_acls(&violations.denials),
        ..SecurityStatus::default()
    };

    for name in permissive() {
        if let Some(why) =
            violations.blocker_for(name).or_else(|| general_blocker(cluster, reports, since, now))
        {
            status.waiting.push(match name.rsplit_once('.') {
                Some((listener, setting)) => format!("{setting} on listener {listener}: {why}"),
                None => format!("{name}: {why}"),
            });
        } else {
            status.protections.insert(name.clone(), EnforcementMode::Enforced);
            status.pending_nodes = cluster.nodes.iter().map(|node| node.id.0).collect();
        }
    }
    status
}

/// The reason why no setting can be enforced yet, even one without violations.
fn general_blocker(
    cluster: &ValidatedCluster,
    reports: &SecurityReports,
    since: Option<Timestamp>,
    now: Timestamp,
) -> Option<&'static str> {
    let period_seconds = observation_seconds(cluster);
    let have_observed_full_period =
        reports.all.iter().all(|report| report.audit_duration_ms / 1000 >= period_seconds.unsigned_abs());
    if !reports.are_complete(cluster) {
        Some(
            "not enforced yet: waiting for all nodes to apply it in permissive mode and report the clients \
             that it would reject",
        )
    } else if !have_observed_full_period || since.is_none_or(|since| now < add_seconds(since, period_seconds))
    {
        Some("waiting for the observation period (spec.security.quietSeconds) to pass on all nodes")
    } else if cluster.security.target != Some(Target::Closed) {
        Some("no client would be rejected; set spec.security.target: closed to enforce it")
    } else {
        None
    }
}

/// The clients and requests that settings in permissive mode would have rejected during the observation
/// period.
struct Violations<'a> {
    clients: BTreeSet<&'a InsecureClient>,
    denials: BTreeSet<&'a Denial>,
}

impl<'a> Violations<'a> {
    fn of(cluster: &ValidatedCluster, reports: &'a SecurityReports) -> Self {
        let is_relevant = |setting: &str, ago_ms: u64| {
            cluster.has_enforcement_mode(setting, EnforcementMode::Trial)
                && ago_ms / 1000 < observation_seconds(cluster).unsigned_abs()
        };
        let clients = reports.all.iter().flat_map(|report| &report.insecure_clients);
        let denials = reports.all.iter().flat_map(|report| &report.denials);

        Self {
            clients: clients
                .filter(|seen| is_relevant(&setting_name(&seen.violation), seen.ago_ms))
                .map(|seen| &seen.violation)
                .collect(),
            denials: denials
                .filter(|seen| is_relevant(protections::AUTHORIZATION, seen.ago_ms))
                .map(|seen| &seen.violation)
                .collect(),
        }
    }

    fn blocker_for(&self, name: &str) -> Option<&'static str> {
        if name == protections::AUTHORIZATION && !self.denials.is_empty() {
            return Some("enforcing it would deny requests; add the ACLs in status.security.proposedAcls");
        }
        self.clients.iter().any(|client| setting_name(client) == name).then_some(
            "enforcing it would reject the clients in status.security.openClients; migrate them first",
        )
    }
}

fn setting_name(client: &InsecureClient) -> String {
    protections::name(&client.listener, client.lacks)
}

/// By user, the ACLs that would allow the denied requests.
fn proposed_acls(denials: &BTreeSet<&Denial>) -> BTreeMap<String, Vec<ProposedAcl>> {
    let mut all: BTreeMap<String, Vec<ProposedAcl>> = BTreeMap::new();
    for denial in denials.iter().take(2 * MAX_LIST_LEN) {
        let mut type_ = denial.resource_type.clone();
        type_.get_mut(..1).into_iter().for_each(str::make_ascii_lowercase);
        let resource =
            ProposedResource { name: (type_ != "cluster").then(|| denial.resource.clone()), type_ };

        let user = denial.principal.strip_prefix("User:").unwrap_or(&denial.principal);
        let entries = all.entry(user.to_owned()).or_default();
        match entries.last_mut().filter(|entry| entry.resource == resource) {
            Some(entry) => entry.operations.push(denial.operation.clone()),
            None => entries.push(ProposedAcl { resource, operations: vec![denial.operation.clone()] }),
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::observe::Observed,
        fixtures::{cluster, validated},
    };
    use ottla_client::admin::{LastSeen, MissingSecurity};
    use serde_json::json;

    /// The status of two nodes that have had TLS and authorization in permissive mode for `seconds`.
    fn status_after(
        seconds: i64,
        change: impl FnOnce(&mut ValidatedCluster, &mut SecurityReports),
    ) -> SecurityStatus {
        let resource = cluster(|spec| {
            spec["nodePools"][0]["replicas"] = json!(2);
            spec["listeners"][0]["tls"] = json!(true);
            spec["authorization"] = json!({"type": "simple"});
            spec["security"] = json!({"target": "open", "quietSeconds": 60});
        });
        let mut cluster = validated(&resource, &Observed::default()).unwrap();
        cluster.security.target = Some(Target::Closed);
        let clean_report = AccessReport { audit_duration_ms: 1_000_000, ..AccessReport::default() };
        let mut reports = SecurityReports { all: vec![clean_report; 2], ..SecurityReports::default() };

        let first = plan(&cluster, None, &reports, Timestamp::UNIX_EPOCH);
        change(&mut cluster, &mut reports);
        plan(&cluster, Some(&first), &reports, add_seconds(Timestamp::UNIX_EPOCH, seconds))
    }

    fn enforced(status: &SecurityStatus) -> [bool; 2] {
        ["internal.tls", "authorization"].map(|name| status.protections[name] == EnforcementMode::Enforced)
    }

    #[test]
    fn enforces_only_after_every_node_has_observed_the_whole_period() {
        let ended = status_after(60, |_, _| {});
        assert_eq!((enforced(&ended), ended.pending_nodes), ([true; 2], vec![0, 1]));

        for blocked in [
            status_after(59, |_, _| {}),
            status_after(60, |_, reports| reports.all.truncate(1)),
            status_after(60, |_, reports| reports.pending.push(1)),
            status_after(60, |_, reports| reports.all[1].audit_duration_ms = 59_000),
            status_after(60, |cluster, _| cluster.security.target = Some(Target::Trial)),
            status_after(60, |cluster, _| {
                cluster.enforcement_modes.extend([("external.tls".to_owned(), EnforcementMode::Trial)]);
            }),
        ] {
            assert_eq!(enforced(&blocked), [false; 2], "{blocked:?}");
        }
    }

    #[test]
    fn an_insecure_client_blocks_enforcement_on_its_listener_and_is_listed() {
        let seen = |ago_ms| {
            let violation = InsecureClient {
                listener: "INTERNAL".into(),
                lacks: MissingSecurity::Tls,
                address: "::1".into(),
                client_id: "shop".into(),
            };
            status_after(600, |_, reports| {
                reports.all[1].insecure_clients.push(LastSeen { violation, ago_ms });
            })
        };

        assert_eq!((enforced(&seen(59_000)), enforced(&seen(60_000))), ([false, true], [true; 2]));
        assert_eq!(seen(0).open_clients, ["internal.tls: \"shop\" at ::1"]);
    }

    #[test]
    fn proposes_acls_for_requests_that_would_be_denied() {
        let denied = [
            ("Topic", "orders", "Write"),
            ("Cluster", "kafka-cluster", "Describe"),
            ("Topic", "orders", "Read"),
        ];
        let denials = denied.map(|(type_, resource, operation)| LastSeen {
            violation: Denial {
                principal: "User:ada".into(),
                resource_type: type_.into(),
                resource: resource.into(),
                operation: operation.into(),
            },
            ago_ms: 0,
        });

        let status = status_after(600, |_, reports| {
            reports.all.iter_mut().for_each(|report| report.denials = denials.to_vec());
        });
        assert_eq!(enforced(&status), [true, false]);

        let acls = json!([
            {"resource": {"type": "cluster"}, "operations": ["Describe"]},
            {"resource": {"type": "topic", "name": "orders"}, "operations": ["Read", "Write"]},
        ]);
        assert_eq!(json!(status.proposed_acls), json!({"ada": acls}));
        serde_json::from_value::<ottla_api::user::Authorization>(json!({"type": "simple", "acls": acls}))
            .unwrap();
    }
}
