//! Prevents two clusters from writing under one bucket prefix, even if one is a copy of the other's disks.
//!
//! The prefix contains a sequence of *claims*: numbered ownership marker objects. A broker commits a random
//! nonce to `__ottla_store_claims`, and then creates the next claim with that nonce by a conditional write. A
//! cluster owns the prefix while its topic contains the newest claim's nonce. Any broker may write a claim.
//!
//! The claims' modification times serve as a second clock. A segment must have expired by both clocks.

use std::sync::Arc;

use bytes::Bytes;
use ottla_client::admin::{StoreState, TieringReport};
use ottla_common::clock::Millis;
use ottla_log::TimestampMs;
use ottla_store::{Store, StoreError, StoreErrorKind};
use ottla_tiering::TieringError;
use ottla_wire::Uuid;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::sharing::ProbeResult;
use super::{StatePartition, TaskError, TieredStorage};
use crate::partition::RemoteTier as _;

/// The age at which the newest claim is renewed, in ms.
const RENEW_MS: i64 = 60_000;
/// How long a successful check allows uploads and deletions, in ms.
const LEASE_MS: i64 = 180_000;
/// The maximum age of the newest claim, by a correct clock, while deletions are allowed.
const MAX_CLAIM_AGE_MS: i64 = 2 * RENEW_MS + LEASE_MS;
/// How many claims are listed or deleted with one request.
const PAGE_SIZE: usize = 1000;
/// How many claims stay in the store.
const RETAINED_CLAIMS: usize = 10;
/// The maximum size of a claim.
const MAX_CLAIM_BYTES: usize = 4096;

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OwnershipClaim {
    cluster_id: String,
    pub(super) nonce: String,
}

pub(super) struct Ownership {
    store: Arc<dyn Store>,
    directory: String,
    status: Mutex<OwnershipStatus>,
}

#[derive(Default)]
struct OwnershipStatus {
    /// When the last successful check began. `None` at the start, and while the broker is fenced.
    confirmed_at: Option<Millis>,
    /// While the broker is fenced: the sequence number for a takeover, if one helps, and the error message.
    fenced: Option<(Option<u64>, String)>,
    /// The error of the store. It stays until a check gets a response to all of its requests.
    store_error: Option<String>,
    /// The error that kept the last check from completing.
    blocking_error: Option<String>,
    /// The newest claim's sequence number, and when this broker first saw it.
    newest_claim: Option<(u64, Millis)>,
    /// A sequence number and its committed nonce. Retries reuse the nonce, so that an outage does not fill
    /// the topic.
    prepared_nonce: Option<(u64, Uuid)>,
    /// When the newest claim was written, by the store's clock. `None` unless that clock is seen to advance.
    store_time: Option<TimestampMs>,
    is_clock_ahead: bool,
}

impl OwnershipStatus {
    fn record(&mut self, result: &Result<(), TaskError>, began: Millis) {
        let message = result.as_ref().err().map(ToString::to_string);
        self.blocking_error = None;

        let fenced = match result {
            Ok(()) => None,
            Err(TaskError::Fenced { sequence, .. }) => Some(Some(*sequence)),
            Err(TaskError::WrongLocation(_)) => Some(Some(0)),
            Err(TaskError::OtherStore { .. }) => Some(None),
            Err(TaskError::Remote(TieringError::Store(_))) => return self.store_error = message,
            Err(_) => return self.blocking_error = message,
        };

        self.confirmed_at = fenced.is_none().then_some(began);
        (self.fenced, self.store_error) = (fenced.zip(message), None);
    }
}

impl Ownership {
    pub(super) fn new(store: Arc<dyn Store>, prefix: &str) -> Self {
        Self { store, directory: format!("{prefix}ottla-claims/"), status: Mutex::default() }
    }

    /// Whether the prefix was this cluster's at the last check that reached the store.
    pub(super) fn is_confirmed(&self) -> bool {
        self.status.lock().confirmed_at.is_some()
    }

    pub(super) fn allows_writes(&self, now: Millis) -> bool {
        self.status.lock().confirmed_at.is_some_and(|at| now.since(at) < LEASE_MS)
    }

    /// The time by which segments expire: `now`, unless that is far ahead of the store's clock. Call it after
    /// [`Self::allows_writes`].
    pub(super) fn deletion_time(&self, now: TimestampMs) -> TimestampMs {
        let store_time = self.status.lock().store_time;
        store_time.map_or(now, |time| now.min(TimestampMs(time.0.saturating_add(MAX_CLAIM_AGE_MS))))
    }

    fn check_clock(&self, now: TimestampMs) {
        let delay_ms = now.0.saturating_sub(self.deletion_time(now).0);
        let was_ahead = std::mem::replace(&mut self.status.lock().is_clock_ahead, delay_ms > 0);
        if delay_ms > 0 && !was_ahead {
            warn!(
                delay_ms,
                "this broker's clock is ahead of the object store's, so remote segments expire \
                by the store's clock; correct the wrong one"
            );
        }
    }

