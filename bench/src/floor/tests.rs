use std::time::{Duration, Instant};

use ottla_wire::Records;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::messages::ProduceRequest;
use ottla_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};

use super::*;
use crate::client::Target;
use crate::compare::scratch::{ScratchDir, TlsIdentity};
use crate::connection::Connection;

/// Nodes 0 to 2, and node 3 as a reader that stores what it receives.
struct Fixture {
    scratch: ScratchDir,
    leader: Target,
}

fn scratch(name: &str) -> ScratchDir {
    ScratchDir::create(&std::env::temp_dir(), name).unwrap()
}

impl Fixture {
    fn start(name: &str, partitions: [i32; 4]) -> Self {
        let scratch = scratch(name);
        let identity = TlsIdentity::create(&scratch).unwrap();
        let mut listeners = [(); 4].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        listeners.sort_by_key(|listener| listener.local_addr().unwrap());
        let ports = listeners.each_ref().map(|listener| listener.local_addr().unwrap().port());

        for (index, listener) in listeners.into_iter().enumerate() {
            let options = Options {
                port: ports[index],
                keystore: identity.keystore.clone().into(),
                directory: Some(scratch.path().join(index.to_string())),
                copies: ports[..3]
                    .iter()
                    .copied()
                    .filter(|port| index < 3 && *port != ports[index])
                    .collect(),
                reader: (index < 3).then_some(ports[3]),
                partitions: partitions[index],
                segment_bytes: 1 << 30,
                retention_bytes: None,
            };
            let node = Arc::new(Node::new(options).unwrap());
            std::thread::spawn(move || node.serve(&listener));
        }

        Self { leader: identity.target(format!("127.0.0.1:{}", ports[0])), scratch }
    }

    /// Sends all requests before it reads the first response.
    fn produce(&self, batch: &[u8], count: usize) -> anyhow::Result<()> {
        let records = Some(Records::Bytes(batch.to_vec().into()));
        let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
        let topic_data = vec![TopicProduceData { partition_data, ..Default::default() }];
        let request = ProduceRequest { acks: -1, topic_data, ..Default::default() };
        let mut connection = Connection::to(&self.leader, Duration::from_secs(60))?;
        connection.send(&connection.frame(&request, 8)?.repeat(count))?;
        (0..count).try_for_each(|_| connection.receive::<ProduceRequest>(8).map(drop))
    }

    fn stored(&self, node: usize) -> Vec<u8> {
        std::fs::read(self.scratch.file(&format!("{node}/0-0.log"))).unwrap()
    }
}

/// Larger than a TLS record.
fn batch() -> Vec<u8> {
    let mut batch = BatchBuilder::new(0);
    batch.push(Record { value: Some((0..=250).cycle().take(20_000).collect()), ..Record::default() });
    batch.build().to_vec()
}

#[test]
fn acknowledged_batches_are_on_every_node_and_reach_the_reader() {
    let fixture = Fixture::start("copies", [1; 4]);
    let expected = batch().repeat(7);

    fixture.produce(&batch(), 7).unwrap();
    assert!((0..3).all(|node| fixture.stored(node) == expected));

    let deadline = Instant::now() + Duration::from_secs(60);
    while fixture.stored(3) != expected {
        assert!(Instant::now() < deadline, "the reader has {} bytes", fixture.stored(3).len());
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_bad_crc_is_neither_acknowledged_nor_stored() {
    let fixture = Fixture::start("crc", [1; 4]);
    let mut damaged = batch();
    damaged[1000] ^= 1;
    assert!(fixture.produce(&damaged, 1).is_err());
    fixture.produce(&batch(), 1).unwrap();
    assert!((0..3).all(|node| fixture.stored(node) == batch()));
}

#[test]
fn a_batch_that_a_follower_rejects_is_not_acknowledged() {
    assert!(Fixture::start("rejected", [1, 1, 0, 1]).produce(&batch(), 1).is_err());
}

#[test]
fn a_client_needs_a_certificate() {
    let mut fixture = Fixture::start("anonymous", [1; 4]);
    fixture.leader.settings.retain(|(key, _)| key != "ssl.key.location");
    assert!(fixture.produce(&batch(), 1).is_err());
}

#[test]
fn retention_keeps_retention_bytes_and_the_active_segment() {
    let scratch = scratch("retention");
    let store = Store::create(scratch.path(), 1, 25).unwrap();
    (0..5).for_each(|_| store.append(0, &[0; 10]).unwrap());
    assert!(store.expire(31).is_empty());
    assert_eq!(store.expire(30), [scratch.path().join("0-0.log")]);
    assert_eq!(store.expire(0), [scratch.path().join("0-20.log")]);
}
