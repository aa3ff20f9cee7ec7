//! Decides which topics to delete from Kafka, as a pure function of the deletion record (the stored list of
//! deletable topics), the `KafkaTopic`s and the state of the CRD. A "held" topic is one whose deletion awaits
//! the user's confirmation.
//!
//! A topic is deleted only because its resource was deleted. Resources also disappear with their CRD, with
//! their namespace, or all at once by mistake, and then the topics are retained. If there are several and all
//! disappear at once, the topics stay until a user confirms the deletion or the resources return. Neither
//! other resources nor an operator restart changes that. The same applies when more disappear within
//! a minute than the cluster's limit allows. Deleting the only resource does not count as all disappearing.
//! A record from another `KafkaCluster` UID, as after a restore, deletes nothing.
//! A deletion that the watch did not show needs confirmation too: the policy may have become `Retain` first.

use super::record::DeletionRecord;
use crate::{digest::digest, fault_injection::Bug};
use ottla_api::{ids::Uuid, topic::DEFAULT_MAX_UNCONFIRMED};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Resources that disappear within this time of each other are treated as one deletion.
pub const SETTLE_PERIOD: Duration = Duration::from_secs(3);
/// A topic whose resource has been gone this long is deleted even if other resources keep disappearing. A
/// mass deletion of thousands of resources finishes sooner.
const MAX_SETTLE_WAIT: Duration = Duration::from_secs(900);

/// Annotation of a `KafkaCluster` that confirms the deletion of the topics listed in a Kubernetes Event.
pub const CONFIRM_ANNOTATION: &str = "ottla.dev/delete-topics";

/// The Kubernetes state that a deletion decision depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeletionContext {
    /// UID of the `KafkaCluster`.
    pub cluster_uid: Option<String>,
    /// UID of the `KafkaTopic` CRD. `None` if it is missing, terminating or cannot be read.
    pub crd_uid: Option<String>,
    /// UID of the tenant's namespace that has the resources, if it can be read.
    pub namespace_uid: Option<String>,
    /// The tenant's namespace is terminating or gone.
    pub is_namespace_gone: bool,
    /// The cluster's namespace, the cluster or the CRD is terminating or gone.
    pub terminating: bool,
    /// The value of the cluster's confirmation annotation.
    pub confirmation_token: Option<String>,
    /// Topics that this same annotation confirmed in an earlier decision.
    pub already_confirmed: BTreeSet<String>,
    /// Topics whose resources are gone without a delete event, so that their last policy is unknown.
    pub unobserved: BTreeSet<String>,
    /// Topics whose last records could not be backed up.
    pub without_point: BTreeSet<String>,
    /// RBAC forbids reading the CRD or the namespace, so every deletion needs confirmation.
    pub is_forbidden: bool,
    /// `spec.topicDeletion.maxUnconfirmed`.
    pub max_unconfirmed: Option<usize>,
    /// Resources that disappeared within the last minute, and whose topics are kept or already deleted.
    pub other_deletions: usize,
    /// Resources that had adopted their topics have just disappeared too, and all others have `Retain`.
    pub are_adopted_gone_too: bool,
}

impl DeletionContext {
    /// The number of resources that can disappear within a minute without confirmation.
    pub fn limit(&self) -> usize {
        self.max_unconfirmed.unwrap_or(DEFAULT_MAX_UNCONFIRMED)
    }

    /// Whether the limit is exceeded if `missing` recorded topics have lost their resources.
    pub fn is_over_limit(&self, missing: usize) -> bool {
        missing.saturating_add(self.other_deletions) > self.limit()
    }

    /// Whether the namespace, the cluster or the CRD is known to be terminating or gone.
    pub fn is_terminating(&self) -> bool {
        self.terminating || (self.crd_uid.is_none() && !self.is_forbidden)
    }

    /// Whether `record` was written under this cluster and, if they can be read, this CRD and namespace.
    fn matches_uids_of(&self, record: &DeletionRecord) -> bool {
        (record.cluster_uid == self.cluster_uid || Bug::RestoreDeletesTopic.is_injected())
            && (self.crd_uid.is_none() || record.crd_uid == self.crd_uid)
            && (self.namespace_uid.is_none() || record.namespace_uid == self.namespace_uid)
            && !self.is_namespace_gone
    }
}

