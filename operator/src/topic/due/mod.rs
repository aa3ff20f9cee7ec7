//! What a pass is about: the topics with something to change or to say, as many as one pass takes. The rest
//! is as it should be, or has its turn in the next one. A function of the resources, of the cluster's
//! metadata and of what was tried before.

use super::{
    adoption,
    plan::{self, Claims, Plan, Present, Step},
    resource::{Overrides, Topic},
    status::update::{InKafka, StatusUpdate},
    tenancy::{self, UNKNOWN_READER},
};
use crate::tenant::grants::Grants;
use jiff::Timestamp;
use ottla_api::conditions::{Outcome, State};
use ottla_quorum::{MetadataImage, image::TopicImage};
use std::{collections::BTreeMap, time::Duration};

/// A refused step is not tried again before this time, unless it changes: another topic's news is no reason
/// to ask again. Nor is a status that was not taken written again.
pub const REFUSED_FOR: Duration = Duration::from_secs(8);
/// What was accepted and changed nothing is not tried again before this time: the cluster takes what it has
/// for the same.
const IDLE_FOR: Duration = Duration::from_secs(60);

/// Steps that would come to the same again, by topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tried(BTreeMap<String, Vec<Attempt>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Attempt {
    step: Step,
    /// Why it was refused; none where it was not, and changed nothing.
    refusal: Option<Outcome>,
    at: Duration,
}

impl Attempt {
    fn lasts(&self, now: Duration) -> bool {
        let time = if self.refusal.is_some() { REFUSED_FOR } else { IDLE_FOR };
        now.saturating_sub(self.at) < time
    }
}

impl Tried {
    /// The cluster has refused `step`; whether that is news.
    pub fn refused(&mut self, name: &str, step: &Step, refusal: Outcome, now: Duration) -> bool {
        let attempts = self.0.get(name).into_iter().flatten();
        let is_known =
            attempts.into_iter().any(|it| it.step == *step && it.refusal.as_ref() == Some(&refusal));
        self.note(name, step, Some(refusal), now);
        !is_known
    }

    /// The cluster has taken `step`, and is as it was.
    pub fn idle(&mut self, name: &str, step: &Step, now: Duration) {
        self.note(name, step, None, now);
    }

    fn note(&mut self, name: &str, step: &Step, refusal: Option<Outcome>, now: Duration) {
        let attempts = self.0.entry(name.to_owned()).or_default();
        attempts.retain(|it| it.step != *step);
        attempts.push(Attempt { step: step.clone(), refusal, at: now });
    }

    /// Forgets what is long ago, and topics of which `is_there` is not true.
    pub fn retain(&mut self, is_there: impl Fn(&str) -> bool, now: Duration) {
        self.0.retain(|name, attempts| {
            attempts.retain(|it| now.saturating_sub(it.at) < IDLE_FOR);
            !attempts.is_empty() && is_there(name)
        });
    }

    /// Whether something was refused, so that it is worth another try later.
    pub fn has_refusals(&self) -> bool {
        self.0.values().flatten().any(|it| it.refusal.is_some())
    }

    fn recall(&self, name: &str, step: &Step, now: Duration) -> Option<&Attempt> {
        self.0.get(name)?.iter().find(|it| it.step == *step && it.lasts(now))
    }
}

/// One topic of a pass.
#[derive(Clone, Debug)]
pub struct Due<'a> {
    /// Its name in Kafka.
    pub name: &'a str,
    /// The resource in question.
    pub topic: &'a Topic,
    /// What is to be changed.
    pub steps: Vec<Step>,
}

/// What is known when a pass begins, or of what it has changed.
#[derive(Clone, Copy)]
pub struct Situation<'a, 'k> {
    /// All resources of the cluster.
    pub claims: &'a Claims<'a>,
    /// The cluster's metadata.
    pub image: &'k MetadataImage,
    /// The cluster's tenants, unless they are unknown.
    pub grants: Option<&'k Grants>,
    /// What was tried.
    pub tried: &'k Tried,
    /// Time since any fixed point.
    pub now: Duration,
}

