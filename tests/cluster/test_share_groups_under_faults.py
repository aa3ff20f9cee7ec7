"""Java's share consumers work while brokers and one of them are killed. Nothing is lost, and nothing comes back once its acknowledgement was answered."""

from contextlib import ExitStack

import faults
import groups
import pytest
import sharing
from conftest import CHOSEN
from readers import Load
from sharing import EARLIEST, Member

TOPIC, GROUP, PARTITIONS = "jobs", "workers", 3
STATE = "__share_group_state"


def shared_under(cluster, home, report, name: str, modes: list[str], trouble) -> None:
    bootstrap = cluster.bootstrap
    cluster.create_spread(TOPIC, PARTITIONS)
    # At the limit a record would be given up, rightly, before anybody has seen it.
    groups.configure(bootstrap, GROUP, EARLIEST | {"share.delivery.count.limit": "10", "share.record.lock.duration.ms": "15000"})
    load = Load(bootstrap, TOPIC, PARTITIONS, rate=100)
    with ExitStack() as stack:
        stack.callback(setattr, load, "goes_on", False)
        members = [stack.enter_context(Member(home / mode, bootstrap, GROUP, TOPIC, mode=mode)) for mode in modes]
        for it in members:
            it.goes_on()
        trouble(members)
        members[0].goes_on()
        count = load.end()
        groups.until_finished(bootstrap, GROUP, TOPIC, PARTITIONS)
    repeats = sharing.assert_settled(members, set(map(str, range(count))))
    refused = sum(len(it.refusals) for it in members)
    report(
        f"{name}: {count} records shared, 0 lost, 0 back after an answer; {repeats} repeats, {refused} acknowledgements failed"
    )


@pytest.mark.parametrize("kind", [pytest.param(it, marks=[] if it == CHOSEN[0] else [pytest.mark.long]) for it in CHOSEN])
def test_a_leader_is_killed(cluster, tmp_path, report, kind):
    def trouble(_) -> None:
        faults.kill_each(cluster, TOPIC, [cluster.leaders(TOPIC)[0]])

    shared_under(cluster, tmp_path, report, f"{kind}: a leader killed", ["sync"], trouble)


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_each_broker_and_a_member_are_killed_and_leaders_move(cluster, tmp_path, report, kind):
    def trouble(members: list[Member]) -> None:
        for id in faults.active_last(cluster, cluster.brokers):
            faults.kill_each(cluster, TOPIC, [id])
            cluster.until_whole(STATE)
            for it in members:
                it.goes_on()
        for topic in (TOPIC, STATE):
            faults.move_leaders(cluster, topic)
        members[-1].goes_on()
        members[-1].kill()

    shared_under(cluster, tmp_path, report, f"{kind}: each broker and a member killed", ["sync", "auto", "async"], trouble)
