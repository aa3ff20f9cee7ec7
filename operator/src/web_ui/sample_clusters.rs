//! An operator with one cluster in each state that the web UI distinguishes, for the Rust and browser tests.

use super::Sources;
use crate::{
    cluster::plan::reassignment::world::FakeCluster,
    context::{
        Context,
        stats::{DeployedNode, Disk, Lag, Lags, Rates},
    },
    fixtures::{SecretStore, cluster_json},
    telemetry::Expiries,
    triggers::ClusterKey,
    user::controller::GuardedUser,
};
use jiff::Timestamp;
use kube::runtime::{reflector::store, watcher::Event};
use ottla_api::{
    GuardedCluster, KafkaConnect, KafkaConnector,
    cluster::Role,
    conditions::{self, ConditionType, Outcome, State},
    names,
    reasons::{
        cluster::{PAUSED, POD_FAILING, RESTARTING, SINGLE_REPLICA},
        connector::TASK_FAILED,
        topic::LIMIT_EXCEEDED,
        user::SECRET_NOT_FOUND,
    },
};
use ottla_quorum::{MetadataImage, image::resource_type};
use ottla_wire::records::metadata::{ConfigRecord, FeatureLevelRecord, PartitionChangeRecord};
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::time::Instant;

/// The time that the samples are relative to, in ms since the Unix epoch.
pub const NOW: i64 = 1_780_000_000_000;

/// A client address, user names, an ACL resource and a bucket that the samples contain.
pub const SENSITIVE_VALUES: [&str; 7] =
    ["ledger-bucket", "10.1.2.3", "ada-lovelace", "payroll", "CN=root", "billing-app", "CN=typo"];

const IMAGE: &str = "registry.example:5000/ottla-broker:0.1.0";

/// Needs a runtime with paused time, so that the metadata stays fresh.
pub fn sources() -> Sources {
    let sources = Sources::new(Arc::new(context()));
    add_topics(&sources);
    add_users(&sources);
    add_connect(&sources, &Outcome::ready("all workers are healthy"));
    sources
}

/// A `KafkaTopic` or `KafkaUser` in the namespace `shop`, whose status reports `outcome`.
pub fn member(cluster: &str, name: &str, outcome: &Outcome) -> Value {
    json!({
        "metadata": {"namespace": "shop", "name": name, "generation": 1},
        "spec": {"cluster": cluster},
        "status": {"observedGeneration": 1, "conditions": outcome.conditions(&[], Some(1), time(0))},
    })
}

/// Adds a `KafkaTopic` to the cache.
pub fn add_topic(sources: &Sources, topic: Value) {
    sources.topics.lock().apply_event(None, Event::Apply(serde_json::from_value(topic).unwrap()));
}

fn add_topics(sources: &Sources) {
    let ready = Outcome::ready("the topic is ready");
    let mut changed = member("payments", "audit-log", &ready);
    changed["metadata"]["generation"] = json!(2);
    changed["spec"]["topicName"] = json!("audit");
    let mut refused = member("payments", "refunds", &Outcome::degraded(LIMIT_EXCEEDED, "CN=root", false));
    refused["metadata"]["namespace"] = json!("returns");
    refused["spec"]["clusterNamespace"] = json!("shop");

    for topic in
        [member("orders", "orders", &ready), member("payments", "payments", &ready), changed, refused]
    {
        add_topic(sources, topic);
    }
    sources.topics.lock().is_complete = true;
}

fn add_users(sources: &Sources) {
    let ready = Outcome::ready("the user is ready");
    let mut with_certificate = member("payments", "billing-app", &ready);
    with_certificate["spec"]["authentication"] = json!({"type": "tls"});
    let failure = Outcome::degraded(SECRET_NOT_FOUND, "Secret <b>payroll</b> does not exist", false);
    let mut failed = member("payments", "ada-lovelace", &failure);
    failed["spec"]["authentication"] = json!({"type": "scram-sha-512"});
    let mut changed = member("payments", "reports", &ready);
    changed["metadata"]["generation"] = json!(2);

    let (reader, mut writer) = store();
    for user in [member("orders", "shipping", &ready), with_certificate, failed, changed] {
        writer.apply_watcher_event(&Event::Apply(serde_json::from_value::<GuardedUser>(user).unwrap()));
    }
    sources.users.get_or_init(|| vec![reader]);
}

