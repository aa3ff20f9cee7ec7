//! Keeps the workers of a restored cluster stopped until the user resumes them.
//!
//! A restore may be a rehearsal, whose connectors would write to production's systems with production's
//! Secrets. Only stopped workers prevent that: new ones start whatever their config topic has, and GitOps
//! resets a connector's `spec.state`.

use super::spec::AppliedSpec;
use crate::host::KafkaView;
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster, KafkaConnect,
    conditions::{self, ConditionType, Outcome, State},
    connect::names::RESUMED_ON,
    reasons::connect::HELD_AFTER_RESTORE,
};

/// The condition of workers that must not start yet.
pub fn check(
    connect: &KafkaConnect,
    applied: Option<&AppliedSpec>,
    cluster: &KafkaCluster,
    view: &dyn KafkaView,
) -> Option<Outcome> {
    let has_run_on_cluster =
        applied.is_some_and(|applied| cluster.uid().as_ref() == Some(&applied.cluster_uid));
    // The ID keeps a copied manifest from resuming the workers on another cluster.
    let cluster_id = cluster.status.as_ref().and_then(|status| status.cluster_id.as_ref());
    let is_resumed = [cluster.annotations(), connect.annotations()]
        .iter()
        .any(|annotations| cluster_id.is_some() && annotations.get(RESUMED_ON) == cluster_id);
    let has_restored_connectors =
        view.topic(&connect.storage_topics().configs).is_some_and(|topic| topic.is_restored);
    if has_run_on_cluster || is_resumed || !(has_restored_connectors || predates_restore(connect, cluster)) {
        return None;
    }

    let message = format!(
        "KafkaCluster {} is restored, so no worker starts by itself. Once no other workers run these \
         connectors, run kubectl ottla restore connectors --namespace {} --kafka {0}",
        cluster.name_any(),
        connect.cluster_namespace(),
    );
    Some(Outcome { reason: HELD_AFTER_RESTORE, message, state: State::Stopped })
}

/// Such resources are production's too, even if the backup lacks their config topic.
fn predates_restore(connect: &KafkaConnect, cluster: &KafkaCluster) -> bool {
    let conditions = cluster.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    let restored = conditions::find(ConditionType::Restored, conditions).filter(|it| it.status == "True");
    let is_newer =
        restored.is_some_and(|it| connect.creation_timestamp().as_ref() > Some(&it.last_transition_time));
    cluster.spec.restore.is_some() && !is_newer
}
