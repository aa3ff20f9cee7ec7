"""Each client library authenticates with mutual TLS, and with SCRAM over TLS."""

import asyncio
import json
import os
import re
import resource
import socket
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path

import franz_go
import pytest
import test_connect
import wordcount
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.helpers import create_ssl_context
from apache import PEERS
from clients import produce
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from kafka import KafkaConsumer
from secured_node import PASSWORD, USER, SecuredNode

pytestmark = pytest.mark.full

SARAMA = pytest.param([PEERS / "go-clients/go-clients", "sarama"], id="Sarama")
KAFKAJS = pytest.param(["node", Path(__file__).parent.parent / "kafkajs/round-trip.js"], id="kafkajs")


@pytest.fixture(scope="module", params=["SSL", "SASL_SSL"])
def protocol(request):
    return request.param


@pytest.fixture(scope="module")
def secured(tmp_path_factory, protocol):
    secured = SecuredNode(tmp_path_factory.mktemp(f"shared-{protocol}"), {"group.min.session.timeout.ms": "1000"})
    yield secured
    secured.node.stop()


def produce_hello(settings: dict[str, str], topic: str) -> None:
    produce(Producer(settings), topic, [b"hello"], 30)


@pytest.mark.fast
@pytest.mark.parametrize("program", [SARAMA, KAFKAJS])
def test_a_record_is_produced_and_consumed(secured, protocol, program, name, tmp_path):
    settings = tmp_path / "settings.json"
    settings.write_text(json.dumps(secured.librdkafka(protocol)))
    environment = os.environ | {"NODE_PATH": str(PEERS / "kafkajs/node_modules")}
    done = subprocess.run([*program, settings, name], env=environment, capture_output=True, text=True, timeout=60)
    assert done.stdout == "hello\n", done.stderr


@pytest.mark.parametrize("protocol", ["SASL_SSL"], indirect=True)
def test_franz_go_authenticates_with_an_authorization_id(secured, protocol, name, tmp_path):
    produce_hello(secured.librdkafka(protocol), name)
    settings = tmp_path / "settings.json"
    settings.write_text(json.dumps(secured.librdkafka(protocol) | {"sasl.authorization.id": USER}))

    command = [PEERS / "go-clients/go-clients", "franz", settings, name]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as producer:
        assert producer.stdout.readline() == "franz-0\n"
        producer.communicate(timeout=60)


def test_python_clients(secured, protocol, name):
    settings = {
        "bootstrap_servers": secured.addresses[protocol], "security_protocol": protocol, "sasl_mechanism": "SCRAM-SHA-256",
        "sasl_plain_username": USER, "sasl_plain_password": PASSWORD,
        "ssl_context": create_ssl_context(cafile=secured.ca.certificate, certfile=secured.certificate, keyfile=secured.key),
    }  # fmt: skip

    async def by_aiokafka():
        async with AIOKafkaProducer(**settings) as producer:
            await producer.send_and_wait(name, b"hello")
        async with AIOKafkaConsumer(name, group_id=name, auto_offset_reset="earliest", **settings) as consumer:
            return await asyncio.wait_for(consumer.getone(), 30)

    produce_hello(secured.librdkafka(protocol), name)
    assert asyncio.run(by_aiokafka()).value == b"hello"
    consumer = KafkaConsumer(name, auto_offset_reset="earliest", consumer_timeout_ms=30_000, **settings)
    assert [next(consumer).value for _ in range(2)] == [b"hello"] * 2
    consumer.close()


def test_franz_go_s_own_tests(secured, protocol, tmp_path):
    environment = {
        "KGO_SEEDS": secured.addresses[protocol], "KGO_TEST_RF": "1", "KGO_TEST_RECORDS": "2000", "KGO_LOG_LEVEL": "none",
        "KGO_TEST_TLS": f"ca:{secured.ca.certificate},cert:{secured.certificate},key:{secured.key}",
    }  # fmt: skip
    tests = {"TestGroupETL", "TestGroupSimple", "TestPing"}
    if protocol == "SASL_SSL":
        environment |= {"KGO_TEST_SCRAM": f"{USER}:{PASSWORD}:512", "KGO_TEST_SCRAM_SEEDS": secured.addresses["SASL_PLAINTEXT"]}
        # Its other tests know no SASL, and these know no TLS.
        tests = {"TestSCRAMAuth", "TestSCRAMAuthBadCredentials"}
    command = [franz_go.TESTS, "-test.v", "-test.run", f"^({'|'.join(tests)})$"]
    done = subprocess.run(command, env=os.environ | environment, cwd=tmp_path, capture_output=True, text=True, timeout=240)
    assert set(re.findall(r"^--- PASS: (\S+)", done.stdout, re.MULTILINE)) == tests, franz_go.failures(done.stdout) + done.stderr


def test_connect_copies_a_file(secured, protocol, name, tmp_path):
    source, sink = tmp_path / "source.txt", tmp_path / "sink.txt"
    test_connect.append(source, 0, 100)
    with test_connect.Worker(tmp_path, secured.addresses[protocol], name, secured.java(protocol)) as worker:
        worker.serves()
        worker.create("in", "Source", file=str(source), topic=name)
        worker.create("out", "Sink", file=str(sink), topics=name)
        test_connect.copied(worker, (source, sink))


def test_streams_counts_words(secured, protocol, name, tmp_path):
    admin, counts = AdminClient(secured.librdkafka(protocol)), {}
    for created in admin.create_topics([NewTopic(wordcount.INPUT, 1), NewTopic(wordcount.OUTPUT, 1)]).values():
        created.result(20)
    produce_hello(secured.librdkafka(protocol), wordcount.INPUT)
    reader = Consumer(secured.librdkafka(protocol) | {"group.id": "reader"})
    reader.assign([TopicPartition(wordcount.OUTPUT, 0, 0)])
    with wordcount.WordCount(tmp_path, secured.addresses[protocol], name, secured.java(protocol)) as application:
        application.until("counts", lambda: wordcount.read(reader, counts) == {"hello": 1})
    reader.close()


@pytest.mark.ours
@pytest.mark.parametrize("protocol", ["SSL"], indirect=True)
def test_stalled_handshakes_block_no_client_and_time_out(secured, protocol, name):
    host, port = secured.addresses[protocol].split(":")
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with ExitStack() as stack:
        halves = [stack.enter_context(socket.create_connection((host, int(port)), 60)) for _ in range(1000)]
        for half in halves:
            with suppress(OSError):  # the first ones may have been ended by now
                half.sendall(b"\x16\x03\x01\x20\x00\x01")
        produce_hello(secured.librdkafka(protocol), name)
        assert halves[-1].recv(1) == b""
