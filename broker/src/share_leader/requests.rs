//! The five share state requests. Each has a group ID and one row per partition.

use ottla_common::peer::Connect;
use ottla_coordinators::runtime::WriteContext;
use ottla_coordinators::share_state::{
    SharePartitionKey, ShareState, ShareStateUpdate, UNSET_START_OFFSET, state_batches,
};
use ottla_wire::messages::{
    DeleteShareGroupStateRequest as Delete, InitializeShareGroupStateRequest as Initialize,
    ReadShareGroupStateRequest as Read, ReadShareGroupStateSummaryRequest as Summary,
    WriteShareGroupStateRequest as Write,
};
use ottla_wire::{ErrorCode, Request, Str, Uuid, messages};

use super::persister::{Senders, StateSender};
use crate::coordinator::Coordinator;

/// Rows by topic.
type Rows<T> = Vec<(Uuid, Vec<T>)>;

/// A request to share coordinators.
pub trait StateRequest: Request + Send + Sync + Sized + 'static {
    /// A row of the request.
    type RequestRow: Clone + Send + Sync;
    /// A row of the response.
    type ResponseRow: Clone + Send;

    /// The request with these rows.
    fn new(group: Str, rows: Rows<Self::RequestRow>) -> Self;
    /// The group and the rows.
    fn into_rows(self) -> (Str, Rows<Self::RequestRow>);
    /// The response with these rows.
    fn response(rows: Rows<Self::ResponseRow>) -> Self::Response;
    /// Each row of a response, with its topic, its partition and its error code.
    fn rows_of(response: &Self::Response) -> Vec<((Uuid, i32), i16, &Self::ResponseRow)>;
    /// The partition index of a request row.
    fn partition(data: &Self::RequestRow) -> i32;
    /// Builds a response row from the coordinator's result.
    fn row(partition: i32, result: Result<Self::ResponseRow, ErrorCode>) -> Self::ResponseRow;
    /// Applies one row to the coordinator's state.
    fn apply(
        states: &mut ShareState,
        key: &SharePartitionKey,
        data: Self::RequestRow,
        context: &mut WriteContext<ShareState>,
    ) -> Result<Self::ResponseRow, ErrorCode>;
    /// Selects the sender for this request type.
    fn sender<C: Connect>(all: &Senders<C>) -> &StateSender<Self, C>;
}

/// Executes one row on this broker's coordinator.
pub fn execute_locally<R: StateRequest>(
    coordinator: &Coordinator<ShareState>,
    key: SharePartitionKey,
    data: R::RequestRow,
) -> impl Future<Output = Result<R::ResponseRow, ErrorCode>> + use<R> {
    coordinator.execute(&key.to_string(), move |states, context| R::apply(states, &key, data, context))
}

macro_rules! state_request {
    ($request:ty, $req:ident::$topic:ident, $resp:ident::$result:ident, $apply:ident, $sender:ident) => {
        impl StateRequest for $request {
            type RequestRow = messages::$req::PartitionData;
            type ResponseRow = messages::$resp::PartitionResult;

            fn new(group_id: Str, rows: Rows<Self::RequestRow>) -> Self {
                let topic = |(topic_id, partitions)| messages::$req::$topic {
                    topic_id,
                    partitions,
                    ..Default::default()
                };
                Self { group_id, topics: rows.into_iter().map(topic).collect(), ..Default::default() }
            }

            fn into_rows(self) -> (Str, Rows<Self::RequestRow>) {
                (
                    self.group_id,
                    self.topics.into_iter().map(|topic| (topic.topic_id, topic.partitions)).collect(),
                )
            }

            fn response(rows: Rows<Self::ResponseRow>) -> Self::Response {
                let topic = |(topic_id, partitions)| messages::$resp::$result {
                    topic_id,
                    partitions,
                    ..Default::default()
                };
                Self::Response { results: rows.into_iter().map(topic).collect(), ..Default::default() }
            }

            fn rows_of(response: &Self::Response) -> Vec<((Uuid, i32), i16, &Self::ResponseRow)> {
                let rows = response
                    .results
                    .iter()
                    .flat_map(|topic| topic.partitions.iter().map(|row| (topic.topic_id, row)));
                rows.map(|(topic_id, row)| ((topic_id, row.partition), row.error_code, row)).collect()
            }

            fn partition(data: &Self::RequestRow) -> i32 {
                data.partition
            }

            fn row(partition: i32, result: Result<Self::ResponseRow, ErrorCode>) -> Self::ResponseRow {
                let error_row = |error: ErrorCode| Self::ResponseRow {
                    error_code: error.code(),
                    error_message: Some(error.to_string().into()),
                    ..Default::default()
                };
                Self::ResponseRow { partition, ..result.unwrap_or_else(error_row) }
            }

            fn apply(
                states: &mut ShareState,
                key: &SharePartitionKey,
                data: Self::RequestRow,
                context: &mut WriteContext<ShareState>,
            ) -> Result<Self::ResponseRow, ErrorCode> {
                $apply(states, key, &data, context)
            }

            fn sender<C: Connect>(all: &Senders<C>) -> &StateSender<Self, C> {
                &all.$sender
            }
        }
    };
}

