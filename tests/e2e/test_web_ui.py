"""The operator's web UI, rendered in a browser, agrees with the resources."""

import html
import re
import subprocess
from contextlib import contextmanager

import kube
import pytest
from plugin import ottla, why_names

pytestmark = pytest.mark.full

GROUP = "<b>kitchen</b>"  # stays text


@contextmanager
def page():
    """The address of the cluster's page on this machine. Only a forwarded port shows condition messages."""
    command = kube.command("port-forward", "--address=127.0.0.1", f"pod/{kube.operator()}", ":8080", namespace="ottla-system")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as forward:
        try:
            port = re.search(r":(\d+)", forward.stdout.readline())[1]
            yield f"http://127.0.0.1:{port}/#/{kube.NAMESPACE}/seen"
        finally:
            forward.terminate()


def read(address):
    """The text of the cluster, if the page shows one."""
    options = ["--no-sandbox", "--disable-gpu", "--virtual-time-budget=5000", "--dump-dom"]
    drawn = kube.run("chromium-headless-shell", *options, address)
    sections = re.findall(r"<article.*?</article>", drawn, re.DOTALL)
    return [html.unescape(re.sub(r"(<[^>]*>)+", " | ", section)) for section in sections]


def until_shown(address, *patterns):
    """The text of the cluster, once it has each of them."""

    def shown():
        text = next((it for it in read(address) if f"| {kube.NAMESPACE}/seen |" in it), "")
        if lacking := [it for it in patterns if not re.search(it, text)]:
            raise kube.Refused(f"{lacking} not in {text}")
        return text

    return kube.until("the page has it", shown, 90)[0]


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
    with page() as address:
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
        for once in ("paused by spec.rollout.paused", "resources.requests.cpu", kube.bootstrap("seen")):
            assert text.count(once) == 1, text

        kube.patch("seen", rollout=None)
        until_shown(address, r"Rolling restarts .* took \d+ s: resources.requests.cpu.* \| seen-main-0 \| \d+ s \|")
        until_shown(f"{address}/topics", r"\| looked-at \| Ready \| looked-at \| 3 \| 1 \|")