/// A tenant's `KafkaConnect` for `shop/payments`, whose status reports `outcome`. One connector has failed.
pub fn add_connect(sources: &Sources, outcome: &Outcome) {
    let connect: KafkaConnect = serde_json::from_value(json!({
        "metadata": {"namespace": "returns", "name": "pipes"},
        "spec": {"cluster": "payments", "clusterNamespace": "shop", "image": "apache/kafka:4.4.0"},
        "status": {"readyWorkers": "2/2", "conditions": outcome.conditions(&[], Some(1), time(0))},
    }))
    .unwrap();

    let connector = |name: &str, tasks: &str, outcome: Outcome| -> KafkaConnector {
        let all = outcome.conditions(&[], Some(1), time(0));
        serde_json::from_value(json!({
            "metadata": {"namespace": "returns", "name": name},
            "spec": {"connect": "pipes", "class": "io.debezium.connector.jdbc.JdbcSinkConnector"},
            "status": {"state": "Running", "runningTasks": tasks, "lag": 1200, "conditions": all},
        }))
        .unwrap()
    };
    let connectors = [
        connector("archive", "2/2", Outcome::ready("the connector is running")),
        connector("ledger", "1/2", Outcome::degraded(TASK_FAILED, "no table payroll", false)),
    ];
    sources.context.metrics.connect.set("returns", "pipes", Some(&connect), connectors.iter());
}

fn context() -> Context {
    let context = SecretStore::default().context(Vec::new());
    let running = [healthy, degraded, upgrading, hibernated].map(|sample| sample(&context));
    let unreadable = resource(&key("staging", "unreadable"), |spec| spec["mode"] = json!("CN=typo"));

    let (reader, mut writer) = store();
    for cluster in running.into_iter().chain([resource(&key("staging", "new"), |_| {}), unreadable]) {
        writer.apply_watcher_event(&Event::Apply(serde_json::from_value::<GuardedCluster>(cluster).unwrap()));
    }
    context.cluster_cache.set_stores(vec![reader]);
    context
}

/// Three controllers and three brokers, secured.
fn healthy(context: &Context) -> Value {
    let key = key("shop", "orders");
    let pools = [("controllers", &[Role::Controller][..], 3), ("brokers", &[Role::Broker][..], 3)];
    let mut cluster =
        running_cluster(context, &key, &pools, &Outcome::ready("all nodes are ready"), "Enforced");
    let mut image = metadata(&[("orders", &[&[3, 4, 5][..]; 24]), ("invoices", &[&[4, 5, 3][..]; 12])]);
    add_tiering(&mut cluster["status"], &mut image, "invoices", "kafka");
    context.metadata.set_image_from(&key, image, names::voter_address("orders-controllers-1", "shop"));
    add_traffic(context, &key, 42_000, "shipping", 3..6);
    cluster
}

/// Node 2 is down, security is in permissive mode, and a certificate expires soon. Its texts contain markup.
fn degraded(context: &Context) -> Value {
    let key = key("shop", "payments");
    let message = "pod payments-main-2-0: CrashLoopBackOff: <img src=x onerror=alert(1)> super.users CN=root";
    let mut cluster =
        running_cluster(context, &key, &COMBINED, &Outcome::degraded(POD_FAILING, message, true), "Trial");

    let status = &mut cluster["status"];
    let reason = Some((SINGLE_REPLICA, "topics with one replica: audit, scratch".to_owned()));
    let replication_condition =
        conditions::build(ConditionType::TopicsReplicated, false, reason, &[], Some(1), time(0));
    status["conditions"].as_array_mut().unwrap().push(json!(replication_condition));
    status["nodes"][2]["ready"] = json!(false);
    status["warnings"] = json!(["spec.nodePools: 2 of 3 voters run on Kubernetes node <i>worker</i>"]);
    status["security"]["waiting"] = json!(["authorization: it would deny the requests in proposedAcls"]);
    status["security"]["openClients"] = json!(["internal.tls: \"<u>app</u>\" at 10.1.2.3"]);
    status["security"]["proposedAcls"] =
        json!({"ada-lovelace": [{"resource": {"type": "topic", "name": "payroll"}, "operations": ["Read"]}]});

    let mut image =
        metadata(&[("payments", &[&[0, 1, 2][..]; 60]), ("scratch", &[&[2]]), ("audit", &[&[0]])]);
    (0..60).for_each(|index| set_leader_and_isr(&mut image, "payments", index, 0, &[0, 1]));
    set_leader_and_isr(&mut image, "scratch", 0, -1, &[2]);
    add_tiering(status, &mut image, "payments", "ledger-bucket");
    context.metadata.set_image_from(&key, image, names::voter_address("payments-main-0", "shop"));

    let mut expiries = context.metrics.certificates.of("shop", "payments");
    expiries.insert(("listener", "internal".to_owned()), in_days(5));
    context.metrics.certificates.set("shop", "payments", expiries);
    let user = |name: &str, days| (("user", name.to_owned()), in_days(days));
    context.metrics.certificates.set_users("shop", "payments", [user("a", 9), user("billing-app", 2)].into());

    add_traffic(context, &key, 900, "<b>kitchen</b>", 0..3);
    cluster
}

