//! Gathers what one reconciliation needs to know: the cluster, the Secrets, the workers and their connectors.

use super::{Blocker, ConnectLoop, inbox::JobResult, listing::ListingSource};
use crate::{
    certificates,
    connector::status::discount_unhealthy,
    host::{ClusterLookup, KafkaView},
    json,
    kubernetes::{Kind, KubeError},
    resource::{Parsed, is_degraded},
    rest::{ClientCredentials, RestClient, responses::Listing},
    workers::{
        access::Login,
        admission::Admission,
        hold,
        rollout::{Health, Worker},
        spec::{self, AppliedSpec},
    },
};
use ottla_api::{
    KafkaCluster, KafkaConnect,
    conditions::{Outcome, State},
    connect::{KafkaConnectSpec, names},
    reasons::connect::{CLUSTER_NOT_FOUND, CLUSTER_NOT_READY, HIBERNATED, NOT_PERMITTED, SCALED_TO_ZERO},
};
use std::{collections::BTreeSet, rc::Rc};
use tokio::time::Instant;

/// The input of the steps of one reconciliation.
pub struct Pass {
    pub connect: KafkaConnect,
    pub applied: Option<AppliedSpec>,
    /// The current spec, if it is valid, with the Secrets that connectors still use.
    pub spec: Result<KafkaConnectSpec, Outcome>,
    pub cluster: Option<Box<KafkaCluster>>,
    /// Why no workers should run.
    pub stop: Option<Outcome>,
    pub kafka: Result<AdmittedCluster, Blocker>,
    pub workers: Vec<Worker>,
    /// The worker that has answered and its connectors, or the reason why none has.
    pub listing: Result<(RestClient, Listing), String>,
    /// The digest of the Secrets of the applied spec.
    pub secrets_digest: String,
}

/// A cluster that the workers may use.
pub struct AdmittedCluster {
    pub view: Box<dyn KafkaView>,
    pub admission: Admission,
}

impl Pass {
    pub fn replicas(&self) -> u16 {
        u16::try_from(self.connect.spec.replicas).ok().filter(|_| self.stop.is_none()).unwrap_or_default()
    }

    /// The current spec if it is valid, and then the applied one. Workers may run with either.
    pub fn specs(&self) -> impl Iterator<Item = &KafkaConnectSpec> {
        self.spec.iter().chain(self.applied.iter().map(|applied| &applied.spec))
    }

    pub fn connectors(&self) -> Option<&Listing> {
        self.listing.as_ref().ok().map(|(_, listing)| listing)
    }

    /// Whether all workers have started with the Secrets as they are.
    pub fn are_secrets_current(&self) -> bool {
        self.workers.iter().all(|worker| worker.pod.secrets_digest == self.secrets_digest)
    }
}

impl ConnectLoop {
    pub(super) async fn observe(&mut self, parsed: Parsed<KafkaConnect>) -> Result<Pass, KubeError> {
        let connect = &parsed.resource;
        let applied =
            self.observed.stateful_set().and_then(|object| AppliedSpec::read(object, &connect.spec));
        self.refresh_certificates().await?;

        self.start_probes();
        let workers = self.monitor.workers(self.observed.pods.values());
        let listing = self.list_connectors(&workers).await;

        // The metadata is taken after the slow requests, so that it is recent.
        let (cluster, stop, kafka) = self.look_up_cluster(connect, applied.as_ref());
        if kafka.is_err() {
            self.monitor.forget_stalls();
        }
        self.refresh_secrets(connect, applied.as_ref(), cluster.as_deref()).await?;
        let secrets_digest = applied.as_ref().map(|applied| self.secrets_digest(applied)).unwrap_or_default();

        let running = listing.as_ref().ok().map(|(_, listing)| listing);
        let spec = parsed.check().and_then(|()| self.check_spec(connect, applied.as_ref(), running));
        Ok(Pass {
            connect: parsed.resource,
            applied,
            spec,
            cluster,
            stop,
            kafka,
            workers,
            listing,
            secrets_digest,
        })
    }

    pub(super) fn secrets_digest(&self, applied: &AppliedSpec) -> String {
        let ca = self.observed.owned(Kind::Secret, &names::ca_secret(&self.key.name));
        applied.secrets_digest(&self.secrets.summaries, &ca.map(certificates::salt).unwrap_or_default())
    }

