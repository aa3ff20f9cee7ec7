"""Whoever asks `kafka-broker-api-versions` sees the same of our broker as of Apache Kafka's: every API, in the same versions."""

import re

import apache
import codec
from cluster import each

# `	Fetch(1): 4 to 18 [usable: 18],`
API = re.compile(r"^\t(\w+\(\d+\)): (.*?),?$", re.MULTILINE)
APIS = 77
NOT_SERVED = "UNSUPPORTED"
# Apache Kafka offers these only with a plugin.
WITH_A_PLUGIN = {"GetTelemetrySubscriptions(71)", "PushTelemetry(72)"}


def test_the_tool_shows_the_same_apis_and_versions(pair):
    apaches, ours = each(shown, pair.nodes)
    assert len(apaches) == APIS
    assert len(ours) == len(pair.served) == APIS + len(WITH_A_PLUGIN)
    assert apaches == {api: versions for api, versions in ours.items() if api not in WITH_A_PLUGIN}


def test_those_that_need_a_plugin_have_all_their_versions(pair):
    for api in (name.partition("(")[0] for name in WITH_A_PLUGIN):
        assert list(pair.served[api]) == list(codec.request(api).versions)


def shown(node) -> dict[str, str]:
    printed = apache.tool("org.apache.kafka.tools.BrokerApiVersionsCommand", "--bootstrap-server", node.bootstrap)
    return {api: versions for api, versions in API.findall(printed) if versions != NOT_SERVED}
