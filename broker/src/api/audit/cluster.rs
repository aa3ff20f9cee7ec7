//! Audit lines for changes to the cluster's nodes and features.

use ottla_wire::messages::{
    AddRaftVoterRequest, RemoveRaftVoterRequest, UnregisterBrokerRequest, UnregisterControllerRequest,
    UpdateFeaturesRequest,
};

use super::{AuditWriter, Audited, Results};
use crate::broker::NodeContext;
use crate::request::RequestContext;

impl Audited for UpdateFeaturesRequest {
    fn is_change(&self, _: &NodeContext, _: &RequestContext) -> bool {
        !self.validate_only
    }

    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let results =
            Results::new(response.results.iter().map(|result| (&*result.feature, result.error_code)))
                .with_request_error(response.error_code);

        for update in &self.feature_updates {
            // From version 2 on, the response has only the top-level result.
            let code = results.of(&&*update.feature).or(Some(response.error_code));
            log.change("Feature", &update.feature, format_args!("level={}", update.max_version_level), code);
        }
    }
}

impl Audited for UnregisterBrokerRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        log.change("Broker", self.broker_id, "", Some(response.error_code));
    }
}

impl Audited for UnregisterControllerRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        log.change("Controller", self.controller_id, "", Some(response.error_code));
    }
}

impl Audited for AddRaftVoterRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let details = format!("directory={}", self.voter_directory_id);
        log.change("Controller", self.voter_id, details, Some(response.error_code));
    }
}

impl Audited for RemoveRaftVoterRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let details = format!("directory={}", self.voter_directory_id);
        log.change("Controller", self.voter_id, details, Some(response.error_code));
    }
}
