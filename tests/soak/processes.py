"""The pods' processes and their resource use. The images have no shell, but kind's processes show in this machine's /proc."""

import contextlib
import os
import re
from pathlib import Path

import kube
from deployment import CONNECT_NAMESPACE, NAME, STORE_NAMESPACE, worker_pods
from levels import DESCRIPTORS, DISK, MEMORY, OBJECTS, THREADS
from recorder import Recorder

OPERATOR = "app.kubernetes.io/name=ottla-operator"


def pods() -> dict[str, dict]:
    """By the names `broker N` and `operator`."""
    brokers = {f"broker {pod['metadata']['name'].split('-')[-2]}": pod for pod in kube.items("pods", f"ottla.dev/cluster={NAME}")}
    return brokers | dict(zip(["operator"], kube.items("pods", OPERATOR, namespace="ottla-system")))


def workers() -> dict[str, dict]:
    """Kafka Connect's pods, by the names `worker N`."""
    return {f"worker {pod['metadata']['name'].split('-')[-1]}": pod for pod in worker_pods()}


def worker_uids() -> set[str]:
    return {pod["metadata"]["uid"] for pod in worker_pods()}


def incarnations() -> dict[str, tuple[str, int]]:
    """A value that changes whenever a process restarts, or the operator restarts a failed connector."""
    connectors = {
        f"connector {it['metadata']['name']}": (it["metadata"]["uid"], it["status"].get("restarts", {}).get("count", 0))
        for it in kube.items("kafkaconnectors", namespace=CONNECT_NAMESPACE)
    }
    return connectors | {
        name: (pod["metadata"]["uid"], sum(it["restartCount"] for it in pod["status"].get("containerStatuses", [])))
        for name, pod in (pods() | workers()).items()
    }


def find(pod: dict, command: str) -> Path:
    """The /proc directory of the pod's process with this name."""
    cgroup = re.compile("pod" + pod["metadata"]["uid"].replace("-", "."))
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (process / "comm").read_text().strip() == command and cgroup.search((process / "cgroup").read_text()):
                return process
    raise ProcessLookupError(f"the pod {pod['metadata']['name']} has no process {command} on this machine")


def usage(process: Path) -> dict[str, float]:
    """Memory is anonymous memory, because the kernel can reclaim the rest. An exiting process has none."""
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    kib = sum(int(status.get(field, "0").split()[0]) for field in ("RssAnon", "VmSwap"))
    return {MEMORY: kib / 1024, THREADS: int(status["Threads"]), DESCRIPTORS: len(os.listdir(process / "fd"))}


def disk_mib(volume: str) -> float:
    blocks = 0
    for directory, _, files in os.walk(volume):
        for name in [".", *files]:
            with contextlib.suppress(FileNotFoundError):
                blocks += os.lstat(f"{directory}/{name}").st_blocks
    return blocks / 2048


def count_objects(bucket: str) -> dict[str, int]:
    """MinIO stores each object as a directory with a file xl.meta."""
    objects = [directory for directory, _, files in os.walk(bucket) if "xl.meta" in files]
    backup = sum(it.startswith(f"{bucket}/backups/") for it in objects)
    return {"backup": backup, "tiered": len(objects) - backup}


def sample(recorder: Recorder) -> None:
    """Skips a process that is down. The leak check fails if too few samples remain."""
    at = recorder.now()
    for name, pod in pods().items():
        with contextlib.suppress(OSError):
            process = find(pod, f"ottla-{name.split()[0]}")
            values = usage(process)
            for mount in pod["spec"]["containers"][0].get("volumeMounts", []):
                if mount["name"] == "data-0":
                    values[DISK] = disk_mib(f"{process}/root{mount['mountPath']}")

            for metric, value in values.items():
                recorder.results.sample(metric, name, at, value)

    for pod in kube.items("pods", "app=minio", namespace=STORE_NAMESPACE):
        with contextlib.suppress(OSError):
            for source, count in count_objects(f"{find(pod, 'minio')}/root/data/kafka").items():
                recorder.results.sample(OBJECTS, source, at, count)
