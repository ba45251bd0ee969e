"""Opens the dialog that migrates a guest, against real daemons."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest
import served_cluster
from playwright.sync_api import Browser
from skips import require_qemu
from three_nodes import DEADLINE_S, ThreeNodes


async def start_replicated_clone(nodes: ThreeNodes) -> None:
    await nodes.create(110, "n1", scsi0="local:0.01,format=qcow2")
    await nodes.run("POST", f"{nodes.vm(110)}/template")
    await nodes.run("POST", f"{nodes.vm(110)}/clone", {"newid": 111})
    await nodes.run("POST", f"{nodes.vm(111)}/status/start")
    await nodes.replicate(111, "n2")


@pytest.mark.timeout(400)
def test_migrating_a_replicated_clone_is_a_target_and_a_button(browser: Browser) -> None:
    require_qemu()
    with (
        tempfile.TemporaryDirectory() as folder,
        served_cluster.running(Path(folder)) as cluster,
        browser.new_page(locale="en-US", reduced_motion="reduce") as page,
    ):
        cluster.run(start_replicated_clone(cluster.nodes))
        page.set_default_timeout(DEADLINE_S * 1000)
        page.context.add_cookies(
            [{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}]
        )
        page.goto(f"{cluster.url}#/guest/111")
        page.get_by_role("main").get_by_role("button", name="Migrate").click()
        dialog = page.get_by_role("dialog")
        dialog.get_by_text("has a replica").wait_for()
        dialog.get_by_role("button", name="Migrate", exact=True).click(trial=True)
        assert dialog.locator("[class*=c-alert]").all_inner_texts() == []
        assert dialog.get_by_role("radio").count() == 2
