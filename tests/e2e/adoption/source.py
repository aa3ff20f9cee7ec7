"""The interface between the test steps and a cluster that is to be adopted."""

import contextlib
from abc import ABC, abstractmethod

from .namespace import Namespace

DAY_MS = 86_400_000
# Each has three partitions. Only the brokers' configuration file protects the old records in `archive`.
TOPICS = {"orders": {}, "payments": {}, "archive": {"segment.ms": DAY_MS}, "expiring": {"retention.ms": DAY_MS}}


def broker_config(brokers: int) -> dict[str, int]:
    """Returns the properties that the cluster's owner has set."""
    replicas, min_isr = (3, 2) if brokers >= 3 else (1, 1)
    return {
        "log.retention.ms": -1,
        "log.retention.check.interval.ms": 5000,
        "log.cleaner.dedupe.buffer.size": 8 << 20,
        "default.replication.factor": replicas,
        "min.insync.replicas": min_isr,
        "offsets.topic.num.partitions": 3,
        "offsets.topic.replication.factor": replicas,
        "transaction.state.log.num.partitions": 3,
        "transaction.state.log.replication.factor": replicas,
        "transaction.state.log.min.isr": min_isr,
    }


class Source(ABC):
    namespace: Namespace
    argument: str  # of `kubectl ottla adopt`
    pod_selector: str
    node_count: int
    broker_count: int
    # Two librdkafka configurations with different credentials. `@SECRET/KEY` stands for a value in a Secret.
    clients: list[dict[str, str]]
    ca_secret: str | None = None  # the truststore of TLS clients
    has_acls = False
    dropped: tuple[str, ...]  # settings that preflight must report

    @abstractmethod
    def install(self) -> None:
        """Creates the resources that the cluster's owner would apply."""

    def controller(self) -> contextlib.AbstractContextManager:
        """Runs the cluster's operator, if it has one."""
        return contextlib.nullcontext()

    def is_ready(self) -> bool:
        """Whether the operator, if any, manages the cluster and reports all its resources as ready."""
        return True

    def entities(self) -> list[tuple[str, str]]:
        """Returns the kind and name of each topic and user resource that a commit must replace."""
        return []

    def withdraw_access(self) -> list[str]:
        """Removes users and ACLs from the old resources. Returns the user and topic names that must then leave Kafka."""
        return []

    @abstractmethod
    def reinstall(self) -> None:
        """Runs the old deployment pipeline after the commit, and asserts that it is rejected."""

    @abstractmethod
    def reconcile(self) -> None:
        """Makes the previous manager restore its objects. Raises `kube.Refused` if the API server rejects that."""

    @abstractmethod
    def uninstall(self) -> None:
        """Deletes the remaining resources, as the cluster's owner would."""
