"""Tests a node's disks on the page."""

from __future__ import annotations

from typing import TYPE_CHECKING

from page_steps import go_to
from playwright.sync_api import Page, expect

if TYPE_CHECKING:
    from page_fixtures import FakeServer


def test_the_user_must_choose_the_disk_that_is_formatted(page: Page, server: FakeServer) -> None:
    go_to(page, "#/node/pve/disks")
    dialog = page.get_by_role("dialog")
    page.get_by_role("region", name="Disks").get_by_role("button", name="Create").click()
    page.get_by_role("menuitem", name="Directory").click()
    expect(dialog.get_by_label("Device", exact=True)).to_have_value("")


def test_only_empty_disks_are_offered_and_changes_name_the_serial(page: Page, server: FakeServer) -> None:
    go_to(page, "#/node/pve/disks")
    dialog = page.get_by_role("dialog")
    expect(page.get_by_role("row", name="/dev/sda")).to_contain_text("failing")
    page.get_by_role("region", name="Disks").get_by_role("button", name="Create").click()
    page.get_by_role("menuitem", name="ZFS pool").click()
    expect(dialog.get_by_label("/dev/sd")).to_have_count(1)
    dialog.get_by_label("Name", exact=True).fill("tank")
    dialog.get_by_label("/dev/sdb").check()
    dialog.get_by_role("button", name="Create").click()
    expect(dialog).to_have_count(0)
    page.get_by_role("button", name="Actions for /dev/sda").click()
    page.get_by_role("menuitem", name="Wipe").click()
    expect(dialog).to_contain_text("Example SSD 960, S1")
    dialog.get_by_role("button", name="Wipe").click()
    expect(dialog).to_have_count(0)
    assert [form for verb, path, form in server.world.requests if "/disks/" in path and verb != "GET"] == [
        {"name": "tank", "devices": "/dev/sdb", "raidlevel": "single", "add_storage": "1", "serials": "S2"},
        {"disk": "/dev/sda", "serial": "S1"},
    ]
