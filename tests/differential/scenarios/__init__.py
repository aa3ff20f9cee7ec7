"""What is asked of both brokers. A scenario is a function of one broker; it runs against each on its own."""

import importlib

from brokers import Broker

MODULES = (
    "connections",
    "topics",
    "metadata",
    "produce",
    "rewritten",
    "fetch",
    "offsets",
    "groups",
    "commits",
    "consumer_groups",
    "share_state",
    "share_groups",
    "share_offsets",
    "share_sessions",
    "share_records",
    "dead_letters",
    "streams_groups",
    "streams_topologies",
    "kinds_of_groups",
    "configs",
    "client_metrics",
    "admin",
    "cluster",
    "transaction_states",
    "transactional_writes",
    "transactional_reads",
    "transactional_offsets",
    "mutations",
    "limits",
)


def all_of_them(modules: tuple[str, ...] = MODULES) -> dict[str, object]:
    """By name: the public functions of the modules that take a broker alone, and those that a module makes."""
    found = {}
    for module in modules:
        imported = importlib.import_module(f"scenarios.{module}")
        found |= {f"{module}-{name}": value for name, value in getattr(imported, "MADE", {}).items()}
        for name, value in vars(imported).items():
            parameters = list(getattr(value, "__annotations__", {}).items())
            is_own = getattr(value, "__module__", None) == imported.__name__ and not name.startswith("_")
            if is_own and parameters[:1] == [("broker", Broker)] and len(parameters) == 2:
                found[f"{module}-{name}"] = value
    return found
