//! One node of the old cluster: its pod, its configuration file and its volumes.

use ottla_api::ids::NodeId;
use ottla_api::names;
use serde_json::Value;

use crate::error::{AdoptionError, Result, fail_precondition};
use crate::json;
use crate::kinds::{NODES, PODS, PVCS};
use crate::plan::InterNodeListener;
use crate::platform::{EffectiveConfig, KafkaProperties, NodeEndpoint, Platform};

pub(super) const USE_MIRRORMAKER: &str = "move the data with MirrorMaker 2 (docs/operations/mirrormaker.md)";
pub(super) const USE_IMPORT: &str =
    "copy the data with its offsets by ottla-tools backup import (docs/operations/import.md)";

#[derive(Clone, Default)]
pub(super) struct SourceNode {
    pub id: i32,
    pub pod: Value,
    pub workload: String,
    pub pool: String,
    pub static_config: KafkaProperties,
    /// Empty for a dedicated controller.
    pub effective_config: EffectiveConfig,
    /// The volume with the metadata log comes first.
    pub volumes: Vec<SourceVolume>,
    /// The UID and GID of the process.
    pub uid_gid: (i64, i64),
    /// The Kubernetes node.
    pub kube_node: Value,
    /// The subject alternative names of its certificate.
    pub certificate_names: Vec<String>,
}

#[derive(Clone)]
pub(super) struct SourceVolume {
    pub id: i32,
    pub pvc: Value,
    /// The log directory, relative to the volume's root.
    pub path: String,
    pub meta_properties: KafkaProperties,
}

impl SourceNode {
    pub fn read(platform: &dyn Platform, name: &str, config_path: &str) -> Result<Self> {
        let Some(pod) = platform
            .get(PODS, name)?
            .filter(|pod| json::is_condition_true(pod, "Ready") && !json::is_terminating(pod))
        else {
            return fail_precondition(format!(
                "pod {name} is not ready: adopt the cluster when all its nodes are healthy"
            ));
        };

        let static_config = read_properties(platform, name, config_path)?;
        if static_config.contains_key("zookeeper.connect") || !static_config.contains_key("process.roles") {
            return fail_precondition(format!(
                "pod {name} uses ZooKeeper: migrate to KRaft first, or {USE_IMPORT}"
            ));
        }

        let id = |flag| number(name, "user ID", &platform.exec(name, &["id", flag])?);
        let kube_node = platform.get(NODES, json::text(&pod, "/spec/nodeName"))?.unwrap_or_default();
        let mut node =
            Self { pod, static_config, uid_gid: (id("-u")?, id("-g")?), kube_node, ..Self::default() };
        let directories = (0..).zip(node.log_directories()?);
        node.volumes =
            directories.map(|(id, directory)| node.volume(platform, id, directory)).collect::<Result<_>>()?;

        let stored_id = node.volumes.first().and_then(|volume| volume.meta_properties.get("node.id"));
        node.id = number(name, "node.id", stored_id.map_or("", String::as_str))?;
        Ok(node)
    }

    /// The effective value of a config, or "". Kafka has already resolved config provider placeholders.
    pub fn get(&self, key: &str) -> &str {
        self.effective_config.all.get(key).or(self.static_config.get(key)).map_or("", |value| value.trim())
    }

