//! A request is processed as soon as its last byte arrives, however it is split into packets and TLS records.

use std::io::Write as _;
use std::time::Duration;

use ottla_wire::messages::MetadataRequest;
use ottla_wire::messages::metadata_request::MetadataRequestTopic;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::common::TEST_TIMEOUT;
use crate::configs::tls::TlsStores;

/// Long enough for the node to read the available bytes and wait for more.
const PAUSE: Duration = Duration::from_millis(5);

/// A length-prefixed request of about `bytes` bytes.
fn frame(bytes: usize, correlation_id: i32) -> Vec<u8> {
    let topic =
        |index| MetadataRequestTopic { name: Some(format!("{index:098}").into()), ..Default::default() };
    let topics = Some((0..bytes / 100).map(topic).collect());
    let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    let body = ottla_wire::encode_request(&request, 9, correlation_id, None).unwrap().into_bytes().unwrap();
    [&i32::try_from(body.len()).unwrap().to_be_bytes()[..], &body].concat()
}

/// Encrypts `frame` into TLS records with at most `record` bytes of plaintext each.
fn encrypted(stream: &mut TlsStream<TcpStream>, frame: &[u8], record: usize) -> Vec<u8> {
    let session = stream.get_mut().1;
    let mut wire = Vec::new();
    let (first, rest) = frame.split_at(10);
    for piece in [first].into_iter().chain(rest.chunks(record)) {
        session.writer().write_all(piece).unwrap();
        while session.wants_write() {
            session.write_tls(&mut wire).unwrap();
        }
    }
    wire
}

/// Pauses after the first few bytes, and before the last `held_back` ones.
async fn trickle(socket: &mut TcpStream, wire: &[u8], held_back: usize) {
    let (most, end) = wire.split_at(wire.len().saturating_sub(held_back));
    let (first, middle) = most.split_at(most.len().min(40));
    for piece in [first, middle, end] {
        tokio::time::sleep(PAUSE).await;
        socket.write_all(piece).await.unwrap();
    }
}

async fn correlation_id(stream: &mut (impl AsyncRead + Unpin)) -> i32 {
    let mut response = vec![0; usize::try_from(stream.read_i32().await.unwrap()).unwrap()];
    stream.read_exact(&mut response).await.unwrap();
    i32::from_be_bytes(*response.first_chunk().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fragmented_request_gets_a_response() {
    let keys = TlsStores::new();
    // A small receive buffer can fill up before it holds as many bytes as the node is waiting for.
    for buffer in ["102400", "4096"] {
        let node = keys.node(&[("socket.receive.buffer.bytes", buffer)]).await;
        let mut tls = keys.connect(&node, None).await.unwrap();
        let mut plain = TcpStream::connect(node.node.address("PLAINTEXT").unwrap()).await.unwrap();
        tls.get_ref().0.set_nodelay(true).and(plain.set_nodelay(true)).unwrap();

        for (record, held_back) in [(1_024, 1), (1_024, 3_000), (16_000, 1), (16_000, 3_000)] {
            // A small request follows each large one.
            for (id, bytes) in (0..).zip([12_000, 0, 40_000, 0, 120_000, 0]) {
                let frame = frame(bytes, id);
                let wire = encrypted(&mut tls, &frame, record);
                let responses = async {
                    trickle(tls.get_mut().0, &wire, held_back).await;
                    trickle(&mut plain, &frame, held_back).await;
                    [correlation_id(&mut tls).await, correlation_id(&mut plain).await]
                };

                let responses = tokio::time::timeout(TEST_TIMEOUT, responses).await.ok();
                assert_eq!(responses, Some([id; 2]), "{bytes} bytes, {record}, {held_back}, {buffer}");
            }
        }
        node.stop().await;
    }
}