/// An unsecured cluster in a rolling restart: node 2 has the new image, and node 1 is restarting.
fn upgrading(context: &Context) -> Value {
    let key = key("analytics", "clicks");
    let message = "node 1 is restarting".to_owned();
    let outcome = Outcome { reason: RESTARTING, message, state: State::ReadyProgressing };
    let mut cluster = running_cluster(context, &key, &COMBINED, &outcome, "Absent");

    let status = &mut cluster["status"];
    let new = IMAGE.replace("0.1.0", "0.2.0");
    let changes = [format!("image {IMAGE} to {new}")];
    status["nodes"][1]["ready"] = json!(false);
    status["plan"] = json!({"id": "1", "nodes": [{"node": 0, "changes": changes}]});
    status["rollout"] = json!({"state": "Restarting", "node": 1});

    context.clusters.update_stats(&key, |stats| stats.nodes.get_mut(&2).unwrap().image = Some(new));
    context.clusters.update(&key, |state| state.rolls.record_restart(2, "first", &changes, time(-60)));
    context.clusters.update(&key, |state| state.rolls.observe(|_| true, true, time(-48)));
    context.clusters.update(&key, |state| state.rolls.record_restart(1, "second", &changes, time(-8)));

    let image = metadata(&[("clicks", &[&[0, 2][..]; 48])]);
    context.metadata.set_image_from(&key, image, names::voter_address("clicks-main-2", "analytics"));
    add_traffic(context, &key, 310_000, "sessions", 0..3);
    cluster
}

fn hibernated(context: &Context) -> Value {
    let message = "the cluster is hibernated by spec.mode".to_owned();
    let outcome = Outcome { reason: PAUSED, message, state: State::Stopped };
    let mut cluster = running_cluster(context, &key("staging", "replay"), &COMBINED, &outcome, "Enforced");
    cluster["spec"]["mode"] = json!("hibernated");
    (0..3).for_each(|id| cluster["status"]["nodes"][id]["ready"] = json!(false));
    cluster
}

/// Name, roles and number of nodes.
type Pool = (&'static str, &'static [Role], usize);

const COMBINED: [Pool; 1] = [("main", &[Role::Broker, Role::Controller], 3)];

/// A cluster with ready nodes, and with one listener whose security settings all have `enforcement_mode`.
fn running_cluster(
    context: &Context,
    key: &ClusterKey,
    pools: &[Pool],
    outcome: &Outcome,
    enforcement_mode: &str,
) -> Value {
    let ClusterKey { namespace, name } = key;
    let mut nodes = Vec::new();
    for (id, (pool, roles, _)) in (0..).zip(pools.iter().flat_map(|pool| std::iter::repeat_n(pool, pool.2))) {
        let node = format!("{name}-{pool}-{id}");
        let rack = format!("zone-{}", id % 3);
        nodes.push(json!({"id": id, "name": node, "pool": pool, "ready": true, "rack": rack}));
        let deployed = DeployedNode { image: Some(IMAGE.to_owned()), roles: roles.to_vec() };
        context.clusters.update_stats(key, |stats| stats.nodes.insert(id, deployed));
    }

    let days = [("cluster-ca", 3400), ("clients-ca", 3400), ("operator", 71), ("node", 64)];
    let expiries: Expiries =
        days.map(|(kind, days)| ((kind, format!("{name}-{kind}")), in_days(days))).into();
    context.metrics.certificates.set(namespace, name, expiries);

    let is_secured = enforcement_mode != "Absent";
    let mut cluster = resource(key, |_| {});
    cluster["status"] = json!({
        "conditions": outcome.conditions(&[], Some(1), time(0)),
        "clusterId": "q1Sh-9_ISia_zwGINzRvyQ",
        "nodes": nodes,
        "voters": [0, 1, 2],
        "security": {
            "protections": {
                "internal.tls": enforcement_mode, "internal.authentication": enforcement_mode, "authorization": enforcement_mode,
                "nodes": if is_secured { "Enforced" } else { "Absent" },
            },
            "authorities": [
                {"name": "clusterCa", "notAfter": time(3400 * 86_400).to_string(), "trustsFormer": false},
            ],
        },
        "listeners": [{
            "name": "internal", "type": "internal",
            "bootstrapServers": format!("{name}-internal.{namespace}.svc:9092"),
            "securityProtocol": if is_secured { "SASL_SSL" } else { "PLAINTEXT" },
            "saslMechanism": is_secured.then_some("SCRAM-SHA-512"),
        }],
    });
    cluster
}

