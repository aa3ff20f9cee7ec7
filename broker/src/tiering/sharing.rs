//! Proves to the other brokers that this one sees their object store ([`ottla_tiering::sharing`]). A broker
//! that does not is stopped before its first upload. Until all have the proof, none deletes a local segment.

use futures::future::join_all;
use ottla_quorum::MetadataImage;
use ottla_store::StoreErrorKind;
use ottla_tiering::RemoteSegment;
use ottla_tiering::sharing::{RegisteredBroker, StoreProbe, StoreReport, Unproven};

use super::{StatePartition, TaskError, TieredStorage};

/// The result of looking for the probe in this broker's store.
pub(super) enum ProbeResult {
    /// The cluster has no probe yet.
    NoProbe,
    Found(StoreProbe),
    /// The store has only later claims. Releases before 0.3.0 wrote those without replacing the probe.
    Expired(StoreProbe),
    /// This is another store, or it has lost its claims.
    Missing(StoreProbe),
}

impl TieredStorage {
    /// Checks that uploaded segments may be deleted from the disks.
    ///
    /// # Errors
    /// The brokers may not all see the same store.
    pub fn check_shared(&self) -> Result<(), Unproven> {
        let brokers = registered_brokers(&self.environment.image());
        self.state.with_store_reports(|reports| reports.check(&brokers))
    }

    /// Why this broker deletes no local segment, although its own store works.
    pub(super) fn sharing_warning(&self) -> Option<String> {
        let cause = self.check_shared().err().filter(|_| self.ownership.is_confirmed())?;
        Some(format!("uploaded segments stay on the disks, because {cause}"))
    }

    /// Looks for the probe. It may be missing only if no running broker has it, as in a new store.
    pub(super) async fn find_probe(&self) -> Result<ProbeResult, TaskError> {
        if self.ownership.is_confirmed()
            && let found @ ProbeResult::Found(_) = self.read_probe().await?
        {
            return Ok(found);
        }

        self.environment.catch_up(StatePartition::Claims).await?;
        let result = self.read_probe().await?;
        let ProbeResult::Missing(probe) = &result else { return Ok(result) };

        let published = self.publish_report(probe.clone(), false).await;
        let mut peers = registered_brokers(&*self.environment.fresh_image().await?);
        peers.retain(|broker| broker.id != self.node_id());
        match self.state.with_store_reports(|reports| reports.find_live(&peers, true)) {
            Some(peer) => Err(TaskError::OtherStore { key: self.ownership.key(probe.claim), peer }),
            None => published.map(|()| result),
        }
    }

    async fn read_probe(&self) -> Result<ProbeResult, TaskError> {
        let Some(probe) = self.state.with_store_reports(|reports| reports.probe().cloned()) else {
            return Ok(ProbeResult::NoProbe);
        };

        match self.ownership.read(probe.claim).await {
            Ok(claim) if claim.nonce == probe.nonce => Ok(ProbeResult::Found(probe)),
            Ok(_) => Ok(ProbeResult::Missing(probe)),
            Err(error) if error.kind != StoreErrorKind::NotFound => Err(error.into()),
            Err(_) if self.ownership.list().await?.last() > Some(&probe.claim) => {
                Ok(ProbeResult::Expired(probe))
            }
            Err(_) => Ok(ProbeResult::Missing(probe)),
        }
    }

    /// Reports that this broker has read the probe, and makes the store's `newest` claim the next one.
    pub(super) async fn renew_probe(&self, result: ProbeResult, newest: u64) -> Result<(), TaskError> {
        let (previous, mut next) = match result {
            ProbeResult::Found(probe) => (probe.clone(), self.with_new_proof(probe).await),
            // A store that an earlier release has filled is not new.
            ProbeResult::NoProbe => {
                let is_proven = self.has_segments_of_all_uploaders().await?;
                (StoreProbe::default(), self.first_probe(is_proven)?)
            }
            // Another store can have later claims too.
            ProbeResult::Expired(probe) => {
                let is_proven = probe.is_proven && self.has_segments_of_all_uploaders().await?;
                (probe, self.first_probe(is_proven)?)
            }
            ProbeResult::Missing(probe) => (probe, self.first_probe(false)?),
        };
        if next.claim < newest {
            next.nonce = self.ownership.read(newest).await?.nonce;
            next.claim = newest;
        }
        if next != previous {
            next.generation = previous.generation.saturating_add(1);
        }

        self.publish_report(next, true).await?;
        if self.state.with_store_reports(|reports| reports.report_of(self.node_id()).is_none()) {
            return Err(TaskError::Unavailable(
                "another broker has checked the store at the same time".into(),
            ));
        }
        Ok(())
    }

