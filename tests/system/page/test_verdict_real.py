"""Removes what each green mark of a guest's protection stands for, against real daemons and QEMU."""

from __future__ import annotations

import re
import shutil
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import served_cluster
from guest_steps import visit
from page_steps import go_to
from playwright.sync_api import Browser, Locator, Page, expect
from served_cluster import ServedCluster
from skips import require_qemu
from three_nodes import DEADLINE_S, ThreeNodes, until

from kvorum.core.ids import VolumeId
from kvorum.storage import Storages
from kvorum.storage.model import Verification
from kvorum.storage.roles.backups import Backups

pytestmark = pytest.mark.timeout(400)
LONG_MS = DEADLINE_S * 1000
CONTENT = "/nodes/n1/storage/shared/content"


def on_a_sound_host(path: str, parameters: dict[str, Any], answer: Any) -> Any:
    """Leaves out the problems that depend on the machine that runs the test, such as its missing KVM."""
    if not path.endswith("/cluster/problems"):
        return answer
    return [row for row in answer if re.match("node-offline|ha-|replica|backup-", row["code"])]


@pytest.fixture
def cluster() -> Iterator[ServedCluster]:
    require_qemu()
    with (
        tempfile.TemporaryDirectory() as folder,
        served_cluster.running(Path(folder), on_a_sound_host) as served,
    ):
        served.run(protect(served.nodes))
        yield served


async def protect(nodes: ThreeNodes) -> None:
    """VMs 100 and 101 run on n1 under HA. Their replicas are on n2 and n3. VM 100 has a tested backup."""
    for vmid, name, node in ((100, "web", "n2"), (101, "mail", "n3")):
        await nodes.create(vmid, name=name, scsi0="local:0.01,format=qcow2")
        await nodes.replicate(vmid, node)
        await nodes.manage(vmid)
    await nodes.call("POST", "/cluster/backup", {"vmid": 100, "storage": "shared", "schedule": "02-29 03:00"})
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "shared"})
    await record_test(nodes, "ok")


async def record_test(nodes: ThreeNodes, state: Any) -> None:
    """Stores a result as a restore test does. These guests have no system that could boot."""
    (backup,) = await nodes.call("GET", CONTENT, {"content": "backup"})
    storages, result = (
        nodes["n1"].service(Storages),
        Verification(state=state, time=int(time.time()), text=""),
    )
    await Backups.of(storages.get("shared")).save_verification(VolumeId.parse(backup["volid"]), result)
    storages.volumes.note_changed_backups("shared")


@pytest.fixture
def root(browser: Browser, cluster: ServedCluster, browser_errors: Any) -> Iterator[Page]:
    page = browser.new_page(locale="en-US", reduced_motion="reduce")
    page.context.add_cookies([{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}])
    browser_errors.listen(page)
    page.goto(cluster.url)
    yield page
    page.close()
    assert browser_errors.page_errors == []


def expect_mark(place: Locator, text: str, level: str) -> None:
    finding = place.locator("li, .kv-safeguards > span").filter(has_text=text)
    expect(finding.get_by_role("img", name=level, exact=True)).to_be_visible(timeout=LONG_MS)


