//! A store's loopback address, where every HTTP/1.1 request is delayed and the traffic is counted.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::Mutex;

use crate::load::Priority;

pub(super) const BUFFER_BYTES: usize = 256 << 10;

/// The endpoint stops listening when dropped.
pub(crate) struct Endpoint {
    pub address: SocketAddr,
    state: Arc<Mutex<EndpointState>>,
}

/// The byte counts of a proxy include HTTP headers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub requests: u64,
    pub puts: u64,
    pub uploaded: u64,
    pub downloaded: u64,
}

#[derive(Default)]
pub(super) struct EndpointState {
    pub delay: Duration,
    upload_rate: Option<u64>,
    pub traffic: Traffic,
    is_stopped: bool,
}

impl Endpoint {
    /// Forwards all connections to `server`.
    pub(super) fn proxy(server: SocketAddr, priority: Priority) -> anyhow::Result<Self> {
        Self::listen(priority, move |client, state| drop(relay(&client, server, state)))
    }

    /// Runs `serve` on a thread per connection. Starts without a delay, so that the setup is fast.
    pub(super) fn listen(
        priority: Priority,
        serve: impl Fn(TcpStream, &Mutex<EndpointState>) + Clone + Send + 'static,
    ) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let endpoint = Self { address: listener.local_addr()?, state: Arc::default() };

        let state = Arc::clone(&endpoint.state);
        let (sender, started) = mpsc::channel();
        std::thread::spawn(move || {
            let _ = sender.send(priority.apply());
            for client in listener.incoming().map_while(Result::ok).take_while(|_| !state.lock().is_stopped) {
                let state = Arc::clone(&state);
                let serve = serve.clone();
                std::thread::spawn(move || serve(client, &state));
            }
        });

        started.recv()?.map(|()| endpoint)
    }

    pub fn set_delay(&self, milliseconds: u16) {
        self.state.lock().delay = Duration::from_millis(milliseconds.into());
    }

    /// Limits the upload bandwidth of each connection to a proxy.
    pub fn set_upload_rate(&self, bytes_per_second: u64) {
        self.state.lock().upload_rate = Some(bytes_per_second.max(1));
    }

    /// The traffic since the previous call.
    pub fn take_traffic(&self) -> Traffic {
        std::mem::take(&mut self.state.lock().traffic)
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.state.lock().is_stopped = true;
        // This wakes the listening thread.
        let _ = TcpStream::connect(self.address);
    }
}

/// Store clients do not pipeline, so the first bytes after a response start a request.
fn relay(client: &TcpStream, server: SocketAddr, state: &Mutex<EndpointState>) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    let response_seen = AtomicBool::new(true);
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            forward(&server, client, |bytes| {
                state.lock().traffic.downloaded += bytes.len() as u64;
                response_seen.store(true, Ordering::SeqCst);
            });
        });
        forward(client, &server, |bytes| {
            if response_seen.swap(false, Ordering::SeqCst) {
                let delay = state.lock().delay;
                std::thread::sleep(delay);
                let traffic = &mut state.lock().traffic;
                traffic.requests += 1;
                traffic.puts += u64::from(bytes.starts_with(b"PUT "));
            }
            state.lock().traffic.uploaded += bytes.len() as u64;

            let upload_rate = state.lock().upload_rate;
            if let Some(rate) = upload_rate {
                std::thread::sleep(Duration::from_micros(bytes.len() as u64 * 1_000_000 / rate));
            }
        });
    });
    Ok(())
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, before_write: impl Fn(&[u8])) {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        let bytes = buffer.get(..length).unwrap_or_default();
        before_write(bytes);
        if to.write_all(bytes).is_err() {
            break;
        }
    }

    let _ = to.shutdown(Shutdown::Both);
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn each_request_on_a_connection_is_delayed_and_counted_once() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let proxy = Endpoint::proxy(listener.local_addr().unwrap(), Priority::Normal).unwrap();
        std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            while socket.read_exact(&mut vec![0; 1_000_000]).is_ok() {
                socket.write_all(&vec![0; 600_000]).unwrap();
            }
        });

        proxy.set_delay(20);
        let mut client = TcpStream::connect(proxy.address).unwrap();
        for (method, puts) in [(b"PUT ", 1), (b"POST", 0), (b"PUT ", 1)] {
            let start = Instant::now();
            client.write_all(&method.repeat(250_000)).unwrap();
            client.read_exact(&mut vec![0; 600_000]).unwrap();

            assert!(start.elapsed() >= Duration::from_millis(20));
            assert_eq!(
                proxy.take_traffic(),
                Traffic { requests: 1, puts, uploaded: 1_000_000, downloaded: 600_000 }
            );
        }
    }
}
