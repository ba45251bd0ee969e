"""Tests that tables sort, filter and act on many rows, and that the search finds addresses and actions."""

from __future__ import annotations

from typing import Any

import pytest
from guest_steps import details, last_request
from page_steps import go_to, press
from playwright.sync_api import Locator, Page, expect

pytestmark = pytest.mark.timeout(120)


@pytest.fixture
def table(page: Page) -> Locator:
    go_to(page, "#/datacenter/guests")
    return page.get_by_role("region", name="Guests")


def act(table: Locator, name: str) -> None:
    table.get_by_role("group").get_by_role("button", name=name).click()


def test_a_table_is_sorted_and_filtered_and_draws_long_lists_in_portions(table: Locator, server: Any) -> None:
    ids = table.locator("td.kv-id")
    table.get_by_role("button", name="Name").click()
    expect(ids).to_have_text(["120", "110", "101", "102", "100"])
    table.get_by_role("button", name="Name").click()
    expect(ids).to_have_text(["100", "102", "101", "110", "120"])
    expect(table.locator("[aria-sort=descending]")).to_have_text("Name")
    table.get_by_role("searchbox").fill("PVE2 running")
    expect(ids).to_have_text(["110"])
    table.get_by_role("searchbox").fill("many")
    server.world.guests |= {vmid: server.world.guests[120] | {"name": "many"} for vmid in range(200, 310)}
    expect(table).to_contain_text("110 of 115")
    expect(ids).to_have_count(100)
    table.get_by_role("button", name="Show more (10 left)").click()
    expect(ids).to_have_count(110)


def test_an_action_reaches_only_selected_vms_that_are_visible_and_in_the_right_state(
    page: Page, table: Locator, server: Any
) -> None:
    table.get_by_label("Select all").check()
    table.get_by_role("searchbox").fill("pve2")
    act(table, "Shutdown")
    expect(page.get_by_role("dialog").locator("dd")).to_have_text(["110 build", "102 mail"])
    press(page, "Shutdown")
    expect(table.locator(".kv-state")).to_have_text(["stopped", "stopped"])
    assert last_request(server)[1:] == (
        "/cluster/bulk-action/guest/shutdown",
        {"vms": "110", "force-stop": "0"},
    )
    act(table, "Start")
    press(page, "Start")
    expect(table.locator(".kv-state")).to_have_text(["running", "running"])
    table.get_by_role("searchbox").fill("")
    act(table, "Migrate")
    page.get_by_label("Target node").select_option("pve")
    press(page, "Migrate")
    expect(table.get_by_role("link", name="pve", exact=True)).to_have_count(5)
    assert last_request(server)[2]["vms"] == "102,110,120"


def test_each_node_backs_up_its_own_selected_vms(page: Page, table: Locator, server: Any) -> None:
    server.world.backups_elsewhere = {"pve": [], "pve2": []}
    page.reload()
    table.get_by_label("Select all").check()
    act(table, "Back up")
    expect(page.get_by_role("dialog")).to_contain_text("No storage for backups is available on all nodes")
    press(page, "Cancel")
    table.get_by_label("Select 120").uncheck()
    act(table, "Back up")
    press(page, "Back up")
    expect(page.get_by_role("dialog")).to_have_count(0)
    sent = [(path, form["vmid"]) for _, path, form in server.world.requests if path.endswith("/vzdump")]
    assert sent == [("/nodes/pve/vzdump", "100,101"), ("/nodes/pve2/vzdump", "102,110")]


def test_selected_vms_are_backed_up_to_the_places_of_their_jobs(
    page: Page, table: Locator, server: Any
) -> None:
    server.world.backups_elsewhere = {"pve": [], "pve2": []}
    job = {"storage": "local", "schedule": "21:00"}
    server.world.backup_jobs = {"a": job | {"vmid": "100", "second-node": "auto"}, "b": job | {"vmid": "101"}}
    page.reload()
    for vmid in (100, 101):
        table.get_by_label(f"Select {vmid}").check()
    act(table, "Back up")
    press(page, "Back up")
    expect(page.get_by_role("dialog")).to_have_count(0)
    sent = [form for _, path, form in server.world.requests if path.endswith("/vzdump")]
    assert [(form["vmid"], form.get("second-node"), form.get("remove")) for form in sent] == [
        ("100", "auto", "0"),
        ("101", None, None),
    ]


