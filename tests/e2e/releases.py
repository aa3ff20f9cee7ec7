"""The released commits that the upgrade tests start from."""

from pathlib import Path

import kube

RELEASES = (kube.ROOT / "tests/releases.txt").read_text().split()  # oldest first


def load(release: str) -> Path:
    """Loads the release's images, which are tagged with its commit, into kind. Returns the directory with its chart and examples."""
    directory = kube.run(str(kube.ROOT / "tools/previous-release.sh"), release, seconds=1800).strip()
    kube.run("kind", "load", "docker-image", "--name", kube.CLUSTER, f"ottla-broker:{release}", f"ottla-operator:{release}")
    return Path(directory)
