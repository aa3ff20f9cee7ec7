//! Sends admin requests to individual Kafka nodes, migrated or not, through `kubectl port-forward`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use ottla_adoption::platform::{
    AclBinding, ClusterMetadata, EffectiveConfig, NodeCredentials, NodeEndpoint, PartitionReplicas,
};
use ottla_client::pkix::{KeySelector, PeerRole, ServerVerifier};
use ottla_client::{
    CallError, ClientConfig, Connection, ConnectionOptions, ConnectionSecurity, ConnectionTls, Mechanism,
    SaslCredentials, stores,
};
use ottla_wire::acl::ANY;
use ottla_wire::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use ottla_wire::messages::delete_acls_request::DeleteAclsFilter;
use ottla_wire::messages::describe_configs_request::DescribeConfigsResource;
use ottla_wire::messages::describe_quorum_request::{PartitionData, TopicData};
use ottla_wire::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_wire::messages::update_features_request::FeatureUpdateKey;
use ottla_wire::messages::{
    AlterUserScramCredentialsRequest, ApiVersionsRequest, DeleteAclsRequest, DescribeAclsRequest,
    DescribeConfigsRequest, DescribeQuorumRequest, DescribeUserScramCredentialsRequest,
    IncrementalAlterConfigsRequest, MetadataRequest, UpdateFeaturesRequest,
};
use ottla_wire::{ErrorCode, Request, Str};
use rustls::pki_types::UnixTime;
use tokio::runtime::{Builder, Runtime};

use crate::kubectl::Kubectl;
use crate::tunnel::{Tunnel, local_address};

/// A DescribeConfigs resource type, and the `ConfigSource`s that count as explicitly set on it.
pub const TOPIC: (i8, &[i8]) = (2, &[1]);
pub const BROKER: (i8, &[i8]) = (4, &[2, 3, 4]);
/// The `ConfigSource`s of per-broker and cluster-wide dynamic configs.
const DYNAMIC: &[i8] = &[2, 3];
/// A voter counts as caught up if its last caught-up timestamp is at most this old.
const CAUGHT_UP_MS: i64 = 5000;
const CLIENT_ID: &str = "kubectl-ottla";
const NO_RESULT: &str = "the broker's response has no result";

pub struct PortForwardAdminClient {
    kubectl: Kubectl,
    connections: RefCell<BTreeMap<(String, u16), Connection>>,
    tunnel: Tunnel,
    runtime: Runtime,
}

