"""Creates, uses and removes the guests' networks by clicks, against real daemons."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import served_cluster
from page_steps import go_to, open_section, press
from playwright.sync_api import Browser, Page, expect
from served_cluster import ServedCluster
from skips import require_qemu
from three_nodes import DEADLINE_S

pytestmark = pytest.mark.timeout(400)
LONG = {"timeout": DEADLINE_S * 1000}


@pytest.fixture
def cluster() -> Iterator[ServedCluster]:
    require_qemu()
    with tempfile.TemporaryDirectory() as folder, served_cluster.running(Path(folder)) as served:
        yield served


@pytest.fixture
def root(browser: Browser, cluster: ServedCluster, browser_errors: Any) -> Iterator[Page]:
    page = browser.new_page(locale="en-US", reduced_motion="reduce")
    page.set_default_timeout(DEADLINE_S * 1000)
    page.context.add_cookies([{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}])
    browser_errors.listen(page)
    page.goto(cluster.url)
    yield page
    page.close()
    assert browser_errors.page_errors == []


def test_a_private_network_gets_a_guest_and_a_forward_and_is_removed(
    cluster: ServedCluster, root: Page
) -> None:
    dialog, lab = root.get_by_role("dialog"), root.get_by_role("region", name="lab", exact=True)
    cluster.run(cluster.nodes.create(100, name="web", net0="virtio,tag=5"))
    open_section(root, "Networks")
    root.get_by_role("button", name="Create network").click()
    dialog.get_by_label("Name", exact=True).fill("much too long")
    press(root, "Create")
    expect(dialog.locator("#field-name")).to_have_attribute("aria-invalid", "true", **LONG)
    dialog.get_by_label("Name", exact=True).fill("lab")
    press(root, "Create")
    expect(lab).to_contain_text("the internet (NAT)", **LONG)
    expect(lab.get_by_role("link", name=re.compile(r"^n\d$"))).to_be_visible(**LONG)

    go_to(root, "#/guest/100/hardware")
    root.get_by_role("button", name=re.compile("Edit.*net0")).click()
    dialog.get_by_label("Bridge", exact=True).select_option(label="lab (private network)")
    expect(dialog.get_by_label("VLAN")).to_have_count(0)
    press(root, "OK")
    expect(root.locator(".kv-head")).to_contain_text("10.77.0.100", **LONG)

    open_section(root, "Networks")
    expect(lab.get_by_role("row", name="10.77.0.100")).to_contain_text("web.lab.internal", **LONG)
    expect(lab.get_by_role("button", name="Remove lab")).to_be_disabled()
    lab.get_by_role("button", name="Forward a port").click()
    expect(dialog.get_by_label("Floating address")).to_be_visible()
    dialog.get_by_label("Port on the nodes").fill("8006")
    dialog.get_by_label("Port of the guest").fill("80")
    press(root, "Add")
    expect(dialog.locator("#field-port-help")).to_contain_text("Choose another port", **LONG)
    dialog.get_by_label("Port on the nodes").fill("8080")
    dialog.get_by_label("Protocol").select_option("udp")
    press(root, "Add")
    expect(lab.get_by_role("row", name="UDP 8080")).to_contain_text("100 web, port 80", **LONG)
    lab.get_by_role("button", name="Forward a port").click()
    dialog.get_by_label("Port on the nodes").fill("10000-10100")
    expect(dialog.get_by_label("Port of the guest")).to_have_count(0)
    rule = {"type": "in", "action": "DROP", "proto": "tcp", "dport": "10050", "enable": 1}
    cluster.run(cluster.nodes.call("POST", "/cluster/firewall/rules", rule))
    cluster.run(cluster.nodes.call("PUT", "/cluster/firewall/options", {"enable": 1}))
    press(root, "Add")
    expect(dialog.get_by_role("alert")).to_contain_text("rule 0 for all nodes", **LONG)
    press(root, "Continue anyway")
    expect(ranged := lab.get_by_role("row", name="TCP 10000-10100")).to_contain_text("the same ports", **LONG)
    expect(ranged).to_contain_text("rule 0 for all nodes")
    ranged.get_by_role("button", name="Remove").click()
    press(root, "Remove")
    expect(ranged).to_have_count(0, **LONG)

    lab.get_by_role("button", name="Edit").click()
    dialog.get_by_label("Internet access").uncheck()
    dialog.get_by_label("Allowed destinations").fill("192.0.2.20 198.51.100.0/24")
    press(root, "Save")
    expect(lab.get_by_text("192.0.2.20, 198.51.100.0/24", exact=True)).to_be_visible(**LONG)

    cluster.run(cluster.nodes.call("PUT", "/nodes/n1/qemu/100/config", {"delete": "net0"}))
    strays = root.get_by_role("region", name="Port forwards that lead nowhere")
    strays.get_by_role("button", name="Remove UDP 8080").click()
    press(root, "Remove")
    expect(strays).to_have_count(0, **LONG)
    lab.get_by_role("button", name="Remove lab").click()
    press(root, "Remove")
    expect(lab).to_have_count(0, **LONG)


def test_pending_changes_are_applied_or_discarded(cluster: ServedCluster, root: Page) -> None:
    def add(kind: str, **settings: str) -> None:
        cluster.run(cluster.nodes.call("POST", f"/cluster/sdn/{kind}", settings))

    pending = root.get_by_role("region", name="Pending changes")
    office, spare = (root.get_by_role("region", name=name) for name in ("office", "spare"))
    add("zones", zone="local", type="simple")
    add("vnets", vnet="office", zone="local")
    open_section(root, "Networks")
    expect(office).to_contain_text("does not exist on the nodes yet", **LONG)
    pending.get_by_role("button", name="Apply").click()
    expect(root.locator(".kv-notice")).to_contain_text("Apply networks", **LONG)
    expect(pending).to_have_count(0, **LONG)
    expect(office.get_by_role("button")).to_have_count(0)

    add("vnets", vnet="spare", zone="local")
    expect(spare).to_be_visible(**LONG)
    pending.get_by_role("button", name="Discard").click()
    press(root, "Discard")
    expect(spare).to_have_count(0, **LONG)
    expect(office).to_contain_text("Simple, in zone local")
