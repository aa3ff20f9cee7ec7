//! The entries of a streams group as records of `__consumer_offsets`, in Kafka 4.4's format.

use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::records::group::streams_group_current_member_assignment_value::TaskIds as AssignedIds;
use ottla_wire::records::group::streams_group_member_metadata_value::{Endpoint, KeyValue as Tag};
use ottla_wire::records::group::streams_group_metadata_value::LastAssignmentConfig;
use ottla_wire::records::group::streams_group_target_assignment_member_value::TaskIds as TargetIds;
use ottla_wire::records::group::{
    StreamsGroupCurrentMemberAssignmentKey as CurrentKey,
    StreamsGroupCurrentMemberAssignmentValue as CurrentValue, StreamsGroupMemberMetadataKey as MemberKey,
    StreamsGroupMemberMetadataValue as MemberValue, StreamsGroupMetadataKey as EpochKey,
    StreamsGroupMetadataValue as EpochValue, StreamsGroupTargetAssignmentMemberKey as TargetKey,
    StreamsGroupTargetAssignmentMemberValue as TargetValue,
    StreamsGroupTargetAssignmentMetadataKey as TargetEpochKey,
    StreamsGroupTargetAssignmentMetadataValue as TargetEpochValue, StreamsGroupTopologyKey as TopologyKey,
    StreamsGroupTopologyValue as TopologyValue,
};
use ottla_wire::{EncodeError, Record as _};

use super::{
    CurrentAssignment, Entry, EpochInputs, StreamsMember, Task, TaskRole, Tasks, Topology, by_subtopology,
};
use crate::group::Str;
use crate::group::modern::record::{decode_with, encode_pair};
use crate::group::modern::{AssignmentEpochs, GroupEpoch, MemberState, TargetEpoch};
use crate::group::record::copy_str;
use crate::record::{KeyValue, RecordError, decode_key};

/// Encodes an entry as a record key and value.
///
/// # Errors
/// A string or an array is too long for the format.
pub fn encode(group: &Str, entry: &Entry) -> Result<KeyValue, EncodeError> {
    let group_id = group.clone();
    match entry {
        Entry::Epoch(value) => encode_pair(&EpochKey { group_id }, value.as_ref().map(epoch_value)),
        Entry::Member(id, value) => {
            encode_pair(&MemberKey { group_id, member_id: id.clone() }, value.as_deref().map(member_value))
        }
        Entry::TargetEpoch(value) => encode_pair(&TargetEpochKey { group_id }, value.map(target_epoch_value)),
        Entry::TargetAssignment(id, value) => {
            encode_pair(&TargetKey { group_id, member_id: id.clone() }, value.as_deref().map(target_value))
        }
        Entry::CurrentAssignment(id, value) => {
            encode_pair(&CurrentKey { group_id, member_id: id.clone() }, value.as_deref().map(current_value))
        }
        Entry::TypeSpecific(value) => {
            encode_pair(&TopologyKey { group_id }, value.as_ref().map(|topology| topology.value().clone()))
        }
    }
}

/// Decodes a record into the group ID and entry. Returns `None` if `kind` is not a streams group record type.
/// The entry keeps the `value` buffer alive.
///
/// # Errors
/// The key or value is malformed.
pub fn decode(kind: i16, key: Bytes, value: Option<Bytes>) -> Result<Option<(Str, Entry)>, RecordError> {
    let (group, entry) = match kind {
        EpochKey::API_KEY => {
            (decode_key::<EpochKey>(key)?.group_id, Entry::Epoch(decode_with(value, epoch)?))
        }
        TopologyKey::API_KEY => {
            (decode_key::<TopologyKey>(key)?.group_id, Entry::TypeSpecific(decode_with(value, topology)?))
        }
        TargetEpochKey::API_KEY => (
            decode_key::<TargetEpochKey>(key)?.group_id,
            Entry::TargetEpoch(decode_with(value, target_epoch)?),
        ),
        MemberKey::API_KEY => {
            let MemberKey { group_id, member_id } = decode_key(key)?;
            (group_id, Entry::Member(copy_str(&member_id), decode_with(value, member)?.map(Arc::new)))
        }
        TargetKey::API_KEY => {
            let TargetKey { group_id, member_id } = decode_key(key)?;
            (
                group_id,
                Entry::TargetAssignment(copy_str(&member_id), decode_with(value, target)?.map(Arc::new)),
            )
        }
        CurrentKey::API_KEY => {
            let CurrentKey { group_id, member_id } = decode_key(key)?;
            (
                group_id,
                Entry::CurrentAssignment(
                    copy_str(&member_id),
                    decode_with(value, current_assignment)?.map(Arc::new),
                ),
            )
        }
        _ => return Ok(None),
    };
    Ok(Some((copy_str(&group), entry)))
}

fn topology(value: &TopologyValue) -> Arc<Topology> {
    Arc::new(Topology::new(value.epoch, value.subtopologies.clone()))
}

fn epoch_value(GroupEpoch { epoch, metadata_hash, inputs }: &GroupEpoch<EpochInputs>) -> EpochValue {
    let config = |(key, value): (&Str, &Str)| LastAssignmentConfig {
        key: key.clone(),
        value: value.clone(),
        ..Default::default()
    };

    EpochValue {
        epoch: *epoch,
        metadata_hash: *metadata_hash,
        validated_topology_epoch: inputs.validated_topology,
        last_assignment_configs: Some(inputs.configs.iter().map(config).collect()),
        stored_description_topology_epoch: inputs.description_epochs.0,
        failed_description_topology_epoch: inputs.description_epochs.1,
        ..Default::default()
    }
}

