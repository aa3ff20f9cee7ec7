"""The overview has one row per cluster."""

import pytest
from browser import DESKTOP, PHONE, TABLET

pytestmark = pytest.mark.fast

# The text of the tables that are wider than their place on the page.
CUT_OFF = "[...document.querySelectorAll('.scroll')].filter((it) => it.scrollWidth > it.clientWidth).map((it) => it.innerText)"


def hundred_clusters(operator):
    """Copies of the healthy cluster, and the degraded one last. One has the longest name that Kubernetes allows."""
    samples = {it["name"]: it for it in operator.responses["/overview"]}
    copies = [samples["orders"] | {"namespace": f"team-{it:02}"} for it in range(98)]
    longest = samples["orders"] | {"namespace": "u" * 63, "name": "n" * 28}
    operator.responses["/overview"] = [*copies, longest, samples["payments"] | {"namespace": "zoo"}]


def test_each_cluster_has_a_row_and_problems_come_first(browser, operator):
    browser.open(operator.url)
    assert browser.texts("th") == [
        *("Cluster", "State", "Resources with problems", "Version", "Nodes ready", "Active controller", "Security"),
        *("First certificate expiry", "Offline partitions", "Under-replicated partitions", "Single-replica topics"),
        "Records in/s",
    ]
    assert [" | ".join(row.values()) for row in browser.table("Cluster")] == [
        "shop/payments | Degraded PodFailing | 1 topic, 1 user, 1 connector | 0.1.0 | 2/3 | node 0 | Permissive | in 5 days | 1 | 60 | 2 | 900",
        "staging/unreadable | Invalid | 0" + " | unknown" * 9,
        "analytics/clicks | Updating Restarting | 0 | 0.1.0, 0.2.0 | 2/3 | node 2 | Unsecured | in 64 days | 0 | 0 | 0 | 310,000",
        "staging/new | No status yet | 0" + " | unknown" * 9,
        "shop/orders | Ready | 0 | 0.1.0 | 6/6 | node 1 | Secured | in 64 days | 0 | 0 | 0 | 42,000",
        "staging/replay | Hibernated | 0 | 0.1.0 | 0/3 | – | Secured | in 64 days | – | – | – | –",
    ]
    assert browser.texts("td .warn") == ["Permissive", "in 5 days", "60", "2", "Unsecured"]


def test_a_hundred_clusters_can_be_filtered(browser, operator):
    hundred_clusters(operator)
    browser.open(operator.url)
    names = browser.texts("td a")
    assert (len(names), names[0]) == (100, "zoo/payments")
    assert "100 clusters · Degraded: 1 · Ready: 99" in browser.text()
    for words, expected in {"team-42": ["team-42/orders"], "DEGRADED zoo": ["zoo/payments"], "zoo secured": []}.items():
        browser.type("#filter", words)
        assert browser.texts("td a") == expected
    assert "No cluster matches the filter." in browser.text()


def test_a_state_or_security_value_in_the_filter_selects_only_that_value(browser, operator):
    samples = {it["name"]: it for it in operator.responses["/overview"]}
    stopped = {"conditions": [{"type": "Ready", "status": "False", "reason": "NodesNotReady"}]}
    gap = {"security": {"protections": {"internal.tls": "Enforced", "authorization": "Absent"}}}
    changes = {"down": stopped, "notes": gap}
    added = [samples["orders"] | {"name": name, "status": samples["orders"]["status"] | it} for name, it in changes.items()]
    operator.responses["/overview"] = [samples["orders"], samples["clicks"], *added]
    browser.open(operator.url)

    for words, expected in {
        "secured": {"orders", "down"},
        "unsec": {"clicks"},
        "partly secured": {"notes"},
        "ready": {"orders", "notes"},
        " NOT  ready ": {"down"},
        "not r": {"down"},
        "not": {"down", "notes"},
        "ready secured": {"orders"},
        "start": {"clicks"},
        "lick 0.2": {"clicks"},
    }.items():
        browser.type("#filter", words)
        assert {it.split("/")[1] for it in browser.texts("td a")} == expected, words


