"""Runs `ottla-verify` in a pod during a test, to check that no record is lost and no request fails."""

import contextlib
import json
import os
from pathlib import Path

import kube
from verdict import tolerated, wrong

# Records a second beside what a test is about, and their bytes: 10,000 of 1 KiB show what a busy cluster makes of it.
RATE = int(os.environ.get("OTTLA_E2E_RATE", "250"))
SIZE = int(os.environ.get("OTTLA_E2E_SIZE", "1024"))
REPLICATED = ("--partitions=6", "--replication-factor=3", f"--size={SIZE}")
# Requests cost CPU, which other scenarios need. And while five are on their way to a broker, an idempotent producer of librdkafka takes all that it can get.
FEW_REQUESTS = ("--producers=1", "--linger=100", "--client=fetch.min.bytes=1000000")
BESIDE = (*REPLICATED, *FEW_REQUESTS, f"--rate={RATE}")


class Load:
    """Produces records at a fixed rate with acks=all, through one of the cluster's listeners. Starts at once."""

    def __init__(self, cluster: str, *options: str, listener: str = "internal"):
        self.name = f"verify-{cluster}-{listener}"
        self.remove()
        container = {
            "name": "verify",
            "image": f"ottla-verify:{kube.VERSION}",
            "imagePullPolicy": "Never",
            "args": [f"--bootstrap={kube.bootstrap(cluster, listener)}", "--until-input-ends", *options],
            "stdin": True,
            "stdinOnce": True,
            "securityContext": kube.RESTRICTED,
            "resources": {"requests": {"cpu": "100m"}},
        }
        spec = {"restartPolicy": "Never", "containers": [container], "terminationGracePeriodSeconds": 0}
        metadata = {"name": self.name, "namespace": kube.NAMESPACE, "labels": {"ottla-test": "load"}}
        kube.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
        kube.until("the load runs", lambda: self.phase() != "Pending")

    def phase(self) -> str:
        return kube.get("pod", self.name)["status"].get("phase", "Pending")

    def is_over(self) -> bool:
        return self.phase() in ("Succeeded", "Failed")

    def stop(self) -> Load:
        """Stops producing. `kubectl attach` closes the pod's input, and fails if the pod has already exited."""
        with contextlib.suppress(kube.Refused):
            kube.kubectl("attach", "--stdin", self.name)
        return self

    def verify(self, seconds: float, leaders_change: bool = False, plot: str | None = None) -> dict:
        """Checks the result, and returns the summary.

        For `leaders_change`, see `verdict.tolerated`. `plot` is the file for the plot, if the load was started with one.
        """
        kube.until("the load has finished", self.is_over, seconds)
        said = kube.kubectl("logs", self.name)
        last = said.strip().splitlines()[-1]
        assert last.startswith("{"), said[-3000:]
        if plot:
            Path(plot).write_text(said[said.index("<svg") : said.index("</svg>")] + "</svg>\n")
        summary = json.loads(last)
        found = wrong(summary, leaders_change)
        assert summary["acked"] and not found, found
        assert self.phase() == "Succeeded" or tolerated(summary, leaders_change), said[-3000:]
        self.remove()
        return summary

    def remove(self) -> None:
        if kube.get("pod", self.name):
            kube.kubectl("delete", "pod", self.name, "--ignore-not-found", "--wait=true")
