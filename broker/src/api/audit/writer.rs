//! Formats and limits the audit lines of one request.

use std::collections::HashSet;
use std::fmt::Display;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use ottla_quorum::MetadataImage;
use ottla_wire::{ErrorCode, Str, Uuid};
use tracing::info;

use crate::broker::NodeContext;
use crate::request::RequestContext;
use crate::telemetry::loggers::AUDIT;

pub(super) const SUCCESS: &str = "SUCCESS";
const UNKNOWN: &str = "UNKNOWN";

/// A client needs no permission to fail or to repeat itself, so further such lines are only counted.
const MAX_LIMITED_LINES: usize = 100;
const MAX_FIELD_CHARS: usize = 2048;

/// Writes the audit lines of one request.
pub(in crate::api) struct AuditWriter<'a> {
    pub(super) node: &'a NodeContext,
    pub(super) context: &'a RequestContext,
    /// The metadata from before the request, which still has the topics and tokens that it deletes.
    pub(super) image: Arc<MetadataImage>,
    /// Whether the handler ended without a response.
    pub(super) is_canceled: bool,
    /// The number of failed and repeated changes.
    limited: usize,
    /// The hashes of the successful changes.
    successes: HashSet<u64>,
}

impl<'a> AuditWriter<'a> {
    pub(super) fn new(node: &'a NodeContext, context: &'a RequestContext) -> Self {
        Self {
            node,
            context,
            image: node.controller.image(),
            is_canceled: false,
            limited: 0,
            successes: HashSet::new(),
        }
    }

    /// Logs a change to the resource `kind:name`. `code` is its error code, if the response has one.
    pub(super) fn change(
        &mut self,
        kind: &str,
        name: impl Display,
        details: impl Display,
        code: Option<i16>,
    ) {
        let result = match code.map(ErrorCode::try_from) {
            Some(Ok(ErrorCode::None)) => SUCCESS,
            Some(Ok(error)) => error.name(),
            Some(Err(_)) | None => UNKNOWN,
        };
        self.change_with_result(kind, name, details, result);
    }

    /// Logs several changes to one resource, on as many lines as they need, so that truncating a long value
    /// does not hide the changes after it.
    pub(super) fn changes(
        &mut self,
        kind: &str,
        name: &str,
        items: impl Iterator<Item = String>,
        code: Option<i16>,
    ) {
        const SEPARATOR: &str = ", ";

        let mut details = String::new();
        for item in items {
            if !details.is_empty() && details.len() + SEPARATOR.len() + item.len() > MAX_FIELD_CHARS {
                self.change(kind, name, std::mem::take(&mut details), code);
            }
            if !details.is_empty() {
                details.push_str(SEPARATOR);
            }
            details.push_str(&item);
        }

        self.change(kind, name, details, code);
    }

    /// As [`Self::change`], for a result that need not be a Kafka error.
    pub(super) fn change_with_result(
        &mut self,
        kind: &str,
        name: impl Display,
        details: impl Display,
        result: &str,
    ) {
        let result = if self.is_canceled { UNKNOWN } else { result };
        let is_new =
            result == SUCCESS && self.record_success(&format!("{kind}:{name}"), &details.to_string());
        self.limited += usize::from(!is_new);

        if is_new || self.limited <= MAX_LIMITED_LINES {
            self.write(format_args!("{kind}:{name}"), details, result);
        }
    }

    /// Returns whether this is the first such change in the request.
    fn record_success(&mut self, resource: &str, details: &str) -> bool {
        let hash = self.successes.hasher().hash_one((resource, details));
        self.successes.insert(hash)
    }

    /// The name of a topic, or its ID if there is no such topic.
    pub(super) fn topic_name(&self, id: Uuid) -> Str {
        self.image.topics.by_id(&id).map_or_else(|| id.to_string().into(), |topic| topic.name.clone())
    }

    /// Text from the client is passed as string fields, which both log formats quote and escape.
    fn write(&self, resource: impl Display, details: impl Display, result: &str) {
        let context = self.context;
        info!(
            target: AUDIT,
            principal = truncated(&context.principal).as_str(),
            address = context.client_address.to_string().as_str(),
            listener = context.listener.as_str(),
            client_id = truncated(context.client_id.as_deref().unwrap_or_default()).as_str(),
            api = context.api.to_string().as_str(),
            resource = truncated(&resource).as_str(),
            details = truncated(&details).as_str(),
            result,
            "administrative change"
        );
    }
}

impl Drop for AuditWriter<'_> {
    fn drop(&mut self) {
        let omitted = self.limited.saturating_sub(MAX_LIMITED_LINES);
        if omitted > 0 {
            self.write(
                "",
                format_args!("{omitted} more changes failed, are repeated or have no result"),
                "OMITTED",
            );
        }
    }
}

/// Shortens a field to the length at which it is logged. Call it once for a name that many changes share,
/// because each change formats and hashes its name.
pub(super) fn truncated<T: Display + ?Sized>(value: &T) -> String {
    let mut text = value.to_string();
    if let Some((end, _)) = text.char_indices().nth(MAX_FIELD_CHARS) {
        text.replace_range(end.., "...");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_fields_are_truncated_between_characters() {
        let longest = "€".repeat(MAX_FIELD_CHARS);

        assert_eq!(truncated(&longest), longest);
        assert_eq!(truncated(&longest.repeat(2)), format!("{longest}..."));
    }
}