def test_a_ready_cluster_whose_resources_have_problems_comes_first(browser, operator):
    samples = {it["name"]: it for it in operator.responses["/overview"]}
    samples["orders"]["resourceProblems"] |= {"topics": 1200, "connects": 1, "users": None}
    samples["clicks"]["resourceProblems"]["topics"] = None
    operator.responses["/overview"] = [samples["clicks"], samples["orders"]]
    browser.open(operator.url)

    shown = [(it["Cluster"], it["Resources with problems"]) for it in browser.table("Cluster")]
    assert shown == [("shop/orders", "1,200 topics, 1 KafkaConnect"), ("analytics/clicks", "unknown")]
    assert browser.texts("td .bad") == ["1,200 topics, 1 KafkaConnect"]


@pytest.mark.parametrize("width", [DESKTOP, PHONE])
def test_no_page_scrolls_sideways(browser, operator, width):
    hundred_clusters(operator)
    degraded = operator.responses["/overview"][-1]
    degraded["resourceProblems"]["connects"] = 2
    for condition in degraded["status"]["conditions"]:
        condition["reason"] = "ControllersUnreachable"

    for path in operator.responses:
        browser.open(operator.url + path.replace("/clusters", "#").replace("/overview", ""), width)
        assert browser.evaluate("document.documentElement.scrollWidth") <= width, path
        assert width == DESKTOP or not browser.evaluate(CUT_OFF), path


def test_on_a_phone_each_value_has_its_title(browser, operator):
    operator.responses["/clusters/shop/orders"]["groups"]["named"][0]["lag"] = 6_400_000
    browser.open(f"{operator.url}#/shop/orders", PHONE)

    cell = "[...document.querySelectorAll('td')].find((it) => it.textContent === '6,400,000')"
    assert browser.evaluate(f"getComputedStyle({cell}, '::before').content") == '"Lag (records)"'
    assert not browser.evaluate(CUT_OFF)


def test_the_name_stays_in_view_when_a_table_scrolls(browser, operator):
    browser.open(operator.url, TABLET)
    left = "document.querySelector('td').getBoundingClientRect().left"
    before = browser.evaluate(left)

    assert browser.evaluate("{ const it = document.querySelector('.scroll'); it.scrollLeft = 1000; it.scrollLeft }") > 0
    assert browser.evaluate(left) == before


def test_a_refresh_shows_new_data_and_keeps_the_filter_and_the_selection(browser, operator):
    browser.open(operator.url)
    browser.type("#filter", "orders")
    browser.evaluate("getSelection().selectAllChildren(document.querySelector('td a'))")
    next(it for it in operator.responses["/overview"] if it["name"] == "orders")["activeController"] = 2
    browser.until("document.querySelector('tbody').textContent.includes('node 2')")
    assert browser.texts("td a") == ["shop/orders"] == [browser.evaluate("getSelection().toString()")]


@pytest.mark.parametrize("prefix", ["", "/proxy"], ids=["directly", "behind a proxy"])
def test_a_row_links_to_its_cluster_and_back(browser, operator, prefix):
    operator.prefix = prefix
    browser.open(f"{operator.url.rstrip('/')}{prefix}/")
    browser.click("a[href='#/shop/orders']")
    browser.until("document.querySelector('h2')?.textContent.startsWith('shop/orders')")
    browser.click("a[href='#/']")
    browser.until("document.querySelectorAll('td a').length === 6")


def test_an_operator_without_clusters_says_so(browser, operator):
    operator.responses["/overview"] = []
    browser.open(operator.url)
    assert browser.text().startswith("No KafkaCluster exists")


def test_an_error_is_shown_until_the_operator_responds_again(browser, operator):
    browser.open(operator.url)
    clusters, operator.responses["/overview"] = operator.responses["/overview"], 503
    browser.until("document.querySelector('main.stale')")
    assert "Failed to load data from the operator (HTTP 503)" in browser.text("#error") and "shop/orders" in browser.text()
    operator.responses["/overview"] = clusters
    browser.until("!document.querySelector('main.stale')")
