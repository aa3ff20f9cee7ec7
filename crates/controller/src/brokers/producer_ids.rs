//! Allocates producer IDs to brokers in blocks of 1,000. No ID is allocated twice.

use ottla_quorum::MetadataRecord;
use ottla_wire::ErrorCode;
use ottla_wire::messages::AllocateProducerIdsResponse;
use ottla_wire::records::metadata::ProducerIdsRecord;

use crate::metadata::view::MetadataView;
use crate::{ControllerError, ControllerResult};

const BLOCK_SIZE: i64 = 1000;

/// A range of producer IDs that a broker may assign to producers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    /// The first ID in the block.
    pub first: i64,
    /// The number of IDs.
    pub len: i64,
}

/// Handles AllocateProducerIds by reserving the next block.
///
/// # Errors
/// `STALE_BROKER_EPOCH`: the broker is not registered with the epoch.
pub(crate) fn allocate(
    view: &MetadataView<'_>,
    broker_id: i32,
    broker_epoch: i64,
) -> Result<ControllerResult<ProducerIdBlock>, ControllerError> {
    let image = view.image;
    let broker = view.broker_with_epoch(broker_id, broker_epoch)?;
    let first = image.producer_ids.next;
    let next =
        first.checked_add(BLOCK_SIZE).ok_or(ControllerError::Rejected(ErrorCode::UnknownServerError))?;

    let record = ProducerIdsRecord {
        broker_id,
        broker_epoch: broker.epoch,
        next_producer_id: next,
        ..Default::default()
    };
    Ok(ControllerResult {
        records: vec![MetadataRecord::ProducerIds(record)],
        response: ProducerIdBlock { first, len: BLOCK_SIZE },
    })
}

pub(crate) fn response(result: Result<ProducerIdBlock, ControllerError>) -> AllocateProducerIdsResponse {
    match result {
        Ok(block) => AllocateProducerIdsResponse {
            producer_id_start: block.first,
            producer_id_len: i32::try_from(block.len).unwrap_or_default(),
            ..Default::default()
        },
        Err(error) => AllocateProducerIdsResponse { error_code: error.code().code(), ..Default::default() },
    }
}
