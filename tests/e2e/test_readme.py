"""The commands under "Try it" in README.md work on the cluster of `make up`."""

import make_up
import pytest
import try_it

pytestmark = pytest.mark.fast


def test_the_commands_produce_consume_and_describe_a_topic():
    try_it.assert_produced_consumed_and_described(make_up.readme_results())
