"""Tests the page of real nodes in a real browser."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator

import chromium
import pytest
from chromium import DEADLINE_MS
from lab_browser import Relay
from lab_cluster import NODES, SHARED, Cluster, GuestFactory
from page_steps import open_every_task_log
from playwright.sync_api import Browser, BrowserContext, Page, expect, sync_playwright

UPDATE_MS = 2000
"""The time within which a page must show a change from anywhere in the cluster."""

OpenPage = Callable[[str], Page]


@pytest.fixture(scope="module")
def pages(session_cluster: Cluster) -> Iterator[dict[str, str]]:
    """The address of each node's page."""
    relays = {node: Relay(session_cluster.lab, node) for node in NODES}
    yield {node: relay.url for node, relay in relays.items()}
    for relay in relays.values():
        relay.close()


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with sync_playwright() as playwright:
        browser = chromium.start(playwright)
        yield browser
        browser.close()


@pytest.fixture(scope="module")
def admin(browser: Browser, pages: dict[str, str], session_cluster: Cluster) -> Iterator[BrowserContext]:
    """A browser in which root has logged in once, at the first node."""
    context = browser.new_context(ignore_https_errors=True, locale="en-US")
    open_every_task_log(context)
    context.set_default_timeout(DEADLINE_MS)
    page = context.new_page()
    page.goto(pages["n1"])
    page.locator("#password").fill("not it")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("Authentication failed")
    page.locator("#password").fill(session_cluster.lab.password)
    page.keyboard.press("Enter")
    expect(page.locator("#main h1")).to_be_visible()
    page.close()
    yield context
    context.close()


@pytest.fixture
def open_page(admin: BrowserContext, pages: dict[str, str], cluster: Cluster) -> Iterator[OpenPage]:
    """Opens a node's page, logged in. Fails at the end if there was a script error or a CSP violation."""
    page_errors: list[str] = []
    opened = []

    def open_node_page(node: str) -> Page:
        page = admin.new_page()
        opened.append(page)
        page.on("pageerror", lambda error: page_errors.append(str(error)))
        page.on(
            "console", lambda message: "Content Security" in message.text and page_errors.append(message.text)
        )
        page.goto(pages[node])
        expect(page.locator("#main h1")).to_be_visible()
        return page

    yield open_node_page
    for page in opened:
        page.close()
    assert page_errors == []


def in_tree(page: Page, text: str) -> None:
    page.get_by_role("treeitem").get_by_text(text, exact=True).click()
    expect(page.locator("#main h1")).to_contain_text(text)


def press(page: Page, name: str) -> None:
    page.get_by_role("toolbar").get_by_role("button", name=name).click()


def confirm(page: Page, name: str) -> None:
    page.get_by_role("dialog").get_by_role("button", name=name).click()


def state(page: Page, word: str, node: str) -> None:
    """Waits until the guest's header shows this state and node."""
    expect(page.locator(".kv-head .kv-state")).to_have_text(word)
    expect(page.locator(".kv-head")).to_contain_text(f"on {node}")


def test_every_nodes_page_shows_all_nodes_with_one_login(open_page: OpenPage) -> None:
    for node in NODES:
        page = open_page(node)
        for name in NODES:
            link = page.locator(f"a[href='#/node/{name}']")
            row = page.get_by_role("region", name="Nodes").get_by_role("row").filter(has=link)
            expect(row).to_contain_text("online")
            expect(row).to_contain_text(re.compile(r"% of \d+ CPU"))
        expect(page.get_by_role("region", name="Totals")).to_contain_text("Quorum OK")
        in_tree(page, NODES[-1])
        expect(page.get_by_role("region", name="Status")).to_contain_text("Linux")


