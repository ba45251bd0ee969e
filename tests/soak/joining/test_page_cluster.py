"""Tests forming a cluster through the page on real nodes, with certificate checks enabled."""

from __future__ import annotations

import hashlib
import re
import ssl
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

import chromium
import pytest
from chromium import DEADLINE_MS
from lab_browser import Relay, trust_environment
from lab_cluster import Cluster, address
from page_steps import open_every_task_log
from playwright.sync_api import Error, Page, Playwright, expect, sync_playwright

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

NODES = ("n1", "n2")
QNETD = "198.18.10.201"
UPDATE_MS = 2000
"""The time limit for a page to show a node that has joined."""


@pytest.fixture
def two(make_lab: Callable[[Plan], Lab]) -> Cluster:
    """Two standalone nodes, and a machine for QNetd."""
    return Cluster(make_lab(Plan(2, plain=1)))


@pytest.fixture
def pages(two: Cluster) -> Iterator[dict[str, str]]:
    """The address of each node's page."""
    relays = {node: Relay(two.lab, node) for node in NODES}
    yield {node: relay.url for node, relay in relays.items()}
    for relay in relays.values():
        relay.close()


@pytest.fixture
def playwright() -> Iterator[Playwright]:
    with sync_playwright() as instance:
        yield instance


@pytest.fixture
def page_errors() -> list[str]:
    """Collects the pages' script errors and CSP violations."""
    return []


OpenPage = Callable[[str], Page]


@pytest.fixture
def open_page(
    playwright: Playwright,
    two: Cluster,
    pages: dict[str, str],
    tmp_path: Path,
    page_errors: list[str],
) -> Iterator[OpenPage]:
    """Opens a node's Cluster tab as root. The browser trusts each node's current CA."""
    authorities = {node: two.run_ok(node, "cat", "/etc/pve/pve-root-ca.pem") for node in NODES}
    trust = trust_environment(tmp_path / "trusting", authorities)
    browser = chromium.start(playwright, env=trust)

    def open_node_page(node: str) -> Page:
        context = browser.new_context(locale="en-US")
        open_every_task_log(context)
        context.set_default_timeout(DEADLINE_MS)
        page = context.new_page()
        page.on("pageerror", lambda error: page_errors.append(str(error)))
        page.on(
            "console", lambda message: "Content Security" in message.text and page_errors.append(message.text)
        )
        page.goto(f"{pages[node]}/#/datacenter/cluster")
        page.locator("#password").fill(two.lab.password)
        page.keyboard.press("Enter")
        expect(page.locator("#main h1")).to_have_text("Settings")
        return page

    yield open_node_page
    browser.close()


def shown_fingerprint(url: str) -> str:
    """Returns the fingerprint of the certificate that the server at ``url`` presents to a new connection."""
    parts = urlsplit(url)
    assert parts.hostname is not None and parts.port is not None
    pem = ssl.get_server_certificate((parts.hostname, parts.port), timeout=20)
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(pem)).digest().hex(":").upper()


def press(page: Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).click()


def in_dialog(page: Page, name: str | re.Pattern[str]) -> None:
    page.get_by_role("dialog").get_by_role("button", name=name).click()


def choose_link(page: Page, number: int, local_address: str) -> None:
    page.get_by_role("dialog").get_by_label(f"Address of link {number}").select_option(local_address)


