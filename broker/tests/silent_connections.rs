//! A broker's connections to the controller go silent, as when a firewall loses its state.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::common::pair::NodePair;

/// Longer than the session, and than the time for which an idle connection is reused.
const OBSERVATION_TIME: Duration = Duration::from_secs(7);
const SESSION: (&str, &str) = ("broker.session.timeout.ms", "5000");
/// Half the timeout of a forwarded request.
const FORWARDING_LIMIT: Duration = Duration::from_secs(15);

/// Relays connections to `target`. Each change of `silence` stops the existing ones without closing them.
async fn relay(listener: TcpListener, target: SocketAddr, silence: watch::Receiver<()>) {
    while let Ok((mut client, _)) = listener.accept().await {
        let mut silence = silence.clone();
        silence.mark_unchanged();
        tokio::spawn(async move {
            let Ok(mut server) = TcpStream::connect(target).await else { return };
            tokio::select! {
                _ = copy_bidirectional(&mut client, &mut server) => return,
                _ = silence.changed() => {}
            }
            // Keeps both sockets open until the test drops the sender.
            let _ = silence.changed().await;
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_broker_stays_unfenced_and_forwards_requests() {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let quorum = proxy.local_addr().unwrap().to_string();
    let target = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let (silence, silenced) = watch::channel(());
    tokio::spawn(relay(proxy, target, silenced));

    let listeners = format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{target}");
    let advertised = format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{quorum}");
    let bootstrap = ("controller.quorum.bootstrap.servers", quorum.as_str());
    let controller = [SESSION, bootstrap, ("listeners", &listeners), ("advertised.listeners", &advertised)];
    let pair = NodePair::start_with(&controller, &[SESSION, bootstrap]).await;
    let mut client = pair.client().await;
    client.create_topic("before", 1, &[]).await;

    silence.send_replace(());
    let since = Instant::now();
    while since.elapsed() < OBSERVATION_TIME {
        let image = pair.controller.broker().controller.image();
        assert!(image.active_broker(2).is_some(), "fenced after {:?}", since.elapsed());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    tokio::time::timeout(FORWARDING_LIMIT, client.create_topic("after", 1, &[])).await.unwrap();
    drop(silence);
    pair.stop().await;
}
