"""Lets a node sleep and reboot by clicks, against real daemons and QEMU. No machine is switched."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import served_cluster
from page_steps import go_to
from playwright.sync_api import Browser, Page, expect
from served_cluster import ServedCluster
from skips import require_qemu
from sleeping_nodes import MAC, Home
from three_nodes import DEADLINE_S, ThreeNodes, until

pytestmark = pytest.mark.timeout(400)
LONG_MS = DEADLINE_S * 1000


def on_a_sound_host(path: str, parameters: dict[str, Any], answer: Any) -> Any:
    """Leaves out the problems that depend on the machine that runs the test, such as its missing KVM."""
    if not path.endswith("/cluster/problems"):
        return answer
    return [row for row in answer if re.match("node-|ha-|replica|backup-", row["code"])]


@pytest.fixture
def cluster() -> Iterator[ServedCluster]:
    require_qemu()
    with (
        tempfile.TemporaryDirectory() as folder,
        served_cluster.running(Path(folder), on_a_sound_host) as served,
    ):
        yield served


@pytest.fixture
def root(browser: Browser, cluster: ServedCluster, browser_errors: Any) -> Iterator[Page]:
    page = browser.new_page(locale="en-US", reduced_motion="reduce")
    page.context.add_cookies([{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}])
    browser_errors.listen(page)
    page.set_default_timeout(LONG_MS)
    yield page
    page.close()
    assert browser_errors.page_errors == []


def open_dialog(page: Page, node: str, action: str) -> None:
    go_to(page, f"#/node/{node}")
    page.get_by_role("toolbar").get_by_role("button", name=action).click()


def test_a_node_sleeps_by_one_dialog_and_nothing_is_red(root: Page, cluster: ServedCluster) -> None:
    async def prepare(nodes: ThreeNodes) -> Home:
        home = Home(nodes)
        await home.keep_two_nodes(votes_of_n1=1)
        nodes.patch.setattr("kvorum.cluster.methods.votes.wait_until_applied", home.apply_votes)
        await nodes.create(100, name="web", scsi0="local:0.01")
        await nodes.replicate(100, "n2")
        return home

    home, dialog = cluster.run(prepare(cluster.nodes)), root.get_by_role("dialog")
    root.goto(cluster.url)
    open_dialog(root, "n2", "Sleep")
    expect(dialog).to_contain_text("There is no automatic failover", timeout=LONG_MS)
    expect(dialog.get_by_label("Give n1 a second vote")).to_be_checked()
    dialog.get_by_label("Test the waking first").uncheck()
    dialog.get_by_role("button", name="Sleep").click()
    cluster.run(home.obey("n2"))
    expect(root.get_by_role("toolbar").get_by_role("button", name="Wake")).to_be_visible(timeout=LONG_MS)
    expect(root.get_by_role("region", name="Status")).not_to_contain_text(re.compile("Uptime|Load|CPU"))
    expect(root.locator('[data-state="unknown"]')).to_have_count(0)  # the storages' amber marks
    go_to(root, "#/datacenter")
    root.reload()
    expect(root.get_by_role("main")).to_contain_text("n2 sleeps until", timeout=LONG_MS)
    expect(root.get_by_role("main")).not_to_contain_text("is offline")
    expect(root.locator('[data-state="offline"]')).to_have_count(0)
    open_dialog(root, "n2", "Wake")
    dialog.get_by_role("button", name="Wake").click()
    cluster.run(until(lambda: home.packets == [MAC]))


def test_a_reboot_moves_the_guests_first_and_then_looks_planned(root: Page, cluster: ServedCluster) -> None:
    async def prepare(nodes: ThreeNodes) -> Home:
        for vmid in (100, 101):
            await nodes.create(vmid, "n2", scsi0="shared:0.01")
        await nodes.manage(100)
        await nodes.run("POST", f"{nodes.vm(101)}/status/start")
        return Home(nodes)

    home, dialog = cluster.run(prepare(cluster.nodes)), root.get_by_role("dialog")
    root.goto(cluster.url)
    open_dialog(root, "n2", "Reboot")
    expect(dialog.get_by_label("Move the VMs first")).to_be_checked(timeout=LONG_MS)
    expect(dialog).to_contain_text(re.compile(r"100 to n\d, 101 to n\d"), timeout=LONG_MS)
    dialog.get_by_role("button", name="Reboot").click()
    cluster.run(until(lambda: "n2" in home.orders))
    assert all(cluster.nodes.runs_on(vmid) in ("n1", "n3") for vmid in (100, 101))
    assert cluster.run(home.obey("n2")) == "reboot.target"
    go_to(root, "#/datacenter")
    expect(root.get_by_role("main")).to_contain_text("n2 is rebooting", timeout=LONG_MS)
    expect(root.get_by_role("main")).not_to_contain_text("is offline")
