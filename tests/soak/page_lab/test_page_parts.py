"""Tests guest hardware, disk moves, cloud-init, clones and hibernation through the page of real nodes.

The browser uses n1's page, and the guests are on n2. Each task must succeed. The tests verify its result on
the command line.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

import pytest
from lab_browser import save_screenshots, signed_in
from lab_cluster import SHARED, Cluster
from page_steps import go_to
from playwright.sync_api import Locator, Page, expect

pytestmark = pytest.mark.timeout(360)
VMID, TAKER, ORIGIN, WHOLE, LINKED = range(8991, 8996)
TASK_MS = 90_000
"""The time limit for a task, with room for a busy machine."""
IMAGE = "/var/lib/vz/import/old.qcow2"


@pytest.fixture(scope="module")
def page(session_cluster: Cluster) -> Iterator[Page]:
    """The page of n1, logged in as root. Also creates guests on n2, with local and shared disks."""
    script = f"mkdir -p /var/lib/vz/import && qemu-img create -q -f qcow2 {IMAGE} 16M"
    session_cluster.run_ok("n2", "sh", "-c", script)
    session_cluster.create("n2", VMID, "--name", "parts", "--scsihw", "virtio-scsi-single",
                   "--net0", "virtio,bridge=vmbr0", "--scsi0", "local:0.02")  # fmt: skip
    session_cluster.create("n2", TAKER, "--name", "taker")
    session_cluster.create("n2", ORIGIN, "--name", "origin", "--scsi0", f"{SHARED}:0.02,format=qcow2")
    with signed_in(session_cluster.lab, "n1") as page:
        yield page
    for vmid in (LINKED, WHOLE, ORIGIN, TAKER, VMID):
        session_cluster.remove(vmid)
    session_cluster.run_ok("n2", "rm", IMAGE)


def settings(cluster: Cluster, vmid: int, node: str = "n2") -> dict[str, str]:
    lines = cluster.run_ok(node, "qm", "config", str(vmid)).splitlines()
    return dict(line.split(": ", 1) for line in lines)


def visit(page: Page, route: str) -> None:
    go_to(page, f"#/guest/{route}")


def press(page: Page, name: str) -> None:
    """Clicks the dialog's button, and waits for the dialog to close."""
    page.get_by_role("dialog").get_by_role("button", name=name, exact=True).click()
    expect(page.get_by_role("dialog")).to_have_count(0)


def pick(page: Page, label: str, value: str) -> None:
    page.get_by_role("dialog").get_by_label(label, exact=True).select_option(value)


def row(page: Page, name: str) -> Locator:
    return page.locator("#main").get_by_role("row", name=re.compile(name))


def add(page: Page, item: str) -> None:
    page.get_by_role("region", name="Hardware").get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name=item, exact=True).click()


def choose(page: Page, part: str, item: str) -> None:
    page.get_by_role("button", name=f"Actions for {part}", exact=True).click()
    page.get_by_role("menuitem", name=item).click()


def choose_from_more(page: Page, item: str) -> None:
    page.get_by_role("toolbar").get_by_role("button", name="More").click()
    page.get_by_role("menuitem", name=item).click()


def edit(page: Page, name: str) -> None:
    page.get_by_role("button", name=f"Edit: {name}", exact=True).click()


def wait_for_task(page: Page, task: str) -> None:
    """Wait until this task is selected in the page's task list and has succeeded."""
    followed = page.locator(".kv-tasks tr[aria-selected=true]")
    expect(followed).to_contain_text(task, timeout=TASK_MS)
    expect(followed.locator(".kv-result")).to_have_text("OK", timeout=TASK_MS)


