//! Selects the topics for a reconciliation: those that need a change in Kafka or a status update, up to a
//! limit. Any others that are due wait for the next reconciliation. The selection is a pure function of the
//! resources, the cluster's metadata and recent attempts.

use super::{
    adoption,
    origin::{Origin, RecentCreations},
    outdated,
    plan::{self, ExistingTopic, ResourcesByTopic, TopicPlan, TopicResources, TopicStep},
    resource::{Overrides, Topic},
    restored_retention::RetentionGuard,
    status::update::{ObservedTopic, StatusUpdate},
    tenancy,
};
use crate::tenant::grants::Grants;
use jiff::Timestamp;
use ottla_api::{
    conditions::{Outcome, State},
    reasons::topic::CREATING,
};
use ottla_quorum::{MetadataImage, image::TopicImage};
use std::{collections::BTreeMap, time::Duration};

/// Delay before retrying a rejected change or status write, so that events for other topics do not cause
/// retries. A different change is not delayed.
pub const REJECTION_BACKOFF: Duration = Duration::from_secs(8);
/// Delay before repeating a change that was accepted but had no effect, because the cluster considers the
/// current value equivalent.
const NO_OP_BACKOFF: Duration = Duration::from_secs(60);

/// Recent changes that were rejected or had no effect, by topic. Repeating them now would have the same
/// result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentAttempts(BTreeMap<String, Vec<Attempt>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Attempt {
    step: TopicStep,
    /// The reason for the rejection. `None` if the change was accepted but had no effect.
    rejection: Option<Outcome>,
    at: Duration,
}

impl Attempt {
    fn is_in_backoff(&self, now: Duration) -> bool {
        let backoff = if self.rejection.is_some() { REJECTION_BACKOFF } else { NO_OP_BACKOFF };
        now.saturating_sub(self.at) < backoff
    }
}

impl RecentAttempts {
    /// Records that the cluster rejected `step`. Returns whether this rejection is new.
    pub fn record_rejection(
        &mut self,
        name: &str,
        step: &TopicStep,
        rejection: Outcome,
        now: Duration,
    ) -> bool {
        let attempts = self.0.get(name).into_iter().flatten();
        let is_known = attempts
            .into_iter()
            .any(|attempt| attempt.step == *step && attempt.rejection.as_ref() == Some(&rejection));
        self.record(name, step, Some(rejection), now);
        !is_known
    }

    /// Records that the cluster accepted `step`, but that nothing changed.
    pub fn record_no_op(&mut self, name: &str, step: &TopicStep, now: Duration) {
        self.record(name, step, None, now);
    }

    fn record(&mut self, name: &str, step: &TopicStep, rejection: Option<Outcome>, now: Duration) {
        let attempts = self.0.entry(name.to_owned()).or_default();
        attempts.retain(|attempt| attempt.step != *step);
        attempts.push(Attempt { step: step.clone(), rejection, at: now });
    }

    /// Drops expired attempts, and the attempts of topics for which `is_managed` is false.
    pub fn retain(&mut self, is_managed: impl Fn(&str) -> bool, now: Duration) {
        self.0.retain(|name, attempts| {
            attempts.retain(|attempt| now.saturating_sub(attempt.at) < NO_OP_BACKOFF);
            !attempts.is_empty() && is_managed(name)
        });
    }

    /// Whether any change was rejected, and so needs a retry later.
    pub fn has_rejections(&self) -> bool {
        self.0.values().flatten().any(|attempt| attempt.rejection.is_some())
    }

    fn find_in_backoff(&self, name: &str, step: &TopicStep, now: Duration) -> Option<&Attempt> {
        self.0.get(name)?.iter().find(|attempt| attempt.step == *step && attempt.is_in_backoff(now))
    }
}

/// A resource that needs a change in Kafka or a status update.
#[derive(Clone, Debug)]
pub struct DueTopic<'a> {
    /// The topic name in Kafka.
    pub name: &'a str,
    /// The `KafkaTopic`.
    pub topic: &'a Topic,
    /// The changes to apply. Empty if only the status is outdated.
    pub steps: Vec<TopicStep>,
}