impl<'a> Situation<'a, '_> {
    /// The topics with something to change or to say: the first `most` of them, and how many there are.
    /// `is_silent` says of whom nothing can be said.
    pub fn due(&self, most: usize, is_silent: impl Fn(&str) -> bool) -> (Vec<Due<'a>>, usize) {
        let mut due = Vec::new();
        let mut count = 0;
        let mut add = |it: Due<'a>| {
            count += 1;
            if due.len() < most {
                due.push(it);
            }
        };
        for (name, claim) in self.claims {
            let (steps, outcome) = self.judge(name, claim.owner);
            let is_news = |it: &Due<'a>, outcome| {
                !is_silent(&it.topic.name) && self.put(it, outcome, Timestamp::UNIX_EPOCH).is_some()
            };
            let owner = Due { name, topic: claim.owner, steps };
            if !owner.steps.is_empty() || is_news(&owner, outcome) {
                add(owner);
            }
            let others = claim.others.iter().map(|topic| Due { name, topic, steps: Vec::new() });
            others.filter(|it| is_news(it, claim.conflict(it.topic))).for_each(&mut add);
        }
        (due, count)
    }

    /// What is still to be done about a topic, and what is to be said of it once that is done.
    fn judge(&self, name: &str, owner: &Topic) -> (Vec<Step>, Outcome) {
        if let Some(refusal) = self.claims.get(name).and_then(|it| it.refusal.as_ref()) {
            return (Vec::new(), Outcome::degraded(refusal.reason, &refusal.message, false));
        }
        let present = Present::of(name, self.image);
        let Plan { mut steps, refused } = plan::plan(owner, present.as_ref());
        let mut wrong = refused.map(|it| Outcome::degraded(it.reason, it.message, false));
        steps.retain(|step| match self.tried.recall(name, step, self.now) {
            Some(attempt) => {
                wrong = attempt.refusal.clone().or(wrong.take());
                false
            }
            None => true,
        });
        let outcome = wrong
            .or_else(|| plan::lacking(owner, self.image))
            .or_else(|| tenancy::unknown_reader(owner, self.grants?))
            .unwrap_or_else(|| ready(&adoption::adopted_config(owner, present.as_ref())));
        (steps, outcome)
    }

    /// What is to be said to a topic once the pass has changed what it could; nothing where the cluster has
    /// not answered to its steps.
    pub fn update(&self, it: &Due<'a>, is_answered: bool, at: Timestamp) -> Option<StatusUpdate<'a>> {
        let claim = self.claims.get(it.name)?;
        if claim.owner.name != it.topic.name {
            return self.put(it, claim.conflict(it.topic), at);
        }
        let (steps, outcome) = self.judge(it.name, it.topic);
        // Made a moment ago, and the controller that answers does not know it yet.
        let is_to_come = !steps.is_empty() && self.image.topics.by_name(it.name).is_none();
        let outcome = match is_to_come {
            true => Outcome::progressing(plan::CREATING, "the topic is being created"),
            false => outcome,
        };
        (steps.is_empty() || is_answered).then(|| self.put(it, outcome, at)).flatten()
    }

    fn is_owner(&self, it: &Due<'_>) -> bool {
        self.claims
            .get(it.name)
            .is_some_and(|claim| claim.owner.name == it.topic.name && claim.has_manager(self.image))
    }

    fn put(&self, it: &Due<'a>, outcome: Outcome, at: Timestamp) -> Option<StatusUpdate<'a>> {
        let is_owner = self.is_owner(it);
        let partitions = |it: &TopicImage| i32::try_from(it.partitions.len()).unwrap_or(i32::MAX);
        let found = match self.image.topics.by_name(it.name) {
            _ if !is_owner => InKafka::Unknown,
            None => InKafka::Missing,
            Some(topic) => InKafka::There(topic.id, partitions(topic)),
        };
        let adopted = match is_owner {
            true => adoption::adopted_config(it.topic, Present::of(it.name, self.image).as_ref()),
            false => Overrides::default(),
        };
        StatusUpdate::new(it.topic, outcome, found, &adopted, at)
    }

    /// Whether the topic matches its resource, apart from replicas that are still being moved.
    pub fn is_applied(&self, name: &str, owner: &Topic) -> bool {
        let (steps, outcome) = self.judge(name, owner);
        let is_ready = matches!(outcome.state, State::Ready | State::ReadyProgressing);
        steps.is_empty() && (is_ready || outcome.reason == UNKNOWN_READER)
    }

    /// Whether the next status of `it` completes the adoption of an existing topic.
    pub fn is_adopting(&self, it: &Due<'_>) -> bool {
        let is_owner = self.is_owner(it);
        let topic = self.image.topics.by_name(it.name);
        is_owner && topic.is_some_and(|topic| !adoption::is_managed(it.topic, topic.id))
    }

    /// The steps of `it` that were taken, and have changed nothing of a topic that is there.
    pub fn idle(&self, it: &Due<'_>) -> Vec<Step> {
        let is_there = !it.steps.is_empty() && self.image.topics.by_name(it.name).is_some();
        let left = if is_there { self.judge(it.name, it.topic).0 } else { Vec::new() };
        left.into_iter().filter(|step| it.steps.contains(step)).collect()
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

/// Pieces of `items` for one request each: no more than `count`, and together no heavier than `weight` unless
/// a single one is.
pub fn batches<T>(
    items: &[T],
    count: usize,
    weight: usize,
    of: impl Fn(&T) -> usize,
) -> impl Iterator<Item = &[T]> {
    let mut rest = items;
    std::iter::from_fn(move || {
        let mut sum = 0_usize;
        let fits = |(index, item): &(usize, &T)| {
            sum = sum.saturating_add(of(item));
            *index == 0 || (*index < count && sum <= weight)
        };
        let length = rest.iter().enumerate().take_while(fits).count();
        let (batch, others) = rest.split_at(length);
        rest = others;
        (!batch.is_empty()).then_some(batch)
    })
}

#[cfg(test)]
mod tests;
