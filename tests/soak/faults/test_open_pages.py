"""Leaves pages open while a cluster goes through each planned change, and then through real faults.

No page is ever reloaded. ``pytest -s`` prints how long each fault took to show, and to go.
"""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable, Iterator

import pytest
from lab_browser import browsing, save_screenshots
from lab_cluster import Cluster, address
from lab_tools.quorum_device import add_quorum_device
from page_marks import Marks
from page_steps import go_to
from playwright.sync_api import Page, expect

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import CLUSTER_NAME, DemoCluster
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(1800)
DEVICE, VMID = "p1", 100
DEADLINE_S = 60.0
AFTERMATH_MS = 12_000
"""The pages stay open for this long after a change, so that each node has run its checks again."""
ALARM = "^(red|alarm):"
STANDING = re.compile("^warning: .*Without KVM")
"""The warnings that are true of these lab nodes all the time."""


class Pages:
    """The open pages, by name."""

    def __init__(self) -> None:
        self.all: dict[str, Marks] = {}
        self.false_alarms: list[str] = []

    def add(self, name: str, page: Page, view: str) -> None:
        go_to(page, view)
        self.all[name] = Marks(page)

    def close(self, name: str) -> None:
        self.all.pop(name).page.context.close()

    def __getitem__(self, name: str) -> Page:
        return self.all[name].page

    @contextlib.contextmanager
    def planned(self, change: str, note: str = "") -> Iterator[None]:
        """Surrounds a change that may cause no alarm. The overview must have announced it with ``note``."""
        for marks in self.all.values():
            marks.take()
        yield
        self["overview"].wait_for_timeout(AFTERMATH_MS)
        seen = {name: marks.take() for name, marks in self.all.items()}
        self.false_alarms += [
            f"{change}, on {name}: {mark}"
            for name, marks in seen.items()
            for mark in sorted(marks)
            if not (mark.startswith("note:") or STANDING.match(mark))
        ]
        assert not note or any(note in mark for mark in seen["overview"]), seen["overview"]

    def until(self, event: str, holds: Callable[[Marks], object], *names: str) -> None:
        """Waits until a condition holds on the named pages, or on all."""
        began = time.monotonic()
        while waiting := [name for name in names or self.all if not holds(self.all[name])]:
            shown = {name: self.all[name].present("") for name in waiting}
            assert time.monotonic() < began + DEADLINE_S, f"{event}: {shown}"
            self["overview"].wait_for_timeout(200)
        print(f"{event}: {time.monotonic() - began:.1f} s")

    def until_calm(self, event: str) -> None:
        self.until(event, lambda marks: not marks.present(ALARM))


def warnings_on(marks: Marks) -> int:
    """Returns the number of problems in the bar that every view has."""
    return sum(map(int, marks.page.locator(".kv-problem-count").all_inner_texts()))


def until_state(lab: Lab, node: str, state: str, page: Page) -> None:
    began = time.monotonic()
    while lab.states()[node] != state:
        assert time.monotonic() < began + 2 * DEADLINE_S, lab.states()
        page.wait_for_timeout(200)


def reboot(pair: Cluster, pages: Pages) -> None:
    pair.run_ok("n1", "pvesh", "create", "/nodes/n2/status", "--command", "reboot")
    pair.until("n1", "! test -e /etc/pve/absences/n2", 180)
    until_state(pair.lab, "n2", "running", pages["overview"])
    pair.settled(["n1", "n2"])
    expect(pages["overview"].get_by_role("main")).not_to_contain_text("is rebooting")


def sleep(pair: Cluster, pages: Pages) -> None:
    pair.run_ok("n1", "pvenode", "sleep", "n2", "--wake", "never")
    until_state(pair.lab, "n2", "off", pages["overview"])