@pytest.mark.timeout(900)
def test_two_nodes_form_a_cluster_through_the_page(
    open_page: OpenPage,
    playwright: Playwright,
    two: Cluster,
    pages: dict[str, str],
    tmp_path: Path,
    page_errors: list[str],
) -> None:
    lab = two.lab
    stranger = chromium.start(playwright, env=trust_environment(tmp_path / "stranger", {}))
    with pytest.raises(Error, match="ERR_CERT_AUTHORITY_INVALID"):
        stranger.new_page().goto(pages["n2"])
    stranger.close()

    # create the cluster with a name and two links
    n1 = open_page("n1")
    press(n1, "Create Cluster")
    n1.get_by_label("Cluster Name").fill("walk")
    expect(n1.get_by_label("Address of link 0")).to_have_value(re.compile(r"^(?!127\.)."))
    choose_link(n1, 0, address(lab, "n1", 0))
    in_dialog(n1, "Add link")
    choose_link(n1, 1, address(lab, "n1", 1))
    in_dialog(n1, "Create")
    expect(n1.get_by_role("log")).to_contain_text("TASK OK")
    about = n1.get_by_role("region", name="Cluster Information")
    expect(about).to_contain_text(re.compile("Cluster Name.*walk"))
    press(n1, "Join Information")
    information = n1.get_by_label("Join Information", exact=True).input_value()
    n1.keyboard.press("Escape")
    nodes = n1.get_by_role("region", name="Cluster Nodes")
    expect(nodes.get_by_role("row")).to_have_count(2)

    # paste the join information into the other node's page
    n2 = open_page("n2")
    former = shown_fingerprint(pages["n2"])
    press(n2, "Join Cluster")
    n2.get_by_label("Join Information or token").fill(information)
    dialog = n2.get_by_role("dialog")
    expect(dialog).to_contain_text(shown_fingerprint(pages["n1"]))
    expect(dialog.get_by_label("Address of link 0")).to_have_value(address(lab, "n2", 0))
    expect(dialog.get_by_label("Address of link 1")).to_have_value(address(lab, "n2", 1))
    dialog.get_by_label("Password", exact=True).fill("not it")
    in_dialog(n2, "Join “walk”")
    expect(dialog.get_by_role("alert")).to_contain_text("refuses the password of root@pam")
    dialog.get_by_label("Password", exact=True).fill(lab.password)
    in_dialog(n2, "Join “walk”")
    log = dialog.get_by_role("log")
    expect(log).to_contain_text("request addition of this node")
    expect(log).to_contain_text("successfully added node 'n2' to cluster.", timeout=60_000)
    expect(log).to_contain_text("TASK OK")
    # match by name: n1's row may mention n2 too while a link is still down
    n2_row = nodes.get_by_role("row", name=re.compile("^n2 "))
    expect(n2_row).to_contain_text("online", timeout=UPDATE_MS)

    # after the join, the page keeps its certificate and needs no new login
    assert shown_fingerprint(pages["n2"]) == former
    expect(n2.locator("#tree li").filter(has_text="n1")).to_contain_text("online")
    certificate = dialog.get_by_role("region", name="Certificate of this page")
    expect(certificate).to_contain_text(former)
    announced = (
        certificate.locator(".kv-facts > div").filter(has_text="The cluster's").locator("dd").inner_text()
    )
    with n2.expect_navigation():
        in_dialog(n2, "Take the cluster's certificate and reload")
    expect(n2.get_by_role("region", name="Cluster Nodes").get_by_role("row")).to_have_count(3)
    expect(n2.get_by_role("region", name="Certificate of this page")).to_have_count(0)
    assert shown_fingerprint(pages["n2"]) == announced != former
    n2.reload()
    expect(n2.get_by_role("treeitem").filter(has_text="n1")).to_contain_text("online")

    # change the votes; the dialog explains the effect first
    press(n2, "Change the votes of n1")
    n2.get_by_role("dialog").get_by_label("Votes", exact=True).fill("2")
    after = n2.get_by_role("region", name="Afterwards")
    expect(after).to_contain_text("3 votes in all, 2 make a quorum.")
    expect(after).to_contain_text("You can lose n2. If n1 fails, nothing can be changed any more.")
    in_dialog(n2, "Set votes")
    expect(n2.get_by_role("log")).to_contain_text(
        "n1 has 2 votes; the cluster has 3 votes, and quorum needs 2"
    )
    vote = n2.get_by_role("cell", name="Change the votes of n1")
    expect(vote).to_have_text("2")
    assert "Total votes:      3" in two.run_ok("n1", "pvecm", "status")

    # in a partition, the node with one vote shows a banner on every view; the other keeps quorum
    lab.partition("n1|n2")
    banner = n2.locator(".kv-banners")
    expect(banner).to_contain_text("No quorum: this part of the cluster is read-only.")
    expect(banner).to_contain_text("1 of 3 votes are present, 2 are needed. 1 more vote brings it back.")
    n2.goto(f"{pages['n2']}/#/node/n2")
    expect(banner).to_contain_text("Switch on: n1.")
    n1.goto(f"{pages['n1']}/#/datacenter/cluster")
    expect(n1.get_by_role("region", name="Quorum")).to_contain_text("Offline: n2.")
    expect(n1.locator(".kv-banners")).to_be_empty()
    lab.heal()
    expect(banner).to_be_empty()

    # replace the second vote with a QDevice, and prepare its machine as the manual describes
    n2.goto(f"{pages['n2']}/#/datacenter/cluster")
    press(n2, "Change the votes of n1")
    n2.get_by_role("dialog").get_by_label("Votes", exact=True).fill("1")
    in_dialog(n2, "Set votes")
    expect(vote).to_have_text("1")
    for machine in (*NODES, "p1"):
        two.run_ok(machine, "apt-get", "update", timeout_s=120)
    two.run_ok("p1", "apt-get", "install", "-y", "corosync-qnetd", timeout_s=120)
    press(n2, "Set Up QDevice")
    dialog.get_by_label("Address", exact=True).fill(QNETD)
    dialog.get_by_label("Root password of that machine", exact=True).fill(lab.password)
    in_dialog(n2, "Continue")
    expect(dialog).to_contain_text(
        two.run_ok("p1", "ssh-keygen", "-lf", "/etc/ssh/ssh_host_ed25519_key.pub").split()[1]
    )
    in_dialog(n2, "It matches: set up")
    expect(dialog.get_by_role("alert")).to_contain_text("'PermitRootLogin yes' is missing there")
    two.run_ok("p1", "sh", "-c", "echo PermitRootLogin yes >> /etc/ssh/sshd_config && systemctl restart ssh")
    in_dialog(n2, "It matches: set up")
    expect(n2.get_by_role("log")).to_contain_text("votes: 3 votes, quorum 2", timeout=90_000)
    device = n2.get_by_role("region", name="QDevice")
    expect(device).to_contain_text(f"{QNETD}:5403")
    expect(device).to_contain_text("Connected")
    assert "Qdevice" in two.run_ok("n1", "pvecm", "status")
    press(n2, "Remove QDevice")
    in_dialog(n2, "Remove QDevice")
    expect(device).to_contain_text("There is no QDevice.", timeout=60_000)
    assert page_errors == []
