"""The last release, which the upgrade tests start from."""

from pathlib import Path

import kube

LAST = (kube.ROOT / "tests/releases.txt").read_text().strip()


def load() -> Path:
    """Loads the release's images, which are tagged with its commit, into kind. Returns the directory with its chart and examples."""
    directory = kube.run(str(kube.ROOT / "tools/previous-release.sh"), seconds=1800).strip()
    kube.run("kind", "load", "docker-image", "--name", kube.CLUSTER, f"ottla-broker:{LAST}", f"ottla-operator:{LAST}")
    return Path(directory)
