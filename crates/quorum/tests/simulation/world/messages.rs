//! Sends and delivers the requests and responses between nodes.

use ottla_quorum::{
    Inbound, Outbound, Quorum, QuorumRequest, QuorumResponse, ReplicaKey, RequestFailure, RequestToken,
};

use super::{Caller, Packet, SimulatedCluster, node_of};
use crate::follower::FOLLOWER;
use crate::model::Violation;

impl SimulatedCluster {
    /// Checks a node against the model, and sends its outbound messages.
    pub(super) fn check_and_send(&mut self, index: usize) -> Result<(), Violation> {
        let node = &mut self.nodes[index];
        let id = node.id;
        let key = node.key();
        let Some(quorum) = &mut node.quorum else { return Ok(()) };
        let outbound = quorum.take_outbound();

        if quorum.next_offset() < node.last_checked.1 {
            self.counters.truncations += 1;
        }
        node.last_checked = (self.model.check(key, quorum, node.last_checked.0)?, quorum.next_offset());
        self.acknowledge(index);

        for message in outbound {
            match message {
                Outbound::Request { to, correlation, request } => {
                    self.counters.snapshot_pieces +=
                        u64::from(matches!(request, QuorumRequest::FetchSnapshot(_)));
                    let target = node_of(&to.host);
                    self.send(
                        id,
                        target,
                        Packet::Request { from: id, known_as: to.id, correlation, request },
                    );
                }
                Outbound::Response { token, response } => self.respond(index, token, response)?,
            }
        }
        Ok(())
    }

    fn respond(
        &mut self,
        index: usize,
        token: RequestToken,
        response: QuorumResponse,
    ) -> Result<(), Violation> {
        let id = self.nodes[index].id;
        match self.nodes[index].pending_requests.remove(&token.0) {
            Some(Caller::Node { id: to, known_as, correlation }) => {
                self.send(id, to, Packet::Response { known_as, correlation, response: Ok(response) });
                Ok(())
            }
            Some(Caller::Administrator) => {
                let (QuorumResponse::AddRaftVoter(ottla_wire::messages::AddRaftVoterResponse {
                    error_code,
                    ..
                })
                | QuorumResponse::RemoveRaftVoter(ottla_wire::messages::RemoveRaftVoterResponse {
                    error_code,
                    ..
                })) = response
                else {
                    return Err(format!("node {id} responds to the administrator with {response:?}"));
                };
                self.counters.voter_changes += u64::from(error_code == 0);
                Ok(())
            }
            None => Err(format!("node {id} responds with an unknown token")),
        }
    }

    /// Acknowledges the pending writes that the active leader knows to be committed.
    pub(super) fn acknowledge(&mut self, index: usize) {
        let node = &self.nodes[index];
        let Some(quorum) = node.quorum.as_ref().filter(|quorum| quorum.is_active()) else { return };
        let id = node.id;
        let epoch = quorum.epoch();
        let high_watermark = quorum.high_watermark();

        let is_upgraded = |(leader, in_epoch, end): &(i32, i32, i64)| {
            *leader == id && *in_epoch == epoch && *end <= high_watermark
        };
        self.counters.upgrades +=
            u64::from(self.pending_upgrade.take_if(|upgrade| is_upgraded(upgrade)).is_some());

        let is_done = |(leader, in_epoch, offset, _): &(i32, i32, i64, String)| {
            *leader == id && *in_epoch == epoch && *offset < high_watermark
        };
        let (done, waiting) = std::mem::take(&mut self.pending_topics).into_iter().partition(is_done);
        self.pending_topics = waiting;
        let done: Vec<_> = done;
        for (_, _, offset, name) in done {
            self.model.record_ack(name, offset);
        }
    }

    fn send(&mut self, from: i32, to: i32, packet: Packet) {
        let network = &mut self.network;
        let rng = &mut self.rng;
        if matches!(packet, Packet::Request { .. }) {
            network.send_maybe_twice(rng, &self.conditions, self.now, (from, to), packet);
        } else {
            network.send(rng, &self.conditions, self.now, (from, to), packet);
        }
    }

    pub(super) fn send_follower_fetch(&mut self) {
        let (to, correlation, request) = self.follower.next_request(self.now);
        self.send(FOLLOWER, to, Packet::Request { from: FOLLOWER, known_as: to, correlation, request });
    }

    pub(super) fn deliver(&mut self, to: i32, packet: Packet) -> Result<(), Violation> {
        if let (FOLLOWER, Packet::Response { correlation, response, .. }) = (to, &packet) {
            if self.follower.receive(*correlation, response.clone(), &mut self.model, self.now)? {
                self.send_follower_fetch();
            }
            return Ok(());
        }

        let index = usize::try_from(to - 1).expect("ids from 1");
        let clock = self.clock();
        if self.nodes[index].quorum.is_none() {
            if let Packet::Request { from, known_as, correlation, .. } = packet {
                let disconnect =
                    Packet::Response { known_as, correlation, response: Err(RequestFailure::Disconnected) };
                self.send(to, from, disconnect);
            }
            return Ok(());
        }

        match packet {
            Packet::Request { from, known_as, correlation, request } => {
                let caller = Caller::Node { id: from, known_as, correlation };
                let vote = requested_vote(&request);
                let token = self.register_request(index, caller);
                self.with_vote(index, vote, |quorum| {
                    quorum.receive(Inbound::Request { token, request }, clock)
                })
            }
            Packet::Response { known_as, correlation, response } => {
                let inbound = match response {
                    Ok(response) => Inbound::Response { from: known_as, correlation, response },
                    Err(failure) => Inbound::Failed { from: known_as, correlation, failure },
                };
                self.with_quorum(index, |quorum| quorum.receive(inbound, clock))
            }
        }
    }

    /// Like `with_quorum`, but also records a granted vote in the model.
    fn with_vote(
        &mut self,
        index: usize,
        vote: Option<(i32, ReplicaKey)>,
        action: impl FnOnce(&mut Quorum) -> Result<(), ottla_quorum::QuorumError>,
    ) -> Result<(), Violation> {
        let node = &mut self.nodes[index];
        let key = node.key();
        let Some(quorum) = &mut node.quorum else { return Ok(()) };
        action(quorum).map_err(|error| format!("node {}: {error}", node.id))?;

        let outbound = quorum.take_outbound();
        if let Some((epoch, candidate)) = vote
            && outbound.iter().any(is_granted_vote)
        {
            self.model.record_vote(key, epoch, candidate)?;
        }

        for message in outbound {
            match message {
                Outbound::Request { to, correlation, request } => {
                    let packet = Packet::Request { from: key.id, known_as: to.id, correlation, request };
                    self.send(key.id, node_of(&to.host), packet);
                }
                Outbound::Response { token, response } => self.respond(index, token, response)?,
            }
        }
        self.check_and_send(index)
    }

    pub(super) fn register_request(&mut self, index: usize, caller: Caller) -> RequestToken {
        let node = &mut self.nodes[index];
        node.next_token += 1;
        node.pending_requests.insert(node.next_token, caller);
        RequestToken(node.next_token)
    }
}

fn requested_vote(request: &QuorumRequest) -> Option<(i32, ReplicaKey)> {
    let QuorumRequest::Vote(request) = request else { return None };
    let partition = request.topics.first()?.partitions.first()?;
    let key = ReplicaKey::new(partition.replica_id, partition.replica_directory_id);
    (!partition.pre_vote).then_some((partition.replica_epoch, key))
}

fn is_granted_vote(message: &Outbound) -> bool {
    let Outbound::Response { response: QuorumResponse::Vote(response), .. } = message else { return false };
    response.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.vote_granted)
}