def test_each_green_mark_ends_with_what_it_stands_for(root: Page, cluster: ServedCluster) -> None:
    nodes, summary = cluster.nodes, root.get_by_role("region", name="Protection of each guest")
    web, mail = (summary.get_by_role("row", name=name) for name in ("100 web", "101 mail"))
    own = root.get_by_role("region", name="Protection", exact=True)
    in_table = root.locator(".kv-guests tbody tr", has_text="web")
    go_to(root, "#/datacenter/coverage")
    for place, count in ((web, 4), (mail, 2)):
        expect(place.get_by_role("img", name="fine")).to_have_count(count, timeout=LONG_MS)
    go_to(root, "#/datacenter/guests")
    expect(in_table.get_by_role("img", name="fine")).to_have_count(3)

    visit(root, "100")
    expect_mark(own, "restore test passed", "fine")
    expect(protect_button := own.get_by_role("button", name="Protect this VM")).to_have_count(0)
    cluster.run(record_test(nodes, "failed"))
    expect_mark(own, "on shared: restore test failed", "problem")
    expect(protect_button).to_be_visible()
    expect(root.get_by_role("region", name="Problems")).to_contain_text(
        "failed its restore test", timeout=LONG_MS
    )
    (backup,) = cluster.run(nodes.call("GET", CONTENT, {"content": "backup"}))
    cluster.run(nodes.run("DELETE", f"{CONTENT}/{backup['volid']}"))
    expect_mark(own, "no backup is left", "problem")

    expect_mark(own, "starts on n2", "fine")
    folder = nodes["n2"].paths.state / "vz/images/100"
    shutil.rmtree(folder)
    folder.touch()  # or the job would make a new replica at once
    expect_mark(own, "stays off: no other node has a complete replica", "problem")
    expect(own.get_by_role("img", name="fine")).to_have_count(0)
    cluster.run(nodes.call("POST", "/nodes/n1/replication/100-0/schedule_now"))
    expect_mark(own, "the job to n2 fails", "problem")
    go_to(root, "#/datacenter/guests")
    for text, level in (("Backup", "problem"), ("Replica", "problem"), ("HA", "problem")):
        expect_mark(in_table, text, level)

    go_to(root, "#/datacenter/coverage")
    expect(root.get_by_role("region", name="Backup jobs")).to_contain_text("none is left: 100 web")
    expect_mark(mail, "starts on n3", "fine")
    cluster.run(nodes["n3"].kill())
    expect_mark(mail, "on n3, which is offline", "problem")
    expect(summary.get_by_role("img", name="fine")).to_have_count(0, timeout=LONG_MS)


def test_the_overview_answers_in_its_first_screen_and_is_short_after_a_failover(
    root: Page, cluster: ServedCluster
) -> None:
    nodes, totals = cluster.nodes, root.get_by_role("region", name="Totals")
    expect(totals).to_contain_text("1 of 2 protected", timeout=LONG_MS)
    visit(root, "101")
    root.get_by_role("button", name="Mark as not needed").click()
    expect(root.get_by_role("button", name="Undo")).to_be_visible(timeout=LONG_MS)
    go_to(root, "#/")
    expect(totals).to_contain_text("2 of 2 protected", timeout=LONG_MS)

    for vmid in (102, 103):  # n1 serves the page, so another node has to fail
        cluster.run(nodes.create(vmid, "n3", name=f"app{vmid}", scsi0="local:0.01,format=qcow2"))
        cluster.run(nodes.replicate(vmid, "n2"))
        cluster.run(nodes.manage(vmid))
    cluster.run(nodes["n3"].kill())
    cluster.run(until(lambda: nodes.runs_on(102) == nodes.runs_on(103) == "n2"))
    for text in ("4 of 4 running", "0 of 4 protected", "2 of 3 nodes online"):
        expect(totals).to_contain_text(text, timeout=LONG_MS)
    problems = root.get_by_role("region", name="Problems")
    expect(problems).to_contain_text("n3", timeout=LONG_MS)
    expect(root.locator(".kv-outages")).to_contain_text("103", timeout=LONG_MS)
    at_most_150_words = re.compile(r"^[^A-Za-z]*([A-Za-z]\S*(\s[^A-Za-z]*|$)){0,150}$")
    expect(root.get_by_role("main")).to_have_text(at_most_150_words, use_inner_text=True, timeout=LONG_MS)
    for width, height in ((1280, 720), (390, 780)):
        root.set_viewport_size({"width": width, "height": height})
        for answer in (totals, problems.get_by_role("heading")):
            expect(answer).to_be_in_viewport(ratio=1, timeout=LONG_MS)