fn add_tiering(status: &mut Value, image: &mut MetadataImage, topic: &str, bucket: &str) {
    let usage = json!({"remoteBytes": 3_i64 << 40, "copyLagBytes": 1 << 30, "copyLagSegments": 1});
    status["tieredStorage"] = json!({"location": format!("s3://{bucket}/tiered/"), "usage": usage});
    for (type_, is_true) in [(ConditionType::StoreReachable, true), (ConditionType::StoreFenced, false)] {
        let condition = conditions::build(type_, is_true, None, &[], Some(1), time(0));
        status["conditions"].as_array_mut().unwrap().push(json!(condition));
    }

    for (name, value) in
        [("remote.storage.enable", "true"), ("local.retention.ms", "3600000"), ("retention.ms", "-1")]
    {
        let record = ConfigRecord {
            resource_type: resource_type::TOPIC,
            resource_name: topic.into(),
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        image.apply(&record.into()).unwrap();
    }
}

fn add_traffic(
    context: &Context,
    key: &ClusterKey,
    records: u64,
    group: &str,
    brokers: std::ops::Range<i32>,
) {
    let rates = (-7..=0).zip([80, 85, 97, 92, 110, 104, 95, 100]).map(|(step, percent): (i64, u64)| {
        let records_in = records * percent / 100;
        Rates {
            at: NOW + step * 10_000,
            records_in,
            bytes_in: records_in * 512,
            bytes_out: records_in * 1024,
        }
    });
    let lag = Lag { name: group.to_owned(), members: 2, lag: 700, topic: Some(key.name.clone()) };
    let disk = Disk { volume: 0, total: 100 << 30, usable: 62 << 30, is_full: false };

    context.clusters.update_stats(key, |stats| {
        stats.rates = rates.collect();
        let lags = Lags { count: 1, top_groups: vec![lag], is_partial: false };
        stats.lags = Some((Instant::now(), Some(lags)));
        stats.disks = brokers.map(|id| (id, vec![disk.clone()])).collect();
    });
}

/// Topics with the replicas of each partition.
pub fn metadata(topics: &[(&str, &[&[i32]])]) -> MetadataImage {
    let mut fixture = FakeCluster::new(&[]);
    let version =
        FeatureLevelRecord { name: "metadata.version".into(), feature_level: 27, ..Default::default() };
    fixture.image.apply(&version.into()).unwrap();
    for (name, partitions) in topics.iter() {
        fixture.topic(name, partitions);
    }
    fixture.image
}

fn set_leader_and_isr(image: &mut MetadataImage, topic: &str, partition_id: i32, leader: i32, isr: &[i32]) {
    let topic_id = image.topics.by_name(topic).unwrap().id;
    let isr = Some(isr.to_vec());
    let record = PartitionChangeRecord { topic_id, partition_id, leader, isr, ..Default::default() };
    image.apply(&record.into()).unwrap();
}

fn resource(key: &ClusterKey, change: impl FnOnce(&mut Value)) -> Value {
    let mut cluster = cluster_json(change);
    cluster["metadata"] = json!({"namespace": key.namespace, "name": key.name});
    cluster
}

pub fn key(namespace: &str, name: &str) -> ClusterKey {
    ClusterKey { namespace: namespace.to_owned(), name: name.to_owned() }
}

/// `seconds` after [`NOW`].
fn time(seconds: i64) -> Timestamp {
    Timestamp::from_millisecond(NOW + seconds * 1000).unwrap()
}

fn in_days(days: i64) -> i64 {
    time(days * 86_400).as_second()
}
