"""The generator of the page of conditions."""

import pytest
import reasons
from reasons import Row
from repository import SourceError

pytestmark = pytest.mark.fast

TABLES = {
    "pods": [Row({"PodStarting": "POD_STARTING", "PodTerminating": "POD_TERMINATING"}, "A pod starts or stops.", "Wait.")],
    "events": [Row({"VolumeGrown": "VOLUME_GROWN"}, "A PVC was expanded.", None)],
}


def generate(repository, template):
    return reasons.reference(repository({reasons.TEMPLATE: template}), TABLES)[reasons.PAGE]


def test_each_reason_has_its_meaning_and_advice_in_its_section(repository):
    pods, events = generate(repository, "## Pods\n\n{{pods}}\n\n## Events\n\n{{events}}\n").split("## Events")

    assert "| `PodStarting`, `PodTerminating` | A pod starts or stops. | Wait. |\n" in pods
    assert "| `VolumeGrown` | A PVC was expanded. |\n" in events


def test_a_reason_needs_a_table_or_a_sentence(repository):
    generate(repository, "{{pods}}\n\n`VolumeGrown` reports an expansion.\n")
    with pytest.raises(SourceError, match='add the table "events", or describe VolumeGrown'):
        generate(repository, "{{pods}}\n")


def test_a_placeholder_needs_a_table(repository):
    with pytest.raises(SourceError, match='has no table "volumes"'):
        generate(repository, "{{pods}}\n{{events}}\n{{volumes}}\n")


def test_a_reason_that_only_its_table_and_tests_name_is_unused(repository):
    files = {
        f"{reasons.SOURCE}/cluster.rs": "POD_STARTING POD_TERMINATING VOLUME_GROWN",
        "operator/src/a.rs": "progressing(POD_STARTING, POD_TERMINATING_TIMEOUT)",
        "operator/src/a/tests.rs": "POD_TERMINATING",
        "crates/connect/src/a.rs": "event(VOLUME_GROWN)",
    }
    [problem] = reasons.check_unused(repository(files), TABLES)
    assert "remove POD_TERMINATING," in problem
