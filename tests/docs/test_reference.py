"""The generators of docs/reference."""

import helm_values
import metrics
import properties
import pytest
import reference
from repository import SourceError

import crds

pytestmark = pytest.mark.fast


def test_a_changed_or_missing_page_is_drift(tmp_path):
    (tmp_path / "same.md").write_text("a\n")
    (tmp_path / "changed.md").write_text("old\n")
    changed, missing = reference.drift(tmp_path, {"same.md": "a\n", "changed.md": "new\n", "missing.md": "a\n"})
    assert "changed.md is out of date. Run: make reference" in changed and "-old\n+new" in changed
    assert "missing.md is out of date" in missing


def test_a_field_has_its_type_default_and_allowed_values():
    mode = {"type": "string", "enum": ["a", "b", None], "default": "a", "description": "A <mode>\nwith `x|y`."}
    size = {"type": "integer", "minimum": 1.0, "maximum": 2147483647.0}
    pool = {"type": "object", "properties": {"mode": mode, "size": size}, "required": ["size"]}
    spec = {"type": "object", "properties": {"pools": {"type": "array", "items": pool, "maxItems": 8}}}
    lines = "\n".join(crds.sections("spec", spec)).splitlines()
    assert "| [`pools`](#specpools) | list of object |  |  | at most 8 items |  |" in lines
    assert "### `spec.pools[]`" in lines
    assert r"| `mode` | string |  | `a` | `a`, `b` | A \<mode> with `x\|y`. |" in lines
    assert "| `size` | integer | yes |  | 1 to 2147483647 |  |" in lines


def test_the_pod_fields_of_a_pool_are_printed_once(ottla):
    [cluster] = (it for it in crds.load(ottla) if it.kind == "KafkaCluster")
    spec = cluster.schema["properties"]["spec"]["properties"]
    assert spec["nodePools"]["items"]["properties"]["pods"]["properties"] == spec["pods"]["properties"]

    page = crds.page(cluster)
    assert page.count("| [`pods`](#specpods) |") == 2
    assert "### `spec.pods`" in page
    assert "### `spec.nodePools[].pods" not in page


def test_a_chart_value_is_described_by_the_comment_above_it():
    text = "# Unrelated.\n\n# The image.\nimage:\n  # The tag,\n  # if any.\n  tag: ''\nplain:\n  labels: {}\n"
    assert list(helm_values.rows(text)) == [
        ["`image`", "map", "", "The image."],
        ["`image.tag`", "string", '`""`', "The tag, if any."],
        ["`plain.labels`", "map", "`{}`", ""],
    ]


@pytest.mark.parametrize(
    "name, cell",
    [
        ("log.retention.ms", "dynamic"),
        ("node.id", "static"),
        ("listeners", "static"),  # dynamic in Kafka
        ("ssl.keystore.location", "dynamic, per broker"),
        ("leader.replication.throttled.rate", "dynamic only"),
        ("ottla.http.listener", "`:9404`"),
        ("num.io.threads", "ignored"),
        ("ssl.keystore.type", "ignored"),
        ("principal.builder.class", "built-in values only"),
    ],
)
def test_a_broker_property_has_its_status(ottla, name, cell):
    [row] = (it for it in properties.reference(ottla)["broker-properties.md"].splitlines() if it.startswith(f"| `{name}` "))
    assert f"| {cell} |" in row


def test_a_property_of_ottla_that_no_table_lists_fails(repository):
    files = {f"{properties.SOURCE}a.rs": 'flag("ottla.new.enable"); flag("ottla.plaintext.enable")'}
    with pytest.raises(SourceError, match="add ottla.new.enable to"):
        properties.check_own_properties(repository(files), [])


@pytest.mark.parametrize("source", ['register("ottla_new", text())', 'register(name(), "A new metric")'])
def test_a_metric_that_cannot_be_extracted_fails(source):
    with pytest.raises(SourceError, match="a.rs: cannot pair"):
        list(metrics.declared("a.rs", source, ""))


def test_metrics_and_their_table_must_agree():
    sections = {"Disks": {"ottla_disk_*": "gauge logDirectory"}}
    with pytest.raises(SourceError, match="add the type and labels of ottla_new"):
        metrics.classify({"ottla_disk_full": "Full", "ottla_new": "New"}, sections)
    with pytest.raises(SourceError, match="no metric in the source matches ottla_disk_"):
        metrics.classify({}, sections)
