"""Tests the rights in the section Networks, and the dialogs that connect a card to a network."""

from __future__ import annotations

from typing import Any

import pytest
from fake_containers import add_container
from fake_rights import AUDITOR
from guest_steps import choose, visit, wait_until
from page_steps import open_section, open_wizard, press
from playwright.sync_api import Page, expect

pytestmark = pytest.mark.timeout(120)
LAB = {"iface": "lab", "type": "vnet", "active": 1}


def test_an_auditor_sees_the_networks_and_changes_nothing(page: Page, server: Any) -> None:
    server.world.granted = {"/": AUDITOR["/"] | {"SDN.Audit": 1}}
    page.reload()
    open_section(page, "Networks")
    expect(page.get_by_role("region", name="lab")).to_contain_text("192.0.2.11:8080")
    for name in ("Create network", "Apply", "Discard", "Forward a port", "Edit: lab", "Remove TCP 2222"):
        expect(page.get_by_role("button", name=name, exact=True)).to_be_disabled()


def test_a_container_that_moves_to_a_private_network_gets_dhcp_and_no_vlan(page: Page, server: Any) -> None:
    world = server.world
    world.network.rows.append(LAB)
    add_container(world, settings={"net0": "name=eth0,bridge=vmbr0,ip=192.0.2.7/24,gw=192.0.2.1,tag=5"})
    page.reload()
    visit(page, "130/network")
    choose(page, "Network card net0", "Edit")
    page.locator("#field-bridge").select_option(label="lab (private network)")
    expect(page.locator("#field-tag")).to_have_count(0)
    press(page, "OK")
    wait_until(page, lambda: any(verb == "PUT" for verb, _, _ in world.requests))
    form = next(form for verb, _, form in world.requests if verb == "PUT")
    assert form["net0"] == "name=eth0,bridge=lab,ip=dhcp"


def test_the_wizard_proposes_a_network_on_a_node_without_a_bridge(page: Page, server: Any) -> None:
    server.world.network.rows = [LAB]
    open_wizard(page)
    expect(page.locator("#vmid")).to_have_value("103")
    while not page.locator("#bridge").count():
        press(page, "Next")
    expect(page.locator("#bridge")).to_have_value("lab")
    expect(page.locator("#tag")).to_have_count(0)
