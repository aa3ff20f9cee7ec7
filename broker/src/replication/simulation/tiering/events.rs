//! The random client operations, background work and faults of the tiered storage simulation.

use std::sync::Arc;

use bytes::Bytes;
use ottla_common::transaction::Marker;
use ottla_log::disk::Disk as _;
use ottla_log::{AppendOrigin, Offset};
use ottla_testkit::FaultyDisk;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::records::metadata::PartitionChangeRecord;

use super::super::{Failure, PendingAck, TOPIC};
use super::TieringSim;
use crate::partition::{Isolation, Partition, PartitionError, RequiredAcks};

impl TieringSim {
    pub(super) fn run_random_event(&mut self) -> Result<(), Failure> {
        let Some(id) = self.cluster.random_running_broker() else {
            self.cluster.restart_broker();
            return Ok(());
        };

        let index = i32::from(self.cluster.rng.one_in(4));
        let kind = self.cluster.rng.below(200);
        let partitions = Arc::clone(&self.brokers[&id].partitions);
        let replica = partitions.find("t", index).unwrap();
        self.cluster.trace(&format!("broker {id}, partition {index}, {kind}"));

        match kind {
            0..=29 => self.produce(id, &replica),
            30..=39 => self.end_transaction(&replica),
            40..=84 => (0..4).for_each(|_| self.cluster.fetch(id, true)),
            85..=119 => self.brokers[&id].run(&mut self.cluster.rng, 40),
            120..=127 => self.read_remote_offset(id, &replica)?,
            128..=137 => partitions.retain(self.services.now()),
            138..=147 => self.cluster.run_disk_work(id),
            148..=159 => self.cluster.apply_metadata(id),
            160..=171 => self.cluster.step_isr_proposal(id, true),
            172..=173 => partitions.shrink_isrs(),
            174..=183 => self.cluster.advance_clock(3_000),
            184..=187 => self.cluster.fence_dead_brokers(),
            188..=192 => self.cluster.restart_broker(),
            193 => drop(partitions.checkpoint_all()),
            194 => self.apply_delayed_writes(),
            _ => self.inject_fault(id, &replica),
        }
        Ok(())
    }

    fn inject_fault(&mut self, id: i32, replica: &Partition) {
        let cluster = &mut self.cluster;
        let partition_id = replica.name().partition;
        self.services.state.lock().is_store_down = cluster.rng.one_in(8);

        match cluster.rng.below(10) {
            0..=1 => cluster.move_leader(),
            2 => cluster.kill(id, false),
            3 => cluster.kill(id, cluster.fsyncs_before_ack || self.has_unclean_elections),
            4..=5
                if self.has_unclean_elections
                    || cluster.states().iter().all(|(_, state)| state.isr.len() == 3) =>
            {
                cluster.kill(id, false);
                cluster.fence(id);
                let node = cluster.node(id);
                node.disk = FaultyDisk::in_memory();
                node.disk.create_dir_all(&node.dir).unwrap();
                node.disk.make_durable();
            }
            6..=7 if self.has_unclean_elections && cluster.active(id) => {
                let topic_id = TOPIC;
                let isr = Some(vec![id]);
                cluster.commit_record(PartitionChangeRecord {
                    partition_id,
                    topic_id,
                    isr,
                    leader: id,
                    ..Default::default()
                });
                self.count("unclean elections", 1);
            }
            8 => {
                let before = self.random_offset_below(replica.high_watermark().plus(1));
                let model = self.log_model(replica);
                if replica.delete_records(Some(before)).is_ok() {
                    model.deletable_below = model.deletable_below.max(before);
                }
            }
            _ => {}
        }
    }

    fn random_offset_below(&mut self, end: Offset) -> Offset {
        Offset(self.cluster.rng.below(end.0.max(1).try_into().unwrap()).try_into().unwrap())
    }