impl PortForwardAdminClient {
    pub fn new(kubectl: &Kubectl) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        Ok(Self {
            kubectl: kubectl.clone(),
            connections: RefCell::default(),
            tunnel: Tunnel::empty()?,
            runtime,
        })
    }

    pub fn voters(&self, node: &NodeEndpoint) -> Result<BTreeMap<i32, bool>> {
        let topic = TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![PartitionData::default()],
            ..Default::default()
        };
        let response =
            self.send(node, &DescribeQuorumRequest { topics: vec![topic], ..Default::default() })?;
        check(node, response.error_code, None)?;

        let quorum = response
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next()
            .context("no quorum is described")?;
        check(node, quorum.error_code, None)?;

        let times =
            || quorum.current_voters.iter().map(|voter| (voter.replica_id, voter.last_caught_up_timestamp));
        let now = times().map(|pair| pair.1).max().unwrap_or_default();
        Ok(times().map(|(id, time)| (id, time >= 0 && now - time <= CAUGHT_UP_MS)).collect())
    }

    pub fn metadata(&self, node: &NodeEndpoint) -> Result<ClusterMetadata> {
        let response = self.send(node, &MetadataRequest { topics: None, ..Default::default() })?;
        let topics = response.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|partition| {
                (
                    partition.partition_index,
                    PartitionReplicas {
                        leader: partition.leader_id,
                        replicas: partition.replica_nodes,
                        isr: partition.isr_nodes,
                    },
                )
            });
            (topic.name.unwrap_or_default().to_string(), partitions.collect())
        });
        Ok(ClusterMetadata {
            brokers: response.brokers.iter().map(|broker| broker.node_id).collect(),
            topics: topics.collect(),
        })
    }

    pub fn configs(
        &self,
        node: &NodeEndpoint,
        (resource_type, explicit_sources): (i8, &[i8]),
        names: &[String],
    ) -> Result<BTreeMap<String, EffectiveConfig>> {
        let resource = |name: &String| DescribeConfigsResource {
            resource_type,
            resource_name: name.as_str().into(),
            configuration_keys: None,
            ..Default::default()
        };

        let mut configs = BTreeMap::new();
        for names in names.chunks(500) {
            let request = DescribeConfigsRequest {
                resources: names.iter().map(resource).collect(),
                ..Default::default()
            };
            for result in self.send(node, &request)?.results {
                check(node, result.error_code, result.error_message.as_ref())?;
                let values = |sources: Option<&[i8]>| {
                    let entries = result
                        .configs
                        .iter()
                        .filter(|config| sources.is_none_or(|all| all.contains(&config.config_source)));
                    entries
                        .filter_map(|config| {
                            Some((config.name.to_string(), config.value.as_ref()?.to_string()))
                        })
                        .collect()
                };
                configs.insert(
                    result.resource_name.to_string(),
                    EffectiveConfig {
                        all: values(None),
                        explicit: values(Some(explicit_sources)),
                        dynamic: values(Some(DYNAMIC)),
                    },
                );
            }
        }

        Ok(configs)
    }

    pub fn delete_broker_config(&self, node: &NodeEndpoint, id: i32, key: &str) -> Result<()> {
        const DELETE: i8 = 1;
        let config =
            AlterableConfig { name: key.into(), config_operation: DELETE, value: None, ..Default::default() };
        let resource = AlterConfigsResource {
            resource_type: BROKER.0,
            resource_name: id.to_string().as_str().into(),
            configs: vec![config],
            ..Default::default()
        };

        let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let result = self.send(node, &request)?.responses.pop().context(NO_RESULT)?;
        check(node, result.error_code, result.error_message.as_ref())
    }

    pub fn acls(&self, node: &NodeEndpoint) -> Result<Vec<AclBinding>> {
        let request = DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        };
        let response = self.send(node, &request)?;
        if response.error_code != ErrorCode::SecurityDisabled.code() {
            check(node, response.error_code, response.error_message.as_ref())?;
        }

        let bindings = response.resources.iter().flat_map(|resource| {
            resource.acls.iter().map(move |acl| AclBinding {
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.to_string(),
                pattern_type: resource.pattern_type,
                operation: acl.operation,
                permission_type: acl.permission_type,
            })
        });
        Ok(bindings.collect())
    }

    pub fn delete_acl(&self, node: &NodeEndpoint, acl: &AclBinding) -> Result<()> {
        let filter = DeleteAclsFilter {
            resource_type_filter: acl.resource_type,
            resource_name_filter: Some(acl.resource_name.as_str().into()),
            pattern_type_filter: acl.pattern_type,
            principal_filter: Some(acl.principal.as_str().into()),
            host_filter: Some(acl.host.as_str().into()),
            operation: acl.operation,
            permission_type: acl.permission_type,
            ..Default::default()
        };

        let request = DeleteAclsRequest { filters: vec![filter], ..Default::default() };
        let result = self.send(node, &request)?.filter_results.pop().context(NO_RESULT)?;
        check(node, result.error_code, result.error_message.as_ref())?;
        result
            .matching_acls
            .iter()
            .try_for_each(|acl| check(node, acl.error_code, acl.error_message.as_ref()))
    }

    pub fn delete_scram_sha_512(&self, node: &NodeEndpoint, user: &str) -> Result<()> {
        const SHA_512: i8 = 2;
        let deletion =
            ScramCredentialDeletion { name: user.into(), mechanism: SHA_512, ..Default::default() };
        let request = AlterUserScramCredentialsRequest { deletions: vec![deletion], ..Default::default() };

        let result = self.send(node, &request)?.results.pop().context(NO_RESULT)?;
        if result.error_code == ErrorCode::ResourceNotFound.code() {
            return Ok(());
        }
        check(node, result.error_code, result.error_message.as_ref())
    }

    pub fn scram_credentials(&self, node: &NodeEndpoint) -> Result<Vec<(String, String)>> {
        let response = self.send(node, &DescribeUserScramCredentialsRequest::default())?;
        check(node, response.error_code, response.error_message.as_ref())?;
        let name = |code| if code == 1 { Mechanism::ScramSha256 } else { Mechanism::ScramSha512 }.name();
        let credentials = response.results.iter().flat_map(|result| {
            result
                .credential_infos
                .iter()
                .map(|info| (result.user.to_string(), name(info.mechanism).to_owned()))
        });
        Ok(credentials.collect())
    }

    pub fn can_authenticate(&self, node: &NodeEndpoint) -> Result<bool> {
        let result = self.runtime.block_on(self.connect(node));
        self.connections.borrow_mut().clear();
        self.tunnel.stop_processes();
        match result {
            Err(error) if matches!(error.downcast_ref(), Some(CallError::AuthenticationFailed(_))) => {
                Ok(false)
            }
            result => result.map(|_| true),
        }
    }

    pub fn features(&self, node: &NodeEndpoint) -> Result<BTreeMap<String, i16>> {
        let request = ApiVersionsRequest {
            client_software_name: CLIENT_ID.into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        let response = self.send(node, &request)?;
        check(node, response.error_code, None)?;
        Ok(response
            .finalized_features
            .iter()
            .map(|feature| (feature.name.to_string(), feature.max_version_level))
            .collect())
    }

    pub fn may_upgrade_features(&self, node: &NodeEndpoint) -> Result<bool> {
        let response =
            self.send(node, &UpdateFeaturesRequest { validate_only: true, ..Default::default() })?;
        Ok(response.error_code != ErrorCode::ClusterAuthorizationFailed.code())
    }

    pub fn upgrade_feature(&self, node: &NodeEndpoint, feature: &str, level: i16) -> Result<()> {
        let update = FeatureUpdateKey {
            feature: feature.into(),
            max_version_level: level,
            upgrade_type: 1,
            ..Default::default()
        };
        let response =
            self.send(node, &UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() })?;
        check(node, response.error_code, response.error_message.as_ref())
    }

    fn send<R: Request>(&self, node: &NodeEndpoint, request: &R) -> Result<R::Response> {
        let key = (node.pod.clone(), node.port);
        let mut connections = self.connections.borrow_mut();
        let response = self.runtime.block_on(async {
            let mut connection = match connections.remove(&key) {
                Some(connection) => connection,
                None => self.connect(node).await?,
            };
            let response = connection.send(request).await?;
            connections.insert(key, connection);
            anyhow::Ok(response)
        });

        if response.is_err() {
            // A port-forward stays bound to a deleted pod, and retries must not leak kubectl processes.
            connections.clear();
            self.tunnel.stop_processes();
        }
        response.with_context(|| format!("pod {}, port {}", node.pod, node.port))
    }

    async fn connect(&self, node: &NodeEndpoint) -> Result<Connection> {
        let pod = format!("pod/{}", node.pod);
        let port = format!(":{}", node.port);
        let mut command = self.kubectl.command(&["port-forward", "--address=127.0.0.1", &pod, &port]);
        let address = local_address(self.tunnel.spawn(command.stderr(Stdio::null()))?);
        let address = address.context("kubectl port-forward failed; check the pod and your permissions")?;

        let options = ConnectionOptions {
            client_id: CLIENT_ID.into(),
            timeout: Duration::from_secs(30),
            max_response_bytes: 256 << 20,
            security: security(&node.credentials)?,
        };
        Ok(Connection::open(&address, options).await?)
    }
}