    pub(super) fn login(&self, pass: &Pass, spec: &KafkaConnectSpec) -> Option<Result<Login, Outcome>> {
        Some(self.choose_login(&pass.connect, spec, pass.cluster.as_ref()?))
    }

    /// Whether all pods come from the current template.
    pub(super) fn is_rolled_out(&self) -> bool {
        let revision = self.observed.revision();
        self.observed.pods.values().all(|pod| Some(&pod.revision) == revision.as_ref())
    }

    pub(super) fn choose_login(
        &self,
        connect: &KafkaConnect,
        spec: &KafkaConnectSpec,
        cluster: &KafkaCluster,
    ) -> Result<Login, Outcome> {
        let user = self.observed.owned(Kind::User, &names::workers(&self.key.name));
        Login::choose(
            connect,
            spec,
            cluster,
            user.and_then(|user| json::parse(user, "/spec/authentication/type")),
        )
    }

    fn look_up_cluster(
        &self,
        connect: &KafkaConnect,
        applied: Option<&AppliedSpec>,
    ) -> (Option<Box<KafkaCluster>>, Option<Outcome>, Result<AdmittedCluster, Blocker>) {
        let namespace = connect.cluster_namespace();
        let name = &connect.spec.cluster;
        let stopped =
            |reason, message: &str| Outcome { reason, message: message.to_owned(), state: State::Stopped };
        let not_ready = || {
            let message = format!("waiting for KafkaCluster {name}; if this lasts, check its conditions");
            Blocker::Transient(Outcome::progressing(CLUSTER_NOT_READY, message))
        };
        let scaled_to_zero =
            (connect.spec.replicas == 0).then(|| stopped(SCALED_TO_ZERO, "spec.replicas is 0"));

        match self.shared.host.cluster(&namespace, name) {
            // Workers that kept running would write offsets to a restored cluster that lacks their records.
            ClusterLookup::Missing => {
                let message = format!(
                    "spec.cluster: KafkaCluster {name} does not exist in namespace {namespace}; create it"
                );
                let outcome = Outcome::degraded(CLUSTER_NOT_FOUND, message, false);
                (None, Some(outcome.clone()), Err(outcome.into()))
            }
            ClusterLookup::Unreadable => (None, scaled_to_zero, Err(not_ready())),
            ClusterLookup::Found(cluster, _) if cluster.is_hibernated() => {
                let outcome = stopped(HIBERNATED, &format!("KafkaCluster {name} is hibernated"));
                (Some(cluster), Some(outcome.clone()), Err(outcome.into()))
            }
            ClusterLookup::Found(cluster, view) => {
                let kafka = view.ok_or_else(not_ready).and_then(|view| self.admit(connect, view));
                let admitted = kafka.as_ref().ok();
                if let Some(held) = admitted.and_then(|it| hold::check(connect, applied, &cluster, &*it.view))
                {
                    return (Some(cluster), Some(held.clone()), Err(held.into()));
                }

                // A tenant controls the topics of these workers, so they must not keep running.
                let exposure = match &kafka {
                    Err(Blocker::Problem(outcome)) if !connect.belongs_to_tenant() => {
                        Some(outcome.clone()).filter(|outcome| outcome.reason == NOT_PERMITTED)
                    }
                    _ => None,
                };
                (Some(cluster), exposure.or(scaled_to_zero), kafka)
            }
        }
    }

    fn admit(&self, connect: &KafkaConnect, view: Box<dyn KafkaView>) -> Result<AdmittedCluster, Blocker> {
        let mut claims = self.shared.claims.borrow_mut();
        match Admission::check(connect, &*view) {
            Ok(admission) => {
                claims.claim(&self.key, connect)?;
                Ok(AdmittedCluster { view, admission })
            }
            Err(outcome) if is_degraded(&outcome) => {
                claims.release(&self.key);
                Err(Blocker::Problem(outcome))
            }
            Err(outcome) => Err(Blocker::Transient(outcome)),
        }
    }

    async fn refresh_certificates(&mut self) -> Result<(), KubeError> {
        for name in
            [names::ca_secret, names::worker_secret, names::client_secret].map(|name| name(&self.key.name))
        {
            let known = self.observed.get(Kind::Secret, &name).map(json::resource_version);
            if !known
                .is_some_and(|version| self.shared.host.is_secret_at(&self.key.namespace, &name, version))
            {
                self.observed.read(&self.kube, Kind::Secret, &name).await?;
            }
        }
        Ok(())
    }

