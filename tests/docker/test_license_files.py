"""Every image carries LICENSE and NOTICE."""

import containers
import pytest

pytestmark = pytest.mark.fast


@pytest.mark.parametrize("name", ["broker", "dev", "operator", "tools", "verify"])
def test_an_image_has_them(name):
    containers.assert_has_license_files(f"ottla-{name}:{containers.VERSION}")