    /// The properties that are set, in the file or dynamically.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.static_config.keys().chain(self.effective_config.explicit.keys()).map(String::as_str)
    }

    pub fn list(&self, key: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.get(key).split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    /// The listener-prefixed form of `key` if it is set, otherwise `key`.
    pub fn listener_key(&self, listener: &str, key: &str) -> String {
        let prefixed_key = format!("listener.name.{}.{key}", listener.to_lowercase());
        if self.static_config.contains_key(&prefixed_key) { prefixed_key } else { key.to_owned() }
    }

    /// The names, hosts and ports in `listeners` or `advertised.listeners`.
    pub fn addresses(&self, key: &str) -> impl Iterator<Item = (String, &str, u16)> + use<'_> {
        self.list(key).filter_map(|entry| {
            let (name, address) = entry.split_once("://")?;
            let (host, port) = address.rsplit_once(':')?;
            Some((name.to_uppercase(), host, port.parse().ok()?))
        })
    }

    pub fn protocol(&self, listener: &str) -> String {
        let mut pairs = self.list("listener.security.protocol.map").filter_map(|entry| entry.split_once(':'));
        pairs
            .find(|(name, _)| name.eq_ignore_ascii_case(listener))
            .map_or(listener, |pair| pair.1)
            .trim()
            .to_uppercase()
    }

    pub fn is_broker(&self) -> bool {
        self.list("process.roles").any(|role| role == "broker")
    }

    pub fn is_controller(&self) -> bool {
        self.list("process.roles").any(|role| role == "controller")
    }

    /// The pod's DNS name, without the cluster domain.
    pub fn host(&self) -> String {
        let pod = &self.pod;
        format!(
            "{}.{}.{}.svc",
            json::name(pod),
            json::text(pod, "/spec/subdomain"),
            json::text(pod, "/metadata/namespace")
        )
    }

    pub fn new_name(&self, cluster: &str) -> String {
        names::node(cluster, &self.pool, NodeId(self.id))
    }

    pub fn container(&self) -> &Value {
        json::items(&self.pod, "/spec/containers")
            .iter()
            .find(|container| json::at(container, "/name") == "kafka")
            .unwrap_or(&Value::Null)
    }

    /// The number of a port that a Service or NetworkPolicy gives by name or by number.
    pub fn port_number(&self, port: &Value) -> Option<u16> {
        let named = json::items(self.container(), "/ports")
            .iter()
            .find(|declared| port.is_string() && json::at(declared, "/name") == port);
        named.map_or(port, |declared| json::at(declared, "/containerPort")).as_u64()?.try_into().ok()
    }

    pub fn endpoint(&self, listener: &InterNodeListener) -> NodeEndpoint {
        NodeEndpoint {
            pod: json::name(&self.pod).to_owned(),
            port: listener.port,
            credentials: listener.credentials.clone(),
        }
    }

    fn log_directories(&self) -> Result<Vec<&str>> {
        let key = if self.static_config.contains_key("log.dirs") { "log.dirs" } else { "log.dir" };
        let mut all: Vec<_> = self.list(key).map(|directory| directory.trim_end_matches('/')).collect();
        let metadata = self.get("metadata.log.dir").trim_end_matches('/');
        if !metadata.is_empty() && !all.contains(&metadata) {
            let pod = json::name(&self.pod);
            return fail_precondition(format!(
                "pod {pod}: metadata.log.dir is not one of log.dirs: {USE_MIRRORMAKER}"
            ));
        }

        all.sort_by_key(|directory| *directory != metadata);
        Ok(all)
    }

    fn volume(&self, platform: &dyn Platform, id: i32, directory: &str) -> Result<SourceVolume> {
        let pod = json::name(&self.pod);
        let Some((pvc, path)) = self.pvc_and_path(directory) else {
            return fail_precondition(format!(
                "pod {pod}: {directory} is not a directory on a PVC: {USE_MIRRORMAKER}"
            ));
        };
        let Some(pvc) = platform.get(PVCS, pvc)?.filter(|pvc| !json::is_terminating(pvc)) else {
            return fail_precondition(format!(
                "PVC {pvc} is being deleted: let Kafka rebuild pod {pod} first"
            ));
        };

        let meta_properties = read_properties(platform, pod, &format!("{directory}/meta.properties"))?;
        if !meta_properties.contains_key("directory.id") {
            return fail_precondition(format!(
                "pod {pod}: {directory} has no directory ID: upgrade Kafka to 3.9 first"
            ));
        }

        let cluster_id = meta_properties.get("cluster.id").map_or("", String::as_str);
        let has_valid_chars =
            cluster_id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if !has_valid_chars || cluster_id.starts_with('-') || !(1..=64).contains(&cluster_id.len()) {
            return fail_precondition(format!(
                "pod {pod}: the operator cannot use the cluster ID {cluster_id:?}: {USE_MIRRORMAKER}"
            ));
        }

        Ok(SourceVolume { id, pvc, path, meta_properties })
    }

    /// The PVC of a directory, and its path there.
    fn pvc_and_path(&self, directory: &str) -> Option<(&str, String)> {
        let with_relative_path = |mount| {
            Some((mount, std::path::Path::new(directory).strip_prefix(json::text(mount, "/mountPath")).ok()?))
        };
        let mounts = json::items(self.container(), "/volumeMounts").iter().filter_map(with_relative_path);
        let (mount, rest) = mounts.min_by_key(|(_, rest)| rest.as_os_str().len())?;

        let volume = json::items(&self.pod, "/spec/volumes")
            .iter()
            .find(|volume| json::at(volume, "/name") == json::at(mount, "/name"))?;
        let path =
            format!("{}/{}", json::text(mount, "/subPath"), rest.display()).trim_matches('/').to_owned();
        let is_usable = !path.is_empty() && json::at(mount, "/subPathExpr").is_null();
        is_usable.then_some((json::at(volume, "/persistentVolumeClaim/claimName").as_str()?, path))
    }
}

fn read_properties(platform: &dyn Platform, pod: &str, path: &str) -> Result<KafkaProperties> {
    let properties = ottla_properties::parse(platform.exec(pod, &["cat", path])?.as_bytes());
    let properties =
        properties.map_err(|error| AdoptionError::Request(format!("pod {pod}: {path}: {error}")))?;
    Ok(properties.into_iter().map(|property| (property.key, property.value)).collect())
}

fn number<T: std::str::FromStr>(pod: &str, what: &str, text: &str) -> Result<T> {
    text.trim().parse().map_err(|_| AdoptionError::Request(format!("pod {pod}: cannot read its {what}")))
}
