"""Tests the page when its code can't be loaded, the server does not answer or the session expires."""

from __future__ import annotations

import re
from typing import Any

import pytest
from fake_world import PAGE
from page_steps import go_to
from playwright.sync_api import Page, Route, expect

pytestmark = pytest.mark.timeout(90)
SCRIPT = re.compile(r"/assets/.*\.js$")
VIEWS = [
    *(f"guest/100/{tab}" for tab in ("console", "hardware", "cloudinit", "options", "timeline")),
    "datacenter/cluster",
    "datacenter/ha",
    "node/pve/network",
    "node/pve/shell",
]


@pytest.fixture
def login_code_only(open_page: Any, logged_in: Any, browser_errors: Any) -> Any:
    """A page that can't load any scripts beyond those of the login page."""
    page = open_page()
    expect(page.locator("#password")).to_be_visible()
    loaded = page.evaluate("performance.getEntriesByType('resource').map(one => one.name)")
    page.route(SCRIPT, lambda route: route.continue_() if route.request.url in loaded else route.abort())
    yield logged_in(page)
    browser_errors.all.clear()


def visit(page: Page, view: str) -> None:
    go_to(page, f"#/{view}")


@pytest.mark.parametrize("view", VIEWS)
def test_a_view_that_cannot_be_loaded_leaves_the_rest_of_the_page(login_code_only: Page, view: str) -> None:
    visit(login_code_only, view)
    alert = login_code_only.get_by_role("main").get_by_role("alert")
    expect(alert).to_contain_text("could not be loaded")
    expect(login_code_only.get_by_role("treeitem").first).to_be_visible()
    expect(login_code_only.locator("#main h1")).to_be_visible()
    login_code_only.route(SCRIPT, lambda route: route.continue_())  # the newest route wins
    alert.get_by_role("button", name="Reload").click()
    expect(login_code_only.get_by_role("main").get_by_role("alert")).to_have_count(0)
    expect(login_code_only.locator(".kv-tabs [aria-selected=true]")).to_be_visible()


@pytest.mark.parametrize("opener", ["Create VM", "My account"])
def test_a_dialog_that_cannot_be_loaded_says_so_and_can_be_closed(login_code_only: Page, opener: str) -> None:
    if opener == "My account":
        login_code_only.get_by_role("button", name="Menu of root@pam").click()
        login_code_only.get_by_role("menuitem", name=opener).click()
    else:
        login_code_only.get_by_role("button", name=opener).click()
    dialog = login_code_only.get_by_role("dialog")
    expect(dialog).to_contain_text("could not be loaded")
    dialog.get_by_role("button", name="Close").last.click()
    expect(dialog).to_have_count(0)
    expect(login_code_only.locator("#main h1")).to_be_visible()


def test_reload_keeps_the_page_while_the_server_is_away(login_code_only: Page) -> None:
    visit(login_code_only, "guest/100/hardware")
    login_code_only.route(re.compile(r"/$"), lambda route: route.abort())
    alert = login_code_only.get_by_role("main").get_by_role("alert")
    alert.get_by_role("button", name="Reload").click()
    expect(alert).to_contain_text("The server still does not answer")
    expect(login_code_only.get_by_role("treeitem").first).to_be_visible()


def test_views_open_without_the_server_once_the_page_was_idle(open_page: Any, logged_in: Any) -> None:
    fetched: set[str] = set()
    page = open_page()
    page.on("requestfinished", lambda request: fetched.add(request.url.rpartition("/")[2]))
    page.reload()
    logged_in(page)
    scripts = {path.name for path in (PAGE / "assets").glob("*.js")}
    for _ in range(200):
        if scripts <= fetched:
            break
        page.wait_for_timeout(100)
    assert scripts - fetched == set()

    def cut(route: Route) -> None:
        route.abort()

    page.route(SCRIPT, cut)
    for view in VIEWS:
        visit(page, view)
        expect(page.locator(".kv-tabs [aria-selected=true]")).to_be_visible()
        expect(page.get_by_text("could not be loaded")).to_have_count(0)


def test_an_unanswered_action_is_not_reported_as_refused(page: Page) -> None:
    visit(page, "guest/100")
    page.route(re.compile("/status/reboot$"), lambda route: route.abort())
    page.get_by_role("toolbar").get_by_role("button", name="Reboot").click()
    page.get_by_role("dialog").get_by_role("button", name="Reboot").click()
    alert = page.get_by_role("main").get_by_role("alert")
    expect(alert).to_contain_text("100 web: Reboot: no answer")
    expect(alert).to_contain_text("It is not known whether this was done")


@pytest.mark.parametrize(
    ("status", "message"),
    [
        (0, "The server does not answer."),
        (595, "Node pve does not answer."),
        (596, "Node pve does not answer."),
    ],
)
def test_a_dialog_reports_a_server_that_does_not_answer(page: Page, status: int, message: str) -> None:
    visit(page, "guest/100/options")

    def answer(route: Route) -> None:
        if status == 0:
            route.abort()
        else:
            route.fulfill(status=status, json={"data": None, "message": "Connection timed out"})

    page.get_by_role("button", name="Edit: Name").click()
    page.route(re.compile("/config$"), answer)
    page.locator("#name").fill("shop")
    page.get_by_role("dialog").get_by_role("button", name="OK").click()
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text(message)


def test_an_expired_session_is_reported_in_the_users_language(
    open_page: Any, logged_in: Any, server: Any
) -> None:
    page = logged_in(open_page(locale="de-DE"))
    server.world.expired = True
    expect(page.get_by_role("alert")).to_contain_text("Ihre Sitzung ist abgelaufen")
