//! Keeps an encrypted connection asleep until more of its request is there (`SO_RCVLOWAT`).
//!
//! Over TLS librdkafka sends each record of a batch in a packet of its own. Waking for each would cost more
//! than all else that a request needs.
//!
//! Linux may not acknowledge small packets before they are read, and a client may wait for that. So the sleep
//! is short, and a connection that oversleeps is woken by every packet for a while. Waiting for more than
//! 8 KiB would save CPU, but raise the latency several times.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use nix::sys::socket::setsockopt;
use nix::{libc, setsockopt_impl, sockopt_impl};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};

/// Fewer bytes come in a packet or two, which cost no more than moving the mark.
const LEAST: usize = 2 * 1024;
/// A client sends ten packets before it needs an acknowledgement. Those of librdkafka have under 1 KiB.
const MOST: usize = 8 * 1024;
const LONGEST_SLEEP: Duration = Duration::from_millis(1);
/// So often the mark stays down after a sleep that the timer has ended.
const WARY: u32 = 256;
/// The bytes before each record of TLS. The last two are its length.
const HEADER: usize = 5;

sockopt_impl!(ReceiveLowWater, SetOnly, libc::SOL_SOCKET, libc::SO_RCVLOWAT, usize);

/// The mark of one socket, and how far its current record of TLS has been read.
#[derive(Debug, Default)]
pub(super) struct LowWater {
    /// Runs while the mark is raised.
    timer: Option<Pin<Box<Sleep>>>,
    /// How often the mark still stays down.
    wary: u32,
    /// Bytes of the record, with those of its header.
    read: usize,
    /// What the header says, as far as it has been read.
    length: usize,
}

impl LowWater {
    /// Raises the mark for so many bytes of plain text, where that pays. Returns whether it has done so.
    pub(super) fn raise(&mut self, socket: &TcpStream, missing: usize) -> bool {
        // rustls keeps the beginning of a record, which may be most of what is missing.
        let mark = missing.saturating_sub(self.read).min(MOST);
        // Only Linux reports the bytes that wait when the mark is lowered.
        if self.timer.is_some() || mark < LEAST || !cfg!(target_os = "linux") {
            return false;
        }
        self.wary = self.wary.saturating_sub(1);
        if self.wary == 0 && setsockopt(socket, ReceiveLowWater, &mark).is_ok() {
            self.timer = Some(Box::pin(sleep(LONGEST_SLEEP)));
        }
        self.timer.is_some()
    }

    /// Ready once any byte wakes the connection again.
    pub(super) fn poll_lowered(
        &mut self,
        socket: &TcpStream,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(timer) = &mut self.timer else { return Poll::Ready(Ok(())) };
        if socket.poll_read_ready(context)?.is_pending() {
            ready!(timer.as_mut().poll(context));
            self.wary = WARY;
        }
        self.timer = None;
        Poll::Ready(Ok(setsockopt(socket, ReceiveLowWater, &1)?))
    }

    /// Follows the bytes that go to rustls.
    pub(super) fn pass(&mut self, mut bytes: &[u8]) {
        while let Some(first) = bytes.first() {
            let taken = if self.read < HEADER {
                self.length = (self.length << 8 | usize::from(*first)) & 0xffff;
                1
            } else {
                (HEADER + self.length - self.read).min(bytes.len())
            };
            self.read += taken;
            if self.read == HEADER + self.length {
                self.read = 0;
            }
            bytes = bytes.get(taken..).unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_beginning_of_a_record_is_counted_however_its_bytes_are_cut(
            lengths in proptest::collection::vec(prop_oneof![0..4_u16, 250..260_u16, 0..17_000_u16], 1..6),
            piece in prop_oneof![1..8_usize, 1..40_000_usize],
        ) {
            let record = |length: &u16| [&[23, 3, 3][..], &length.to_be_bytes(), &vec![7; (*length).into()]].concat();
            let records: Vec<_> = lengths.iter().map(record).collect();
            let expected: Vec<_> = records.iter().flat_map(|it| (1..it.len()).chain([0])).collect();
            let (mut low_water, mut passed) = (LowWater::default(), 0);
            for piece in records.concat().chunks(piece) {
                low_water.pass(piece);
                passed += piece.len();
                prop_assert_eq!(low_water.read, expected[passed - 1]);
            }
        }
    }
}