state_request!(
    Initialize,
    initialize_share_group_state_request::InitializeStateData,
    initialize_share_group_state_response::InitializeStateResult,
    initialize,
    initializations
);
state_request!(
    Read,
    read_share_group_state_request::ReadStateData,
    read_share_group_state_response::ReadStateResult,
    read,
    reads
);
state_request!(
    Write,
    write_share_group_state_request::WriteStateData,
    write_share_group_state_response::WriteStateResult,
    write,
    writes
);
state_request!(
    Delete,
    delete_share_group_state_request::DeleteStateData,
    delete_share_group_state_response::DeleteStateResult,
    delete,
    deletions
);
state_request!(
    Summary,
    read_share_group_state_summary_request::ReadStateSummaryData,
    read_share_group_state_summary_response::ReadStateSummaryResult,
    summary,
    summaries
);

pub(super) type RequestRow<R> = <R as StateRequest>::RequestRow;
pub(super) type ResponseRow<R> = <R as StateRequest>::ResponseRow;
type RowResult<R> = Result<ResponseRow<R>, ErrorCode>;

fn initialize(
    states: &mut ShareState,
    key: &SharePartitionKey,
    data: &RequestRow<Initialize>,
    context: &mut WriteContext<ShareState>,
) -> RowResult<Initialize> {
    states.initialize(key, data.state_epoch, data.start_offset, context).map(|()| Default::default())
}

fn read(
    states: &mut ShareState,
    key: &SharePartitionKey,
    data: &RequestRow<Read>,
    context: &mut WriteContext<ShareState>,
) -> RowResult<Read> {
    let state = states.read(key, data.leader_epoch, context)?;
    let state_batches =
        state_batches!(state.delivery_states() => messages::read_share_group_state_response::StateBatch);
    Ok(ResponseRow::<Read> {
        state_epoch: state.state_epoch,
        start_offset: state.start,
        state_batches,
        ..Default::default()
    })
}

fn write(
    states: &mut ShareState,
    key: &SharePartitionKey,
    data: &RequestRow<Write>,
    context: &mut WriteContext<ShareState>,
) -> RowResult<Write> {
    let start = data.start_offset;
    let completed = data.delivery_complete_count;
    let update = ShareStateUpdate {
        version: 0,
        start,
        completed,
        delivery_states: state_batches!(data.state_batches),
    };
    states.write(key, (data.leader_epoch, data.state_epoch), &update, context).map(|()| Default::default())
}

fn delete(
    states: &mut ShareState,
    key: &SharePartitionKey,
    _: &RequestRow<Delete>,
    context: &mut WriteContext<ShareState>,
) -> RowResult<Delete> {
    states.delete(key, context).map(|()| Default::default())
}

fn summary(
    states: &ShareState,
    key: &SharePartitionKey,
    _: &RequestRow<Summary>,
    context: &WriteContext<ShareState>,
) -> RowResult<Summary> {
    let none = ResponseRow::<Summary> { start_offset: UNSET_START_OFFSET, ..Default::default() };
    Ok(states.summary(key, context)?.map_or(none, |state| ResponseRow::<Summary> {
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch,
        start_offset: state.start,
        delivery_complete_count: state.completed,
        ..Default::default()
    }))
}