fn check(node: &NodeEndpoint, code: i16, message: Option<&Str>) -> Result<()> {
    if code != 0 {
        let name = ErrorCode::try_from(code).unwrap_or(ErrorCode::UnknownServerError).name();
        bail!("pod {}: {}", node.pod, message.map_or(name, |text| text));
    }
    Ok(())
}

fn security(credentials: &NodeCredentials) -> Result<ConnectionSecurity> {
    Ok(match credentials {
        NodeCredentials::Anonymous => ConnectionSecurity::default(),
        NodeCredentials::Sasl { mechanism, username, password } => {
            let supported = [Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512];
            let mechanism = supported
                .into_iter()
                .find(|candidate| candidate.name() == mechanism)
                .context("only PLAIN and SCRAM are supported")?;
            let login = SaslCredentials {
                mechanism,
                user: username.clone(),
                password: password.clone(),
                is_token: false,
            };
            ConnectionSecurity { bearer: None, tls: None, sasl: Some(Arc::new(login)) }
        }
        NodeCredentials::Tls { keystore, truststore } => {
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            // The host is localhost here. The certificate must still be from the cluster CA.
            let verifier = ServerVerifier {
                truststore: stores::read_truststore(truststore.as_bytes(), None)?,
                checks_host: false,
            };
            let keys = KeySelector::new(
                stores::read_keystore(keystore.as_bytes(), None, None)?,
                PeerRole::Client,
                &provider,
                UnixTime::now(),
            )?;

            let builder =
                ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
            let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
            let config = Arc::new(builder.with_client_cert_resolver(Arc::new(keys)));
            ConnectionSecurity {
                bearer: None,
                tls: Some(ConnectionTls::new(move || Some(Arc::clone(&config)), true)),
                sasl: None,
            }
        }
    })
}
