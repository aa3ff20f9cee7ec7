"""The topics and broker properties of a run. Whatever normally expires after days does so within minutes."""

RETENTION_SECONDS = 300
BACKUP_RETENTION = "2m"

PLAIN = {"retention.ms": RETENTION_SECONDS * 1000}
TIERED = PLAIN | {"remote.storage.enable": True, "local.retention.ms": 20_000}
COMPACTED = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.1"}

# The topics of ottla-verify, with records of 1 KiB per second. The balancer ignores differences below 64 KiB/s.
# One tiered partition fills a broker's remote read cache within the retention. Otherwise, the broker's memory
# would depend on how many partitions it leads.
RATES = {"plain": 90, "tiered": 90}
# The topics of each stream in Clients.java.
STREAMS = {
    "transfers": ["red.debits", "red.credits"],
    "state": ["red.state"],
    "jobs": ["blue.jobs"],
    "archive": ["blue.archive"],
}
# Partitions and config. A name with a dot belongs to a tenant.
TOPICS = {
    "plain": (6, PLAIN),
    "tiered": (3, TIERED),
    "red.debits": (2, PLAIN),
    "red.credits": (2, TIERED),
    "red.state": (2, COMPACTED),
    "red.probe": (1, PLAIN),
    "blue.jobs": (2, PLAIN),
    "blue.archive": (2, TIERED),
    "blue.probe": (1, PLAIN),
}
SHARE_GROUP = "blue.workers"

BROKER_CONFIG = {
    "auto.create.topics.enable": False,
    "leader.imbalance.check.interval.seconds": 30,
    "log.cleaner.backoff.ms": 5000,
    "log.cleaner.delete.retention.ms": RETENTION_SECONDS * 1000,
    "log.retention.check.interval.ms": 5000,
    "log.roll.ms": 30_000,
    "log.segment.delete.delay.ms": 5000,
    "metadata.log.max.snapshot.interval.ms": 60_000,
    "metadata.log.segment.ms": 60_000,
    "metadata.max.retention.ms": 120_000,
    "offsets.retention.check.interval.ms": 30_000,
    "offsets.retention.minutes": 10,  # the groups must outlast the restore
    "offsets.topic.num.partitions": 3,
    "ottla.remote.cache.bytes": 8 << 20,  # a cache that is still filling looks like a leak
    "producer.id.expiration.check.interval.ms": 30_000,
    "producer.id.expiration.ms": RETENTION_SECONDS * 1000,
    "remote.log.manager.task.interval.ms": 5000,
    "rlmm.config.remote.log.metadata.topic.num.partitions": 3,
    "rlmm.config.remote.log.metadata.topic.retention.ms": 2 * RETENTION_SECONDS * 1000,
    "share.coordinator.snapshot.update.records.per.snapshot": 50,
    "share.coordinator.state.topic.num.partitions": 3,
    "share.coordinator.state.topic.prune.interval.ms": 30_000,
    "transaction.remove.expired.transaction.cleanup.interval.ms": 30_000,
    "transaction.state.log.num.partitions": 3,
    "transactional.id.expiration.ms": RETENTION_SECONDS * 1000,
}
