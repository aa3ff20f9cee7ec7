//! A Strimzi or Bitnami cluster: its objects, and the controller that runs its pods.
//! That controller ignores the admission policy, so the order of the steps alone must protect the volumes.

use crate::{
    certificates::{CertificateAuthority, DAY, DesiredCertificate, bytes},
    clock, ids,
    simulation::{
        api::{Actor, CONFIG_MAPS, PODS, PVCS, SECRETS, SERVICES, STATEFUL_SETS, items, text},
        kafka::Kafka,
        kubelet::Volume,
        manifests::{NAMESPACE, key},
        world::World,
    },
    user::credentials::scram::Mechanism,
};
use aws_lc_rs::{digest, hmac};
use ottla_adoption::SourceKind;
use ottla_client::admin::CertificatePurpose;
use ottla_pki::Signer;
use ottla_quorum::image::ConfigResource;
use ottla_wire::records::metadata::{AccessControlEntryRecord, UserScramCredentialRecord};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use serde_json::{Value, json};

/// As the Bitnami chart generates it: not the canonical text of a UUID.
pub const CLUSTER_ID: &str = "T0YYUCEvDJpzcZxfEQnZbl";
pub const PASSWORD: &str = "her-old-password";
pub const STRIMZI_USERS: &str = "strimzi-kafkausers";
/// Strimzi sets it dynamically on each broker, with the spaces that the user has written.
pub const CIPHER_SUITES: (&str, &str) =
    ("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384, TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384");
const USER_NAMES: [&str; 2] = ["ada", "bob"];
const POD_SETS: &str = "strimzipodsets";
const MAX_NODES: i32 = 6;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NodeLayout {
    /// Nodes 0 to 2 have both roles.
    Combined,
    /// Nodes 0 to 2 are controllers with an extra super user, and 3 to 5 are brokers. Only for Bitnami.
    Dedicated,
}

fn workload(id: i32) -> &'static str {
    if id < 3 { "old-main" } else { "old-broker" }
}

fn pod_name(id: i32) -> String {
    format!("{}-{}", workload(id), id % 3)
}

pub fn node_id(pod: &str) -> Option<i32> {
    (0..MAX_NODES).find(|id| pod_name(*id) == pod)
}

fn labels(kind: SourceKind) -> Value {
    match kind {
        SourceKind::Strimzi => {
            json!({"strimzi.io/cluster": "old", "strimzi.io/kind": "Kafka", "strimzi.io/name": "old-kafka", "strimzi.io/pool-name": "main"})
        }
        SourceKind::Bitnami => {
            json!({"app.kubernetes.io/instance": "old", "app.kubernetes.io/part-of": "kafka"})
        }
    }
}

/// Object metadata. For Bitnami, it includes Helm's ownership label and annotations.
fn metadata(kind: SourceKind) -> Value {
    let mut metadata = json!({"labels": labels(kind)});
    if kind == SourceKind::Bitnami {
        metadata["labels"]["app.kubernetes.io/managed-by"] = json!("Helm");
        metadata["annotations"] =
            json!({"meta.helm.sh/release-name": "old", "meta.helm.sh/release-namespace": NAMESPACE});
    }
    metadata
}

fn host(id: i32) -> String {
    format!("{}.old-headless.{NAMESPACE}.svc", pod_name(id))
}

