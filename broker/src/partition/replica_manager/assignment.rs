//! Derives a local replica's settings from the metadata and the configuration.

use ottla_backup::state as backup_state;
use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_quorum::image::{MetadataImage, PartitionImage, directory_id};
use ottla_wire::Uuid;

use crate::config::{BrokerLayers, Config, TopicConfig};
use crate::partition::{Leadership, Throttled, has_tiering_state, is_internal};

/// A topic's effective config, including broker and cluster defaults.
pub(crate) fn topic_config(config: &Config, image: &MetadataImage, topic: &str) -> TopicConfig {
    let broker = image.configs.broker(config.node_id);
    let cluster = image.configs.default_broker();
    let layers = BrokerLayers { broker: &*broker, cluster: &*cluster, static_settings: &config.settings };
    let mut resolved = TopicConfig::resolve(&layers, &*image.configs.topic(topic));

    if is_internal(topic) || has_tiering_state(topic) {
        resolved.log.tiering = None;
    }
    resolved.log.is_downloading_backup = backup_state::is_downloading(image, topic);
    resolved.log.retention_hold_epoch = backup_state::held_below_epoch(image, topic);
    resolved
}

pub(super) fn leadership(
    config: &Config,
    (index, state): (i32, &PartitionImage),
    topic: &TopicConfig,
) -> Leadership {
    let is_listed =
        |replicas: &[String]| replicas.iter().any(|replica| matches_replica(replica, index, config.node_id));
    let configured = usize::try_from(topic.min_insync_replicas).unwrap_or(1);
    let max_min_isr = if is_enforced(Invariant::CountAddingReplicas) {
        usize::MAX
    } else {
        state.replicas.len() - state.adding_replicas.len()
    };

    Leadership {
        leader: state.leader,
        is_leader: state.leader == config.node_id,
        epoch: state.leader_epoch,
        partition_epoch: state.partition_epoch,
        isr: state.isr.clone(),
        elr: state.elr.clone(),
        replicas: state.replicas.clone(),
        adding_replicas: state.adding_replicas.len(),
        min_isr: configured.min(max_min_isr),
        durable_acks: topic.log.flush_messages == 1,
        throttled: Throttled {
            leading: is_listed(&topic.leader_throttled_replicas),
            following: is_listed(&topic.follower_throttled_replicas),
        },
    }
}

/// Whether an entry of `*.replication.throttled.replicas` (`*` or `partition:broker`) matches this replica.
fn matches_replica(entry: &str, partition: i32, broker: i32) -> bool {
    let equals = |text: &str, number: i32| text.parse() == Ok(number);
    entry == "*"
        || entry.split_once(':').is_some_and(|(index, id)| equals(index, partition) && equals(id, broker))
}

/// Whether a replica is assigned to one particular directory.
pub(super) fn is_specific_dir(assigned: Option<Uuid>) -> bool {
    assigned.is_some_and(|id| ![directory_id::UNASSIGNED, directory_id::MIGRATING].contains(&id))
}

/// Whether this replica may lead with its current log: it is in the ISR, the ELR or the last known ELR.
pub(super) fn is_electable(state: &PartitionImage, id: i32) -> bool {
    [&state.isr, &state.elr, &state.last_known_elr].iter().any(|replicas| replicas.contains(&id))
}

/// Whether this replica is in the ISR or the last known leader, and assigned to a specific directory. If that
/// directory is missing, the replica must not be recreated, because its empty log could be elected, and the
/// other replicas would then delete their records. The controller removes such a replica from the ELR.
pub(super) fn is_in_sync_in_assigned_dir(state: &PartitionImage, id: i32) -> bool {
    let is_last_known_leader = state.isr.is_empty() && state.last_known_elr.contains(&id);
    is_specific_dir(state.directory_of(id)) && (state.isr.contains(&id) || is_last_known_leader)
}
