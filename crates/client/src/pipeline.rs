//! Request framing and pipelining. Several requests may be in flight, and their responses arrive in order.

use std::io;
use std::marker::PhantomData;
use std::ops::AddAssign;

use bytes::{Buf, Bytes, BytesMut};
use ottla_wire::messages::ResponseHeader;
use ottla_wire::{Decoder, Message as _, Request};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, timeout_at};

use super::{CallError, Connection};

const LENGTH_PREFIX_BYTES: usize = 4;
/// The buffer size for a response whose length is not known yet.
pub(super) const INITIAL_BUFFER_BYTES: usize = 4 * 1024;
/// The response buffer grows by at most this many bytes at a time, or doubles if that is more.
const BUFFER_GROWTH_BYTES: usize = 64 * 1024;

/// A request that was sent and awaits its response.
#[derive(Debug)]
pub struct InFlightRequest<R> {
    correlation_id: i32,
    version: i16,
    deadline: Instant,
    request: PhantomData<fn(R)>,
}

/// The complete frames that a connection has sent and received. Sizes exclude the overhead of TLS.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionTraffic {
    /// Requests sent.
    pub requests: u64,
    /// Responses received.
    pub responses: u64,
    /// Size of the requests.
    pub sent_bytes: u64,
    /// Size of the responses.
    pub received_bytes: u64,
}

impl AddAssign for ConnectionTraffic {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.responses += other.responses;
        self.sent_bytes += other.sent_bytes;
        self.received_bytes += other.received_bytes;
    }
}

impl Connection {
    /// Returns the traffic since the last call.
    pub fn take_traffic(&mut self) -> ConnectionTraffic {
        std::mem::take(&mut self.traffic)
    }

    /// Sends a request without waiting for the response, which [`Connection::receive`] reads. The caller is
    /// responsible for [reauthentication](Connection::reauthenticate_if_due).
    ///
    /// # Errors
    /// See [`Connection::send`].
    pub async fn submit<R: Request>(&mut self, request: &R) -> Result<InFlightRequest<R>, CallError> {
        let version = self.common_version::<R>()?;
        let body = self.encode(request, version)?;
        self.write(body, version).await
    }

    /// Reads the response to `sent`, which must be the oldest in-flight request. This method is cancel-safe.
    ///
    /// # Errors
    /// See [`Connection::send`].
    pub async fn receive<R: Request>(&mut self, sent: &InFlightRequest<R>) -> Result<R::Response, CallError> {
        let frame = timeout_at(sent.deadline, self.read_frame()).await;
        let mut decoder = Decoder::new(crate::into_call_result(&self.address, frame.ok())?);

        let header = ResponseHeader::decode(&mut decoder, R::KEY.response_header_version(sent.version))?;
        if header.correlation_id != sent.correlation_id {
            return Err(CallError::Protocol("the response's correlation ID does not match the request"));
        }

        Ok(R::Response::decode(&mut decoder, sent.version)?)
    }

    /// Writes `body`, which must be the most recently encoded request.
    pub(super) async fn write<R>(
        &mut self,
        body: Bytes,
        version: i16,
    ) -> Result<InFlightRequest<R>, CallError> {
        let deadline = Instant::now() + self.options.timeout;
        let written = timeout_at(deadline, self.write_frame(&body)).await;
        crate::into_call_result(&self.address, written.ok())?;

        self.traffic.requests += 1;
        self.traffic.sent_bytes += (LENGTH_PREFIX_BYTES + body.len()) as u64;
        Ok(InFlightRequest { correlation_id: self.correlation_id, version, deadline, request: PhantomData })
    }

    async fn write_frame(&mut self, body: &Bytes) -> io::Result<()> {
        let length = u32::try_from(body.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
        let length = length.to_be_bytes();
        self.stream.write_all_buf(&mut Buf::chain(&length[..], &body[..])).await?;
        self.stream.flush().await
    }

    async fn read_frame(&mut self) -> io::Result<Bytes> {
        if self.unread.is_empty() {
            self.unread.reserve(INITIAL_BUFFER_BYTES);
        }

        self.read_until(LENGTH_PREFIX_BYTES).await?;
        let length = usize::try_from((&self.unread[..]).get_u32()).unwrap_or(usize::MAX);
        if length > self.options.max_response_bytes {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "the response has an invalid size of {length} bytes: check that the port is a Kafka \
                     listener and that the security protocol matches"
                ),
            ));
        }

        self.read_until(length.saturating_add(LENGTH_PREFIX_BYTES)).await?;
        self.unread.advance(LENGTH_PREFIX_BYTES);
        let frame = self.unread.split_to(length).freeze();
        if self.unread.is_empty() {
            // An idle connection must not keep the buffer of its last response.
            self.unread = BytesMut::new();
        }

        self.traffic.responses += 1;
        self.traffic.received_bytes += (LENGTH_PREFIX_BYTES + frame.len()) as u64;
        Ok(frame)
    }

    /// Reads until at least `length` bytes are buffered.
    async fn read_until(&mut self, length: usize) -> io::Result<()> {
        while self.unread.len() < length {
            self.unread.reserve((length - self.unread.len()).min(self.unread.len().max(BUFFER_GROWTH_BYTES)));
            if self.stream.read_buf(&mut self.unread).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}