/// The node's configuration file. Its retention is set nowhere else.
pub fn properties(kind: SourceKind, layout: NodeLayout, id: i32) -> String {
    let (client, replication, controller, port, protocol) = match kind {
        SourceKind::Strimzi => ("PLAIN-9092", "REPLICATION-9091", "CONTROLPLANE-9090", 9090, "SSL"),
        SourceKind::Bitnami => ("CLIENT", "INTERNAL", "CONTROLLER", 9093, "SASL_PLAINTEXT"),
    };
    let node_host = host(id);
    let replication_port = port + 1;
    let voters = [0, 1, 2].map(|id| format!("{id}@{}:{port}", host(id))).join(",");
    let login = r#"plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="n" password="p" user_n="p";"#;

    let mut lines = vec![
        format!(
            "node.id={id}\nprocess.roles=broker,controller\nlog.dirs=/disk/log-{id}\nlog.retention.ms=-1"
        ),
        format!("controller.quorum.voters={voters}\ndefault.replication.factor=3\nmin.insync.replicas=2"),
        format!("listeners={client}://:9092,{replication}://:{replication_port},{controller}://:{port}"),
        format!(
            "advertised.listeners={client}://{node_host}:9092,{replication}://{node_host}:{replication_port}"
        ),
        format!(
            "listener.security.protocol.map={client}:SASL_PLAINTEXT,{replication}:{protocol},{controller}:{protocol}"
        ),
        format!("inter.broker.listener.name={replication}\ncontroller.listener.names={controller}"),
        format!("listener.name.{}.sasl.enabled.mechanisms=SCRAM-SHA-512", client.to_lowercase()),
    ];

    if kind == SourceKind::Bitnami {
        lines.extend(
            ["enabled.mechanisms", "mechanism.controller.protocol", "mechanism.inter.broker.protocol"]
                .map(|property| format!("sasl.{property}=PLAIN")),
        );
        lines.extend(["internal", "controller"].map(|listener| format!("listener.name.{listener}.{login}")));
    } else {
        lines
            .push("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned());
        lines.push("super.users=User:CN=old-kafka,O=io.strimzi".to_owned());
    }

    if layout == NodeLayout::Dedicated { with_one_role(&lines.join("\n"), id) } else { lines.join("\n") }
}

/// Turns the chart's file for a combined node into that for a controller or a broker.
fn with_one_role(combined: &str, id: i32) -> String {
    let mut lines = vec!["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"];
    let mut dropped = vec!["process.roles", "listeners"];
    if id < 3 {
        lines.extend(["process.roles=controller", "listeners=CONTROLLER://:9093"]);
        lines.push("super.users=User:n;User:quorum");
        dropped.extend(["advertised.", "inter.broker.", "listener.name.client.", "listener.name.internal."]);
    } else {
        lines.extend(["process.roles=broker", "listeners=CLIENT://:9092,INTERNAL://:9094"]);
        lines.push("super.users=User:n");
    }

    lines.extend(combined.lines().filter(|line| !dropped.iter().any(|prefix| line.starts_with(*prefix))));
    lines.join("\n")
}

fn pod(kind: SourceKind, id: i32) -> Value {
    let name = pod_name(id);
    let mut labels = labels(kind);
    labels["statefulset.kubernetes.io/pod-name"] = json!(name);
    let container = json!({"name": "kafka", "env": [{"name": "OTTLA_CLUSTER_ID", "value": CLUSTER_ID}],
        "ports": [{"name": "client", "containerPort": 9092}],
        "volumeMounts": [{"name": "data", "mountPath": "/disk"}]});
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": format!("data-{name}")}},
        {"name": "config", "configMap": {"name": name}}, {"name": "keys", "secret": {"secretName": name}}]);

    json!({"metadata": {"name": name, "labels": labels}, "status": {"phase": "Pending"},
        "spec": {"subdomain": "old-headless", "containers": [container], "volumes": volumes}})
}

/// A CA like Strimzi's: valid for a year, and with path length 0, so it cannot sign another CA.
fn strimzi_ca(name: &str) -> CertificateAuthority {
    let mut params = CertificateParams::default();
    let key = KeyPair::generate().unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    [params.not_before, params.not_after] = [-1, 365].map(|days| {
        time::OffsetDateTime::from_unix_timestamp(clock::now().as_second() + days * DAY).unwrap()
    });

    CertificateAuthority::new(
        Signer::read(&params.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap(),
    )
}

/// What Strimzi's operators write to a running cluster.
pub fn apply_strimzi_resources(kafka: &mut Kafka) {
    for id in 0..3 {
        kafka.configure(&ConfigResource::broker(id), CIPHER_SUITES.0, Some(CIPHER_SUITES.1.into()));
    }
    for name in USER_NAMES {
        kafka.append(credential(name));
        // Allows Write on the literal topic.
        kafka.append(AccessControlEntryRecord {
            id: ids::random(),
            resource_type: 2,
            resource_name: "orders".into(),
            pattern_type: 3,
            principal: format!("User:{name}").as_str().into(),
            host: "*".into(),
            operation: 4,
            permission_type: 3,
            ..Default::default()
        });
    }
}

fn credential(user: &str) -> UserScramCredentialRecord {
    let salted = Mechanism::Sha512.salted(PASSWORD, |salt| salt.fill(7));
    let sign = |text: &[u8]| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, &salted.password), text);
    UserScramCredentialRecord {
        name: user.into(),
        mechanism: Mechanism::Sha512.code(),
        stored_key: digest::digest(&digest::SHA512, sign(b"Client Key").as_ref()).as_ref().to_vec().into(),
        server_key: sign(b"Server Key").as_ref().to_vec().into(),
        iterations: salted.iterations,
        salt: salted.salt.into(),
        ..Default::default()
    }
}

