"""An idempotent producer that never pauses, and a consumer that reads the topic from offset 0 again and again."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Event

from confluent_kafka import KafkaError, Message, Producer, TopicPartition
from tiered import Record, Topic, value_at

WRITES_PER_SECOND, READS_PER_SECOND = 80, 1000


class TieredLoad:
    """Runs inside a `with`, on an empty topic. Record n must be at offset n, so a loss, a duplicate or a reordering fails."""

    def __init__(self, topic: Topic):
        self.topic, self.stopping, self.threads = topic, Event(), ThreadPoolExecutor(2)
        self.passes = self.records_read = 0

    def __enter__(self) -> TieredLoad:
        self.tasks = [self.threads.submit(self._produce), self.threads.submit(self._consume)]
        return self

    def __exit__(self, *_) -> None:
        self.stopping.set()
        self.threads.shutdown()
        self._raise_failures()

    def until(self, what: str, holds: Callable[[], bool]) -> None:
        self.topic.cluster.until(what, lambda: self._raise_failures() or holds())

    def until_read_from_the_start(self) -> None:
        """Until a pass that starts after this call has reached the end of the log."""
        wanted = self.passes + 2
        self.until("a whole pass of the reader", lambda: self.passes >= wanted)

    def _raise_failures(self) -> None:
        for task in self.tasks:
            if task.done():
                task.result()

    def _expected(self, offset: int) -> Record:
        return Record(offset, self.topic.clock + offset)

    def _produce(self) -> None:
        # With several requests in flight, librdkafka may resend a stored batch under a new epoch after a leader change.
        config = {"bootstrap.servers": self.topic.cluster.bootstrap, "enable.idempotence": True, "max.in.flight": 1}
        producer, sent, errors = Producer(config), [], []

        def delivered(error: KafkaError | None, _: Message) -> None:
            if error:
                errors.append(error)

        while not errors and not self.stopping.wait(1 / WRITES_PER_SECOND):
            record = self._expected(len(sent))
            producer.produce(self.topic.name, value_at(record.timestamp), timestamp=record.timestamp, on_delivery=delivered)
            sent.append(record)
            producer.poll(0)
        assert producer.flush(120) == 0
        assert not errors
        self.topic.written += sent
        self.topic.committed += sent

    def _consume(self) -> None:
        # With little prefetching, a leader change finds the consumer's fetches in the middle of the log.
        config = {"queued.min.messages": 20, "max.partition.fetch.bytes": 200_000, "fetch.queue.backoff.ms": 10}
        with closing(self.topic.consumer("read_committed", config | {"fetch.wait.max.ms": 1})) as consumer:
            while not self.stopping.wait(0.05):
                consumer.assign([TopicPartition(self.topic.name, 0, 0)])
                offset = 0
                while (message := consumer.poll(120)) is not None and not message.error():
                    record = Record(message.offset(), message.timestamp()[1])
                    assert record == self._expected(offset), f"expected {self._expected(offset)}, read {record}"
                    assert message.value() == value_at(record.timestamp), record
                    offset += 1
                    time.sleep(1 / READS_PER_SECOND)
                assert message is not None, f"nothing at offset {offset}"
                assert message.error().code() == KafkaError._PARTITION_EOF, f"at offset {offset}: {message.error()}"
                self.records_read += offset
                self.passes += 1
