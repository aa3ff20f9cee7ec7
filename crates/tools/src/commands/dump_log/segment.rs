//! Prints the batches and records of a log segment or metadata snapshot.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _};
use std::path::Path;

use bytes::Bytes;
use clap::Args;
use ottla_wire::batch::{Batch, BatchHeader, BatchRecord, LOG_OVERHEAD};
use serde_json::json;

use super::{parse_file_name, show};
use crate::commands::console_consumer::Deserializer;
use crate::consumer::records_of;
use crate::output::{Output, joined};
use crate::records::{self, CoordinatorRecord, Json, RecordDecoder};

/// Options for dumping log segments.
#[derive(Debug, Args)]
#[group(skip)]
pub struct SegmentDumpOptions {
    /// Print each record, not only each batch
    #[arg(long)]
    deep_iteration: bool,
    /// Print each record with its key and value
    #[arg(long)]
    print_data_log: bool,
    /// Decode records as __consumer_offsets records
    #[arg(long)]
    offsets_decoder: bool,
    /// Decode records as __transaction_state records
    #[arg(long)]
    transaction_log_decoder: bool,
    /// Decode records as __share_group_state records
    #[arg(long)]
    share_group_state_decoder: bool,
    /// Decode records as __cluster_metadata records
    #[arg(long)]
    cluster_metadata_decoder: bool,
    /// One of Kafka's decoders for keys, such as LongDecoder
    #[arg(long, value_name = "CLASS", value_parser = Deserializer::of_class)]
    key_decoder_class: Option<Deserializer>,
    /// One of Kafka's decoders for values
    #[arg(long, value_name = "CLASS", value_parser = Deserializer::of_class)]
    value_decoder_class: Option<Deserializer>,
    /// Omit the offsets, timestamps and sizes of records
    #[arg(long)]
    skip_record_metadata: bool,
    /// Print only the batches within this many bytes
    #[arg(long, value_name = "BYTES")]
    max_bytes: Option<u64>,
}

/// Reads the next batch. Returns `None` at the end of the file, or if the bytes are not a batch.
pub fn next_batch(file: &mut impl Read) -> io::Result<Option<Batch>> {
    let mut bytes = Vec::new();
    file.take(LOG_OVERHEAD as u64).read_to_end(&mut bytes)?;
    let length = bytes.last_chunk().map_or(0, |length| u32::from_be_bytes(*length));
    file.take(length.into()).read_to_end(&mut bytes)?;
    Ok(Batch::parse(&bytes.into()).ok())
}

/// Iterates over the batches, starting at a byte position.
pub fn batches_from(file: &File, position: u32) -> io::Result<impl Iterator<Item = Batch>> {
    let mut reader = BufReader::new(file);
    reader.seek(io::SeekFrom::Start(position.into()))?;
    Ok(std::iter::from_fn(move || next_batch(&mut reader).ok().flatten()))
}

impl SegmentDumpOptions {
    pub(super) fn dump(&self, path: &Path, out: Output) -> anyhow::Result<()> {
        out.text(match parse_file_name(path) {
            Err(_) if path.ends_with("bootstrap.checkpoint") => "KRaft bootstrap snapshot".to_owned(),
            Ok((offset, Some(epoch))) => format!("Snapshot end offset: {offset}, epoch: {epoch}"),
            numbers => format!("Log starting offset: {}", numbers?.0),
        });

        let file = File::open(path)?;
        let size = file.metadata()?.len();
        let mut position = 0;
        let mut reader = BufReader::new(file.take(self.max_bytes.unwrap_or(size)));
        while let Some(batch) = next_batch(&mut reader)? {
            show_batch(&batch, position, out)?;
            if self.deep_iteration || self.shows_contents() {
                records_of(&batch)?.try_for_each(|record| self.show_record(&batch.header, &record?, out))?;
            }
            position += batch.bytes.len() as u64;
        }

        if position < size && self.max_bytes.is_none() {
            let name = path.file_name().unwrap_or_default().display();
            out.result(
                &json!({"invalidBytes": size - position}),
                format!("Found {} invalid bytes at the end of {name}", size - position),
            );
        }
        Ok(())
    }

    /// Whether the whole file is read.
    pub(super) fn reads_whole_file(&self) -> bool {
        self.max_bytes.is_none()
    }

    fn coordinator_decoder(&self) -> Option<RecordDecoder> {
        match () {
            () if self.offsets_decoder => Some(CoordinatorRecord::decode_group),
            () if self.transaction_log_decoder => Some(CoordinatorRecord::decode_transaction),
            () if self.share_group_state_decoder => Some(CoordinatorRecord::decode_share),
            () => None,
        }
    }

    fn shows_contents(&self) -> bool {
        let has_decoder = self.key_decoder_class.or(self.value_decoder_class).is_some();
        let is_internal = self.coordinator_decoder().is_some() || self.cluster_metadata_decoder;
        self.print_data_log || is_internal || has_decoder
    }

