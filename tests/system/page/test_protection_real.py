"""Protects a VM by clicks, and recovers VMs after the death of their node, against real daemons and QEMUs."""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
import served_cluster
from guest_steps import act, visit
from page_steps import open_section, press
from playwright.sync_api import Browser, Page, expect
from served_cluster import ServedCluster
from skips import require_qemu
from three_nodes import DEADLINE_S, ThreeNodes, until

from kvorum.ha.daemons.freezer import Onset, Pausable, Paused

pytestmark = pytest.mark.timeout(400)
LONG_MS = DEADLINE_S * 1000


@pytest.fixture
def cluster() -> Iterator[ServedCluster]:
    require_qemu()
    with tempfile.TemporaryDirectory() as folder, served_cluster.running(Path(folder)) as served:
        served.run(create_guests(served.nodes))
        yield served


async def create_guests(nodes: ThreeNodes) -> None:
    """On n3, VM 100 has a local disk and a local CD. VM 101 has a replica on n2, but no HA."""
    image = nodes["n3"].paths.state / "vz/template/iso/setup.iso"
    image.parent.mkdir(parents=True, exist_ok=True)
    image.write_bytes(bytes(1 << 16))
    await nodes.create(100, "n3", name="web", scsi0="local:0.01", ide2="local:iso/setup.iso,media=cdrom")
    await nodes.create(101, "n3", name="mail", scsi0="local:0.01")
    for vmid in (100, 101):
        await nodes.run("POST", f"{nodes.vm(vmid)}/status/start")
        await nodes.write(vmid, vmid)
    await nodes.replicate(101, "n2")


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


def test_one_vm_is_protected_with_the_defaults_and_another_is_started_from_its_replica(
    root: Page, cluster: ServedCluster
) -> None:
    nodes, dialog = cluster.nodes, root.get_by_role("dialog")
    open_section(root, "Protection")
    web = root.get_by_role("region", name="Protection of each guest").get_by_role("row", name="100 web")
    web.get_by_role("button", name="Protect 100 web").click()
    expect(dialog).to_contain_text("The CD will be ejected", timeout=LONG_MS)
    press(root, "Protect")
    expect(dialog.get_by_role("status")).to_contain_text("If n3 fails: 100 web starts on", timeout=LONG_MS)
    expect(dialog.get_by_role("listitem")).to_have_count(6)
    root.keyboard.press("Escape")
    expect(web.get_by_role("img", name="fine")).to_have_count(3, timeout=LONG_MS)
    (job,) = cluster.run(nodes.call("GET", "/cluster/backup"))
    assert (job["vmid"], job["storage"], job["schedule"]) == ("100", "shared", "02:00")

    cluster.run(nodes["n3"].kill())
    visit(root, "101")
    root.get_by_role("button", name="Start from the replica on n2").click()
    expect(dialog.get_by_role("button", name="Start on n2")).to_be_disabled()
    dialog.get_by_label("n3 is switched off").check()
    press(root, "Start on n2")
    cluster.run(until(lambda: nodes.runs_on(101) == "n2" and nodes.runs_on(100)))
    assert (nodes.read(100), nodes.read(101)) == (100, 101)
    cluster.run(nodes["n3"].boot())
    visit(root, "101/timeline")
    last_state = root.get_by_role("region", name="Timeline").get_by_role("row", name="Left by a failover")
    act(last_state, "Open as a clone")
    press(root, "Clone")
    cluster.run(until(lambda: nodes.runs_on(102) == "n3"))
    assert nodes.read(102) == 101
    root.keyboard.press("Escape")
    act(last_state, "Delete")
    press(root, "Delete")
    expect(last_state).to_have_count(0, timeout=LONG_MS)
    visit(root, "100")
    root.reload()
    history = root.get_by_role("region", name="Failures and failovers")
    expect(history).to_contain_text(
        re.compile(r"VM 100 was switched to its replica on n[12]"), timeout=LONG_MS
    )


