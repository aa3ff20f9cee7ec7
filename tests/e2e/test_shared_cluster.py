"""Teams with only the role `edit` in their own namespaces share a cluster through KafkaTenants."""

import base64
import json

import kube
import many
import pytest
from test_operator_footprint import metrics
from test_users import LISTENERS, login

pytestmark = pytest.mark.full

NAME = "common"
OF_CLUSTER = {"cluster": NAME, "clusterNamespace": kube.NAMESPACE}


def namespace(team: str) -> str:
    return f"{kube.NAMESPACE}-{team}"


def tenant(team: str, **spec) -> dict:
    return kube.resource("KafkaTenant", team, {"cluster": NAME, "namespaces": [namespace(team)], "prefix": f"{team}."} | spec)


def acl(name: str, *operations: str, pattern: str = "literal") -> dict:
    return {"resource": {"type": "topic", "name": name, "patternType": pattern}, "operations": list(operations)}


class Team:
    def __init__(self, name: str):
        self.name, self.namespace = name, namespace(name)
        kube.kubectl("create", "namespace", self.namespace)
        kube.kubectl("-n", self.namespace, "create", "rolebinding", "team", "--clusterrole=edit", f"--user={name}")

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return kube.kubectl("-n", self.namespace, f"--as={self.name}", *arguments, stdin=stdin)

    def apply(self, kind: str, name: str, reason: str, **spec) -> None:
        """Applies a resource, and waits until `Ready` has this reason."""
        resource = kube.resource(kind, name, OF_CLUSTER | spec) | {"metadata": {"name": name}}
        self.kubectl("apply", "-f", "-", stdin=json.dumps(resource))
        self.until(kind, name, reason)

    def until(self, kind: str, name: str, reason: str) -> None:
        def reported():
            (found,) = kube.items(kind.lower(), fields=f"metadata.name={name}", namespace=self.namespace)
            if kube.condition(found).get("reason") != reason:
                raise kube.Refused(json.dumps(found.get("status")))
            return True

        kube.until(f"{kind} {name} of {self.name} has the reason {reason}", reported, 120)

    def user(self, name: str, reason: str, *acls: dict, **spec) -> None:
        access = {"authentication": {"type": "scram-sha-512"}, "authorization": {"type": "simple", "acls": list(acls)}}
        self.apply("KafkaUser", name, reason, **({"userName": f"{self.name}.{name}"} | access | spec))

    def client(self, user: str):
        """kcat with the user's Secret as it is now."""
        data = json.loads(self.kubectl("get", "secret", user, "-o", "json"))["data"]
        secret = {key: base64.b64decode(value).decode(errors="replace") for key, value in data.items()}
        servers, settings = login(f"{self.name}.{user}", secret)
        return lambda *arguments, stdin="": kube.inside(servers, *settings, *arguments, stdin=stdin)


def denied(client, *arguments: str, stdin: str = "") -> str:
    """The error of a command that must fail, once it does."""

    def error():
        try:
            client("-m", "5", *arguments, stdin=stdin)
        except kube.Refused as refused:
            return str(refused)

    return kube.until(f"{arguments} is denied", error)[0]


def tool(jaas_options: str, *command: str) -> str:
    """Runs a tool in the broker's pod, with a SCRAM login. kcat cannot use delegation tokens."""
    properties = [
        "security.protocol=SASL_SSL",
        "ssl.truststore.type=PEM",
        "ssl.truststore.location=/etc/ottla-admin/ca.crt",
        "ssl.endpoint.identification.algorithm=",
        "sasl.mechanism=SCRAM-SHA-512",
        f"sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required {jaas_options};",
    ]
    connection = ("--bootstrap-server=localhost:9092", "--command-config=/dev/stdin")
    in_broker = ("exec", "-i", f"{NAME}-main-0-0", "-c", "broker", "--")
    return kube.kubectl(*in_broker, *command, *connection, stdin="\n".join(properties))


def create_token(team: Team, user: str) -> str:
    """The JAAS options of a new delegation token."""
    password = base64.b64decode(team.kubectl("get", "secret", user, "-o", "jsonpath={.data.password}")).decode()
    owner = f'username="{team.name}.{user}" password="{password}"'
    created = tool(owner, "kafka-delegation-tokens.sh", "--create", "--max-life-time-period", "-1")
    token_id, hmac, *_ = created.splitlines()[-1].split()
    return f'username="{token_id}" password="{hmac}" tokenauth=true'


def authenticates(jaas_options: str) -> bool:
    try:
        tool(jaas_options, "kafka-topics.sh", "--list")
    except kube.Refused as refused:
        if "authentication failed" not in str(refused):
            raise
        return False
    return True


@pytest.fixture
def cluster():
    authorization = {"type": "simple", "superUsers": ["red.root"]}
    config = {"delegation.token.secret.key": "for-tests"}
    kube.apply(kube.cluster(NAME, listeners=LISTENERS, authorization=authorization, config=config))
    kube.until_ready("kafkacluster", NAME, 240)
    yield
    names = [it["metadata"]["name"] for it in kube.items("namespaces")]
    many.send([("DELETE", f"/api/v1/namespaces/{it}", None) for it in names if it.startswith(namespace(""))])
    kube.until(
        "the teams' namespaces are gone",
        lambda: not any(it["metadata"]["name"].startswith(namespace("")) for it in kube.items("namespaces")),
        900,
    )
    kube.kubectl("delete", "kafkatenants", "--all", "--wait=false")


