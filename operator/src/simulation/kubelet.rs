//! The scheduler and the kubelets. A pod formats its volume, starts a [`Node`] from the ConfigMap and Secret
//! that it mounts, restarts it after a crash, and stops it when it is deleted.

use super::{
    api::{Actor::Kubernetes, CONFIG_MAPS, Key, Object, PVCS, SECRETS, items, text, timestamp},
    controllers::mounted_pvcs,
    kafka::{Kafka, Node},
    world::{Ms, World},
};
use crate::{certificates, ids};
use ottla_api::names;
use ottla_config::{Config, RackFile, Sources};
use ottla_wire::Uuid;
use serde_json::{Value, json};
use std::sync::Arc;

/// An image that cannot be pulled.
pub const MISSING_IMAGE: &str = "ottla-broker:missing";
pub const KUBE_NODES: usize = 3;
/// How often a kubelet refreshes the Secrets of a pod that has not changed.
const SYNC_INTERVAL: Ms = 60_000;

/// How pods are bound to Kubernetes nodes.
#[derive(Default)]
pub struct Scheduler {
    /// Node N runs on the Kubernetes node N + `offset`.
    pub offset: usize,
    /// Whether a pod gets the labels of its Kubernetes node, as in Kubernetes 1.35.
    pub copies_topology_labels: bool,
}

/// The content of a PersistentVolume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volume {
    Empty,
    Formatted { cluster: String, directory: Uuid },
}

/// The rack that a broker starts with.
struct StartRack(Option<String>);

/// A scheduled pod, as its kubelet sees it.
pub struct Sandbox {
    pub pod: Arc<Object>,
    /// Cluster ID and node ID of the running process.
    pub node: Option<(String, i32)>,
    starts_at: Ms,
    stops_at: Option<Ms>,
    syncs_at: Ms,
    is_initialized: bool,
    /// The ConfigMap as the kubelet last mounted it for a broker that waits for its rack, and since when.
    rack_wait: Option<(Arc<Object>, Ms)>,
    /// The readiness last written to the pod's status.
    reported_ready: Option<bool>,
}

impl World {
    pub fn schedule(&mut self, pod: &Arc<Object>) {
        let is_usable = |pvc: Arc<Object>| !pvc.is_terminating() && pvc["status"]["phase"] == "Bound";
        let has_pvcs =
            mounted_pvcs(pod).all(|name| self.kube.get(&pod.key.sibling(PVCS, name)).is_some_and(is_usable));
        let is_gated = !items(&pod["spec"]["schedulingGates"]).is_empty();
        if let Some(message) = self.unschedulable_reason(pod) {
            let condition = json!({"type": "PodScheduled", "status": "False", "message": message});
            return drop(self.kube.patch(
                &pod.key,
                Kubernetes,
                &json!({"status": {"conditions": [condition]}}),
            ));
        }
        if pod["spec"]["nodeName"].is_string() || !has_pvcs || is_gated {
            return;
        }

        let id = text(&pod["metadata"]["labels"][names::NODE]).parse::<usize>().unwrap_or(0);
        let kube_node = (id + self.scheduler.offset) % KUBE_NODES;
        let number = self.kube.changes.len();
        let mut patch = json!({"spec": {"nodeName": format!("machine-{kube_node}")}, "status": {
            "hostIP": format!("192.0.2.{}", kube_node + 1), "startTime": timestamp(0),
            "podIP": format!("10.{}.{}.{}", number >> 16, (number >> 8) & 255, number & 255),
            "conditions": [{"type": "PodScheduled", "status": "True"}],
        }});
        if self.scheduler.copies_topology_labels {
            let node = self.kube.get(&Key::new("nodes", "", text(&patch["spec"]["nodeName"]))).unwrap();
            patch["metadata"] = json!({"labels": node["metadata"]["labels"]});
        }
        let pod = self.kube.patch(&pod.key, Kubernetes, &patch).unwrap();

        let starts_at = self.now + self.random(500, 4000);
        let uid = pod.uid().to_owned();
        let sandbox = Sandbox {
            pod,
            node: None,
            starts_at,
            stops_at: None,
            syncs_at: 0,
            is_initialized: false,
            rack_wait: None,
            reported_ready: None,
        };
        self.sandboxes.insert(uid, sandbox);
    }

