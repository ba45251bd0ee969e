"""Adds, changes and removes the cluster's settings by clicks, against real daemons that all tests share."""

from __future__ import annotations

import contextlib
import re
import socket
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import served_cluster
from aiohttp import web
from fake_hardware import Hardware
from guest_steps import choose, visit, wait_until
from metrics_world import http_server
from page_steps import go_to, open_section, press
from playwright.sync_api import Browser, Page, expect
from served_cluster import ServedCluster
from skips import require_qemu
from three_nodes import DEADLINE_S

from kvorum.monitoring.metrics.exporter import Exporter

pytestmark = pytest.mark.timeout(400)
Api = Callable[..., Any]
GUESTS = {100: ("n1", "web"), 101: ("n2", "database"), 102: ("n3", "mail")}
NOTIFICATIONS = "/cluster/notifications"


@pytest.fixture(scope="module")
def cluster() -> Iterator[ServedCluster]:
    """Three nodes with one stopped VM each. HA manages the VMs 100 and 101."""
    require_qemu()
    with tempfile.TemporaryDirectory() as folder, served_cluster.running(Path(folder)) as served:
        for vmid, (node, name) in GUESTS.items():
            served.run(served.nodes.create(vmid, node, name=name, scsi0="shared:0.01"))
        for sid in ("vm:100", "vm:101"):
            served.run(served.nodes.call("POST", "/cluster/ha/resources", {"sid": sid, "state": "stopped"}))
        yield served


@pytest.fixture(scope="module")
def api(cluster: ServedCluster) -> Api:
    return lambda verb, path, /, **form: cluster.run(cluster.nodes.call(verb, path, form))


@pytest.fixture(scope="module")
def window(browser: Browser, cluster: ServedCluster) -> Iterator[Page]:
    page = browser.new_page(locale="en-US", reduced_motion="reduce")
    page.set_default_timeout(DEADLINE_S * 1000)
    page.context.add_cookies([{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}])
    page.goto(cluster.url)
    yield page
    page.close()


@pytest.fixture
def root(window: Page, browser_errors: Any) -> Iterator[Page]:
    """The page of root@pam."""
    if window.get_by_role("dialog").count():  # left by a test that failed
        window.reload()
    browser_errors.listen(window)
    yield window
    browser_errors.stop_listening(window)
    assert browser_errors.page_errors == []


def finish(page: Page, button: str) -> None:
    press(page, button)
    expect(page.get_by_role("dialog")).to_have_count(0)


def test_a_guest_is_added_to_ha_changed_and_removed(root: Page, api: Api) -> None:
    open_section(root, "Protection", "HA")
    managed, dialog = root.get_by_role("region", name="VMs under HA"), root.get_by_role("dialog")
    managed.get_by_role("button", name="Add").click()
    dialog.get_by_label("VM", exact=True).select_option("102 mail")
    finish(root, "Add")
    assert api("GET", "/cluster/ha/resources/vm:102")["state"] == "started"
    row = managed.get_by_role("row", name="102 mail")
    row.get_by_role("button", name="Edit HA of 102 mail").click()
    dialog.get_by_label("State that HA keeps").select_option("stopped")
    dialog.get_by_label("Comment").fill("until spring")
    with root.expect_request(lambda request: request.method == "PUT") as sent:
        finish(root, "Save")
    assert sent.value.post_data_json.keys() - {"digest"} == {"state", "comment"}
    expect(row).to_contain_text("until spring")
    assert api("GET", "/cluster/ha/resources/vm:102")["state"] == "stopped"
    row.get_by_role("button", name="Remove 102 mail from HA").click()
    finish(root, "Remove from HA")
    assert [resource["sid"] for resource in api("GET", "/cluster/ha/resources")] == ["vm:100", "vm:101"]
    expect(row).to_have_count(0, timeout=DEADLINE_S * 1000)