def test_protection_outlives_the_window_and_a_moved_vm_is_restored_and_deleted(
    root: Page, cluster: ServedCluster
) -> None:
    nodes, dialog = cluster.nodes, root.get_by_role("dialog")
    cluster.run(nodes.create(102, "n3", name="db", scsi0="local:0.02,format=raw"))

    def disk() -> Path:
        return nodes.image(nodes.node_of(102), nodes.config(102).disks["scsi0"].volume)

    def choose(item: str) -> None:
        root.get_by_role("toolbar").get_by_role("button", name="More").click()
        root.get_by_role("menuitem", name=item).click()

    def slowly(route: Any) -> None:
        """The replica takes 6 s, and the backup longer than the test."""
        route.continue_(post_data=f"{route.request.post_data}&rate=0.17&bwlimit=10")

    with disk().open("r+b") as image:
        image.write(data := os.urandom(1 << 20))
    cluster.run(nodes.run("POST", "/nodes/n3/vzdump", {"vmid": 102, "storage": "local"}))
    root.route("**/kvorum/cluster/protect", slowly, times=1)
    visit(root, "102")
    choose("Protect…")
    expect(dialog).to_contain_text("With 14 kept, the backups need about 15", timeout=LONG_MS)
    dialog.get_by_label("Target").select_option("n1")
    press(root, "Protect")
    backing_up = dialog.get_by_role("listitem").filter(has_text="Back up to shared")
    expect(backing_up.get_by_role("img", name="running")).to_be_visible(timeout=LONG_MS)
    expect(dialog.get_by_role("img", name="done")).to_have_count(4)
    *_, copy = cluster.run(nodes.tasks("n3", "replicate"))
    assert copy.succeeded and "error" not in copy.log
    root.reload()
    choose("Protect…")
    expect(dialog.get_by_role("progressbar")).to_be_visible(timeout=LONG_MS)
    press(root, "Stop task")
    expect(dialog.get_by_role("alert")).to_contain_text("You have stopped the task.", timeout=LONG_MS)
    (job,) = cluster.run(nodes.call("GET", "/cluster/backup"))
    cluster.run(nodes.call("PUT", f"/cluster/backup/{job['id']}", {"delete": "bwlimit"}))
    press(root, "Try again")
    expect(dialog.get_by_role("status")).to_contain_text("All steps are done.", timeout=LONG_MS)
    root.keyboard.press("Escape")

    cluster.run(until(lambda: nodes.ha_state(102) == "stopped"))
    cluster.run(nodes.run("POST", f"{nodes.vm(102)}/migrate", {"target": "n1"}))
    cluster.run(until(lambda: nodes.node_of(102) == "n1" and nodes.ha_state(102) == "stopped"))
    before = disk()
    visit(root, "102/timeline")
    root.reload()
    root.get_by_role("button", name="Back up now").click()
    expect(dialog.get_by_label("Storage")).to_have_value("shared")
    press(root, "Cancel")
    root.get_by_role("row", name="local on n3").get_by_role("button", name="Go back").click()
    press(root, "Go back")
    expect(dialog).to_have_count(0, timeout=LONG_MS)
    (restore,) = cluster.run(nodes.tasks("n1", "qmrestore"))
    assert restore.succeeded and disk() != before and disk().read_bytes().startswith(data), restore.log

    choose("Delete…")
    expect(dialog).to_contain_text("Its backups stay.")
    dialog.get_by_label("Type 102 to confirm").fill("102")
    press(root, "Delete")
    expect(dialog).to_have_count(0, timeout=LONG_MS)
    assert [task.status for task in cluster.run(nodes.tasks("n1", "qmdestroy"))] == ["OK"]
    assert cluster.run(nodes.call("GET", "/cluster/backup")) == []
    listed = cluster.run(nodes.call("GET", "/nodes/n1/storage/shared/content", {"content": "backup"}))
    assert [backup["vmid"] for backup in listed] == [102]


def test_a_guest_that_ha_has_paused_says_why_and_cannot_be_resumed(
    root: Page, cluster: ServedCluster
) -> None:
    nodes = cluster.nodes
    file = nodes["n3"].paths.ha_pause(100)  # nodes in one process have no cgroups to freeze
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(msgspec.json.encode(Paused(Pausable("vm:100", "/nowhere"), Onset(0, 0, 0))))
    status = cluster.run(nodes.call("GET", f"{nodes.vm(100)}/status/current"))
    assert (status["qmpstatus"], status["kvorum-ha-paused"]) == ("paused", 1)
    visit(root, "100")
    expect(root.get_by_text("Paused by HA, because n3 has no majority")).to_be_visible(timeout=LONG_MS)
    expect(root.locator(".kv-head .kv-state")).to_have_text("paused by HA")
    expect(root.get_by_role("button", name="Resume")).to_have_count(0)
    file.unlink()
    expect(root.locator(".kv-head .kv-state")).to_have_text("running", timeout=LONG_MS)