    /// A node selector matches no Kubernetes node.
    fn unschedulable_reason(&self, pod: &Object) -> Option<&'static str> {
        let is_pending = |pvc: Arc<Object>| pvc["status"]["phase"] == "Pending";
        if mounted_pvcs(pod).any(|name| self.kube.get(&pod.key.sibling(PVCS, name)).is_some_and(is_pending)) {
            return Some("pod has unbound immediate PersistentVolumeClaims");
        }
        pod["spec"]["nodeSelector"].is_object().then_some("no node matches the pod's node selector")
    }

    pub fn run_kubelets(&mut self) {
        let mut sandboxes = std::mem::take(&mut self.sandboxes);
        sandboxes.retain(|_, sandbox| self.run_pod(sandbox));
        self.sandboxes = sandboxes;
    }

    /// Reboots the Kubernetes node of a pod, on a disk that does not survive that.
    pub fn wipe_empty_dir(&mut self, pod: &Key) {
        let (uid, sandbox) = self.sandboxes.iter_mut().find(|(_, sandbox)| sandbox.pod.key == *pod).unwrap();
        let (cluster, id) = sandbox.node.as_ref().unwrap();
        self.clusters.get_mut(cluster).unwrap().nodes.remove(id);
        self.volumes.insert(uid.clone(), Volume::Empty);
        sandbox.is_initialized = false;
    }

    pub fn node(&self, sandbox: &Sandbox) -> Option<&Node> {
        let (cluster, id) = sandbox.node.as_ref()?;
        self.clusters[cluster].nodes.get(id)
    }

    /// Returns whether the pod still exists.
    fn run_pod(&mut self, sandbox: &mut Sandbox) -> bool {
        let pod = self.kube.get(&sandbox.pod.key).unwrap();
        if !Arc::ptr_eq(&pod, &sandbox.pod) {
            (sandbox.pod, sandbox.syncs_at) = (Arc::clone(&pod), self.now);
            sandbox.stops_at = sandbox.stops_at.or(pod.is_terminating().then_some(self.now + 2000));
        }

        if sandbox.node.is_some() && self.node(sandbox).is_none() {
            (sandbox.node, sandbox.reported_ready, sandbox.starts_at) =
                (None, None, self.now + self.random(500, 10_000));
            self.update_pod_status(sandbox, json!({"terminated": {"exitCode": 137}}), None);
        }

        match sandbox.node.clone() {
            Some((cluster, id)) => self.run_process(sandbox, &cluster, id),
            None if sandbox.stops_at.is_some() => {
                self.kube.remove(sandbox.pod.clone(), Kubernetes);
                return false;
            }
            None if self.now >= sandbox.starts_at => {
                sandbox.starts_at = self.now + 10_000;
                if let Err((reason, message)) = self.start(sandbox) {
                    self.log(format!("{}: {reason} {message}", pod.key));
                    let last = (reason == "CrashLoopBackOff").then_some(message);
                    self.update_pod_status(sandbox, json!({"waiting": {"reason": reason}}), last);
                }
            }
            None => {}
        }
        true
    }

    fn run_process(&mut self, sandbox: &mut Sandbox, cluster: &str, id: i32) {
        let secret = (self.now >= sandbox.syncs_at).then(|| self.mounted(&sandbox.pod, SECRETS));
        let store_key = secret.as_ref().and_then(|_| self.store_key(&sandbox.pod));
        let node = self.clusters.get_mut(cluster).unwrap().nodes.get_mut(&id).unwrap();
        if let Some(secret) = secret {
            sandbox.syncs_at = self.now + SYNC_INTERVAL;
            node.store_key = store_key;
            if let Some(secret) = secret {
                node.load(secret);
            }
        }

        node.stopping_since = sandbox.stops_at.filter(|at| self.now >= *at);
        let is_ready = node.is_ready && node.stopping_since.is_none();
        if sandbox.reported_ready.replace(is_ready) != Some(is_ready) {
            let state = json!({"running": {"startedAt": node.started_at}});
            self.log(format!("{}: ready is {is_ready}", sandbox.pod.key));
            self.update_pod_status(sandbox, state, None);
        }
    }

    fn mounted(&self, pod: &Object, kind: &str) -> Option<Arc<Object>> {
        let (source, field) = if kind == SECRETS { ("secret", "secretName") } else { ("configMap", "name") };
        let name = items(&pod["spec"]["volumes"]).iter().find_map(|volume| volume[source][field].as_str())?;
        self.kube.get(&pod.key.sibling(kind, name))
    }

    /// An optional volume is empty while its Secret is missing.
    fn store_key(&self, pod: &Object) -> Option<String> {
        let volume =
            items(&pod["spec"]["volumes"]).iter().find(|volume| volume["secret"]["optional"] == true)?;
        let secret = self.kube.get(&pod.key.sibling(SECRETS, text(&volume["secret"]["secretName"])))?;
        certificates::text(&secret.secret(), "secret-access-key").map(str::to_owned)
    }

    /// Starts the process, or returns the container's waiting reason and a message.
    fn start(&mut self, sandbox: &mut Sandbox) -> Result<(), (&'static str, String)> {
        let pod = Arc::clone(&sandbox.pod);
        let files = self.mounted(&pod, CONFIG_MAPS).zip(self.mounted(&pod, SECRETS));
        let (map, secret) = files.ok_or(("ContainerCreating", String::new()))?;
        if pod["spec"]["containers"][0]["image"] == MISSING_IMAGE {
            return Err(("ImagePullBackOff", String::new()));
        }

        let crash = |message| ("CrashLoopBackOff", message);
        let mut config = load_config(&pod, &map, None).map_err(crash)?;
        if config.rack.is_none() {
            let StartRack(rack) =
                self.read_rack_file(sandbox, &map).ok_or(("ContainerCreating", String::new()))?;
            if rack.is_some() {
                config = load_config(&pod, &map, rack).map_err(crash)?;
            }
        }

        let pvc = mounted_pvcs(&pod).next().map(|name| self.kube.get(&pod.key.sibling(PVCS, name)).unwrap());
        // An `emptyDir` is named after its pod's UID.
        let volume = pvc.as_ref().map_or(pod.uid(), |pvc| text(&pvc["spec"]["volumeName"]));
        self.volumes.entry(volume.to_owned()).or_insert(Volume::Empty);
        let cluster_id = config.cluster_id.clone().unwrap();

        let should_format = !sandbox.is_initialized && !items(&pod["spec"]["initContainers"]).is_empty();
        sandbox.is_initialized = true;
        if should_format && self.volumes[volume] == Volume::Empty {
            let variables = environment(&pod["spec"]["initContainers"][0], &pod, &map);
            let (_, flag) =
                variables.iter().find(|(name, _)| name == names::INITIAL_CONTROLLERS_ENV).unwrap();
            let directory = self.format(&cluster_id, config.node_id, flag);
            self.volumes
                .insert(volume.to_owned(), Volume::Formatted { cluster: cluster_id.clone(), directory });
        }

        let directory = match &self.volumes[volume] {
            Volume::Formatted { cluster, directory } if *cluster == cluster_id => *directory,
            Volume::Formatted { .. } => return Err(crash("the volume has another cluster ID".to_owned())),
            Volume::Empty => {
                return Err(crash(format!("log directory {} is not formatted", names::log_directory(0))));
            }
        };

        let mut node = Node::new(config, directory, self.now, &mut self.rng);
        node.load(secret);
        node.store_key = self.store_key(&pod);
        self.check_store_location(&node);

        sandbox.node = Some((cluster_id.clone(), node.id));
        let nodes = &mut self.clusters.get_mut(&cluster_id).unwrap().nodes;
        assert!(nodes.insert(node.id, node).is_none(), "two processes have the same node ID");
        Ok(())
    }

    /// Returns `None` while the broker waits. The mounted file is updated only when the pod changes.
    fn read_rack_file(&self, sandbox: &mut Sandbox, map: &Arc<Object>) -> Option<StartRack> {
        let pod = &sandbox.pod;
        let variables = environment(&pod["spec"]["containers"][0], pod, map);
        let Some(file) = RackFile::from_environment(&variables) else { return Some(StartRack(None)) };

        let (mounted, since) = sandbox.rack_wait.get_or_insert_with(|| (Arc::clone(map), self.now));
        if sandbox.syncs_at >= *since {
            *mounted = Arc::clone(map);
            sandbox.syncs_at = 0;
        }

        let name = file.path.file_name().unwrap().to_str().unwrap();
        let rack = file.find(text(&mounted["data"][name])).map(|line| line.rack.map(str::to_owned));
        if rack.is_none() && u128::from(self.now - *since) < RackFile::TIMEOUT.as_millis() {
            sandbox.starts_at = self.now;
            return None;
        }

        sandbox.rack_wait = None;
        Some(StartRack(rack.flatten()))
    }

    /// Runs `ottla-broker format`, and returns the directory's ID.
    fn format(&mut self, cluster: &str, id: i32, flag: &str) -> Uuid {
        if !self.clusters.contains_key(cluster) {
            self.check_new_cluster(cluster);
        }

        let kafka = self.clusters.entry(cluster.to_owned()).or_insert_with(|| Kafka::new(cluster));
        let Some(list) = flag.strip_prefix("--initial-controllers=") else { return ids::random() };
        let directory = kafka.bootstrap(list, id);

        if self.invariants.formatted_directories.contains(&directory) {
            self.record_violation(format!(
                "1: voter {id} is formatted again with the directory ID that it voted with"
            ));
        }
        self.invariants.formatted_directories.insert(directory);
        directory
    }

    fn update_pod_status(&mut self, sandbox: &mut Sandbox, state: Value, last_message: Option<String>) {
        let is_ready = sandbox.reported_ready == Some(true);
        let status = if is_ready { "True" } else { "False" };
        let condition = |type_| json!({"type": type_, "status": status, "lastTransitionTime": timestamp(0)});
        let container = |name, state| {
            json!({"name": name, "image": "", "imageID": "", "restartCount": 0,
                "ready": is_ready, "state": state})
        };
        let mut broker = container(names::BROKER_CONTAINER, state);
        if let Some(message) = last_message {
            broker["lastState"] = json!({"terminated": {"exitCode": 1, "message": message}});
        }

        let has_formatted =
            sandbox.is_initialized && !items(&sandbox.pod["spec"]["initContainers"]).is_empty();
        let format = container(names::FORMAT_CONTAINER, json!({"terminated": {"exitCode": 0}}));
        let patch = json!({"status": {
            "phase": if sandbox.is_initialized { "Running" } else { "Pending" },
            "conditions": [{"type": "PodScheduled", "status": "True"},
                condition("ContainersReady"), condition("Ready")],
            "initContainerStatuses": has_formatted.then_some([format]),
            "containerStatuses": [broker],
        }});

        let key: Key = sandbox.pod.key.clone();
        sandbox.pod = self.kube.patch(&key, Kubernetes, &patch).unwrap();
    }
}

