"""Imports VMs from VMware's simulator by clicks, against real daemons."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import esxi_host
import pytest
import served_cluster
from esxi_host import Esxi
from page_steps import go_to, press
from playwright.sync_api import Browser, Page, expect
from sample_vmware import WINDOWS, write_vm
from served_cluster import ServedCluster
from soak.page.test_accessibility import Audit
from three_nodes import DEADLINE_S

pytestmark = pytest.mark.timeout(900)


@pytest.fixture(scope="module")
def cluster() -> Iterator[ServedCluster]:
    with tempfile.TemporaryDirectory() as folder, served_cluster.running(Path(folder)) as served:
        yield served


@pytest.fixture
def esxi() -> Iterator[Esxi]:
    with esxi_host.running(3) as esxi:
        yield esxi


@pytest.fixture
def root(browser: Browser, cluster: ServedCluster, browser_errors: Any) -> Iterator[Page]:
    page = browser.new_page(locale="en-US", reduced_motion="reduce")
    page.set_default_timeout(DEADLINE_S * 1000)
    page.context.add_cookies([{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}])
    browser_errors.listen(page)
    page.goto(cluster.url)
    yield page
    browser_errors.stop_listening(page)
    page.close()
    assert browser_errors.page_errors == []


def finish(page: Page, button: str) -> None:
    page.get_by_role("dialog").get_by_role("button", name=button, exact=True).click()
    expect(page.get_by_role("dialog")).to_have_count(0)


def wait_for_imports(cluster: ServedCluster) -> None:
    assert all(task.succeeded for task in cluster.run(cluster.nodes.tasks("n1", "qmimport")))


def test_a_host_is_added_and_its_vms_are_imported(root: Page, cluster: ServedCluster, esxi: Esxi) -> None:
    write_vm(esxi.vmx(0))
    write_vm(esxi.vmx(1), {**WINDOWS, "displayName": "dc", "firmware": "efi", "vtpm.present": "TRUE"})
    write_vm(esxi.vmx(2))
    esxi.power(2, on=True)
    go_to(root, "#/datacenter/storage")
    root.get_by_role("region", name="Storage").get_by_role("button", name="Add").click()
    root.get_by_role("menuitem", name="VMware ESXi").click()
    dialog, settings = root.get_by_role("dialog"), esxi.settings
    dialog.locator("summary").click()
    for key in ("storage", "server", "port", "username", "password"):
        dialog.locator(f"#{key}").fill(settings[key])
    press(root, "Add")
    expect(dialog).to_contain_text(settings["fingerprint"], timeout=DEADLINE_S * 1000)
    dialog.get_by_label("Fingerprint").first.fill(settings["fingerprint"])
    finish(root, "Add")

    go_to(root, "#/storage/n1/esx")
    expect(root.get_by_role("row", name="ha-host_VM2")).to_contain_text("Running", timeout=DEADLINE_S * 1000)
    root.get_by_role("button", name="Select all that are off").click()
    root.get_by_role("checkbox", name="ha-host_VM2").check()
    root.get_by_role("button", name="Import selected").click()
    expect(dialog).to_contain_text("Only 2 of the 3 VMs", timeout=DEADLINE_S * 1000)
    expect(dialog.get_by_role("region", name="ha-host_VM1")).to_contain_text("BitLocker")
    expect(dialog.get_by_role("region", name="ha-host_VM2")).to_contain_text("Shut it down")
    press(root, "Next")
    dialog.get_by_label("First VM ID").fill("200")
    dialog.get_by_label("Storage for the disks on LocalDS_0").select_option("shared")
    finish(root, "Import")
    wait_for_imports(cluster)
    assert [cluster.nodes.config(vmid).text("name") for vmid in (200, 201)] == ["web-1", "dc"]
    assert cluster.nodes.config(201).text("sata0").startswith("shared:")


def test_a_windows_vm_is_imported_from_a_folder_and_moved_to_virtio(
    root: Page, cluster: ServedCluster
) -> None:
    folder = cluster.nodes.root / "nas"
    write_vm(folder / "import/dc/dc.vmx", {**WINDOWS, "firmware": "efi"})
    nas = {"storage": "nas", "type": "dir", "path": str(folder), "content": "import"}
    cluster.run(cluster.nodes.call("POST", "/storage", nas))
    go_to(root, "#/storage/n1/nas")
    root.get_by_role("button", name="Import dc/dc.vmx").click()
    dialog, audit = root.get_by_role("dialog"), Audit(root)
    expect(dialog).to_contain_text("fast startup", timeout=DEADLINE_S * 1000)
    audit.check("the findings", "[role=dialog]")
    press(root, "Next")
    dialog.get_by_label("VM ID").fill("100")
    finish(root, "Import")
    wait_for_imports(cluster)
    cluster.run(cluster.nodes.run("POST", f"{cluster.nodes.vm(100)}/snapshot", {"snapname": "imported"}))
    go_to(root, "#/guest/100/hardware")
    root.get_by_role("button", name="Prepare for virtio").click()
    finish(root, "Prepare")
    root.get_by_role("button", name="Switch to virtio").click()
    finish(root, "Switch")
    expect(root.get_by_role("button", name="virtio")).to_have_count(0)
    assert [*cluster.nodes.config(100).disks] == ["efidisk0", "scsi0"] and audit.findings == []
