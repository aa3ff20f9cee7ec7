"""A pytest plugin: every test declares its tier with the marker `fast` or `full`, and `--tier fast` selects the first."""

import pytest

TIERS = ("fast", "full")


def pytest_addoption(parser):
    parser.addoption("--tier", choices=TIERS, default="full", help="fast: the tests of `make test`; full: all tests")


def tier_of(item):
    """A parameter's marker overrides the function's, which overrides the module's."""
    of_parameters = item.callspec.marks if hasattr(item, "callspec") else []
    return next((marker.name for marker in (*of_parameters, *item.iter_markers()) if marker.name in TIERS), None)


def pytest_collection_modifyitems(config, items):
    if undeclared := [item.nodeid for item in items if not tier_of(item)]:
        raise pytest.UsageError(f"these tests have no tier; mark them pytest.mark.fast or pytest.mark.full: {undeclared}")
    if unreachable := [item.nodeid for item in items if tier_of(item) == "fast" and item.get_closest_marker("alone")]:
        raise pytest.UsageError(f"`make test` runs no test that is marked alone; move these to the full tier: {unreachable}")
    if config.getoption("tier") == "fast":
        config.hook.pytest_deselected(items=[item for item in items if tier_of(item) != "fast"])
        items[:] = [item for item in items if tier_of(item) == "fast"]
