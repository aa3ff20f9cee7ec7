//! Loopback proxies that delay all bytes. Unlike `tc netem`, they need no kernel module.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// `CHUNK_BYTES * CHUNKS_IN_FLIGHT` limits the bytes in flight per connection and direction.
const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_IN_FLIGHT: usize = 64;

/// Closes all connections on drop.
pub(crate) struct DelayedNetwork {
    runtime: Runtime,
    delay: Duration,
}

impl DelayedNetwork {
    pub fn new(delay: Duration) -> io::Result<Self> {
        Ok(Self { runtime: Builder::new_multi_thread().worker_threads(1).enable_all().build()?, delay })
    }

    /// Starts a delaying proxy for `server` and returns its address. Without a delay, returns `server`.
    pub fn route_to(&self, server: SocketAddr) -> io::Result<SocketAddr> {
        if self.delay.is_zero() {
            return Ok(server);
        }

        let listener = self.runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
        let address = listener.local_addr()?;
        let delay = self.delay;
        self.runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(connect(client, server, delay));
            }
        });
        Ok(address)
    }
}

async fn connect(mut client: TcpStream, server: SocketAddr, delay: Duration) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    tokio::try_join!(forward(from_client, to_server, delay), forward(from_server, to_client, delay)).map(drop)
}

async fn forward(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, delay: Duration) -> io::Result<()> {
    let (sender, mut chunks) = mpsc::channel::<(Instant, Bytes)>(CHUNKS_IN_FLIGHT);

    let read = async move {
        let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
        while from.read_buf(&mut buffer).await? > 0 {
            let _ = sender.send((Instant::now() + delay, Bytes::copy_from_slice(&buffer))).await;
            buffer.clear();
        }
        Ok(())
    };
    let write = async move {
        while let Some((due, chunk)) = chunks.recv().await {
            sleep_until(due).await;
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };

    tokio::try_join!(read, write).map(drop)
}
