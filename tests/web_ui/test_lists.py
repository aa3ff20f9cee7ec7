"""The lists of a cluster's topics and users."""

import pytest

pytestmark = pytest.mark.fast

TOPICS = "/clusters/shop/payments/topics"
DESCRIBE_REFUNDS = "kubectl -n returns describe kafkatopics.ottla.dev refunds"


def rows(browser, first_title):
    return [" | ".join(row.values()) for row in browser.table(first_title)]


def wait_for(browser, text):
    browser.until(f"document.querySelector('main').textContent.includes({text!r})")


def test_a_cluster_links_to_its_topics_and_users(browser, operator):
    browser.open(f"{operator.url}#/shop/payments")
    browser.click("nav a[href$='/topics']")
    wait_for(browser, "4 topics · Offline: 1 · Not ready: 1 · Under-replicated: 1 · Pending: 1")
    assert rows(browser, "Topic") == [
        "scratch | Offline | none | 1 | 1 | 1 | ",
        f"refunds | Not ready LimitExceededFor the message, run {DESCRIBE_REFUNDS} | returns/refunds |  |  |  | ",
        "payments | Under-replicated | payments | 60 | 3 |  | 60",
        "audit | Pending | audit-log | 1 | 1 |  | ",
    ]
    assert not browser.texts("button")

    browser.click("a[href$='/users']")
    wait_for(browser, "3 users")
    assert rows(browser, "User") == [
        "ada-lovelace | Not ready SecretNotFound | ada-lovelace | scram-sha-512 | Secret <b>payroll</b> does not exist",
        "reports | Pending | reports |  | ",
        "CN=billing-app | Ready | billing-app | tls | ",
    ]


def test_a_topic_with_a_problem_has_the_command_that_shows_its_message(browser, operator):
    operator.responses[TOPICS]["items"][3] |= {"state": "Degraded", "reason": None}
    browser.open(f"{operator.url}#/shop/payments/topics")

    assert browser.texts(".command") == [DESCRIBE_REFUNDS, "kubectl -n shop describe kafkatopics.ottla.dev audit-log"]
    browser.click(".command")
    assert browser.evaluate("getSelection().toString()").strip() == DESCRIBE_REFUNDS


@pytest.mark.parametrize("name, lacking", [("topics", "hasMetadata"), ("topics", "hasResources"), ("users", "hasResources")])
def test_an_unknown_number_is_not_shown_as_zero(browser, operator, name, lacking):
    response = operator.responses[f"/clusters/shop/payments/{name}"]
    for change, expected in [
        ({lacking: False}, f"At least {len(response['items'])} {name}"),
        ({"states": {}, "items": [], "matching": 0}, f"Unknown number of {name}"),
        ({lacking: True}, f"0 {name}"),
    ]:
        response |= change
        browser.open(f"{operator.url}#/shop/payments/{name}")
        assert browser.text("p b") == expected


def test_other_pods_see_only_the_numbers_of_users(browser, operator):
    operator.responses = operator.redacted
    browser.open(f"{operator.url}#/shop/payments/users")

    assert "3 users · Not ready: 1 · Pending: 1 · Ready: 1" in browser.text()
    assert "Use kubectl port-forward" in browser.text() and not browser.texts("table")


def test_a_topic_is_not_called_unmanaged_before_all_resources_are_read(browser, operator):
    operator.responses[TOPICS] |= {"hasResources": False, "hasMetadata": False}
    browser.open(f"{operator.url}#/shop/payments/topics")

    resources, metadata = browser.texts("p.warn")
    assert "has not read all KafkaTopic resources" in resources and "no current metadata" in metadata
    assert browser.table("Topic")[0]["KafkaTopic"] == "unknown"


def serve_ten_thousand_topics(operator):
    recorded = operator.responses[TOPICS]

    def page(filter, offset):
        names = [name for number in range(10_000) if filter in (name := f"t&{number:04}")]
        items = [recorded["items"][0] | {"name": name} for name in names[int(offset) :][: recorded["pageSize"]]]
        return recorded | {"states": {"Offline": 10_000}, "matching": len(names), "offset": int(offset), "items": items}

    operator.responses[TOPICS] = page


def test_ten_thousand_topics_are_requested_page_by_page(browser, operator):
    serve_ten_thousand_topics(operator)
    browser.open(f"{operator.url}#/shop/payments/topics")
    assert len(browser.table("Topic")) == 100 and browser.texts("button:disabled") == ["Previous"]

    for button, expected in [("next", "101–200"), ("next", "201–300"), ("previous", "101–200")]:
        browser.click(f"button[name={button}]")
        wait_for(browser, f"{expected} of 10,000")
    assert browser.table("Topic")[0]["Topic"] == "t&0100"

    browser.type("#filter", "t&1")
    wait_for(browser, "1–100 of 1,000")
    browser.type("#filter", "nothing")
    wait_for(browser, "No topic matches the filter.")


def test_a_reload_keeps_the_filter_and_the_page(browser, operator):
    serve_ten_thousand_topics(operator)
    browser.open(f"{operator.url}#/shop/payments/topics")
    entries = browser.call("Page.getNavigationHistory")["currentIndex"]
    browser.type("#filter", "t&1")
    wait_for(browser, "1–100 of 1,000")
    browser.click("button[name=next]")
    wait_for(browser, "101–200 of 1,000")

    browser.reload()
    assert "101–200 of 1,000" in browser.text() and browser.table("Topic")[0]["Topic"] == "t&1100"
    assert browser.evaluate("document.querySelector('#filter').value") == "t&1"
    assert browser.call("Page.getNavigationHistory")["currentIndex"] == entries


def test_a_link_with_a_bad_offset_or_a_long_filter_makes_a_valid_request(browser, operator):
    recorded, queries = operator.responses[TOPICS], []
    operator.responses[TOPICS] = lambda **query: queries.append(query) or recorded
    browser.open(f"{operator.url}#/shop/payments/topics?offset=-1&filter={'a' * 300}")
    assert queries[0] == {"filter": "a" * 256, "offset": "0"}


def test_the_overview_keeps_its_filter_but_does_not_pass_it_to_a_list(browser, operator):
    browser.open(operator.url)
    browser.type("#filter", "degraded")
    browser.reload()
    assert browser.texts("td a") == ["shop/payments"]

    browser.evaluate("location.hash = '#/shop/payments/topics'")
    wait_for(browser, "4 topics")
    assert browser.evaluate("document.querySelector('#filter').value") == ""

    browser.click("main > a")
    wait_for(browser, "6 clusters")
    assert browser.texts("td a") == ["shop/payments"]
