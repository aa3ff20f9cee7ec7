//! Admin requests to the cluster under test. They bypass the injected network delay.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use ottla_wire::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use ottla_wire::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use ottla_wire::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use ottla_wire::messages::{
    AlterClientQuotasRequest, AlterPartitionReassignmentsRequest, CreateTopicsRequest, MetadataRequest,
};
use ottla_wire::{Request, Str};

use crate::connection::Connection;

const TIMEOUT_MS: u16 = 20_000;

/// A client of one node, which reconnects after an error.
pub(super) struct NodeAdmin {
    address: SocketAddr,
    tls: Option<Arc<rustls::ClientConfig>>,
    connection: Option<Connection>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct ClusterView {
    pub brokers: usize,
    /// By topic and index.
    pub partitions: BTreeMap<(String, i32), PartitionView>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct PartitionView {
    pub leader: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
}

impl NodeAdmin {
    pub fn new(address: SocketAddr, tls: Option<Arc<rustls::ClientConfig>>) -> Self {
        Self { address, tls, connection: None }
    }

    pub fn connect(&self) -> anyhow::Result<Connection> {
        let timeout = Duration::from_millis(TIMEOUT_MS.into());
        Connection::open_with_timeout(self.address, "parity", timeout)?.with_tls(self.tls.as_ref())
    }

    pub fn call<R: Request>(&mut self, request: &R, version: i16) -> anyhow::Result<R::Response> {
        let mut connection = self.connection.take().map_or_else(|| self.connect(), Ok)?;
        let response = connection.call(request, version)?;
        self.connection = Some(connection);
        Ok(response)
    }

    pub fn fetch_metadata(&mut self) -> anyhow::Result<ClusterView> {
        let metadata = self.call(&MetadataRequest { topics: None, ..Default::default() }, 9)?;

        let mut view = ClusterView { brokers: metadata.brokers.len(), ..ClusterView::default() };
        for topic in metadata.topics {
            let name = topic.name.unwrap_or_default().to_string();
            for entry in topic.partitions {
                let partition = PartitionView {
                    leader: entry.leader_id,
                    replicas: entry.replica_nodes,
                    isr: entry.isr_nodes,
                };
                view.partitions.insert((name.clone(), entry.partition_index), partition);
            }
        }
        Ok(view)
    }

    pub fn create_topic(
        &mut self,
        name: &str,
        replicas: Vec<Vec<i32>>,
        configs: &[(&str, String)],
    ) -> anyhow::Result<()> {
        let assignment = |(partition_index, broker_ids)| CreatableReplicaAssignment {
            partition_index,
            broker_ids,
            ..Default::default()
        };
        let config = |(key, value): &(&str, String)| CreatableTopicConfig {
            name: Str::from(*key),
            value: Some(Str::from(value.as_str())),
            ..Default::default()
        };
        let topic = CreatableTopic {
            name: Str::from(name),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..).zip(replicas).map(assignment).collect(),
            configs: configs.iter().map(config).collect(),
            ..Default::default()
        };

        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS.into(), ..Default::default() };
        let response = self.call(&request, 5)?;
        check(response.topics.iter().map(|result| (result.error_code, &result.error_message)))
            .with_context(|| format!("cannot create topic {name}"))
    }

    pub fn set_quotas(&mut self, client_id: &str, quotas: &[(&str, f64)]) -> anyhow::Result<()> {
        let entity = EntityData {
            entity_type: Str::from("client-id"),
            entity_name: Some(Str::from(client_id)),
            ..Default::default()
        };
        let ops =
            quotas.iter().map(|&(key, value)| OpData { key: Str::from(key), value, ..Default::default() });
        let entry = EntryData { entity: vec![entity], ops: ops.collect(), ..Default::default() };

        let response =
            self.call(&AlterClientQuotasRequest { entries: vec![entry], ..Default::default() }, 1)?;
        check(response.entries.iter().map(|result| (result.error_code, &result.error_message)))
            .context("cannot set the quotas")
    }

    pub fn reassign(&mut self, topic: &str, replicas: Vec<Vec<i32>>) -> anyhow::Result<()> {
        let partition = |(partition_index, replicas)| ReassignablePartition {
            partition_index,
            replicas: Some(replicas),
            ..Default::default()
        };
        let partitions = (0..).zip(replicas).map(partition).collect();
        let topics = vec![ReassignableTopic { name: Str::from(topic), partitions, ..Default::default() }];

        let response = self.call(&AlterPartitionReassignmentsRequest { topics, ..Default::default() }, 0)?;
        let results = response
            .responses
            .iter()
            .flat_map(|result| &result.partitions)
            .map(|result| (result.error_code, &result.error_message));
        check(results.chain([(response.error_code, &response.error_message)])).context("cannot reassign")
    }
}

fn check<'a>(results: impl Iterator<Item = (i16, &'a Option<Str>)>) -> anyhow::Result<()> {
    for (code, message) in results {
        ensure!(code == 0, "error code {code}: {}", message.clone().unwrap_or_default());
    }
    Ok(())
}

/// Assigns replicas round-robin, so that Apache Kafka and Ottla get the same placement. `shift` rotates the
/// assignment by that many nodes.
pub(super) fn placement(partitions: u32, replicas: u16, nodes: u16, shift: u32) -> Vec<Vec<i32>> {
    let node = |position: u32| (position % u32::from(nodes) + 1).cast_signed();
    (shift..partitions + shift)
        .map(|first| (first..first + u32::from(replicas)).map(node).collect())
        .collect()
}
