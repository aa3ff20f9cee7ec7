//! Reads the result of the last restore drill, a Job that verifies the backup with a test restore, and any
//! failure to start the next one.

use super::{pod, pod_events::last_failure};
use crate::{clock, triggers::ClusterKey};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{
    batch::v1::{Job, JobCondition},
    core::v1::Pod,
    events::v1::Event,
};
use kube::{Api, Client, ResourceExt, api::ListParams};
use ottla_api::{KafkaCluster, names};

/// Long enough for an autoscaler to add a node, and for the image to be pulled.
const START_TIMEOUT: SignedDuration = SignedDuration::from_secs(600);

/// The drills of one backup.
#[derive(Debug)]
pub struct ObservedDrills {
    /// The drill that ended last, if its Job still exists.
    pub last: Option<DrillResult>,
    /// Why a drill that is due does not run.
    pub start_failure: Option<String>,
}

/// A drill that has ended.
#[derive(Debug)]
pub struct DrillResult {
    /// When it ended.
    pub at: Timestamp,
    /// Why it failed.
    pub failure: Option<String>,
}

struct DrillReader {
    pods: Api<Pod>,
    events: Api<Event>,
    now: Timestamp,
}

/// Reads the state of the drill Jobs that match the label `selector`.
///
/// # Errors
/// The first request that fails.
pub async fn read(
    cluster: &KafkaCluster,
    selector: &str,
    client: &Client,
    now: Timestamp,
) -> Result<ObservedDrills, kube::Error> {
    let namespace = ClusterKey::of(cluster).namespace;
    let selector = ListParams::default().labels(selector);
    let jobs = Api::<Job>::namespaced(client.clone(), &namespace).list(&selector).await?.items;

    let reader = DrillReader {
        pods: Api::namespaced(client.clone(), &namespace),
        events: Api::namespaced(client.clone(), &namespace),
        now,
    };
    let last = reader.last_result(&jobs).await?;
    let start_failure = reader.start_failure(cluster, &jobs).await?;
    Ok(ObservedDrills { last, start_failure })
}

impl DrillReader {
    async fn last_result(&self, jobs: &[Job]) -> Result<Option<DrillResult>, kube::Error> {
        let Some((name, (at, condition))) = last_finished_job(jobs, self.now) else { return Ok(None) };
        if condition.type_ == "Complete" {
            return Ok(Some(DrillResult { at, failure: None }));
        }

        let pod = self.newest_pod(&name).await?;
        let cause =
            pod.as_ref().and_then(last_error).or(condition.message.as_deref()).unwrap_or("see its log");
        Ok(Some(DrillResult { at, failure: Some(format!("Job {name} failed: {cause}")) }))
    }

    async fn start_failure(
        &self,
        cluster: &KafkaCluster,
        jobs: &[Job],
    ) -> Result<Option<String>, kube::Error> {
        for job in jobs {
            if let Some(cause) = self.blocker(job).await? {
                return Ok(Some(format!("Job {} has not started: {cause}", job.name_any())));
            }
        }
        if cluster.spec.backup.as_ref().is_none_or(|backup| backup.drill.is_none()) {
            return Ok(None);
        }

        // A rejected Job leaves only an event, which Kubernetes repeats with its retries.
        let name = names::drill(&cluster.name_any());
        let fields = format!("regarding.kind=CronJob,regarding.name={name}");
        let since = cluster.creation_timestamp().map(|time| time.0);
        let cause = last_failure(&self.events, &fields, since).await?;
        Ok(cause.map(|cause| format!("CronJob {name} cannot start a drill: {cause}")))
    }

    /// Why a Job has no running pod although it should have one by now.
    async fn blocker(&self, job: &Job) -> Result<Option<String>, kube::Error> {
        if terminal_condition(job).is_some() || !is_overdue(job, self.now) {
            return Ok(None);
        }

        let pod = self.newest_pod(&job.name_any()).await?;
        let Some(pod) = pod.filter(is_pending) else {
            // A quota or a policy may have rejected the pod.
            let rejection = self.failure_event(job.uid()).await?;
            let is_suspended = job.spec.as_ref().is_some_and(|spec| spec.suspend == Some(true));
            return Ok(rejection.or_else(|| is_suspended.then(|| "it is suspended".to_owned())));
        };
        if !is_overdue(&pod, self.now) {
            return Ok(None);
        }

        let event = self.failure_event(pod.uid()).await?;
        let cause = pending_cause(&pod).or(event.as_deref()).unwrap_or("see its events");
        Ok(Some(format!("pod {} is pending: {cause}", pod.name_any())))
    }

    async fn newest_pod(&self, job: &str) -> Result<Option<Pod>, kube::Error> {
        let selector = ListParams::default().labels(&format!("job-name={job}"));
        Ok(self.pods.list(&selector).await?.items.into_iter().max_by_key(|pod| pod.creation_timestamp()))
    }

    async fn failure_event(&self, uid: Option<String>) -> Result<Option<String>, kube::Error> {
        let fields = format!("regarding.uid={}", uid.unwrap_or_default());
        last_failure(&self.events, &fields, None).await
    }
}

