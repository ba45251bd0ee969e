"""Protects a VM by clicks, and recovers VMs after the death of their node, against real daemons and QEMUs."""

from __future__ import annotations

import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import served_cluster
from guest_steps import press, visit
from page_steps import open_section
from playwright.sync_api import Browser, Page, expect
from served_cluster import ServedCluster
from three_nodes import DEADLINE_S, ThreeNodes, until

pytestmark = pytest.mark.timeout(400)
LONG_MS = DEADLINE_S * 1000


@pytest.fixture
def cluster() -> Iterator[ServedCluster]:
    if not shutil.which("qemu-system-x86_64"):
        pytest.skip("no qemu-system-x86_64 here")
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
    visit(root, "101/replication")
    last_state = root.get_by_role("region", name="Copies").get_by_role("row", name="Before a failover")
    last_state.get_by_role("button", name="Clone").click()
    press(root, "Clone")
    cluster.run(until(lambda: nodes.runs_on(102) == "n3"))
    assert nodes.read(102) == 101
    root.keyboard.press("Escape")
    last_state.get_by_role("button", name="Delete").click()
    press(root, "Delete")
    expect(last_state).to_have_count(0, timeout=LONG_MS)
    visit(root, "100")
    root.reload()
    history = root.get_by_role("region", name="Failures and failovers")
    expect(history).to_contain_text(re.compile(r"VM 100 started from its replica on n[12]"), timeout=LONG_MS)