    pub(super) fn produce(&mut self, node: i32, leader: &Arc<Partition>) {
        let cluster = &mut self.cluster;
        let now = self.services.now();
        let mut batch = BatchBuilder::new(0);
        cluster.next_value += 1;
        let value = Bytes::from(cluster.next_value.to_string());
        if cluster.rng.one_in(5) {
            batch = batch.producer(cluster.next_value.try_into().unwrap(), 0, 0).transactional(true);
        }
        for _ in 0..=cluster.rng.below(3) {
            batch.push(Record { timestamp: now.0, value: Some(value.clone()), ..Record::default() });
        }

        let Ok(appended) = leader.append(batch.build(), AppendOrigin::Client, RequiredAcks::All, now) else {
            return;
        };

        let partition = leader.name().partition;
        let epoch = appended.leader_epoch;
        cluster.pending.push(PendingAck { node, partition, epoch, end: appended.last_offset.plus(1), value });
        self.log_model(leader).add(leader, &appended, false);
    }

    pub(super) fn end_transaction(&mut self, leader: &Arc<Partition>) {
        // A coordinator also ends a transaction that began below the leader's log start offset.
        let mut replicas = self.replicas();
        replicas.retain(|(_, replica)| {
            replica.name() == leader.name() && replica.log_end_offset() == leader.log_end_offset()
        });
        let open_producer = replicas
            .iter()
            .flat_map(|(_, replica)| replica.active_producers().unwrap())
            .find(|producer| producer.txn_start.is_some());
        let oldest = self.log_model(leader).open_transactions(leader).pop();
        let Some(producer_id) = oldest.or(open_producer.map(|producer| producer.producer_id)) else { return };

        let commit = self.cluster.rng.one_in(2);
        let marker =
            Marker { producer_id, producer_epoch: 0, coordinator_epoch: 0, commit, transaction_version: 1 };
        if let Ok(appended) = leader.append_marker(marker, self.services.now()) {
            self.log_model(leader).add(leader, &appended, !commit);
        }
    }

    /// Reads a random remote offset as a consumer, or retries a read that was pending.
    fn read_remote_offset(&mut self, id: i32, replica: &Partition) -> Result<(), Failure> {
        let key = (id, replica.name().partition);
        let offset = self
            .pending_reads
            .remove(&key)
            .unwrap_or_else(|| self.random_offset_below(replica.local_start_offset()));
        if self.read(id, replica, offset)?.is_none() && replica.is_remote(offset) {
            self.pending_reads.insert(key, offset);
        }
        Ok(())
    }

    /// Returns the next offset if the read succeeds.
    pub(super) fn read(
        &mut self,
        id: i32,
        replica: &Partition,
        offset: Offset,
    ) -> Result<Option<Offset>, Failure> {
        let max_bytes = self.cluster.rng.below(1000);
        let mut read = replica.read(offset, max_bytes, Isolation::ReadCommitted, true);
        if matches!(read, Err(PartitionError::RemotePending)) {
            self.brokers[&id].run(&mut self.cluster.rng, 50);
            read = replica.read(offset, max_bytes, Isolation::ReadCommitted, true);
        }

        match read {
            Ok(read) => {
                self.count("remote reads", replica.is_remote(offset).into());
                self.count(
                    "remote reads with aborts",
                    (replica.is_remote(offset) && !read.aborted.is_empty()).into(),
                );
                return self.log_model(replica).check_read(replica, offset, &read).map(Some);
            }
            Err(PartitionError::OffsetOutOfRange(_))
                if (self.log_model(replica).deletable_below..replica.log_end_offset()).contains(&offset) =>
            {
                return Err(format!("broker {id} says that {offset} is out of range"));
            }
            Err(error) => self.count("corrupt downloads", matches!(error, PartitionError::Corrupt(_)).into()),
        }
        Ok(None)
    }

    pub(super) fn apply_delayed_writes(&mut self) {
        let late = std::mem::take(&mut self.services.state.lock().delayed_writes);
        self.count("late writes", late.len() as u64);
        late.into_iter().rev().for_each(|write| self.services.apply(write));
    }
}
