"""Java's producer on this machine, with the cluster's DNS and network, as if it were in a pod. It remembers addresses for half a minute."""

import contextlib
import json
import subprocess

import apache
import kube

DNS = "10.96.0.10"
RESOLVER = f"nameserver {DNS}\nsearch {kube.NAMESPACE}.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"


@contextlib.contextmanager
def inside(home):
    """Takes a command to one that runs with a pod's view of the network."""
    machine = f"{kube.CLUSTER}-control-plane"
    process = kube.run("docker", "inspect", "-f", "{{.State.Pid}}", machine).strip()
    (home / "resolv.conf").write_text(RESOLVER)
    script = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'
    network = ["nsenter", "--net", "--target", process]
    yield lambda command: [*network, "unshare", "--mount", "sh", "-c", script, str(home / "resolv.conf"), *command]


@contextlib.contextmanager
def producing(cluster, topic, home):
    """150 records a second to all partitions of a topic; yields the file with what the producer says, which is whole afterwards."""
    (home / "settings").write_text("retries=2147483647\n")  # which Java's producers have, but for this one
    command = apache.java(
        "org.apache.kafka.tools.VerifiableProducer", "--bootstrap-server", kube.bootstrap(cluster), "--topic", topic,
        "--throughput", "150", "--repeating-keys", "24", "--acks", "-1", "--producer.config", str(home / "settings"),
    )  # fmt: skip
    with inside(home) as as_pod, open(home / "said", "w") as said:
        # Nice: it stands for another machine's, and takes its CPU from the cluster.
        producer = subprocess.Popen(["nice", "-n", "10", *as_pod(command)], stdout=said)
        try:
            kube.until("Java produces", lambda: (home / "said").stat().st_size > 50_000, 60)
            yield home / "said"
        finally:
            producer.terminate()
            producer.wait(30)


def longest_gap(said, partitions):
    """Seconds without an acknowledgement, of the partition that waited longest. Nothing has failed."""
    lines = said.read_text().splitlines()
    assert not (failed := [line for line in lines if "producer_send_error" in line]), failed[:3]
    told = [json.loads(line) for line in lines if '"producer_send_success"' in line]
    times = [[it["timestamp"] for it in told if it["partition"] == partition] for partition in range(partitions)]
    assert all(len(of_one) > 100 for of_one in times), [len(of_one) for of_one in times]
    return max(later - earlier for of_one in times for earlier, later in zip(of_one, of_one[1:])) / 1000
