"""Launches a VM by clicks, against real daemons and a local server with the publishers' layouts."""

from __future__ import annotations

import asyncio
import contextlib
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import publishers
import pytest
import served_cluster
from image_servers import new_signer
from page_steps import open_wizard, press
from playwright.sync_api import Browser, Page, expect
from publishers import DEBIAN, Publishers
from sample_iso import iso
from served_cluster import ServedCluster
from skips import require_qemu
from three_nodes import DEADLINE_S

pytestmark = pytest.mark.timeout(400)
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ0h6kQm1cY0xT0tP1c3v9o7xw8s5n1Lr4yqkz2b7D9e anna@laptop"
LONG = {"timeout": DEADLINE_S * 1000}


@pytest.fixture
def served(tmp_path: Path) -> Iterator[tuple[ServedCluster, Publishers]]:
    require_qemu()
    with (
        tempfile.TemporaryDirectory() as folder,
        new_signer(tmp_path / "key.asc") as signer,
        served_cluster.running(Path(folder)) as cluster,
    ):
        stack = contextlib.AsyncExitStack()
        server = cluster.run(stack.enter_async_context(publishers.serving(signer)))
        server.publish(publishers.qcow2_of(b"system", tmp_path))
        cluster.run(cluster.nodes.store.write("vm-images.cfg", server.catalogue))
        yield cluster, server
        cluster.run(stack.aclose())


