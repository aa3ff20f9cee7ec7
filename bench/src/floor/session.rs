//! Serves one connection on a dedicated thread. Any error closes the connection, so a response always means
//! success. The leader forwards produce requests to its followers and to a reader, which acts as the
//! consumer.

use std::net::TcpStream;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use ottla_wire::batch::batches;
use ottla_wire::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use ottla_wire::messages::{MetadataRequest, ProduceRequest, ProduceResponse};
use ottla_wire::{ApiKey, Message as _, Records, decode_request_header, encode_response};

use super::link::Link;
use super::{Node, canned};

/// An idempotent producer has at most this many requests in flight.
const MAX_PENDING_REQUESTS: usize = 5;

struct Session<'a> {
    node: &'a Node,
    client: Link,
    followers: Vec<Peer>,
    reader: Option<Peer>,
}

/// A node that requests are forwarded to. The connection is opened lazily, because only leaders forward.
struct Peer {
    port: u16,
    link: Option<Link>,
    queued: usize,
    in_flight: usize,
}

pub(super) fn serve(node: &Node, socket: TcpStream) -> anyhow::Result<()> {
    let peer = |&port| Peer { port, link: None, queued: 0, in_flight: 0 };
    let mut session = Session {
        node,
        client: node.tls.accept(socket)?,
        followers: node.options.copies.iter().map(peer).collect(),
        reader: node.options.reader.as_ref().map(peer),
    };

    let mut pending_requests = 0;
    while let Some(frame) = session.client.receive()? {
        session.handle(&frame)?;
        pending_requests += 1;
        // Replicate pipelined requests in one round trip, as a real follower's fetch would.
        if session.followers.is_empty()
            || pending_requests == MAX_PENDING_REQUESTS
            || !session.client.has_input()?
        {
            session.commit()?;
            pending_requests = 0;
        }
    }

    session.reader.iter_mut().try_for_each(Peer::wait)
}

impl Session<'_> {
    fn handle(&mut self, frame: &Bytes) -> anyhow::Result<()> {
        let (header, mut body) = decode_request_header(frame.clone())?;
        let key = ApiKey::try_from(header.request_api_key)?;
        let version = header.request_api_version;
        let id = header.correlation_id;

        let response = match key {
            ApiKey::Produce => {
                let request = ProduceRequest::decode(&mut body, version)?;
                encode_response(&self.produce(request, frame)?, key, version, id)
            }
            ApiKey::Metadata => {
                let request = MetadataRequest::decode(&mut body, version)?;
                encode_response(&canned::metadata(self.node, request), key, version, id)
            }
            ApiKey::ApiVersions => encode_response(&canned::api_versions(), key, version, id),
            ApiKey::InitProducerId => encode_response(&canned::producer_id(), key, version, id),
            _ => bail!("{} is not supported", key.name()),
        }?;

        self.client.queue(&response.into_bytes().context("the response is not in memory")?)
    }

    fn produce(&mut self, request: ProduceRequest, frame: &[u8]) -> anyhow::Result<ProduceResponse> {
        // Only the leader of the first partition forwards a request, which prevents forwarding loops.
        let first = request.topic_data.first().and_then(|topic| topic.partition_data.first());
        let is_leader =
            first.and_then(|partition| self.node.leader(partition.index)) == Some(self.node.options.port);

        let mut responses = Vec::new();
        for topic in request.topic_data {
            let mut partition_responses = Vec::new();
            for data in topic.partition_data {
                let records = data.records.as_ref().and_then(Records::as_bytes).context("no records")?;
                batches(records).try_for_each(|batch| batch?.verify_crc())?;
                if let Some(store) = &self.node.store {
                    store.append(data.index, records)?;
                }
                partition_responses
                    .push(PartitionProduceResponse { index: data.index, ..Default::default() });
            }
            responses.push(TopicProduceResponse {
                name: topic.name,
                partition_responses,
                ..Default::default()
            });
        }

        if is_leader {
            self.followers
                .iter_mut()
                .chain(&mut self.reader)
                .try_for_each(|peer| peer.queue(self.node, frame))?;
        }
        Ok(ProduceResponse { responses, ..Default::default() })
    }

    fn commit(&mut self) -> anyhow::Result<()> {
        self.followers.iter_mut().try_for_each(Peer::send)?;
        self.followers.iter_mut().try_for_each(Peer::wait)?;
        self.client.flush()?;

        if let Some(reader) = &mut self.reader {
            // The response to the previous push takes the place of a consumer's next Fetch request.
            reader.wait()?;
            reader.send()?;
        }
        Ok(())
    }
}

impl Peer {
    fn queue(&mut self, node: &Node, frame: &[u8]) -> anyhow::Result<()> {
        let link = match &mut self.link {
            Some(link) => link,
            None => self.link.insert(node.tls.connect(self.port)?),
        };
        self.queued += 1;
        link.queue(frame)
    }

    fn send(&mut self) -> std::io::Result<()> {
        self.in_flight += std::mem::take(&mut self.queued);
        self.link.iter_mut().try_for_each(Link::flush)
    }

    fn wait(&mut self) -> anyhow::Result<()> {
        let Some(link) = &mut self.link else { return Ok(()) };
        for _ in 0..std::mem::take(&mut self.in_flight) {
            link.receive()?.with_context(|| format!("the node on port {} did not acknowledge", self.port))?;
        }
        Ok(())
    }
}