def test_planned_changes_raise_no_alarm_and_faults_show_on_every_page(
    make_lab: Callable[[Plan], Lab],
) -> None:
    lab = make_lab(Plan(2, plain=1))
    stage, pair, pages = DemoCluster(lab), Cluster(lab), Pages()
    links = ("--link0", address(lab, "n1", 0), "--link1", address(lab, "n1", 1))
    pair.run_ok("n1", "pvecm", "create", CLUSTER_NAME, *links)
    with browsing(lab) as open_page:
        pages.add("overview", open_page("n1"), "#/datacenter")
        pages.add("cluster", open_page("n1"), "#/datacenter/cluster")
        pages.add("nodes", open_page("n1"), "#/datacenter/nodes")
        pages.add("newcomer", open_page("n2"), "#/datacenter")
        with pages.planned("a join", "n2 is joining"):
            stage.form_cluster()
        expect(pages["newcomer"].locator("#tree")).to_contain_text("n1")
        pages.close("newcomer")

        with pages.planned("a reboot that ends quorum", "The cluster waits for n2"):
            reboot(pair, pages)

        add_quorum_device(lab, stage.nodes)
        stage.add_shared_storage()
        pair.create("n1", VMID, "--scsi0", "shared:0.01")
        for node in stage.nodes:
            pair.run_ok(node, "systemctl", "enable", "--now", "pve-ha-lrm", "pve-ha-crm")
        pair.run_ok("n1", "ha-manager", "add", str(VMID))
        pair.until("n1", f"test -e /run/qemu-server/{VMID}.pid", 180)
        pages.add("guest", open_page("n1"), f"#/guest/{VMID}")
        pages.until_calm("the setup")
        quorum = pages["cluster"].get_by_role("region", name="Quorum")
        expect(quorum).to_contain_text(re.compile(r"Quorum OK.*Votes present\s*3"))

        with pages.planned("two live migrations"):
            for source, target in (("n1", "n2"), ("n2", "n1")):
                pair.run_ok(source, "qm", "migrate", str(VMID), target, "--online")
                pair.until(target, f"ha-manager status | grep -q '{VMID} ({target}, started'", 120)
        with pages.planned("a reboot", "n2 is rebooting"):
            reboot(pair, pages)

        # A fault right after a return must not hide behind that return.
        standing = warnings_on(pages.all["nodes"])
        lab.cut(DEVICE)
        pages.until("the QDevice's loss", lambda marks: warnings_on(marks) > standing)
        pages.until("HA's warning", lambda marks: marks.present("^warning.*HA can't start"), "overview")
        expect(quorum).to_contain_text(re.compile(r"Votes present\s*2"))
        lab.power(DEVICE)
        pages.until("the QDevice's return", lambda marks: warnings_on(marks) == standing)
        expect(quorum).to_contain_text(re.compile(r"Quorum OK.*Votes present\s*3"))

        with pages.planned("a sleep", "n2 is off on purpose"):
            sleep(pair, pages)
            for name in ("overview", "cluster"):
                save_screenshots(pages[name], f"off-{name}")
        with pages.planned("a waking"):
            lab.power("n2")
            pair.until("n1", "! test -e /etc/pve/absences/n2", 180)

        lab.cut("n2")
        pages.until("a node's loss", lambda marks: marks.present("^red:.*offline"))
        save_screenshots(pages["nodes"], "lost-nodes")
        lab.power("n2")
        pair.settled(["n1", "n2"], 120)
        pages.until_calm("the node's return")

        # A fault during a planned change.
        pair.run_ok("n1", "ha-manager", "remove", str(VMID))
        sleep(pair, pages)
        lab.cut(DEVICE)
        pages.until("the loss of quorum", lambda marks: marks.present("^alarm:.*No quorum"))
        save_screenshots(pages["overview"], "lost-quorum")

        # The survivor goes on alone, and gives its borrowed votes back when the others return.
        pair.until("n1", "pvesh get /kvorum/cluster/adopt | grep -q 'n2 and the QDevice'", 90)
        pair.run_ok("n1", "pvecm", "adopt", "--yes")
        pages.until("the rescue", lambda marks: not marks.present("^alarm:.*No quorum"))
        lab.power(DEVICE)
        lab.power("n2")
        pair.settled(["n1", "n2"], 120)
        pages.until_calm("the return after the rescue")
        expect(quorum).to_contain_text(re.compile(r"present\s*3.*total\s*3"), timeout=1000 * DEADLINE_S)
    assert not pages.false_alarms, "\n".join(pages.false_alarms)