/// The action to take for each recorded topic that has no resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeletionPlan {
    /// Topics to delete from Kafka, and then from the record.
    pub delete: BTreeMap<String, Uuid>,
    /// The topics in [`Self::delete`] whose deletion was confirmed.
    pub confirmed: BTreeSet<String>,
    /// Topics to remove from the record but retain in Kafka, because they were recorded under another
    /// cluster, CRD or namespace.
    pub untrack: BTreeSet<String>,
    /// Topics whose deletion is blocked until a user confirms it with [`Self::confirmation`].
    pub hold: BTreeSet<String>,
    /// The annotation value that confirms the deletion of the held topics.
    pub confirmation: Option<String>,
    /// Whether resources may still be disappearing, so that the decision must be repeated.
    pub requeue: bool,
}

impl DeletionPlan {
    /// Blocks the deletion, even if confirmed, of topics that have a `KafkaTopic` that is not applied yet.
    pub fn block_referenced(&mut self, has_resource: impl Fn(&str) -> bool) {
        self.hold.extend(self.delete.keys().filter(|name| has_resource(name)).cloned());
        self.delete.retain(|name, _| !has_resource(name));
        self.confirmed.retain(|name| !has_resource(name));

        if self.hold.iter().all(|name| has_resource(name)) {
            self.confirmation = None;
        }
    }
}

/// When each topic's resource was first seen to be gone, as a time since any fixed point.
pub type MissingSince = BTreeMap<String, Duration>;

/// Topics whose deletion was confirmed and is not finished. A large deletion takes several reconciliations,
/// and the confirmation does not match the topics that remain after the first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfirmedDeletion {
    /// The value of the confirmation annotation. Changing or removing it withdraws the confirmation.
    pub value: Option<String>,
    /// The topics' names.
    pub topics: BTreeSet<String>,
}

type Topics = BTreeMap<String, Uuid>;

/// Decides which topics to delete. `managed` has the topics that a `KafkaTopic` still manages. The caller
/// keeps `missing_since` between calls.
pub fn decide(
    record: &DeletionRecord,
    managed: &BTreeSet<String>,
    context: &DeletionContext,
    missing_since: &mut MissingSince,
    now: Duration,
) -> DeletionPlan {
    let missing = record.topics.iter().filter(|(name, _)| !managed.contains(*name));
    let missing: Topics = missing.map(|(name, id)| (name.clone(), *id)).collect();
    missing_since.retain(|name, _| missing.contains_key(name));
    for name in missing.keys() {
        missing_since.entry(name.clone()).or_insert(now);
    }

    if context.is_terminating() {
        return DeletionPlan { hold: record.awaiting_confirmation.clone(), ..DeletionPlan::default() };
    }
    if !context.matches_uids_of(record) {
        return DeletionPlan { untrack: missing.into_keys().collect(), ..DeletionPlan::default() };
    }

    let (confirmed, missing): (Topics, Topics) =
        missing.into_iter().partition(|(name, _)| context.already_confirmed.contains(name));
    let are_all_missing = missing.len() + confirmed.len() == record.topics.len();
    let (held, pending): (Topics, Topics) =
        missing.into_iter().partition(|(name, _)| record.awaiting_confirmation.contains(name));
    // Held topics count toward the limit, or the last few of a mass deletion would pass it.
    let is_over_limit = context.is_over_limit(held.len() + pending.len());
    let are_several = pending.len() + usize::from(context.are_adopted_gone_too) > 1;

    // Hold them immediately. Some resources could return during the settle period, and the rest would then no
    // longer look like a mass deletion.
    let mut decision = if (are_all_missing && are_several) || is_over_limit || context.is_forbidden {
        plan_with_confirmation(held.into_iter().chain(pending).collect(), Topics::new(), context)
    } else {
        let (unobserved, pending): (Topics, Topics) =
            pending.into_iter().partition(|(name, _)| context.unobserved.contains(name));
        plan_after_settling(
            held.into_iter().chain(unobserved).collect(),
            pending,
            context,
            missing_since,
            now,
        )
    };

    // The confirmation value changes with every deleted resource, so publish it only after the deletions
    // stop.
    let is_recent =
        |name| missing_since.get(name).is_some_and(|since| now.saturating_sub(*since) < SETTLE_PERIOD);
    if !are_all_missing && (is_over_limit || context.is_forbidden) && decision.hold.iter().any(is_recent) {
        (decision.confirmation, decision.requeue) = (None, true);
    }

    decision.confirmed.extend(confirmed.keys().cloned());
    decision.delete.extend(confirmed);
    decision
}

