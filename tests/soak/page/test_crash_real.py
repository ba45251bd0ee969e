"""Sets up a message on the phone by clicks, kills a real QEMU, and starts the VM again from the overview."""

from __future__ import annotations

import contextlib
import os
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import served_cluster
from chat_services import ChatServices, chat_services
from page_steps import go_to, press
from playwright.sync_api import Browser, expect
from served_cluster import ServedCluster
from skips import require_qemu
from three_nodes import DEADLINE_S, until

from kvorum.guests.lifecycle.manager import GuestManager

pytestmark = pytest.mark.timeout(300)
SLOW = {"timeout": DEADLINE_S * 1000}


@pytest.fixture
def site() -> Iterator[tuple[ServedCluster, ChatServices]]:
    require_qemu()
    with tempfile.TemporaryDirectory() as folder, served_cluster.running(Path(folder)) as served:
        stack = contextlib.AsyncExitStack()
        try:
            yield served, served.run(stack.enter_async_context(chat_services()))
        finally:
            served.run(stack.aclose())


def test_a_crash_reaches_the_phone_and_the_page(
    browser: Browser, browser_errors: Any, site: tuple[ServedCluster, ChatServices]
) -> None:
    cluster, services = site
    cluster.run(cluster.nodes.create(100, "n2", name="web"))
    cluster.run(cluster.nodes.run("POST", "/nodes/n2/qemu/100/status/start"))
    with browser.new_context(locale="en-US", reduced_motion="reduce") as context:
        context.add_cookies([{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}])
        browser_errors.listen(page := context.new_page())
        page.set_default_timeout(DEADLINE_S * 1000)
        page.goto(cluster.url)
        step = (
            page.get_by_role("region", name="First steps")
            .get_by_role("listitem")
            .filter(has_text="Get notified")
        )
        expect(step.get_by_role("img")).not_to_have_attribute("data-severity", "none", **SLOW)
        step.get_by_role("link", name="Get notified").click()
        page.get_by_role("button", name="Add target").click()
        dialog = page.get_by_role("dialog")
        expect(dialog.get_by_label("Send problems here")).to_be_checked()
        dialog.get_by_label("Server").fill(services.url)
        press(page, "Add and test")
        expect(page.get_by_text("The test notification was sent to ntfy.")).to_be_visible(**SLOW)
        page.get_by_role("button", name="Edit ntfy").click()
        expect(dialog.get_by_label("Topic")).to_have_value("")
        dialog.get_by_label("Comment").fill("my phone")
        press(page, "Save")
        expect(page.get_by_role("region", name="Targets")).to_contain_text("my phone", **SLOW)
        page.goto(cluster.url)
        expect(step.get_by_role("img")).to_have_attribute("data-severity", "none", **SLOW)

        os.kill(cluster.nodes["n2"].service(GuestManager).require_qemu(100).process.pid, signal.SIGKILL)
        cluster.run(until(lambda: any("VM 100 (web) has crashed" in text for _, text in services.shown)))
        problems = page.get_by_role("region", name="Problems")
        expect(problems).to_contain_text("its process was killed", **SLOW)
        expect(page.get_by_role("treeitem", name="crashed")).to_be_visible(**SLOW)
        go_to(page, "#/datacenter/guests")
        expect(page.get_by_role("row", name="web").locator(".kv-state")).to_have_text("crashed", **SLOW)
        page.goto(cluster.url)
        problems.get_by_role("listitem").filter(has_text="has crashed").get_by_role(
            "link", name="Show"
        ).click()
        last_crash = page.get_by_role("region", name="Status").get_by_text("its process was killed")
        expect(last_crash).to_be_visible(**SLOW)
        expect(page.locator(".kv-head .kv-state")).to_have_text("crashed", **SLOW)
        page.goto(cluster.url)
        problems.get_by_role("button", name="Start", exact=True).click()
        expect(problems).not_to_contain_text("has crashed", **SLOW)
        expect(page.get_by_role("treeitem", name="running")).to_be_visible(**SLOW)
        go_to(page, "#/guest/100")
        expect(page.locator(".kv-head .kv-state")).to_have_text("running", **SLOW)
        expect(last_crash).to_be_visible(**SLOW)
        page.goto(cluster.url)

        off = {"disable": 1}
        cluster.run(cluster.nodes.call("PUT", "/cluster/notifications/endpoints/webhook/ntfy", off))
        expect(step.get_by_role("img")).not_to_have_attribute("data-severity", "none", **SLOW)
        browser_errors.stop_listening(page)
    assert browser_errors.page_errors == []
