"""The operator's web UI, rendered in a browser, agrees with the resources."""

import html
import re
import subprocess
from contextlib import contextmanager

import httpx
import kube
import pipelines
import pytest
import unchanged_examples
from plugin import ottla, why_names

pytestmark = pytest.mark.full

GROUP = "<b>kitchen</b>"  # stays text


@contextmanager
def on_loopback(*arguments):
    """Runs a kubectl command that listens on a free port, and yields its URL."""
    command = kube.command(*arguments, "--address=127.0.0.1", namespace="ottla-system")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield "http://" + re.search(r"127\.0\.0\.1:\d+", process.stdout.readline())[0]
        finally:
            process.terminate()


def forwarded():
    """The operator's URL for a local client."""
    return on_loopback("port-forward", f"pod/{kube.operator()}", ":8080")


@contextmanager
def proxied():
    """The operator's URL for a client that is not local, because the API server sends the requests."""
    with on_loopback("proxy", "--port=0") as url:
        yield f"{url}/api/v1/namespaces/ottla-system/pods/{kube.operator()}:8080/proxy"


def get(url):
    return httpx.get(url, timeout=30, trust_env=False)


def read(address):
    """The text of the page, with ` | ` between its elements."""
    options = ["--no-sandbox", "--disable-gpu", "--virtual-time-budget=5000", "--dump-dom"]
    drawn = kube.run("chromium-headless-shell", *options, address)
    return html.unescape(re.sub(r"(<[^>]*>)+", " | ", "".join(re.findall(r"<main.*?</main>", drawn, re.DOTALL))))


def until_shown(address, *patterns):
    """The text of the page, once it matches each pattern."""

    def shown():
        text = read(address)
        if lacking := [it for it in patterns if not re.search(it, text)]:
            raise kube.Refused(f"{lacking} not in {text}")
        return text

    return kube.until("the page has it", shown, 90)[0]


def until_command_prints(text, expected):
    """Runs the command that a page offers for a message."""
    arguments = re.search(r"For the message, run +\| kubectl ([^|]+)", text)[1].split()
    kube.until(f"the command prints {expected}", lambda: expected in kube.kubectl(*arguments), 120)


@pytest.fixture
def faulty():
    """A namespace for tests that cause warnings."""
    name = f"{kube.NAMESPACE}-web-ui"
    with unchanged_examples.namespace(name):
        namespace = pipelines.Namespace(name)
        yield namespace
        namespace.print_state()


def create(namespace, resource, reason="Ready"):
    """Applies a resource in that namespace, and waits for this reason of its condition Ready."""
    name = resource["metadata"]["name"]
    namespace.apply(resource | {"metadata": {"name": name}})
    return namespace.until(resource["kind"].lower(), name, reason)


def set_local_only(value):
    kube.helm("upgrade", "ottla", str(kube.ROOT / "charts/ottla"), "--reuse-values", f"--set=webUi.localOnly={value}", "--wait")

    def is_replaced():
        pods = kube.items("pods", "app.kubernetes.io/name=ottla-operator", namespace="ottla-system")
        return len(pods) == 1 and kube.is_ready(pods[0])

    kube.until("only the new operator runs", is_replaced, 120)


@pytest.fixture
def open_to_other_pods():
    try:
        set_local_only("false")
        yield
    finally:
        set_local_only("true")


def test_the_web_ui_shows_traffic_lag_disks_and_a_whole_rolling_restart():
    seen = kube.cluster("seen", resources={"requests": {"cpu": "10m"}})
    kube.apply(seen, kube.topic("looked-at", "seen", partitions=3))
    kube.until_ready("kafkatopic", "looked-at", 120)
    kube.until_served("seen")
    seen["spec"] |= {"rollout": {"paused": True}, "resources": {"requests": {"cpu": "20m"}}}
    kube.apply(seen)
    kube.until("the plan", lambda: kube.get("kafkacluster", "seen")["status"].get("plan"))
    assert "approve --kafka" not in why_names("seen", "RolloutHeld", "spec.rollout.paused")
    ottla("seen", "reset-offsets", GROUP, "--topic=looked-at", "--to=beginning", "--yes")
    with forwarded() as url:
        address = f"{url}/#/{kube.NAMESPACE}/seen"
        until_shown(address, r"\| Records in \| 0/s")
        kube.inside(kube.bootstrap("seen"), "-P", "-t", "looked-at", stdin="a record\n" * 700)
        kube.inside(kube.bootstrap("seen"), "-C", "-t", "looked-at", "-e", "-q")
        rates = [rf"\| {title} \| [^|]+ \| Peak [1-9]" for title in ("Records in", "Bytes in", "Bytes out")]
        lag = re.escape(f"| {GROUP} | 0 | 700 | looked-at |")
        node = r"\| 0 \| seen-main-0 \| Ready \| broker, active controller \| [^|]+ \| [\d.]+ \w+ of [\d.]+ .iB \|"
        facts = (
            r"\| Version \| (?!unknown)",
            r"First certificate expiry \| in \d+ days",
            r"Single-replica topics \| [^|]*looked-at",
        )
        text = until_shown(address, *rates, lag, node, *facts, r"\d+ partitions, none offline or under-replicated")
        for once in ("paused by spec.rollout.paused", "resources.requests.cpu"):
            assert text.count(once) == 1, text
        assert f"| Bootstrap servers (internal) | {kube.bootstrap('seen')} |" in text
        assert text.count(kube.bootstrap("seen")) == 2, "in the summary and in the table of listeners"

        kube.patch("seen", rollout=None)
        until_shown(address, r"Rolling restarts .* took \d+ s: resources.requests.cpu.* \| seen-main-0 \| \d+ s \|")
        until_shown(f"{address}/topics", r"\| looked-at \| Ready \| looked-at \| 3 \| 1 \|")


