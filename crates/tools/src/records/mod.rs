//! Decodes metadata, control and coordinator records to JSON.

mod schema;

use anyhow::Context as _;
use bytes::Bytes;
use ottla_wire::batch::BatchRecord;
use ottla_wire::records::{decode_frame, split_prefix};

pub use schema::Json;
use schema::Schema;

/// The metadata log's control record types, starting at type 2: Kafka's label and the schema name.
const CONTROL: [(&str, &str); 5] = [
    ("LeaderChange:", "LeaderChangeMessage"),
    ("SnapshotHeader", "SnapshotHeaderRecord"),
    ("SnapshotFooter", "SnapshotFooterRecord"),
    ("KRaftVersion", "KRaftVersionRecord"),
    ("KRaftVoters", "VotersRecord"),
];

/// Transaction state names, indexed by code.
const TRANSACTION_STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

/// Decodes a metadata log record.
pub fn metadata(value: Bytes) -> anyhow::Result<Json> {
    let frame = decode_frame(value)?;
    let schema = Schema::by_api_key("metadata", frame.api_key).with_context(|| {
        format!("unknown metadata record type {}: a newer version may have written it", frame.api_key)
    })?;

    let letters = schema
        .name
        .chars()
        .flat_map(|letter| letter.is_uppercase().then_some('_').into_iter().chain(letter.to_uppercase()));
    let name = letters.skip(1).collect::<String>();

    Ok(Json::object([
        ("type", Json::of(name)),
        ("version", Json::of(frame.version)),
        ("data", schema.read(frame.body, frame.version)?),
    ]))
}

/// Formats a control record.
pub fn control(record: &BatchRecord) -> anyhow::Result<String> {
    let (kind, _) = split_prefix(split_prefix(record.key.clone().unwrap_or_default())?.1)?;
    let value = record.value.clone().unwrap_or_default();
    let (version, body) = split_prefix(value.clone())?;

    if let 0 | 1 = kind {
        let epoch = ottla_wire::Decoder::new(body).i32()?;
        return Ok(format!(
            "endTxnMarker: {} coordinatorEpoch: {epoch}",
            if kind == 0 { "ABORT" } else { "COMMIT" }
        ));
    }

    match (2..)
        .zip(CONTROL)
        .find(|(known, _)| *known == kind)
        .and_then(|(_, (label, name))| Some((label, Schema::by_name(name)?)))
    {
        Some((label, schema)) => Ok(format!("{label} {}", schema.read(value, version)?)),
        None => Ok(format!("controlType: UNKNOWN({kind})")),
    }
}

/// A record of `__consumer_offsets`, `__share_group_state` or `__transaction_state`.
pub struct CoordinatorRecord {
    /// The record type.
    pub kind: i16,
    /// The decoded key.
    pub key: Json,
    /// The value's version and fields. `None` for a tombstone.
    pub value: Option<(i16, Json)>,
}

/// A decoder for the records of one coordinator topic.
pub type RecordDecoder = fn(&BatchRecord) -> anyhow::Result<Option<CoordinatorRecord>>;

impl CoordinatorRecord {
    /// Decodes a `__consumer_offsets` record. Returns `None` for an unknown type.
    pub fn decode_group(record: &BatchRecord) -> anyhow::Result<Option<Self>> {
        Self::read(record, |kind| {
            Schema::by_api_key("coordinator-key", kind).zip(Schema::by_api_key("coordinator-value", kind))
        })
    }

    /// Decodes a `__share_group_state` record. Returns `None` for an unknown type.
    pub fn decode_share(record: &BatchRecord) -> anyhow::Result<Option<Self>> {
        Self::read(record, |kind| match kind {
            0 => Schema::by_name("ShareSnapshotKey").zip(Schema::by_name("ShareSnapshotValue")),
            1 => Schema::by_name("ShareUpdateKey").zip(Schema::by_name("ShareUpdateValue")),
            _ => None,
        })
    }

    /// Decodes a `__transaction_state` record. Returns `None` for an unknown type.
    pub fn decode_transaction(record: &BatchRecord) -> anyhow::Result<Option<Self>> {
        let schemas = Schema::by_name("TransactionLogKey").zip(Schema::by_name("TransactionLogValue"));
        let mut decoded = Self::read(record, |kind| schemas.filter(|_| kind == 0))?;

        let value = decoded.as_mut().and_then(|decoded| decoded.value.as_mut());
        if let Some(state) = value.and_then(|(_, fields)| fields.field("transactionStatus")) {
            let number = state.to_string();
            let name = number.parse().ok().and_then(|index: usize| TRANSACTION_STATES.get(index));
            *state = Json::of(name.copied().unwrap_or(&number));
        }
        Ok(decoded)
    }

    fn read(
        record: &BatchRecord,
        schemas: impl Fn(i16) -> Option<(&'static Schema, &'static Schema)>,
    ) -> anyhow::Result<Option<Self>> {
        let (kind, key) = split_prefix(record.key.clone().context("the record has no key")?)?;
        let Some((key_schema, value_schema)) = schemas(kind) else { return Ok(None) };

        let value = record.value.clone().map(|value| {
            let (version, body) = split_prefix(value)?;
            anyhow::Ok((version, value_schema.read(body, version)?))
        });
        Ok(Some(Self { kind, key: key_schema.read(key, 0)?, value: value.transpose()? }))
    }

    /// Replaces the raw subscription and assignment of each classic consumer group member with the decoded
    /// form.
    pub fn decode_members(&mut self) -> Option<()> {
        let (_, group) = self.value.as_mut()?;
        group.field("protocolType").filter(|kind| kind.to_string() == "\"consumer\"")?;
        let Json::List(members) = group.field("members")? else { return None };

        for member in members {
            decode_field(member, "subscription", "ConsumerProtocolSubscription");
            decode_field(member, "assignment", "ConsumerProtocolAssignment");
        }
        Some(())
    }
}

fn decode_field(member: &mut Json, field: &str, schema: &str) -> Option<()> {
    let field = member.field(field)?;
    let Json::Bytes(bytes) = field else { return None };
    let (version, body) = split_prefix(bytes.clone()).ok()?;
    *field = Schema::by_name(schema)?.read(body, version).ok()?;
    Some(())
}
