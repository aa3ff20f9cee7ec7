"""The page of one cluster, in each state."""

import pytest
from browser import DESKTOP, PHONE

pytestmark = pytest.mark.fast

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture
def show(browser, operator):
    def show(cluster):
        browser.open(f"{operator.url}#/{cluster}")
        return browser.text()

    return show


def facts(browser):
    return dict(zip(browser.texts("dt"), browser.texts("dd")))


def columns(rows, *titles):
    return [tuple(row[title] for title in titles) for row in rows]


def test_a_healthy_cluster(browser, show):
    text = show("shop/orders")
    assert facts(browser) == {
        "Version": "0.1.0",
        "Metadata version": "4.1-IV1",
        "Active controller": "node 1",
        "Security": "Secured",
        "First certificate expiry": "in 64 days",
        "Bootstrap servers (internal)": "orders-internal.shop.svc:9092",
        "Object store": "Reachable",
        "Remote size": "3.0 TiB",
        "Upload lag": "1.0 GiB in 1 segment",
    }
    assert [it["Roles"] for it in browser.table("ID")] == ["controller", "active controller", "controller", *["broker"] * 3]
    assert browser.table("ID")[3]["Disk usage"] == "38 GiB of 100 GiB"
    listener = ("orders-internal.shop.svc:9092", "SASL_SSL", "SCRAM-SHA-512", "Enforced", "Enforced")
    assert columns(browser.table("Name"), "Bootstrap servers", "Protocol", "SASL mechanism", "TLS", "Authentication") == [
        listener
    ]
    assert [it["Certificate"] for it in browser.table("Certificate")] == ["Node", "Operator", "Clients CA", "Cluster CA"]
    for line in ("42,000/s", "36 partitions, none offline or under-replicated", "Authorization (ACLs): Enforced", "None"):
        assert line in text.splitlines()
    assert not browser.texts(".warn, main .bad")


def test_a_degraded_cluster(browser, show):
    text = show("shop/payments")
    assert text.count("CrashLoopBackOff") == 1
    assert [it["State"] for it in browser.table("ID")] == ["Ready", "Ready", "Not ready"]
    assert browser.texts("summary") == ["1 offline partition", "60 under-replicated partitions"]
    assert "scratch-0\tnone (offline)" in text and "payments-0\t" not in text
    browser.click("details:not([open]) summary")
    assert "payments-0\t0\t0, 1\t2" in browser.text() and "Showing 50 of 60" in browser.text()
    assert browser.texts("p.warn:not(.problem)") == ["audit, scratch"]
    first = [("User (first to expire)", "in 2 days", "billing-app"), ("Listener", "in 5 days", "internal")]
    assert columns(browser.table("Certificate")[:2], "Certificate", "Expires", "Secret, listener or user") == first
    assert "at 10.1.2.3" in text and "ada-lovelace: Read on topic payroll" in text


def test_failures_and_warnings_stand_out_more_than_the_note_on_security(browser, operator, show):
    status = operator.responses["/clusters/shop/payments"]["status"]
    status["security"] = operator.responses["/clusters/analytics/clicks"]["status"]["security"]
    show("shop/payments")

    assert browser.texts(".problem.bad > b") == ["PodFailing:", "Resources with problems:"]
    assert browser.texts(".problem.warn > b") == ["SingleReplica:", "Warning:"]
    style = "[...document.querySelectorAll('p')].filter((it) => /^(PodFailing|This cluster is unsec)/.test(it.textContent))"
    failure, note = browser.evaluate(f"{style}.map((it) => getComputedStyle(it).backgroundColor)")
    assert failure != note == "rgba(0, 0, 0, 0)"


def test_the_top_of_the_page_counts_the_resources_with_problems(browser, show):
    assert "Resources with problems" not in show("shop/orders")
    text = show("shop/payments")
    assert text.index("Resources with problems: 1 topic, 1 user, 1 connector") < text.index("Version")

    browser.click(".problem a")
    browser.until("document.querySelector('tbody')?.textContent.includes('LimitExceeded')")


@pytest.mark.parametrize(
    "name, change, expected",
    [
        ("shop/orders", {"groups": None, "isCollectingLag": True}, "Collecting lag…"),
        ("shop/orders", {"groups": None}, "Unknown: no broker has reported its groups."),
        ("shop/orders", {"groups": None, "isCollectingLag": True, "isStandby": True}, "Unknown: only the leader"),
        ("shop/orders", {"groups": {"count": 0, "named": [], "isPartial": False}}, "None"),
        ("shop/orders", {"groups": {"count": 0, "named": [], "isPartial": True}}, "Some brokers sent incomplete data."),
        ("staging/replay", {}, "Unknown: the cluster is hibernated."),
    ],
)
def test_unknown_lag_differs_from_no_groups(operator, show, name, change, expected):
    operator.responses[f"/clusters/{name}"] |= change
    assert f"Consumer groups\n\n{expected}" in show(name)


