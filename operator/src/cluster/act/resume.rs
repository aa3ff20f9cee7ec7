//! Rebuilds what a restarted operator needs to reach an existing cluster: its client certificate and the
//! metadata observer. Nothing here reads the spec, so topics, users and the configuration check work even if
//! the spec is invalid or not yet checked.

use super::{
    brokers,
    certificates::{retention, stored},
};
use crate::{
    clock,
    cluster::{
        observe::{Observed, pod},
        spec::protections,
    },
    context::Context,
    fault_injection::Bug,
    triggers::ClusterKey,
    write::WriteError,
};
use ottla_api::{
    KafkaCluster,
    cluster::EnforcementMode,
    conditions::{self, ConditionType},
    reasons::cluster::SECURITY_NOT_IN_FORCE,
};

/// Loads whatever is not in memory yet. Makes no request once the certificate is loaded.
///
/// # Errors
/// The cluster's Secrets cannot be read.
pub async fn restore_connections(
    cluster: &KafkaCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    if Bug::CertificateLoadedLate.is_injected() {
        return Ok(());
    }

    let key = ClusterKey::of(cluster);
    let exists = !observed.pvcs.is_empty() || observed.pods.iter().any(pod::is_ephemeral);
    if context.kafka.identities.get(&key).is_none() && exists {
        let secrets = stored::read(context.writer.client(), &key).await?;
        if let Some(identity) = stored::identity(&secrets, &key.name, clock::now())
            && let Err(error) = context.kafka.identities.set(&key, &identity, requires_tls(cluster))
        {
            tracing::warn!(
                cluster = key.name, %error,
                "failed to load the operator's client certificate for this cluster, so its TLS connections \
                 to the nodes may fail; retrying at the next reconciliation"
            );
        }

        // An earlier release may have left owner references, and an invalid spec must not keep them there.
        if retention::has_retained_pvc(observed, cluster.metadata.uid.as_deref().unwrap_or_default())
            && let Err(error) = retention::update(&key, None, &secrets, &context.writer).await
        {
            tracing::warn!(
                cluster = key.name, %error,
                "failed to remove the owner reference of a CA Secret, so deleting the KafkaCluster would \
                 also delete the CA that its retained PVCs need. Back up the CA Secrets before you delete \
                 it"
            );
        }
    }

    follow_metadata(cluster, observed, context);
    Ok(())
}

/// Renews the node and operator certificates in a reconciliation that cannot apply the spec. The next
/// reconciliation retries a failure.
pub async fn renew_certificates(cluster: &KafkaCluster, observed: &Observed, context: &Context) {
    if Bug::CertificateLoadedLate.is_injected() || Bug::InvalidSpecStopsRenewal.is_injected() {
        return;
    }

    let key = ClusterKey::of(cluster);
    let error = match stored::renew(&key, observed, context).await {
        Ok(identity) => {
            let loaded =
                identity.map(|identity| context.kafka.identities.set(&key, &identity, requires_tls(cluster)));
            loaded.and_then(Result::err).map(|error| error.to_string())
        }
        Err(error) => Some(error.to_string()),
    };

    if let Some(error) = error {
        tracing::warn!(
            cluster = key.name,
            error,
            "failed to renew the certificates of the nodes and the operator; retrying at the next \
             reconciliation"
        );
    }
}

/// Whether the last complete reconciliation found that all nodes require TLS on their internal listeners.
fn requires_tls(cluster: &KafkaCluster) -> bool {
    let conditions = cluster.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    protections::previous_modes(cluster).get(protections::NODES) == Some(&EnforcementMode::Enforced)
        && !conditions::is_false_with_reason(
            ConditionType::ConfigurationApplied,
            SECURITY_NOT_IN_FORCE,
            conditions,
        )
}

/// Starts the metadata observer. A running observer is never replaced, because it has the validated cluster
/// ID and the status may be stale. A certificate is required, to verify that the nodes belong to this
/// cluster.
fn follow_metadata(cluster: &KafkaCluster, observed: &Observed, context: &Context) {
    let key = ClusterKey::of(cluster);
    let id = cluster.status.as_ref().and_then(|status| status.cluster_id.as_deref());
    if let Some(id) =
        id.filter(|_| !context.metadata.is_followed(&key) && context.kafka.identities.get(&key).is_some())
    {
        context.kafka.identities.expect_id(&key, id);
        let controllers = brokers::controller_addresses(&key.namespace, observed);
        context.metadata.follow(&key, id, controllers, context.kafka.identities.security(&key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cluster::act::apply, fixtures};
    use serde_json::{Value, json};

    fn with_status(status: Value) -> KafkaCluster {
        KafkaCluster { status: serde_json::from_value(status).unwrap(), ..fixtures::cluster(|_| {}) }
    }

    #[tokio::test]
    async fn the_metadata_is_followed_without_a_validated_spec() {
        let store = fixtures::SecretStore::default();
        let cluster = with_status(json!({"clusterId": "id"}));
        let context = store.context(Vec::new());
        let observed = fixtures::observed_running(&cluster);

        restore_connections(&cluster, &observed, &context).await.unwrap();
        assert!(!context.metadata.is_followed(&ClusterKey::of(&cluster)), "there is no CA");

        let desired = fixtures::validated(&fixtures::cluster(|_| {}), &Observed::default()).unwrap();
        apply::prerequisites(&desired, &Observed::default(), None, &mut Default::default(), &context)
            .await
            .unwrap();
        // Nothing yields from here on, so the observer's task never connects.
        restore_connections(&cluster, &observed, &context).await.unwrap();
        assert!(context.metadata.is_followed(&ClusterKey::of(&cluster)));
        context.metadata.unfollow(&ClusterKey::of(&cluster));
    }

    #[test]
    fn a_restart_does_not_allow_plaintext_to_a_secured_cluster() {
        let status = |stage: &str| json!({"security": {"protections": {"nodes": stage}}});
        assert!(requires_tls(&with_status(status("Enforced"))));
        assert!(!requires_tls(&with_status(status("Absent"))));

        let mut rejected = status("Enforced");
        rejected["conditions"] = json!([{
            "type": "ConfigurationApplied", "status": "False", "reason": SECURITY_NOT_IN_FORCE, "message": "",
            "lastTransitionTime": "2026-03-01T12:00:00Z",
        }]);
        assert!(!requires_tls(&with_status(rejected)));
    }
}
