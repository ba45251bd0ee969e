"""Tests narrow windows with long German words: the selected tab is visible, and tables fit their panels."""

from __future__ import annotations

import time
from typing import Any

import pytest
from page_steps import go_to
from playwright.sync_api import expect

pytestmark = pytest.mark.timeout(90)
FIT = """() => {
    const tables = [...document.querySelectorAll('#main .kv-scroll')];
    return tables.length > 0 && tables.every(each => each.scrollWidth <= each.clientWidth + 1);
}"""


@pytest.mark.parametrize("width", [390, 800])
def test_the_selected_tab_is_in_sight(open_page: Any, logged_in: Any, width: int) -> None:
    page = logged_in(open_page(width, locale="de-DE"))
    for route in ("datacenter/ha", "guest/100/tasks", "guest/100/hardware", "datacenter/notifications"):
        go_to(page, f"#/{route}")
        tab = page.locator(f".kv-tabs a[href='#/{route}']")
        expect(tab).to_have_attribute("aria-selected", "true")
        expect(tab).to_be_in_viewport(ratio=0.95)


ROUTES = ["datacenter/notifications", "datacenter/storage", "datacenter/backups", "datacenter/guests"]
ROUTES += ["datacenter/nodes", "datacenter/replication", "node/pve", "node/pve/network", "node/pve/tasks"]
ROUTES += [
    "datacenter/coverage",
    "guest/100",
    "guest/100/replication",
    "guest/100/timeline",
    "guest/100/tasks",
]
ROUTES += ["datacenter/firewall", "guest/100/firewall"]
BACKUP = {"volid": "local:backup/vzdump-qemu-100-2026_03_13-21_00_04.vma.zst", "content": "backup"}


@pytest.mark.parametrize("width", [390, 800])
def test_tables_fit_the_window(open_page: Any, logged_in: Any, server: Any, width: int) -> None:
    server.world.backup_jobs["nightly"] = {"exclude": "101", "storage": "local", "schedule": "sun 02:00"}
    server.world.replication.append({"id": "100-0", "target": "pve2", "next_sync": int(time.time()) + 900})
    server.world.volumes.append({**BACKUP, "vmid": 100, "size": 1, "ctime": 1773435604})
    page = logged_in(open_page(width, locale="de-DE"))
    page.wait_for_function(FIT)
    for route in ROUTES:
        go_to(page, f"#/{route}")
        chosen = f"a[href='#/{route}']:is([aria-selected=true], [aria-current=page])"
        expect(page.locator(chosen).first).to_be_attached()
        page.wait_for_function(FIT)


BROKEN = """() => [...document.querySelectorAll('#main .kv-facts dt')].flatMap(label => {
    const text = label.firstChild, range = document.createRange();
    return [...text.data.matchAll(/[^\\s-]+/g)].filter(({ index, 0: word }) => {
        range.setStart(text, index);
        range.setEnd(text, index + word.length);
        return range.getClientRects().length > 1;
    }).map(([word]) => word);
})"""


def test_labels_are_not_broken_within_words(open_page: Any, logged_in: Any) -> None:
    page = logged_in(open_page(390, locale="de-DE"))
    for route in ("node/pve", "guest/100", "datacenter/cluster", "datacenter/ha"):
        go_to(page, f"#/{route}")
        expect(page.locator("#main .kv-facts dt").first).to_be_visible()
        assert page.evaluate(BROKEN) == []


@pytest.mark.parametrize("width", [390, 1440])
def test_the_title_of_a_dialog_is_not_cut(open_page: Any, logged_in: Any, server: Any, width: int) -> None:
    server.world.guests[100]["name"] = "a-very-long-name-" + "x" * 46
    page = logged_in(open_page(width, locale="de-DE"))
    go_to(page, "#/guest/100")
    if width < 760:
        page.get_by_role("button", name="Mehr").click()
    page.get_by_text("Migrieren…").click()
    title = page.get_by_role("dialog").get_by_role("heading")
    expect(title).to_contain_text("migrieren")
    assert title.evaluate(
        "it => [...it.querySelectorAll('*')].every(e => e.scrollWidth <= e.clientWidth + 1)"
    )
