"""Shows what only a kernel can report: the firewall's state, the hits of rules, and logged packets."""

from __future__ import annotations

from guest_steps import row, visit
from page_steps import go_to
from playwright.sync_api import Page, expect


def test_a_guests_tab_shows_hits_and_packets_and_the_card_that_is_not_filtered(page: Page) -> None:
    visit(page, "100/firewall")
    expect(page.get_by_role("region", name="Status").get_by_role("status")).to_have_text(
        "Partly filtered The rules apply to net0. The switch of net1 is off."
    )
    for rule, hits in (("SSH", "7"), ("Security group web", "1,200"), ("Drop incoming every", "31")):
        expect(row(page, rule).locator(".kv-number")).to_have_text(hits)
    expect(row(page, "Reject").locator(".kv-number")).to_be_empty()
    packet = page.get_by_role("region", name="Logged packets").get_by_role("row").last
    expect(packet).to_contain_text("[2001:db8::7]:40112[2001:db8::10]:23no rule matches")


def test_the_datacenters_tab_adds_up_the_hits_of_all_nodes(page: Page) -> None:
    go_to(page, "#/datacenter/firewall")
    expect(page.get_by_role("region", name="Status")).to_contain_text("Filtered The rules are in force on")
    expect(row(page, "SSH").locator(".kv-number")).to_have_text("21")
