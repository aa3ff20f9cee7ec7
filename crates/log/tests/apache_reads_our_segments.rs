//! Checks Ottla's segments with Apache Kafka's `DumpLogSegments`, using deep iteration and index checks.
//!
//! Needs Java, and `OTTLA_KAFKA_LIBS` set to the directory with Kafka's jars. `make test` provides both.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "a test fails by panicking")]

use bytes::Bytes;
use ottla_log::cleaner::{CleanerBuffers, LogAccess, Unthrottled};
use ottla_log::compression::{Compression, compress};
use ottla_log::disk::StdDisk;
use ottla_log::{
    AppendOrigin, CompressionLevels, CompressionType, LeaderEpoch, Log, LogConfig, LogOpenOptions,
    TimestampMs,
};
use ottla_wire::batch::{BatchBuilder, BatchError, Record, TimestampType};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

fn libs() -> PathBuf {
    let libs =
        PathBuf::from(std::env::var_os("OTTLA_KAFKA_LIBS").expect("OTTLA_KAFKA_LIBS names Kafka's jars"));
    assert!(libs.is_dir(), "OTTLA_KAFKA_LIBS is no directory: {}", libs.display());
    libs
}

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 10_000,
        index_interval_bytes: 1000,
        timestamp_before_max_ms: i64::MAX,
        ..LogConfig::default()
    }
}

fn open(dir: &Path, config: LogConfig, had_clean_shutdown: bool) -> Log {
    let options = LogOpenOptions { had_clean_shutdown, ..LogOpenOptions::default() };
    Log::open(dir.to_path_buf(), config, Arc::new(StdDisk), options, NOW).unwrap()
}

fn batch(i: i64, codec: Compression) -> Bytes {
    let mut builder = BatchBuilder::new(0).producer(4000 + i % 3, 0, i32::try_from(i / 3 * 7).unwrap());
    for j in 0..7 {
        builder.push(Record {
            timestamp: NOW.0 + i * 10 - j,
            key: (j % 2 == 0).then(|| format!("key-{i}").into()),
            value: Some(format!("value-{i}-{j}-{}", "y".repeat(200)).into()),
            headers: vec![("h".into(), None), ("i".into(), Some(Bytes::from_static(b"1")))],
        });
    }

    let levels = CompressionLevels::default();
    builder
        .build_with(codec, |body| compress(codec, levels, body).map_err(|_| BatchError::Build("codec")))
        .unwrap()
}

/// Writes every codec (as produced and recompressed), both timestamp types, a commit and an abort marker, and
/// several epochs.
fn fill(log: &mut Log) {
    let mut i = 0;
    for target in [
        None,
        Some(Compression::None),
        Some(Compression::Gzip),
        Some(Compression::Snappy),
        Some(Compression::Lz4),
        Some(Compression::Zstd),
    ] {
        for timestamp_type in [TimestampType::CreateTime, TimestampType::LogAppendTime] {
            log.update_config(LogConfig {
                compression_type: target.map_or(CompressionType::Producer, CompressionType::Fixed),
                timestamp_type,
                ..config()
            });
            for codec in Compression::ALL.into_iter().cycle().take(15) {
                log.append_as_leader(
                    batch(i, codec),
                    LeaderEpoch(i32::try_from(i / 40).unwrap()),
                    AppendOrigin::Client,
                    NOW,
                )
                .unwrap();
                i += 1;
            }
        }
    }

    fill_transactions(log);
}

