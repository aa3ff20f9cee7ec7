"""The release images stay within their size limits."""

import pytest
from containers import ROOT, VERSION, run

pytestmark = pytest.mark.full  # the fast tier's images are not optimized


@pytest.mark.parametrize("name", ["broker", "dev", "operator", "tools", "verify"])
def test_a_release_image_is_within_its_limit(name):
    assert "at most" in run(ROOT / "tools/check-image-size.sh", f"ottla-{name}:{VERSION}")
