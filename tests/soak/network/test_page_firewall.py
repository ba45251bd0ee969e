"""Tests the firewall's page on a real node, whose kernel counts, logs and really locks the browser out."""

from __future__ import annotations

import pytest
from lab_browser import save_screenshots, signed_in
from lab_cluster import Cluster, address
from lab_firewall import page_answers, until_status
from page_steps import go_to, press
from playwright.sync_api import Page, expect

from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(600)
UNDO_MS = 120_000


def add_drop(page: Page, port: int) -> None:
    rules = page.get_by_role("region", name="Rules for all nodes", exact=True)
    rules.get_by_role("button", name="Add", exact=True).click()
    page.locator("#field-action").select_option("DROP")
    page.locator("#field-dport").fill(str(port))
    press(page, "Add")


def test_the_page_shows_dropped_packets_and_comes_back_after_a_lock_out(make_lab) -> None:
    cluster = Cluster(lab := make_lab(Plan(1)))
    with signed_in(lab, "n1") as page:
        main, dialog = page.get_by_role("main"), page.get_by_role("dialog")
        go_to(page, "#/datacenter/firewall")
        page.get_by_role("button", name="Datacenter: Turn on").click()
        press(page, "Turn on")
        until_status(cluster, "n1", "enabled/running")
        add_drop(page, 2222)
        cluster.until("n1", "nft list table inet kvorum | grep -q 2222")
        go_to(page, "#/node/n1/firewall")
        page.get_by_role("button", name="Log dropped packets").click()
        cluster.until("n1", "nft list table inet kvorum | grep -q 'log prefix'")
        for port in (2222, 2223):
            with lab.socket() as connection:
                connection.settimeout(0.5)
                assert connection.connect_ex((address(lab, "n1", 0), port))
        expect(page.get_by_role("region", name="Logged packets")).to_contain_text("2223")
        save_screenshots(page, "firewall-node")

        go_to(page, "#/datacenter/firewall")
        rule = main.get_by_role("row").filter(has_text="2222")
        expect(rule.get_by_role("cell", name="1", exact=True)).to_be_visible()
        add_drop(page, 8006)
        expect(dialog).to_contain_text("could no longer reach port 8006")
        press(page, "Try for a minute")
        cluster.until("n1", "nft list table inet kvorum | grep -q 'dport 8006.*drop'")
        assert not page_answers(cluster, "n1")
        page.get_by_role("button", name="Keep the change").click()
        expect(main).to_contain_text("Opening a new connection")
        save_screenshots(page, "firewall-locked-out")
        expect(main).to_contain_text("was undone.", timeout=UNDO_MS)
        cluster.until("n1", "! nft list table inet kvorum | grep -q 'dport 8006.*drop'")
        assert page_answers(cluster, "n1")
        expect(main.get_by_role("row").filter(has_text="Drop").filter(has_text="8006")).to_have_count(0)
        expect(rule).to_be_visible()
