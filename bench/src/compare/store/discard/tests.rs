//! Tests the discarding store with the broker's store client.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_store::{StoreErrorKind, UploadSource};

use crate::compare::BrokerOptions;
use crate::compare::scratch::ScratchDir;
use crate::compare::store::server::{StoreKind, StoreServer};
use crate::load::Priority;

const PART_BYTES: u64 = 8 << 20;

/// An upload of two parts.
struct Segment;

impl UploadSource for Segment {
    fn size(&self) -> u64 {
        PART_BYTES + 100
    }

    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        Ok(range.map(|position| u8::try_from(position % 251).unwrap()).collect())
    }
}

fn start(kind: StoreKind, name: &str) -> StoreServer {
    let home = ScratchDir::create(&std::env::temp_dir(), name).unwrap();
    let broker_options = BrokerOptions { ottla: None, peers: PathBuf::new(), port: 0 };
    StoreServer::start(kind, &broker_options, home, Priority::Normal).unwrap()
}

#[tokio::test]
async fn records_are_counted_and_listed_but_only_the_history_is_kept() {
    for kind in [StoreKind::Discard, StoreKind::DiscardTls] {
        let server = start(kind, "discard-records");
        let client = server.client().unwrap();
        let keys @ [history, pack, tiered] = ["a/history-id/0/0.log", "a/packs/0", "a/tiered-id/0/0.log"];

        for key in keys {
            client.upload(key, Arc::new(Segment)).await.unwrap();
            let traffic = server.endpoint.take_traffic();
            assert!(traffic.puts == 2 && traffic.uploaded >= Segment.size(), "{traffic:?}");
        }
        assert_eq!(client.list("a/").await.unwrap(), keys);

        let range = PART_BYTES - 50..PART_BYTES + 50;
        assert_eq!(client.get_range(history, range.clone()).await.unwrap(), Segment.read(range).unwrap());
        for key in [pack, tiered] {
            assert_eq!(client.get_range(key, 0..1).await.unwrap_err().kind, StoreErrorKind::AccessDenied);
        }
    }
}

#[tokio::test]
async fn metadata_is_created_once_read_after_the_delay_and_deleted() {
    let server = start(StoreKind::Discard, "discard-metadata");
    let client = server.client().unwrap();
    let key = "a/points/1";

    client.create(key, "first".into()).await.unwrap();
    assert_eq!(client.create(key, "second".into()).await.unwrap_err().kind, StoreErrorKind::AlreadyExists);

    server.endpoint.set_delay(20);
    let sent = Instant::now();
    assert_eq!(client.get(key, 100).await.unwrap(), "first");
    assert!(sent.elapsed() >= Duration::from_millis(20));

    client.delete(&[key.to_owned()]).await.unwrap();
    assert_eq!(client.stat(key).await.unwrap(), None);
}