fn epoch(value: &EpochValue) -> GroupEpoch<EpochInputs> {
    let configs = value.last_assignment_configs.iter().flatten();
    let inputs = EpochInputs {
        validated_topology: value.validated_topology_epoch,
        configs: configs.map(|config| (config.key.clone(), config.value.clone())).collect(),
        description_epochs: (
            value.stored_description_topology_epoch,
            value.failed_description_topology_epoch,
        ),
    };
    GroupEpoch { epoch: value.epoch, metadata_hash: value.metadata_hash, inputs }
}

fn target_epoch_value(target: TargetEpoch) -> TargetEpochValue {
    TargetEpochValue {
        assignment_epoch: target.epoch,
        assignment_timestamp: target.timestamp_ms,
        ..Default::default()
    }
}

fn target_epoch(value: &TargetEpochValue) -> TargetEpoch {
    TargetEpoch { epoch: value.assignment_epoch, timestamp_ms: value.assignment_timestamp }
}

fn member_value(member: &StreamsMember) -> MemberValue {
    let member = member.clone();
    MemberValue {
        instance_id: member.instance_id,
        rack_id: member.rack_id,
        client_id: member.client_id,
        client_host: member.client_host,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        topology_epoch: member.topology_epoch,
        process_id: member.process_id,
        user_endpoint: member.endpoint.map(|(host, port)| Endpoint { host, port, ..Default::default() }),
        client_tags: member
            .tags
            .into_iter()
            .map(|(key, value)| Tag { key, value, ..Default::default() })
            .collect(),
        ..Default::default()
    }
}

fn member(value: &MemberValue) -> StreamsMember {
    let value = value.clone();
    StreamsMember {
        instance_id: value.instance_id,
        rack_id: value.rack_id,
        client_id: value.client_id,
        client_host: value.client_host,
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        topology_epoch: value.topology_epoch,
        process_id: value.process_id,
        endpoint: value.user_endpoint.map(|endpoint| (endpoint.host, endpoint.port)),
        tags: value.client_tags.into_iter().map(|tag| (tag.key, tag.value)).collect(),
    }
}

fn target_value(target: &Tasks) -> TargetValue {
    let ids = |(subtopology_id, partitions)| TargetIds { subtopology_id, partitions, ..Default::default() };
    let [active_tasks, standby_tasks, warmup_tasks] =
        TaskRole::ALL.map(|role| by_subtopology(target, role).into_iter().map(ids).collect());
    TargetValue { active_tasks, standby_tasks, warmup_tasks, ..Default::default() }
}

fn target(value: &TargetValue) -> Tasks {
    let mut tasks = Tasks::new();
    for (role, all) in
        TaskRole::ALL.into_iter().zip([&value.active_tasks, &value.standby_tasks, &value.warmup_tasks])
    {
        for ids in all {
            tasks.extend(
                ids.partitions.iter().map(|index| Task { id: (ids.subtopology_id.clone(), *index), role }),
            );
        }
    }
    tasks
}

fn current_value(current: &CurrentAssignment) -> CurrentValue {
    let task_ids = |assignment: &AssignmentEpochs<Task>, role| {
        let mut epochs = assignment.iter().filter(|(task, _)| task.role == role).map(|(_, epoch)| *epoch);
        let ids = |(subtopology_id, partitions): (Str, Vec<i32>)| {
            let assignment_epochs =
                (role == TaskRole::Active).then(|| epochs.by_ref().take(partitions.len()).collect());
            AssignedIds { subtopology_id, partitions, assignment_epochs, ..Default::default() }
        };
        by_subtopology(assignment.keys(), role).into_iter().map(ids).collect()
    };

    CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: match current.state {
            MemberState::Stable => 1,
            MemberState::Unrevoked => 2,
            MemberState::Unreleased => 3,
        },
        active_tasks: task_ids(&current.assigned, TaskRole::Active),
        standby_tasks: task_ids(&current.assigned, TaskRole::Standby),
        warmup_tasks: task_ids(&current.assigned, TaskRole::Warmup),
        active_tasks_pending_revocation: task_ids(&current.revoking, TaskRole::Active),
        standby_tasks_pending_revocation: task_ids(&current.revoking, TaskRole::Standby),
        warmup_tasks_pending_revocation: task_ids(&current.revoking, TaskRole::Warmup),
        ..Default::default()
    }
}

fn current_assignment(value: &CurrentValue) -> CurrentAssignment {
    let assignment = |by_role: [&Vec<AssignedIds>; 3]| {
        let mut assignment = AssignmentEpochs::new();
        for (role, ids) in TaskRole::ALL
            .into_iter()
            .zip(by_role)
            .flat_map(|(role, all)| all.iter().map(move |ids| (role, ids)))
        {
            // Kafka 4.1 does not store per-task assignment epochs.
            let default_epoch = if role == TaskRole::Active { value.member_epoch.max(0) } else { 0 };
            let epochs = ids
                .assignment_epochs
                .iter()
                .flatten()
                .copied()
                .filter(|_| role == TaskRole::Active)
                .chain(std::iter::repeat(default_epoch));
            assignment.extend(
                ids.partitions
                    .iter()
                    .map(|index| Task { id: (ids.subtopology_id.clone(), *index), role })
                    .zip(epochs),
            );
        }
        assignment
    };

    CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: match value.state {
            1 => MemberState::Stable,
            3 => MemberState::Unreleased,
            _ => MemberState::Unrevoked,
        },
        assigned: assignment([&value.active_tasks, &value.standby_tasks, &value.warmup_tasks]),
        revoking: assignment([
            &value.active_tasks_pending_revocation,
            &value.standby_tasks_pending_revocation,
            &value.warmup_tasks_pending_revocation,
        ]),
    }
}
