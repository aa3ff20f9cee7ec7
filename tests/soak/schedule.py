"""The faults and operations of a run, as a function of its seed. A longer run starts with the steps of a shorter one."""

import random
from dataclasses import dataclass

from refusals import REFUSALS

NODES = [0, 1, 2]
# Three replicas tolerate one of these at a time.
NODE_FAULTS = ("killed pod", "paused pod", "network partition", "lost PVC")
KINDS = (*NODE_FAULTS, "store outage", "operator restart", "scaling", "CA rotation", "refused change")
# The clients never reload their CA, and cross-certificates cover only the last three rotations.
MAX_ROTATIONS = 3
# Longer than a broker's session, and shorter than its liveness probe allows.
OUTAGE_SECONDS = (15, 35)
SPACING_SECONDS = 150


@dataclass(frozen=True)
class Fault:
    kind: str
    node: int | None
    seconds: int  # of a pause, a network partition, a store outage or a refused change
    refusal: str | None = None

    def __str__(self) -> str:
        if self.refusal:
            return f"{self.kind} ({self.refusal})"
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


def can_combine(first: str, second: str) -> bool:
    """Any other fault could replace a refusal's condition, or would have to wait for the revert."""
    if "refused change" in (first, second):
        return "operator restart" in (first, second)
    return first not in NODE_FAULTS or second not in NODE_FAULTS


def draw(seed: int, seconds: int, spacing: int = SPACING_SECONDS) -> list[Step]:
    """Every kind occurs once before any occurs again. About one step in three has two faults."""
    rng = random.Random(seed)
    victims = [node for node in NODES if node != spared_node(seed)]
    steps, deck, decks = [], [], 0

    for at in range(spacing // 2, seconds, spacing):
        is_new_deck = not deck
        if is_new_deck:
            decks += 1
            deck = [kind for kind in KINDS if kind != "CA rotation" or decks <= MAX_ROTATIONS]
            rng.shuffle(deck)

        kinds = [deck.pop()]
        partners = [kind for kind in deck if can_combine(kinds[0], kind)]
        # A deck starts with a pair, so that it fits into the eight steps of twenty minutes.
        if partners and (is_new_deck or rng.random() < 0.3):
            kinds.append(partners[0])
            deck.remove(partners[0])

        faults = []
        for kind in kinds:
            node = rng.choice(victims) if kind in NODE_FAULTS else None
            refusal = list(REFUSALS)[(seed + decks) % len(REFUSALS)] if kind == "refused change" else None
            faults.append(Fault(kind, node, rng.randint(*OUTAGE_SECONDS), refusal))
        steps.append(Step(at, tuple(faults)))

    return steps
