//! Creates the coordinators, each with the executor for its commands.

use futures::FutureExt as _;
use ottla_coordinators::group::consumer::assignor::Assignor;
use ottla_coordinators::group::consumer::{BackgroundWork, WorkResult};
use ottla_coordinators::group::shard::{Shard, ShardConfig};
use ottla_coordinators::runtime::Job;
use ottla_coordinators::share_state::ShareState;
use ottla_coordinators::transaction::{Transactions, TransactionsConfig, WriteMarkers};
use ottla_wire::Str;

use crate::blocking;
use crate::config::Config;
use crate::coordinator::Coordinator;
use crate::coordinator::task::on_tokio;
use crate::transaction_rpc::MarkerSender;

/// Creates the group coordinator.
pub(super) fn groups(config: &Config) -> Coordinator<Shard> {
    let run = |(id, work): (Str, BackgroundWork)| {
        let report = |outcome: std::io::Result<WorkResult>| {
            Box::new(move |shard: &mut Shard, context: &mut _| match outcome {
                Ok(outcome) => shard.on_work_finished(&id, outcome, context),
                Err(error) => {
                    tracing::warn!(group = %id, %error, "a background task of the group coordinator failed; retrying");
                }
            }) as Job<_>
        };
        blocking::group_work(|| work.run()).map(report).boxed()
    };

    for name in config.group.consumer.assignors.iter().filter(|name| Assignor::from_config(name).is_none()) {
        tracing::warn!(
            "group.consumer.assignors: ignoring unsupported assignor {name}; use uniform or range"
        );
    }

    let shard = ShardConfig::of(config);
    Coordinator::new(config.node_id, shard.clone(), shard.runtime, on_tokio(run))
}

/// Creates the transaction coordinator.
pub(super) fn transactions(config: &Config, markers: MarkerSender) -> Coordinator<Transactions> {
    let write = move |WriteMarkers { id, marker, partitions }| {
        let markers = markers.clone();
        let written = async move { markers.write(marker, partitions).await.is_ok() };
        let report = |are_written| {
            Box::new(move |state: &mut Transactions, context: &mut _| {
                state.on_markers(&id, are_written, context);
            }) as Job<_>
        };
        written.map(report).boxed()
    };

    let txn_config = TransactionsConfig::of(config);
    Coordinator::new(config.node_id, txn_config, txn_config.runtime, on_tokio(write))
}

/// Creates the share coordinator.
pub(super) fn share_states(config: &Config) -> Coordinator<ShareState> {
    let share_config = config.group.share.coordinator;
    Coordinator::new(
        config.node_id,
        share_config,
        ShareState::settings(&share_config),
        on_tokio::<ShareState>(|never| match never {}),
    )
}