def test_tags_are_changed_on_many_vms_and_other_tags_stay(page: Page, table: Locator, server: Any) -> None:
    server.world.guests[100]["tags"] = details(server).settings["tags"] = "old;own"
    expect(table.locator(".kv-tags > span")).to_have_text(["old", "own"])
    for vmid in (100, 102):
        table.get_by_label(f"Select {vmid}").check()
    act(table, "Tags")
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("old").check()
    dialog.get_by_label("old").uncheck()
    dialog.get_by_label("New tags").fill("a/b")
    expect(dialog).to_contain_text("“a/b” is not a tag")
    dialog.get_by_label("New tags").fill("prod")
    press(page, "Save")
    expect(table.locator(".kv-tags > span")).to_have_text(["own", "prod", "prod"])
    expect(page.get_by_role("tree").get_by_title("prod")).to_have_count(2)


def test_the_search_finds_a_vm_by_its_address_and_opens_an_action(page: Page) -> None:
    search, results = page.get_by_role("combobox", name="Search"), page.get_by_role("listbox").locator("li")
    search.fill("192.0.2.110")
    expect(results).to_contain_text(["110 build on pve2, 192.0.2.110"])
    expect(results).to_have_count(1)
    search.press("Enter")
    expect(page.locator("#main h1")).to_contain_text("build")
    search.fill("migrate web")
    search.press("Enter")
    expect(page.get_by_role("dialog")).to_contain_text("Migrate 100 web")


def test_the_search_preselects_the_target_of_a_migration(page: Page) -> None:
    for node in ("pve2", "pve3"):
        page.get_by_role("combobox", name="Search").fill(f"migrate web to {node}")
        page.keyboard.press("Enter")
        expect(page.get_by_role("dialog").get_by_role("radio", name=node)).to_be_checked()
        press(page, "Cancel")


def test_the_tree_groups_by_tag_and_by_pool(page: Page, server: Any) -> None:
    server.world.guests[100]["tags"] = "prod;www"
    server.world.guests[101] |= {"tags": "prod", "pool": "web"}
    others = ["Other guests", "mail", "build", "archive"]
    labels = page.get_by_role("tree").locator(".kv-label")
    page.get_by_role("button", name="By tag").click()
    expect(labels).to_have_text(["Datacenter", "prod", "web", "database", "www", "web", *others])
    page.get_by_role("tree").get_by_text("prod", exact=True).first.click()
    expect(labels).to_have_text(["Datacenter", "prod", "www", "web", *others])
    page.get_by_role("button", name="By pool").click()
    expect(labels).to_have_text(["Datacenter", "web", "database", others[0], "web", *others[1:]])


def test_the_table_of_vms_shows_addresses_and_protection(page: Page, server: Any) -> None:
    server.world.replication.append({"id": "100-0", "target": "pve2"})
    server.world.ha.resources["vm:100"] = {"state": "started"}
    go_to(page, "#/datacenter/guests")
    page.get_by_role("searchbox", name="Filter").fill("192.0.2.100")
    expect(page.locator(".kv-guests tbody th a")).to_have_text(["running web"])
    expect(page.locator(".kv-safeguards > span")).to_have_text(["Backup", "Replica", "HA"])


def test_the_names_keep_their_room_in_a_small_window(page: Page, table: Locator, server: Any) -> None:
    server.world.guests[100]["pool"] = "production"
    page.set_viewport_size({"width": 1024, "height": 768})
    expect(table).to_contain_text("production")
    box = table.get_by_role("rowheader").first.bounding_box()
    assert box is not None and box["width"] >= 120
