"""`make publish` pushes and signs a release, and `helm install oci://` runs it."""

import json

import kube
import publishing
import pytest
from containers import ROOT, docker, run
from example_cluster import ExampleCluster
from publishing import NAMES, VERSION

pytestmark = [pytest.mark.full, pytest.mark.alone]


@pytest.fixture(scope="module")
def published(tmp_path_factory):
    with publishing.rehearse(tmp_path_factory.mktemp("publish")) as rehearsal:
        refused = rehearsal.publish(key="missing.key")
        assert refused.returncode != 0 and "missing.key" in refused.stderr, refused.stderr
        assert not (rehearsal.home / "registry").exists(), "something was pushed without a signature"

        done = rehearsal.publish()
        assert done.returncode == 0, done.stderr

        rehearsal.remove_local_images()
        for name in NAMES:
            docker("pull", rehearsal.image(name))
        yield rehearsal


def test_everything_is_signed_with_the_given_key(published):
    references = [*map(published.image, NAMES), f"{published.host}/team/charts/ottla:{VERSION}"]
    commands = [("verify", "--allow-http-registry", reference) for reference in references]
    commands.append(("verify-blob", "--signature", published.files / "SHA256SUMS.sig", published.files / "SHA256SUMS"))

    for command in commands:
        verified = published.attempt("cosign", *command, "--private-infrastructure", "--key", "cosign.pub")
        assert verified.returncode == 0, verified.stderr
        assert published.attempt("cosign", *command, "--private-infrastructure", "--key", "other.pub").returncode != 0


@pytest.mark.parametrize("name", NAMES)
def test_an_image_has_labels_and_license_texts(published, name):
    labels = json.loads(docker("inspect", "--format={{json .Config.Labels}}", published.image(name)))
    assert labels["org.opencontainers.image.title"] == f"ottla-{name}"
    assert labels["org.opencontainers.image.version"] == VERSION
    assert labels["org.opencontainers.image.revision"] == run(ROOT / "tools/commit.sh").strip()

    container = docker("create", published.image(name)).strip()
    try:
        texts = docker("cp", f"{container}:/THIRD-PARTY-LICENSES", "-")
    finally:
        docker("rm", container)

    for expected in ("Tokio Contributors", "aws-lc/LICENSE", "Debian package libc6", "GNU LESSER GENERAL PUBLIC LICENSE"):
        assert expected in texts
    assert ("Debian package bash" in texts) == (name == "dev")


def test_the_chart_defaults_to_the_published_images(published):
    rendered = published.attempt("helm", "template", "ottla", *published.chart, "--kube-version", "1.34.0")

    assert f'image: "{published.image("operator")}"' in rendered.stdout, rendered.stderr
    assert f"--broker-image={published.image('broker')}\n" in rendered.stdout
    assert rendered.stdout.count("kind: CustomResourceDefinition") == len(list(ROOT.glob("crds/*.yaml")))


def test_the_installed_chart_runs_the_examples(published):
    # kind's nodes cannot reach this machine's loopback, so they get the images that Docker has pulled.
    kube.run("kind", "load", "docker-image", "--name", kube.CLUSTER, published.image("operator"), published.image("broker"))
    values = published.home / "values.yaml"
    values.write_text(kube.helm("get", "values", "ottla", "--output", "yaml"))

    try:
        kube.helm("uninstall", "ottla", "--wait")
        kube.helm("install", "ottla", *published.chart, "--wait")

        cluster = ExampleCluster(ROOT, "published")
        assert cluster.images() == {published.image("broker")}
        cluster.round_trip("published")
    finally:
        kube.helm("upgrade", "--install", "ottla", str(ROOT / "charts/ottla"), "--values", str(values), "--wait")
