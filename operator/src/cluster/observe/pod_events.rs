//! Reads why a pod cannot be created or started, such as a quota, an admission policy or a volume that cannot
//! be attached. Kubernetes reports these only in events.

use super::{ignore_forbidden, pod};
use futures::future::try_join_all;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{ContainerStatus, Pod},
    events::v1::Event,
};
use kube::{Api, Client, ResourceExt, api::ListParams};
use ottla_api::names;
use std::collections::BTreeMap;

/// A pod's events are read if none of its containers has started after this long.
const STUCK_AFTER: SignedDuration = SignedDuration::from_secs(5);
/// Older events on a StatefulSet refer to an earlier pod. They still count after the operator has triggered a
/// retry, because Kubernetes does not emit an event for every failure.
const MAX_EVENT_AGE: SignedDuration = SignedDuration::from_secs(60);
/// A pod that is missing for this long counts as refused, even without an event.
const OVERDUE_AFTER: SignedDuration = SignedDuration::from_secs(30);
/// How often the operator triggers a retry. Kubernetes itself backs off for up to 15 minutes, but reconciles
/// a changed StatefulSet immediately.
pub const RETRY_INTERVAL: SignedDuration = SignedDuration::from_secs(8);

/// By pod name, why the pod is missing or stuck before its first container starts.
///
/// # Errors
/// The first request that fails.
pub async fn read(
    client: &Client,
    namespace: &str,
    sets: &[StatefulSet],
    pods: &[Pod],
    at: Timestamp,
) -> Result<BTreeMap<String, String>, kube::Error> {
    let events = Api::namespaced(client.clone(), namespace);
    let queries = sets.iter().filter_map(|set| event_query(set, pods, at));
    let failures = queries.map(async |query| {
        let message = last_failure(&events, &query.selector, query.since).await;
        message.map(|message| Some((query.pod, message?)))
    });
    Ok(try_join_all(failures).await?.into_iter().flatten().collect())
}

/// Updates `missing_since`, and returns a cause for each pod that has been missing for too long. After 25
/// events of an object, Kubernetes emits only one every five minutes, so a second refusal may have none.
pub fn overdue_pods(
    missing_since: &mut BTreeMap<String, Timestamp>,
    sets: &[StatefulSet],
    pods: &[Pod],
    at: Timestamp,
) -> BTreeMap<String, String> {
    let before = std::mem::take(missing_since);
    let mut causes = BTreeMap::new();
    for set in sets {
        let name = names::pod(&set.name_any());
        let is_stopped = set.spec.as_ref().is_some_and(|spec| spec.replicas == Some(0));
        if is_stopped || !is_missing(&name, pods) {
            continue;
        }

        let since = before.get(&name).copied().unwrap_or(at);
        if at.duration_since(since) >= OVERDUE_AFTER {
            let cause = "it is overdue, and no recent event gives the cause. Check the namespace's quotas, \
                         LimitRanges and admission policies";
            causes.insert(name.clone(), cause.to_owned());
        }
        missing_since.insert(name, since);
    }
    causes
}

/// When the operator last triggered a retry.
pub fn last_retry(set: &StatefulSet) -> Option<Timestamp> {
    set.annotations().get(names::LAST_POD_RETRY)?.parse().ok()
}

/// A query for the events that explain why a pod is blocked.
#[derive(Debug)]
struct EventQuery {
    pod: String,
    /// The field selector for the events.
    selector: String,
    /// Older events are ignored.
    since: Option<Timestamp>,
}

/// The query for a StatefulSet's pod, if that pod is missing or stuck.
fn event_query(set: &StatefulSet, pods: &[Pod], at: Timestamp) -> Option<EventQuery> {
    let name = names::pod(&set.name_any());
    if set.spec.as_ref()?.replicas == Some(0) {
        return None;
    }

    if is_missing(&name, pods) {
        let selector = format!("regarding.kind=StatefulSet,regarding.name={}", set.name_any());
        let is_retrying = last_retry(set).is_some_and(|tried| at.duration_since(tried) < RETRY_INTERVAL * 3);
        return Some(EventQuery { pod: name, selector, since: (!is_retrying).then(|| at - MAX_EVENT_AGE) });
    }

    let pod = pods.iter().find(|pod| pod.name_any() == name && is_stuck(pod, at))?;
    Some(EventQuery { pod: name, selector: format!("regarding.uid={}", pod.uid()?), since: None })
}

/// Whether there is no pod with this name.
pub fn is_missing(name: &str, pods: &[Pod]) -> bool {
    pods.iter().all(|pod| pod.name_any() != name)
}

