"""Makes a release store what it writes only after an incident. Each directory of the fixture has one node:

- `damaged`: a named backup whose clock has jumped both ways, and that has lost a pack
- `collecting`: a backup whose garbage collection was interrupted
- `marked`: logs with each kind of gap marker
"""

import subprocess
import time
from pathlib import Path

import nodes
import raw
import release_fixtures as fixtures
from release_fixtures import GAP, UNFLUSHED, Formats
from release_writing import SMALL_SEGMENTS, copy_files, create_topic, produce_keyed, values
from wait import until

TOPIC = "events"
# A step of an hour counts as a jump only if it exceeds a thousandth of the retention.
WEEK = {"ottla.backup.retention.ms": str(7 * 86_400_000)}
# A collection stores its position after 16 pages of 1,000 packs. The rest gives the time to interrupt it.
ORPHANED_PACKS = 30_000


class ShiftedNode(nodes.Ottla):
    """Its wall clock is `shift` away from the real time."""

    shift = "+0"

    def command(self) -> list[str]:
        # The program `faketime` would not pass signals on, so this takes only its library.
        library = subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True).strip()
        return ["env", f"LD_PRELOAD={library}", f"FAKETIME={self.shift}", "FAKETIME_DONT_FAKE_MONOTONIC=1", *super().command()]


def write(scratch: Path, copies: Path) -> dict:
    """Returns what the release reports about the files, by directory."""
    writers = {fixtures.DAMAGED: write_damaged, fixtures.COLLECTING: write_collecting, fixtures.MARKED: write_marked}
    return {name: writer(scratch / name, copies / name) for name, writer in writers.items()}


def start_new(node: nodes.Node) -> nodes.Node:
    node.format("--standalone", "-t", nodes.CLUSTER_ID)
    return node.start()


def backed_up_node(home: Path) -> nodes.Node:
    node = fixtures.node_in(home)
    node.properties |= WEEK | {"remote.log.storage.system.enable": "false"}
    return node


def write_damaged(home: Path, target: Path) -> dict:
    node = ShiftedNode.over(backed_up_node(home))
    node.shift = "-1h"
    create_topic(start_new(node), TOPIC)
    append_and_back_up(node, "first")
    assert fixtures.name_backup(node, fixtures.BACKUP_NAME) == b"\0\0", "the name is refused"

    for node.shift in ("-2h", "+0"):
        node.stop()
        append_and_back_up(node.start(), f"at {node.shift}")

    min(home.glob("backup/backups/*/packs/*")).unlink()
    until("the damage is repaired", lambda: fixtures.backup_tool(home, "list")["firstIntactPoint"], 120, interval=0.5)
    contents = fixtures.observe(node, ["records"])
    node.stop()

    copy_files(node, target)
    listing = fixtures.backup_tool(target, "list")
    assert listing["gaps"] and listing["clockResets"] and listing["damage"], listing
    return {"listing": listing, "contents": contents}


def append_and_back_up(node: nodes.Node, value: str) -> None:
    until("the record is appended", lambda: raw.produce(node.port, TOPIC, raw.batch(value.encode()))[0] == 0)
    fixtures.until_backed_up(node)


def write_collecting(home: Path, target: Path) -> dict:
    node = start_new(backed_up_node(home))
    create_topic(node, TOPIC)
    append_and_back_up(node, "first")
    node.stop()

    # As failed uploads leave them.
    (backup,) = home.glob(f"backup/backups/{nodes.CLUSTER_ID}")
    orphans = [backup / "packs" / f"{1:012}-{nonce:016x}" for nonce in range(1, ORPHANED_PACKS)]
    for orphan in orphans:
        orphan.touch()

    node.properties |= fixtures.ONE_COLLECTION
    node.start(wait=False)
    until("the collection has stored its position", (backup / "collection").exists, 300, interval=0.001)
    node.kill()

    *others, pending = filter(Path.exists, orphans)
    for orphan in others:
        orphan.unlink()
    copy_files(node, target)
    return {"handled pack": orphans[0].name, "pending pack": pending.name}


def write_marked(home: Path, target: Path) -> dict:
    node = start_new(fixtures.node_in(home, Formats.LOGS))
    create_topic(node, UNFLUSHED, SMALL_SEGMENTS)
    create_topic(node, GAP, SMALL_SEGMENTS)
    for batch in range(3):
        produce_keyed(node, GAP, values(f"batch-{batch} " * 10, 8))
    node.stop()

    first, last = lose_middle_segment(node)
    # A leader accepts the gap at once, but deletes the marker only after this delay.
    node.properties |= {"log.segment.delete.delay.ms": fixtures.MAX_INT}
    node.start()
    until("recovery has marked the gap", lambda: list(node.partition_directory(GAP, 0).glob("*.ottla-gap")))
    node.kill()

    kill_after_roll(node.start())
    assert list(node.partition_directory(GAP, 0).glob("*.ottla-gap")), "the marker of the gap is deleted"
    copy_files(node, target)
    return {"gap": [first, last]}


def lose_middle_segment(node: nodes.Node) -> tuple[int, int]:
    """As a power loss can under a release without markers. Returns the first and the last lost offset."""
    directory = node.partition_directory(GAP, 0)
    _, lost, following, *_ = sorted(directory.glob("*.log"))
    for file in directory.glob(f"{lost.stem}.*"):
        file.unlink()

    for name in (".kafka_cleanshutdown", "recovery-point-offset-checkpoint"):
        (node.data / name).unlink()
    return int(lost.stem), int(following.stem) - 1


def kill_after_roll(node: nodes.Node) -> None:
    """Kills the node before it has flushed the previous segment."""
    directory = node.partition_directory(UNFLUSHED, 0)
    for _ in range(1000):
        raw.produce(node.port, UNFLUSHED, raw.batch(b"x" * 600))
        node.pause()
        time.sleep(0.01)
        if list(directory.glob("*.ottla-unflushed")):
            return node.kill()
        node.resume()
    raise AssertionError("every roll was flushed before the node could be stopped")