@pytest.fixture
def root(browser: Browser, served: tuple[ServedCluster, Publishers], browser_errors: Any) -> Iterator[Page]:
    url = served[0].url
    page = browser.new_page(locale="en-US", reduced_motion="reduce")
    page.set_default_timeout(DEADLINE_S * 1000)
    page.context.add_cookies([{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": url}])
    browser_errors.listen(page)
    page.goto(url)
    yield page
    page.close()
    assert browser_errors.page_errors == []


def test_a_broken_download_is_explained_and_the_next_try_shows_the_address(
    served: tuple[ServedCluster, Publishers], root: Page
) -> None:
    cluster, server = served
    server.cut_at, server.release = len(server.files[DEBIAN]) // 2, asyncio.Event()
    root.get_by_role("button", name="Create VM").click()
    dialog = root.get_by_role("dialog")
    expect(dialog.get_by_label("Size")).to_have_value("small", **LONG)
    dialog.get_by_label("System").select_option(label="Home Assistant OS")
    expect(dialog.locator("#field-sshkeys")).to_have_count(0)
    dialog.get_by_label("System").select_option(label="Debian 13")
    expect(dialog.get_by_role("button", name="Create and start")).to_be_disabled()
    dialog.get_by_label("Name", exact=True).fill("web")
    dialog.locator("#field-sshkeys").fill("no key")
    press(root, "Create and start")
    expect(dialog.locator("#field-sshkeys-help")).to_contain_text("This is not a public SSH key.", **LONG)
    expect(dialog.locator("#field-sshkeys")).to_have_attribute("aria-invalid", "true")
    dialog.locator("#field-sshkeys").fill(KEY)
    dialog.get_by_text("More settings", exact=True).click()
    dialog.get_by_label("Fixed IPv4 address").fill("192.0.2.7/24")
    press(root, "Create and start")
    expect(dialog.get_by_role("status")).to_have_text("Downloading the image…", **LONG)
    cluster.loop.call_soon_threadsafe(server.release.set)
    expect(dialog.get_by_role("alert")).to_contain_text("could not download the image debian", **LONG)

    press(root, "Back to the settings")
    expect(dialog.locator("#field-sshkeys")).to_have_value(KEY)
    press(root, "Create and start")
    expect(dialog.get_by_role("status")).to_contain_text("Its address is 192.0.2.7.", **LONG)
    expect(dialog.get_by_label("How to reach the VM")).to_have_value("ssh debian@192.0.2.7")
    press(root, "Open the VM")
    expect(root.locator("#main h1")).to_contain_text("web")
    config = cluster.run(cluster.nodes.call("GET", "/nodes/n1/qemu/100/config"))
    assert config["scsi0"].endswith("vm-100-disk-0.qcow2,discard=on,iothread=1,size=16G")
    assert config["onboot"] == 1
    assert config["sshkeys"].endswith("anna%40laptop")


def test_a_windows_iso_gets_its_hardware_and_drivers_in_both_dialogs(
    served: tuple[ServedCluster, Publishers], root: Page
) -> None:
    cluster, dialog = served[0], root.get_by_role("dialog")
    (folder := cluster.nodes.root / "shared/template/iso").mkdir(parents=True, exist_ok=True)
    for name, label in (("a", "CCCOMA_X64FRE_EN-US_DV9"), ("b", "virtio-win-0.1.271"), ("c", "<b>Debian")):
        (folder / f"{name}.iso").write_bytes(iso(label))
    open_wizard(root)
    expect(root.locator("#vmid")).to_have_value("100", **LONG)
    press(root, "Next")
    root.locator("#image").select_option("shared:iso/a.iso")
    expect(root.locator("#ostype")).to_have_value("win11", **LONG)
    expect(root.locator("#drivers-image")).to_have_value("shared:iso/b.iso")
    press(root, "Cancel")

    root.get_by_role("button", name="Create VM").click()
    root.locator("#field-image").select_option("shared:iso/c.iso")
    expect(dialog).to_contain_text("Recognized as <b>Debian.")
    root.locator("#field-ostype").select_option("other")
    root.locator("#field-image").select_option("shared:iso/a.iso")
    expect(dialog.get_by_label("Storage")).to_be_visible()
    expect(dialog.get_by_label("Storage")).not_to_have_value("", **LONG)
    press(root, "Create and start")
    expect(root).to_have_url(re.compile("guest/100/console"), **LONG)
    config = cluster.run(cluster.nodes.call("GET", "/nodes/n1/qemu/100/config"))
    assert [config[key] for key in ("ostype", "bios", "cores")] == ["win11", "ovmf", 2]
    assert config["ide0"].startswith("shared:iso/b.iso") and config["ide2"].startswith("shared:iso/a.iso")
    assert "size=64G" in config["scsi0"] and "pre-enrolled-keys=1" in config["efidisk0"]
    assert "v2.0" in config["tpmstate0"] and config["net0"].startswith("virtio")


def test_an_iso_proposes_its_processor_and_warns_of_another_architecture(
    served: tuple[ServedCluster, Publishers], root: Page
) -> None:
    cluster, dialog = served[0], root.get_by_role("dialog")
    (folder := cluster.nodes.root / "shared/template/iso").mkdir(parents=True, exist_ok=True)
    for name, label in (("arm", "Debian 13.1.0 arm64 n"), ("rocky", "Rocky-10-0-x86_64-dvd")):
        (folder / f"{name}.iso").write_bytes(iso(label))
    open_wizard(root)
    expect(root.locator("#vmid")).not_to_have_value("", **LONG)
    vmid = root.locator("#vmid").input_value()
    press(root, "Next")
    root.locator("#image").select_option("shared:iso/arm.iso")
    expect(dialog).to_contain_text("This image is for arm64 and will not boot.", **LONG)
    press(root, "Cancel")

    root.get_by_role("button", name="Create VM").click()
    root.locator("#field-image").select_option("shared:iso/arm.iso")
    expect(dialog).to_contain_text("This image is for arm64 and will not boot.")
    root.locator("#field-image").select_option("shared:iso/rocky.iso")
    expect(dialog.get_by_label("Storage")).not_to_have_value("", **LONG)
    with root.expect_request(lambda sent: sent.method == "POST" and sent.url.endswith("/qemu")) as creation:
        press(root, "Create and start")
    assert "x86-64-v3" in str(creation.value.post_data) and vmid in str(creation.value.post_data)
