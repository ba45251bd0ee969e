"""Goes from three standalone nodes to a VM that survives its node, by clicks alone.

The tests accept every default. They type only what has none: names, the join information and a password.
The VMs have no operating system.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable

import pytest
from lab_browser import browsing, save_screenshots
from lab_cluster import NODES, Cluster, address, form
from page_steps import click_tab, open_section, open_wizard
from playwright.sync_api import Locator, Page, expect

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(900)
LONG_MS = 120_000
"""The time limit for a join, a migration, a failover or a boot."""
SECTIONS = ("Overview", "VMs and containers", "Nodes", "Storage", "Protection", "Activity", "Settings")
RECORD_HEAD = """() => {
  window.heads = new Set();
  const text = (selector) => document.querySelector(selector)?.textContent ?? "";
  const record = () => {
    if (text(".kv-outages")) heads.add(`${text(".kv-head .kv-state")} ${text(".kv-head > a")}`);
  };
  new MutationObserver(record).observe(document, { subtree: true, childList: true, characterData: true });
}"""
"""Collects every state that a VM's head shows while the page knows that a node is offline."""


def click(within: Page | Locator, name: str) -> None:
    within.get_by_role("button", name=re.compile(f"^{re.escape(name)}…?$")).click()


def confirm(page: Page, name: str) -> None:
    """Presses a dialog's last button, and waits until the dialog has closed."""
    click(page.get_by_role("dialog"), name)
    expect(page.get_by_role("dialog")).to_have_count(0)


def open_in_tree(page: Page, name: str) -> None:
    page.get_by_role("treeitem").get_by_text(name, exact=True).first.click()
    expect(page.locator("#main h1")).to_contain_text(name)


def choose_more(page: Page, item: str) -> None:
    click(page.get_by_role("toolbar"), "More")
    page.get_by_role("menuitem", name=item).click()


def expect_running(page: Page, node: str) -> None:
    expect(page.locator(".kv-head > a")).to_have_text(f"on {node}", timeout=LONG_MS)
    expect(page.locator(".kv-head .kv-state")).to_have_text("running", timeout=LONG_MS)


def history(page: Page) -> Locator:
    return page.get_by_role("region", name="Failures and failovers")


def create_cluster(page: Page) -> str:
    """Returns the join information."""
    open_section(page, "Settings", "Cluster")
    click(page, "Create Cluster")
    page.get_by_label("Cluster Name").fill("home")
    confirm(page, "Create")
    expect(page.get_by_role("log")).to_contain_text("TASK OK", timeout=LONG_MS)
    click(page, "Join Information")
    field = page.get_by_label("Join Information", exact=True)
    expect(field).not_to_have_value("")
    information = field.input_value()
    page.keyboard.press("Escape")
    return information


def join(page: Page, information: str, password: str) -> None:
    open_section(page, "Settings", "Cluster")
    click(page, "Join Cluster")
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Join Information or token").fill(information)
    dialog.get_by_label("Password", exact=True).fill(password)
    click(dialog, "Join “home”")
    expect(dialog.get_by_role("log")).to_contain_text("TASK OK", timeout=LONG_MS)
    with page.expect_navigation():
        click(dialog, "Take the cluster's certificate and reload")
    expect(page.get_by_role("treeitem").filter(has_text="n1")).to_contain_text("online")


def upload_image(page: Page) -> None:
    open_in_tree(page, "local")
    click(page, "Upload")
    image = {"name": "setup.iso", "mimeType": "application/octet-stream", "buffer": bytes(1 << 16)}
    page.get_by_role("dialog").locator("#file").set_input_files(image)  # type: ignore[arg-type]
    confirm(page, "Upload")
    expect(page.get_by_role("row", name="setup.iso")).to_be_visible()


def create_and_start_vm(page: Page) -> None:
    open_wizard(page)
    dialog = page.get_by_role("dialog")
    dialog.locator("#name").fill("web")
    click(dialog, "Next")
    dialog.locator("#image").select_option("local:iso/setup.iso")
    for _ in range(5):
        click(dialog, "Next")
    confirm(page, "Create")
    expect(page.locator("#main h1")).to_contain_text("web")
    expect(page.get_by_role("log")).to_contain_text("TASK OK")
    click(page.get_by_role("toolbar"), "Start")
    expect_running(page, "n1")


