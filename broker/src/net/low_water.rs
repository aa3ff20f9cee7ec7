//! Delays the wakeup of a TLS connection until more of its request has arrived (`SO_RCVLOWAT`).
//!
//! Over TLS, librdkafka sends each record of a batch in a separate packet. A wakeup per packet would cost
//! more than the rest of the request's processing.
//!
//! Linux may not acknowledge small packets before they are read, and a client may wait for that ACK. So the
//! sleep has a short timeout, after which the connection wakes on every packet for a while. Waiting for more
//! than 8 KiB would save CPU, but multiply the latency.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use nix::sys::socket::setsockopt;
use nix::{libc, setsockopt_impl, sockopt_impl};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};

/// Fewer bytes arrive in a packet or two, which cost no more than changing the low-water mark.
const MIN_MARK: usize = 2 * 1024;
/// A client sends ten packets before it needs an ACK, and librdkafka's packets are under 1 KiB.
const MAX_MARK: usize = 8 * 1024;
const MAX_SLEEP: Duration = Duration::from_millis(1);
/// The number of attempts to raise the mark that are skipped after a sleep has timed out.
const BACKOFF_ATTEMPTS: u32 = 256;
/// The size of a TLS record header. Its last two bytes are the record's length.
const HEADER: usize = 5;

sockopt_impl!(ReceiveLowWater, SetOnly, libc::SOL_SOCKET, libc::SO_RCVLOWAT, usize);

/// The low-water mark of a socket, and the read position in its current TLS record.
#[derive(Debug, Default)]
pub(super) struct LowWater {
    /// Runs while the mark is raised.
    timer: Option<Pin<Box<Sleep>>>,
    /// The remaining attempts before the mark may be raised again.
    backoff: u32,
    /// The bytes read of the current record, including its header.
    read: usize,
    /// The record's length. Only valid once the whole header has been read.
    length: usize,
}

impl LowWater {
    /// Raises the mark to wait for `missing` bytes of plaintext, if worthwhile. Returns whether it was
    /// raised.
    pub(super) fn raise(&mut self, socket: &TcpStream, missing: usize) -> bool {
        // rustls buffers a partial record, which may contain most of the missing bytes.
        let mark = missing.saturating_sub(self.read).min(MAX_MARK);
        // Only Linux signals readiness for already buffered bytes when the mark is lowered.
        if self.timer.is_some() || mark < MIN_MARK || !cfg!(target_os = "linux") {
            return false;
        }

        self.backoff = self.backoff.saturating_sub(1);
        if self.backoff == 0 && setsockopt(socket, ReceiveLowWater, &mark).is_ok() {
            self.timer = Some(Box::pin(sleep(MAX_SLEEP)));
        }
        self.timer.is_some()
    }

    /// Resets the mark to one byte once the socket is readable or the sleep times out.
    pub(super) fn poll_lowered(
        &mut self,
        socket: &TcpStream,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(timer) = &mut self.timer else { return Poll::Ready(Ok(())) };
        if socket.poll_read_ready(context)?.is_pending() {
            ready!(timer.as_mut().poll(context));
            self.backoff = BACKOFF_ATTEMPTS;
        }

        self.timer = None;
        Poll::Ready(Ok(setsockopt(socket, ReceiveLowWater, &1)?))
    }

    /// Tracks record boundaries in the bytes that are passed to rustls.
    pub(super) fn track(&mut self, mut bytes: &[u8]) {
        while let Some(first) = bytes.first() {
            let consumed = if self.read < HEADER {
                self.length = (self.length << 8 | usize::from(*first)) & 0xffff;
                1
            } else {
                (HEADER + self.length - self.read).min(bytes.len())
            };

            self.read += consumed;
            if self.read == HEADER + self.length {
                self.read = 0;
            }
            bytes = bytes.get(consumed..).unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn tracks_the_position_in_a_record_for_any_chunk_size(
            lengths in proptest::collection::vec(prop_oneof![0..4_u16, 250..260_u16, 0..17_000_u16], 1..6),
            piece in prop_oneof![1..8_usize, 1..40_000_usize],
        ) {
            let record = |length: &u16| [&[23, 3, 3][..], &length.to_be_bytes(), &vec![7; (*length).into()]].concat();
            let records: Vec<_> = lengths.iter().map(record).collect();
            let expected: Vec<_> = records.iter().flat_map(|bytes| (1..bytes.len()).chain([0])).collect();
            let (mut low_water, mut passed) = (LowWater::default(), 0);
            for piece in records.concat().chunks(piece) {
                low_water.track(piece);
                passed += piece.len();
                prop_assert_eq!(low_water.read, expected[passed - 1]);
            }
        }
    }
}