impl World {
    fn add(&mut self, kind: &str, name: &str, object: Value) {
        self.kube.create(&key(kind, name), object, Actor::User).unwrap();
    }

    fn add_secret(&mut self, name: &str, data: &[(&str, &str)]) {
        let data: Value = data.iter().map(|(key, value)| (*key, json!(bytes(value)))).collect();
        self.add(
            SECRETS,
            name,
            json!({"metadata": {"labels": {"strimzi.io/kind": "KafkaUser"}}, "data": data}),
        );
    }

    /// Like a real Strimzi KafkaUser, it has no finalizer.
    fn add_strimzi_user(&mut self, name: &str) {
        let acl = json!({"resource": {"type": "topic", "name": "orders"}, "operations": ["Write"]});
        let user = json!({
            "metadata": metadata(SourceKind::Strimzi),
            "spec": {"authentication": {"type": "scram-sha-512"}, "authorization": {"type": "simple", "acls": [acl]}},
            "status": {"observedGeneration": 1, "conditions": [{"type": "Ready", "status": "True"}]},
        });
        self.add(STRIMZI_USERS, name, user);
        self.add_secret(name, &[("password", PASSWORD)]);
    }

    fn add_service(&mut self, kind: SourceKind, name: &str, selector: &Value) {
        let ports = json!([{"port": 9092, "targetPort": "client"}]);
        self.add(
            SERVICES,
            name,
            json!({"metadata": metadata(kind), "spec": {"type": "ClusterIP", "selector": selector, "ports": ports}}),
        );
    }

    pub(super) fn install_source(&mut self, kind: SourceKind, layout: NodeLayout) {
        let mut kafka = Kafka::new(CLUSTER_ID);
        let ca = strimzi_ca("cluster-ca");
        let voters = [0, 1, 2].map(|id| format!("{id}@{}:9090:{}", host(id), ids::random())).join(",");
        let nodes = if layout == NodeLayout::Dedicated { MAX_NODES } else { 3 };

        for id in 0..nodes {
            let name = pod_name(id);
            let directory = if id < 3 { kafka.bootstrap(&voters, id) } else { ids::random() };
            self.volumes
                .insert(name.clone(), Volume::Formatted { cluster: CLUSTER_ID.to_owned(), directory });
            let spec = json!({"volumeName": name, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "5Gi"}}});
            self.add(
                PVCS,
                &format!("data-{name}"),
                json!({"metadata": {"labels": labels(kind)}, "spec": spec}),
            );
            // The model has no traffic between nodes, and so needs no keystores.
            let file = properties(kind, layout, id).replace(":SSL", ":PLAINTEXT");
            self.add(CONFIG_MAPS, &name, json!({"data": {"server.properties": file}}));