def migrate(page: Page) -> str:
    """Returns the target, which is the node with the most free memory."""
    click(page.get_by_role("toolbar"), "Migrate")
    click(page.get_by_role("dialog"), "Eject the CD")
    expect(page.get_by_role("dialog").get_by_role("button", name="Migrate")).to_be_enabled()
    target = page.get_by_role("dialog").locator("[name=target]:checked + label").inner_text()
    confirm(page, "Migrate")
    expect(page.get_by_role("log")).to_contain_text(
        re.compile("migration finished|TASK ERROR"), timeout=LONG_MS
    )
    expect(page.get_by_role("log")).to_contain_text(re.compile(r"downtime \d+ ms.*TASK OK", re.DOTALL))
    expect_running(page, target)
    return target


def replicate(page: Page) -> None:
    click_tab(page, "Replication")
    panel = page.get_by_role("region", name="Replication")
    click(panel, "Add")
    confirm(page, "Add")
    expect(panel.get_by_role("row", name="n1")).to_contain_text(" ago", timeout=LONG_MS)


def manage_ha(page: Page, node: str, excluded: str) -> None:
    """Switches HA on, and restricts the VM to the group of n1 and its present ``node``."""
    choose_more(page, "Manage HA")
    dialog = page.get_by_role("dialog")
    click(dialog, "Enable HA on n1, n2, n3")
    expect(dialog.get_by_role("button", name="Enable HA")).to_have_count(0, timeout=LONG_MS)
    dialog.get_by_role("checkbox", name=excluded).uncheck()
    confirm(page, "Add")
    open_section(page, "Protection", "HA")
    expect(page.get_by_role("main")).to_contain_text(f"100 web: only on n1 or {node}")
    open_section(page, "Nodes")
    forecast = page.get_by_role("region", name="If a node fails")
    expect(forecast).to_contain_text("100 web starts on n1", timeout=LONG_MS)


def test_three_standalone_nodes_become_a_cluster_whose_vm_survives_its_node(
    make_lab: Callable[[Plan], Lab],
) -> None:
    lab = make_lab(Plan(3))
    with browsing(lab) as open_page:
        page, others = open_page("n1"), {node: open_page(node) for node in NODES[1:]}
        information = create_cluster(page)
        for other in others.values():
            join(other, information, lab.password)
        upload_image(page)
        create_and_start_vm(page)
        lost = migrate(page)
        doomed = others.pop(lost)
        third, unneeded = others.popitem()
        unneeded.close()
        replicate(page)
        manage_ha(page, lost, excluded=third)
        for window in (page, doomed):
            open_in_tree(window, "web")
            expect_running(window, lost)
        page.evaluate(RECORD_HEAD)

        lab.cut(lost)
        banner = page.locator(".kv-outages")
        expect(banner).to_contain_text(re.compile(f"Node {lost} is offline.*100 web"))
        save_screenshots(page, "howto-node-dead")
        expect_running(page, "n1")
        heads = page.evaluate("[...heads]")
        assert [head for head in heads if head.endswith(lost)] == [f"unknown on {lost}"], heads
        assert Cluster(lab).status("n1", 100) == "running"

        notice = doomed.locator(".kv-banners")
        expect(notice).to_contain_text("The server does not answer")
        expect(notice.get_by_role("link")).to_have_text(["n1", third])
        same_view = re.compile(rf"^https://{address(lab, 'n1', 0)}:8006/#/guest/100")
        expect(notice.get_by_role("link").first).to_have_attribute("href", same_view)
        expect(doomed.locator(".kv-head .kv-state")).to_have_css("filter", "grayscale(1)")
        save_screenshots(doomed, "howto-own-node-dead")
        doomed.close()

        for section in SECTIONS:
            open_section(page, section)
            teller = page.get_by_role("region", name="Problems") if section == "Overview" else banner
            expect(teller).to_contain_text(f"Node {lost} is offline")
            save_screenshots(page, f"howto-failed-over-{section.split()[0].lower()}")

        lab.power(lost)
        expect(banner).to_have_count(0, timeout=LONG_MS)
        open_section(page, "Overview")
        expect(history(page)).to_contain_text(f"Node {lost} is back")
        for name in ("Datacenter", "web"):
            page.get_by_role("treeitem").get_by_text(name, exact=True).click()
            expect(history(page)).to_contain_text(f"Node {lost} was lost. VM 100 was running there.")
            expect(history(page)).to_contain_text("VM 100 was switched to its replica on n1.")
            history(page).scroll_into_view_if_needed()
            save_screenshots(page, f"howto-history-{name.lower()}")


