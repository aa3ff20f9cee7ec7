//! The persister against share coordinators that respond when the test lets them.

use std::time::Duration;

use ottla_client::testing::framed;
use ottla_controller::ControllerHandle;
use ottla_quorum::MetadataRecord;
use ottla_wire::Uuid;
use ottla_wire::messages::ApiVersionsResponse;
use ottla_wire::messages::api_versions_response::ApiVersion;
use ottla_wire::records::metadata::register_broker_record::BrokerEndpoint;
use ottla_wire::records::metadata::{PartitionRecord, RegisterBrokerRecord, TopicRecord};
use ottla_wire::{ApiKey, decode_request_header};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::*;

const TOPIC_ID: Uuid = Uuid::from_bytes([b't'; 16]);
const STATE_TOPIC_ID: Uuid = Uuid::from_bytes([b's'; 16]);
const BROKERS: [i32; 2] = [7, 8];
const TIMEOUT: Duration = Duration::from_secs(10);

/// A request has reached a broker, which responds when the sender is dropped.
type Arrival = (i32, ApiKey, oneshot::Sender<()>);

struct Cluster {
    persister: Arc<Persister>,
    ports: Vec<u16>,
    images: watch::Sender<Arc<MetadataImage>>,
    arrivals: mpsc::UnboundedReceiver<Arrival>,
}

impl Cluster {
    /// Broker 7 is the coordinator.
    async fn start() -> Self {
        let (arrived, arrivals) = mpsc::unbounded_channel();
        let mut ports = Vec::new();
        for node in BROKERS {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let arrived = arrived.clone();
            ports.push(listener.local_addr().unwrap().port());
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(serve(node, stream, arrived.clone()));
                }
            });
        }

        let first = image(&ports, 7);
        let config = Arc::new(Config::from_overrides(&[]).unwrap());
        let (images, changes) = watch::channel(Arc::clone(&first));
        let addresses = Arc::new(move || Arc::clone(&first));
        let connections = Connections::new(addresses, "L".into(), "test".into(), TIMEOUT, Default::default());
        let channel = ControllerChannel::new(ControllerHandle::detached(), "test".into(), TIMEOUT);

        let share_config = config.group.share.coordinator;
        let local = Coordinator::new(
            config.node_id,
            share_config,
            ShareState::settings(&share_config),
            Box::new(|_, _| {}),
        );
        let persister = Arc::new(Persister::new(config, changes, channel, &connections, Arc::new(local)));
        Self { persister, ports, images, arrivals }
    }

    /// Initializes or deletes the state of one partition. The task returns whether that has succeeded.
    fn send(&self, api: ApiKey, group: &'static str) -> JoinHandle<bool> {
        let persister = Arc::clone(&self.persister);
        let partition = (TOPIC_ID, 0);
        tokio::spawn(async move {
            let outcomes = if api == Delete::KEY {
                persister.delete(&group.into(), &[partition].into()).await
            } else {
                let request = ShareInitialization { state_epoch: 1, start_offsets: [(partition, 0)].into() };
                persister.initialize(&group.into(), &request).await
            };
            outcomes[&partition].is_ok()
        })
    }

    async fn receives(&mut self, node: i32, api: ApiKey) -> oneshot::Sender<()> {
        let (at, key, response) = timeout(TIMEOUT, self.arrivals.recv()).await.unwrap().unwrap();
        assert_eq!((at, key), (node, api));
        response
    }
}

fn image(ports: &[u16], leader: i32) -> Arc<MetadataImage> {
    let broker = |(broker_id, port): (i32, &u16)| {
        let name = "L".into();
        let host = "127.0.0.1".into();
        let end_points = vec![BrokerEndpoint { name, host, port: *port, ..Default::default() }];
        MetadataRecord::RegisterBroker(RegisterBrokerRecord { broker_id, end_points, ..Default::default() })
    };

    let topic_id = STATE_TOPIC_ID;
    let replicas = BROKERS.to_vec();
    let isr = BROKERS.to_vec();
    let partition =
        PartitionRecord { topic_id, partition_id: 0, replicas, isr, leader, ..Default::default() };
    let topic = [
        MetadataRecord::Topic(TopicRecord { name: SHARE_STATE_TOPIC.into(), topic_id, ..Default::default() }),
        MetadataRecord::Partition(partition),
    ];

    let mut image = MetadataImage::default();
    for record in BROKERS.into_iter().zip(ports).map(broker).chain(topic) {
        image.apply(&record).unwrap();
    }
    Arc::new(image)
}

async fn serve(node: i32, mut stream: TcpStream, arrived: mpsc::UnboundedSender<Arrival>) {
    fn success<R: StateRequest<ResponseRow: Default>>() -> R::Response {
        R::response(vec![(TOPIC_ID, vec![R::ResponseRow::default()])])
    }

    while let Ok(length) = stream.read_u32().await {
        let mut frame = vec![0; usize::try_from(length).unwrap()];
        stream.read_exact(&mut frame).await.unwrap();
        let (header, _) = decode_request_header(frame.into()).unwrap();
        let key = ApiKey::try_from(header.request_api_key).unwrap();
        let id = header.correlation_id;

        let response = if key == ApiKey::ApiVersions {
            let offer = |key: ApiKey| ApiVersion { api_key: key.code(), ..Default::default() };
            let api_keys = [Initialize::KEY, Delete::KEY].map(offer).to_vec();
            framed(&ApiVersionsResponse { api_keys, ..Default::default() }, key, 0, id)
        } else {
            let (release, released) = oneshot::channel();
            arrived.send((node, key, release)).unwrap();
            released.await.unwrap_err();
            match key {
                ApiKey::DeleteShareGroupState => framed(&success::<Delete>(), key, 0, id),
                _ => framed(&success::<Initialize>(), key, 0, id),
            }
        };
        stream.write_all(&response).await.unwrap();
    }
}

#[tokio::test]
async fn a_state_is_not_initialized_or_deleted_while_an_abandoned_request_for_it_is_in_flight() {
    let initialize = Initialize::KEY;
    let delete = Delete::KEY;
    for (first, second) in [(delete, initialize), (initialize, delete), (initialize, initialize)] {
        let mut cluster = Cluster::start().await;
        let earlier = cluster.send(first, "g");
        let original = cluster.receives(7, first).await;
        cluster.images.send_replace(image(&cluster.ports, 8));
        drop(cluster.receives(8, first).await);
        assert!(earlier.await.unwrap(), "the retry does not wait for the original");

        let unrelated = cluster.send(second, "other");
        drop(cluster.receives(8, second).await);
        assert!(unrelated.await.unwrap());

        let later = cluster.send(second, "g");
        let overtaking = timeout(Duration::from_millis(300), cluster.arrivals.recv()).await;
        assert!(overtaking.is_err(), "{second:?} has overtaken {first:?}");
        drop(original);
        drop(cluster.receives(8, second).await);
        assert!(later.await.unwrap());
    }
}
