//! The network and the wall clock that connections use. With the feature `testing`, a simulation can replace
//! both for its thread.

use std::fmt;
use std::io;

use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A bidirectional byte stream over any transport.
pub trait Stream: AsyncRead + AsyncWrite + fmt::Debug + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + fmt::Debug + Send + Sync + Unpin> Stream for T {}

/// Opens a TCP connection to a `host:port`.
///
/// # Errors
/// The name does not resolve, or the connection is refused.
pub async fn connect(address: &str) -> io::Result<Box<dyn Stream>> {
    #[cfg(feature = "testing")]
    if let Some(simulation) = simulated::current() {
        return simulation.connect(address).await;
    }
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    Ok(Box::new(socket))
}

/// The clock that TLS uses to check certificate validity periods.
#[derive(Debug)]
pub struct WallClock;

impl TimeProvider for WallClock {
    fn current_time(&self) -> Option<UnixTime> {
        #[cfg(feature = "testing")]
        if let Some(simulation) = simulated::current() {
            return Some(UnixTime::since_unix_epoch(simulation.now()));
        }
        Some(UnixTime::now())
    }
}

/// Replaces the network and the wall clock on one thread.
#[cfg(feature = "testing")]
pub mod simulated {
    use std::cell::RefCell;
    use std::io;
    use std::pin::Pin;
    use std::sync::Arc;
    use std::time::Duration;

    use super::Stream;
    #[cfg(feature = "admin")]
    use {
        crate::identity::Identity,
        rustls::pki_types::{CertificateDer, ServerName},
    };

    /// A connection attempt. It never completes if the host does not respond.
    pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send>>;

    /// A connection attempt to an admin port. If it returns the server's certificate, the connection is
    /// treated as authenticated and stays plaintext. Otherwise the client performs the TLS handshake.
    #[cfg(feature = "admin")]
    pub type ConnectingAdmin =
        Pin<Box<dyn Future<Output = io::Result<(Box<dyn Stream>, Option<CertificateDer<'static>>)>> + Send>>;

    /// A simulated network and wall clock.
    pub trait Environment: Send + Sync {
        /// Connects to a `host:port`.
        fn connect(&self, address: &str) -> Connecting;
        /// Connects to an admin port. A simulation may skip a handshake that it knows to succeed.
        #[cfg(feature = "admin")]
        fn connect_admin(
            &self,
            address: &str,
            name: ServerName<'static>,
            identity: Identity,
        ) -> ConnectingAdmin;
        /// The time since the Unix epoch.
        fn now(&self) -> Duration;
    }

    thread_local! {
        static CURRENT: RefCell<Option<Arc<dyn Environment>>> = const { RefCell::new(None) };
    }

    /// Sets this thread's environment. `None` restores the real one.
    pub fn set(environment: Option<Arc<dyn Environment>>) {
        CURRENT.set(environment);
    }

    /// This thread's environment, if it is simulated.
    pub fn current() -> Option<Arc<dyn Environment>> {
        CURRENT.with_borrow(Clone::clone)
    }
}