def test_a_guest_is_started_and_migrated_by_clicks(
    open_page: OpenPage, guest: GuestFactory, cluster: Cluster
) -> None:
    vmid = guest("n1", "--name", "clicked", "--scsi0", f"{SHARED}:0.01,format=qcow2")
    page = open_page("n1")
    in_tree(page, "clicked")
    state(page, "stopped", "n1")
    press(page, "Start")
    state(page, "running", "n1")
    log = page.get_by_role("log")
    expect(log).to_contain_text("TASK OK")

    press(page, "Migrate")
    page.get_by_role("dialog").get_by_role("radio", name="n3", exact=True).check()
    confirm(page, "Migrate")
    state(page, "running", "n3")
    expect(log).to_contain_text(re.compile(r"migration finished successfully .*downtime \d+ ms"))
    expect(log).to_contain_text("TASK OK")
    expect(page.locator("#main").get_by_role("alert")).to_have_count(0)
    assert cluster.status("n3", vmid) == "running"

    other = open_page("n2")
    in_tree(other, "clicked")
    state(other, "running", "n3")
    press(other, "More")
    other.get_by_role("menuitem", name="Stop").click()
    confirm(other, "Stop")
    state(other, "stopped", "n3")
    expect(other.get_by_role("log")).to_contain_text("TASK OK")


def test_a_change_on_another_node_is_pushed_to_the_page(
    open_page: OpenPage, guest: GuestFactory, cluster: Cluster
) -> None:
    vmid = guest("n2", "--name", "told")
    page = open_page("n1")
    urls: list[str] = []
    page.on("request", lambda request: urls.append(request.url))
    polled = "/cluster/(problems|ha/status|protection|rescues)"  # events don't carry these

    def lists_read() -> list[str]:
        return [url for url in urls if "/cluster/" in url and not re.search(polled, url)]

    in_tree(page, "told")
    state(page, "stopped", "n2")
    row = page.get_by_role("treeitem").filter(has_text="told")
    for _ in range(5):  # the view's cards read their lists once, some of them after the header is shown
        urls.clear()
        page.wait_for_timeout(2000)
        if not lists_read():
            break
    cluster.run_ok("n2", "qm", "start", str(vmid))
    ended = time.monotonic()
    expect(row).to_contain_text("running", timeout=UPDATE_MS)
    took = time.monotonic() - ended
    expect(page.locator(".kv-head .kv-state")).to_have_text("running", timeout=UPDATE_MS)
    latest = page.locator(".kv-latest")
    expect(latest).to_contain_text(f"Start VM {vmid}", timeout=UPDATE_MS)
    assert lists_read() == [], "events must update the lists"
    print(f"the page showed it {took * 1000:.0f} ms after the command had ended")


def test_a_restart_of_pveproxy_is_survived_without_a_reload(
    open_page: OpenPage, guest: GuestFactory, cluster: Cluster
) -> None:
    vmid = guest("n2", "--name", "after")
    page = open_page("n1")
    in_tree(page, "after")
    cluster.run_ok("n1", "systemctl", "restart", "pveproxy")
    cluster.run_ok("n2", "qm", "start", str(vmid))
    state(page, "running", "n2")
    expect(page.locator(".kv-banners")).to_be_empty()


def test_a_running_task_is_stopped_by_a_click(open_page: OpenPage, guest: GuestFactory) -> None:
    guest("n2", "--name", "deaf")
    page = open_page("n1")
    in_tree(page, "deaf")
    press(page, "Start")
    state(page, "running", "n2")
    press(page, "Shutdown")
    confirm(page, "Shutdown")
    page.get_by_role("region", name="Task log").get_by_role("button", name="Stop task").click()
    expect(page.get_by_role("log")).to_contain_text("TASK ERROR")
    state(page, "running", "n2")


def test_an_isolated_node_shows_that_it_has_no_quorum_and_how_to_restore_it(
    open_page: OpenPage, cluster: Cluster
) -> None:
    page = open_page("n1")
    cluster.lab.partition("n1|n2,n3")
    banner = page.locator(".kv-banners")
    expect(banner).to_contain_text("No quorum")
    expect(banner).to_contain_text("1 of 3 votes are present, 2 are needed")
    expect(banner).to_contain_text("Switch on: n2 or n3.")
    cluster.lab.heal()
    expect(banner).to_be_empty()
