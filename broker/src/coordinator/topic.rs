//! Creates a coordinator's internal topic when a client first looks up that coordinator.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_common::clock;
use ottla_controller::ControllerChannel;
use ottla_coordinators::placement::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use ottla_quorum::image::ClusterImage;
use ottla_wire::ErrorCode;
use ottla_wire::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};

use crate::config::Config;

/// The timeout of the CreateTopics request.
const TIMEOUT_MS: i32 = 30_000;
/// The minimum time between warnings that the topic cannot be created.
const WARN_INTERVAL_MS: i64 = 30_000;

/// Creates the topic from this node's configuration. Also succeeds if the topic already exists.
///
/// # Errors
/// The controller rejects the request, for example because there are fewer brokers than replicas.
pub async fn create_internal_topic(
    name: &str,
    config: &Config,
    mut controller: ControllerChannel,
) -> Result<(), ErrorCode> {
    let request = CreateTopicsRequest {
        topics: internal_topic(name, config, &controller.image().cluster).into_iter().collect(),
        timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    let response = controller.call(move |_| request).await.map_err(|error| {
        tracing::warn!(
            topic = name, %error,
            "failed to create internal topic; retrying when a client next needs it"
        );
        ErrorCode::NotController
    })?;

    let Some(result) = response.topics.first() else {
        return Err(ErrorCode::UnknownServerError);
    };
    match ErrorCode::try_from(result.error_code) {
        Ok(ErrorCode::None | ErrorCode::TopicAlreadyExists) => Ok(()),
        Ok(error) => {
            if should_warn() {
                tracing::warn!(topic = name, %error, message = result.error_message.as_deref().unwrap_or_default(),
                    "cannot create internal topic yet, so clients that need it must wait. If there are too \
                     few brokers, start more, or lower its replication factor \
                     (offsets.topic.replication.factor, transaction.state.log.replication.factor or \
                     share.coordinator.state.topic.replication.factor)");
            }
            Err(error)
        }
        Err(_) => Err(ErrorCode::UnknownServerError),
    }
}

/// Rate-limits the warning, because clients retry several times a second.
fn should_warn() -> bool {
    static LAST: AtomicI64 = AtomicI64::new(i64::MIN);
    let now = clock::monotonic_ms();
    let is_due = |last: i64| (now.saturating_sub(last) >= WARN_INTERVAL_MS).then_some(now);
    LAST.try_update(Ordering::Relaxed, Ordering::Relaxed, is_due).is_ok()
}

/// The definition of a coordinator's topic, or `None` for other names. The replication factor is not raised
/// later, so, as in Kafka, creation fails until there are enough brokers. The exception is a single-node
/// cluster, which uses one replica unless a replication factor is configured.
pub fn internal_topic(name: &str, config: &Config, cluster: &ClusterImage) -> Option<CreatableTopic> {
    let replicas = |key: &str, configured: i16| {
        if !config.settings.is_set(key) && is_single_node_cluster(config, cluster) { 1 } else { configured }
    };
    let offsets = &config.offsets;
    let transactions = &config.transaction_coordinator;
    let state_replicas =
        replicas("transaction.state.log.replication.factor", transactions.replication_factor);

    let mut settings = vec![("cleanup.policy", "compact".to_owned())];
    let (num_partitions, replication_factor, segment_bytes) = match name {
        OFFSETS_TOPIC => {
            settings.push(("compression.type", "producer".to_owned()));
            let replicas = replicas("offsets.topic.replication.factor", offsets.replication_factor);
            (offsets.num_partitions, replicas, offsets.segment_bytes)
        }
        TRANSACTIONS_TOPIC => {
            settings.push(("compression.type", "uncompressed".to_owned()));
            settings.push(("min.insync.replicas", transactions.min_isr.to_string()));
            settings.push(("unclean.leader.election.enable", "false".to_owned()));
            (transactions.num_partitions, state_replicas, transactions.segment_bytes)
        }
        // Defaults to the transaction log's replication settings: if those were lowered for a small cluster,
        // this topic needs the same.
        SHARE_STATE_TOPIC => {
            let share = &config.group.share.coordinator;
            let min_isr = share.min_isr.unwrap_or(transactions.min_isr);
            settings = vec![("cleanup.policy", "delete".to_owned()), ("retention.ms", "-1".to_owned())];
            settings.push(("compression.type", "producer".to_owned()));
            settings.push(("min.insync.replicas", min_isr.to_string()));
            (share.num_partitions, share.replication_factor.unwrap_or(state_replicas), share.segment_bytes)
        }
        _ => return None,
    };

    settings.push(("segment.bytes", segment_bytes.to_string()));
    let setting = |(name, value): (&str, String)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    };
    let configs = settings.into_iter().map(setting).collect();
    Some(CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor,
        configs,
        ..Default::default()
    })
}

/// Whether this node is both broker and controller, and no other node is registered or configured.
fn is_single_node_cluster(config: &Config, cluster: &ClusterImage) -> bool {
    let quorum = &config.quorum;
    let id = config.node_id;
    let has_both_roles = config.roles.broker && config.roles.controller;
    let expects_others =
        quorum.voters.iter().any(|voter| voter.id != id) || quorum.bootstrap_servers.len() > 1;
    let has_others = cluster.brokers.keys().chain(cluster.controllers.keys()).any(|other| *other != id);
    has_both_roles && !expects_others && !has_others
}

