//! The requests of tools and the operator, and their responses, as release 0.3.0 encodes them. The release
//! after 0.4.0 no longer needs them.

use std::collections::BTreeMap;

use ottla_log::TimestampMs;
use ottla_wire::RawTaggedField;
use ottla_wire::messages::DescribeClusterRequest;
use ottla_wire::private_tags::{BACKUP_DETAILS, BACKUP_MESSAGE, BACKUP_PROBLEMS};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::binary::{self, BinaryRequest};
use super::{BackupStatus, Format as _, Postcard, ProblemKind, StatusRequest, TopicRestored, find};
use crate::error::BackupError;
use crate::history::RestorePointSelector;
use crate::restore::{TenantGrant, TopicRestore};
use crate::state::LostRange;

/// The kinds that travel in [`BACKUP_PROBLEMS`]. A kind's position is its code.
const PROBLEMS_BY_CODE: [ProblemKind; 5] = [
    ProblemKind::PointsDamaged,
    ProblemKind::StoreCheckFailing,
    ProblemKind::StoreUnchecked,
    ProblemKind::SourceInUse,
    ProblemKind::OutdatedAllowed,
];

/// The only status request that release 0.3.0 answers with just the permission `Describe`.
pub fn status_request() -> DescribeClusterRequest {
    let unknown_tagged_fields = vec![binary::field(BACKUP_MESSAGE, &BinaryRequest::Status(StatusRequest))];
    DescribeClusterRequest { unknown_tagged_fields, ..Default::default() }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReleasedRestore {
    source: Option<String>,
    topic: String,
    new_name: String,
    point: RestorePointSelector,
    group_offsets: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReleasedTenantRestore {
    restore: ReleasedRestore,
    allows_damaged: bool,
    granted_at: TimestampMs,
}

/// `None` if release 0.3.0 would do more than the request allows: it cannot choose a tenant's groups.
pub(super) fn restore_request(request: &TopicRestore) -> Option<BinaryRequest> {
    let restore = ReleasedRestore {
        source: request.source.clone(),
        topic: request.topic.clone(),
        new_name: request.new_name.clone(),
        point: request.point,
        group_offsets: request.restores_offsets() && request.tenant.is_none(),
    };

    let allows_damaged = request.allows_damaged;
    match &request.tenant {
        Some(_) if request.group_offsets == Some(true) => None,
        Some(TenantGrant { granted_at, .. }) => {
            let request = ReleasedTenantRestore { restore, allows_damaged, granted_at: *granted_at };
            Some(BinaryRequest::RestoreTenantTopic(request))
        }
        None if allows_damaged => Some(BinaryRequest::RestoreDamagedTopic(restore)),
        None => Some(BinaryRequest::RestoreTopic(restore)),
    }
}

impl ReleasedRestore {
    pub(super) fn upgrade(self, allows_damaged: bool) -> TopicRestore {
        let Self { source, topic, new_name, point, group_offsets } = self;
        let group_offsets = Some(group_offsets);
        TopicRestore { source, topic, new_name, point, group_offsets, allows_damaged, ..Default::default() }
    }
}

impl ReleasedTenantRestore {
    pub(super) fn upgrade(self) -> TopicRestore {
        let tenant = Some(TenantGrant { prefix: String::new(), granted_at: self.granted_at });
        TopicRestore { tenant, group_offsets: Some(false), ..self.restore.upgrade(self.allows_damaged) }
    }
}

/// A successful response that release 0.3.0 has too.
pub(super) trait ReleasedResponse: Sized {
    fn to_released(&self) -> Vec<RawTaggedField>;
    fn from_released(fields: &[RawTaggedField]) -> Result<Self, BackupError>;
}

impl ReleasedResponse for TimestampMs {
    fn to_released(&self) -> Vec<RawTaggedField> {
        vec![success(self)]
    }

    fn from_released(fields: &[RawTaggedField]) -> Result<Self, BackupError> {
        Postcard::read(fields)
    }
}

impl ReleasedResponse for Vec<String> {
    fn to_released(&self) -> Vec<RawTaggedField> {
        vec![success(self)]
    }

    fn from_released(fields: &[RawTaggedField]) -> Result<Self, BackupError> {
        Postcard::read(fields)
    }
}

/// The ID of each other backup, and whether it has the same name.
type EarlierBackups = Vec<(String, bool)>;

/// The response to a name.
impl ReleasedResponse for () {
    fn to_released(&self) -> Vec<RawTaggedField> {
        vec![success(&EarlierBackups::new())]
    }

    fn from_released(fields: &[RawTaggedField]) -> Result<Self, BackupError> {
        Postcard::read(fields).map(|_: EarlierBackups| ())
    }
}

impl ReleasedResponse for TopicRestored {
    fn to_released(&self) -> Vec<RawTaggedField> {
        let Self { point, bytes, hold_until, groups, warnings, lost } = self;
        vec![success(&(point, bytes, hold_until, groups)), binary::field(BACKUP_DETAILS, &(warnings, lost))]
    }

    fn from_released(fields: &[RawTaggedField]) -> Result<Self, BackupError> {
        let (point, bytes, hold_until, groups) = Postcard::read(fields)?;
        let (warnings, lost) = optional(fields, BACKUP_DETAILS)?;
        Ok(Self { point, bytes, hold_until, groups, warnings, lost })
    }
}

#[derive(Serialize, Deserialize)]
struct Status {
    is_coordinator: bool,
    oldest_point: Option<TimestampMs>,
    newest_point: Option<TimestampMs>,
    problem: Option<BackupError>,
    restored_point: Option<TimestampMs>,
    revoked: Vec<String>,
    downloading: Vec<String>,
    remaining_bytes: u64,
    download_problem: Option<BackupError>,
}

#[derive(Default, Serialize, Deserialize)]
struct StatusDetails {
    is_enabled: bool,
    point_age_ms: u64,
    index_bytes: u64,
    problems: BTreeMap<ProblemKind, String>,
    lost: Vec<LostRange>,
    holds: BTreeMap<String, TimestampMs>,
}

impl ReleasedResponse for BackupStatus {
    fn to_released(&self) -> Vec<RawTaggedField> {
        let mut problems = self.problems.clone();
        let mut by_code = BTreeMap::<usize, String>::new();
        for (code, kind) in PROBLEMS_BY_CODE.iter().enumerate() {
            by_code.extend(problems.remove(kind).map(|message| (code, message)));
        }

        let status = Status {
            is_coordinator: self.is_coordinator,
            oldest_point: self.oldest_point,
            newest_point: self.newest_point,
            problem: self.problem.clone(),
            restored_point: self.restored_point,
            revoked: self.revoked.clone(),
            downloading: self.downloading.clone(),
            remaining_bytes: self.remaining_bytes,
            download_problem: self.download_problem.clone(),
        };
        let details = StatusDetails {
            is_enabled: self.is_enabled,
            point_age_ms: self.point_age_ms,
            index_bytes: self.index_bytes,
            problems,
            lost: self.lost.clone(),
            holds: self.holds.clone(),
        };

        let mut fields = vec![success(&status), binary::field(BACKUP_DETAILS, &details)];
        if !by_code.is_empty() {
            fields.push(binary::field(BACKUP_PROBLEMS, &by_code));
        }
        fields
    }

    fn from_released(fields: &[RawTaggedField]) -> Result<Self, BackupError> {
        let status: Status = Postcard::read(fields)?;
        let mut details: StatusDetails = optional(fields, BACKUP_DETAILS)?;
        for (code, message) in optional::<BTreeMap<usize, String>>(fields, BACKUP_PROBLEMS)? {
            details.problems.extend(PROBLEMS_BY_CODE.get(code).map(|kind| (*kind, message)));
        }

        Ok(Self {
            is_enabled: details.is_enabled,
            is_coordinator: status.is_coordinator,
            oldest_point: status.oldest_point,
            newest_point: status.newest_point,
            problem: status.problem,
            point_age_ms: details.point_age_ms,
            index_bytes: details.index_bytes,
            definition: None,
            problems: details.problems,
            restored_point: status.restored_point,
            revoked: status.revoked,
            downloading: status.downloading,
            remaining_bytes: status.remaining_bytes,
            download_problem: status.download_problem,
            lost: details.lost,
            holds: details.holds,
        })
    }
}

fn success(response: &impl Serialize) -> RawTaggedField {
    binary::field(BACKUP_MESSAGE, &Ok::<_, BackupError>(response))
}

fn optional<T: DeserializeOwned + Default>(fields: &[RawTaggedField], tag: u32) -> Result<T, BackupError> {
    find(fields, tag).map_or_else(|| Ok(T::default()), binary::read)
}
