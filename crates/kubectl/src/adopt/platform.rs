//! The I/O of an adoption (in-place migration), through kubectl and with the user's permissions.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_adoption::platform::{AclBinding, CascadePolicy, ClusterMetadata, EffectiveConfig, NodeEndpoint};
use ottla_adoption::{AdoptionError, Platform};
use serde_json::Value;

use super::kafka::{self, PortForwardAdminClient};
use crate::kubectl::Kubectl;
use crate::terminal;

type Result<T> = std::result::Result<T, AdoptionError>;

pub struct KubectlPlatform {
    kubectl: Kubectl,
    admin_client: PortForwardAdminClient,
}

impl KubectlPlatform {
    pub fn new(kubectl: &Kubectl) -> anyhow::Result<Self> {
        Ok(Self { kubectl: kubectl.clone(), admin_client: PortForwardAdminClient::new(kubectl)? })
    }

    /// Objects go through standard input, because arguments are visible to other users and limited in size.
    fn send(&self, arguments: &[&str], object: &Value) -> Result<()> {
        self.kubectl.run_with_input(arguments, object).map(drop).map_err(request_error)
    }
}

fn request_error(error: anyhow::Error) -> AdoptionError {
    AdoptionError::Request(format!("{error:#}"))
}

fn empty_without_crd<T: Default>(result: anyhow::Result<T>) -> Result<T> {
    match result {
        Err(error) if error.to_string().contains("doesn't have a resource type") => Ok(T::default()),
        result => result.map_err(request_error),
    }
}

fn is_allowed(kubectl: &Kubectl, verb: &str, kind: &str) -> Result<bool> {
    let is_cluster_wide = kind == "*" || kind.ends_with(".admissionregistration.k8s.io");
    let scope = format!("--all-namespaces={is_cluster_wide}");
    let output = kubectl.command(&["auth", "can-i", verb, kind, &scope]).output();
    Ok(output.map_err(|error| request_error(error.into()))?.status.success())
}

impl Platform for KubectlPlatform {
    fn get(&self, kind: &str, name: &str) -> Result<Option<Value>> {
        empty_without_crd(self.kubectl.get(&format!("{kind}/{name}")))
    }

    fn list(&self, kind: &str, selector: &str) -> Result<Vec<Value>> {
        empty_without_crd(self.kubectl.list(&[kind, &format!("--selector={selector}")]))
    }

    fn list_all_namespaces(&self, kind: &str, selector: &str) -> Result<Vec<Value>> {
        self.kubectl
            .list(&[kind, "--all-namespaces", &format!("--selector={selector}")])
            .map_err(request_error)
    }

    fn create(&self, _: &str, object: &Value) -> Result<()> {
        self.kubectl.create(object).map(drop).map_err(request_error)
    }

    fn dry_run(&self, object: &Value) -> Result<()> {
        self.send(&["create", "--filename=-", "--dry-run=server"], object)
    }

    fn patch(&self, kind: &str, name: &str, patch: &Value) -> Result<()> {
        self.send(&["patch", &format!("{kind}/{name}"), "--type=merge", "--patch-file=/dev/stdin"], patch)
    }

    fn delete(&self, kind: &str, name: &str, dependents: CascadePolicy) -> Result<()> {
        let cascade =
            if dependents == CascadePolicy::Orphan { "--cascade=orphan" } else { "--cascade=background" };
        let arguments = ["delete", &format!("{kind}/{name}"), "--ignore-not-found", "--wait=false", cascade];
        empty_without_crd(self.kubectl.run(&arguments).map(drop))
    }

    fn is_allowed(&self, verb: &str, kind: &str) -> Result<bool> {
        is_allowed(&self.kubectl, verb, kind)
    }

    fn is_allowed_in(&self, namespace: &str, verb: &str, kind: &str) -> Result<bool> {
        is_allowed(&self.kubectl.with_namespace(namespace), verb, kind)
    }

    fn delete_in(&self, namespace: &str, kind: &str, name: &str) -> Result<()> {
        let arguments = ["delete", &format!("{kind}/{name}"), "--ignore-not-found", "--wait=false"];
        self.kubectl.with_namespace(namespace).run(&arguments).map(drop).map_err(request_error)
    }

    fn exec(&self, pod: &str, command: &[&str]) -> Result<String> {
        let output = self.kubectl.run(&[&["exec", pod, "--container=kafka", "--"], command].concat());
        output.map_err(|error| request_error(error.context(format!("pod {pod}: {}", command.join(" ")))))
    }

    fn voters(&self, controller: &NodeEndpoint) -> Result<BTreeMap<i32, bool>> {
        self.admin_client.voters(controller).map_err(request_error)
    }

    fn metadata(&self, broker: &NodeEndpoint) -> Result<ClusterMetadata> {
        self.admin_client.metadata(broker).map_err(request_error)
    }

    fn broker_config(&self, broker: &NodeEndpoint, id: i32) -> Result<EffectiveConfig> {
        let mut configs =
            self.admin_client.configs(broker, kafka::BROKER, &[id.to_string()]).map_err(request_error)?;
        configs
            .remove(&id.to_string())
            .ok_or_else(|| AdoptionError::Request(format!("broker {id} did not describe its configuration")))
    }

    fn delete_broker_config(&self, broker: &NodeEndpoint, id: i32, key: &str) -> Result<()> {
        self.admin_client.delete_broker_config(broker, id, key).map_err(request_error)
    }

    fn topic_configs(
        &self,
        broker: &NodeEndpoint,
        topics: &[String],
    ) -> Result<BTreeMap<String, EffectiveConfig>> {
        self.admin_client.configs(broker, kafka::TOPIC, topics).map_err(request_error)
    }

    fn scram_credentials(&self, broker: &NodeEndpoint) -> Result<Vec<(String, String)>> {
        self.admin_client.scram_credentials(broker).map_err(request_error)
    }

    fn delete_scram_sha_512(&self, broker: &NodeEndpoint, user: &str) -> Result<()> {
        self.admin_client.delete_scram_sha_512(broker, user).map_err(request_error)
    }

    fn acls(&self, broker: &NodeEndpoint) -> Result<Vec<AclBinding>> {
        self.admin_client.acls(broker).map_err(request_error)
    }

    fn delete_acl(&self, broker: &NodeEndpoint, acl: &AclBinding) -> Result<()> {
        self.admin_client.delete_acl(broker, acl).map_err(request_error)
    }

    fn can_authenticate(&self, broker: &NodeEndpoint) -> Result<bool> {
        self.admin_client.can_authenticate(broker).map_err(request_error)
    }

    fn features(&self, node: &NodeEndpoint) -> Result<BTreeMap<String, i16>> {
        self.admin_client.features(node).map_err(request_error)
    }

    fn may_upgrade_features(&self, controller: &NodeEndpoint) -> Result<bool> {
        self.admin_client.may_upgrade_features(controller).map_err(request_error)
    }

    fn upgrade_feature(&self, controller: &NodeEndpoint, feature: &str, level: i16) -> Result<()> {
        self.admin_client.upgrade_feature(controller, feature, level).map_err(request_error)
    }

    fn now(&self) -> i64 {
        jiff::Timestamp::now().as_second()
    }

    fn sleep(&self, seconds: u32) {
        std::thread::sleep(Duration::from_secs(seconds.into()));
    }

    fn print_progress(&self, line: &str) {
        terminal::print_line(line);
    }
}
