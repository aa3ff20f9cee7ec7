//! Decides when the workers' user loses an ACL that no spec asks for.

use super::{
    ConnectLoop,
    listing::{LARGE_RESPONSE_BYTES, ListingSource},
    observe::Pass,
};
use crate::{
    acl::{Acl, AclSet},
    connector::undeclared_writes::may_drop_records,
    kubernetes::KubeError,
    rest::{RestError, RestRequest, responses},
    workers::admission::ConnectKey,
};
use std::time::Duration;
use tokio::time::Instant;

/// Tasks stop some time after their connector is changed or deleted, and need their ACLs for a last commit.
const REVOCATION_DELAY: Duration = Duration::from_secs(30);

impl ConnectLoop {
    /// The ACLs of `current` that nothing needs, but whose revocation is not due yet.
    pub(super) async fn lingering_acls(
        &mut self,
        pass: &Pass,
        declared: &AclSet,
        current: &AclSet,
    ) -> Result<AclSet, KubeError> {
        if let Some(listing) = pass.connectors() {
            self.undeclared_writes.release(declared, listing, &self.observed.connector_names());
        }

        // Without the list of connectors, the needs are incomplete.
        let now = Instant::now();
        let is_complete = pass.listing.is_ok() || self.observed.connectors.is_empty();
        let since = |acl: &Acl| self.unneeded_acls.get(acl).copied().filter(|_| is_complete).unwrap_or(now);
        let needed = declared | &self.undeclared_writes.acls();
        self.unneeded_acls = current.difference(&needed).map(|acl| (acl.clone(), since(acl))).collect();

        let is_due = |since: &Instant| now >= *since + REVOCATION_DELAY;
        let due = self.unneeded_acls.iter().filter(|(_, since)| is_due(since)).map(|(acl, _)| acl.clone());
        for acl in self.postponed_acls(pass, declared, due.collect()).await? {
            self.unneeded_acls.insert(acl, now);
        }

        let lingering = self.unneeded_acls.iter().filter(|(_, since)| !is_due(since));
        Ok(lingering.map(|(acl, _)| acl.clone()).collect())
    }

    /// The ACLs of `due` that stay for another delay.
    async fn postponed_acls(
        &mut self,
        pass: &Pass,
        declared: &AclSet,
        due: AclSet,
    ) -> Result<AclSet, KubeError> {
        // Deleting the CRD leaves the connectors running.
        if due.is_empty() || self.kube.is_connector_crd_deleted().await? {
            return Ok(due);
        }

        let writes = AclSet::from_iter(due.into_iter().filter(Acl::is_topic_write));
        if writes.is_empty() || pass.replicas() == 0 {
            return Ok(AclSet::new());
        }

        let known = self.undeclared_writes.acls();
        if let Err(problem) = self.find_undeclared_writes(pass, declared, &writes).await {
            let ConnectKey { namespace, name } = &self.key;
            tracing::warn!(connect = name, namespace, problem, "cannot read active topics; keeping the ACLs");
            return Ok(writes);
        }

        // A narrower ACL must be in effect before the one that it replaces is revoked.
        Ok(if self.undeclared_writes.acls() == known { AclSet::new() } else { writes })
    }

    /// Compares `due` with the active topics of the tolerant sources.
    async fn find_undeclared_writes(
        &mut self,
        pass: &Pass,
        declared: &AclSet,
        due: &AclSet,
    ) -> Result<(), String> {
        let (client, listing) = pass.listing.as_ref().map_err(String::clone)?;
        let source = ListingSource { shared: &self.shared, namespace: &self.key.namespace, client };
        let managed = self.observed.connector_names();

        for name in listing.names.iter().filter(|name| may_drop_records(name, listing, &managed)) {
            let body = match source.get_large(&RestRequest::active_topics(name, LARGE_RESPONSE_BYTES)).await {
                // The workers have `topic.tracking.enable=false`.
                Err(RestError::Status(403, _)) => break,
                result => result.map_err(|error| error.to_string())?,
            };
            let topics = responses::active_topics(&body).map_err(|error| error.to_string())?;
            self.undeclared_writes.record(name, &topics, declared, due);
        }
        Ok(())
    }
}