/// Writes one committed and one aborted transaction.
fn fill_transactions(log: &mut Log) {
    let epoch = log.last_epoch().unwrap();
    for commit in [true, false] {
        let mut data = BatchBuilder::new(0).producer(7000 + i64::from(commit), 0, 0).transactional(true);
        data.push(Record {
            timestamp: NOW.0,
            key: Some("t".into()),
            value: Some(Bytes::from_static(b"t")),
            ..Record::default()
        });
        log.append_as_leader(data.build(), epoch, AppendOrigin::Client, NOW).unwrap();

        let mut marker =
            BatchBuilder::new(0).producer(7000 + i64::from(commit), 0, -1).transactional(true).control(true);
        let kind = i16::from(commit).to_be_bytes();
        marker.push(Record {
            timestamp: NOW.0,
            key: Some(Bytes::copy_from_slice(&[&[0, 0], &kind[..]].concat())),
            value: Some(Bytes::from_static(&[0, 0, 0, 0, 0, 9])),
            headers: vec![],
        });
        log.append_as_leader(marker.build(), epoch, AppendOrigin::Coordinator, NOW).unwrap();
    }
}

fn dump(libs: &Path, dir: &Path, extensions: &[&str], options: &[&str]) -> String {
    let mut files: Vec<_> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| extensions.iter().any(|e| path.extension().is_some_and(|x| x == *e)))
        .map(|path| path.to_str().unwrap().to_owned())
        .collect();
    files.sort();
    assert!(!files.is_empty(), "no {extensions:?} in {}", dir.display());

    let output = Command::new("java")
        .args(["-Xmx256M", "-cp", &format!("{}/*", libs.display()), "org.apache.kafka.tools.DumpLogSegments"])
        .args(options)
        .args(["--files", &files.join(",")])
        .output()
        .expect("java runs when OTTLA_KAFKA_LIBS is set");

    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}\n{errors}");
    for symptom in [
        "Exception",
        "Found timestamp mismatch",
        "indexed offsets are not found",
        "invalid bytes at the end",
        "Found out of order",
        "Mismatches in",
        "corrupt",
        "isvalid: false",
        "missing",
    ] {
        assert!(!text.contains(symptom) && !errors.contains(symptom), "{symptom}: {text}\n{errors}");
    }
    text
}

#[test]
#[ignore = "needs Java, and Kafka's jars in OTTLA_KAFKA_LIBS"]
fn apache_reads_our_segments() {
    let libs = libs();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("topic-0");
    let mut log = open(&path, config(), false);
    fill(&mut log);
    let end = log.end_offset().0;
    assert!(log.segment_count() > 5, "{} segments", log.segment_count());
    log.close_clean(NOW).unwrap();

    let records = dump(&libs, &path, &["log"], &["--deep-iteration", "--print-data-log"]);
    for offset in [0, end / 2, end - 1] {
        assert!(records.contains(&format!("offset: {offset} ")), "offset {offset} is not listed");
    }
    let listed = records.lines().filter(|line| line.trim_start().starts_with("| offset:")).count();
    assert_eq!(i64::try_from(listed).unwrap(), end, "{}", records.get(..2000).unwrap_or(&records));
    for expected in [
        "compresscodec: gzip",
        "compresscodec: snappy",
        "compresscodec: lz4",
        "compresscodec: zstd",
        "endTxnMarker: ABORT",
        "endTxnMarker: COMMIT",
        "LogAppendTime",
        "CreateTime",
    ] {
        assert!(records.contains(expected), "{expected} does not occur");
    }

    let sanity_output = dump(&libs, &path, &["index"], &["--index-sanity-check"]);
    assert!(sanity_output.contains("passed sanity check"), "{sanity_output}");
    let index_dump = dump(&libs, &path, &["index", "timeindex"], &[]);
    assert!(index_dump.contains("timestamp:"), "{index_dump}");

    let producers = dump(&libs, &path, &["snapshot"], &[]);
    assert!(producers.contains("producerId: 4000"), "{producers}");
    let aborted = dump(&libs, &path, &["txnindex"], &[]);
    assert!(aborted.contains("producerId: 7000"), "{aborted}");
}

/// Single-threaded log access without a lock.
struct UnsharedLog(std::cell::RefCell<Log>);

impl LogAccess for UnsharedLog {
    fn with_log<R>(&self, work: impl FnOnce(&mut Log) -> R) -> Option<R> {
        Some(work(&mut self.0.borrow_mut()))
    }
}

