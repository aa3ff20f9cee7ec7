"""`make up`, `make up STORE=1`, `make up CONNECT=1` and `make down` with their defaults. The tests run in order, on one cluster."""

import re

import containers
import pytest
import try_it

pytestmark = [pytest.mark.full, pytest.mark.timeout(3600)]


def kind_nodes():
    return containers.docker("ps", "--all", "--quiet", "--filter", "label=io.x-k8s.kind.cluster=ottla").split()


def suggested_commands(output, after):
    return re.findall(r"^  (\S.*)$", output.partition(after)[2], re.MULTILINE)


@pytest.fixture(scope="module")
def shell(clone, environment):
    return lambda command, seconds=120: try_it.output_of(try_it.run(command, clone, environment, seconds))


@pytest.fixture(scope="module")
def make_up(clone, shell):
    """Its output."""
    shell("kind/engine.sh")
    assert not kind_nodes(), "this suite would delete your kind cluster `ottla`. Remove it first: make down"

    try:
        yield shell(try_it.make_up(clone), 3000)
    finally:
        shell("make down")


def test_the_commands_of_the_readme_produce_consume_and_describe_a_topic(make_up, clone, environment, report):
    results = [try_it.run(command, clone, environment) for command in try_it.later_commands(clone)]

    try_it.assert_produced_consumed_and_described(results)
    for step in re.findall(r"^\[ ?\d+:\d\d\] .*", make_up, re.MULTILINE):
        report(f"make up: {step}")


def test_the_commands_that_make_up_suggests_work(make_up, shell):
    output = "".join(map(shell, suggested_commands(make_up, "The cluster is up.")))

    assert "hello" in output.splitlines()
    assert "Topic: orders" in output


def test_with_a_store_old_records_leave_the_brokers_and_stay_readable(make_up, shell):
    produce, first_local_offset, consume = suggested_commands(shell("make up STORE=1", 1800), 'The topic "archive"')

    shell(produce)
    containers.until("records have left the brokers", lambda: re.search(r"archive:0:[1-9]", shell(first_local_offset)), 180)

    assert shell(consume).split() == ["1", "2", "3"]


def test_with_kafka_connect_a_file_and_a_new_record_reach_the_sink(make_up, shell):
    get, produce, print_lines = suggested_commands(shell("make up CONNECT=1", 1800), "Kafka Connect copies")

    assert re.search(r"lines-sink +files +Running +1/1", shell(get))
    shell(produce)

    expected = [f"line {number}" for number in (1, 2, 3, 4)]
    containers.until("the sink prints all lines", lambda: sorted(shell(f"{print_lines} || true").splitlines()) == expected, 60)


def test_make_down_removes_the_cluster(make_up, shell):
    assert len(kind_nodes()) == 3

    shell("make down")

    shell("kind/engine.sh")  # make down stops an engine that make up started
    assert not kind_nodes()