/// The desired and actual state of a cluster's topics, before or after changes are applied.
#[derive(Clone, Copy)]
pub struct TopicSnapshot<'a, 'k> {
    /// The cluster's `KafkaTopic`s, grouped by Kafka topic name.
    pub by_topic: &'a ResourcesByTopic<'a>,
    /// The cluster's metadata.
    pub image: &'k MetadataImage,
    /// The cluster's tenants, unless they are unknown.
    pub grants: Option<&'k Grants>,
    /// Withholds a shorter retention from restored topics, unless the user has consented.
    pub retention_guard: Option<&'k RetentionGuard>,
    /// Recent attempts that must not be repeated yet.
    pub attempts: &'k RecentAttempts,
    /// Topics that this process has created lately.
    pub creations: &'k RecentCreations,
    /// Monotonic time.
    pub now: Duration,
}

impl<'a> TopicSnapshot<'a, '_> {
    /// Returns the first `limit` due topics, and the total count. A resource for which `is_status_blocked` is
    /// true is not due for a status update alone.
    pub fn due(&self, limit: usize, is_status_blocked: impl Fn(&str) -> bool) -> (Vec<DueTopic<'a>>, usize) {
        let mut due = Vec::new();
        let mut count = 0;
        let mut add = |entry: DueTopic<'a>| {
            count += 1;
            if due.len() < limit {
                due.push(entry);
            }
        };

        for (name, resources) in self.by_topic {
            let (steps, outcome) = self.evaluate(name, resources.owner);
            let needs_status = |entry: &DueTopic<'a>, outcome| {
                !is_status_blocked(&entry.topic.name)
                    && self.update_with_outcome(entry, outcome, Timestamp::UNIX_EPOCH).is_some()
            };
            let owner = DueTopic { name, topic: resources.owner, steps };
            if !owner.steps.is_empty() || needs_status(&owner, outcome) {
                add(owner);
            }

            let others = resources.others.iter().map(|topic| DueTopic { name, topic, steps: Vec::new() });
            others.filter(|other| needs_status(other, resources.conflict(other.topic))).for_each(&mut add);
        }

        (due, count)
    }

    /// Returns the changes that a topic still needs, and the outcome to report once they are applied.
    fn evaluate(&self, name: &str, owner: &Topic) -> (Vec<TopicStep>, Outcome) {
        let (steps, outcome) = self.evaluate_spec(name, owner);
        match owner.exported_at_ms.and_then(|_| ExistingTopic::of(name, self.image)) {
            Some(existing) => (steps, outdated::with_withheld_reason(owner, &existing, outcome)),
            None => (steps, outcome),
        }
    }

    fn evaluate_spec(&self, name: &str, owner: &Topic) -> (Vec<TopicStep>, Outcome) {
        let resources = self.by_topic.get(name);
        if let Some(rejection) = resources.and_then(TopicResources::blocking_rejection) {
            return (Vec::new(), Outcome::degraded(rejection.reason, &rejection.message, false));
        }

        let existing = ExistingTopic::of(name, self.image);
        let TopicPlan { mut steps, mut rejected } = plan::plan(owner, existing.as_ref());
        if let Some(over_limit) = resources.and_then(|resources| resources.rejection.as_deref()) {
            steps.retain(|step| matches!(step, TopicStep::AlterConfig(_)));
            rejected = Some(over_limit.clone());
        }

        let guarded = self.retention_guard.zip(existing.as_ref());
        let withheld = guarded.and_then(|(guard, existing)| guard.withhold(owner, existing, &mut steps));

        let mut failure =
            rejected.map(|rejection| Outcome::degraded(rejection.reason, rejection.message, false));
        steps.retain(|step| match self.attempts.find_in_backoff(name, step, self.now) {
            Some(attempt) => {
                failure = attempt.rejection.clone().or(failure.take());
                false
            }
            None => true,
        });

        let outcome = withheld
            .or(failure)
            .or_else(|| plan::replication_mismatch(owner, self.image))
            .or_else(|| tenancy::unknown_reader(owner, self.grants?))
            .unwrap_or_else(|| ready(&adoption::adopted_config(owner, existing.as_ref())));
        (steps, outcome)
    }

    /// The status update to write after applying changes. Returns `None` if the status is current, or if the
    /// cluster has not responded to the topic's changes.
    pub fn status_update(
        &self,
        due: &DueTopic<'a>,
        has_response: bool,
        at: Timestamp,
    ) -> Option<StatusUpdate<'a>> {
        let resources = self.by_topic.get(due.name)?;
        if resources.owner.name != due.topic.name {
            return self.update_with_outcome(due, resources.conflict(due.topic), at);
        }

        let (steps, outcome) = self.evaluate(due.name, due.topic);
        // The topic was just created, and is not in the controller's metadata yet.
        let is_creating = !steps.is_empty() && self.image.topics.by_name(due.name).is_none();
        let outcome =
            if is_creating { Outcome::progressing(CREATING, "the topic is being created") } else { outcome };

        (steps.is_empty() || has_response).then(|| self.update_with_outcome(due, outcome, at)).flatten()
    }

    fn is_owner(&self, due: &DueTopic<'_>) -> bool {
        self.by_topic.get(due.name).is_some_and(|resources| {
            resources.owner.name == due.topic.name && resources.is_managed_by_owner(self.image)
        })
    }

    fn update_with_outcome(
        &self,
        due: &DueTopic<'a>,
        outcome: Outcome,
        at: Timestamp,
    ) -> Option<StatusUpdate<'a>> {
        let is_owner = self.is_owner(due);
        let partitions = |topic: &TopicImage| i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let observed_topic = match self.image.topics.by_name(due.name) {
            _ if !is_owner => ObservedTopic::Unknown,
            None => ObservedTopic::Missing,
            Some(topic) => ObservedTopic::Exists(topic.id, partitions(topic)),
        };
        let adopted = if is_owner {
            adoption::adopted_config(due.topic, ExistingTopic::of(due.name, self.image).as_ref())
        } else {
            Overrides::default()
        };
        let origin = if is_owner { self.creations.origin(due.topic, self.image) } else { Origin::Adopted };

        StatusUpdate::new(due.topic, outcome, observed_topic, origin, &adopted, at)
    }

    /// Whether the topic matches its resource, apart from replicas that are still being moved.
    pub fn is_applied(&self, name: &str, owner: &Topic) -> bool {
        let (steps, outcome) = self.evaluate(name, owner);
        steps.is_empty()
            && matches!(outcome.state, State::Ready | State::ReadyProgressing | State::ReadyWithWarning)
    }

    /// Whether the next status of `due` completes the adoption of an existing topic.
    pub fn is_adopting(&self, due: &DueTopic<'_>) -> bool {
        let is_owner = self.is_owner(due);
        let topic = self.image.topics.by_name(due.name);
        is_owner && topic.is_some_and(|topic| !adoption::is_managed(due.topic, topic.id))
    }

    /// The changes in `due` that an existing topic still needs although they were applied.
    pub fn no_op_steps(&self, due: &DueTopic<'_>) -> Vec<TopicStep> {
        let exists = !due.steps.is_empty() && self.image.topics.by_name(due.name).is_some();
        let remaining = if exists { self.evaluate(due.name, due.topic).0 } else { Vec::new() };
        remaining.into_iter().filter(|step| due.steps.contains(step)).collect()
    }
}

fn ready(adopted: &Overrides) -> Outcome {
    if adopted.is_empty() {
        return Outcome::ready("the topic is as specified");
    }

    let keys = adopted.iter().map(|(key, _)| &**key).collect::<Vec<_>>().join(", ");
    Outcome::ready(format!(
        "the topic is as specified and keeps the overrides in status.adoptedConfig: {keys}"
    ))
}

/// Splits `items` into batches of at most `max_count` items and `max_weight` total weight. A heavier item
/// gets its own batch.
pub fn batches<T>(
    items: &[T],
    max_count: usize,
    max_weight: usize,
    weight_of: impl Fn(&T) -> usize,
) -> impl Iterator<Item = &[T]> {
    let mut rest = items;
    std::iter::from_fn(move || {
        let mut sum = 0_usize;
        let fits = |(index, item): &(usize, &T)| {
            sum = sum.saturating_add(weight_of(item));
            *index == 0 || (*index < max_count && sum <= max_weight)
        };
        let length = rest.iter().enumerate().take_while(fits).count();

        let (batch, others) = rest.split_at(length);
        rest = others;
        (!batch.is_empty()).then_some(batch)
    })
}

#[cfg(test)]
mod tests;
