//! Opens many extra connections to one node. Some send a fetch and leave the response unread, like stalled
//! consumers.

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_wire::messages::{ApiVersionsRequest, FetchRequest, ProduceRequest};
use ottla_wire::{Records, Str};

use super::admin::NodeAdmin;
use super::deadline::RunDeadline;
use super::outcome::ErrorSummary;
use crate::connection::Connection;
use crate::requests::{FETCH_VERSION, fetch};

const TOPIC: &str = "paused";
const CONNECT_THREADS: u8 = 6;
const MAX_PAUSED_CONNECTIONS: usize = 1300;
/// More than the socket buffers hold.
const RECORD_BYTES: usize = 500_000;

#[derive(Default)]
pub(super) struct ExtraConnections(Vec<Connection>);

impl ExtraConnections {
    /// `admin` is a client of node 1.
    pub fn open(mut admin: NodeAdmin, count: u32, deadline: RunDeadline) -> anyhow::Result<Self> {
        if count == 0 {
            return Ok(Self::default());
        }
        admin.create_topic(TOPIC, vec![vec![1]], &[])?;
        deadline.retry(|| write_record(&mut admin))?;

        let open = |index: u32| {
            deadline.check()?;
            let mut connection = admin.connect()?;
            connection
                .call(&ApiVersionsRequest::default(), 0)
                .with_context(|| format!("connection {index}"))?;
            Ok(connection)
        };
        let open_part = |first: u32| {
            (first..count).step_by(CONNECT_THREADS.into()).map(open).collect::<anyhow::Result<Vec<_>>>()
        };

        std::thread::scope(|scope| {
            let threads: Vec<_> =
                (0..CONNECT_THREADS).map(|first| scope.spawn(move || open_part(first.into()))).collect();
            let mut connections = Vec::new();
            for handle in threads {
                connections.extend(handle.join().ok().context("connecting panicked")??);
            }
            Ok(Self(connections))
        })
    }

    pub fn fetch_and_pause(&mut self) -> anyhow::Result<()> {
        for connection in self.0.iter_mut().take(MAX_PAUSED_CONNECTIONS) {
            connection.send(&connection.frame(&fetch(TOPIC, 0, 1 << 20), FETCH_VERSION)?)?;
        }
        Ok(())
    }

    /// Reads the responses, and checks that the other connections still work.
    pub fn resume(&mut self, deadline: RunDeadline) -> anyhow::Result<Option<ErrorSummary>> {
        let mut failures = None;
        for (index, connection) in self.0.iter_mut().enumerate() {
            deadline.check()?;
            let result = if index < MAX_PAUSED_CONNECTIONS {
                read_record(connection)
            } else {
                connection.call(&ApiVersionsRequest::default(), 0).map(drop)
            };

            if let Err(error) = result {
                failures
                    .get_or_insert_with(|| ErrorSummary { count: 0, example: format!("{error:#}") })
                    .count += 1;
            }
        }
        Ok(failures)
    }
}

fn write_record(admin: &mut NodeAdmin) -> anyhow::Result<()> {
    let timestamp = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
    let mut batch = BatchBuilder::new(0);
    batch.push(Record { timestamp, value: Some(Bytes::from(vec![0; RECORD_BYTES])), ..Record::default() });

    let partition =
        PartitionProduceData { records: Some(Records::Bytes(batch.build())), ..Default::default() };
    let topic =
        TopicProduceData { name: Str::from(TOPIC), partition_data: vec![partition], ..Default::default() };
    let request =
        ProduceRequest { acks: 1, timeout_ms: 10_000, topic_data: vec![topic], ..Default::default() };

    for result in admin.call(&request, 8)?.responses.iter().flat_map(|topic| &topic.partition_responses) {
        ensure!(result.error_code == 0, "cannot write to topic {TOPIC}: error code {}", result.error_code);
    }
    Ok(())
}

fn read_record(connection: &mut Connection) -> anyhow::Result<()> {
    let response = connection.receive::<FetchRequest>(FETCH_VERSION)?;
    let partition =
        response.responses.into_iter().flat_map(|topic| topic.partitions).next().context("empty response")?;

    let has_record = matches!(partition.records, Some(Records::Bytes(bytes)) if bytes.len() > RECORD_BYTES);
    ensure!(has_record, "the response has no record, and error code {}", partition.error_code);
    Ok(())
}