def test_hardware_is_added_and_disks_are_moved_by_clicks(cluster: Cluster, page: Page) -> None:
    visit(page, f"{VMID}/hardware")
    for item, key, value in (
        ("EFI disk", "efidisk0", "local:"),
        ("TPM", "tpmstate0", "local:"),
        ("Random numbers", "rng0", "source=/dev/urandom"),
        ("Cloud-init drive", "ide0", "cloudinit"),
        ("Imported disk", "scsi1", "local:"),
    ):
        add(page, item)
        if key == "scsi1":
            pick(page, "Image", "local:import/old.qcow2")
        if key != "rng0":
            pick(page, "Storage", "local")
        save_screenshots(page, f"add-{key}")
        press(page, "Add")
        wait_for_task(page, f"Configure VM {VMID}")
        expect(row(page, key)).to_contain_text(value)
    config = settings(cluster, VMID)
    assert config["efidisk0"].startswith(f"local:{VMID}/") and "efitype=4m" in config["efidisk0"]
    assert config["tpmstate0"].startswith(f"local:{VMID}/") and "version=v2.0" in config["tpmstate0"]
    assert config["rng0"] == "source=/dev/urandom,max_bytes=1024,period=1000"
    assert "cloudinit" in config["ide0"] and "size=16M" in config["scsi1"]
    save_screenshots(page, "hardware")

    visit(page, f"{VMID}/cloudinit")
    for name, text in (("User", "anna"), ("SSH keys", "ssh-ed25519 AAAAC3Nz anna@laptop\n")):
        edit(page, name)
        page.get_by_role("dialog").get_by_label(name).fill(text)
        save_screenshots(page, f"cloudinit-{name}")
        press(page, "OK")
    edit(page, "Addresses of net0")
    pick(page, "IPv4", "static")
    page.get_by_role("dialog").get_by_label("IPv4 address").fill("198.18.12.77/24")
    save_screenshots(page, "cloudinit-addresses")
    press(page, "OK")
    expect(page.get_by_text("Marked rows are not on the drive yet")).to_be_visible()
    save_screenshots(page, "cloudinit")
    page.get_by_role("button", name="Regenerate drive").click()
    expect(page.get_by_text("Marked rows are not on the drive yet")).to_have_count(0)
    file = "/var/lib/vz/images/" + settings(cluster, VMID)["ide0"].partition(",")[0].partition(":")[2]
    script = f"qemu-img convert -O raw {file} /tmp/disc && cat /tmp/disc; rm /tmp/disc"
    written = cluster.run_ok("n2", "sh", "-c", script)
    assert "anna@laptop" in written and "198.18.12.77/24" in written

    page.get_by_role("toolbar").get_by_role("button", name="Start").click()
    wait_for_task(page, f"Start VM {VMID}")
    pid = cluster.pid("n2", VMID)
    visit(page, f"{VMID}/hardware")
    choose(page, "Disk scsi0", "Move to another storage")
    pick(page, "Storage", SHARED)
    page.get_by_label("Delete the old volume").check()
    save_screenshots(page, "move")
    press(page, "Move")
    wait_for_task(page, f"Move disk of VM {VMID}")
    expect(row(page, "Disk scsi0")).to_contain_text(f"{SHARED}:{VMID}/")
    moved = settings(cluster, VMID)
    assert moved["scsi0"].startswith(f"{SHARED}:{VMID}/") and "unused0" not in moved
    assert cluster.pid("n2", VMID) == pid

    choose_from_more(page, "Hibernate")
    save_screenshots(page, "hibernate")
    press(page, "Hibernate")
    wait_for_task(page, f"Suspend VM {VMID}")
    expect(page.locator("#main .kv-state").first).to_have_text("hibernated")
    asleep = settings(cluster, VMID)
    assert asleep["lock"] == "suspended" and asleep["vmstate"].startswith("local:")
    save_screenshots(page, "asleep")
    page.get_by_role("toolbar").get_by_role("button", name="Resume").click()
    wait_for_task(page, f"VM {VMID}")
    expect(page.locator("#main .kv-state").first).to_have_text("running")
    assert not {"lock", "vmstate"} & settings(cluster, VMID).keys()
    assert cluster.status("n2", VMID) == "running" and cluster.pid("n2", VMID) != pid

    page.get_by_role("toolbar").get_by_role("button", name="More").click()
    page.get_by_role("menuitem", name="Stop").click()
    press(page, "Stop")
    wait_for_task(page, f"Stop VM {VMID}")
    choose(page, "Disk scsi1", "Reassign to another VM")
    pick(page, "VM", str(TAKER))
    page.get_by_label("Attach as").fill("scsi3")
    save_screenshots(page, "give")
    press(page, "Reassign")
    wait_for_task(page, f"Move disk of VM {VMID}")
    expect(row(page, "Disk scsi1")).to_have_count(0)
    assert "scsi1" not in settings(cluster, VMID)
    assert settings(cluster, TAKER)["scsi3"].startswith(f"local:{TAKER}/")
    assert_tasks_succeeded(page)


def test_clones_go_to_another_node_by_clicks(cluster: Cluster, page: Page) -> None:
    visit(page, str(ORIGIN))
    clone(page, WHOLE, "whole")
    wait_for_task(page, f"Clone VM {ORIGIN}")
    choose_from_more(page, "Convert to template")
    press(page, "Convert")
    wait_for_task(page, f"Convert to template: VM {ORIGIN}")
    expect(page.locator("#main .kv-state").first).to_have_text("template")
    clone(page, LINKED, "linked")
    wait_for_task(page, f"Clone VM {ORIGIN}")
    base = settings(cluster, ORIGIN)["scsi0"].partition(",")[0]
    assert settings(cluster, WHOLE, "n3")["scsi0"].startswith(f"{SHARED}:{WHOLE}/")
    assert settings(cluster, LINKED, "n3")["scsi0"].startswith(f"{base}/{LINKED}/")
    for vmid, name in ((WHOLE, "whole"), (LINKED, "linked")):
        expect(page.get_by_role("treeitem").get_by_text(name, exact=True)).to_be_visible()
        cluster.run_ok("n3", "qm", "start", str(vmid))
        assert cluster.status("n3", vmid) == "running"
    assert_tasks_succeeded(page)


def clone(page: Page, vmid: int, name: str) -> None:
    """Clone the selected guest to n3. For a template, the dialog makes a linked clone by default."""
    choose_from_more(page, "Clone")
    expect(page.locator("#newid")).not_to_have_value("")
    page.locator("#newid").fill(str(vmid))
    page.locator("#clonename").fill(name)
    pick(page, "Node", "n3")
    save_screenshots(page, f"clone-{name}")
    press(page, "Clone")


def assert_tasks_succeeded(page: Page) -> None:
    """Asserts that all tasks of these guests succeeded."""
    tasks = page.evaluate("fetch('/api2/json/cluster/tasks').then(answer => answer.json())")["data"]
    ours = [task for task in tasks if task["id"] in map(str, (VMID, TAKER, ORIGIN, WHOLE, LINKED))]
    assert len(ours) >= 4
    assert [task for task in ours if task["status"] != "OK"] == [], json.dumps(ours)
