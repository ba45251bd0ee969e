"""Lets a real VM's writes fail, and restarts it from its replica with the button in the list of problems."""

from __future__ import annotations

import tempfile
from pathlib import Path

import served_cluster
from guest_copies import power
from playwright.sync_api import Browser, expect
from skips import needs_qemu
from sync_world import World
from system.together.test_dying_disks import fail_writes
from three_nodes import DEADLINE_S, until


@needs_qemu
def test_one_button_names_the_loss_and_restarts_the_vm(browser: Browser) -> None:
    with (
        tempfile.TemporaryDirectory() as folder,
        served_cluster.running(Path(folder)) as cluster,
        browser.new_context(locale="en-US", reduced_motion="reduce") as context,
    ):
        cluster.run(World(nodes := cluster.nodes).create(name="web"))
        cluster.run(power(nodes, "start"))
        cluster.run(nodes.replicate(100, "n2"))
        fail_writes(nodes)
        context.add_cookies([{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}])
        (page := context.new_page()).set_default_timeout(DEADLINE_S * 1000)
        page.goto(cluster.url)
        problems, name = page.get_by_role("region", name="Problems"), "Restart on n2, lose up to"
        problems.get_by_role("button", name=name).click()
        page.get_by_role("dialog").get_by_role("button", name=name).click()
        cluster.run(until(lambda: nodes.runs_on(100) == "n2"))
        expect(page.get_by_text("A disk of VM 100")).to_have_count(0, timeout=DEADLINE_S * 1000)
