//! `kafka-metadata-quorum describe`.

use anyhow::Context as _;
use ottla_quorum::METADATA_TOPIC;
use ottla_wire::messages::DescribeQuorumRequest;
use ottla_wire::messages::describe_quorum_request as request;
use ottla_wire::messages::describe_quorum_response::{Node, PartitionData, ReplicaState};
use serde_json::{Value, json};

use crate::client::{Client, check};
use crate::java;
use crate::output::{Output, joined, width};

/// The quorum state, as reported by the leader.
struct Quorum {
    log: PartitionData,
    leader: ReplicaState,
    nodes: Vec<Node>,
}

async fn describe_quorum(client: &Client) -> anyhow::Result<Quorum> {
    let partitions = vec![request::PartitionData::default()];
    let topics =
        vec![request::TopicData { topic_name: METADATA_TOPIC.into(), partitions, ..Default::default() }];
    let request = DescribeQuorumRequest { topics, ..Default::default() };

    let mut response = client.send(&request).await?;
    check(response.error_code, response.error_message.as_ref())?;
    let log = response.topics.pop().and_then(|mut topic| topic.partitions.pop()).unwrap_or_default();
    check(log.error_code, log.error_message.as_ref())?;

    let leader =
        log.current_voters.iter().chain(&log.observers).find(|replica| replica.replica_id == log.leader_id);
    Ok(Quorum {
        leader: leader.cloned().context(
            "the controller quorum has no leader: check that a majority of the controllers is running",
        )?,
        log,
        nodes: response.nodes,
    })
}

pub fn endpoint(name: &str, host: &str, port: u16) -> String {
    format!("{name}://{}", ottla_client::address(host, port))
}

pub async fn status(client: &Client, out: Output) -> anyhow::Result<()> {
    let (cluster_id, _) = client.cluster(false).await?;
    let Quorum { log, leader, nodes } = describe_quorum(client).await?;
    let slowest = log.current_voters.iter().min_by_key(|voter| voter.log_end_offset).unwrap_or(&leader);
    let lag_time = match (leader.last_caught_up_timestamp, slowest.last_caught_up_timestamp) {
        _ if slowest.replica_id == leader.replica_id => 0,
        (leader_time @ 0.., follower_time @ 0..) => leader_time - follower_time,
        _ => -1,
    };

    let format_list = |replicas: &[ReplicaState]| {
        format!("[{}]", joined(replicas.iter().map(|state| format_replica(state, &nodes)), ", "))
    };
    let fields = [
        ("ClusterId", json!(&*cluster_id).to_string()),
        ("LeaderId", log.leader_id.to_string()),
        ("LeaderEpoch", log.leader_epoch.to_string()),
        ("HighWatermark", log.high_watermark.to_string()),
        ("MaxFollowerLag", (leader.log_end_offset - slowest.log_end_offset).to_string()),
        ("MaxFollowerLagTimeMs", lag_time.to_string()),
        ("CurrentVoters", format_list(&log.current_voters)),
        ("CurrentObservers", format_list(&log.observers)),
    ];

    let mut object = serde_json::Map::new();
    for (name, json) in fields {
        out.text(format!("{:<24}{}", format!("{name}:"), json.trim_matches('"')));
        object.insert(java::field_name(name), serde_json::from_str(&json)?);
    }
    out.json(&object.into());
    Ok(())
}

/// Formats a replica as JSON, with the same spacing as Kafka.
fn format_replica(replica: &ReplicaState, nodes: &[Node]) -> String {
    let listeners =
        nodes.iter().filter(|node| node.node_id == replica.replica_id).flat_map(|node| &node.listeners);
    let endpoints = joined(
        listeners.map(|listener| Value::from(endpoint(&listener.name, &listener.host, listener.port))),
        ", ",
    );
    let fields = [
        Some(format!("\"id\": {}", replica.replica_id)),
        Some(replica.replica_directory_id)
            .filter(|id| !id.is_zero())
            .map(|id| format!("\"directoryId\": \"{id}\"")),
        (!endpoints.is_empty()).then(|| format!("\"endpoints\": [{endpoints}]")),
    ];
    format!("{{{}}}", joined(fields.into_iter().flatten(), ", "))
}

pub async fn replication(client: &Client, human_readable: bool, out: Output) -> anyhow::Result<()> {
    let Quorum { log, leader, .. } = describe_quorum(client).await?;
    let followers = log
        .current_voters
        .iter()
        .filter(|voter| voter.replica_id != leader.replica_id)
        .map(|voter| (voter, "Follower"));
    let observers = log.observers.iter().map(|observer| (observer, "Observer"));
    let time = |at: i64| {
        if human_readable && at >= 0 { format!("{} ms ago", java::now() - at) } else { at.to_string() }
    };

    let headers = [
        "NodeId",
        "DirectoryId",
        "LogEndOffset",
        "Lag",
        "LastFetchTimestamp",
        "LastCaughtUpTimestamp",
        "Status",
    ];
    let mut rows = vec![headers.map(str::to_owned)];
    for (state, status) in [(&leader, "Leader")].into_iter().chain(followers).chain(observers) {
        let directory = state.replica_directory_id.to_string();
        let lag = leader.log_end_offset - state.log_end_offset;
        out.json(&json!({
            "nodeId": state.replica_id, "directoryId": directory, "logEndOffset": state.log_end_offset, "lag": lag, "status": status,
            "lastFetchTimestamp": state.last_fetch_timestamp, "lastCaughtUpTimestamp": state.last_caught_up_timestamp,
        }));
        let fetched = time(state.last_fetch_timestamp);
        let caught_up = time(state.last_caught_up_timestamp);
        rows.push([
            state.replica_id.to_string(),
            directory,
            state.log_end_offset.to_string(),
            lag.to_string(),
            fetched,
            caught_up,
            status.to_owned(),
        ]);
    }

    let widths: Vec<_> =
        (0..headers.len()).map(|index| width(rows.iter().filter_map(|row| row.get(index)), 0)).collect();
    for row in &rows {
        out.text(joined(row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}\t")), ""));
    }
    Ok(())
}
