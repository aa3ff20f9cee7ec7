"""The overview has one row per cluster."""

import pytest
from browser import DESKTOP, PHONE

pytestmark = pytest.mark.fast


def hundred_clusters(operator):
    """Copies of the healthy cluster, and the degraded one last. One has the longest name that Kubernetes allows."""
    samples = {it["name"]: it for it in operator.responses["/overview"]}
    copies = [samples["orders"] | {"namespace": f"team-{it:02}"} for it in range(98)]
    longest = samples["orders"] | {"namespace": "u" * 63, "name": "n" * 28}
    operator.responses["/overview"] = [*copies, longest, samples["payments"] | {"namespace": "zoo"}]


def test_each_cluster_has_a_row_and_problems_come_first(browser, operator):
    browser.open(operator.url)
    assert browser.texts("th") == [
        *("Cluster", "State", "Version", "Nodes ready", "Active controller", "Security", "First certificate expiry"),
        *("Offline partitions", "Under-replicated partitions", "Single-replica topics", "Records in/s"),
    ]
    assert [" | ".join(row.values()) for row in browser.table("Cluster")] == [
        "shop/payments | Degraded PodFailing | 0.1.0 | 2/3 | node 0 | Permissive | in 5 days | 1 | 60 | 2 | 900",
        "staging/unreadable | Invalid" + " | unknown" * 9,
        "analytics/clicks | Updating Restarting | 0.1.0, 0.2.0 | 2/3 | node 2 | Unsecured | in 64 days | 0 | 0 | 0 | 310,000",
        "staging/new | No status yet" + " | unknown" * 9,
        "shop/orders | Ready | 0.1.0 | 6/6 | node 1 | Secured | in 64 days | 0 | 0 | 0 | 42,000",
        "staging/replay | Hibernated | 0.1.0 | 0/3 | – | Secured | in 64 days | – | – | – | –",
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


@pytest.mark.parametrize("width", [DESKTOP, PHONE])
def test_no_page_scrolls_sideways(browser, operator, width):
    hundred_clusters(operator)
    for path in operator.responses:
        browser.open(operator.url + path.replace("/clusters", "#").replace("/overview", ""), width)
        assert browser.evaluate("document.documentElement.scrollWidth") <= width, path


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