            let desired_cert = DesiredCertificate {
                subject: name.clone(),
                organization: None,
                names: [host(id)].into(),
                purpose: CertificatePurpose::Both,
                validity: 365 * DAY,
                renew_before: None,
            };
            let signed =
                desired_cert.issue(&ca.current, clock::now(), &KeyPair::generate().unwrap()).unwrap();
            self.add_secret(&name, &[(&format!("{name}.crt"), &signed.certificate)]);
            self.add_service(kind, &name, &pod(kind, id)["metadata"]["labels"]);
        }

        self.clusters.insert(CLUSTER_ID.to_owned(), kafka);
        for service in ["old-headless", "old-bootstrap"] {
            self.add_service(kind, service, &labels(kind));
        }

        let metadata = metadata(kind);
        if kind == SourceKind::Bitnami {
            self.add(SECRETS, "old-passwords", json!({"metadata": metadata}));
            let spec =
                json!({"replicas": 3, "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}});
            if layout == NodeLayout::Dedicated {
                let mut brokers = json!({"metadata": metadata, "spec": spec});
                brokers["metadata"]["labels"]["app.kubernetes.io/component"] = json!("broker");
                self.add(STATEFUL_SETS, "old-broker", brokers);
            }
            return self.add(STATEFUL_SETS, "old-main", json!({"metadata": metadata, "spec": spec}));
        }

        for (name, ca) in [("old-cluster-ca", ca), ("old-clients-ca", strimzi_ca("clients-ca"))] {
            self.add_secret(name, &[("ca.key", &ca.current.key)]);
            self.add_secret(&format!("{name}-cert"), &[("ca.crt", &ca.current.certificate)]);
        }
        self.add_secret(
            "old-cluster-operator-certs",
            &[("cluster-operator.crt", ""), ("cluster-operator.key", "")],
        );
        for user in USER_NAMES {
            self.add_strimzi_user(user);
        }
        self.add(
            "strimzi-kafkatopics",
            "orders",
            json!({"metadata": {"labels": labels(kind), "finalizers": ["strimzi.io/topic-operator"]}}),
        );
        let spec = json!({
            "entityOperator": {"topicOperator": {}, "userOperator": {}},
            "clientsCa": {"validityDays": 90, "renewalDays": 20},
            "maintenanceTimeWindows": ["* * 0-1 ? * SUN *"],
        });
        self.add("strimzi-kafkas", "old", json!({"spec": spec}));
        self.add(
            POD_SETS,
            "old-main",
            json!({"metadata": metadata, "spec": {"pods": Vec::from_iter((0..3).map(|id| pod(kind, id)))}}),
        );
    }

    pub(super) fn reconcile_source(&mut self, kind: SourceKind) {
        if let Some(kafka) = self.kube.get(&key("strimzi-kafkas", "old")) {
            let is_paused = kafka["metadata"]["annotations"]["strimzi.io/pause-reconciliation"] == "true";
            let condition =
                json!({"type": if is_paused { "ReconciliationPaused" } else { "Ready" }, "status": "True"});
            self.kube
                .patch(
                    &kafka.key,
                    Actor::Kubernetes,
                    &json!({"status": {"observedGeneration": 1, "conditions": [condition]}}),
                )
                .unwrap();
        }

        for id in 0..MAX_NODES {
            let set = [STATEFUL_SETS, POD_SETS]
                .into_iter()
                .find_map(|set_kind| self.kube.get(&key(set_kind, workload(id))));
            let spec = set.map(|object| object["spec"].clone()).unwrap_or_default();
            let name = pod_name(id);
            let is_listed = items(&spec["pods"]).iter().any(|entry| entry["metadata"]["name"] == name);
            match (
                is_listed || spec["replicas"].as_i64() > Some(i64::from(id % 3)),
                self.kube.get(&key(PODS, &name)),
            ) {
                (true, None) => self.add(PODS, &name, pod(kind, id)),
                (false, Some(pod)) => drop(self.kube.delete(&pod.key, Actor::Kubernetes)),
                (false, None) if spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete" => {
                    drop(self.kube.delete(&key(PVCS, &format!("data-{name}")), Actor::Kubernetes));
                }
                _ => {}
            }
        }

        for service in self
            .kube
            .list(SERVICES, NAMESPACE)
            .iter()
            .filter(|service| text(&service["spec"]["clusterIP"]).is_empty())
        {
            let number = self.kube.changes.len();
            let address = json!({"spec": {"clusterIP": format!("10.96.{}.{}", number >> 8, number & 255)}});
            self.kube.patch(&service.key, Actor::Kubernetes, &address).unwrap();
        }
    }
}
