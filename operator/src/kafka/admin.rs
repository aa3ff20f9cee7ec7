//! The operator's Kafka admin client.

use super::{config_kind::ConfigKind, error::KafkaError, pool::PooledConnection};
use ottla_client::CallError;
use ottla_wire::{
    Request,
    messages::{
        DescribeConfigsRequest, UpdateFeaturesRequest, describe_configs_request::DescribeConfigsResource,
        update_features_request::FeatureUpdateKey,
    },
};
use std::collections::BTreeMap;

/// `ConfigResource.Type.BROKER`.
const BROKER: i8 = 4;
/// `FeatureUpdate.UpgradeType.UPGRADE`.
const UPGRADE: i8 = 1;
/// The timeout sent to the controller. Must be below [`crate::lease::KAFKA_WRITE_TIMEOUT`].
pub(super) const TIMEOUT_MS: i32 = 3_000;

/// An admin client for one cluster.
pub struct Admin(pub(super) PooledConnection);

impl Admin {
    pub(super) fn new(connection: PooledConnection) -> Self {
        Self(connection)
    }

    pub(super) async fn send<R: Request>(&self, request: &R) -> Result<R::Response, KafkaError> {
        self.0.send(request).await
    }

    pub(super) async fn send_mutation<R: Request>(&self, request: &R) -> Result<R::Response, KafkaError> {
        self.0.send_mutation(request).await
    }

    /// The names and types of all properties of broker `node`.
    ///
    /// # Errors
    /// The request failed.
    pub async fn broker_config_types(&self, node: i32) -> Result<BTreeMap<String, ConfigKind>, KafkaError> {
        let resource = DescribeConfigsResource {
            resource_type: BROKER,
            resource_name: node.to_string().into(),
            configuration_keys: None,
            ..DescribeConfigsResource::default()
        };
        let request =
            DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };

        let response = self.0.send(&request).await?;
        let result = response
            .results
            .into_iter()
            .next()
            .ok_or(CallError::Protocol("the DescribeConfigs response has no result"))?;
        KafkaError::check(result.error_code, result.error_message.as_ref())?;
        Ok(result.configs.into_iter().map(|c| (c.name.to_string(), c.config_type.into())).collect())
    }

    /// Upgrades the finalized level of a feature.
    ///
    /// # Errors
    /// The controller rejected the upgrade, for example because a node does not support the level.
    pub async fn upgrade_feature(&self, feature: &str, level: i16) -> Result<(), KafkaError> {
        let update = FeatureUpdateKey {
            feature: feature.into(),
            max_version_level: level,
            upgrade_type: UPGRADE,
            ..FeatureUpdateKey::default()
        };
        let request = UpdateFeaturesRequest {
            timeout_ms: TIMEOUT_MS,
            feature_updates: vec![update],
            ..UpdateFeaturesRequest::default()
        };

        let response = self.0.send_mutation(&request).await?;
        KafkaError::check(response.error_code, response.error_message.as_ref())
    }
}
