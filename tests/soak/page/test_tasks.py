"""Tests the task lists of guests and nodes, which reach further back than the cluster's list."""

from __future__ import annotations

import re
import time
from pathlib import Path
from typing import Any

import pytest
from fake_world import Task
from page_steps import go_to
from playwright.sync_api import Page, expect

pytestmark = pytest.mark.timeout(90)


def test_a_guest_does_not_list_the_tasks_of_an_earlier_guest_with_its_id(page: Page, server: Any) -> None:
    server.world.tasks[:] = [
        Task(f"UPID:pve:1:1:{n:08X}:{kind}:100:root@pam:", "pve", kind, "100", n, [], [], n + 1, "OK")
        for n, kind in enumerate(["qmstop", "qmdestroy", "qmcreate"], 1000)
    ]
    page.reload()
    titles = page.get_by_role("main").get_by_role("region", name="Tasks").get_by_role("rowheader")
    go_to(page, "#/guest/100/tasks")
    expect(titles).to_have_text(["Create VM 100 (web)"])
    go_to(page, "#/node/pve/tasks")
    expect(titles).to_have_text(["Create VM 100 (web)", "Delete VM 100", "Stop VM 100"])


def test_a_guests_tasks_are_found_on_all_nodes_and_filtered(page: Page, server: Any) -> None:
    page.route("**/cluster/tasks", lambda route: route.fulfill(json={"data": []}))
    old = [
        Task(f"UPID:pve2:1:1:{n:08X}:{kind}:100:root@pam:", "pve2", kind, "100", n, [], endtime=n + 1)
        for n, kind in enumerate(["qmstop", "vncproxy", *["qmreboot"] * 60], 1000)
    ]
    for task in old:
        task.status = "no quorum" if task.type == "qmstop" else "OK"
    server.world.tasks[:0] = old
    page.reload()
    go_to(page, "#/guest/100/tasks")
    panel = page.get_by_role("main").get_by_role("region", name="Tasks")
    expect(panel.get_by_role("button", name="Reboot VM 100").first).to_be_visible()
    expect(panel.get_by_role("button", name="Stop VM 100")).to_have_count(0)
    panel.get_by_role("button", name="Show older tasks").click()
    expect(panel.get_by_role("button", name="Stop VM 100")).to_be_visible()
    expect(panel.get_by_role("button", name="Console of 100")).to_have_count(0)
    panel.get_by_label("Failed only").check()
    expect(panel.get_by_role("button", name="Reboot VM 100")).to_have_count(0)
    expect(panel.get_by_role("row").filter(has_text="Stop VM 100")).to_contain_text("no quorum")


@pytest.mark.parametrize("offline", [False, True])
@pytest.mark.parametrize("tab", ["tasks", "summary"])
def test_tasks_of_a_silent_node_are_reported_as_missing(
    page: Page, server: Any, tab: str, offline: bool
) -> None:
    page.route("**/cluster/tasks", lambda route: route.fulfill(json={"data": []}))
    if offline:
        server.world.online.discard("pve2")
    else:
        page.route("**/nodes/pve2/tasks?*", lambda route: route.fulfill(status=595, json={"data": None}))
    server.world.tasks.clear()
    page.reload()
    go_to(page, f"#/guest/100/{tab}")
    main = page.get_by_role("main")
    expect(main).to_contain_text("these nodes do not answer: pve2")
    expect(main).not_to_contain_text("No task of this VM has run yet")


def test_reduced_motion_stops_endless_animations(page: Page, server: Any) -> None:
    now = int(time.time())
    task = Task(f"UPID:pve:1:1:{now:08X}:qmclone:100:root@pam:", "pve", "qmclone", "100", now, [])
    server.world.tasks.append(task)
    go_to(page, "#/guest/100/tasks")
    expect(page.get_by_role("main").get_by_role("button", name="Clone VM 100")).to_be_visible()
    expect(page.get_by_role("main").locator("svg.pf-v6-c-spinner").first).to_be_visible()
    endless = "it => it.effect.getTiming().iterations === Infinity"
    assert page.evaluate(f"document.getAnimations().filter({endless}).length") == 0


def test_every_type_of_task_has_a_title() -> None:
    """The page would show the raw type otherwise. TypeScript checks that German has the same keys."""
    root = Path(__file__).parents[3]
    code = "".join(file.read_text() for file in (root / "src/kvorum").rglob("*.py"))
    types = set(re.findall(r'\bWork\(\s*"([\w-]+)"', code))
    titles = set(re.findall(r'^ {6}"?([\w-]+)"?: "', (root / "ui/src/i18n/en.ts").read_text(), re.MULTILINE))
    assert "qmigrate" in types
    assert types - titles == set()
