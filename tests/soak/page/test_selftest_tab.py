"""Tests the self-test on the page."""

from __future__ import annotations

from typing import Any

from guest_steps import last_request
from page_steps import open_section, press
from playwright.sync_api import Page, expect


def test_failures_come_first_and_a_power_cut_needs_the_nodes_name(page: Page, server: Any) -> None:
    open_section(page, "Nodes", "Self-test")
    main, dialog = page.locator("#main"), page.get_by_role("dialog")
    expect(main).to_contain_text("1 failed, 1 not tested, 1 passed")
    expect(main.get_by_role("row").nth(1)).to_contain_text("9000 bytes don't arrive from pve")
    with page.expect_download() as download:
        main.get_by_role("button", name="Save without names").click()
    assert download.value.path().read_text() == "no names"
    main.get_by_role("button", name="Power cut test").click()
    dialog.get_by_label("Node", exact=True).select_option("pve2")
    expect(dialog).to_contain_text("pve2 runs VM 100.")
    dialog.get_by_label("Node", exact=True).select_option("pve3")
    expect(dialog).to_contain_text("leave sync until the node is back: 101")
    expect(dialog.get_by_role("button", name="Start the test")).to_be_disabled()
    dialog.get_by_label("Type the node's name").fill("pve3")
    press(page, "Start the test")
    expect(main).to_contain_text("Cut the power of pve3 now")
    assert last_request(server)[2] == {"pull-plug": "pve3", "confirm": "pve3"}
