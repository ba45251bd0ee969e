"""Tests the first steps that set up the server."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from fake_world import GIB
from playwright.sync_api import Page, expect

from kvorum.node.setup.facts import Disk, Facts, Group, Network

if TYPE_CHECKING:
    from page_fixtures import FakeServer

FRESH = Facts(
    "pve",
    network=Network(["192.0.2.1", "172.17.0.1"], ["127.0.1.1"], card="eno1"),
    disks=[Disk("sdb", 960 * GIB, "Example SSD", "S2"), Disk("sdc", 500 * GIB, "Old", "S3", uses=["ntfs"])],
    groups=[Group("vg0", 100 * GIB)],
)


def test_the_first_steps_set_up_the_server_and_erase_only_a_typed_disk(
    page: Page, server: FakeServer
) -> None:
    server.world.guests, server.world.clustered, server.world.server = {}, False, FRESH
    page.reload()
    steps, dialog = page.get_by_role("region", name="First steps"), page.get_by_role("dialog")
    steps.get_by_role("button", name="Choose address").click()
    dialog.get_by_role("button", name="Save").click()
    expect(steps).not_to_contain_text("Choose address")
    expect(steps).to_contain_text("A bridge on eno1")

    steps.get_by_role("button", name="Make storage").click()
    submit = dialog.get_by_role("button", name="Make storage")
    dialog.get_by_label("Type sdb to erase").fill("sdb")
    expect(submit).to_be_enabled()
    dialog.get_by_label("Where").select_option("sdc")
    expect(submit).to_be_disabled()
    dialog.get_by_label("Type sdc to erase").fill("sdc")
    submit.click()
    expect(page.locator("section[aria-label='First steps']")).to_contain_text(
        "have room on local-lvm", timeout=15_000
    )
    sent = {"on": "sdc", "serials": "S3", "erase": "1"}
    assert ("POST", "/kvorum/nodes/pve/setup/storage", sent) in server.world.requests


def test_no_bridge_is_offered_on_a_public_address(page: Page, server: FakeServer) -> None:
    public = replace(FRESH, network=replace(FRESH.network, caution="public"))
    server.world.guests, server.world.clustered, server.world.server = {}, False, public
    page.reload()
    steps = page.get_by_role("region", name="First steps")
    expect(steps).to_contain_text("No bridge is proposed on a public address")
    expect(steps.get_by_role("button", name="Create bridge")).to_have_count(0)
    expect(steps.get_by_role("button", name="Create private network")).to_be_visible()


def test_a_public_address_gets_the_firewall_and_a_second_factor_proposed(
    page: Page, server: FakeServer
) -> None:
    public = replace(FRESH, network=Network(["9.9.9.9"], ["9.9.9.9"], bridge="vmbr0"))
    server.world.guests, server.world.clustered, server.world.server = {}, False, public
    page.reload()
    steps = page.get_by_role("region", name="First steps")
    expect(steps.get_by_role("link", name="Turn the firewall on")).to_be_visible()
    steps.get_by_role("button", name="Add second factor").click()
    expect(page.get_by_role("dialog")).to_contain_text("My account")
    server.world.server = replace(public, is_filtered=True, has_second_factor=True)
    page.reload()
    expect(steps).to_contain_text("The firewall filters this server.")
    expect(steps.get_by_role("button", name="Add second factor")).to_have_count(0)
