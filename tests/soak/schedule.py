"""The faults and operations of a run, as a function of its seed. A longer run starts with the steps of a shorter one."""

import random
from dataclasses import dataclass

NODES = [0, 1, 2]
# Three replicas tolerate one of these at a time.
NODE_FAULTS = ("killed pod", "paused pod", "network partition", "lost PVC")
KINDS = (*NODE_FAULTS, "store outage", "operator restart", "scaling", "CA rotation")
# The clients never reload their CA, and cross-certificates cover only the last three rotations.
MAX_ROTATIONS = 3
# Longer than a broker's session, and shorter than its liveness probe allows.
OUTAGE_SECONDS = (15, 35)
SPACING_SECONDS = 150


@dataclass(frozen=True)
class Fault:
    kind: str
    node: int | None
    seconds: int  # of a pause, a network partition or a store outage

    def __str__(self) -> str:
        return self.kind if self.node is None else f"{self.kind} (broker {self.node})"


@dataclass(frozen=True)
class Step:
    """Faults that start together, `at` seconds into the run or once the previous step has ended."""

    at: int
    faults: tuple[Fault, ...]

    def __str__(self) -> str:
        return " and ".join(map(str, self.faults))


def spared_node(seed: int) -> int:
    """The broker that never restarts, so that a leak can add up. Three consecutive seeds cover all brokers."""
    return NODES[seed % len(NODES)]


def draw(seed: int, seconds: int, spacing: int = SPACING_SECONDS) -> list[Step]:
    """Every kind occurs once before any occurs again. About one step in three has two faults."""
    rng = random.Random(seed)
    victims = [node for node in NODES if node != spared_node(seed)]
    steps, deck, decks = [], [], 0

    for at in range(spacing // 2, seconds, spacing):
        if not deck:
            decks += 1
            deck = [kind for kind in KINDS if kind != "CA rotation" or decks <= MAX_ROTATIONS]
            rng.shuffle(deck)

        kinds = [deck.pop()]
        partners = [kind for kind in deck if kind not in NODE_FAULTS or kinds[0] not in NODE_FAULTS]
        if partners and rng.random() < 0.4:
            kinds.append(partners[0])
            deck.remove(partners[0])

        faults = (Fault(it, rng.choice(victims) if it in NODE_FAULTS else None, rng.randint(*OUTAGE_SECONDS)) for it in kinds)
        steps.append(Step(at, tuple(faults)))

    return steps
