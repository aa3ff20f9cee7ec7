//! A producer's connection to one broker, with its in-flight requests.

use std::collections::VecDeque;

use ottla_client::{Connection, InFlightRequest};
use ottla_wire::messages::{ProduceRequest, ProduceResponse};

use super::queues::Batch;
use crate::client::Result;

pub struct BrokerConnection<T> {
    connection: Connection,
    in_flight: VecDeque<(InFlightRequest<ProduceRequest>, Vec<Batch<T>>)>,
}

impl<T> BrokerConnection<T> {
    pub fn new(connection: Connection) -> Self {
        Self { connection, in_flight: VecDeque::new() }
    }

    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Whether another request can be sent. Re-authentication must wait until no request is in flight.
    pub fn can_send(&self, max_in_flight: usize) -> bool {
        self.is_idle() || (self.in_flight.len() < max_in_flight && !self.connection.is_reauthentication_due())
    }

    /// Sends a request and moves `batches` to the in-flight queue. The caller keeps them on failure and with
    /// `acks=0`.
    pub async fn submit(&mut self, request: &ProduceRequest, batches: &mut Vec<Batch<T>>) -> Result<()> {
        if self.is_idle() {
            self.connection.reauthenticate_if_due().await?;
        }

        let sent = self.connection.submit(request).await?;
        if request.acks != 0 {
            self.in_flight.push_back((sent, std::mem::take(batches)));
        }
        Ok(())
    }

    /// Receives the response to the oldest request, with its batches. On failure, the batches stay queued.
    /// Cancel safe.
    pub async fn receive(&mut self) -> Result<(ProduceResponse, Vec<Batch<T>>)> {
        let Some((sent, _)) = self.in_flight.front() else { return std::future::pending().await };
        let response = self.connection.receive(sent).await?;
        Ok((response, self.in_flight.pop_front().map(|(_, batches)| batches).unwrap_or_default()))
    }

    /// Closes the connection. Returns the unacknowledged batches in send order.
    pub fn close(self) -> impl Iterator<Item = Batch<T>> {
        self.in_flight.into_iter().flat_map(|(_, batches)| batches)
    }
}
