"""The Argo CD health checks in the manual."""

import re
from pathlib import Path

import pytest
import yaml

pytestmark = pytest.mark.fast

ROOT = Path(__file__).resolve().parents[2]


def test_every_kind_with_a_status_has_a_health_check():
    crds = [yaml.safe_load(file.read_text())["spec"] for file in (ROOT / "crds").glob("*.yaml")]
    with_status = {crd["names"]["kind"] for crd in crds if "status" in crd["versions"][0].get("subresources", {})}

    page = (ROOT / "docs/operations/platforms.md").read_text()

    assert set(re.findall(r"resource\.customizations\.health\.ottla\.dev_(\w+):", page)) == with_status