/// Deletes the `pending` topics once resources have stopped disappearing.
fn plan_after_settling(
    held: Topics,
    pending: Topics,
    context: &DeletionContext,
    missing_since: &MissingSince,
    now: Duration,
) -> DeletionPlan {
    let since =
        || missing_since.iter().filter(|(name, _)| pending.contains_key(*name)).map(|(_, since)| *since);
    let has_elapsed = |from: Option<Duration>, time| from.is_none_or(|from| now.saturating_sub(from) >= time);
    if !has_elapsed(since().max(), SETTLE_PERIOD) && !has_elapsed(since().min(), MAX_SETTLE_WAIT) {
        return DeletionPlan { hold: held.into_keys().collect(), requeue: true, ..DeletionPlan::default() };
    }

    let is_settled = |name: &str| has_elapsed(missing_since.get(name).copied(), SETTLE_PERIOD);
    let (settled, others): (Topics, Topics) = pending.into_iter().partition(|(name, _)| is_settled(name));
    DeletionPlan { requeue: !others.is_empty(), ..plan_with_confirmation(held, settled, context) }
}

/// Deletes the `deletable` topics, and also the `held` ones if exactly that set is confirmed.
fn plan_with_confirmation(held: Topics, mut deletable: Topics, context: &DeletionContext) -> DeletionPlan {
    let confirmation = (!held.is_empty()).then(|| confirmation(&held));
    if confirmation.is_some() && context.confirmation_token == confirmation {
        let confirmed = held.keys().cloned().collect();
        deletable.extend(held);
        return DeletionPlan { delete: deletable, confirmed, ..DeletionPlan::default() };
    }

    DeletionPlan {
        delete: deletable,
        hold: held.into_keys().collect(),
        confirmation,
        ..DeletionPlan::default()
    }
}