def test_lag_follows_a_consumer_and_is_unknown_while_no_broker_responds(faulty):
    servers = create(faulty, kube.cluster("lagging"))["status"]["listeners"][0]["bootstrapServers"]
    create(faulty, kube.topic("jobs", "lagging", partitions=1))
    kube.until("the cluster is reachable", lambda: kube.inside(servers, "-L"))

    def produce(count):
        kube.inside(servers, "-P", "-t", "jobs", stdin="a record\n" * count)

    def consume():
        kube.inside(servers, "-G", "workers", "-X", "auto.offset.reset=earliest", "-e", "-q", "jobs")

    with forwarded() as url:
        address = f"{url}/#/{faulty.name}/lagging"
        until_shown(address, r"Consumer groups \| None \|")

        produce(10)
        consume()
        produce(1500)
        until_shown(address, r"\| workers \| 0 \| 1,500 \| jobs \|")
        consume()
        until_shown(address, r"\| workers \| 0 \| 0 \|")

        kube.kill("lagging-main-0-0", faulty.name, "STOP")
        try:
            until_shown(address, r"Consumer groups \| Unknown: no broker")
        finally:
            kube.kill("lagging-main-0-0", faulty.name, "CONT")
        until_shown(address, r"\| workers \| 0 \| 0 \|")


def test_a_failed_connector_and_a_rejected_topic_are_counted_and_explained(faulty):
    faulty.kubectl("apply", "-f", str(kube.ROOT / "examples/kafka-cluster.yaml"))
    faulty.until("kafkacluster", "demo")
    objects = pipelines.example("files")
    objects["lines-sink"]["spec"]["config"]["file"] = "/no-such-directory/lines"
    faulty.apply(*objects.values())
    faulty.until("kafkaconnect", "files")
    faulty.until("kafkaconnector", "lines-source")
    faulty.until("kafkaconnector", "lines-sink", "TaskFailed")
    create(faulty, kube.topic("rejected", "demo", config={"no.such.key": "1"}), "InvalidConfig")

    with forwarded() as url:
        overview, address = f"{url}/#/?filter={faulty.name}", f"{url}/#/{faulty.name}/demo"
        until_shown(overview, r"\| 1 topic,[ |]+1 connector \|")

        failed = r"\| lines-sink \| FileStreamSinkConnector \| TaskFailed \|"
        text = until_shown(address, r"Resources with problems:[ |]+1 topic[ |]+, 1 connector", failed)
        until_command_prints(text, "task 0 failed")

        text = until_shown(f"{address}/topics?filter=not+ready", r"\| rejected \| Not ready[ |]+InvalidConfig")
        assert "| lines |" not in text
        until_command_prints(text, "no.such.key")

        faulty.kubectl("delete", "kafkatopic", "rejected")
        faulty.patch("kafkaconnector", "lines-sink", spec={"config": {"file": None}})
        faulty.until("kafkaconnector", "lines-sink")
        text = until_shown(address, r"\| lines-sink \| FileStreamSinkConnector \| Ready \|")
        assert "Resources with problems" not in text


def test_by_default_other_clients_get_only_probes_and_metrics():
    with proxied() as remote, forwarded() as local:
        for path in ("/", "/page.js", "/overview", "/clusters"):
            denied = get(remote + path)
            assert denied.status_code == 403 and "kubectl port-forward" in denied.text, path
            assert get(local + path).status_code == 200, path
        for path in ("/livez", "/readyz", "/metrics"):
            assert get(remote + path).status_code == 200, path


@pytest.mark.alone
def test_other_clients_of_an_opened_ui_see_no_user_names_or_messages(open_to_other_pods, faulty):
    create(faulty, kube.cluster("public"))
    create(faulty, kube.topic("visible", "public"))
    create(faulty, kube.user("ada-lovelace", "public", authentication={"type": "scram-sha-512"}), "NoListener")
    cluster = f"{faulty.name}/public"

    with proxied() as remote, forwarded() as local:
        until_shown(f"{local}/#/{cluster}/users", "ada-lovelace", "no listener of KafkaCluster")
        until_shown(f"{remote}/#/{cluster}", r"Resources with problems:[ |]+1 user", r"\| public-main-0 \| Ready \|")
        until_shown(f"{remote}/#/{cluster}/topics", r"\| visible \| Ready \|")
        until_shown(f"{remote}/#/{cluster}/users", r"\| 1 user \|", "Degraded: 1", "Use kubectl port-forward")

        message = kube.condition(faulty.get("kafkacluster", "public"))["message"]
        assert message and message in get(f"{local}/clusters/{cluster}").text
        for path in ("/overview", "/clusters", f"/clusters/{cluster}", f"/clusters/{cluster}/users"):
            body = get(remote + path).raise_for_status().text
            assert not [it for it in ("ada-lovelace", "no listener of", message) if it in body], path
