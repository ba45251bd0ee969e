"""Tests a node's reboot, shutdown and maintenance, and the graphs of guests, nodes and storages."""

from __future__ import annotations

import re
from typing import Any

import pytest
from fake_containers import add_container
from guest_steps import last_request, visit, wait_until
from page_steps import go_to, press
from playwright.sync_api import Page, expect

pytestmark = pytest.mark.timeout(120)


def test_a_reboot_says_what_it_means_for_quorum_and_vms(page: Page, server: Any) -> None:
    server.world.ha.resources = {"vm:100": {"state": "started"}}
    dialog = page.get_by_role("dialog")
    page.get_by_role("treeitem").get_by_text("pve2", exact=True).click(button="right")
    page.get_by_role("menuitem", name="Reboot").click()
    dialog.get_by_label("Move the VMs first").uncheck()
    expect(dialog.locator("dd")).to_have_text(["The other nodes keep quorum.", "110 build"])
    press(page, "Reboot")
    expect(page.get_by_role("main")).to_contain_text("Node pve2 is offline")
    assert last_request(server) == ("POST", "/nodes/pve2/status", {"command": "reboot"})
    go_to(page, "#/node/pve3")
    page.get_by_role("toolbar").get_by_role("button", name="Shutdown").click()
    expect(dialog).to_contain_text("Without pve3, the cluster loses quorum")
    expect(dialog).to_contain_text("HA's watchdog restarts pve, and its VMs stop: 100 web, 101 database.")


def test_a_maintenance_begins_and_ends(page: Page, server: Any) -> None:
    server.world.ha.resources = {"vm:100": {"state": "started"}}
    go_to(page, "#/node/pve")
    toolbar, states = page.get_by_role("toolbar"), page.locator(".kv-head .kv-state")
    toolbar.get_by_role("button", name="Maintenance").click()
    expect(page.get_by_role("dialog").locator("dd")).to_have_text(["100 web", "101 database"])
    press(page, "Begin maintenance")
    expect(states).to_have_text(["maintenance"])
    expect(page.get_by_role("treeitem", name="maintenance")).to_have_count(1)
    for view in ("#/datacenter/nodes", "#/datacenter"):
        go_to(page, view)
        nodes = page.get_by_role("region", name="Nodes", exact=True)
        expect(nodes.locator(".kv-state", has_text="maintenance")).to_be_visible()
    go_to(page, "#/node/pve")
    toolbar.get_by_role("button", name="End maintenance").click()
    press(page, "End maintenance")
    expect(states).to_have_text(["online"])


def test_a_maintenance_offers_to_move_the_guests_outside_ha(page: Page, server: Any) -> None:
    world, dialog = server.world, page.get_by_role("dialog")
    world.ha.resources = {"vm:110": {"state": "started"}}
    world.guests[101]["findings"] = {"local_resources": ["hostpci0"]}
    add_container(world)
    go_to(page, "#/node/pve")
    expect(page.get_by_role("main")).to_contain_text("dns")
    page.get_by_role("toolbar").get_by_role("button", name="Maintenance").click()
    immovable = dialog.get_by_role("region", name="These guests can't move")
    expect(immovable).to_contain_text(re.compile("101 database.*hostpci0"))
    dialog.get_by_label("Also move the VMs outside HA").check()
    expect(dialog.locator("dd")).to_have_text(["100 web", "101 database, 130 dns"])
    dialog.get_by_label("Also move the containers outside HA. They restart.").check()
    press(page, "Begin maintenance")
    expect(page.locator(".kv-head .kv-state")).to_have_text(["maintenance"])
    wait_until(
        page, lambda: [vmid for vmid, guest in world.guests.items() if guest["node"] == "pve"] == [101]
    )


def test_graphs_show_the_newest_values_and_say_when_there_are_none(page: Page, server: Any) -> None:
    server.world.storages = {"local": True}
    panel = page.get_by_role("region", name="Usage")
    captions = panel.locator("figcaption")
    visit(page, "100")
    expect(captions).to_contain_text(["busy 25 %", "used 512 MiB", "out 2 MiB/s", "written 2 MiB/s"])
    expect(panel.locator("canvas")).to_have_count(4)
    go_to(page, "#/node/pve")
    expect(captions).to_contain_text(["I/O wait 2.5 %", "used 512 MiB", "in 2 MiB/s", "used 512 MiB"])
    go_to(page, "#/storage/pve/local")
    expect(captions).to_have_count(1)
    expect(captions).to_contain_text("used 512 MiB")
    server.world.has_samples = False
    panel.get_by_role("button", name="Year").click()
    expect(panel).to_contain_text("Nothing was measured in this period.")