    async fn refresh_secrets(
        &mut self,
        connect: &KafkaConnect,
        applied: Option<&AppliedSpec>,
        cluster: Option<&KafkaCluster>,
    ) -> Result<(), KubeError> {
        let mut names: BTreeSet<_> = applied.into_iter().flat_map(AppliedSpec::secret_names).collect();
        names.extend(spec::secret_references(&connect.spec).into_iter().map(|reference| reference.name));
        for spec in [&connect.spec].into_iter().chain(applied.map(|applied| &applied.spec)) {
            let login = cluster.and_then(|cluster| self.choose_login(connect, spec, cluster).ok());
            names.extend(login.and_then(|login| login.secret(connect)));
        }

        self.secrets.refresh(&names, &self.key.namespace, &self.kube, &*self.shared.host).await
    }

    fn check_spec(
        &self,
        connect: &KafkaConnect,
        applied: Option<&AppliedSpec>,
        running: Option<&Listing>,
    ) -> Result<KafkaConnectSpec, Outcome> {
        let mut spec = connect.spec.clone();
        spec::validate(&spec, connect.belongs_to_tenant(), &self.secrets.summaries)?;
        spec.secrets.sort();
        spec.secrets.dedup();
        let Some(applied) = applied else { return Ok(spec) };
        if !self.observed.pods.is_empty() {
            spec::check_transition(&applied.spec, &spec, self.is_rolled_out())?;
        }

        // A Secret stays mounted until no connector uses it, or it is deleted.
        let is_used = |name: &String| {
            running.is_none_or(|listing| {
                !listing.unread.is_empty()
                    || listing.details.values().any(|connector| connector.config.secrets.contains(name))
            })
        };
        let retained = applied
            .spec
            .secrets
            .iter()
            .filter(|name| self.secrets.summaries.contains_key(*name) && is_used(name));
        spec.secrets.extend(retained.cloned());
        spec.secrets.sort();
        spec.secrets.dedup();
        Ok(spec)
    }

    /// Without a client certificate, its requests fail.
    fn rest_client(&self, pod: &str) -> RestClient {
        let secret = self.observed.owned(Kind::Secret, &names::client_secret(&self.key.name));
        let host = names::pod_host(pod, &self.key.name, &self.key.namespace);
        RestClient {
            host,
            credentials: Rc::new(secret.and_then(ClientCredentials::read).unwrap_or_default()),
        }
    }

    fn start_probes(&mut self) {
        for probe in self.monitor.due_probes(self.observed.pods.values(), Instant::now()) {
            let client = self.rest_client(&probe.pod);
            self.start_job(async move |host| JobResult::Probe(probe.run(host, &client).await));
        }
    }

    /// Asks the healthy workers in turn, starting with the one that answered last.
    async fn list_connectors(&mut self, workers: &[Worker]) -> Result<(RestClient, Listing), String> {
        let mut healthy = Vec::from_iter(workers.iter().filter(|worker| worker.health == Health::Healthy));
        healthy.sort_by_key(|worker| Some(&worker.pod.name) != self.preferred_worker.as_ref());
        let managed = self.observed.connector_names();

        let mut problem = "no worker is healthy".to_owned();
        for worker in &healthy {
            let pod = &worker.pod.name;
            let client = self.rest_client(pod);
            let source =
                ListingSource { shared: &self.shared, namespace: &self.key.namespace, client: &client };
            match self.listing_reader.read(&source, &managed).await {
                Ok(mut listing) => {
                    let is_healthy = |ordinal| may_be_healthy(workers, ordinal);
                    listing
                        .details
                        .values_mut()
                        .for_each(|connector| discount_unhealthy(&mut connector.status, is_healthy));
                    self.preferred_worker = Some(pod.clone());
                    return Ok((client, listing));
                }
                Err(error) => problem = format!("pod {pod} does not list its connectors: {error}"),
            }
        }
        Err(problem)
    }
}

/// A worker that has not been asked yet counts, or the operator's start would rewrite every status.
fn may_be_healthy(workers: &[Worker], ordinal: u16) -> bool {
    workers
        .iter()
        .any(|worker| worker.pod.ordinal == ordinal && !matches!(worker.health, Health::Unhealthy(_)))
}
