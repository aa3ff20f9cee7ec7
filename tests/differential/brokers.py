"""One of the two brokers as the scenarios see it: every request is noted with what came of it."""

import re
import select
import socket
import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import codec
import wait
from nodes import receive

# Seconds after which a request is recorded as unanswered.
RESPONSE_TIMEOUT = 5.0
REQUEST_TIMED_OUT = 7
UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")
# The id of no topic.
UNKNOWN_ID = "CQkJCQkJCQkJCQkJCQkJCQ"
# Apache Kafka's controller answers these before its broker knows of the change.
CHANGES = {"CreateTopics", "DeleteTopics", "CreatePartitions", "AlterConfigs", "IncrementalAlterConfigs", "AlterClientQuotas",
           "CreateAcls", "DeleteAcls", "AlterUserScramCredentials", "CreateDelegationToken", "RenewDelegationToken",
           "ExpireDelegationToken", "UpdateFeatures"}  # fmt: skip
# Its broker answers these from what it knows, so they wait for the changes before them.
LOOKS = {"Metadata", "DescribeTopicPartitions", "DescribeLogDirs", "DescribeConfigs", "ListConfigResources",
         "DescribeClientQuotas", "DescribeAcls", "DescribeUserScramCredentials", "DescribeDelegationToken"}  # fmt: skip


@dataclass
class Step:
    api: str
    version: int
    label: str
    # A body, or "closed" or "unanswered".
    outcome: dict | str


def _has_timed_out(list_offsets: dict | str) -> bool:
    topics = list_offsets["topics"] if isinstance(list_offsets, dict) else []
    return any(it["error_code"] == REQUEST_TIMED_OUT for topic in topics for it in topic["partitions"])


class Broker:
    """Connections to one node, what it serves, and the steps so far."""

    def __init__(self, name: str, port: int, sasl_port: int = 0):
        self.name, self.port, self.sasl_port = name, port, sasl_port
        self.is_apache = name == "Apache"
        self.common: dict[str, range] = {}
        self.steps: list[Step] = []
        self.main = Connection(self)
        self.fences, self.is_behind = 0, False

    def connection(self, client: str = "differential", address: str = "127.0.0.1") -> Connection:
        """One more: what the client calls itself, and where it comes from."""
        return Connection(self, client, address)

    def user(self, name: str, password: str) -> Connection:
        """A client that says who it is."""
        return Connection(self, user=(name, password))

    def stranger(self) -> Connection:
        """A client that has yet to say who it is."""
        return Connection(self, user=("", ""))

    def advertised(self) -> dict[str, range]:
        """APIs and versions, as told in version 4 of ApiVersions."""
        body = {"client_software_name": "differential", "client_software_version": "1"}
        with self.connection() as asking:
            keys = asking.exchange("ApiVersions", 4, body)["api_keys"]
        names = codec.api_names()
        # Produce is said to begin with 0, for old clients' sake, which neither serves.
        lowest = {name: codec.request(name).versions.low for name in names.values()}
        found = {names[key["api_key"]]: key for key in keys}
        return {name: range(max(key["min_version"], lowest[name]), key["max_version"] + 1) for name, key in found.items()}

    def versions(self, api: str) -> range:
        """Those that both brokers serve; empty if one does not serve it at all."""
        return self.common.get(api, range(0))

    def ask(self, api: str, version: int | None, body: Any, label: str = "", patience: float = RESPONSE_TIMEOUT) -> dict:
        return self.main.ask(api, version, body, label, patience)

    def each(self, api: str, body: Any, label: str = "", versions: Any = None) -> list[dict]:
        """The request in every version; a function gives the body for a version."""
        chosen = [version for version in self.versions(api) if versions is None or version in versions]
        return [self.ask(api, version, body(version) if callable(body) else body, label) for version in chosen]

    def eventually(self, api: str, body: dict, ready: Callable[[dict], bool], label: str) -> dict:
        """Asks in the highest version until the answer is the awaited one. Only that one is a step."""
        version, answers = self.versions(api)[-1], []

        def came() -> bool:
            answers.append(self.main.exchange(api, version, body))
            return ready(answers[-1])

        self.until(came, label)
        self.steps.append(Step(api, version, label, answers[-1]))
        return answers[-1]

    def fence(self) -> None:
        """Waits until the changes of metadata that were answered are in effect.

        It makes changes of its own and waits to see them, since the log of metadata is in order. It makes two: Apache Kafka
        shows a config before it has applied the quotas, entries and partitions that it fetched with it."""
        resource = {"resource_type": 2, "resource_name": "fence"}
        with self.connection() as asking:

            def is_shown() -> bool:
                found = asking.exchange(
                    "DescribeConfigs", 4, {"resources": [resource | {"configuration_keys": ["retention.ms"]}]}
                )
                return [config["value"] for config in found["results"][0]["configs"]] == [str(self.fences)]

            if not self.fences:
                topic = {"name": "fence", "num_partitions": 1, "replication_factor": 1}
                asking.exchange("CreateTopics", 7, {"topics": [topic], "timeout_ms": 9999})
                self.until(
                    lambda: asking.exchange("DescribeConfigs", 4, {"resources": [resource]})["results"][0]["configs"], "a topic"
                )
            for _ in range(2):
                self.fences += 1
                config = {"name": "retention.ms", "config_operation": 0, "value": str(self.fences)}
                asking.exchange("IncrementalAlterConfigs", 1, {"resources": [resource | {"configs": [config]}]})
                self.until(is_shown, "a changed config")
        self.is_behind = False

    def note(self, label: str, **found: Any) -> None:
        """What a scenario has worked out from answers that cannot be compared as they are."""
        self.steps.append(Step("note", 0, label, found))

    def until(self, ready: Callable[[], bool], what: str, seconds: float = 20) -> None:
        """Waits outside the steps."""
        wait.until(f"{self.name}: {what}", ready, seconds, interval=0.02)


