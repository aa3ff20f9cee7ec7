"""Share sessions: their epochs, their partitions and their ends, in ShareFetch and ShareAcknowledge."""

from contextlib import ExitStack

from brokers import UNKNOWN_ID, Broker

from .share_consumer import ACCEPT, CLOSE, OPEN, ShareGroup

LIMIT_REACHED = 133


def epochs(broker: Broker) -> None:
    for version in broker.versions("ShareFetch"):
        group = ShareGroup(broker, f"session-epochs-{version}").write(4).start_at(0)
        with group.consumer(version=version) as consumer:
            for epoch in (1, CLOSE, -2):
                consumer.fetch(f"without a session at {epoch}", share_session_epoch=epoch)
                consumer.acknowledge(f"without a session at {epoch}", share_session_epoch=epoch)
            consumer.fetch("opens with acknowledgements", (0, 0, ACCEPT))
            consumer.acknowledge("opens")
            consumer.fetch("opens")
            for epoch in (2, -2, (1 << 31) - 1):
                consumer.fetch(f"at {epoch}", (0, 0, ACCEPT), share_session_epoch=epoch)
                consumer.acknowledge(f"at {epoch}", (0, 0, ACCEPT), share_session_epoch=epoch)
            consumer.acknowledge("at 0", (0, 0, ACCEPT), share_session_epoch=OPEN)
            consumer.acknowledge("goes on", (0, 0, ACCEPT))
            consumer.acknowledge("the same epoch again", (1, 1, ACCEPT), share_session_epoch=1)
            consumer.acknowledge("nothing", topics=[])
            consumer.acknowledge("a partition without acknowledgements")
            consumer.fetch_nothing("opens anew", share_session_epoch=OPEN)
            consumer.acknowledge("what the session before has acquired", (1, 1, ACCEPT))


def names_of_groups_and_members(broker: Broker) -> None:
    group = ShareGroup(broker, "session-names").start_at(0)
    with group.consumer() as consumer:
        for wrong in ({"group_id": None}, {"member_id": None}, {"member_id": ""}, {"member_id": "m" * 37}):
            consumer.fetch(f"{wrong}", **wrong)
            consumer.acknowledge(f"{wrong}", share_session_epoch=1, **wrong)
    for member in ("m" * 36, " ", "ä" * 36):
        group.write(1)
        with group.consumer(member) as consumer:
            offset = consumer.fetch("is a name")["responses"][0]["partitions"][0]["acquired_records"][0]["last_offset"]
            consumer.acknowledge("is a name", (offset, offset, ACCEPT))


def partitions_are_added_and_forgotten(broker: Broker) -> None:
    group = ShareGroup(broker, "session-parts", 2).start_at(0, 0)
    forgotten = [{"topic_id": group.topic_id, "partitions": [0]}]
    with group.consumer() as consumer:
        consumer.fetch_nothing("opens without partitions", topics=[])
        for partition in (0, 1):
            group.write(2, partition=partition)
            consumer.fetch(f"adds {partition}", topics=consumer.topics(partitions=(partition,)))
        consumer.fetch_nothing("nothing new", topics=[])
        group.write(1).write(1, partition=1)
        consumer.fetch("both are remembered", topics=[])
        consumer.acknowledge("in both", topics=consumer.topics((0, 0, ACCEPT), partitions=(0, 1)))
        group.write(1)
        consumer.fetch_nothing("acknowledges and forgets", (1, 1, ACCEPT), forgotten_topics_data=forgotten)
        consumer.fetch_nothing("forgets again", topics=[], forgotten_topics_data=forgotten)
        consumer.acknowledge("in what is forgotten", (2, 2, ACCEPT))
        consumer.fetch("adds it again")


def partitions_that_are_not_there(broker: Broker) -> None:
    group = ShareGroup(broker, "session-wrong", 2).start_at(0)
    for label, topic_id, partition in (
        ("an unknown topic", UNKNOWN_ID, 0),
        ("an unknown partition", group.topic_id, 7),
        ("a negative partition", group.topic_id, -1),
    ):
        with group.consumer(label) as consumer:

            def topics(*acks: tuple) -> list[dict]:
                return [consumer.topics(*acks, partitions=(partition,))[0] | {"topic_id": topic_id}]

            consumer.fetch_nothing("opens", topics=topics())
            consumer.fetch_nothing("is told again", topics=[])
            consumer.fetch_nothing("acknowledges", topics=topics((0, 0, ACCEPT)))
            consumer.acknowledge("acknowledges", topics=topics((0, 0, ACCEPT)))
    with group.consumer() as consumer:
        consumer.fetch("a partition without state", topics=consumer.topics(partitions=(1,)), max_wait_ms=500)
        consumer.acknowledge("a partition that was never fetched", (0, 0, ACCEPT))


def the_topic_is_deleted(broker: Broker) -> None:
    group = ShareGroup(broker, "session-orphan").write(2).start_at(0)
    with group.consumer() as consumer:
        consumer.fetch("before")
        group.delete_topic()
        consumer.acknowledge("after", (0, 0, ACCEPT))
        consumer.fetch_nothing("after", (1, 1, ACCEPT))


def an_end_releases_what_was_held(broker: Broker) -> None:
    group = ShareGroup(broker, "session-ends").write(6).start_at(0)
    with group.consumer("a") as a, group.consumer("b") as b, group.consumer("c") as c, group.consumer("d") as d:
        a.fetch("all")
        a.acknowledge("closes", (0, 0, ACCEPT), share_session_epoch=CLOSE)
        b.awaits("what a has left")
        a.acknowledge("after its end", (1, 1, ACCEPT), share_session_epoch=1)
        b.fetch("closes", (1, 1, ACCEPT), share_session_epoch=CLOSE)
        c.awaits("what b has left")
        c.connection.close()
        d.awaits("what c held when its connection ended")
        c.fetch("on another connection")


def a_waiting_fetch_is_woken_by_a_write(broker: Broker) -> None:
    group = ShareGroup(broker, "session-waits").write(1).start_at(0)
    with group.consumer() as consumer:
        consumer.fetch("the first")
        sent = consumer.connection.send("ShareFetch", consumer.version, consumer.fetch_body(max_wait_ms=60000))
        # Apache Kafka can miss a write that arrives together with the fetch.
        assert not consumer.connection.responds_within(0.5), f"{broker.name}: the fetch does not wait"
        group.write(1)
        consumer.connection.receive(sent, "woken by a write")


def no_more_sessions_than_allowed(broker: Broker) -> None:
    group = ShareGroup(broker, "session-limit")
    with ExitStack() as consumers:
        # Sessions of earlier scenarios may still be ending, so it is open at which one the limit is met.
        for index in range(21):
            consumer = consumers.enter_context(group.consumer(f"m{index}"))
            consumer.unnoted("ShareFetch", consumer.fetch_body(topics=[], max_wait_ms=0))
        refused = consumers.enter_context(group.consumer("late"))
        assert refused.fetch_nothing("one too many", topics=[])["error_code"] == LIMIT_REACHED
