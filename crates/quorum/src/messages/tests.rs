//! Round trips of quorum messages, and rejection of requests for another cluster or partition.

use bytes::Bytes;
use ottla_wire::messages::VoteRequest;
use ottla_wire::{ErrorCode, Message, Str, decode_exact, encode_to_bytes};

use super::*;
use crate::raft::message::{
    BeginEpoch, EndEpoch, Fetch, FetchData, FetchReply, FetchSnapshot, Leader, Reply, ReplyBody, Request,
    Response, ResponseBody, Vote,
};
use crate::snapshot::SnapshotId;
use crate::voters::{ReplicaKey, Voter, VoterEndpoint};

const CLUSTER: &str = "4L6g3nShT-eMCtK--X86sw";

fn key(id: u8) -> ReplicaKey {
    ReplicaKey::new(i32::from(id), Uuid::from_bytes([id; 16]))
}

fn endpoint() -> VoterEndpoint {
    VoterEndpoint { name: "CONTROLLER".into(), host: "h".into(), port: 9093 }
}

fn requests() -> Vec<Request> {
    let leader = Leader { id: 1, endpoints: vec![endpoint()] };
    let id = SnapshotId { end_offset: 30, epoch: 2 };
    let voter = Voter::standalone(3, Uuid::from_bytes([3; 16]), vec![endpoint()]);
    vec![
        Request::Vote(Vote {
            epoch: 5,
            replica: key(1),
            voter: Some(key(2)),
            last_epoch: 4,
            end_offset: 77,
            pre_vote: true,
        }),
        Request::BeginEpoch(BeginEpoch { epoch: 5, leader: leader.clone(), voter: Some(key(2)) }),
        Request::EndEpoch(EndEpoch { epoch: 5, leader, candidates: vec![key(2), key(3)] }),
        Request::Fetch(Fetch {
            epoch: 5,
            replica: key(1),
            offset: 9,
            last_epoch: 4,
            high_watermark: 8,
            max_wait_ms: 500,
            max_bytes: 1 << 20,
        }),
        Request::FetchSnapshot(FetchSnapshot { epoch: 5, replica: key(1), id, position: 10, max_bytes: 100 }),
        Request::AddVoter { voter: voter.clone(), timeout_ms: 7, ack_when_committed: true },
        Request::RemoveVoter { voter: key(3) },
        Request::UpdateVoter { epoch: 5, voter },
    ]
}

/// Encodes and decodes a message in its latest version.
fn round_trip<M: Message>(message: &M) -> M {
    let version = *M::VERSIONS.end();
    let bytes = encode_to_bytes(message, version).expect("encoded");
    decode_exact(bytes, version).expect("decoded")
}

fn round_trip_request(request: QuorumRequest) -> QuorumRequest {
    match request {
        QuorumRequest::Vote(m) => QuorumRequest::Vote(round_trip(&m)),
        QuorumRequest::BeginQuorumEpoch(m) => QuorumRequest::BeginQuorumEpoch(round_trip(&m)),
        QuorumRequest::EndQuorumEpoch(m) => QuorumRequest::EndQuorumEpoch(round_trip(&m)),
        QuorumRequest::Fetch(m) => QuorumRequest::Fetch(Box::new(round_trip(&*m))),
        QuorumRequest::FetchSnapshot(m) => QuorumRequest::FetchSnapshot(round_trip(&m)),
        QuorumRequest::AddRaftVoter(m) => QuorumRequest::AddRaftVoter(round_trip(&m)),
        QuorumRequest::RemoveRaftVoter(m) => QuorumRequest::RemoveRaftVoter(round_trip(&m)),
        QuorumRequest::UpdateRaftVoter(m) => QuorumRequest::UpdateRaftVoter(round_trip(&m)),
    }
}

#[test]
fn requests_round_trip() {
    let cluster: Str = CLUSTER.into();
    for request in requests() {
        let sent = encode_request(&request, &cluster, 2);
        let decoded = decode_request(round_trip_request(sent), &cluster).expect("same cluster ID");
        assert_eq!(decoded, request);
    }
}

#[test]
fn rejects_another_cluster_id_and_a_missing_partition() {
    let cluster: Str = CLUSTER.into();
    for request in requests() {
        let sent = encode_request(&request, &"another".into(), 2);
        let rejection = decode_request(sent, &cluster).expect_err("different cluster ID");
        let response = decode_response(*rejection);
        assert_eq!(response.error, ErrorCode::InconsistentClusterId, "{request:?}");
    }

    let empty = QuorumRequest::Vote(VoteRequest::default());
    let rejection = decode_request(empty, &cluster).expect_err("no partition");
    assert_eq!(decode_response(*rejection).error, ErrorCode::InvalidRequest);

    let empty = QuorumRequest::Fetch(Box::default());
    let rejection = decode_request(empty, &cluster).expect_err("no partition");
    assert_eq!(decode_response(*rejection).error, ErrorCode::InvalidRequest);
}

#[test]
fn replies_round_trip_with_leader_and_epoch() {
    let leader = Leader { id: 1, endpoints: vec![endpoint()] };
    let nameless = VoterEndpoint { name: "".into(), ..endpoint() };
    let id = SnapshotId { end_offset: 30, epoch: 2 };
    let request = FetchSnapshot { epoch: 5, replica: key(2), id, position: 10, max_bytes: 100 };
    let bytes = Bytes::from_static(b"some batches");
    let records = FetchData::Records { records: bytes.clone(), high_watermark: 8 };
    let chunk = ResponseBody::FetchSnapshot { id, size: 99, position: 10, bytes: bytes.clone() };
    let read = FetchReply::Read { offset: 9, max_bytes: 100 };
    let diverging = FetchReply::Diverging { epoch: 3, end_offset: 7 };

    for (body, expected) in [
        (ReplyBody::Vote { granted: true }, ResponseBody::Vote { granted: true }),
        (ReplyBody::BeginEpoch, ResponseBody::BeginEpoch),
        (ReplyBody::EndEpoch, ResponseBody::EndEpoch),
        (ReplyBody::Fetch(read), ResponseBody::Fetch(records)),
        (ReplyBody::Fetch(diverging), ResponseBody::Fetch(FetchData::Diverging { epoch: 3, end_offset: 7 })),
        (ReplyBody::Fetch(FetchReply::Snapshot(id)), ResponseBody::Fetch(FetchData::Snapshot(id))),
        (ReplyBody::FetchSnapshot(request), chunk),
        (ReplyBody::UpdateVoter, ResponseBody::UpdateVoter),
    ] {
        for error in [ErrorCode::None, ErrorCode::FencedLeaderEpoch] {
            let reply = Reply { error, epoch: 5, leader: Some(leader.clone()), body: body.clone() };
            let payload = Payload { bytes: bytes.clone(), size: 99, high_watermark: 8, log_start: 0 };
            let response = decode_response(encode_reply(reply, payload, &"CONTROLLER".into()));
            let leader = Some(Leader { id: 1, endpoints: vec![nameless.clone()] });
            assert_eq!(response, Response { error, epoch: 5, leader, body: expected.clone() });
        }
    }
}
