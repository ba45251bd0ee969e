"""Compares what each creating dialog sends with the shortest API call, on real daemons.

The browser's request is caught before it arrives. If it is the shortest call, the result is the same.
"""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit

import pytest
import served_cluster
from creating_dialogs import (
    BACKUP,
    DIALOGS,
    IMAGE,
    INTERFACES,
    ISO,
    OVA,
    RESOURCES,
    STATUS,
    TEMPLATE,
    VMX,
    Dialog,
)
from page_steps import go_to, press
from plain_containers import image
from playwright.sync_api import Browser, Page, Request, Route, expect
from sample_appliance import write_ova
from sample_vmware import write_vm
from skips import require_qemu
from three_nodes import DEADLINE_S, ThreeNodes

pytestmark = pytest.mark.timeout(400)
CAUGHT: list[Request] = []
ANSWERS: dict[str, object] = {}
_CHECKS = (
    "kvorum-must-fit",
    "digest",
    "kvorum-guard",
    "kvorum-revert-failed",
    "check-connection",
    "serial",
    "serials",
)
"""These parameters can refuse a request, but don't change what it creates."""
_DEVICE = re.compile(r"[a-z]+\d+")
_ONLY_ASKS = re.compile("/access/ticket$|/ha/preview-")
_KEPT = {STATUS, RESOURCES, INTERFACES}
"""The page keeps these answers between dialogs, so it is loaded anew when the test changes them."""


async def furnish(nodes: ThreeNodes) -> None:
    await nodes.call("PUT", "/storage/local", {"content": "images,rootdir,backup,iso,vztmpl,import"})
    for volume, folder in ((ISO, "template/iso"), (TEMPLATE, "template/cache"), (BACKUP, "dump")):
        file = nodes["n1"].paths.state / "vz" / folder / volume.rpartition("/")[2]
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(bytes(1 << 16))
    Path(image(nodes, 1)).rename(nodes["n1"].paths.state / "vz/template/cache" / IMAGE.rpartition("/")[2])
    await nodes.create(100, scsi0="local:0.001,format=qcow2")
    (ova := nodes["n1"].paths.state / "vz/import" / OVA.rpartition("/")[2]).parent.mkdir(exist_ok=True)
    write_ova(ova)
    write_vm(ova.parent / VMX.partition("/")[2])
    await nodes.call("POST", "/cluster/mapping/dir", {"id": "films", "map": f"node=n1,path={ova.parent}"})
    await nodes.call("POST", "/kvorum/cluster/networks", {"name": "inner"})
    await nodes.create(101, scsi0="local:0.001", net0="virtio,bridge=inner", machine="q35")
    await nodes.replicate(101, "n2")
    await nodes.store.write("nodes/n1/lxc/200.conf", "rootfs: local:200/vm-200-disk-0.raw,size=1G\n")
    await nodes.call("POST", "/cluster/ha/resources", {"sid": "vm:101", "state": "stopped"})
    await nodes.call("POST", "/cluster/backup", {"vmid": 101, "schedule": "2099-1-1"})
    await nodes.store.write(
        "domains.cfg", "ldap: office\n\tserver1 ldap.invalid\n\tbase_dn dc=a\n\tuser_attr uid\n"
    )


def path_of(request: Request) -> str:
    return unquote(urlsplit(request.url).path).removeprefix("/api2/json")


def catch(route: Route) -> None:
    if (path := path_of(route.request)) in ANSWERS:
        route.fulfill(json={"data": ANSWERS[path]})
    elif route.request.method == "GET" or _ONLY_ASKS.search(route.request.url):
        route.fallback()
    else:
        CAUGHT.append(route.request)
        route.fulfill(status=500, json={"data": None, "message": "caught by the test"})


