//! Regex subscriptions. The broker resolves each regex to topics, and members with the same regex share the
//! result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_common::clock::Now;
use ottla_config::re2::Pattern;
use ottla_quorum::MetadataImage;

use super::{BackgroundWork, ConsumerEntry, ConsumerGroup, Entry, GroupContext, MayDescribe};
use crate::group::Str;
use crate::group::modern::TopicsImageRef;

/// The minimum interval between refreshes of resolved regexes, because topic metadata changes with every ISR
/// update.
const MIN_REFRESH_INTERVAL_MS: i64 = 10_000;

/// The topics that a regular expression has matched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedRegex {
    /// The topic names.
    pub topics: BTreeSet<Str>,
    /// The offset of the metadata image that the regex was resolved against.
    pub metadata_offset: i64,
    /// Milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
}

impl ConsumerGroup {
    /// Schedules regex resolution if there is a new regex, the topics have changed, or the ACLs may have
    /// changed.
    pub(super) fn resolve_regexes_if_due(
        &mut self,
        may_describe: Option<MayDescribe>,
        context: &mut GroupContext<'_>,
    ) {
        if self.type_specific.subscribed_regexes.keys().next().is_none()
            || self.type_specific.background.resolving.is_running(context.now)
        {
            return;
        }

        let is_outdated = |(topics, resolved_at): &(TopicsImageRef, i64)| {
            let interval_ms = if topics.matches(context.image) {
                context.settings.type_specific.regex_refresh_ms.into()
            } else {
                MIN_REFRESH_INTERVAL_MS
            };
            context.now.monotonic_ms - resolved_at >= interval_ms
        };
        let has_new = self
            .type_specific
            .subscribed_regexes
            .keys()
            .any(|regex| !self.type_specific.resolved_regexes.contains_key(regex));
        if has_new
            || self.type_specific.background.resolving.has_timed_out(context.now)
            || self.type_specific.background.last_resolution.as_ref().is_none_or(is_outdated)
        {
            self.type_specific.background.last_resolution =
                Some((context.image.into(), self.type_specific.background.resolving.begin(context.now)));
            let expressions = self.type_specific.subscribed_regexes.keys().cloned().collect();
            let image = context.image.clone().into();
            context.effects.work.push(BackgroundWork::Resolve {
                started_at: context.now,
                expressions,
                image,
                may_describe,
            });
        }
    }

    /// Persists the regexes whose matching topics have changed.
    pub(super) fn on_regexes_resolved(
        &mut self,
        resolved: BTreeMap<Str, ResolvedRegex>,
        context: &mut GroupContext<'_>,
    ) {
        let mut has_changed = false;
        let last_resolution = self.type_specific.background.last_resolution.take();
        for (regex, new) in resolved {
            let old = self.type_specific.resolved_regexes.get(&regex).map(|old| &old.topics);
            if self.type_specific.subscribed_regexes.contains(&regex) && old != Some(&new.topics) {
                // A new regex without matches needs an epoch bump only if its members may still have
                // partitions.
                has_changed |=
                    old.is_some() || !new.topics.is_empty() || self.may_have_target_assignment(&regex);
                self.write(Entry::TypeSpecific(ConsumerEntry::Regex(regex, Some(Arc::new(new)))), context);
            }
        }
        self.type_specific.background.last_resolution = last_resolution;

        if has_changed {
            self.bump_epoch(context);
        }
    }

    /// Whether a member with this regex has partitions in its target assignment, or may get some from an
    /// assignor run that started with its previous subscription.
    fn may_have_target_assignment(&self, expression: &Str) -> bool {
        let mut members = self.members.iter().filter(|(_, member)| member.regex == *expression);
        self.target_epoch() < self.epoch() || members.any(|(id, _)| !self.target_assignment(id).is_empty())
    }

    pub(super) fn drop_unused_regexes(&mut self, context: &mut GroupContext<'_>) {
        let unused = self
            .type_specific
            .resolved_regexes
            .keys()
            .filter(|regex| !self.type_specific.subscribed_regexes.contains(regex));
        for regex in unused.cloned().collect::<Vec<_>>() {
            self.write(Entry::TypeSpecific(ConsumerEntry::Regex(regex, None)), context);
        }
    }
}

/// Resolves each regex to the matching topics. A regex that fails to compile matches nothing.
pub(super) fn resolve(
    expressions: BTreeSet<Str>,
    image: &MetadataImage,
    may_describe: impl Fn(&str) -> bool,
    now: Now,
) -> BTreeMap<Str, ResolvedRegex> {
    let resolved = |regex: Str| {
        let pattern = Pattern::new(&regex).ok();
        let matches =
            |name: &&Str| pattern.as_ref().is_some_and(|pattern| pattern.matches(name)) && may_describe(name);
        let topics = image.topics.iter().map(|topic| &topic.name).filter(matches).cloned().collect();
        (regex, ResolvedRegex { topics, metadata_offset: image.offset(), timestamp_ms: now.wall_ms })
    };
    expressions.into_iter().map(resolved).collect()
}