@pytest.mark.parametrize("width", [DESKTOP, PHONE])
def test_a_line_breaks_only_between_addresses(browser, operator, width):
    servers = ",".join(f"192.168.100.{host}:32192" for host in range(100, 112))
    operator.responses["/clusters/shop/orders"]["status"]["listeners"][0]["bootstrapServers"] = servers
    browser.open(f"{operator.url}#/shop/orders", width)

    lines = "(it) => { const range = new Range(); range.selectNodeContents(it); return range.getClientRects().length }"
    assert browser.evaluate(f"[...document.querySelectorAll('.addresses span')].map({lines})") == [1] * 24
    browser.evaluate("getSelection().selectAllChildren(document.querySelector('.addresses'))")
    assert browser.evaluate("getSelection().toString()") == servers


def test_an_expanded_list_stays_open_and_an_expired_certificate_is_marked(browser, operator, show):
    show("shop/payments")
    browser.click("details:not([open]) summary")
    operator.responses["/clusters/shop/payments"]["now"] += 8 * 86_400_000
    browser.until("document.querySelector('dd .bad')?.textContent === 'expired 3 days ago'")
    assert "payments-0\t" in browser.text() and "Records in" not in browser.text()


def test_a_rolling_upgrade(browser, show):
    text = show("analytics/clicks")
    expected = [("0.1.0", "Restart queued (position 1)"), ("0.1.0", "Restarting"), ("0.2.0", "")]
    assert columns(browser.table("ID"), "Version", "Pending action") == expected
    assert text.count("ottla-broker:0.2.0") == 1 and "in progress for 60 s" in text
    assert "Authorization (ACLs): Disabled" in text and "TLS between nodes: Not enforced" in text
    assert browser.text(".timeline").split("\n") == ["clicks-main-2", "12 s", "clicks-main-1", "8 s so far"]


def test_a_hibernated_cluster_is_not_shown_as_a_failure(browser, show):
    show("staging/replay")
    assert browser.text("h2 small") == "Hibernated" and facts(browser)["Version"] == "0.1.0"
    assert [it["State"] for it in browser.table("ID")] == ["Stopped"] * 3
    assert not browser.texts(".warn, main .bad")


@pytest.mark.parametrize(
    "name, expected",
    [("new", "has not reconciled this cluster yet"), ("unreadable", "CN=typo"), ("gone", "was not found")],
)
def test_a_cluster_without_a_status(show, name, expected):
    assert expected in show(f"staging/{name}")


def test_a_standby_shows_the_cas_but_claims_no_first_expiry(browser, operator, show):
    unknown = dict.fromkeys(("partitions", "singleReplicaTopics", "activeController", "metadataVersion"))
    operator.responses["/clusters/shop/orders"] |= unknown | {"isStandby": True, "certificates": []}
    assert "is a standby" in show("shop/orders")
    assert facts(browser)["First certificate expiry"] == facts(browser)["Active controller"] == "unknown"
    assert columns(browser.table("Certificate"), "Certificate", "Expires") == [("Cluster CA", "in 3,400 days")]


@pytest.mark.parametrize(
    "image, version",
    [("host:5000/broker", "latest"), ("broker:1.2@sha256:ab", "1.2"), (f"broker@sha256:{'a' * 64}", f"sha256:{'a' * 12}")],
)
def test_the_version_of_an_image(browser, operator, show, image, version):
    for node in operator.responses["/clusters/shop/orders"]["nodes"].values():
        node["image"] = image
    show("shop/orders")
    assert facts(browser)["Version"] == version


@pytest.mark.parametrize(
    "change, summary",
    [
        ({"protections": {"internal.tls": "Enforced", "authorization": "Absent"}}, "Partly secured"),
        ({"overrides": ["spec.config[allow.everyone.if.no.acl.found]"]}, "Overridden"),
    ],
)
def test_a_cluster_with_a_gap_in_its_security_is_not_shown_as_secured(browser, operator, show, change, summary):
    operator.responses["/clusters/shop/orders"]["status"]["security"] |= change
    show("shop/orders")
    assert facts(browser)["Security"] == summary and browser.texts("dd .warn") == [summary]


@pytest.mark.parametrize("authentication, summary", [(None, "Partly secured"), ("tls", "Secured")])
def test_an_old_listener_counts_until_the_restart(browser, operator, show, authentication, summary):
    old = {"name": "legacy", "type": "internal", "tls": True, "authentication": authentication}
    operator.responses["/clusters/shop/orders"]["status"]["oldListeners"] = [old]
    show("shop/orders")
    assert facts(browser)["Security"] == summary
    expected = ("legacy (until the restart)", "Enforced" if authentication else "Disabled")
    assert columns(browser.table("Name"), "Name", "Authentication")[1] == expected


def test_the_default_status_of_the_crd_counts_as_no_status(operator, show):
    without = show("staging/new")
    operator.responses["/clusters/staging/new"]["status"] = {"observedGeneration": -1}
    assert show("staging/new") == without


def test_an_unsecured_cluster_is_marked(browser, show):
    show("analytics/clicks")
    assert browser.texts("dd .warn") == ["Unsecured"]
    assert browser.text("p.warn").startswith("This cluster is unsecured")


