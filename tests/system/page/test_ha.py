"""Tests the page's HA tab and a guest's HA dialog."""

from __future__ import annotations

from typing import Any

import pytest
from fake_rights import AUDITOR
from page_steps import go_to, open_section
from playwright.sync_api import Locator, Page, expect

pytestmark = pytest.mark.timeout(90)
COMMAND = "systemctl enable --now pve-ha-lrm pve-ha-crm"


def open_tab(page: Page) -> Locator:
    """Opens the HA tab and returns its list of guests."""
    open_section(page, "Protection", "HA")
    return page.get_by_role("region", name="VMs under HA")


def manage(page: Page, vmid: int) -> Locator:
    """Open a guest's HA dialog from the guest's "More" menu."""
    go_to(page, f"#/guest/{vmid}")
    page.get_by_role("button", name="More", exact=True).click()
    page.get_by_role("menuitem", name="Manage HA").click()
    return page.get_by_role("dialog")


def press(dialog: Locator, name: str) -> None:
    dialog.get_by_role("button", name=name, exact=True).click()


def test_where_ha_does_not_run_the_page_switches_it_on(page: Page, server: Any) -> None:
    server.world.ha.agents = {"pve", "pve3"}
    open_tab(page)
    panel = page.get_by_role("region", name="High availability")
    expect(panel).to_contain_text("HA does not run on pve2")
    press(panel, "Enable HA on pve2")
    expect(panel).not_to_contain_text("HA does not run")
    server.world.ha.agents = set()
    page.reload()
    expect(panel).to_contain_text("HA does not run: no VM is restarted")
    page.route("**/pve3/ha/enable", lambda route: route.fulfill(status=500, json={"message": "it failed"}))
    press(panel, "Enable HA on pve, pve2, pve3")
    expect(panel.get_by_role("alert")).to_contain_text("pve3: it failed")
    expect(panel.get_by_role("alert")).to_contain_text(COMMAND)
    assert server.world.ha.agents == {"pve", "pve2"}


def test_the_nodes_say_what_happens_if_a_node_fails(page: Page, server: Any) -> None:
    server.world.ha.resources = {"vm:100": {"state": "started"}}
    page.reload()
    open_section(page, "Nodes")
    row = page.get_by_role("region", name="If a node fails").get_by_role("row", name="pve 100 web")
    expect(row).to_contain_text("100 web starts on pve3")
    row.get_by_role("link").click()
    panel = page.get_by_role("region", name="If pve fails")
    expect(panel).to_contain_text("starts on pve3")
    expect(panel).to_contain_text("VMs under HA wait until the node is back")


def test_rules_are_shown_as_sentences(page: Page, server: Any) -> None:
    rule = {"rule": "fast", "type": "node-affinity", "resources": "vm:100", "nodes": "pve:2,pve2:1"}
    group = {
        "rule": "ha-group-rack",
        "type": "node-affinity",
        "resources": "vm:120",
        "nodes": "pve3",
        "strict": 1,
    }
    server.world.ha.rules = [
        rule | {"kvorum-trouble": "Another rule forbids it."},
        group | {"kvorum-group": "rack"},
    ]
    open_tab(page)
    rules = page.get_by_role("region", name="Rules")
    of_group = rules.get_by_role("row", name="ha-group-rack")
    expect(of_group).to_contain_text("120 archive: only on pve3")
    expect(of_group).to_contain_text("ha-manager groupset rack")
    expect(of_group.get_by_role("button")).to_have_count(0)
    row = rules.get_by_role("row", name="fast")
    expect(row).to_contain_text("100 web: preferably on pve, else pve2")
    expect(row).to_contain_text("Another rule forbids it.")


def test_vms_are_kept_apart_and_a_refusal_is_shown_at_its_field(page: Page, server: Any) -> None:
    server.world.ha.resources = {f"vm:{vmid}": {"state": "started"} for vmid in (100, 101)}
    server.world.ha.rules = [{"rule": "dns", "type": "resource-affinity", "resources": "vm:100,vm:101"}]
    open_tab(page)
    rules = page.get_by_role("region", name="Rules")
    rules.get_by_role("button", name="Add a rule").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill("dns")
    dialog.get_by_label("Rule", exact=True).select_option("VMs run on different nodes")
    expect(dialog.get_by_role("group", name="Nodes")).to_have_count(0)
    dialog.get_by_label("100 web").check()
    dialog.get_by_label("101 database").check()
    press(dialog, "Add")
    expect(dialog.locator("#rule-help")).to_contain_text("rule 'dns' exists already")
    dialog.get_by_label("Name").fill("dns-apart")
    press(dialog, "Add")
    expect(rules.get_by_role("row", name="dns-apart")).to_contain_text("never on the same node")


def test_a_guest_that_may_still_run_waits_until_its_node_is_confirmed_off(page: Page, server: Any) -> None:
    lost = {"state": "fence", "kvorum-fencing": {"silent": 60, "unprotected": 1}}
    server.world.ha.resources = {"vm:100": lost}
    guest = open_tab(page).get_by_role("row", name="100 web")
    expect(guest).to_contain_text("Start pve, or confirm that it is off")
    press(guest, "pve is off")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("they run twice")
    press(dialog, "pve is off")
    expect(guest).to_contain_text("started")
    expect(guest).not_to_contain_text("confirm")


def test_a_guests_own_menu_manages_it(page: Page, server: Any) -> None:
    dialog = manage(page, 100)
    press(dialog, "Add")
    status = page.get_by_role("region", name="Status")
    expect(status).to_contain_text("HA state")
    dialog = manage(page, 100)
    dialog.get_by_label("State that HA keeps").select_option("ignored")
    press(dialog, "Save")
    expect(status).to_contain_text("ignored")
    dialog = manage(page, 100)
    press(dialog, "Remove from HA")
    expect(dialog).to_contain_text("Remove 100 web from HA?")
    press(dialog, "Remove from HA")
    expect(status).not_to_contain_text("HA state")
    assert server.world.ha.resources == {}


def test_refusals_and_warnings_are_shown_in_the_dialog(page: Page, server: Any) -> None:
    server.world.ha.refuse = "HA can't manage vm:100: its disk is on a local storage."
    dialog = manage(page, 100)
    press(dialog, "Add")
    expect(dialog.get_by_role("alert")).to_contain_text("its disk is on a local storage")
    server.world.ha.refuse = ""
    server.world.ha.agents = set()
    press(dialog, "Add")
    expect(dialog).to_contain_text("HA manages 100 web now.")
    expect(dialog).to_contain_text("HA is not enabled on any node.")


def test_an_auditor_can_change_nothing(open_page: Any, logged_in: Any, server: Any) -> None:
    server.world.granted = AUDITOR
    server.world.ha.resources = {"vm:100": {"state": "started"}}
    page = logged_in(open_page())
    managed = open_tab(page)
    expect(managed.get_by_role("row", name="100 web")).to_be_visible()
    for button in managed.locator("button:not(.kv-sort)").all():
        expect(button).to_be_disabled()
