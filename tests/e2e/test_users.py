"""Clients authenticate with the Secrets of KafkaUsers as they are. ACLs that the operator did not create stay."""

import base64
import subprocess

import apache
import java
import kube
import pytest
from clients import kcat_options

pytestmark = pytest.mark.full

NAME, TOPIC = "guarded", "orders"
LISTENERS = [
    {"name": "passwords", "port": 9092, "type": "internal", "tls": True, "authentication": {"type": "scram-sha-512"}},
    {"name": "certificates", "port": 9093, "type": "internal", "tls": True, "authentication": {"type": "tls"}},
]
AUTHORIZATION = {"type": "simple", "superUsers": ["CN=root"]}


def acls(*operations):
    topic = {"resource": {"type": "topic", "name": TOPIC}, "operations": list(operations)}
    group = {"resource": {"type": "group", "name": "app", "patternType": "prefix"}, "operations": ["Read"]}
    return {"type": "simple", "acls": [topic, group]}


def secret(name):
    found = kube.get("secret", name)
    return found and {key: base64.b64decode(value).decode(errors="replace") for key, value in found["data"].items()}


def login(name, found):
    """What librdkafka makes of a user's Secret."""
    settings = {"ssl.ca.pem": found["cluster-ca.crt"]}
    if "password" in found:
        settings |= {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": name,
            "sasl.password": found["password"],
        }
    else:
        settings |= {"security.protocol": "SSL", "ssl.certificate.pem": found["user.crt"], "ssl.key.pem": found["user.key"]}
    return found["bootstrap.servers"], kcat_options(settings)


def produce_as(user, text, **changes):
    servers, settings = login(user, secret(user) | changes)
    kube.inside(servers, *settings, "-P", "-t", TOPIC, "-X", "message.timeout.ms=10000", stdin=f"{text}\n")


def consume(user):
    servers, settings = login(user, secret(user))
    return kube.inside(servers, *settings, "-C", "-t", TOPIC, "-e", "-q").split()


@pytest.fixture(scope="module")
def tool(tmp_path_factory):
    """Runs one of Kafka's own tools with the `client.properties` of a user."""
    home = tmp_path_factory.mktemp("java")
    with java.inside(home) as as_pod:

        def run(user, name, *arguments):
            found = secret(user)
            (home / "client.properties").write_text(found["client.properties"])
            command = apache.java(f"org.apache.kafka.tools.{name}", "--bootstrap-server", found["bootstrap.servers"])
            options = ["--command-config", str(home / "client.properties"), *arguments]
            done = subprocess.run([*as_pod(command), *options], capture_output=True, text=True, timeout=60)
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout

        yield run


@pytest.fixture(scope="module")
def guarded():
    """A cluster that enforces ACLs, with the super user root."""
    with kube.shared(NAME):
        kube.apply(kube.cluster(NAME, listeners=LISTENERS, authorization=AUTHORIZATION))
        kube.until_ready("kafkacluster", NAME, 240)
        yield


def set_authorization(authorization):
    kube.patch(NAME, authorization=authorization)
    kube.until_settled(NAME, 120)


@pytest.fixture
def users(guarded, report):
    """A topic and three users, one of them an admin."""
    ada = {
        "authentication": {"type": "scram-sha-512"},
        "authorization": acls("Read", "Write"),
        "quotas": {"producerByteRate": 1 << 20},
    }
    kube.apply(
        kube.topic(TOPIC, NAME, partitions=1),
        kube.user("ada", NAME, **ada),
        kube.user("bob", NAME, authentication={"type": "tls"}, authorization=acls("Read")),
        kube.user("root", NAME, authentication={"type": "tls"}),
    )
    kube.until_ready("kafkatopic", TOPIC)
    _, taken = kube.until("a Secret", lambda: secret("ada"), 60)
    report(f"a user of a cluster that is there has its Secret after {taken:.1f} s")
    produce_as("ada", "one")  # at once: a client that is refused ends
    kube.until_ready("kafkauser", "bob")
    kube.until_ready("kafkauser", "root")
    kube.until_ready("kafkauser", "ada")


def test_users_authenticate_with_their_secrets(users, tool):
    assert consume("bob") == ["one"]
    for user in ("ada", "bob"):
        assert TOPIC in tool(user, "TopicCommand", "--list").split()

    produce_as("ada", "two")
    assert consume("bob") == ["one", "two"]
    with pytest.raises(kube.Refused, match="uthorization failed"):
        produce_as("bob", "three")


@pytest.mark.warns("AclsNotEnforced")
def test_without_authorization_a_new_user_with_acls_gets_no_credentials(users):
    def until_reason(user, reason):
        kube.until(f"{user} is {reason}", lambda: kube.condition(kube.get("kafkauser", user)).get("reason") == reason, 120)
        return kube.condition(kube.get("kafkauser", user))

    set_authorization(None)
    try:
        kube.apply(kube.user("eve", NAME, authentication={"type": "scram-sha-512"}, authorization=acls("Read")))
        refused = until_reason("eve", "AclsNotEnforced")
        assert refused["status"] == "False" and "spec.authorization" in refused["message"]
        assert secret("eve") is None

        assert until_reason("ada", "AclsNotEnforced")["status"] == "True"
        produce_as("ada", "unenforced")
    finally:
        set_authorization(AUTHORIZATION)

    until_reason("eve", "Ready")
    assert consume("eve")[-2:] == ["one", "unenforced"]
    with pytest.raises(kube.Refused, match="uthorization failed"):
        produce_as("eve", "three")


def test_unmanaged_acls_stay(users, tool):
    entry = ("--allow-principal", "User:CN=bob", "--operation", "Write", "--topic", TOPIC)
    tool("root", "AclCommand", "--add", *entry)
    kube.apply(kube.user("bob", NAME, authentication={"type": "tls"}, authorization=acls("Read", "DescribeConfigs")))
    kube.until_ready("kafkauser", "bob")
    assert kube.get("kafkauser", "bob")["status"]["otherAcls"] == [f"allow Write topic literal * {TOPIC}"]
    produce_as("bob", "by hand")

    kube.delete("kafkauser", "bob")
    left = [
        line for line in tool("root", "AclCommand", "--list", "--principal", "User:CN=bob").splitlines() if "operation=" in line
    ]
    assert len(left) == 1 and "WRITE" in left[0], left


def test_a_password_is_changed_and_deleted_with_its_user(users):
    before = secret("ada")["password"]
    kube.kubectl("delete", "secret", "chosen", "--ignore-not-found")
    kube.kubectl("create", "secret", "generic", "chosen", "--from-literal=word=difference-engine")
    reference = {"valueFrom": {"secretKeyRef": {"name": "chosen", "key": "word"}}}
    kube.apply(
        kube.user(
            "ada", NAME, authentication={"type": "scram-sha-512", "password": reference}, authorization=acls("Read", "Write")
        )
    )
    kube.until_ready("kafkauser", "ada")
    assert secret("ada")["password"] == "difference-engine"
    produce_as("ada", "with the new one")
    with pytest.raises(kube.Refused, match="uthentication failed"):
        produce_as("ada", "with the old one", password=before)

    servers, settings = login("ada", secret("ada"))
    kube.delete("kafkauser", "ada")
    assert secret("ada") is None
    with pytest.raises(kube.Refused, match="uthentication failed"):
        kube.inside(servers, *settings, "-L", "-m", "5")