@pytest.mark.warns("LimitExceeded", "PrefixOverlaps", "TopicsRetained")
def test_two_teams_serve_themselves_and_cannot_reach_each_other(cluster):
    red, blue = Team("red"), Team("blue")
    red.apply("KafkaTopic", "orders", "NotPermitted", topicName="red.orders", partitions=3)
    with pytest.raises(kube.Refused, match="forbidden"):
        kube.kubectl("--as=red", "create", "-f", "-", stdin=json.dumps(tenant("red")))
    kube.apply(tenant("red", limits={"partitions": 4}), tenant("blue"))
    red.until("KafkaTopic", "orders", "Ready")
    red.apply("KafkaTopic", "large", "LimitExceeded", topicName="red.large", partitions=2)
    red.user("app", "Ready", acl("red.", "All", pattern="prefix"))
    red.user("root", "NotPermitted", acl("red.orders", "Read"))
    blue.user("app", "Ready", acl("blue.", "All", pattern="prefix"), authentication={"type": "tls"})
    blue.user("wildcard", "NotPermitted", acl("*", "Read"))
    blue.user("reader", "NotPermitted", acl("red.orders", "Read"))
    blue.apply("KafkaTopic", "stolen", "NotPermitted", topicName="red.orders")
    blue.kubectl("delete", "kafkatopic", "stolen")

    of_red, of_blue, read = red.client("app"), blue.client("app"), ("-C", "-t", "red.orders", "-e", "-q")
    of_red("-P", "-t", "red.orders", stdin="first\n")
    assert "authorization failed" in denied(of_blue, *read).lower()
    assert "authorization failed" in denied(of_blue, "-P", "-t", "red.orders", stdin="foreign\n").lower()
    red.apply("KafkaTopic", "orders", "Ready", topicName="red.orders", partitions=3, readers=["blue"])
    blue.until("KafkaUser", "reader", "Ready")
    reader = blue.client("reader")
    assert reader(*read) == "first\n"

    # A client creates topics automatically, with one partition each.
    of_red("-P", "-t", "red.fourth", stdin="fits\n")
    denied(of_red, "-P", "-t", "red.fifth", "-X", "message.timeout.ms=5000", stdin="too many\n")
    kube.apply(tenant("red", limits={"partitions": 1}))
    kube.until(
        "the lowered limit is reported",
        lambda: kube.condition(kube.get("kafkatenant", "red"), "Degraded").get("reason") == "LimitExceeded",
    )
    assert kube.get("kafkatenant", "red")["status"]["usage"] == {"topics": 2, "partitions": 4, "users": 1}

    kube.kubectl("delete", "namespace", red.namespace)
    assert "authentication" in denied(of_red, "-L").lower()
    token = create_token(blue, "reader")
    kube.until("the token is accepted", lambda: authenticates(token))
    kube.delete("kafkatenant", "blue")
    kube.until("the token has ended with the grant", lambda: not authenticates(token))
    denied(reader, "-L")
    denied(of_blue, "-L")
    kube.apply(
        kube.user(
            "owner", NAME, authentication={"type": "scram-sha-512"}, authorization={"type": "simple", "acls": [acl("*", "Read")]}
        )
    )
    kube.until_ready("kafkauser", "owner")
    secret = {key: base64.b64decode(value).decode(errors="replace") for key, value in kube.get("secret", "owner")["data"].items()}
    servers, settings = login("owner", secret)
    assert kube.inside(servers, *settings, *read) == "first\n", "the data outlives its namespace"


@pytest.mark.alone
@pytest.mark.warns("TopicsRetained")
def test_two_hundred_tenants_with_ten_thousand_topics_fit_into_the_default_memory_limit(cluster, report):
    teams, api = [f"team{number}" for number in range(200)], "/apis/ottla.dev/v1alpha1/namespaces"
    many.send([("POST", "/api/v1/namespaces", {"metadata": {"name": namespace(it)}}) for it in teams])
    many.send([("POST", f"{api}/{kube.NAMESPACE}/kafkatenants", tenant(it, limits={"partitions": 100})) for it in teams])

    def created(team: str, kind: str, name: str, **spec) -> tuple:
        return (
            "POST",
            f"{api}/{namespace(team)}/{kind.lower()}s",
            kube.resource(kind, name, OF_CLUSTER | spec) | {"metadata": {"name": name}},
        )

    def restarts() -> int:
        (pod,) = kube.items("pods", "app.kubernetes.io/name=ottla-operator", namespace="ottla-system")
        return pod["status"]["containerStatuses"][0]["restartCount"]

    before = restarts()
    many.send([created(it, "KafkaUser", "app", userName=f"{it}.app", authentication={"type": "scram-sha-512"}) for it in teams])
    many.send(
        [created(it, "KafkaTopic", f"topic-{n}", topicName=f"{it}.topic-{n}", partitions=1) for it in teams for n in range(50)]
    )
    usage = {"topics": 50, "partitions": 50, "users": 1}
    kube.until(
        "all is created", lambda: all(it.get("status", {}).get("usage") == usage for it in kube.items("kafkatenants")), 600
    )
    kube.until("all statuses are written", lambda: metrics().get(("topics_pending", NAME)) == 0, 300)
    in_mib = kube.process_rss_mib("ottla-operator")
    report(f"operator with 200 tenants and 10,000 topics: {in_mib:.1f} MiB resident")
    assert in_mib <= 128 and restarts() == before