fn keyed_batch(i: i64, codec: Compression) -> Bytes {
    let mut builder = BatchBuilder::new(0).producer(4000 + i % 3, 0, i32::try_from(i / 3 * 7).unwrap());
    for j in 0..7 {
        builder.push(Record {
            timestamp: NOW.0 + i * 10 - j,
            key: Some(format!("key-{}", (i * 7 + j) % 31).into()),
            value: (j != 3).then(|| format!("value-{i}-{j}-{}", "y".repeat(200)).into()),
            headers: vec![("h".into(), None)],
        });
    }
    let levels = CompressionLevels::default();
    let compress = |body: &[u8]| compress(codec, levels, body).map_err(|_| BatchError::Build("codec"));
    builder.build_with(codec, compress).unwrap()
}

#[test]
#[ignore = "needs Java, and Kafka's jars in OTTLA_KAFKA_LIBS"]
fn apache_reads_compacted_segments() {
    let libs = libs();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("topic-0");
    let compacted = LogConfig { compact: true, delete_retention_ms: 1000, ..config() };
    let mut log = open(&path, compacted, false);

    // Compaction empties this batch, keeping only its producer's sequence number.
    let mut superseded_batch = BatchBuilder::new(0).producer(4999, 0, 0);
    superseded_batch.push(Record {
        timestamp: NOW.0,
        key: Some("key-1".into()),
        value: Some("v".into()),
        headers: vec![],
    });
    log.append_as_leader(superseded_batch.build(), LeaderEpoch(0), AppendOrigin::Client, NOW).unwrap();
    for i in 0..150 {
        let codec = Compression::ALL[usize::try_from(i).unwrap() % Compression::ALL.len()];
        log.append_as_leader(keyed_batch(i, codec), LeaderEpoch(0), AppendOrigin::Client, NOW).unwrap();
    }
    fill_transactions(&mut log);
    log.roll(NOW).unwrap();
    log.append_as_leader(keyed_batch(150, Compression::None), LeaderEpoch(1), AppendOrigin::Client, NOW)
        .unwrap();

    let before = log.segment_count();
    let log = UnsharedLog(std::cell::RefCell::new(log));
    // The first run sets the tombstones' delete horizon, and the last run removes them.
    for now in [NOW.0, NOW.0 + 500, NOW.0 + 1000] {
        let job = {
            let log = log.0.borrow();
            let cleanable = log.cleanable_range(log.end_offset(), TimestampMs(now)).unwrap();
            log.prepare_compaction(&cleanable).unwrap()
        };
        job.run(&CleanerBuffers::default(), &mut Unthrottled, &log, TimestampMs(now)).unwrap();

        let records = dump(&libs, &path, &["log"], &["--deep-iteration", "--print-data-log"]);
        let listed = records.lines().filter(|line| line.contains("| offset:") && line.contains("key: key-"));
        let tombstones = records.lines().filter(|line| line.contains("valueSize: -1")).count();
        assert!(listed.count() < 60, "{}", records.get(..2000).unwrap_or(&records));
        // One tombstone is in the active segment.
        assert_eq!(tombstones > 1, now < NOW.0 + 1000, "at {now}");
        // The horizon remains in batches that still have other records.
        assert!(records.contains("deleteHorizonMs: OptionalLong["), "at {now}");
        for expected in ["endTxnMarker: ABORT", "endTxnMarker: COMMIT", "count: 0 "] {
            assert!(records.contains(expected), "{expected} does not occur");
        }
    }

    let log = log.0.into_inner();
    assert!(log.segment_count() < before);
    log.close_clean(NOW).unwrap();

    let sanity_output = dump(&libs, &path, &["index"], &["--index-sanity-check"]);
    assert!(sanity_output.contains("passed sanity check"), "{sanity_output}");
    dump(&libs, &path, &["index", "timeindex"], &[]);
    let aborted = dump(&libs, &path, &["txnindex"], &[]);
    assert!(aborted.contains("producerId: 7000"), "{aborted}");
}
