"""Checks every view and the dialogs with axe-core, in the light and in the dark theme."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from every_view import every_view, settle, show
from fake_containers import add_container
from fake_problems import problem
from playwright.sync_api import Page, expect

pytestmark = pytest.mark.timeout(600)
AXE = Path(__file__).parents[3] / "ui/node_modules/axe-core/axe.min.js"
# The themes differ only in their colours, so the dark one gets only the rules for colours.
CHECK = """async selector => {
    const found = [], options = { resultTypes: ['violations'], selectors: false, preload: false };
    const theme = document.documentElement.classList;
    for (const runOnly of [undefined, ['color-contrast', 'link-in-text-block']]) {
        theme.toggle('pf-v6-theme-dark', runOnly !== undefined);
        const { violations } = await axe.run(selector, { ...options, runOnly });
        for (const { id, impact, nodes } of violations)
            if (impact === 'serious' || impact === 'critical')
                found.push(...nodes.map(({ html, failureSummary }) =>
                    `${runOnly ? 'dark' : 'light'}, ${id}: ${html.slice(0, 120)} ${failureSummary}`));
    }
    theme.remove('pf-v6-theme-dark');
    return found;
}"""
DIALOGS = (
    ("#/", "Create VM"),
    ("#/", "Create container"),
    ("#/guest/130/network", "Add"),
    ("#/storage/pve/local", "Templates"),
    ("#/storage/pve/local", "Pull OCI image"),
    ("#/guest/100", "Migrate…"),
    ("#/guest/100", "Protect this VM"),
    ("#/guest/100", "Shutdown"),
    ("#/guest/100/replication", "Add"),
    ("#/datacenter/backups", "Add"),
    ("#/datacenter/ha", "Add"),
    ("#/datacenter/networks", "Create network"),
    ("#/datacenter/networks", "Forward a port"),
    ("#/guest/100/firewall", "Add"),
    ("#/datacenter/cluster", "Join Information"),
    ("#/node/pve", "Reboot"),
)
"""The main dialogs, each with its view and its button."""


class Audit:
    """Collects the serious and critical findings."""

    def __init__(self, page: Page) -> None:
        self.page = page
        self.findings: list[str] = []
        page.evaluate(AXE.read_text())

    def check(self, place: str, selector: str = "html") -> None:
        self.findings += [f"{place}, {text}" for text in self.page.evaluate(CHECK, selector)]

    def check_dialog(self, place: str) -> None:
        """Checks the open dialog, and closes it."""
        expect(self.page.get_by_role("dialog")).to_be_visible()
        settle(self.page)
        self.check(place, "[role=dialog]")
        self.page.get_by_role("dialog").get_by_role("button", name="Close").first.click()


@pytest.fixture
def audit(page: Page, server: Any) -> Iterator[Audit]:
    """The page of a cluster in which most tables have a row. The test fails if axe has found anything."""
    world = server.world
    world.storages = {"local": True}
    add_container(world)
    world.guests[100]["tags"] = "prod"
    world.backup_jobs["nightly"] = {"exclude": "101", "storage": "local", "schedule": "02:00"}
    world.replication.append({"id": "100-0", "target": "pve2", "last_sync": int(time.time())})
    backup = {"volid": "local:backup/vzdump-qemu-100-2026_03_13-21_00_04.vma.zst", "content": "backup"}
    world.volumes.append({**backup, "vmid": 100, "size": 1, "ctime": 1773435604})
    world.ha.resources["vm:110"] = {"state": "started"}
    world.problems = [problem("backup-overdue", "guest/101", "VM 101 has no recent backup.", "warning")]
    page.reload()
    expect(page.locator("#main h1")).to_be_visible()
    audit = Audit(page)
    yield audit
    assert not audit.findings, "\n".join(audit.findings)


def test_every_view(audit: Audit) -> None:
    views = []
    for view in every_view(audit.page):
        audit.check(view, "#main" if views else "html")
        views.append(view)
    assert {"#/datacenter/certificates", "#/node/pve/network", "#/guest/100/timeline"} <= set(views)
    assert {"#/guest/130/resources", "#/guest/130/network", "#/datacenter/networks"} <= set(views)


def test_the_main_dialogs_and_the_frame_during_a_failure(audit: Audit, server: Any) -> None:
    page = audit.page
    for view, button in DIALOGS:
        show(page, view)
        page.get_by_role("button", name=button, exact=True).first.click()
        audit.check_dialog(f"{view} {button}")
    server.world.online.discard("pve2")
    show(page, "#/guest/110")
    expect(page.locator(".kv-outages")).to_contain_text("pve2")
    page.get_by_role("button", name="Open the task list").click()
    page.get_by_role("combobox", name="Search").fill("web")
    audit.check("a failure")


def test_the_login_page_and_a_phone(open_page: Any, logged_in: Any) -> None:
    page = open_page(390)
    expect(page.locator("#password")).to_be_visible()
    audit = Audit(page)
    audit.check("login")
    show(logged_in(page), "#/guest/100")
    audit.check("phone")
    assert not audit.findings, "\n".join(audit.findings)


def test_every_dialog_that_a_button_opens(audit: Audit) -> None:
    page, checked = audit.page, set()
    buttons = page.locator(".kv-panel .pf-v6-c-button:enabled:not([aria-disabled=true])")
    for view in every_view(page):
        for index in range(buttons.count()):
            if index >= buttons.count() or (name := f"{view} {buttons.nth(index).inner_text()}") in checked:
                continue
            checked.add(name)
            buttons.nth(index).click()
            settle(page)
            if page.get_by_role("dialog").count():
                audit.check_dialog(name)
            show(page, view)
