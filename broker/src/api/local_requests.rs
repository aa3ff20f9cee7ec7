//! Passes the transaction requests that a broker sends to itself directly to its handlers. This saves two
//! round trips per transaction.

use std::sync::Arc;

use futures::FutureExt as _;

use super::{add_partitions_to_txn, write_txn_markers};
use crate::broker::Broker;

/// Connects the broker's transaction verifier and marker sender to its handlers, through weak references.
pub fn serve_own_requests(broker: &Arc<Broker>) {
    let weak_broker = Arc::downgrade(broker);
    let verify = move |request| {
        let weak_broker = weak_broker.clone();
        async move { Some(add_partitions_to_txn::handle_from_broker(&*weak_broker.upgrade()?, request).await) }
            .boxed()
    };
    broker.verifier.set_local_handler(broker.node_id, Box::new(verify));

    let weak_broker = Arc::downgrade(broker);
    let write = move |request| {
        let weak_broker = weak_broker.clone();
        async move {
            let broker = weak_broker.upgrade()?;
            Some(
                write_txn_markers::write_markers(write_txn_markers::MarkerLogs::of(&broker), &request, true)
                    .await,
            )
        }
        .boxed()
    };
    broker.markers.set_local_handler(broker.node_id, Box::new(write));
}
