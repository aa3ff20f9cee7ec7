//! DeleteTopics: deletes topics by name or by ID.

use std::collections::{BTreeMap, BTreeSet};

use ottla_quorum::MetadataRecord;
use ottla_quorum::image::{MetadataImage, TopicImage};
use ottla_wire::messages::delete_topics_request::DeleteTopicState;
use ottla_wire::messages::delete_topics_response::DeletableTopicResult;
use ottla_wire::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_wire::records::metadata::RemoveTopicRecord;
use ottla_wire::{ErrorCode, Str, Uuid};

use super::MutationQuotaRecorder;
use crate::{ApiError, ControllerResult};

/// Handles DeleteTopics. Each topic succeeds or fails independently.
pub(crate) fn delete_topics(
    image: &MetadataImage,
    request: &DeleteTopicsRequest,
    enabled: bool,
    record_mutations: MutationQuotaRecorder<'_>,
) -> ControllerResult<DeleteTopicsResponse> {
    if !enabled {
        let error = ApiError::new(ErrorCode::TopicDeletionDisabled, "Topic deletion is disabled.");
        return ControllerResult::without_records(error_response(request, &error));
    }

    let entries = request_entries(request);
    let requested = RequestedTopics::new(image, &entries);
    let mut records = Vec::new();
    let mut responses = Vec::new();
    let mut seen = BTreeSet::new();
    for state in &entries {
        let resolved = requested.resolve(image, state);
        let name_and_id = match &resolved {
            Ok(topic) | Err((Some(topic), _)) => (Some(topic.name.clone()), topic.id),
            Err((None, _)) => (state.name.clone(), state.topic_id),
        };
        if !seen.insert(name_and_id.clone()) {
            continue;
        }

        let outcome = resolved
            .map_err(|(_, error)| error)
            .and_then(|topic| record_mutations(topic.partitions.len()).map(|()| topic.id));
        if let Ok(topic_id) = outcome {
            let record = RemoveTopicRecord { topic_id, ..Default::default() };
            records.push(MetadataRecord::RemoveTopic(record));
        }
        responses.push(result(name_and_id, outcome.err()));
    }

    ControllerResult { records, response: DeleteTopicsResponse { responses, ..Default::default() } }
}

/// Builds a response that fails every topic with `error`.
pub fn error_response(request: &DeleteTopicsRequest, error: &ApiError) -> DeleteTopicsResponse {
    let error_result = |state: DeleteTopicState| result((state.name, state.topic_id), Some(error.clone()));
    let responses = request_entries(request).into_iter().map(error_result).collect();
    DeleteTopicsResponse { responses, ..Default::default() }
}

/// The topics in the request. Older versions have only names.
fn request_entries(request: &DeleteTopicsRequest) -> Vec<DeleteTopicState> {
    let by_name = request
        .topic_names
        .iter()
        .map(|name| DeleteTopicState { name: Some(name.clone()), ..Default::default() });
    request.topics.iter().cloned().chain(by_name).collect()
}

/// An index of the request's entries, to detect topics that are listed twice, or by both name and ID.
struct RequestedTopics {
    entry_counts: BTreeMap<(Option<Str>, Uuid), usize>,
    by_topic: BTreeMap<Uuid, BTreeSet<(Option<Str>, Uuid)>>,
}

/// An error, with the resolved topic if the response must include both its name and its ID.
type ResolveError<'a> = (Option<&'a TopicImage>, ApiError);

impl RequestedTopics {
    fn new(image: &MetadataImage, entries: &[DeleteTopicState]) -> Self {
        let mut requested = Self { entry_counts: BTreeMap::new(), by_topic: BTreeMap::new() };
        for state in entries {
            let key = (state.name.clone(), state.topic_id);
            *requested.entry_counts.entry(key.clone()).or_insert(0) += 1;
            let existing_topic = match &state.name {
                Some(name) => image.topics.by_name(name),
                None => image.topics.by_id(&state.topic_id),
            };
            if let Some(topic) = existing_topic {
                requested.by_topic.entry(topic.id).or_default().insert(key);
            }
        }
        requested
    }

    fn resolve<'a>(
        &self,
        image: &'a MetadataImage,
        state: &DeleteTopicState,
    ) -> Result<&'a TopicImage, ResolveError<'a>> {
        let invalid = |message: &str| Err((None, ApiError::new(ErrorCode::InvalidRequest, message)));
        let key = (state.name.clone(), state.topic_id);
        let is_duplicate = self.entry_counts.get(&key).is_some_and(|count| *count > 1);

        let topic = match (&state.name, state.topic_id) {
            (None, Uuid::ZERO) => return invalid("Neither topic name nor id were specified."),
            (Some(_), id) if id != Uuid::ZERO => {
                return invalid("You may not specify both topic name and topic id.");
            }
            (Some(_), _) if is_duplicate => return invalid("Duplicate topic name."),
            (None, _) if is_duplicate => return invalid("Duplicate topic id."),
            (Some(name), _) => image.topics.by_name(name),
            (None, id) => image.topics.by_id(&id),
        };

        let topic = topic.ok_or_else(|| (None, unknown_topic_error(state)))?;
        if self.by_topic.get(&topic.id).is_some_and(|entries| entries.len() > 1) {
            let message = "The provided topic name maps to an ID that was already supplied.";
            return Err((Some(topic), ApiError::new(ErrorCode::InvalidRequest, message)));
        }
        Ok(topic)
    }
}

fn unknown_topic_error(state: &DeleteTopicState) -> ApiError {
    let (code, message) = if state.name.is_some() {
        (ErrorCode::UnknownTopicOrPartition, "This server does not host this topic-partition.")
    } else {
        (ErrorCode::UnknownTopicId, "This server does not host this topic ID.")
    };
    ApiError::new(code, message)
}

fn result((name, topic_id): (Option<Str>, Uuid), error: Option<ApiError>) -> DeletableTopicResult {
    DeletableTopicResult {
        name,
        topic_id,
        error_code: error.as_ref().map_or(ErrorCode::None, |error| error.code).code(),
        error_message: error.map(|error| error.message),
        ..Default::default()
    }
}