@pytest.fixture(scope="module")
def window(browser: Browser) -> Iterator[Page]:
    require_qemu()
    with tempfile.TemporaryDirectory() as folder, served_cluster.running(Path(folder)) as served:
        served.run(furnish(served.nodes))
        page = browser.new_page(locale="en-US", reduced_motion="reduce")
        page.set_default_timeout(DEADLINE_S * 1000)
        page.context.add_cookies(
            [{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": served.url}]
        )
        page.route("**/api2/json/**", catch)
        page.goto(served.url)
        yield page
        page.close()


def request_of(page: Page, dialog: Dialog) -> tuple[str, dict[str, str]]:
    """Opens, fills and submits a dialog. Returns the path and the parameters of its request."""
    is_outdated = _KEPT & {*ANSWERS, *dialog.answers}
    CAUGHT.clear()
    ANSWERS.clear()
    ANSWERS.update(dialog.answers)
    if is_outdated or page.get_by_role("dialog").count():  # a test that failed leaves its dialog
        page.reload()
    go_to(page, f"#/{dialog.view}")
    for region, _, name in (click.rpartition(" > ") for click in dialog.clicks):
        scope = page.get_by_role("region", name=region, exact=True) if region else page
        wanted = re.compile(name[1:] if name.startswith("/") else f"^{re.escape(name)}$")
        found = scope.get_by_role("button", name=wanted).or_(page.get_by_role("menuitem", name=wanted))
        found.or_(page.get_by_role("dialog").get_by_role("tab", name=wanted)).first.click()
    form = page.get_by_role("dialog")
    for id, value in dialog.typed.items():
        if id.startswith("Button "):
            press(page, id.removeprefix("Button "))
            continue
        is_label = id.startswith("Label ")
        field = (
            form.get_by_label(re.compile(f"^{id[6:]}")).first if is_label else form.locator(f'[id="{id}"]')
        )
        if isinstance(value, bool):
            field.set_checked(value)
        elif field.evaluate("field => field.tagName") == "SELECT":
            field.select_option(value)
        else:
            field.fill(value)
    submit = (
        form.get_by_role("button", name=dialog.submit)
        if dialog.submit
        else form.locator("button[type=submit]")
    )
    while form.locator(".kv-steps").count() and submit.inner_text() == "Next":
        submit.click()
    expect(submit).not_to_have_text("Next", timeout=DEADLINE_S * 1000)  # an image is read first
    submit.click()
    expect(form).to_contain_text("caught by the test", ignore_case=True, timeout=DEADLINE_S * 1000)
    form.get_by_role("button", name=re.compile("^(Cancel|Close)$")).first.click()
    (request,) = CAUGHT
    sent = {key: value for key, value in parse_qsl(request.post_data or "") if key not in _CHECKS}
    return path_of(request), sent


@pytest.mark.parametrize("name", DIALOGS)
def test_a_dialog_sends_only_what_the_user_has_chosen(window: Page, name: str) -> None:
    dialog = DIALOGS[name]
    path, *words = dialog.call.split()
    shortest = dict(word.split("=", 1) for word in words)
    sent_to, sent = request_of(window, dialog)
    assert sent_to == path
    for key in filter(_DEVICE.fullmatch, sent.keys() & shortest.keys()):
        for side in (sent, shortest):
            side |= {f"{key}.{part.partition('=')[0]}": part for part in side.pop(key).split(",")}
    others = {key: sent.get(key) for key in {*sent, *shortest} if sent.get(key) != shortest.get(key)}
    assert others.keys() <= dialog.differs.keys(), str(others)


@pytest.mark.parametrize("name", ["backup", "backup job"])
def test_a_chosen_mode_outranks_the_nodes_default(window: Page, name: str) -> None:
    """Otherwise a guest would be shut down for a backup that the dialog has called a snapshot."""
    dialog = replace(DIALOGS[name], typed={"mode": "snapshot"})
    window.reload()
    answers = {"/nodes/n1/vzdump/defaults": {"mode": "stop"}}
    assert request_of(window, replace(dialog, answers=answers))[1]["mode"] == "snapshot"