    fn show_record(&self, header: &BatchHeader, record: &BatchRecord, out: Output) -> anyhow::Result<()> {
        let size = |field: &Option<Bytes>| {
            field.as_ref().and_then(|bytes| i64::try_from(bytes.len()).ok()).unwrap_or(-1)
        };
        let sequence = if header.base_sequence < 0 {
            -1
        } else {
            header.base_sequence.wrapping_add(record.offset_delta) & i32::MAX
        };
        let names: Vec<_> = record.headers.iter().map(|(name, _)| &**name).collect();
        let control = header.is_control().then(|| records::control(record)).transpose()?;
        let (key, payload) =
            if self.shows_contents() && !header.is_control() { self.contents(record)? } else { (None, None) };

        let metadata = format!(
            "offset: {} {:?}: {} keySize: {} valueSize: {} sequence: {sequence} headerKeys: [{}]",
            record.offset,
            header.timestamp_type(),
            record.timestamp,
            size(&record.key),
            size(&record.value),
            names.join(","),
        );
        let metadata =
            [Some(metadata), control.clone()].map(|part| part.filter(|_| !self.skip_record_metadata));
        let contents = [("key", &key), ("payload", &payload)]
            .map(|(name, text)| text.as_ref().map(|text| format!("{name}: {text}")));
        let line = joined(metadata.into_iter().chain(contents).flatten(), " ");

        let json = json!({"offset": record.offset, "timestamp": record.timestamp, "headerKeys": names, "control": control, "key": key, "payload": payload});
        out.result(&json, if line.is_empty() { line } else { format!("| {line}") });
        Ok(())
    }

    /// Decodes the key and the value. An internal record that cannot be decoded does not abort the dump.
    fn contents(&self, record: &BatchRecord) -> anyhow::Result<(Option<String>, Option<String>)> {
        let skipped = |error: anyhow::Error| format!("Error at offset {}, skipping. {error}", record.offset);
        if let Some(read) = self.coordinator_decoder() {
            return Ok(read(record)
                .and_then(key_and_value)
                .unwrap_or_else(|error| (Some(skipped(error)), None)));
        }

        if self.cluster_metadata_decoder {
            return Ok((
                None,
                Some(
                    records::metadata(record.value.clone().unwrap_or_default())
                        .map_or_else(skipped, |json| json.to_string()),
                ),
            ));
        }

        let decoded = |field: &Option<Bytes>, decoder: Option<Deserializer>| {
            field.as_ref().map(|bytes| decoder.unwrap_or(Deserializer::String).text(bytes)).transpose()
        };
        Ok((decoded(&record.key, self.key_decoder_class)?, decoded(&record.value, self.value_decoder_class)?))
    }
}

fn key_and_value(record: Option<CoordinatorRecord>) -> anyhow::Result<(Option<String>, Option<String>)> {
    let mut record = record.ok_or_else(|| anyhow::anyhow!("unknown record type"))?;
    record.decode_members();

    let to_json = |name, number: i16, data| {
        Json::object([(name, Json::of(number.to_string())), ("data", data)]).to_string()
    };
    let value =
        record.value.map_or("<DELETE>".to_owned(), |(version, data)| to_json("version", version, data));
    Ok((Some(to_json("type", record.kind, record.key)), Some(value)))
}

fn show_batch(batch: &Batch, position: u64, out: Output) -> anyhow::Result<()> {
    let header = &batch.header;
    let horizon = match out {
        Output::Text => json!(optional_long(header.delete_horizon_ms())),
        Output::Json => json!(header.delete_horizon_ms()),
    };
    let fields = [
        ("baseOffset", header.base_offset.into()),
        ("lastOffset", header.last_offset().into()),
        ("count", header.record_count.into()),
        ("baseSequence", header.base_sequence.into()),
        ("lastSequence", header.last_sequence().into()),
        ("producerId", header.producer_id.into()),
        ("producerEpoch", header.producer_epoch.into()),
        ("partitionLeaderEpoch", header.partition_leader_epoch.into()),
        ("isTransactional", header.is_transactional().into()),
        ("isControl", header.is_control().into()),
        ("deleteHorizonMs", horizon),
        ("position", position.into()),
        (&format!("{:?}", header.timestamp_type()), header.max_timestamp.into()),
        ("size", batch.bytes.len().into()),
        ("magic", header.magic.into()),
        ("compresscodec", header.compression()?.name().into()),
        ("crc", header.crc.into()),
        ("isvalid", batch.verify_crc().is_ok().into()),
    ];
    show(out, fields);
    Ok(())
}

/// Formats a value like Java's `OptionalLong`.
pub fn optional_long(value: Option<i64>) -> String {
    value.map_or("OptionalLong.empty".to_owned(), |value| format!("OptionalLong[{value}]"))
}