/// Whether the pod was scheduled a while ago, but none of its containers has started.
fn is_stuck(pod: &Pod, at: Timestamp) -> bool {
    let Some(status) = &pod.status else { return false };
    let since = status.start_time.as_ref().map(|time| time.0);
    let mut all = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let is_waiting =
        |container: &ContainerStatus| container.state.as_ref().is_none_or(|state| state.waiting.is_some());

    !pod::is_ready(pod)
        && since.is_some_and(|since| at.duration_since(since) >= STUCK_AFTER)
        && all.all(|container| container.restart_count == 0 && is_waiting(container))
}

/// The message of the newest event that matches `fields`, if it is a failure and not older than `since`.
pub(super) async fn last_failure(
    events: &Api<Event>,
    fields: &str,
    since: Option<Timestamp>,
) -> Result<Option<String>, kube::Error> {
    let event_list = ignore_forbidden(events.list(&ListParams::default().fields(fields)).await)?;
    let last = event_list.into_iter().flat_map(|all| all.items).max_by_key(last_seen);
    let is_recent_failure = |event: &Event| is_failure(event) && last_seen(event) >= since;
    Ok(last.filter(is_recent_failure).and_then(|event| event.note))
}

fn last_seen(event: &Event) -> Option<Timestamp> {
    let series = event.series.as_ref().map(|series| series.last_observed_time.0);
    let once = || event.event_time.as_ref().map(|time| time.0);
    series.or_else(|| event.deprecated_last_timestamp.as_ref().map(|time| time.0)).or_else(once)
}

fn is_failure(event: &Event) -> bool {
    event.type_.as_deref() == Some("Warning")
        && event.reason.as_deref().is_some_and(|reason| reason.starts_with("Failed"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::observe::Observed;
    use crate::fixtures::{cluster, observed_running};
    use serde_json::Value;
    use serde_json::json;

    fn selector_after(change: impl FnOnce(&mut Observed)) -> Option<String> {
        let mut observed = observed_running(&cluster(|_| {}));
        change(&mut observed);
        let at = Timestamp::from_second(100).unwrap();
        event_query(&observed.stateful_sets[0], &observed.pods, at).map(|query| query.selector)
    }

    fn with_status(status: Value) -> Option<String> {
        selector_after(|observed| {
            observed.pods[0].metadata.uid = Some("u".to_owned());
            observed.pods[0].status = Some(serde_json::from_value(status).unwrap());
        })
    }

    #[test]
    fn queries_events_only_for_missing_or_stuck_pods() {
        assert_eq!(selector_after(|_| {}), None, "it is ready");
        let set_selector = "regarding.kind=StatefulSet,regarding.name=demo-main-0";
        assert_eq!(selector_after(|observed| observed.pods.clear()).as_deref(), Some(set_selector));

        let stopped = |observed: &mut Observed| {
            observed.pods.clear();
            observed.stateful_sets[0].spec.as_mut().unwrap().replicas = Some(0);
        };
        assert_eq!(selector_after(stopped), None);

        let container = |state: &str| json!({"name": "broker", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": {state: {}}});
        let since = |second: u32, state: &str| {
            let began = format!("1970-01-01T00:01:{second:02}Z");
            with_status(json!({"startTime": began, "containerStatuses": [container(state)]}))
        };
        assert_eq!(since(30, "waiting").as_deref(), Some("regarding.uid=u"));
        assert_eq!(since(39, "waiting"), None, "it was just scheduled");
        assert_eq!(since(30, "running"), None, "a running pod is not stuck");
    }

    #[test]
    fn a_pod_that_stays_missing_is_overdue_without_an_event() {
        let observed = observed_running(&cluster(|_| {}));
        let mut missing_since = BTreeMap::new();
        let mut overdue = |pods: &[Pod], second| -> Vec<String> {
            let at = Timestamp::from_second(second).unwrap();
            overdue_pods(&mut missing_since, &observed.stateful_sets, pods, at).into_keys().collect()
        };
        let others = &observed.pods[1..];

        assert!(overdue(others, 100).is_empty());
        assert!(overdue(others, 129).is_empty());
        assert_eq!(overdue(others, 130), ["demo-main-0-0"]);

        assert!(overdue(&observed.pods, 131).is_empty());
        assert!(overdue(others, 132).is_empty(), "the next restart has its own 30 seconds");
    }

    #[test]
    fn a_failure_counts_only_if_it_is_the_latest_event() {
        let event = |type_: &str, reason: &str, second: u32| -> Event {
            let at = format!("1970-01-01T00:00:{second:02}Z");
            serde_json::from_value(
                json!({"type": type_, "reason": reason, "note": "x", "deprecatedLastTimestamp": at}),
            )
            .unwrap()
        };
        let failed = event("Warning", "FailedCreate", 1);
        let created = event("Normal", "SuccessfulCreate", 2);

        assert!(is_failure(&failed) && !is_failure(&created));
        assert!(last_seen(&failed) < last_seen(&created));
        assert!(!is_failure(&event("Warning", "Unhealthy", 1)), "it runs");
    }
}