#[cfg(test)]
mod tests {
    use ottla_quorum::MetadataImage;
    use ottla_wire::records::metadata::RegisterBrokerRecord;

    use super::*;

    const REPLICATION_FACTOR: &str = "offsets.topic.replication.factor";

    fn offsets_topic(overrides: &[(&str, &str)], brokers: i32) -> CreatableTopic {
        topic_definition(OFFSETS_TOPIC, overrides, brokers)
    }

    #[test]
    fn the_transaction_topic_follows_the_config() {
        let shape = |overrides: &[(&str, &str)], brokers| {
            let topic = topic_definition(TRANSACTIONS_TOPIC, overrides, brokers);
            let value = |name: &str| topic.configs.iter().find(|config| &*config.name == name)?.value.clone();
            let min_isr = value("min.insync.replicas").unwrap();
            let segment = value("segment.bytes").unwrap();
            format!("{} {} {min_isr} {segment}", topic.num_partitions, topic.replication_factor)
        };

        assert_eq!([shape(&[], 1), shape(&[], 2)], ["50 1 2 104857600", "50 3 2 104857600"]);

        let changed = [
            ("transaction.state.log.num.partitions", "7"),
            ("transaction.state.log.replication.factor", "4"),
            ("transaction.state.log.min.isr", "3"),
            ("transaction.state.log.segment.bytes", "2000000"),
        ];
        assert_eq!(shape(&changed, 1), "7 4 3 2000000");
    }

    fn topic_definition(name: &str, overrides: &[(&str, &str)], brokers: i32) -> CreatableTopic {
        let mut image = MetadataImage::empty("cluster".into());
        for broker_id in 1..=brokers {
            image
                .apply(&RegisterBrokerRecord { broker_id, ..Default::default() }.into())
                .expect("a valid record");
        }
        internal_topic(name, &Config::from_overrides(overrides).expect("valid"), &image.cluster)
            .expect("internal")
    }

    #[test]
    fn the_offsets_topic_follows_the_config() {
        let changed = offsets_topic(
            &[("offsets.topic.num.partitions", "7"), ("offsets.topic.segment.bytes", "2000000")],
            1,
        );
        assert_eq!((changed.num_partitions, changed.replication_factor), (7, 1));
        let segment = changed.configs.iter().find(|config| &*config.name == "segment.bytes");
        assert_eq!(segment.and_then(|config| config.value.as_deref()), Some("2000000"));

        let explicit = offsets_topic(&[(REPLICATION_FACTOR, "3")], 1);
        assert_eq!(explicit.replication_factor, 3, "an explicit value is not lowered");
    }

    /// The replication factor is permanent, so it must not depend on which brokers happen to be up when the
    /// first group connects.
    #[test]
    fn only_a_single_node_cluster_lowers_the_default_replication_factor() {
        let replicas = |overrides: &[(&str, &str)], brokers| {
            let node = [
                ("process.roles", "broker,controller"),
                ("node.id", "1"),
                ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
                ("controller.listener.names", "CONTROLLER"),
                ("controller.quorum.bootstrap.servers", "localhost:9093"),
            ];
            offsets_topic(&[&node, overrides].concat(), brokers).replication_factor
        };

        assert_eq!(replicas(&[], 1), 1);
        for brokers in 2..5 {
            assert_eq!(replicas(&[], brokers), 3, "{brokers} brokers");
        }

        let three = "localhost:9093,localhost:9094,localhost:9095";
        assert_eq!(replicas(&[("controller.quorum.bootstrap.servers", three)], 1), 3, "the first of three");
        let voters = "1@localhost:9093,2@localhost:9094,3@localhost:9095";
        assert_eq!(replicas(&[("controller.quorum.voters", voters)], 1), 3, "the first of three");

        let broker = [("process.roles", "broker"), ("listeners", "PLAINTEXT://:9092")];
        assert_eq!(replicas(&broker, 1), 3, "a broker-only node may have peers");
        assert_eq!(replicas(&[(REPLICATION_FACTOR, "1")], 4), 1);
    }

    #[test]
    fn the_share_state_topic_defaults_to_the_transaction_topic_settings() {
        let shape = |overrides: &[(&str, &str)]| {
            let topic = topic_definition(SHARE_STATE_TOPIC, overrides, 1);
            let config = |name: &str| {
                topic
                    .configs
                    .iter()
                    .find(|entry| entry.name == name)
                    .unwrap()
                    .value
                    .as_deref()
                    .unwrap()
                    .to_owned()
            };
            (
                topic.num_partitions,
                topic.replication_factor,
                config("min.insync.replicas"),
                config("segment.bytes"),
            )
        };

        let transactions =
            [("transaction.state.log.replication.factor", "2"), ("transaction.state.log.min.isr", "1")];
        assert_eq!(shape(&transactions), (50, 2, "1".into(), "104857600".into()));

        let share_overrides = [
            ("share.coordinator.state.topic.num.partitions", "7"),
            ("share.coordinator.state.topic.replication.factor", "4"),
            ("share.coordinator.state.topic.min.isr", "3"),
            ("share.coordinator.state.topic.segment.bytes", "2000000"),
        ];
        assert_eq!(
            shape(&[&transactions[..], &share_overrides].concat()),
            (7, 4, "3".into(), "2000000".into())
        );
    }
}