def test_a_rule_is_added_changed_and_removed(root: Page, api: Api) -> None:
    open_section(root, "Protection", "HA")
    rules, dialog = root.get_by_role("region", name="Rules"), root.get_by_role("dialog")
    rules.get_by_role("button", name="Add a rule").click()
    dialog.get_by_label("Name").fill("fast")
    dialog.get_by_label("100 web").check()
    expect(dialog.get_by_role("button", name="Add", exact=True)).to_be_disabled()
    dialog.get_by_label("n1", exact=True).check()
    dialog.get_by_label("n2", exact=True).check()
    dialog.get_by_label("Priority of n1", exact=True).fill("2")
    finish(root, "Add")
    row = rules.get_by_role("row", name="fast")
    expect(row).to_contain_text("100 web: preferably on n1, else n2")
    row.get_by_role("button", name="Edit rule fast").click()
    dialog.get_by_label("Rule", exact=True).select_option("VMs run only on certain nodes")
    dialog.get_by_label("n2", exact=True).uncheck()
    finish(root, "Save")
    expect(row).to_contain_text("100 web: only on n1")
    stored = api("GET", "/cluster/ha/rules/fast")
    assert (stored["resources"], stored["nodes"], stored["strict"]) == ("vm:100", "n1:2", 1)
    row.get_by_role("button", name="Remove rule fast").click()
    finish(root, "Remove")
    expect(row).to_have_count(0)


def test_a_pool_is_added_filled_emptied_and_removed(root: Page, api: Api) -> None:
    pools = root.get_by_role("region", name="Pools")
    open_section(root, "Users and rights", "Pools")
    pools.get_by_role("button", name="Add").click()
    root.locator("#poolid").fill("sales")
    finish(root, "Add")
    for pool, members in (("sales", "100 web"), ("", "none")):
        visit(root, "100")
        root.get_by_role("button", name="Choose a pool").click()
        root.locator("#pool").select_option(pool)
        finish(root, "Save")
        go_to(root, "#/datacenter/pools")
        expect(pools.get_by_role("row", name="sales")).to_contain_text(members)
        expect(pools.get_by_role("button", name="Remove sales")).to_be_enabled(enabled=not pool)
    pools.get_by_role("button", name="Remove sales").click()
    finish(root, "Remove")
    expect(pools.get_by_role("rowheader")).to_have_count(0)
    assert api("GET", "/pools") == []


def test_a_backup_job_is_added_changed_switched_off_and_removed(root: Page, api: Api) -> None:
    open_section(root, "Protection", "Backup")
    dialog = root.get_by_role("dialog")
    expect(root.get_by_text("3 VMs are in no backup job")).to_be_visible()
    root.get_by_role("button", name="Add", exact=True).click()
    dialog.get_by_label("VMs to back up").select_option("All but some")
    dialog.get_by_label("102 mail").check()
    expect(dialog.get_by_label("Backups to keep")).to_have_value("rules")
    dialog.get_by_label("Daily").fill("5")
    dialog.get_by_label("Test one backup after each run").check()
    dialog.locator("#storage").select_option("shared")
    dialog.get_by_label("Node").select_option("n3")
    finish(root, "Add")
    row = root.get_by_role("row", name="all VMs but 102 mail on n3")
    expect(row).to_contain_text("every night at 02:00")
    (job,) = api("GET", "/cluster/backup")
    assert (job["restore-test"], job["storage"], job["node"]) == (1, "shared", "n3")
    assert job["prune-backups"] == {"keep-daily": 5, "keep-weekly": 4}

    row.get_by_role("button", name="Edit").click()
    dialog.get_by_label("Schedule").select_option("other times")
    dialog.get_by_label("Times").fill("whenever")
    press(root, "Save")
    expect(dialog.get_by_text("This schedule is not valid")).to_be_visible()
    dialog.get_by_label("Times").fill("sat 04:00")
    dialog.get_by_label("VMs to back up").select_option("Some")
    with root.expect_request(lambda request: request.method == "PUT") as sent:
        finish(root, "Save")
    assert sent.value.post_data_json.keys() - {"digest"} == {"vmid", "schedule"}
    row = root.get_by_role("row", name="VM 102 mail on n3")
    expect(row).to_contain_text("sat 04:00")
    expect(root.get_by_text("2 VMs are in no backup job")).to_be_visible()

    row.get_by_role("button", name="Disable").click()
    expect(row).to_contain_text("disabled")
    row.get_by_role("button", name="Remove").click()
    finish(root, "Remove")
    expect(row).to_have_count(0)


