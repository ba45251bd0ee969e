"""Tests the update of the whole cluster on the page."""

from __future__ import annotations

from typing import Any

from guest_steps import last_request
from page_steps import open_section, press
from playwright.sync_api import Page, expect

PATH = "/kvorum/cluster/update"


def test_the_plan_is_shown_and_the_update_is_started_paused_and_cancelled(page: Page, server: Any) -> None:
    open_section(page, "Nodes", "Updates")
    main, start = page.locator("#main"), page.get_by_role("button", name="Update the cluster")
    expect(main).to_contain_text("100 web: HA moves it to pve2")
    expect(main).to_contain_text("VM 110 can't leave pve2: usb0 is a device")
    expect(main.get_by_role("row", name="whether pve3").get_by_role("cell").first).to_have_text("unknown")
    expect(start).to_have_attribute("aria-disabled", "true")
    page.get_by_label("If a guest can't move").select_option("shutdown")
    expect(main).to_contain_text("110 build: is off during a reboot")
    start.click()
    expect(page.get_by_role("dialog")).to_contain_text("110 build: is off during a reboot")
    assert (
        last_request(server)[:2] == ("POST", f"{PATH}/refresh") and "state" not in server.world.cluster_update
    )
    press(page, "Start the update")
    expect(main.get_by_role("status")).to_have_text("Installing the updates of pve2.")
    assert last_request(server) == ("POST", PATH, {"reboot": "needed", "immovable": "shutdown"})
    main.get_by_role("button", name="Pause").click()
    expect(main).to_contain_text("The update is paused")
    main.get_by_role("button", name="Continue").click()
    expect(main).to_contain_text("The update is running")
    server.world.cluster_update |= {"state": "stopped", "message": "pve2 could not install its updates."}
    expect(main).to_contain_text("pve2 could not install its updates.")
    expect(main).not_to_contain_text("installs its updates")
    main.get_by_role("button", name="Cancel update").click()
    expect(page.get_by_role("dialog").get_by_role("button", name="Keep the update")).to_be_visible()
    press(page, "Cancel update")
    expect(main).to_contain_text("VM 101 stays on pve3; it came from pve2.")
    expect(main).not_to_contain_text("waits for its turn")
    expect(start).to_be_visible()


def test_an_uploaded_package_shows_in_the_plan_until_it_is_removed(page: Page, server: Any) -> None:
    open_section(page, "Nodes", "Updates")
    main = page.locator("#main")

    def upload(content: bytes) -> None:
        with page.expect_file_chooser() as chooser:
            main.get_by_role("button", name="Upload a package file").click()
        chooser.value.set_files({"name": "a.deb", "mimeType": "application/octet-stream", "buffer": content})

    upload(b"vim")
    expect(main).to_contain_text("The file is the package 'vim', not Kvorum.")
    upload(b"kvorum")
    expect(main).to_contain_text("Kvorum 0.7.1 comes from a package file on pve, pve2.")
    expect(main).not_to_contain_text("not Kvorum")
    main.get_by_role("button", name="Remove the package file").click()
    expect(main).not_to_contain_text("Kvorum 0.7.1")


def test_an_update_that_has_ended_with_remarks_is_a_warning(page: Page, server: Any) -> None:
    note = "pve2 had an unplanned reboot; check that its guests run."
    nodes = [{"node": "pve", "phase": "done"}, {"node": "pve2", "phase": "done", "note": note}]
    server.world.cluster_update |= {
        "state": "done",
        "message": f"The update has ended. {note}",
        "nodes": nodes,
    }
    open_section(page, "Nodes", "Updates")
    expect(page.locator("#main .pf-m-warning")).to_contain_text(note)
    expect(page.locator(".kv-checklist [data-severity=warning]")).to_have_count(1)
