"""Follows the death and the return of a node on the page, against real daemons and QEMUs."""

from __future__ import annotations

import asyncio
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import served_cluster
from guest_steps import visit
from page_steps import go_to, press
from playwright.sync_api import Browser, Page, expect
from served_cluster import ServedCluster
from skips import require_qemu
from three_nodes import DEADLINE_S, ThreeNodes, until

from kvorum.replication.copies.promotion import Promoter
from kvorum.replication.transfer.source import Sender

pytestmark = pytest.mark.timeout(400)
LONG_MS = DEADLINE_S * 1000


@pytest.fixture
def cluster() -> Iterator[ServedCluster]:
    require_qemu()
    with tempfile.TemporaryDirectory() as folder, served_cluster.running(Path(folder)) as served:
        served.run(create_guests(served.nodes))
        yield served


async def create_guests(nodes: ThreeNodes) -> None:
    """On n3, VM 100 has HA and a replica on n1. VM 101 has a replica on n2, but no HA."""
    for vmid, name, target in ((100, "web", "n1"), (101, "mail", "n2")):
        await nodes.create(vmid, "n3", name=name, scsi0="local:0.01")
        await nodes.run("POST", f"{nodes.vm(vmid)}/status/start")
        await nodes.replicate(vmid, target)
    await nodes.manage(100)


@pytest.fixture
def root(browser: Browser, cluster: ServedCluster, browser_errors: Any) -> Iterator[Page]:
    page = browser.new_page(locale="en-US", reduced_motion="reduce")
    page.set_default_timeout(LONG_MS)
    page.context.add_cookies([{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}])
    browser_errors.listen(page)
    page.goto(cluster.url)
    yield page
    page.close()
    assert browser_errors.page_errors == []


def held(nodes: ThreeNodes, owner: type, name: str) -> asyncio.Event:
    """Makes a method wait until the returned event is set, as a slow disk would."""
    release, original = asyncio.Event(), getattr(owner, name)

    async def slow(*arguments: Any, **options: Any) -> Any:
        await release.wait()
        return await original(*arguments, **options)

    nodes.patch.setattr(owner, name, slow)
    return release


def test_a_failure_is_told_from_the_cut_to_the_nodes_return(root: Page, cluster: ServedCluster) -> None:
    nodes, banner, state = cluster.nodes, root.locator(".kv-outages"), root.locator(".kv-head .kv-state")
    problems = root.get_by_role("region", name="Problems")
    visit(root, "100")
    expect(state).to_have_text("running", timeout=LONG_MS)

    promotion = held(nodes, Promoter, "run")
    cluster.run(nodes["n3"].kill())
    expect(state).to_have_text("starting on n1", timeout=LONG_MS)
    expect(banner).to_contain_text("100 web: starting on n1")
    expect(root.get_by_role("toolbar").get_by_role("button", name="Start")).to_have_count(0)
    expect(banner.get_by_role("button", name="Start from the replica on n2")).to_be_visible(timeout=LONG_MS)
    state.evaluate(
        "head => { window.states = new Set(); new MutationObserver(() => states.add(head.textContent))"
        ".observe(head, {subtree: true, childList: true, characterData: true}) }"
    )
    cluster.loop.call_soon_threadsafe(promotion.set)
    told = r"100 web runs on n1 again\. It lost up to \d+ \w+\."
    expect(banner).to_contain_text(re.compile(told), timeout=LONG_MS)
    assert root.evaluate("[...states]") == ["running"]
    expect(problems).to_contain_text("Without a fresh replica until n3 is back", timeout=LONG_MS)
    expect(root.get_by_role("main")).not_to_contain_text("failed:")

    banner.get_by_role("button", name="Start from the replica on n2").click()
    root.get_by_role("dialog").get_by_label("n3 is switched off").check()
    press(root, "Start on n2")
    cluster.run(until(lambda: nodes.runs_on(101) == "n2"))
    go_to(root, "#/datacenter")
    waiting = "Without a fresh replica until n3 is back: 100 web, 101 mail."
    dead_node = problems.get_by_role("listitem").filter(has_text="Node n3 is offline.")
    expect(dead_node).to_contain_text(waiting, timeout=LONG_MS)
    expect(problems).not_to_contain_text("replication")
    dead_node.get_by_role("button", name="I know").click()
    expect(dead_node).to_be_hidden(timeout=LONG_MS)
    problems.get_by_text("1 known problem").click()
    dead_node.get_by_role("button", name="Undo").click()
    expect(dead_node.get_by_role("button", name="I know")).to_be_visible(timeout=LONG_MS)

    visit(root, "100")
    banner.get_by_role("button", name="Replicate to n2").click()
    expect(banner).to_contain_text("A replica is on n2.", timeout=LONG_MS)

    sending = held(nodes, Sender, "run")
    visit(root, "101/replication")
    cluster.run(nodes["n3"].boot())
    expect(banner).to_contain_text("The replica on n3 is catching up, 0 %.", timeout=LONG_MS)
    jobs = root.get_by_role("region", name="Replication")
    expect(jobs).to_contain_text("catching up, 0 %", timeout=LONG_MS)
    expect(jobs.locator(".kv-bad")).to_have_count(0)
    cluster.loop.call_soon_threadsafe(sending.set)
    expect(banner).to_have_count(0, timeout=LONG_MS)