@pytest.fixture
def closed_port() -> Iterator[int]:
    """A port that no other program can use, and that takes no connection."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


def test_a_target_and_a_matcher_are_added_changed_and_removed(root: Page, api: Api, closed_port: int) -> None:
    open_section(root, "Settings", "Notifications")
    dialog = root.get_by_role("dialog")
    root.get_by_role("button", name="Add target").click()
    dialog.get_by_label("Type").select_option("smtp")
    dialog.get_by_label("Name", exact=True).fill("relay")
    dialog.get_by_label("Server").fill("127.0.0.1")
    dialog.get_by_label("Port").fill(str(closed_port))
    dialog.get_by_label("From", exact=True).fill("pve@example.com")
    dialog.get_by_label("To", exact=True).fill("max@example.com, eva@example.com")
    finish(root, "Add")
    row = root.get_by_role("region", name="Targets").get_by_role("row", name="relay")
    expect(row).to_contain_text("Mail server (SMTP)")
    assert api("GET", f"{NOTIFICATIONS}/endpoints/smtp/relay")["mailto"] == [
        "max@example.com",
        "eva@example.com",
    ]
    assert api("GET", f"{NOTIFICATIONS}/matchers/problems-to-relay")["target"] == ["relay"]
    row.get_by_role("button", name="Edit relay").click()
    expect(dialog.get_by_label("Server")).to_have_value("127.0.0.1")
    dialog.get_by_label("Comment").fill("for the night")
    finish(root, "Save")
    expect(row).to_contain_text("for the night")
    row.get_by_role("button", name="Disable relay").click()
    expect(row).to_contain_text("off")
    row.get_by_role("button", name="Remove relay").click()
    finish(root, "Remove")
    expect(row).to_have_count(0)

    root.get_by_role("button", name="Add rule").click()
    dialog.get_by_label("Name", exact=True).fill("errors")
    dialog.get_by_label("mail-to-root").check()
    dialog.get_by_label("Error", exact=True).check()
    dialog.get_by_label("Fields").fill("exact:type=vzdump,fencing regex:hostname=^n[12]$")
    dialog.get_by_label("Times").fill("mon-fri 9-17")
    finish(root, "Add")
    row = root.get_by_role("row", name="errors")
    expect(row).to_contain_text(
        "error and exact:type=vzdump,fencing and regex:hostname=^n[12]$ and mon-fri 9-17"
    )
    assert api("GET", f"{NOTIFICATIONS}/matchers/errors")["target"] == ["mail-to-root"]
    row.get_by_role("button", name="Remove errors").click()
    finish(root, "Remove")
    expect(row).to_have_count(0)


@pytest.mark.parametrize(
    ("tab", "button", "path"),
    [
        ("notifications", "Edit mail-to-root", f"{NOTIFICATIONS}/endpoints/sendmail/mail-to-root"),
        ("notifications", "Edit default-matcher", f"{NOTIFICATIONS}/matchers/default-matcher"),
        ("ha", "Edit HA of 100 web", "/cluster/ha/resources/vm:100"),
        ("ha", "Edit rule home", "/cluster/ha/rules/home"),
    ],
)
def test_another_administrators_change_is_replaced_only_by_a_second_save(
    root: Page, api: Api, tab: str, button: str, path: str
) -> None:
    of_rule = {"type": "node-affinity"} if "/rules/" in path else {}
    if of_rule:
        api("POST", "/cluster/ha/rules", rule="home", resources="vm:101", nodes="n2", **of_rule)
    go_to(root, f"#/datacenter/{tab}")
    with root.expect_response(re.compile("/(rules|resources|endpoints|matchers)/.")):
        root.get_by_role("button", name=button).click()
    dialog = root.get_by_role("dialog")
    dialog.get_by_label("Comment").fill("mine")
    api("PUT", path, comment="theirs", **of_rule)
    press(root, "Save")
    expect(dialog).to_contain_text("nothing was saved")
    assert api("GET", path)["comment"] == "theirs"
    finish(root, "Save")
    assert api("GET", path)["comment"] == "mine"


@pytest.fixture(scope="module")
def spare(cluster: ServedCluster) -> None:
    """Creates VM 103. After the test of HA, VM 102 may be busy with a shutdown that it ignores."""
    cluster.run(cluster.nodes.create(103, "n3", name="mail", scsi0="shared:0.01"))


def test_mappings_are_added_given_to_a_guest_and_removed(
    root: Page, api: Api, cluster: ServedCluster, spare: None
) -> None:
    hardware, dialog = Hardware(cluster.nodes["n3"].root / "host"), root.get_by_role("dialog")
    hardware.add("0000:01:00.0", 1)
    hardware.add("0000:01:00.1", 1, "10de:22bc", "snd_hda_intel")
    hardware.add("0000:02:00.0", 2, "8086:1533", "igb")
    hardware.add_card("0000:02:00.0", "eno7")
    go_to(root, "#/node/n3/devices")
    expect(root.get_by_role("row", name="0000:02:00.0")).to_contain_text("the node's only network card")
    open_section(root, "Settings", "Mappings")
    root.get_by_role("button", name="Add a PCI mapping").click()
    dialog.get_by_label("Name").fill("gpu")
    dialog.get_by_label("Device on n3").select_option(label="0000:01:00 10de:2786 (all functions)")
    finish(root, "Add")
    entry = "node=n3,path=0000:01:00,id=10de:2786,subsystem-id=1043:8863"
    assert api("GET", "/cluster/mapping/pci/gpu")["map"] == [entry]
    root.get_by_role("button", name="Add a directory mapping").click()
    dialog.get_by_label("Name").fill("media")
    dialog.get_by_label("Directory on n3").fill("/etc")
    dialog.get_by_role("button", name="Add", exact=True).click()
    expect(dialog).to_contain_text("would give the guest /etc/pve")
    dialog.get_by_label("Directory on n3").fill("/nowhere")
    finish(root, "Add")
    expect(root.get_by_role("row", name="media")).to_contain_text("it does not exist")
    api("POST", "/cluster/mapping/usb", id="key", map=["node=n3,id=1050:0407"])

    visit(root, "103/hardware")
    for item, option, key in (
        ("PCI device", "Mapping gpu", "hostpci0"),
        ("Shared directory", "media", "virtiofs0"),
        ("USB device", "Mapping key", "usb0"),
    ):
        root.get_by_role("button", name="Add", exact=True).click()
        root.get_by_role("menuitem", name=item).click()
        dialog.get_by_role("combobox").first.select_option(label=option)
        finish(root, "Add")
        expect(root.get_by_role("row", name=key)).to_be_visible()  # the next change needs the new digest
    root.get_by_role("button", name="Edit: PCI device hostpci0").click()
    dialog.get_by_label("Show the device's ROM").uncheck()
    finish(root, "Save")
    settings, keys = api("GET", "/nodes/n3/qemu/103/config"), ("hostpci0", "virtiofs0", "usb0")
    assert [settings[key] for key in keys] == ["mapping=gpu,rombar=0", "media", "mapping=key"]
    api("PUT", "/nodes/n3/qemu/103/config", delete=",".join(keys))

    open_section(root, "Settings", "Mappings")
    for name in ("gpu", "key", "media"):
        root.get_by_role("button", name=f"Remove {name}").click()
        finish(root, "Remove")
    assert api("GET", "/cluster/mapping/pci") == []


def test_a_save_succeeds_after_two_changes_that_overlapped_the_page_s_requests(
    root: Page, api: Api, spare: None
) -> None:
    path, held = "/nodes/n3/qemu/103/config", []
    visit(root, "103/options")
    expect(root.get_by_role("button", name="Edit: Notes")).to_be_visible()
    root.route(f"**{path}", lambda route: held.append((route, route.fetch())), times=1)
    api("PUT", path, description="first")
    wait_until(root, lambda: bool(held))
    api("PUT", path, description="second", name="post")
    expect(root.get_by_role("heading", level=1)).to_contain_text("post")
    late, answer = held[0]
    finished = []
    root.on("requestfinished", lambda request: finished.append(request.url))
    late.fulfill(response=answer)
    wait_until(root, lambda: sum("/103/pending" in url for url in finished) >= 2)  # the page reads again
    expect(root.get_by_role("row", name="Notes")).to_contain_text("second")

    root.get_by_role("button", name="Edit: Name").click()
    root.locator("#name").fill("mail")
    finish(root, "OK")
    assert api("GET", path)["name"] == "mail"


def test_a_metric_server_is_tested_added_changed_and_removed(
    root: Page, api: Api, cluster: ServedCluster
) -> None:
    tokens, receiver = [], contextlib.AsyncExitStack()

    async def receive(request: web.BaseRequest) -> web.Response:
        await request.read()
        tokens.append(request.headers.get("Authorization"))
        return web.Response(status=204 if tokens[-1] == "Token right" else 401)

    port = cluster.run(receiver.enter_async_context(http_server(receive)))
    open_section(root, "Settings", "Metric servers")
    servers, dialog = root.get_by_role("region", name="Metric servers"), root.get_by_role("dialog")
    servers.get_by_role("button", name="Add").click()
    for label, value in {"Name": "home", "Server": "127.0.0.1", "Port": str(port), "Token": "wrong"}.items():
        dialog.get_by_label(label, exact=True).fill(value)
    dialog.get_by_text("More settings").click()
    dialog.get_by_label("Timeout").fill("10")
    press(root, "Test and save")
    expect(dialog).to_contain_text("was not saved: the server answered 401")
    dialog.get_by_label("Token").fill("right")
    finish(root, "Test and save")
    row = servers.get_by_role("row", name="home")
    expect(row).to_contain_text("n1, n2, n3: arrives", timeout=DEADLINE_S * 1000)
    row.get_by_role("button", name="Edit: home").click()
    dialog.get_by_label("Bucket or database").fill("office")
    finish(root, "Test and save")
    assert api("GET", "/cluster/metrics/server/home")["bucket"] == "office" and tokens[-1] == "Token right"
    cluster.run(receiver.aclose())
    for node in cluster.nodes.nodes.values():
        cluster.run(node.service(Exporter).send())
    expect(row).to_contain_text("Connection refused", timeout=DEADLINE_S * 1000)
    row.get_by_role("button", name="Actions").click()
    root.get_by_role("menuitem", name="Remove").click()
    finish(root, "Remove")
    expect(servers).to_contain_text("No metric server is set up.")


def test_a_removal_first_shows_what_depends_on_its_object(root: Page, api: Api) -> None:
    api("POST", "/cluster/backup", id="nightly", vmid="102", storage="local", schedule="02:00")
    visit(root, "102")
    root.get_by_role("button", name="More").click()
    root.get_by_role("menuitem", name="Delete…").click()
    expect(root.get_by_role("dialog")).to_contain_text("have no other guest, and are removed: nightly.")
    finish(root, "Cancel")
    api("DELETE", "/cluster/backup/nightly")


def test_a_disk_keeps_its_options_when_it_is_attached_again_and_cannot_outgrow_its_storage(
    root: Page, api: Api, cluster: ServedCluster
) -> None:
    path, dialog = "/nodes/n3/qemu/102/config", root.get_by_role("dialog")
    api("PUT", path, scsi4="shared:0.01,backup=0,discard=on,ssd=1")
    before = cluster.nodes.config(102).disks["scsi4"]
    visit(root, "102/hardware")
    choose(root, "Disk scsi4", "Enlarge…")
    dialog.get_by_label("By how much").fill("1048576")
    expect(dialog).to_contain_text(re.compile(r"Size: 10\.?\d* MiB → 1\S* [TP]iB"))
    press(root, "Enlarge…")
    expect(dialog).to_contain_text("but the whole storage shared has only")
    finish(root, "Cancel")
    choose(root, "Disk scsi4", "Detach")
    finish(root, "Detach")
    choose(root, "Unused disk unused0", "Attach")
    expect(dialog.get_by_label("Exclude from backups")).to_be_checked()
    finish(root, "OK")
    after = cluster.nodes.config(102).disks["scsi4"]
    assert after.file == before.file and {**after.options, "size": ""} == {**before.options, "size": ""}


def test_a_move_does_not_offer_to_delete_a_volume_that_snapshots_need(
    root: Page, cluster: ServedCluster
) -> None:
    nodes, dialog = cluster.nodes, root.get_by_role("dialog")
    cluster.run(nodes.create(110, "n1", scsi0="local:0.01,format=qcow2"))
    cluster.run(nodes.run("POST", f"{nodes.vm(110)}/snapshot", {"snapname": "first"}))
    visit(root, "110/hardware")
    choose(root, "Disk scsi0", "Move to another storage")
    dialog.get_by_label("Delete the old volume").check()
    dialog.get_by_label("Storage").select_option("shared")
    expect(dialog).to_contain_text("The old volume is kept, because snapshots need it.")
    expect(dialog.get_by_label("Delete the old volume")).to_have_count(0)
    finish(root, "Move")
    expect(root.get_by_role("row", name="unused0")).to_contain_text("local:110/")
