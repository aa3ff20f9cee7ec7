"""tools/check_dashboards.py fills in a dashboard's menus, and excuses only the metrics that the manual lists."""

import runpy
from fnmatch import fnmatchcase
from types import SimpleNamespace

import metrics
import pytest
from conftest import ROOT

pytestmark = pytest.mark.fast

tool = SimpleNamespace(**runpy.run_path(str(ROOT / "tools/check_dashboards.py")))


def statuses(expressions, series, menus=(), **overrides):
    row = {"panels": [{"targets": [{"expr": expression} for expression in expressions]}]}
    dashboard = {"panels": [row], "templating": {"list": [{"type": "query"} | menu for menu in menus]}}
    return [result.status for result in tool.check(dashboard, overrides, lambda expression: series.get(expression, []))]


def test_an_empty_result_is_missing_unless_its_metric_is_listed():
    expressions = ["up", "max(jvm_classes)", 'other{job="jvm_classes"}', "ottla_disk_available_bytes"]
    assert statuses(expressions, {"up": [{}]}) == ["data", "no equivalent", "missing", "missing"]


def test_menus_depend_on_earlier_menus():
    menus = [
        {"name": "job", "query": "query_result(up)", "regex": r'/job="(\w+)/'},
        {"name": "pod", "query": {"query": 'label_values(up{job="$job"}, pod)'}, "includeAll": True},
    ]
    series = {
        "up": [{"job": "b"}, {"job": "a"}],
        'up{job="a"}': [{"pod": "x.1"}, {"pod": "y"}],
        r'up{pod=~"(x\\.1|y)"}': [{}],
    }
    assert statuses(['up{pod=~"${pod}"}'], series, menus) == ["data"] * 3
    assert statuses(['up{pod=~"${pod}"}'], series, menus, job="b") == ["missing"] * 2


def test_a_file_without_queries_does_not_pass():
    with pytest.raises(ValueError, match="no Prometheus queries"):
        statuses([], {})


def test_no_exported_metric_is_listed(ottla):
    patterns = tool.listed_patterns()
    assert [it.series for it in metrics.load(ottla) if any(fnmatchcase(it.series, pattern) for pattern in patterns)] == []
