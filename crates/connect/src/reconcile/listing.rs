//! Reads all connectors from one healthy worker, with a number of requests that does not grow with theirs.

use super::Shared;
use crate::rest::{
    RestClient, RestError, RestRequest, SMALL_RESPONSE_BYTES,
    responses::{self, Listing, RunningConnector},
};
use bytes::Bytes;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};
use tokio::{sync::Semaphore, time::Instant};

/// The limit of a response that needs a permit from [`LargeResponses`].
pub const LARGE_RESPONSE_BYTES: usize = 4 << 20;
/// How long one reconciliation reads connectors one by one.
const FALLBACK_TIME: Duration = Duration::from_secs(20);

/// Bounds the memory for large responses, however many Connect clusters send them. A namespace has at most
/// one of the two permits, and only for one request.
pub struct LargeResponses {
    permits: Semaphore,
    turns: RefCell<BTreeMap<String, Rc<Semaphore>>>,
}

impl Default for LargeResponses {
    fn default() -> Self {
        Self { permits: Semaphore::new(2), turns: RefCell::default() }
    }
}

impl LargeResponses {
    pub async fn run<T>(&self, namespace: &str, request: impl Future<Output = T>) -> T {
        let turn = {
            let mut turns = self.turns.borrow_mut();
            turns.retain(|_, turn| Rc::strong_count(turn) > 1);
            Rc::clone(turns.entry(namespace.to_owned()).or_insert_with(|| Rc::new(Semaphore::new(1))))
        };

        let _turn = turn.acquire().await;
        let _permit = self.permits.acquire().await;
        request.await
    }
}

/// The worker to read from.
pub struct ListingSource<'a> {
    pub shared: &'a Shared,
    pub namespace: &'a str,
    pub client: &'a RestClient,
}

#[derive(Default)]
pub struct ListingReader {
    /// Whether the last response needed a permit.
    is_large: bool,
    /// The connector that was last read on its own.
    cursor: String,
}

impl ListingReader {
    /// `managed` are the connector names of the resources.
    pub async fn read(
        &mut self,
        source: &ListingSource<'_>,
        managed: &BTreeSet<String>,
    ) -> Result<Listing, RestError> {
        let names = responses::names(&source.get(&RestRequest::names()).await?)?;
        let mut listing = Listing { names, ..Listing::default() };
        if listing.names.is_empty() {
            return Ok(listing);
        }

        match self.read_all(source).await {
            // The stack traces of many failed tasks can exceed any limit, and these tasks need restarts.
            Err(RestError::TooLarge) => self.read_each(source, managed, &mut listing).await?,
            result => listing.details = result?,
        }

        // A connector may have been created between the two requests.
        listing.names.extend(listing.details.keys().cloned());
        Ok(listing)
    }

    async fn read_all(
        &mut self,
        source: &ListingSource<'_>,
    ) -> Result<BTreeMap<String, RunningConnector>, RestError> {
        if !self.is_large {
            match source.get(&RestRequest::details(SMALL_RESPONSE_BYTES)).await {
                Err(RestError::TooLarge) => self.is_large = true,
                result => return responses::details(&result?),
            }
        }

        let body = source.get_large(&RestRequest::details(LARGE_RESPONSE_BYTES)).await?;
        self.is_large = body.len() > SMALL_RESPONSE_BYTES;
        responses::details(&body)
    }

    /// Continues after the connector at which the last reconciliation ran out of time.
    async fn read_each(
        &mut self,
        source: &ListingSource<'_>,
        managed: &BTreeSet<String>,
        listing: &mut Listing,
    ) -> Result<(), RestError> {
        let deadline = Instant::now() + FALLBACK_TIME;
        let mut names = Vec::from_iter(managed.intersection(&listing.names));
        names.sort_by_key(|name| **name <= self.cursor);

        for name in names {
            if Instant::now() >= deadline {
                listing.unread.insert(name.clone());
                continue;
            }

            self.cursor.clone_from(name);
            match source.read_one(name).await {
                Ok(connector) => drop(listing.details.insert(name.clone(), connector)),
                // That concerns only this connector.
                Err(RestError::TooLarge | RestError::Status(404 | 409, _)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl ListingSource<'_> {
    async fn read_one(&self, name: &str) -> Result<RunningConnector, RestError> {
        let config =
            responses::config(&self.get_large(&RestRequest::info(name, LARGE_RESPONSE_BYTES)).await?)?;
        let status =
            responses::status(&self.get_large(&RestRequest::status(name, LARGE_RESPONSE_BYTES)).await?)?;
        Ok(RunningConnector { config, status })
    }

    /// The caller must decode the body before it awaits anything else.
    pub async fn get_large(&self, request: &RestRequest) -> Result<Bytes, RestError> {
        self.shared.large_responses.run(self.namespace, self.get(request)).await
    }

    async fn get(&self, request: &RestRequest) -> Result<Bytes, RestError> {
        self.shared.host.send(self.client, request).await?.into_success()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::{join, join_all};

    #[tokio::test(start_paused = true)]
    async fn the_slow_responses_of_one_namespace_delay_no_other() {
        let responses = LargeResponses::default();
        let start = Instant::now();
        let slow = (0..10).map(|_| responses.run("slow", async { tokio::time::sleep(FALLBACK_TIME).await }));

        let (_, delay) = join(join_all(slow), responses.run("other", async { start.elapsed() })).await;
        assert_eq!(delay, Duration::ZERO);
    }
}
