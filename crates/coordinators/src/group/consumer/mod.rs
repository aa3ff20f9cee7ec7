//! The consumer group (KIP-848), a kind of [`super::modern`] group that assigns partitions.
//!
//! A partition has at most one owner: it is assigned to a member only after the previous owner has revoked
//! it.

pub mod assignor;
mod classic_members;
mod heartbeat;
mod limits;
mod member;
mod migration;
mod reconcile;
pub mod record;
mod regex_subscriptions;
mod target;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;
use std::sync::Arc;

pub use heartbeat::Heartbeat;
pub use limits::OwnLimits;
pub use member::{Classic, Member};
pub use migration::{unknown_assigned_topic, upgraded};
pub use regex_subscriptions::Resolved;
pub use work::{MayDescribe, Outcome, Work};

use super::Str;
use super::classic::GroupSnapshot;
use super::modern::{self, Configs, Counts, Group, Kind, Terms, TopicPartition, put};
use work::Pace;

/// Marker type for consumer groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Consumer;

/// One consumer group.
pub type ConsumerGroup = Group<Consumer>;
type Current = modern::Current<TopicPartition>;
type Held = modern::Held<TopicPartition>;
type Entry = modern::Entry<Consumer>;
type Limits = modern::Limits<Consumer>;
type Step<'a> = modern::Step<'a, Consumer>;

/// Entries specific to consumer groups.
#[derive(Debug, Clone, PartialEq)]
pub enum Own {
    /// Whether Kafka 4.0's legacy partition metadata record exists. Ottla only writes its tombstone.
    TopicSizes(bool),
    /// The topics that a regular expression matches.
    Expression(Str, Option<Arc<Resolved>>),
}

/// State specific to consumer groups.
#[derive(Debug, Clone, Default)]
pub struct State {
    expressions: BTreeMap<Str, Arc<Resolved>>,
    has_topic_sizes: bool,
    // The remaining fields are not persisted.
    holders: Counts<TopicPartition>,
    named_topics: Counts<Str>,
    wanted_expressions: Counts<Str>,
    wanted_assignors: Counts<Str>,
    pace: Pace,
}

/// The outputs of an event, other than entries.
#[derive(Default)]
pub struct Effects {
    /// Work to run outside the coordinator task.
    pub work: Vec<Work>,
    /// The classic group that replaces this group after a downgrade.
    pub successor: Option<GroupSnapshot>,
}

impl Kind for Consumer {
    const NAME: &str = "consumer";
    type Unit = TopicPartition;
    type Member = Member;
    type Basis = ();
    type Entry = Own;
    type State = State;
    type Limits = OwnLimits;
    type Effects = Effects;

    fn terms(member: &Member) -> Terms<'_> {
        Terms {
            instance_id: member.instance_id.as_ref(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.classic.as_ref().map(|classic| classic.session_timeout_ms),
        }
    }

    fn topics(state: &State) -> BTreeSet<&Str> {
        state.named_topics.keys().chain(state.expressions.values().flat_map(|regex| &regex.topics)).collect()
    }

    fn may_consume(group: &ConsumerGroup, topic: &Str) -> bool {
        let State { named_topics, expressions, .. } = &group.own;
        named_topics.contains(topic) || expressions.values().any(|regex| regex.topics.contains(topic))
    }

    fn apply(state: &mut State, entry: Own) -> Own {
        match entry {
            Own::TopicSizes(new) => Own::TopicSizes(replace(&mut state.has_topic_sizes, new)),
            Own::Expression(text, new) => {
                // After a rollback, the regex must be resolved again.
                state.pace.matched = None;
                Own::Expression(text.clone(), put(&mut state.expressions, &text, new))
            }
        }
    }

    fn has_entries(state: &State) -> bool {
        state.has_topic_sizes || !state.expressions.is_empty()
    }

    fn tombstones(state: &State) -> Vec<Own> {
        let expressions = state.expressions.keys().map(|text| Own::Expression(text.clone(), None));
        expressions.chain([Own::TopicSizes(false)]).collect()
    }

    fn note_member(state: &mut State, _: &Str, old: Option<&Member>, new: Option<&Member>) {
        fn expression(member: Option<&Member>) -> Option<&Str> {
            member.map(|member| &member.expression).filter(|text| !text.is_empty())
        }

        state.named_topics.replace(
            old.iter().flat_map(|member| &member.topics),
            new.iter().flat_map(|member| &member.topics),
        );
        state.wanted_expressions.replace(expression(old), expression(new));
        state.wanted_assignors.replace(
            old.and_then(|member| member.assignor.as_ref()),
            new.and_then(|member| member.assignor.as_ref()),
        );
    }

    fn note_current(state: &mut State, _: &Str, old: &Current, new: &Current) {
        state.holders.replace(old.held(), new.held());
    }

    fn configure(limits: &mut OwnLimits, configs: &Configs<'_>) {
        configs.of_broker("assignor.offload.enable", &mut limits.offloads_assignor);
        configs.of_group("assignor.offload.enable", &mut limits.offloads_assignor);
    }

    fn tidy(group: &mut ConsumerGroup, context: &mut Step<'_>) {
        group.drop_unused_expressions(context);
        if group.own.has_topic_sizes {
            group.write(Entry::Own(Own::TopicSizes(false)), context);
        }
    }

    fn makes_way(group: &mut ConsumerGroup, leaving: &[Str], context: &mut Step<'_>) -> bool {
        group.downgrade_without(leaving, context)
    }
}
