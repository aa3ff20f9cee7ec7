//! A producer's connection to one broker, with the requests that are under way on it.

use std::collections::VecDeque;

use ottla_client::{Connection, Sent};
use ottla_wire::messages::{ProduceRequest, ProduceResponse};

use super::queues::Batch;
use crate::client::Result;

pub struct Lane<T> {
    connection: Connection,
    under_way: VecDeque<(Sent<ProduceRequest>, Vec<Batch<T>>)>,
}

impl<T> Lane<T> {
    pub fn new(connection: Connection) -> Self {
        Self { connection, under_way: VecDeque::new() }
    }

    pub fn is_idle(&self) -> bool {
        self.under_way.is_empty()
    }

    /// Whether another request may follow. A new login waits for all answers.
    pub fn has_room(&self, most: usize) -> bool {
        self.is_idle() || (self.under_way.len() < most && !self.connection.is_login_due())
    }

    /// Sends a request. The lane takes its batches unless it fails, or no answer will come.
    pub async fn submit(&mut self, request: &ProduceRequest, batches: &mut Vec<Batch<T>>) -> Result<()> {
        if self.is_idle() {
            self.connection.renew().await?;
        }
        let sent = self.connection.submit(request).await?;
        if request.acks != 0 {
            self.under_way.push_back((sent, std::mem::take(batches)));
        }
        Ok(())
    }

    /// The oldest request's answer, with its batches. After a failure the lane keeps them. A call that is
    /// dropped loses nothing.
    pub async fn answer(&mut self) -> Result<(ProduceResponse, Vec<Batch<T>>)> {
        let Some((sent, _)) = self.under_way.front() else { return std::future::pending().await };
        let answer = self.connection.receive(sent).await?;
        Ok((answer, self.under_way.pop_front().map(|(_, batches)| batches).unwrap_or_default()))
    }

    /// Ends the connection. Returns the batches without an answer, in their order.
    pub fn close(self) -> impl Iterator<Item = Batch<T>> {
        self.under_way.into_iter().flat_map(|(_, batches)| batches)
    }
}
