//! Compares the CPU time of uploads and remote reads with that of Apache Kafka and Aiven's plugin.
//! Both use the file system backend.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;

use super::Options;
use super::deployment::start_cluster;
use crate::compare::scratch::ScratchDir;
use crate::compare::store::partition::{Partition, SEGMENT_BYTES};
use crate::compare::store::reader::{CheckingReader, FETCH_BYTES};
use crate::compare::store::report::Report;
use crate::compare::{BrokerKind, Cluster, GIB};

/// The chunk size and the cache are those of the plugin's README. Ottla accepts the same properties.
const PLUGIN: [(&str, &str); 7] = [
    ("remote.log.storage.manager.class.name", "io.aiven.kafka.tieredstorage.RemoteStorageManager"),
    ("remote.log.metadata.manager.listener.name", "PLAINTEXT"),
    ("rsm.config.storage.backend.class", "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage"),
    ("rsm.config.chunk.size", "4194304"),
    ("rsm.config.fetch.chunk.cache.class", "io.aiven.kafka.tieredstorage.fetch.cache.DiskChunkCache"),
    ("rsm.config.fetch.chunk.cache.size", "17179869184"),
    ("rsm.config.fetch.chunk.cache.prefetch.max.size", "16777216"),
];
/// More and smaller fetches make the JVM compile the read path sooner.
const WARM_UP_FETCH_BYTES: i32 = 150_000;
/// Lets the broker finish the previous step's work, such as deleting files.
const SETTLE_TIME: Duration = Duration::from_millis(700);

struct FileSystemDeployment {
    cluster: Cluster,
    _home: ScratchDir,
}

/// CPU seconds per GiB.
struct RoundCost {
    upload: f64,
    read: f64,
}

pub(super) fn measure(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    let mut apache = FileSystemDeployment::start(options.clone(), BrokerKind::Apache)?;
    let mut ottla = FileSystemDeployment::start(options.clone(), BrokerKind::Ottla)?;

    for round in 0..options.warm_up_rounds {
        apache.round(&format!("warm-up-{round}"), options.cpu_mb, WARM_UP_FETCH_BYTES)?;
    }

    for pair in 0..options.pairs {
        let round = |deployment: &mut FileSystemDeployment| {
            deployment.round(&format!("pair-{pair}"), options.cpu_mb, FETCH_BYTES)
        };
        let sides = [&round(&mut ottla)?, &round(&mut apache)?];
        report.pair("cpu: s/GiB tiered, Ottla / Apache Kafka", sides.map(|cpu| cpu.upload));
        report.pair("cpu: s/GiB read, Ottla / Apache Kafka", sides.map(|cpu| cpu.read));
    }
    Ok(())
}

impl FileSystemDeployment {
    fn start(mut options: Options, kind: BrokerKind) -> anyhow::Result<Self> {
        let home = ScratchDir::create(&options.disk, &format!("{kind:?}"))?;
        let root = home.file("store");
        let cache = home.file("cache");
        [&root, &cache].into_iter().try_for_each(std::fs::create_dir)?;

        let jars = format!("{}/*", options.broker_options.third_party_path("aiven")?.display());
        let paths = [
            ("remote.log.storage.manager.class.path", jars.as_str()),
            ("rsm.config.storage.root", &root),
            ("rsm.config.fetch.chunk.cache.path", &cache),
        ];
        if kind == BrokerKind::Apache {
            link_earlier_kafka(&options, &home.path().join("kafka"))?;
            options.broker_options.peers = home.path().to_owned();
            options.broker_options.port += 3;
        }

        let cluster = start_cluster(&options, kind, &home, 1, &[&PLUGIN[..], &paths].concat())?;
        Ok(Self { cluster, _home: home })
    }

    /// Each round uses a new topic, so that no read hits the broker's cache.
    fn round(&mut self, topic: &str, megabytes: u32, fetch_bytes: i32) -> anyhow::Result<RoundCost> {
        let partition = Partition::write(&mut self.cluster, topic, megabytes, SEGMENT_BYTES)?;
        let (uploaded, upload) = self.cost(|| partition.upload())?;
        let local_start = partition.retain_locally(1)?;
        let (received, read) =
            self.cost(|| CheckingReader::open(&partition, fetch_bytes)?.read(0..local_start))?;
        ensure!(received == uploaded, "read {received} of {uploaded} bytes of {topic}");
        partition.target().delete_topic(topic)?;
        Ok(RoundCost { upload, read })
    }

    /// Returns the bytes that `step` transferred, and the broker's CPU-seconds per GiB.
    fn cost(&mut self, step: impl FnOnce() -> anyhow::Result<u64>) -> anyhow::Result<(u64, f64)> {
        std::thread::sleep(SETTLE_TIME);
        let before = self.cluster.cpu_seconds()?;
        let bytes = step()?;
        Ok((bytes, (self.cluster.cpu_seconds()? - before) * GIB / bytes as f64))
    }
}

/// Aiven's plugin does not load in Kafka 4.4. Symlinks an earlier release's jars into `target`, together with
/// the current release's third-party libraries.
fn link_earlier_kafka(options: &Options, target: &Path) -> anyhow::Result<()> {
    let files =
        |name| anyhow::Ok(std::fs::read_dir(options.broker_options.third_party_path(name)?)?.flatten());
    let is_library =
        |name: &str| name.ends_with(".jar") && !name.starts_with("kafka") && !name.starts_with("connect-");
    let libraries = files("kafka")?.filter(|entry| is_library(&entry.file_name().to_string_lossy()));

    std::fs::create_dir(target)?;
    for file in files("kafka-earlier")?.chain(libraries) {
        std::os::unix::fs::symlink(file.path(), target.join(file.file_name()))?;
    }
    Ok(())
}