/// The name, finish time and terminal condition of the Job that finished last. A success with a future
/// timestamp, caused by clock skew, sorts as the oldest.
fn last_finished_job(jobs: &[Job], now: Timestamp) -> Option<(String, (Timestamp, &JobCondition))> {
    let ended = jobs.iter().filter_map(|job| Some((job.name_any(), terminal_condition(job)?)));
    ended.max_by_key(|(_, (at, condition))| {
        (condition.type_ == "Failed" || !clock::is_in_future(*at, now), *at)
    })
}

fn terminal_condition(job: &Job) -> Option<(Timestamp, &JobCondition)> {
    let mut conditions = job.status.as_ref()?.conditions.iter().flatten();
    let terminal = conditions
        .find(|condition| matches!(&*condition.type_, "Complete" | "Failed") && condition.status == "True")?;
    Some((terminal.last_transition_time.as_ref()?.0, terminal))
}

fn last_error(pod: &Pod) -> Option<&str> {
    let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    let terminated = containers
        .find(|container| container.name == names::DRILL_CONTAINER)?
        .state
        .as_ref()?
        .terminated
        .as_ref()?;
    // Prefer a specific reason such as `OOMKilled`, in which case the log contains no error message.
    let reason = terminated.reason.as_deref().filter(|reason| *reason != "Error");
    reason.or_else(|| terminated.message.as_ref()?.trim().lines().last())
}

fn is_overdue(object: &impl ResourceExt, now: Timestamp) -> bool {
    object.creation_timestamp().is_some_and(|created| now.duration_since(created.0).abs() >= START_TIMEOUT)
}

fn is_pending(pod: &Pod) -> bool {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).is_none_or(|phase| phase == "Pending")
}

fn pending_cause(pod: &Pod) -> Option<&str> {
    let status = pod.status.as_ref()?;
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let waiting =
        containers.find_map(|container| container.state.as_ref()?.waiting.as_ref()?.message.as_deref());
    waiting.or_else(|| pod::condition(pod, "PodScheduled")?.message.as_deref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;
    use kube::client::Body;
    use serde_json::{Value, json};

    const EARLY: &str = "2026-12-01T09:00:00Z";
    const NOW: &str = "2026-12-01T09:30:00Z";

    fn object(created: &str, status: &Value) -> Value {
        json!({"metadata": {"name": "d", "uid": "u", "creationTimestamp": created}, "status": status})
    }

    /// Reads from an API server that has these lists, by the last segment of their path.
    async fn observed(lists: Value) -> ObservedDrills {
        let (service, mut server) = tower_test::mock::pair::<http::Request<Body>, http::Response<Body>>();
        tokio::spawn(async move {
            while let Some((request, response)) = server.next_request().await {
                let kind = request.uri().path().rsplit('/').next().unwrap();
                let items = lists[kind].as_array().cloned().unwrap_or_default();
                let list = json!({"metadata": {}, "items": items}).to_string();
                response.send_response(http::Response::new(Body::from(list.into_bytes())));
            }
        });

        let cluster =
            fixtures::cluster(|spec| spec["backup"] = json!({"store": "s", "drill": {"schedule": "@daily"}}));
        read(&cluster, "a=b", &Client::new(service, "shop"), NOW.parse().unwrap()).await.unwrap()
    }

    #[tokio::test]
    async fn a_rejected_job_or_pod_is_reported() {
        let event = json!({
            "metadata": {}, "type": "Warning", "reason": "FailedCreate", "note": "exceeded quota",
            "deprecatedLastTimestamp": NOW,
        });
        assert_eq!(observed(json!({})).await.start_failure, None);

        let no_job = observed(json!({"events": [event]})).await;
        assert_eq!(no_job.start_failure.unwrap(), "CronJob demo-drill cannot start a drill: exceeded quota");

        let no_pod = observed(json!({"events": [event], "jobs": [object(EARLY, &json!({}))]})).await;
        assert_eq!(no_pod.start_failure.unwrap(), "Job d has not started: exceeded quota");
    }

    #[tokio::test]
    async fn a_pod_is_reported_only_if_it_stays_pending() {
        let unschedulable = json!({"type": "PodScheduled", "status": "False", "message": "no node"});
        let pending = json!({"phase": "Pending", "conditions": [unschedulable]});
        for (pod, expected) in [
            (object(EARLY, &pending), Some("Job d has not started: pod d is pending: no node")),
            (object(NOW, &pending), None),
            (object(EARLY, &json!({"phase": "Running"})), None),
        ] {
            let drills = observed(json!({"jobs": [object(EARLY, &json!({}))], "pods": [pod]})).await;
            assert_eq!(drills.start_failure.as_deref(), expected);
        }
    }

    #[tokio::test]
    async fn a_success_in_the_future_is_not_the_last_drill() {
        let jobs = [("Complete", "2026-12-31T09:00:00Z"), ("Failed", NOW)].map(|(type_, at)| {
            object(
                EARLY,
                &json!({"conditions": [{"type": type_, "status": "True", "lastTransitionTime": at}]}),
            )
        });
        assert!(observed(json!({"jobs": jobs})).await.last.unwrap().failure.is_some());
    }
}
