//! Share group membership. There is no revocation step, because members can share a partition.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_wire::messages::ShareGroupHeartbeatRequest;
use ottla_wire::{Str, Uuid};

use crate::client::{Client, ClientError, Result, check};
use crate::consumer::member::requires_rejoin;
use crate::consumer::{PeriodicTimer, member_id};

/// Special member epochs, to join and to leave.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

pub struct Member {
    /// The next heartbeat. It always carries the full member state, so that a lost response does no harm.
    request: ShareGroupHeartbeatRequest,
    /// Whether the coordinator may have registered this member.
    has_sent_heartbeat: bool,
    pub heartbeat: PeriodicTimer,
    /// The assignment, as topic IDs and partition indexes.
    pub assigned: BTreeSet<(Uuid, i32)>,
}

impl Member {
    /// Creates a member that has not joined yet.
    pub fn new(group_id: Str, topic: Str, rack_id: Option<Str>) -> Self {
        let request = ShareGroupHeartbeatRequest {
            group_id,
            member_id: member_id(),
            member_epoch: JOIN_EPOCH,
            rack_id,
            subscribed_topic_names: Some(vec![topic]),
            ..Default::default()
        };
        Self {
            request,
            has_sent_heartbeat: false,
            heartbeat: PeriodicTimer::new(Duration::ZERO),
            assigned: BTreeSet::new(),
        }
    }

    pub fn id(&self) -> &Str {
        &self.request.member_id
    }

    /// Sends a heartbeat, which also joins the group. A fenced member rejoins with its next heartbeat.
    pub async fn send_heartbeat(&mut self, client: &Client) -> Result<()> {
        self.has_sent_heartbeat = true;
        let response = client
            .send_to_coordinator(&self.request.group_id, &self.request, |response| response.error_code)
            .await?;
        match check(response.error_code, response.error_message.as_ref()).map_err(ClientError::from) {
            Err(error) if requires_rejoin(&error) => {
                (self.request.member_epoch, self.heartbeat) =
                    (JOIN_EPOCH, PeriodicTimer::new(client.backoff));
                self.assigned.clear();
                return Ok(());
            }
            checked => checked?,
        }

        self.request.member_epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assigned = topics
                .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
                .collect();
        }

        // A new group's partitions become assignable shortly after the first heartbeat, so use a shorter
        // interval while the assignment is empty.
        let interval = Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
        let backoff = (self.heartbeat.interval * 2).max(client.backoff);
        self.heartbeat =
            PeriodicTimer::new(if self.assigned.is_empty() { interval.min(backoff) } else { interval });
        Ok(())
    }

    pub async fn leave(self, client: &Client) -> Result<()> {
        if self.has_sent_heartbeat {
            let request = ShareGroupHeartbeatRequest { member_epoch: LEAVE_EPOCH, ..self.request };
            client.send_to_coordinator(&request.group_id, &request, |response| response.error_code).await?;
        }
        Ok(())
    }
}
