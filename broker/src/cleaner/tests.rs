use super::*;
use ottla_quorum::image::MetadataImage;

fn cleaner(overrides: &[(&str, &str)]) -> Arc<LogCleaner> {
    let config = Arc::new(Config::from_overrides(overrides).unwrap());
    let settings = LogCleaner::settings(&config, &MemoryPlan::new(256 << 20));
    let partitions =
        ReplicaManager::load(config, Vec::new(), &MetadataImage::default(), clock::now()).unwrap();
    LogCleaner::new(partitions, settings)
}

#[test]
fn threads_share_memory_as_configured() {
    let buffers = |overrides| cleaner(overrides).thread_settings(0).unwrap().0;
    assert_eq!(
        (buffers(&[]).io_bytes, buffers(&[]).dedupe_bytes),
        (256 << 10, 16 << 20),
        "the I/O buffer is split between reading and writing"
    );
    assert_eq!(buffers(&[("log.cleaner.io.buffer.size", "1000")]).io_bytes, 500);
    assert_eq!(buffers(&[("log.cleaner.dedupe.buffer.size", "134217728")]).dedupe_bytes, 128 << 20);

    let four = buffers(&[
        ("log.cleaner.threads", "4"),
        ("log.cleaner.io.buffer.size", "1000"),
        ("log.cleaner.dedupe.buffer.size", "4000"),
    ]);
    assert_eq!((four.io_bytes, four.dedupe_bytes), (125, 1000));
}

#[test]
fn surplus_threads_exit_and_none_starts_after_stop() {
    let cleaner = cleaner(&[("log.cleaner.threads", "2")]);
    assert!(cleaner.thread_settings(1).is_some() && cleaner.thread_settings(2).is_none());

    cleaner.start().unwrap();
    assert_eq!(cleaner.thread_count(), 2);

    cleaner.stop();
    cleaner.start().unwrap();
    assert_eq!(cleaner.thread_count(), 0);
}
