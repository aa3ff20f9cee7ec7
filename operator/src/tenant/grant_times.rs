//! Tracks when each namespace got its tenant's prefix. Older restore points can hold the records of the
//! prefix's previous holder, so the namespace must not restore them. Does no I/O.

use jiff::Timestamp;
use kube::ResourceExt;
use ottla_api::{
    KafkaTenant,
    conditions::{self, ConditionType},
    reasons::tenant::{ACCESS_WITHDRAWN, PREFIX_OVERLAPS},
    tenant::GRANTED_AT,
};
use std::collections::{BTreeMap, BTreeSet};

/// The value of `status.grantedAt`: a time for each namespace.
pub type GrantTimes = BTreeMap<String, String>;

/// The earliest restore point that `namespace` may use, or `None` if the time of its grant is unknown.
pub fn earliest_restore_point(tenant: &KafkaTenant, namespace: &str) -> Option<Timestamp> {
    let granted_at: Timestamp = known(tenant).get(namespace)?.parse().ok()?;
    // The time is rounded down to seconds, and a topic can have been deleted earlier in the same second.
    Timestamp::from_second(granted_at.as_second() + 1).ok()
}

/// The times to record for an active tenant. A namespace without one gets `now`, unless it is `revoked`.
pub fn updated(tenant: &KafkaTenant, revoked: &BTreeSet<String>, now: Timestamp) -> GrantTimes {
    let mut known = known(tenant);
    let mut times = GrantTimes::new();
    for namespace in tenant.spec.namespaces.iter().filter(|namespace| !revoked.contains(*namespace)) {
        let time = known.remove(namespace).unwrap_or_else(|| format!("{now:.0}"));
        times.insert(namespace.clone(), time);
    }
    times
}

/// The recorded times. Before the first record, they are those in the export, or the creation time of a
/// tenant that took effect under an earlier release. Any other tenant may have waited since its creation.
fn known(tenant: &KafkaTenant) -> GrantTimes {
    if let Some(recorded) = tenant.status.as_ref().and_then(|status| status.granted_at.clone()) {
        return recorded;
    }

    // The API server can store an emptied map as null, which must not bring back earlier times.
    let previous = tenant.status.as_ref().map_or(&[][..], |status| &status.conditions);
    let ready = conditions::find(ConditionType::Ready, previous);
    if ready.is_some_and(|ready| ready.reason == PREFIX_OVERLAPS || ready.reason == ACCESS_WITHDRAWN) {
        return GrantTimes::new();
    }

    let exported = tenant.annotations().get(GRANTED_AT).and_then(|json| serde_json::from_str(json).ok());
    let mut times: GrantTimes = exported.unwrap_or_default();
    let is_in_effect = tenant.status.as_ref().is_some_and(|status| status.usage.is_some());
    if is_in_effect && let Some(created) = tenant.creation_timestamp() {
        for namespace in &tenant.spec.namespaces {
            times.entry(namespace.clone()).or_insert_with(|| created.0.to_string());
        }
    }
    times
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::tenant;
    use ottla_api::{conditions::Outcome, tenant::TenantUsage};
    use serde_json::json;

    /// When the fixture's tenant was created, in Unix seconds.
    const CREATED: i64 = 1_000_000;

    fn earliest(tenant: &KafkaTenant, namespace: &str) -> Option<i64> {
        earliest_restore_point(tenant, namespace).map(Timestamp::as_second)
    }

    fn record(tenant: &mut KafkaTenant, namespaces: &[&str], second: i64) {
        tenant.spec.namespaces = namespaces.iter().map(ToString::to_string).collect();
        let times = updated(tenant, &BTreeSet::new(), Timestamp::from_second(second).unwrap());
        tenant.status.get_or_insert_default().granted_at = Some(times);
    }

    #[test]
    fn an_existing_tenant_dates_from_its_creation_and_later_namespaces_from_their_addition() {
        let mut red = tenant("red", 0, &json!({}));
        red.status.get_or_insert_default().usage = Some(TenantUsage::default());
        assert_eq!(earliest(&red, "red"), Some(CREATED + 1));

        record(&mut red, &["red"], CREATED + 10);
        red.spec.namespaces.push("jobs".to_owned());
        assert_eq!(earliest(&red, "jobs"), None, "its time is not recorded yet");

        record(&mut red, &["red", "jobs"], CREATED + 20);
        assert_eq!([earliest(&red, "red"), earliest(&red, "jobs")], [Some(CREATED + 1), Some(CREATED + 21)]);

        record(&mut red, &["jobs"], CREATED + 30);
        record(&mut red, &["red", "jobs"], CREATED + 40);
        assert_eq!([earliest(&red, "red"), earliest(&red, "jobs")], [Some(CREATED + 41), Some(CREATED + 21)]);
    }

    #[test]
    fn an_exported_tenant_keeps_its_times_unless_they_are_invalid_or_the_grant_was_revoked() {
        let mut red = tenant("red", 0, &json!({"namespaces": ["red", "jobs", "odd"]}));
        let exported = json!({"red": "1970-01-01T00:01:00Z", "odd": "yesterday"});
        red.annotations_mut().insert(GRANTED_AT.to_owned(), exported.to_string());

        let all = ["red", "jobs", "odd"].map(|namespace| earliest(&red, namespace));
        assert_eq!(all, [Some(61), None, None]);
        assert!(!updated(&red, &["red".to_owned()].into(), Timestamp::UNIX_EPOCH).contains_key("red"));
    }

    #[test]
    fn a_new_tenant_dates_from_when_it_takes_effect() {
        let mut red = tenant("red", 0, &json!({}));
        assert_eq!(earliest(&red, "red"), None);

        record(&mut red, &["red"], CREATED + 500);
        assert_eq!(earliest(&red, "red"), Some(CREATED + 501));
    }

    #[test]
    fn a_rejected_tenant_without_a_record_has_no_times() {
        for reason in [PREFIX_OVERLAPS, ACCESS_WITHDRAWN] {
            let mut red = tenant("red", 0, &json!({}));
            let status = red.status.get_or_insert_default();
            status.usage = Some(TenantUsage::default());
            status.conditions =
                Outcome::degraded(reason, "", false).conditions(&[], Some(1), Timestamp::UNIX_EPOCH);
            assert_eq!(earliest(&red, "red"), None, "{reason}");
        }
    }
}
