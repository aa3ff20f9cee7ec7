//! Reads why a pod is not made, or does not start on its machine: a quota, a policy, a volume that cannot be
//! attached. Kubernetes says so only in events.

use super::{permitted, pod};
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

/// A pod whose containers have not begun by then is asked about.
const SOON: SignedDuration = SignedDuration::from_secs(5);
/// Events about a set that are older than this are about an earlier pod. They still count after Kubernetes
/// was asked to try again, because it does not tell every failure.
const OLD: SignedDuration = SignedDuration::from_secs(60);
/// Kubernetes tries again after up to a quarter of an hour; a changed set is looked at at once.
pub const AGAIN: SignedDuration = SignedDuration::from_secs(8);

/// Why pods are missing or hang before their first container, by the names of the pods.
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
    let asked = sets.iter().filter_map(|set| question(set, pods, at));
    let heard = asked.map(async |it| {
        let words = last_failure(&events, &it.about, it.since).await;
        words.map(|words| Some((it.pod, words?)))
    });
    Ok(try_join_all(heard).await?.into_iter().flatten().collect())
}

/// When Kubernetes was last asked to try again.
pub fn tried(set: &StatefulSet) -> Option<Timestamp> {
    set.annotations().get(names::TRIED)?.parse().ok()
}

/// What keeps a pod.
#[derive(Debug)]
struct Question {
    pod: String,
    /// Whose events tell, as a field selector.
    about: String,
    /// Older ones do not count.
    since: Option<Timestamp>,
}

/// About the pod of a set, where something may keep it.
fn question(set: &StatefulSet, pods: &[Pod], at: Timestamp) -> Option<Question> {
    let name = names::pod(&set.name_any());
    if set.spec.as_ref()?.replicas == Some(0) {
        return None;
    }
    if is_missing(&name, pods) {
        let about = format!("regarding.kind=StatefulSet,regarding.name={}", set.name_any());
        let is_at_it = tried(set).is_some_and(|tried| at.duration_since(tried) < AGAIN * 3);
        return Some(Question { pod: name, about, since: (!is_at_it).then(|| at - OLD) });
    }
    let pod = pods.iter().find(|pod| pod.name_any() == name && hangs(pod, at))?;
    Some(Question { pod: name, about: format!("regarding.uid={}", pod.uid()?), since: None })
}

/// Whether there is no pod with this name.
pub fn is_missing(name: &str, pods: &[Pod]) -> bool {
    pods.iter().all(|pod| pod.name_any() != name)
}

/// Whether it has a machine, and none of its containers has begun there for some time.
fn hangs(pod: &Pod, at: Timestamp) -> bool {
    let Some(status) = &pod.status else { return false };
    let since = status.start_time.as_ref().map(|time| time.0);
    let mut all = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let is_waiting = |it: &ContainerStatus| it.state.as_ref().is_none_or(|state| state.waiting.is_some());
    !pod::is_ready(pod)
        && since.is_some_and(|since| at.duration_since(since) >= SOON)
        && all.all(|it| it.restart_count == 0 && is_waiting(it))
}

/// The note of the newest event with these fields, if that is a failure from `since` on.
pub(super) async fn last_failure(
    events: &Api<Event>,
    fields: &str,
    since: Option<Timestamp>,
) -> Result<Option<String>, kube::Error> {
    let found = permitted(events.list(&ListParams::default().fields(fields)).await)?;
    let last = found.into_iter().flat_map(|all| all.items).max_by_key(last_seen);
    let counts = |event: &Event| is_failure(event) && last_seen(event) >= since;
    Ok(last.filter(counts).and_then(|event| event.note))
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
    use crate::fixtures::{cluster, volumes_there};
    use serde_json::Value;
    use serde_json::json;

    fn asked(change: impl FnOnce(&mut Observed)) -> Option<String> {
        let mut there = volumes_there(&cluster(|_| {}));
        change(&mut there);
        let at = Timestamp::from_second(100).unwrap();
        question(&there.stateful_sets[0], &there.pods, at).map(|it| it.about)
    }

    fn with_status(status: Value) -> Option<String> {
        asked(|there| {
            there.pods[0].metadata.uid = Some("u".to_owned());
            there.pods[0].status = Some(serde_json::from_value(status).unwrap());
        })
    }

    #[test]
    fn pods_that_are_missing_or_hang_are_asked_about_and_no_others() {
        assert_eq!(asked(|_| {}), None, "it is ready");
        let of_set = "regarding.kind=StatefulSet,regarding.name=demo-main-0";
        assert_eq!(asked(|there| there.pods.clear()).as_deref(), Some(of_set));
        let stopped = |there: &mut Observed| {
            there.pods.clear();
            there.stateful_sets[0].spec.as_mut().unwrap().replicas = Some(0);
        };
        assert_eq!(asked(stopped), None);
        let container = |state: &str| json!({"name": "broker", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": {state: {}}});
        let since = |second: u32, state: &str| {
            let began = format!("1970-01-01T00:01:{second:02}Z");
            with_status(json!({"startTime": began, "containerStatuses": [container(state)]}))
        };
        assert_eq!(since(30, "waiting").as_deref(), Some("regarding.uid=u"));
        assert_eq!(since(39, "waiting"), None, "it has just got its machine");
        assert_eq!(since(30, "running"), None, "what it does it says itself");
    }

    #[test]
    fn only_a_failure_that_nothing_has_followed_counts() {
        let event = |type_: &str, reason: &str, second: u32| -> Event {
            let at = format!("1970-01-01T00:00:{second:02}Z");
            serde_json::from_value(
                json!({"type": type_, "reason": reason, "note": "x", "deprecatedLastTimestamp": at}),
            )
            .unwrap()
        };
        let refused = event("Warning", "FailedCreate", 1);
        let made = event("Normal", "SuccessfulCreate", 2);
        assert!(is_failure(&refused) && !is_failure(&made));
        assert!(last_seen(&refused) < last_seen(&made));
        assert!(!is_failure(&event("Warning", "Unhealthy", 1)), "it runs");
    }
}