class Connection:
    def __init__(
        self,
        broker: Broker,
        client: str = "differential",
        address: str = "127.0.0.1",
        user: tuple[str, str] | None = None,
    ):
        self.broker, self.socket, self.correlation = broker, None, 0
        self.client, self.address, self.user = client, address, user

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        if self.socket:
            self.socket.close()
        self.socket = None

    def open(self) -> socket.socket:
        if not self.socket:
            port = self.broker.sasl_port if self.user else self.broker.port
            self.socket = socket.create_connection(("127.0.0.1", port), RESPONSE_TIMEOUT, (self.address, 0))
            if any(self.user or ()):
                self.authenticate(*self.user)
        return self.socket

    def authenticate(self, user: str, password: str) -> None:
        assert self.exchange("SaslHandshake", 1, {"mechanism": "PLAIN"})["error_code"] == 0
        answer = self.exchange("SaslAuthenticate", 2, {"auth_bytes": f"\0{user}\0{password}".encode()})
        assert answer["error_code"] == 0, answer

    def ask(self, api: str, version: int | None, body: Any, label: str = "", patience: float = RESPONSE_TIMEOUT) -> dict:
        """Sends a request, notes it, and returns the answer; {} without one. Without a version: the highest.

        Where one of the brokers does not serve it, nothing is asked."""
        versions = self.broker.versions(api)
        version = versions[-1] if version is None and versions else version
        if version not in versions:
            return {}
        return self.force(api, version, body, label, patience)

    def force(self, api: str, version: int, body: Any, label: str = "", patience: float = RESPONSE_TIMEOUT) -> dict:
        """As `ask`, whether it is served or not."""
        if self.broker.is_behind and api in LOOKS:
            self.broker.fence()
        outcome = self.exchange(api, version, body, patience)
        if self.broker.is_apache and api == "ListOffsets" and _has_timed_out(outcome):
            # A remote lookup that finishes while Apache Kafka checks on it is reported as timed out at once.
            outcome = self.exchange(api, version, body, patience)
        self.broker.steps.append(Step(api, version, label, outcome))
        return outcome if isinstance(outcome, dict) else {}

    def raw(self, label: str, data: bytes, patience: float = RESPONSE_TIMEOUT) -> None:
        """Sends bytes and notes whether the connection is answered or closed."""
        try:
            self.open().settimeout(patience)
            self.socket.sendall(data)
            outcome: Any = "answered" if self.socket.recv(4096) else "closed"
        except TimeoutError:
            outcome = "unanswered"
        except OSError:
            outcome = "closed"
        self.close()
        self.broker.steps.append(Step("raw", 0, label, outcome))

    def send(self, api: str, version: int, body: Any) -> tuple[str, int, int]:
        """Without waiting; what `receive` needs."""
        self.correlation += 1
        self.broker.is_behind |= api in CHANGES
        data = codec.encode(api, version, self.correlation, body, self.client)
        self.open().sendall(struct.pack(">i", len(data)) + data)
        return api, version, self.correlation

    def responds_within(self, seconds: float) -> bool:
        """Leaves the response to `receive`."""
        readable, _, _ = select.select([self.open()], [], [], seconds)
        return bool(readable)

    def receive(self, sent: tuple[str, int, int], label: str = "", patience: float = RESPONSE_TIMEOUT) -> dict:
        """The answer to what was sent, noted."""
        outcome = self._outcome(sent, patience)
        self.broker.steps.append(Step(sent[0], sent[1], label, outcome))
        return outcome if isinstance(outcome, dict) else {}

    def exchange(self, api: str, version: int, body: Any, patience: float = RESPONSE_TIMEOUT) -> dict | str:
        try:
            sent = self.send(api, version, body)
        except OSError:
            self.close()
            return "closed"
        return self._outcome(sent, patience)

    def _outcome(self, sent: tuple[str, int, int], patience: float) -> dict | str:
        api, version, correlation = sent
        try:
            self.open().settimeout(patience)
            (size,) = struct.unpack(">i", receive(self.socket, 4))
            return codec.decode(api, version, correlation, receive(self.socket, size))
        except TimeoutError:
            self.close()
            return "unanswered"
        except OSError:
            self.close()
            return "closed"