def wait_until_running(lab: Lab, count: int) -> None:
    """Waits until this many machines run. A node joins the cluster before its boot has ended."""
    deadline = time.monotonic() + LONG_MS / 1000
    while sum(m["state"] == "running" for m in lab.status()["machines"]) != count:  # there is no event
        assert time.monotonic() < deadline, lab.status()
        time.sleep(0.2)


def act_on_node(page: Page, node: str, action: str, confirmation: str) -> None:
    """Presses a button in a node's view, and returns to the VM's view."""
    open_in_tree(page, node)
    click(page.get_by_role("toolbar"), action)
    expect(page.get_by_role("dialog").get_by_role("button", name=confirmation, exact=True)).to_be_enabled()
    save_screenshots(page, f"node-{action.split()[0].lower()}")
    confirm(page, confirmation)
    open_in_tree(page, "web")


def test_a_protected_vm_outlasts_a_maintenance_a_reboot_and_the_clusters_shutdown(
    make_lab: Callable[[Plan], Lab],
) -> None:
    cluster = form(make_lab(Plan(3)))
    lab, settings = cluster.lab, ("--scsi0", "local:0.01,format=qcow2", "--startup", "down=1")
    for node, vmid, name in (("n2", 100, "web"), ("n3", 101, "mail")):
        cluster.create(node, vmid, "--name", name, *settings)
        cluster.run_ok(node, "qm", "start", str(vmid))
    with browsing(lab) as open_page:
        page = open_page("n1")
        dialog, banner = page.get_by_role("dialog"), page.locator(".kv-outages")

        # HA is still off
        open_in_tree(page, "mail")
        expect_running(page, "n3")
        lab.cut("n3")
        expect(banner).to_contain_text("101 mail: unavailable until n3 is back")
        expect(history(page)).to_contain_text("Node n3 was lost. VM 101 was running there.")
        save_screenshots(page, "lost-without-ha")
        lab.power("n3")
        cluster.settled(timeout_s=120)
        expect(banner).to_have_count(0)

        open_in_tree(page, "web")
        choose_more(page, "Protect…")
        click(dialog, "Protect")
        expect(dialog.get_by_role("status")).to_contain_text("100 web starts on", timeout=LONG_MS)
        save_screenshots(page, "protected")
        target = re.findall(r"starts on (n\d)", dialog.get_by_role("status").inner_text())[0]
        page.keyboard.press("Escape")

        act_on_node(page, "n2", "Maintenance", "Begin maintenance")
        expect_running(page, target)
        act_on_node(page, "n2", "Reboot", "Reboot")
        expect(banner).to_contain_text("n2 is rebooting", timeout=LONG_MS)
        expect(banner).to_have_count(0, timeout=LONG_MS)
        wait_until_running(lab, len(NODES))
        cluster.settled(timeout_s=120)
        act_on_node(page, "n2", "End maintenance", "End maintenance")
        expect_running(page, "n2")

        open_section(page, "Settings", "Cluster")
        click(page.get_by_role("toolbar"), "Shut down cluster")
        confirm(page, "Shut down cluster")
        wait_until_running(lab, 0)
        expect(page.locator(".kv-banners")).to_contain_text("The server does not answer")
        save_screenshots(page, "cluster-off")
        for node in NODES:
            lab.power(node)
        cluster.settled(timeout_s=120)
        expect(page.locator(".kv-banners")).to_be_empty(timeout=LONG_MS)
        open_in_tree(page, "web")
        expect_running(page, "n2")
        open_section(page, "Overview")
        expect(history(page).locator("dd")).to_contain_text(["Node n3 is back", "Node n3 was lost"])
        expect(history(page).locator("dd")).to_have_count(2)  # nothing else was a failure
    assert [machine["resets"] for machine in lab.status()["machines"]] == [0, 0, 0]
