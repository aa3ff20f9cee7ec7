"""A consumer of the new protocol that changes its subscription within milliseconds gets the partitions of the last one."""

import random
import time

import pytest
from confluent_kafka import Consumer
from confluent_kafka.admin import AdminClient, NewTopic

pytestmark = pytest.mark.full

TOPICS = [f"resubscribing-{number}" for number in range(6)]


def test_the_last_subscription_is_assigned(bootstrap):
    admin, choices = AdminClient({"bootstrap.servers": bootstrap}), random.Random(1)
    for created in admin.create_topics([NewTopic(name, 2) for name in TOPICS]).values():
        created.result()
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "resubscribing", "group.protocol": "consumer"})
    try:
        for attempt in range(20):
            for change in range(attempt * 5, attempt * 5 + 5):
                if choices.random() < 0.2:
                    consumer.unsubscribe()
                consumer.subscribe(wanted := [TOPICS[(change + it) % len(TOPICS)] for it in range(3)])
                time.sleep(0.005)  # without a poll, which would complete a revocation
            end = time.monotonic() + 30
            while (assigned := sorted(it.topic for it in consumer.assignment())) != sorted(wanted * 2):
                assert time.monotonic() < end, f"attempt {attempt}: subscribed to {wanted}, but has {assigned}"
                consumer.poll(0.05)
            consumer.poll(0.3)  # acknowledges the assignment
    finally:
        consumer.close()
