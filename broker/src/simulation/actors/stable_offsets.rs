//! A client that commits an offset and then fetches it from every broker with `require_stable`. A stale group
//! coordinator must not return an older offset.

use std::sync::Arc;

use futures::future::join_all;
use ottla_coordinators::group::shard::{CommitOffsets, CommitPartition};
use ottla_wire::{ErrorCode, Str};

use super::{Destination, SimHandle};
use crate::simulation::Scenario;
use crate::simulation::broker::Broker;
use crate::simulation::coordinator::single_result;
use crate::simulation::topics::{TOPIC, partitions_of};

const GROUP: &str = "stable";

pub(super) fn start(sim: &SimHandle, brokers: i32) {
    let sim = sim.clone();
    sim.clone().spawn(async move {
        for offset in (0..).take_while(|_| sim.0.faults_enabled.get()) {
            sim.sleep(200 + sim.random_below(600)).await;
            let committed =
                sim.run_on_coordinator(move |shard, context| shard.commit(commit(offset), context)).await;
            if single_result(committed.flatten()).is_err() {
                continue;
            }

            let responses = join_all((1..=brokers).map(|id| fetch(&sim, id))).await;
            if let Some(old) = responses.into_iter().flatten().find(|fetched| *fetched < Some(offset)) {
                let violation = format!("the stable offset is {old:?} after {offset} was committed");
                sim.0.stale_read.borrow_mut().get_or_insert(violation);
            }
        }
    });
}

fn commit(offset: i64) -> CommitOffsets {
    let (topic_id, partition) = partitions_of(TOPIC).next().unwrap();
    let topic = TOPIC.into();
    let metadata = Str::default();
    CommitOffsets {
        group: GROUP.into(),
        member_id: Str::default(),
        instance_id: None,
        generation: -1,
        retention_ms: None,
        supports_member_epochs: true,
        partitions: vec![CommitPartition { topic, topic_id, partition, offset, leader_epoch: -1, metadata }],
    }
}

async fn fetch(sim: &SimHandle, broker: i32) -> Result<Option<i64>, ErrorCode> {
    let checks_leadership = sim.0.scenario != Scenario::NoLeadershipCheck;
    let handle = move |broker: &mut Broker, _| {
        let log = broker.groups.coordinator.log_of(GROUP);
        let leadership_check = Arc::clone(&broker.senders.leadership_check);
        let read = broker.groups.submit(GROUP, |shard, context, reply| {
            context.respond(
                reply,
                Ok(shard.committed(&GROUP.into(), &TOPIC.into(), 0).map(|commit| commit.offset)),
            );
        });

        async move {
            let offset = read.await?;
            if checks_leadership {
                leadership_check.confirm(log).await?;
            }
            Ok(offset)
        }
    };

    sim.call(Destination::Broker(broker), false, handle).await
}