/// The confirmation value for exactly these topics, so that a leftover annotation cannot confirm a later
/// deletion.
fn confirmation(topics: &BTreeMap<String, Uuid>) -> String {
    let ids: Vec<_> = topics.iter().map(|(name, id)| format!("{name}={id}")).collect();
    digest(&serde_json::json!(ids))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CRD_UID: &str = "definition-1";

    fn record(names: &[&str]) -> DeletionRecord {
        let topics = names
            .iter()
            .zip((1..=u8::MAX).cycle())
            .map(|(n, i)| ((*n).to_owned(), Uuid::from_bytes([i; 16])))
            .collect();
        DeletionRecord { crd_uid: Some(CRD_UID.into()), topics, ..DeletionRecord::default() }
    }

    fn name_set(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|n| (*n).to_owned()).collect()
    }

    fn stable_context() -> DeletionContext {
        DeletionContext { crd_uid: Some(CRD_UID.into()), ..DeletionContext::default() }
    }

    /// Decides at second 0 and again long after the resources have settled.
    fn settled_plan(
        record: &DeletionRecord,
        live: &BTreeSet<String>,
        context: &DeletionContext,
    ) -> DeletionPlan {
        let mut gone = MissingSince::new();
        decide(record, live, context, &mut gone, Duration::ZERO);
        decide(record, live, context, &mut gone, SETTLE_PERIOD * 2)
    }

    #[test]
    fn deletes_the_topic_of_a_deleted_resource_after_the_settle_period() {
        let record = record(&["a", "b"]);
        let live = name_set(&["b"]);
        let mut gone = MissingSince::new();

        let first = decide(&record, &live, &stable_context(), &mut gone, Duration::from_secs(100));
        assert!(first.requeue && first.delete.is_empty());

        let second = decide(&record, &live, &stable_context(), &mut gone, Duration::from_secs(103));
        assert_eq!(second.delete.keys().collect::<Vec<_>>(), ["a"]);
    }

    #[test]
    fn a_resource_recreated_in_time_keeps_its_topic() {
        let record = record(&["a", "b"]);
        let mut gone = MissingSince::new();
        decide(&record, &name_set(&["b"]), &stable_context(), &mut gone, Duration::ZERO);
        assert_eq!(
            decide(&record, &name_set(&["a", "b"]), &stable_context(), &mut gone, SETTLE_PERIOD * 9),
            DeletionPlan::default()
        );
        assert!(gone.is_empty());
    }

    #[test]
    fn the_only_topic_can_be_deleted() {
        assert_eq!(settled_plan(&record(&["a"]), &name_set(&[]), &stable_context()).delete.len(), 1);
    }

    #[test]
    fn a_topic_that_is_not_recorded_is_never_deleted() {
        assert_eq!(settled_plan(&record(&[]), &name_set(&["x"]), &stable_context()), DeletionPlan::default());
    }

    #[test]
    fn a_mass_deletion_is_held_until_exactly_that_set_is_confirmed() {
        let record = record(&["a", "b", "c"]);
        let held = settled_plan(&record, &name_set(&[]), &stable_context());
        assert!(held.delete.is_empty());

        let confirmed = DeletionContext { confirmation_token: held.confirmation, ..stable_context() };
        assert_eq!(settled_plan(&record, &name_set(&[]), &confirmed).delete.len(), 3);

        let fewer = DeletionRecord { topics: record.topics.clone().into_iter().take(2).collect(), ..record };
        assert!(settled_plan(&fewer, &name_set(&[]), &confirmed).confirmation.is_some());
    }

    #[test]
    fn held_topics_stay_held_when_other_resources_change() {
        let mut record = record(&["a", "b", "c"]);
        record.awaiting_confirmation = settled_plan(&record, &name_set(&[]), &stable_context()).hold;
        assert_eq!(record.awaiting_confirmation, name_set(&["a", "b", "c"]));

        let after_recreation = settled_plan(&record, &name_set(&["a"]), &stable_context());
        assert_eq!(
            (after_recreation.delete.len(), after_recreation.hold),
            (0, name_set(&["b", "c"])),
            "one resource is recreated"
        );

        record.topics.insert("new".into(), Uuid::from_bytes([9; 16]));
        let with_new = settled_plan(&record, &name_set(&["new"]), &stable_context());
        assert_eq!(
            (with_new.delete.len(), with_new.hold),
            (0, name_set(&["a", "b", "c"])),
            "another resource is created"
        );

        let decision = settled_plan(&record, &name_set(&[]), &stable_context());
        assert_eq!(decision.delete.keys().collect::<Vec<_>>(), ["new"], "its own resource was deleted");
        assert_eq!(decision.hold, name_set(&["a", "b", "c"]));

        let confirmed = DeletionContext { confirmation_token: decision.confirmation, ..stable_context() };
        assert_eq!(settled_plan(&record, &name_set(&["new"]), &confirmed).delete.len(), 3);
    }

    #[test]
    fn a_second_mass_deletion_is_also_held() {
        let mut record = record(&["a", "b", "c", "d"]);
        record.awaiting_confirmation = name_set(&["a", "b"]);
        assert_eq!(
            settled_plan(&record, &name_set(&[]), &stable_context()).hold,
            name_set(&["a", "b", "c", "d"])
        );
    }

    #[test]
    fn deletions_within_the_settle_period_count_as_one() {
        let record = record(&["a", "b"]);
        let mut gone = MissingSince::new();

        assert!(decide(&record, &name_set(&["b"]), &stable_context(), &mut gone, Duration::ZERO).requeue);
        let both = decide(&record, &name_set(&[]), &stable_context(), &mut gone, Duration::from_secs(2));
        assert_eq!(both.hold, name_set(&["a", "b"]));
    }

    #[test]
    fn continuous_deletions_do_not_delay_the_first_forever() {
        let names: Vec<String> = (0..1_000).map(|index| index.to_string()).collect();
        let record = record(&names.iter().map(String::as_str).collect::<Vec<_>>());
        let mut gone = MissingSince::new();
        let context = DeletionContext { max_unconfirmed: Some(1_000), ..stable_context() };
        let mut at = |vanished: usize| {
            let live = names.iter().skip(vanished).cloned().collect();
            decide(
                &record,
                &live,
                &context,
                &mut gone,
                Duration::from_secs(2 * u64::try_from(vanished).unwrap()),
            )
        };

        let first = (1..).map(&mut at).find(|decision| !decision.delete.is_empty()).unwrap();
        assert!(first.requeue && first.delete.contains_key("0"), "{first:?}");
        assert_eq!(gone.len() - first.delete.len(), 2, "the latest deletions have not settled");
    }

    #[test]
    fn deleting_the_crd_namespace_or_cluster_retains_topics() {
        let record = record(&["a", "b"]);
        let missing = DeletionContext { crd_uid: None, ..stable_context() };
        let terminating = DeletionContext { terminating: true, ..stable_context() };

        for context in [missing, terminating] {
            assert_eq!(settled_plan(&record, &name_set(&["b"]), &context), DeletionPlan::default());
        }
    }

    #[test]
    fn deletions_up_to_the_limit_need_no_confirmation() {
        let record = record(&["a", "b", "c", "d"]);
        let limit = |max| DeletionContext { max_unconfirmed: Some(max), ..stable_context() };

        assert_eq!(
            settled_plan(&record, &name_set(&["d"]), &stable_context()).delete.len(),
            3,
            "the default limit is higher"
        );
        assert_eq!(settled_plan(&record, &name_set(&["d"]), &limit(3)).delete.len(), 3);
        assert_eq!(settled_plan(&record, &name_set(&["d"]), &limit(2)).hold, name_set(&["a", "b", "c"]));
        assert_eq!(settled_plan(&record, &name_set(&["b", "c", "d"]), &limit(0)).hold, name_set(&["a"]));
        assert_eq!(
            settled_plan(&record, &name_set(&[]), &limit(9)).hold.len(),
            4,
            "all at once is always held"
        );
    }

    #[test]
    fn a_deletion_over_the_limit_is_held_at_once_and_reported_when_it_has_settled() {
        let record = record(&["a", "b", "c"]);
        let live = name_set(&["c"]);
        let context = DeletionContext { max_unconfirmed: Some(1), ..stable_context() };

        let first = decide(&record, &live, &context, &mut MissingSince::new(), Duration::ZERO);
        assert_eq!((first.hold.len(), first.confirmation, first.requeue), (2, None, true));
        assert!(settled_plan(&record, &live, &context).confirmation.is_some());
    }

    #[test]
    fn deleting_a_tenants_namespace_retains_topics() {
        let record = DeletionRecord { namespace_uid: Some("first".into()), ..record(&["a", "b"]) };
        let at = |uid: &str| DeletionContext { namespace_uid: Some(uid.into()), ..stable_context() };
        assert_eq!(settled_plan(&record, &name_set(&["b"]), &at("first")).delete.len(), 1);

        for context in [at("second"), DeletionContext { is_namespace_gone: true, ..stable_context() }] {
            let expected = DeletionPlan { untrack: name_set(&["a"]), ..DeletionPlan::default() };
            assert_eq!(settled_plan(&record, &name_set(&["b"]), &context), expected);
        }
    }

    #[test]
    fn recreating_the_crd_retains_topics() {
        let recreated = DeletionContext { crd_uid: Some("definition-2".into()), ..stable_context() };
        let decision = settled_plan(&record(&["a", "b"]), &name_set(&["b"]), &recreated);
        assert_eq!(decision, DeletionPlan { untrack: name_set(&["a"]), ..DeletionPlan::default() });
    }
}