    fn first_probe(&self, is_proven: bool) -> Result<StoreProbe, TaskError> {
        Ok(StoreProbe {
            store_id: self.environment.new_id()?.to_string(),
            is_proven,
            ..StoreProbe::default()
        })
    }

    async fn with_new_proof(&self, mut probe: StoreProbe) -> StoreProbe {
        if probe.is_proven {
            return probe;
        }

        match self.check_shared() {
            // Until the first upload, each broker that registers must still give its own proof.
            Ok(()) => probe.is_proven = self.find_segment(|_| true).is_some(),
            Err(Unproven::NoReport(_)) => probe.uploaders.extend(self.find_uploaders().await),
            Err(_) => {}
        }
        probe
    }

    /// The brokers without a report that have a segment in this store, such as Apache Kafka's.
    async fn find_uploaders(&self) -> Vec<i32> {
        let mut brokers = registered_brokers(&self.environment.image());
        self.state
            .with_store_reports(|reports| brokers.retain(|broker| reports.report_of(broker.id).is_none()));

        let mut uploaders = Vec::new();
        for broker in brokers {
            if let Some(segment) = self.find_segment(|segment| segment.broker_id == broker.id)
                && self.segments.check_manifest(&segment).await.is_ok()
            {
                uploaders.push(broker.id);
            }
        }
        uploaders
    }

    /// Whether the cluster has uploaded segments, and this store has one of each broker that has done so.
    async fn has_segments_of_all_uploaders(&self) -> Result<bool, TaskError> {
        let loads = join_all(self.metadata_partitions().map(|log| self.load(log))).await;
        if self.find_segment(|_| true).is_none() {
            // An offline metadata partition must not make a used store look new.
            return loads.into_iter().collect::<Result<(), TaskError>>().map(|()| false);
        }

        let brokers = registered_brokers(&self.environment.image());
        for broker in brokers {
            let Some(segment) = self.find_segment(|segment| segment.broker_id == broker.id) else { continue };
            match self.check_segment_exists(&segment).await {
                Err(TaskError::WrongLocation(_)) => return Ok(false),
                checked => checked?,
            }
        }
        Ok(true)
    }

    /// A finished segment in the metadata that this broker has loaded.
    fn find_segment(&self, matches: impl Fn(&RemoteSegment) -> bool) -> Option<RemoteSegment> {
        for log in self.metadata_partitions() {
            for remote in
                self.state.partitions(log).into_iter().filter_map(|id| self.state.remote_log(log, id))
            {
                if let Some(segment) = remote.finished().rfind(|segment| matches(segment)) {
                    return Some(RemoteSegment::clone(segment));
                }
            }
        }
        None
    }

    fn metadata_partitions(&self) -> impl Iterator<Item = StatePartition> + use<> {
        (0..self.config().metadata_partitions).map(StatePartition::Metadata)
    }

    async fn publish_report(&self, probe: StoreProbe, has_probe: bool) -> Result<(), TaskError> {
        let broker_id = self.node_id();
        let broker_epoch = self.environment.image().broker(broker_id).map_or(-1, |broker| broker.epoch);
        let report = StoreReport { broker_id, broker_epoch, has_probe, probe };

        if self.state.with_store_reports(|reports| reports.contains(&report)) {
            return Ok(());
        }
        self.publish(StatePartition::Claims, vec![report.encode()]).await
    }
}

fn registered_brokers(image: &MetadataImage) -> Vec<RegisteredBroker> {
    let brokers = image.cluster.brokers.values();
    brokers
        .map(|broker| RegisteredBroker {
            id: broker.id,
            live_epoch: (!broker.fenced).then_some(broker.epoch),
        })
        .collect()
}
