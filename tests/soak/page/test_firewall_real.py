"""Sets up the firewall by clicks, against real daemons. They have no kernel, so they load no rules."""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import served_cluster
import served_node
from guest_steps import choose, row, visit
from page_steps import go_to, press
from playwright import sync_api
from playwright.sync_api import Browser, Locator, Page
from served_cluster import ServedCluster
from skips import require_qemu
from three_nodes import DEADLINE_S

from kvorum.store.edits import edit_files

pytestmark = pytest.mark.timeout(400)
LONG_MS = DEADLINE_S * 1000
CLUSTER, TRIAL = "/cluster/firewall", "/kvorum/firewall/trial"


@pytest.fixture(scope="module")
def cluster() -> Iterator[ServedCluster]:
    require_qemu()
    with tempfile.TemporaryDirectory() as folder, served_cluster.running(Path(folder)) as served:
        served.run(served.nodes.create(100, "n2", name="web", net0="virtio,bridge=vmbr0,tag=5"))
        yield served


@pytest.fixture(autouse=True)
def ignores_the_machines_routes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvorum.network.firewall.lockout.way_to", lambda caller: (None, None))


@pytest.fixture
def root(browser: Browser, cluster: ServedCluster, browser_errors: Any) -> Iterator[Page]:
    """The page of root@pam, in a cluster without rules."""
    for name in ("cluster", "100"):
        write(cluster, name, "")
    page = browser.new_page(locale="en-US", reduced_motion="reduce")
    page.set_default_timeout(LONG_MS)
    page.context.add_cookies([{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}])
    browser_errors.listen(page)
    page.goto(cluster.url)
    yield page
    page.close()
    assert browser_errors.page_errors == []


def write(cluster: ServedCluster, name: str, text: str) -> None:
    path = f"firewall/{name}.fw"
    cluster.run(
        edit_files(cluster.nodes["n1"].store, lambda edit: edit.write(path, text.encode()), who="test")
    )


def lines(cluster: ServedCluster, name: str) -> list[str]:
    file = cluster.nodes["n1"].store.read(f"firewall/{name}.fw")
    return [line for line in file.text.splitlines() if line] if file else []


def says(place: Locator, text: str) -> None:
    sync_api.expect(place).to_contain_text(text, timeout=LONG_MS)


def finish(page: Page, button: str) -> None:
    press(page, button)
    page.get_by_role("dialog").wait_for(state="detached")


def fill(page: Page, **fields: str) -> None:
    for name, value in fields.items():
        field = page.locator(f"#field-{name}")
        is_select = field.evaluate("field => field.tagName == 'SELECT'")
        (field.select_option if is_select else field.fill)(value)


def add(page: Page, panel: str, **fields: str) -> None:
    page.get_by_role("region", name=panel, exact=True).get_by_role("button", name="Add", exact=True).click()
    fill(page, **fields)
    finish(page, "Add")


