//! Asks the brokers for denied writes, while a source would [drop](crate::connector::dropped) such records.

use super::{BUSY_INTERVAL, ConnectLoop, inbox::JobResult, observe::Pass};
use crate::{
    connector::{dropped, plan},
    host::DeniedWrite,
    rest::responses::RunningConnector,
    workers::{access::needs_acls, spec::ExactlyOnce},
};
use ottla_api::{
    KafkaConnector,
    conditions::Outcome,
    connect::{DroppedRecords, RunState},
};
use tokio::time::sleep;

/// A job that finds nothing new ends after this many polls, in case it is no longer needed.
const MAX_POLLS: usize = 30;

/// The denied writes of the workers' user.
#[derive(Default)]
pub struct Denials {
    known: Vec<DeniedWrite>,
    is_polling: bool,
}

impl Denials {
    /// Records the result of the job.
    pub fn end(&mut self, known: Vec<DeniedWrite>) {
        *self = Self { known, is_polling: false };
    }
}

impl ConnectLoop {
    /// Polls in a job, because each second of delay costs records, and a reconciliation is more expensive.
    pub(super) fn poll_denials(&mut self, pass: &Pass) {
        let mut connectors = pass.connectors().into_iter().flat_map(|listing| listing.details.values());
        let has_tolerant_source = connectors.any(RunningConnector::is_tolerant_source);
        if self.denials.is_polling || !has_tolerant_source || !may_drop_denied_records(pass) {
            return;
        }

        self.denials.is_polling = true;
        let known = self.denials.known.clone();
        let namespace = pass.connect.cluster_namespace();
        let cluster = pass.connect.spec.cluster.clone();
        let username = self.username(&pass.connect);
        self.start_job(async move |host| {
            for _ in 0..MAX_POLLS {
                sleep(BUSY_INTERVAL).await;
                let denials = host.denied_writes(&namespace, &cluster, &username).await;
                if denials != known {
                    return JobResult::Denials(denials);
                }
            }
            JobResult::Denials(known)
        });
    }

    /// The loss that the connector's status lacks.
    pub(super) fn new_loss(&self, pass: &Pass, resource: &KafkaConnector) -> Option<DroppedRecords> {
        let name = resource.connector_name();
        let running = pass.connectors()?.details.get(&name)?;
        dropped::find_new(resource, self.last_loss(pass, &name, running)?)
    }

    /// The operator leaves a connector without a resource alone, so its workers report its loss.
    pub(super) fn unmanaged_loss(&self, pass: &Pass) -> Option<Outcome> {
        let managed = self.observed.connector_names();
        pass.connectors()?.details.iter().find_map(|(name, running)| {
            let is_unmanaged = !managed.contains(name) && plan::has_state(&running.status, RunState::Running);
            let denial = self.last_loss(pass, name, running).filter(|_| is_unmanaged)?;
            dropped::unmanaged_outcome(name, denial, self.time())
        })
    }

    fn last_loss(&self, pass: &Pass, name: &str, running: &RunningConnector) -> Option<&DeniedWrite> {
        if !running.config.is_tolerant || !may_drop_denied_records(pass) {
            return None;
        }

        let of_workers = pass.applied.as_ref()?.spec.config.0.get("producer.client.id");
        let client_id = running.config.producer_id.as_deref().or_else(|| of_workers?.as_str());
        dropped::last_denial(name, client_id, &self.denials.known)
    }
}

/// Whether the workers have only the derived ACLs. An exactly-once source fails instead of dropping a record.
fn may_drop_denied_records(pass: &Pass) -> bool {
    let workers = pass.applied.as_ref().zip(pass.cluster.as_ref());
    workers.is_some_and(|(applied, cluster)| {
        needs_acls(&applied.spec, cluster) && ExactlyOnce::of(&applied.spec) != ExactlyOnce::Enabled
    })
}
