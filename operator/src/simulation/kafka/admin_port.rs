//! A node's admin port: one HTTP request per connection.

use super::{Kafka, network::Peer};
use crate::simulation::world::Ms;
use ottla_client::{
    admin::{
        self, AccessReport, ActivityReport, CatchUpStatus, LogRecoveryCounts, NodeState, NotActive,
        PermitRequest, QuorumState,
    },
    environment::Stream,
};
use serde_json::{Value, json};
use std::io;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

pub async fn serve(peer: &Peer, stream: Box<dyn Stream>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |text| text.parse().unwrap())];
    stream.read_exact(&mut body).await?;
    let [method, path, ..] = head.split(' ').collect::<Vec<_>>()[..] else { return Ok(()) };

    peer.network_delay().await;
    let now = peer.world.lock().now;
    let (status, json) = peer.with(|kafka| kafka.handle_admin(peer.id, (method, path), &body, now));
    if method != "GET" {
        peer.world
            .lock()
            .operator_wrote(format!("{method} {path} {}: {json}", String::from_utf8_lossy(&body)));
    }

    peer.network_delay().await;
    let json = json.to_string();
    let response = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{json}", json.len());
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await
}

impl Kafka {
    fn handle_admin(&mut self, id: i32, request: (&str, &str), body: &[u8], now: Ms) -> (u16, Value) {
        let node = &self.nodes[&id];
        let response = match request {
            (_, path) if path.starts_with(admin::PERMIT) && self.leader != Some(id) => {
                return (421, json!(NotActive { active_controller: self.leader }));
            }
            ("POST", admin::PERMIT) => {
                json!(self.request_permit(serde_json::from_slice::<PermitRequest>(body).unwrap().node, now))
            }
            ("DELETE", path) => {
                self.permits.release(path.rsplit_once('/').unwrap().1.parse().unwrap());
                Value::Null
            }
            ("GET", admin::ACCESS) => {
                json!(AccessReport { audit_duration_ms: now - node.started, ..node.access.clone() })
            }
            ("GET", admin::CAUGHT_UP) => json!(self.caught_up(id, now)),
            ("GET", admin::STATE) => json!(self.state(id)),
            _ if !node.config.roles.broker => return (404, Value::Null),
            ("GET", admin::ACTIVITY) => json!(ActivityReport::default()),
            ("GET", admin::LOAD) => json!(self.load(id)),
            ("GET", admin::TIERING) => json!(self.store_report(node)),
            ("GET", admin::ADDRESSES) => json!(node.addresses),
            ("PUT", admin::ADDRESSES) => {
                self.nodes.get_mut(&id).unwrap().addresses = serde_json::from_slice(body).unwrap();
                if self.leader.is_some() && self.serving_brokers().any(|broker| broker == id) {
                    self.register(id, false);
                }
                Value::Null
            }
            _ => panic!("{request:?} is not modeled"),
        };
        (200, response)
    }

    fn caught_up(&self, id: i32, now: Ms) -> CatchUpStatus {
        let node = &self.nodes[&id];
        let lagging = self.lagging(id);
        let log_count = usize::from(node.epoch.is_some());
        let open_for_ms = now.checked_sub(node.recovered_at).filter(|_| log_count > 0);

        CatchUpStatus {
            caught_up: node.is_ready && lagging.is_empty(),
            logs: node.config.roles.broker.then_some(LogRecoveryCounts {
                found: log_count,
                opened: usize::from(open_for_ms.is_some()),
            }),
            open_for_ms,
            coordinators_loaded: node.is_ready,
            lagging_count: lagging.len(),
            lagging,
        }
    }

    /// A replica has 1 to 512 MiB, depending on its topic's name. There is no traffic.
    fn load(&self, id: i32) -> admin::LoadReport {
        let space = admin::FileSystemSpace { total: 5 << 30, usable: 4 << 30 };
        let mut report = admin::LoadReport { file_systems: vec![space], ..Default::default() };
        for (topic, index, _) in
            self.partitions().filter(|(_, _, partition)| partition.replicas.contains(&id))
        {
            let name = topic.name.to_string();
            let size = 1_u64 << (20 + name.bytes().map(u32::from).sum::<u32>() % 10);
            report.replicas.entry(name).or_default().insert(index, admin::ReplicaLoad(size, 0, 0));
        }
        report
    }

    fn state(&self, id: i32) -> NodeState {
        let is_active_here = self.leader == Some(id);
        NodeState {
            node: id,
            cluster_id: self.image.cluster_id.to_string(),
            roles: Vec::new(),
            ready: self.nodes[&id].is_ready,
            broker: None,
            quorum: QuorumState {
                leader: self.leader,
                epoch: super::EPOCH,
                is_active_here,
                metadata_offset: self.log_end_offset() - 1,
            },
        }
    }
}