def test_a_kernel_that_cannot_filter_leaves_each_switch_as_it_was(
    root: Page, cluster: ServedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def switches() -> list[object]:
        places = (CLUSTER, "/nodes/n1/firewall", "/nodes/n2/firewall", "/nodes/n2/qemu/100/firewall")
        rows = [cluster.run(cluster.nodes.call("GET", f"{each}/options")) | {"digest": ""} for each in places]
        return [*rows, cluster.nodes.config(100).settings["net0"]]

    monkeypatch.setattr(
        "kvorum.network.firewall.methods.in_force._card",
        lambda _, port: {"key": port.key, "filter": "no-kernel" if port.has_firewall else "off"},
    )
    cluster.run(cluster.nodes.call("PUT", "/nodes/n1/firewall/options", {"enable": 1}))
    before = switches()
    visit(root, "100/firewall")
    root.get_by_role("button", name="Turn on").click()
    press(root, "Turn on")
    says(root.get_by_role("dialog"), "kernel can't filter net0")
    assert switches() == before
    cluster.run(cluster.nodes.call("PUT", "/nodes/n1/firewall/options", {"delete": "enable"}))


def test_one_switch_filters_a_guest_and_nothing_else(root: Page, cluster: ServedCluster) -> None:
    visit(root, "100/firewall")
    status = root.get_by_role("region", name="Status").get_by_role("status")
    says(status, "Not filtered The guest's firewall is off.")
    root.get_by_role("button", name="Turn on").click()
    finish(root, "Turn on")
    assert lines(cluster, "cluster") == [] and "firewall" not in cluster.nodes.config(100).settings["net0"]
    says(status, "Not filtered The rules are not loaded on n2")
    assert lines(cluster, "100") == ["[OPTIONS]", "enable: 1"]

    visit(root, "100/hardware")
    says(row(root, "net0"), "VLAN 5")
    choose(root, "Network card net0", "Edit")
    root.locator("#firewall").uncheck()
    finish(root, "OK")
    visit(root, "100/firewall")
    says(status, "The switch of net0 is off.")


def test_rules_are_edited_and_the_deciding_one_is_marked(root: Page, cluster: ServedCluster) -> None:
    write(cluster, "cluster", "[OPTIONS]\nenable: 1\n")
    write(cluster, "100", "[OPTIONS]\nenable: 1\n[RULES]\nIN ACCEPT -p tpc -dport 80 -log warning # web\n")
    card = {"net0": "virtio,bridge=vmbr0,firewall=1"}
    cluster.run(cluster.nodes.call("PUT", "/nodes/n2/qemu/100/config", card))
    visit(root, "100/firewall")
    rules, dialog = root.get_by_role("region", name="Rules", exact=True), root.get_by_role("dialog")
    says(rules, "Unreadablelogged · webIN ACCEPT -p tpc -dport 80")
    choose(root, "rule 0", "Edit")
    fill(root, proto="tcp", dport="80,nonsense")
    press(root, "Save")
    says(dialog.locator("#field-dport-help"), "nonsense")
    fill(root, dport="80")
    finish(root, "Save")
    add(root, "Rules", macro="SSH")
    add(root, "Rules", action="REJECT", source="192.0.2.0/24")

    question = root.get_by_role("region", name="Would this connection pass?")
    question.get_by_label("From address").fill("192.0.2.7")
    question.get_by_label("Port").fill("22")
    root.keyboard.press("Enter")
    deciding = rules.locator("tr[aria-current]")
    says(question, "Yes, it passes (net0)Reason: rule 1 of the guest")
    says(deciding, "SSH")
    choose(root, "rule 1", "Move down")
    says(question, "No, it is rejected")
    says(deciding, "1Reject")
    root.get_by_label("Enable rule 1").click()
    says(deciding, "2Accept")
    row(root, "SSH").drag_to(row(root, "web"))
    says(deciding, "0Accept")
    assert lines(cluster, "100")[3:] == [
        "IN SSH(ACCEPT)",
        "IN ACCEPT -p tcp -dport 80 -log warning # web",
        "|IN REJECT -source 192.0.2.0/24 -p tcp",
    ]

    choose(root, "rule 0", "Remove")
    write(cluster, "100", "[OPTIONS]\nenable: 1\n[RULES]\nOUT DROP\nIN SSH(ACCEPT)\n")
    press(root, "Remove")
    says(dialog, "Somebody else has changed this list")
    press(root, "Cancel")
    choose(root, "rule 1", "Remove")
    finish(root, "Remove")
    says(deciding, "Drop incomingdecideseverything else")
    assert lines(cluster, "100")[3:] == ["OUT DROP"]


def test_groups_aliases_and_sets_are_added_renamed_and_removed(root: Page, cluster: ServedCluster) -> None:
    go_to(root, "#/datacenter/firewall")
    add(root, "Aliases", name="office", cidr="192.0.2.0/24")
    add(root, "IP sets", name="admins")
    for member in ("office", "2001:db8::/48"):
        add(root, "Addresses of admins", cidr=member)
    add(root, "Security groups", group="remote", comment="<b>SSH</b>")
    add(root, "Rules of remote", macro="SSH", source="+admins")
    add(root, "Rules for all nodes", type="group")
    says(root.get_by_role("region", name="Security groups"), "<b>SSH</b>")
    choose(root, "admins", "Edit")
    fill(root, name="staff")
    finish(root, "Save")
    says(root.get_by_role("region", name="Rules of remote"), "+staff")
    choose(root, "2001:db8::/48", "Remove")
    finish(root, "Remove")
    choose(root, "staff", "Remove")
    press(root, "Remove")
    says(root.get_by_role("dialog"), "staff is used in firewall/cluster.fw")
    assert sorted(lines(cluster, "cluster")) == [
        "GROUP remote", "IN SSH(ACCEPT) -source +staff", "[ALIASES]", "[IPSET staff]", "[RULES]",
        "[group remote] # <b>SSH</b>", "office", "office 192.0.2.0/24",
    ]  # fmt: skip


def test_a_blocklist_is_shown_in_portions_and_can_be_searched(root: Page, cluster: ServedCluster) -> None:
    members = "".join(f"10.{n >> 15}.{n >> 7 & 255}.{n % 128 * 2}\n" for n in range(70_000))
    write(cluster, "cluster", f"[IPSET bad]\n{members}")
    go_to(root, "#/datacenter/firewall")
    root.get_by_role("button", name="bad", exact=True).click()
    says(panel := root.get_by_role("region", name="Addresses of bad"), "10.0.0.198")
    assert panel.locator("tbody tr").count() == 100
    panel.get_by_role("searchbox").fill("10.2.30.254")
    says(panel.locator("tbody"), "10.2.30.254")


def test_a_change_that_locks_out_is_only_made_on_trial(root: Page, cluster: ServedCluster) -> None:
    before = ["[OPTIONS]", "enable: 1", "[RULES]", f"IN ACCEPT -source {served_cluster.CLIENT}"]
    write(cluster, "cluster", "\n".join([*before, ""]))
    go_to(root, "#/datacenter/firewall")
    main, dialog = root.get_by_role("main"), root.get_by_role("dialog")
    says(main, "The rules are not loaded on n1, n2, n3")
    warning = f"your address {served_cluster.CLIENT} could no longer reach port 8006"
    root.get_by_label("Enable rule 0").click()
    says(dialog, warning)
    finish(root, "Cancel")
    choose(root, "rule 0", "Edit")
    fill(root, source="192.0.2.99")
    press(root, "Save")
    says(dialog, warning)
    assert lines(cluster, "cluster") == before

    finish(root, "Try for a minute")
    says(main.get_by_role("timer"), "The change is undone in 5")
    assert lines(cluster, "cluster")[-1] == "IN ACCEPT -source 192.0.2.99"
    main.get_by_role("button", name="Undo now").click()
    says(main, "The change was undone.")
    assert lines(cluster, "cluster") == before


class Gate:
    """Relays TCP connections. Like a firewall, it can refuse new ones while the open ones go on."""

    def __init__(self, port: int) -> None:
        self.is_open = True
        self.refused = 0
        self._port = port

    async def relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if not self.is_open:
            self.refused += 1
            writer.close()
            return
        back, onward = await asyncio.open_connection("127.0.0.1", self._port)
        await asyncio.gather(_copy(reader, onward), _copy(back, writer))


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while data := await reader.read(1 << 16):
            writer.write(data)


def test_only_a_new_connection_keeps_a_change(browser: Browser, cluster: ServedCluster) -> None:
    with contextlib.ExitStack() as stack:
        node = stack.enter_context(
            served_node.running(Path(stack.enter_context(tempfile.TemporaryDirectory())))
        )
        gate, login = Gate(int(node.host.partition(":")[2])), node.login()
        server = cluster.run(asyncio.start_server(gate.relay, "127.0.0.1", 0))
        stack.callback(cluster.loop.call_soon_threadsafe, server.close)
        page = stack.enter_context(browser.new_page(locale="en-US", ignore_https_errors=True))
        page.set_default_timeout(LONG_MS)
        page.goto(f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}/#/datacenter/firewall")
        page.locator("#password").fill(node.password)
        page.keyboard.press("Enter")
        main, keep = page.get_by_role("main"), page.get_by_role("button", name="Keep the change")
        says(main, "There is no rule yet.")

        def api(verb: str, path: str, **form: str) -> Any:
            return node.call(verb, f"/api2/json{path}", headers=login, data=form)["data"]

        gate.is_open = False
        api("PUT", f"{CLUSTER}/options", **{"enable": "1", "kvorum-guard": "undo"})
        keep.click()
        says(main.locator(".kv-failure"), "does not answer")
        assert gate.refused and api("GET", TRIAL)["user"] == "root@pam"

        gate.is_open = True
        keep.click()
        says(main, "A new connection has confirmed the change.")
        assert (api("GET", TRIAL), api("GET", f"{CLUSTER}/options")["enable"]) == (None, 1)