fn environment(container: &Value, pod: &Object, map: &Object) -> Vec<(String, String)> {
    let variable = |entry: &Value| {
        let from = &entry["valueFrom"];
        let value = match (from["configMapKeyRef"]["key"].as_str(), from["fieldRef"]["fieldPath"].as_str()) {
            (Some(key), _) => &map["data"][key],
            (_, Some(path)) => match path.strip_prefix("metadata.annotations['") {
                Some(key) => &pod["metadata"]["annotations"][key.trim_end_matches("']")],
                None if path.starts_with("metadata.labels") => {
                    &pod["metadata"]["labels"][path.split('\'').nth(1).unwrap()]
                }
                None => path.split('.').fold(&**pod, |parent, name| &parent[name]),
            },
            _ => &entry["value"],
        };
        (text(&entry["name"]).to_owned(), text(value).to_owned())
    };
    items(&container["env"]).iter().map(variable).collect()
}

/// Parses the node's properties and environment with the broker's own parser.
fn load_config(pod: &Object, map: &Object, rack: Option<String>) -> Result<Config, String> {
    let sources = Sources {
        text: Some(text(&map["data"][names::CONFIG_FILE]).to_owned()),
        environment: environment(&pod["spec"]["containers"][0], pod, map),
        host_name: pod.key.name.clone(),
        overrides: Vec::from_iter(rack.map(|rack| ("broker.rack".to_owned(), rack))),
        ..Sources::default()
    };
    Config::load(&sources).map(|loaded| loaded.config).map_err(|errors| errors.to_string())
}