    /// Records the error that blocks the ownership check.
    pub(super) fn record_blocking_error(&self, error: &TaskError) {
        self.status.lock().blocking_error = Some(error.to_string());
    }

    /// Reports the store's state. The caller fills in the size and lag fields.
    pub(super) fn report(&self, now: Millis) -> TieringReport {
        let allows_writes = self.allows_writes(now);
        let status = self.status.lock();
        let (state, message) = match (&status.fenced, &status.store_error) {
            (Some((_, message)), _) => (StoreState::Fenced, message.clone()),
            (_, Some(message)) => (StoreState::Unreachable, message.clone()),
            _ if allows_writes => (StoreState::Ready, String::new()),
            _ => (StoreState::Checking, status.blocking_error.clone().unwrap_or_default()),
        };

        let takeover = status.fenced.as_ref().and_then(|(claim, _)| *claim);
        TieringReport { state, message, takeover, ..TieringReport::default() }
    }

    pub(super) fn key(&self, sequence: u64) -> String {
        format!("{}{sequence:020}", self.directory)
    }

    /// Lists the claims' sequence numbers in ascending order, and updates `store_time`.
    pub(super) async fn list(&self) -> Result<Vec<u64>, StoreError> {
        let mut claims: Vec<(u64, Option<i64>)> = Vec::new();
        let mut after: Option<String> = None;
        loop {
            let page = self.store.list_page(&self.directory, after.as_deref(), PAGE_SIZE).await?;
            claims.extend(
                page.objects
                    .iter()
                    .filter_map(|object| Some((self.sequence(&object.key)?, object.modified_ms))),
            );
            after = page.next;
            if after.is_none() {
                break;
            }
        }

        // A store that gives all objects the same time would stop retention forever.
        let newest = claims.last().and_then(|(_, time)| *time);
        let advances = claims.iter().any(|(_, time)| *time != newest);
        self.status.lock().store_time = newest.filter(|_| advances).map(TimestampMs);

        Ok(claims.into_iter().map(|(sequence, _)| sequence).collect())
    }

    /// Fails if the store lacks the claims of the last check. A directory that has been unmounted since then
    /// accepts writes, which no other broker can read.
    pub(super) async fn check_is_same_store(&self) -> Result<(), TaskError> {
        let Some((seen, _)) = self.status.lock().newest_claim else { return Ok(()) };
        if self.store.stat(&self.key(seen)).await?.is_some() {
            return Ok(());
        }

        // Other brokers delete old claims.
        if self.list().await?.last().is_some_and(|newest| *newest >= seen) {
            return Ok(());
        }
        let message = format!(
            "{} has vanished from the object store, so the upload is repeated. Check the store's mount",
            self.key(seen)
        );
        Err(StoreError { kind: StoreErrorKind::Unavailable, message }.into())
    }

    /// A malformed claim has an empty nonce.
    pub(super) async fn read(&self, sequence: u64) -> Result<OwnershipClaim, StoreError> {
        let content = self.store.get(&self.key(sequence), MAX_CLAIM_BYTES).await?;
        Ok(serde_json::from_slice(&content).unwrap_or_default())
    }

    fn sequence(&self, key: &str) -> Option<u64> {
        key.strip_prefix(&self.directory)?.parse().ok().filter(|sequence| self.key(*sequence) == key)
    }

    async fn delete_old(&self, claims: &[u64]) -> Result<(), TaskError> {
        let old: Vec<_> = claims
            .iter()
            .rev()
            .skip(RETAINED_CLAIMS)
            .take(PAGE_SIZE)
            .map(|sequence| self.key(*sequence))
            .collect();
        if !old.is_empty() {
            self.store.delete(&old).await?;
        }
        Ok(())
    }

    /// Returns false if the claim exists.
    async fn create(&self, sequence: u64, claim: Bytes) -> Result<bool, StoreError> {
        match self.store.create(&self.key(sequence), claim).await {
            Err(error) if error.kind == StoreErrorKind::AlreadyExists => Ok(false),
            created => created.map(|()| true),
        }
    }
}

impl TieredStorage {
    /// Whether a recent ownership check completed, and no check, upload or deletion is failing in the store.
    pub fn is_reachable(&self) -> bool {
        let allows_writes = self.ownership.allows_writes(self.monotonic());
        let is_writable = self.write_failure().is_none();
        let status = self.ownership.status.lock();
        status.store_error.is_none() && ((allows_writes && is_writable) || status.fenced.is_some())
    }

    /// Whether the prefix is another cluster's, lacks this cluster's segments, or is not the other brokers'.
    pub fn is_fenced(&self) -> bool {
        self.ownership.status.lock().fenced.is_some()
    }

