"""Links, titles, and the time before a page has its data."""

import threading

import pytest
from browser import IS_LOADED

pytestmark = pytest.mark.fast


@pytest.mark.parametrize(
    "link, title, text",
    [
        ("#/?from=chat", "Ottla", "6 clusters"),
        ("#/shop/payments/", "shop/payments · Ottla", "PodFailing"),
        ("?from=chat#/shop/payments?from=chat", "shop/payments · Ottla", "PodFailing"),
        ("#/shop/payments/topics/?from=chat", "Topics · shop/payments · Ottla", "4 topics"),
        ("#/shop/payments/users/", "Users · shop/payments · Ottla", "3 users"),
        ("#/shop", "Page not found · Ottla", "The page #/shop does not exist."),
        ("#/shop/payments/groups", "Page not found · Ottla", "does not exist."),
        ("#/../overview", "Page not found · Ottla", "does not exist."),
        ("#/<img src=x>/%", "Page not found · Ottla", "does not exist."),
    ],
)
def test_a_link_opens_its_page_or_a_message(browser, operator, link, title, text):
    browser.open(operator.url + link)
    assert browser.evaluate("document.title") == title
    assert text in browser.text() and not browser.texts("img")


def test_a_page_that_does_not_exist_links_to_the_overview(browser, operator):
    browser.open(f"{operator.url}#/shop")
    browser.click("main > a")
    browser.until("document.querySelectorAll('td a').length === 6")


@pytest.fixture
def hang(operator):
    """Delays the responses for a path until the returned event is set."""
    released = threading.Event()

    def hang(path):
        response = operator.responses[path]
        operator.responses[path] = lambda **_: released.wait(60) and response
        return released

    yield hang
    released.set()


@pytest.mark.parametrize("page, text", [("shop/payments", "PodFailing"), ("shop/payments/topics", "4 topics")])
def test_a_page_has_its_name_while_it_loads(browser, operator, hang, page, text):
    released = hang(f"/clusters/{page}")
    browser.call("Page.navigate", url=f"{operator.url}#/{page}")
    browser.until("document.querySelector('main[aria-busy=true] h2')")
    assert (browser.text("h2"), browser.text("main .note")) == ("shop/payments", "Loading…")

    released.set()
    browser.until(IS_LOADED)
    assert text in browser.text() and "Loading" not in browser.text()


def test_a_timeout_is_explained_and_retried(browser, operator, hang):
    browser.open(f"{operator.url}#/shop/orders")
    released = hang("/overview")
    # Only the next request times out early.
    browser.evaluate("""{
        const timeout = AbortSignal.timeout.bind(AbortSignal);
        AbortSignal.timeout = () => { AbortSignal.timeout = timeout; return timeout(50) };
        history.replaceState(null, '', '#/');
        dispatchEvent(new Event('hashchange'));
    }""")
    browser.until("document.querySelector('#error').textContent")
    assert browser.text("#error").startswith("The operator did not respond within 10 s. Retrying.")
    assert browser.text() == "Loading…"

    released.set()
    browser.until("document.querySelectorAll('td a').length === 6")
