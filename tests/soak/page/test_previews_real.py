"""Makes changes that weaken HA, against real daemons. Each dialog warns first, and only then."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest
import served_cluster
from page_steps import go_to
from playwright.sync_api import Browser, Page, expect
from skips import require_qemu
from three_nodes import DEADLINE_S, ThreeNodes, until


async def set_up(nodes: ThreeNodes) -> None:
    for vmid in (100, 101):
        await nodes.create(vmid, "n1", scsi0="shared:0.01", memory=64)
        await nodes.manage(vmid)
    await nodes.create(102, "n1", scsi0="shared:0.01", usb0="host=1-2")


def agree(page: Page, warning: str, is_made: Callable[[], bool]) -> None:
    dialog = page.get_by_role("dialog")
    dialog.locator("[type=submit]").click()
    dialog.get_by_role("alert").get_by_text(warning).first.wait_for()
    assert not is_made()
    dialog.get_by_role("button", name="Trotzdem fortfahren").click()
    dialog.wait_for(state="detached")
    assert is_made()
    expect(page.locator(".kv-warnings")).to_have_count(0)


@pytest.mark.timeout(400)
def test_a_change_that_weakens_ha_is_warned_of_before_and_in_german(browser: Browser) -> None:
    require_qemu()
    with (
        tempfile.TemporaryDirectory() as folder,
        served_cluster.running(Path(folder)) as cluster,
        browser.new_page(locale="de-DE", reduced_motion="reduce") as page,
    ):

        def text(path: str) -> str:
            return file.text if (file := cluster.nodes["n1"].store.read(path)) else ""

        cluster.run(set_up(cluster.nodes))
        cluster.nodes.patch.setattr("kvorum.core.node_memory.could_give", lambda size: True)
        page.set_default_timeout(DEADLINE_S * 1000)
        page.context.add_cookies(
            [{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}]
        )
        page.goto(f"{cluster.url}#/guest/100/hardware")
        page.get_by_role("button", name=re.compile("Aktionen für .*[sS]peicher")).click()
        page.get_by_role("menuitem").first.click()
        page.locator("#memory").fill("4000000")
        agree(
            page, "genug freien Arbeitsspeicher", lambda: "4000000" in text("nodes/n1/qemu-server/100.conf")
        )

        go_to(page, "#/guest/102")
        page.get_by_role("button", name="Mehr", exact=True).click()
        page.get_by_role("menuitem", name=re.compile("HA")).click()
        agree(page, "usb0 ist ein Gerät ihres Knotens", lambda: "102" in text("ha/resources.cfg"))

        cluster.run(until(lambda: cluster.nodes.ha_state(102) == "started"))
        go_to(page, "#/datacenter/storage")
        page.get_by_role("button", name=re.compile("shared entfernen|Entfernen:? shared")).click()
        dialog = page.get_by_role("dialog")
        expect(dialog.get_by_role("alert")).to_contain_text(
            "starten danach nicht mehr: VM 100 (scsi0), VM 101"
        )
        dialog.locator("[type=submit]").click()
        dialog.wait_for(state="detached")
        assert ": shared" not in text("storage.cfg")
