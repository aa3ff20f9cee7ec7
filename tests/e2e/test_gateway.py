"""Clients use one address, behind Traefik, while the cluster grows, restarts and changes its host names and parents."""

import re

import gateway
import java
import kube
import plugin
import pytest
from applications import HARMLESS, Applications
from replicated import described, status

pytestmark = [pytest.mark.full, pytest.mark.alone]

NAME, BOOTSTRAP, RENAMED = "routed", "kafka.example.org", "kafka.example.net"
INTERNAL = {"name": "internal", "port": 9092, "type": "internal"}
EDGE = {
    "name": "edge",
    "port": 9094,
    "type": "gateway",
    "tls": True,
    "authentication": {"type": "scram-sha-512"},
    "hosts": {"bootstrap": BOOTSTRAP, "broker": f"b{{id}}.{BOOTSTRAP}", "port": gateway.PORT},
    "parentRefs": [gateway.PARENT],
}


def host_names(bootstrap: str, brokers: int = 4) -> set[str]:
    return {bootstrap, *(f"b{id}.{bootstrap}" for id in range(brokers))}


class RoutedApplications(Applications):
    """They resolve every host name of the listener to the proxy."""

    # Clients log their retries when a leader moves or a broker restarts.
    harmless = re.compile(
        rf"{HARMLESS.pattern}|BrokerTransportFailure|AllBrokersDown| WARN \[Producer .*(retrying|request metadata update|Connection to node|disconnected)"
    )
    leaders_change = True

    def commands(self) -> dict[str, list]:
        hosts = self.home / "hosts"
        hosts.write_text(f"{gateway.ADDRESS} localhost {' '.join([*host_names(BOOTSTRAP), *host_names(RENAMED)])}\n")
        resolving = ["sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', hosts]
        # franz-go needs an option behind a proxy, as docs/operations/gateway.md says, which its test program lacks.
        return {name: [*resolving, *command] for name, command in super().commands().items() if name != "franz"}

    def judge(self) -> None:
        self.settings = {"bootstrap.servers": kube.bootstrap(NAME)}  # the client pod does not resolve those names
        super().judge()


def allow_routes(is_allowed: str) -> None:
    kube.helm("upgrade", "ottla", str(kube.ROOT / "charts/ottla"), "--reuse-values", f"--set=gatewayRoutes={is_allowed}")


@pytest.fixture
def without_gateway_api():
    yield
    kube.clear(*kube.KEPT)
    gateway.remove_crds()
    allow_routes("false")


def until_listeners(reason: str, words: str = "") -> None:
    def reported():
        found = kube.condition(kube.get("kafkacluster", NAME), "ListenersReady")
        return found.get("reason") == reason and words in found["message"]

    kube.until(f"ListenersReady has the reason {reason}", reported, 150)


def scale(replicas: int) -> None:
    kube.patch(NAME, nodePools=[kube.pool("main", ["broker", "controller"], 3), kube.pool("more", ["broker"], replicas)])


def degraded() -> str | None:
    return kube.condition(kube.get("kafkacluster", NAME), "Degraded").get("reason")


def mistype_parent(as_pod, reason: str, **typo: str) -> None:
    """The cluster becomes Degraded, and new connections keep reaching the first three brokers meanwhile."""

    def is_degraded() -> bool:
        assert not (lost := [it for it in host_names(BOOTSTRAP, 3) if not gateway.forwards(it, as_pod)]), lost
        return degraded() == reason

    kube.patch(NAME, listeners=[INTERNAL, EDGE | {"parentRefs": [gateway.PARENT | typo]}])
    until_listeners(reason, "the previous parentRefs stay in effect")
    kube.until(f"Degraded has the reason {reason}", is_degraded, 240)


def rename_hosts() -> None:
    """The Gateway rejects the new names at first, and the old ones stay in use meanwhile."""

    def routed() -> set[str]:
        return {host for it in gateway.routes() for host in it["spec"]["hostnames"]}

    pods = kube.uids(NAME)
    hosts = EDGE["hosts"] | {"bootstrap": RENAMED, "broker": f"b{{id}}.{RENAMED}"}
    kube.patch(NAME, listeners=[INTERNAL, EDGE | {"hosts": hosts}])
    until_listeners("RouteRejected", "NoMatchingListenerHostname")
    kube.until("both sets of names have routes", lambda: routed() == host_names(BOOTSTRAP) | host_names(RENAMED))
    assert kube.bootstrap(NAME, "edge") == f"{BOOTSTRAP}:{gateway.PORT}"

    gateway.serve(host_names(BOOTSTRAP) | host_names(RENAMED))
    kube.until("only the new names have routes", lambda: routed() == host_names(RENAMED), 300)
    kube.until_settled(NAME, 120)
    assert kube.bootstrap(NAME, "edge") == f"{RENAMED}:{gateway.PORT}"
    assert kube.uids(NAME) == pods


@pytest.mark.warns("RouteForbidden", "GatewayApiMissing", "RoutePending", "RouteRejected")
def test_clients_use_one_address_through_a_late_route_and_a_rolling_restart(without_gateway_api, tmp_path, report):
    kube.apply(kube.cluster(NAME, replicas=3, listeners=[INTERNAL, EDGE]))
    kube.apply(kube.user("outside", NAME, authentication={"type": "scram-sha-512"}))
    kube.until_served(NAME)
    until_listeners("RouteForbidden", "gatewayRoutes")
    allow_routes("true")
    until_listeners("GatewayApiMissing")
    gateway.install_crds()
    until_listeners("RoutePending")

    gateway.serve(host_names(BOOTSTRAP, 3))
    with java.inside(tmp_path) as as_pod, gateway.traefik(tmp_path, as_pod):
        until_listeners("AsExpected")
        kube.until("Traefik has loaded the routes", lambda: all(gateway.forwards(it, as_pod) for it in host_names(BOOTSTRAP, 3)))
        assert not gateway.forwards(RENAMED, as_pod)
        assert kube.bootstrap(NAME, "edge") == f"{BOOTSTRAP}:{gateway.PORT}"
        kube.until_ready("kafkauser", "outside")
        with RoutedApplications(NAME, "outside", tmp_path / "clients", report) as clients:
            assert clients.settings["bootstrap.servers"] == kube.bootstrap(NAME, "edge")
            clients.start()
            mistype_parent(as_pod, "RouteRejected", sectionName="missing")
            mistype_parent(as_pod, "RoutePending", name="egde")

            new = f"{NAME}-more-3"
            scale(1)
            until_listeners("RoutePending", f"{new}-edge")
            kube.patch(NAME, listeners=[INTERNAL, EDGE])
            until_listeners("RouteRejected", "NoMatchingListenerHostname")
            plugin.why_names(NAME, "RouteRejected")
            assert not kube.get("statefulset", new), "a broker that clients cannot reach must not start"

            gateway.serve(host_names(BOOTSTRAP))
            kube.until("broker 3 has replicas", lambda: any("3" in it[2] for it in described(NAME, clients.topic)), 300)
            kube.until_settled(NAME, 300)
            kube.until("the previous routes are deleted", lambda: len(gateway.routes()) == 5 and degraded() == "AsExpected")
            before = kube.uids(NAME)
            plugin.ottla(NAME, "restart", seconds=600)
            kube.until_restarted(NAME, before, 60)
            kube.until_settled(NAME, 120)
            rename_hosts()
            clients.judge()

        scale(0)
        kube.until("the broker is removed", lambda: len(status(NAME)["nodes"]) == 3, 300)
        kube.until("its route is deleted", lambda: len(gateway.routes()) == 4)