def test_the_view_of_other_pods(operator, show):
    operator.responses = operator.redacted
    text = show("shop/payments")
    assert "PodFailing: (use kubectl port-forward to see the message)" in text and "User (first to expire)" in text
    assert "Resources with problems: 1 topic, 1 user, 1 connector" in text and "TaskFailed" in text
    assert not [it for it in ("10.1.2.3", "ada-lovelace", "payroll", "billing-app", "CN=root") if it in text]


def with_markup(value):
    if isinstance(value, dict):
        return {key: it if key in ("notAfter", "type") else with_markup(it) for key, it in value.items()}
    if isinstance(value, list):
        return [with_markup(it) for it in value]
    return value + MARKUP if isinstance(value, str) else value


def test_markup_in_names_and_messages_stays_text(browser, operator, show):
    text = show("shop/payments")
    assert all(it in text for it in (MARKUP, "<b>kitchen</b>", "<i>worker</i>", "<u>app</u>"))
    # The same with markup in every string. Conditions keep their types, so that they are still shown.
    for path, original in operator.responses.items():
        operator.responses[path] = with_markup(original)
        browser.open(operator.url + path.replace("/clusters", "#").replace("/overview", ""))
        assert MARKUP in browser.text() and not browser.texts("img") and not browser.text("#error"), path


@pytest.mark.parametrize("type, status, state", [("StoreFenced", "True", "Fenced"), ("StoreReachable", "False", "Unreachable")])
def test_tiered_topics_and_a_problem_with_their_store(browser, operator, show, type, status, state):
    (condition,) = [it for it in operator.responses["/clusters/shop/orders"]["status"]["conditions"] if it["type"] == type]
    condition |= {"status": status, "reason": "Problem", "message": MARKUP}
    text = show("shop/orders")
    assert MARKUP in text and "s3://kafka/tiered/" in text
    assert (browser.text("h2 small"), facts(browser)["Object store"]) == ("Warning", state)
    assert columns(browser.table("Topic"), "Topic", "Local retention", "Total retention") == [("invoices", "60 min", "unlimited")]


def test_restore_points_and_a_failed_drill(browser, operator, show):
    status = operator.responses["/clusters/shop/orders"]["status"]
    points = {"oldestPoint": "2026-12-01T09:30:00.000Z", "newestPoint": "2026-12-08T09:30:00.000Z"}
    status["backup"] = points | {"location": MARKUP, "lastDrill": "2026-12-06T03:00:00Z", "secrets": "ExportOutdated"}
    status["conditions"].append({"type": "DrillSucceeded", "status": "False", "reason": "DrillFailed", "message": "damaged"})
    text = show("shop/orders")
    assert MARKUP in text and "DrillFailed: damaged" in text
    shown = [facts(browser)[it] for it in ("Oldest restore point", "Newest restore point", "Last drill", "CAs and user Secrets")]
    assert shown == ["2026-12-01 09:30 UTC", "2026-12-08 09:30 UTC", "2026-12-06 03:00 UTC", "Export is outdated"]


def test_connectors_with_problems_come_first(browser, operator, show):
    assert "Kafka Connect" not in show("shop/orders")

    ready = {"isReady": True, "isProgressing": False, "isDegraded": False, "reason": "Ready"}
    failed = ready | {"isReady": False, "isDegraded": True, "reason": "TaskFailed"}
    sink = {"name": "archive", "class": "a.b.JdbcSink", "state": "Running", "tasks": 2, "runningTasks": 2}
    sink |= {"restarts": 0, "lag": 1200, "health": ready}
    source = sink | {"name": "orders", "class": "<b>Source</b>", "runningTasks": 1, "restarts": 3, "lag": None, "health": failed}
    workers = {"desired": 2, "healthy": 2, "health": ready}
    connect = {"namespace": "team", "name": "pipes", "workers": workers, "connectors": [sink, source]}
    operator.responses["/clusters/shop/orders"]["connects"] = [connect]

    assert "team/pipes: 2 of 2 workers healthy. Ready" in show("shop/orders")
    command = "kubectl -n team describe kafkaconnectors.ottla.dev orders"
    assert columns(browser.table("Connector"), "Connector", "Class", "Status", "Running tasks", "Lag (records)", "Restarts") == [
        ("orders", "<b>Source</b>", f"TaskFailedFor the message, run {command}", "1/2", "", "3"),
        ("archive", "JdbcSink", "Ready", "2/2", "1,200", "0"),
    ]


def test_failed_workers_and_connectors_have_the_command_that_shows_their_message(browser, operator, show):
    (connect,) = operator.responses["/clusters/shop/payments"]["connects"]
    connect["workers"]["health"] |= {"isDegraded": True, "reason": "WorkerUnhealthy"}
    show("shop/payments")
    assert browser.texts(".command") == [
        "kubectl -n returns describe kafkaconnects.ottla.dev pipes",
        "kubectl -n returns describe kafkaconnectors.ottla.dev ledger",
    ]
