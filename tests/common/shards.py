"""A pytest plugin: `--shard 2/5` runs the second of five parts of the selected tests."""

import argparse
import re

import pytest


def parse_shard(text):
    match = re.fullmatch(r"(\d+)/(\d+)", text)
    if not match or not 1 <= int(match[1]) <= int(match[2]):
        raise argparse.ArgumentTypeError(f"{text} is not a shard. Write 2/5 for the second of five.")
    return int(match[1]), int(match[2])


def pytest_addoption(parser):
    parser.addoption("--shard", type=parse_shard, default=(1, 1), help="2/5: the second of five parts of the selected tests")


def has_module_fixture(item):
    definitions = item._fixtureinfo.name2fixturedefs.values()
    return any(it[-1].scope == "module" for it in definitions)


@pytest.hookimpl(trylast=True)  # after the selection by tier, marker and name
def pytest_collection_modifyitems(config, items):
    number, count = config.getoption("shard")

    # A file whose tests share a fixture stays together. Other tests are dealt singly, which spreads a slow file.
    whole_files = {item.path for item in items if has_module_fixture(item)}
    units = [item.path if item.path in whole_files else item.nodeid for item in items]
    selected = set(list(dict.fromkeys(units))[number - 1 :: count])

    config.hook.pytest_deselected(items=[item for item, unit in zip(items, units) if unit not in selected])
    items[:] = [item for item, unit in zip(items, units) if unit in selected]