    /// Checks that this cluster owns the prefix, and renews its claim. Call it at least every 30 seconds.
    ///
    /// # Errors
    /// Another cluster owns it, or the store or the internal topic is not available.
    pub async fn check_ownership(&self, cluster_id: &str) -> Result<(), TaskError> {
        let began = self.monotonic();
        let result = self.confirm_claim(cluster_id, began).await;

        let permissions = || (self.ownership.allows_writes(self.monotonic()), self.ownership.is_confirmed());
        let before = permissions();
        self.ownership.status.lock().record(&result, began);
        if permissions() != before {
            self.hosted().iter().for_each(|tiered| tiered.wake());
        }
        result
    }

    async fn confirm_claim(&self, cluster_id: &str, now: Millis) -> Result<(), TaskError> {
        let ownership = &self.ownership;
        let mut claims = self.verified_claims().await?;
        let newest = claims.last().copied();
        let seen = ownership.status.lock().newest_claim;
        let is_stale = seen.is_some_and(|(head, since)| Some(head) == newest && now.since(since) >= RENEW_MS);

        let probe = self.find_probe().await?;
        let is_other_store = matches!(probe, ProbeResult::Missing(_));
        let is_unchecked = is_other_store || !ownership.is_confirmed();
        if (newest.is_none() || is_other_store) && !self.is_takeover_configured(0) {
            self.check_unclaimed_location().await?;
        }
        if is_unchecked && self.config().takeover.is_none() {
            self.check_newest_segment().await?;
        }
        // A copy of a cluster shares its newest claim, so a broker always writes one before its first upload.
        if newest.is_none() || is_stale || is_unchecked {
            self.write_claim(cluster_id, newest.unwrap_or(0).saturating_add(1)).await?;
            claims = self.verified_claims().await?;
            if claims.last().copied() <= newest {
                return Err(TaskError::Unavailable(format!(
                    "a new claim in {} is not listed yet",
                    ownership.directory
                )));
            }
            ownership.check_clock(self.environment.now());
        }
        self.renew_probe(probe, claims.last().copied().unwrap_or(0)).await?;

        // Uploads continue even without the permission to delete.
        let deleted = ownership.delete_old(&claims).await;
        self.record_cleanup(StatePartition::Claims, &deleted);

        let head = claims.last().map(|head| seen.filter(|(seen, _)| seen == head).unwrap_or((*head, now)));
        ownership.status.lock().newest_claim = head;
        Ok(())
    }

    fn is_takeover_configured(&self, sequence: u64) -> bool {
        self.config().takeover.as_ref().is_some_and(|value| value.trim().parse() == Ok(sequence))
    }

    /// Lists the claims, and fails if the newest is another cluster's.
    async fn verified_claims(&self) -> Result<Vec<u64>, TaskError> {
        let claims = self.ownership.list().await?;
        let Some(&sequence) = claims.last() else { return Ok(claims) };
        if self.is_takeover_configured(sequence) {
            return Ok(claims);
        }

        let claim = self.ownership.read(sequence).await?;
        let is_ours = || claim.nonce.parse().is_ok_and(|nonce| self.state.has_ownership_nonce(nonce));
        if !is_ours() {
            self.environment.catch_up(StatePartition::Claims).await?;
        }

        if is_ours() {
            Ok(claims)
        } else {
            Err(TaskError::Fenced { key: self.ownership.key(sequence), cluster: claim.cluster_id, sequence })
        }
    }

    async fn write_claim(&self, cluster_id: &str, sequence: u64) -> Result<(), TaskError> {
        let ownership = &self.ownership;
        let prepared = ownership
            .status
            .lock()
            .prepared_nonce
            .filter(|(prepared_sequence, _)| *prepared_sequence == sequence);
        let nonce = prepared.map_or_else(|| self.environment.new_id(), |(_, nonce)| Ok(nonce))?;
        if !self.state.has_ownership_nonce(nonce) {
            self.publish(StatePartition::Claims, vec![nonce.to_string().into()]).await?;
            ownership.status.lock().prepared_nonce = Some((sequence, nonce));
        }

        let claim = OwnershipClaim { cluster_id: cluster_id.to_owned(), nonce: nonce.to_string() };
        let claim = Bytes::from(serde_json::json!(claim).to_string());
        let is_created = ownership.create(sequence, claim.clone()).await?;

        if is_created && !ownership.is_confirmed() && ownership.create(sequence, claim).await? {
            let message = format!(
                "the object store ignored a conditional write of {}, so it cannot protect the prefix from a \
                 second cluster. Upgrade to a version that supports If-None-Match",
                ownership.key(sequence)
            );
            return Err(StoreError { kind: StoreErrorKind::Unavailable, message }.into());
        }
        Ok(())
    }
}
