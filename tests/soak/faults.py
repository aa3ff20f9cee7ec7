"""Carries out the faults and operations of the schedule. Each returns once it has taken effect and has been undone."""

import contextlib
import os
import signal
import threading

import convergence
import kube
import processes
import refused_change
from connect import WORKERS
from deployment import NAME, STORE_NAMESPACE
from schedule import NODES, Fault, Step
from test_secured_cluster_lifecycle import lose_pvc
from test_users import secret
from workloads import Workloads

# An operator that restarts during the deletion of a topic keeps the topic, and asks for confirmation.
OPERATOR_STAYS_UP = threading.Lock()


def kill_pod(fault: Fault, _: Workloads) -> None:
    broker = f"broker {fault.node}"
    before = processes.incarnations()[broker]
    kube.kill(f"{NAME}-main-{fault.node}-0")
    kube.until(f"{broker} restarts", lambda: processes.incarnations().get(broker) != before, convergence.TIMEOUT)


def pause_pod(fault: Fault, workloads: Workloads) -> None:
    pid = int(processes.find(processes.pods()[f"broker {fault.node}"], "ottla-broker").name)
    os.kill(pid, signal.SIGSTOP)
    try:
        workloads.recorder.failed.wait(fault.seconds)
    finally:
        os.kill(pid, signal.SIGCONT)


def partition_network(fault: Fault, workloads: Workloads) -> None:
    """Cuts a broker off from the other two. Clients, the operator and the store still reach it."""
    pods = processes.pods()
    peers = [node for node in NODES if node != fault.node]
    addresses = {pods[f"broker {node}"]["status"]["podIP"] for node in peers}
    addresses |= {kube.get("service", f"{NAME}-main-{node}")["spec"]["clusterIP"] for node in peers} - {"None"}

    with dropping(processes.find(pods[f"broker {fault.node}"], "pause").name, ",".join(addresses)):
        workloads.recorder.failed.wait(fault.seconds)


@contextlib.contextmanager
def dropping(pid: str, addresses: str):
    """The rules are in the network namespace of the process, so they cannot outlive its pod."""

    def iptables(*arguments):
        return kube.run("nsenter", "--net", "--target", pid, "iptables", "-w", *arguments)

    with contextlib.ExitStack() as undo:
        for chain, side in (("INPUT", "-s"), ("OUTPUT", "-d")):
            iptables("-I", chain, side, addresses, "-j", "DROP")
            undo.callback(iptables, "-D", chain, side, addresses, "-j", "DROP")
        yield

        dropped = sum(int(line.split()[0]) for line in iptables("-nvxL").splitlines() if " DROP " in line)
        assert dropped, f"the network partition dropped no packet to or from {addresses}"


def stop_store(fault: Fault, workloads: Workloads) -> None:
    kube.kubectl("-n", STORE_NAMESPACE, "scale", "deployment/minio", "--replicas=0")
    try:
        kube.until("MinIO stops", lambda: not kube.items("pods", "app=minio", namespace=STORE_NAMESPACE), 120)
        workloads.recorder.failed.wait(fault.seconds)
    finally:
        kube.kubectl("-n", STORE_NAMESPACE, "scale", "deployment/minio", "--replicas=1")
    kube.until("MinIO is ready", lambda: any(map(kube.is_ready, kube.items("pods", "app=minio", namespace=STORE_NAMESPACE))), 180)


def restart_operator(*_) -> None:
    with OPERATOR_STAYS_UP:
        kube.kubectl("-n", "ottla-system", "delete", "pod", kube.operator(), kube.AT_ONCE)
        kube.until("the operator is ready", lambda: kube.is_ready(processes.pods().get("operator")), 180)


def scale_up_and_down(_: Fault, workloads: Workloads) -> None:
    for replicas in (len(NODES) + 1, len(NODES)):
        (pool,) = kube.get("kafkacluster", NAME)["spec"]["nodePools"]
        kube.patch(NAME, nodePools=[pool | {"replicas": replicas}])
        convergence.until_stable(workloads, list(range(replicas)))


def rotate_cas(*_) -> None:
    def signers():
        return {secret(f"{NAME}-{it}-ca")["ca.crt"] for it in ("admin", "clients")}

    def is_in_effect():
        security = convergence.status()["security"]
        return "pendingNodes" not in security and not any("nextSignsAt" in it for it in security["authorities"])

    before = signers()
    workers = processes.worker_uids()
    unused = {"generation": kube.get("kafkacluster", NAME)["metadata"]["generation"]}
    kube.patch(NAME, security={"clusterCa": unused, "clientsCa": unused})
    kube.until("two new CAs are in effect", lambda: not before & signers() and is_in_effect(), convergence.TIMEOUT)
    kube.until("the Connect workers restart", lambda: not workers & processes.worker_uids(), convergence.TIMEOUT)


ACTIONS = {
    "killed pod": kill_pod,
    "paused pod": pause_pod,
    "network partition": partition_network,
    "lost PVC": lambda fault, _: lose_pvc(fault.node, NAME),
    "store outage": stop_store,
    "operator restart": restart_operator,
    "scaling": scale_up_and_down,
    "CA rotation": rotate_cas,
    "refused change": refused_change.apply_and_revert,
}


def inject(step: Step, workloads: Workloads) -> None:
    recorder = workloads.recorder

    def run(fault):
        with recorder.span(fault.kind, str(fault)):
            ACTIONS[fault.kind](fault, workloads)

    for thread in [recorder.spawn(str(fault), run, fault) for fault in step.faults]:
        thread.join()
    recorder.check()


def restarted_by(step: Step) -> set[str]:
    brokers = {f"broker {fault.node}" for fault in step.faults if fault.kind in ("killed pod", "lost PVC")}
    workers = {f"worker {index}" for fault in step.faults if fault.kind == "CA rotation" for index in range(WORKERS)}
    return brokers | workers | {"operator" for fault in step.faults if fault.kind == "operator restart"}
