"""Tests that the overview, a storage and a VM's summary show the user's things, and no machinery."""

from __future__ import annotations

import re
from typing import Any

from fake_cluster import guest_row
from fake_containers import add_container
from guest_steps import visit
from page_steps import go_to
from playwright.sync_api import Page, Route, expect


def test_the_overview_lists_twelve_of_2000_guests_with_one_request(page: Page, server: Any) -> None:
    world, panel = server.world, page.get_by_role("region", name="Guests", exact=True)
    web = panel.get_by_role("listitem").filter(has_text="web")
    expect(web).to_contain_text("192.0.2.100")
    expect(web.get_by_role("link", name=":8080")).to_have_attribute("href", "http://192.0.2.11:8080/")
    page.goto("about:blank")

    def add_guests(route: Route) -> None:  # the fake's own world is too slow for so many
        rows = route.fetch(headers=route.request.all_headers()).json()["data"]
        more = [guest_row(id, world.guests[100] | {"name": f"vm{id}"}) for id in range(200, 2195)]
        more += [guest_row(999_990_000, world.guests[100])]  # a restore test's guest does not count
        route.fulfill(json={"data": rows + [{k: v for k, v in row.items() if v is not None} for row in more]})

    page.route("**/cluster/resources", add_guests)
    world.get_paths.clear()
    page.goto(server.address)
    # While its element is missing, `expect` takes accessibility snapshots of the whole page, which can take
    # longer than its deadline with 2000 guests in the tree. `wait_for` takes none.
    panel.get_by_text("192.0.2.208").wait_for()
    expect(panel.get_by_role("listitem")).to_have_count(12)
    expect(panel.get_by_role("link", name="and 1988 more")).to_be_visible()
    assert [path for path in world.get_paths if re.search("/qemu/|/lxc/", path)] == []
    assert world.get_paths.count("/kvorum/cluster/guest-addresses") <= 2  # the event stream's start refreshes


def test_a_storage_shows_what_fills_it(page: Page, server: Any) -> None:
    server.world.storages = {"local": True}
    page.get_by_role("treeitem", name="local").click()
    panel = page.get_by_role("region", name="What fills it")
    expect(panel.get_by_role("listitem")).to_contain_text(["101 database", "102 mail", "Deleted guest 100"])
    expect(panel.get_by_role("listitem").first).to_contain_text("Disks 12 GiB History 3 GiB Backups 6 GiB")
    expect(panel).to_contain_text("Backups 8 GiB Images and templates 4 GiB Other data 8 GiB Free 60 GiB")


def test_a_vms_summary_has_no_volume_ids_or_options(page: Page) -> None:
    go_to(page, "#/guest/100")
    facts = page.get_by_role("region", name="Configuration").locator("dl")
    expect(facts).to_contain_text(re.compile(r"Disk\d+ GiB on \w+"))
    expect(facts).not_to_contain_text(re.compile("vm-100|scsi|net0|virtio"))


def test_a_warning_names_a_container_and_ends_with_its_pending_disk(page: Page, server: Any) -> None:
    add_container(server.world)
    pending = server.world.details[130].waiting
    pending["mp0"] = "local:130/vm-130-disk-1.raw,mp=/data,size=1G"
    values = {"vmid": 130, "node": "pve", "reason": "", "why": "pending", "subject": "mp0"}
    causes = {"coded": {"code": "ha-leaves-behind", "values": values}}
    body = {"data": "", "warnings": ["coded"], "warning_causes": causes}
    page.route(re.compile("/status/start$"), lambda route: route.fulfill(json=body))
    expect(page.get_by_role("treeitem", name="dns")).to_be_visible()
    visit(page, "102")
    with page.expect_response(re.compile("/130/pending$")):
        page.get_by_role("button", name="Start", exact=True).click()
    expect(page.locator(".kv-warnings")).to_contain_text("If pve fails, container 130 starts without")
    server.world.details[130].settings["mp0"] = pending.pop("mp0")
    expect(page.locator(".kv-warnings")).to_have_count(0)
