"""Tests storages on the page: adding them, and uploading, downloading and deleting files."""

from __future__ import annotations

import re
import time
from typing import Any

import pytest
from fake_rights import AUDITOR
from page_steps import Interception, go_to, press
from playwright.sync_api import Page, Route, expect

from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.kinds.registry import KINDS
from kvorum.storage.model import Secret, Setting

pytestmark = pytest.mark.timeout(90)
SHA = "ab" * 32


@pytest.fixture
def content(page: Page, server: Any) -> Any:
    """The content of storage local on node pve."""
    server.world.storages = {"local": True}
    go_to(page, "#/storage/pve/local")
    panel = page.get_by_role("region", name="Content")
    expect(panel.get_by_role("row", name="debian-13.iso")).to_contain_text("ISO image")
    return panel


def test_a_dropped_disk_image_is_recognised_like_a_chosen_one(page: Page, content: Any) -> None:
    dropped = page.evaluate_handle(
        """() => {
            const transfer = new DataTransfer();
            transfer.items.add(new File(["QFI", new Uint8Array(1000)], "noble-cloudimg.img"));
            return transfer;
        }"""
    )
    content.dispatch_event("drop", {"dataTransfer": dropped})
    expect(page.locator("#type")).to_have_value("import")
    press(page, "Upload")
    expect(content.get_by_role("row", name="noble-cloudimg.qcow2")).to_contain_text("Disk image")


def test_a_file_is_uploaded_with_its_content_type(page: Page, server: Any, content: Any) -> None:
    content.get_by_role("button", name="Upload").click()
    file = {"name": "noble-cloudimg.img", "mimeType": "", "buffer": b"QFI\xfb" + bytes(1000)}
    page.locator("#file").set_input_files(files=[file])  # type: ignore[list-item]
    expect(page.locator("#type")).to_have_value("import")
    page.locator("#checksum").fill(f" {SHA}  noble-cloudimg.img ")
    press(page, "Upload")
    expect(content.get_by_role("row", name="noble-cloudimg.qcow2")).to_contain_text("Disk image")
    form = server.world.requests[-1][2]
    assert (form["checksum"], form["checksum-algorithm"]) == (SHA, "sha256")


def test_an_invalid_name_is_reported_before_the_file_is_sent(page: Page, content: Any) -> None:
    content.get_by_role("button", name="Upload").click()
    file = {"name": "haos.qcow2.xz", "mimeType": "", "buffer": bytes(9)}
    page.locator("#file").set_input_files(files=[file])  # type: ignore[list-item]
    expect(page.get_by_text("Unpack compressed files first.")).to_be_visible()
    send = page.get_by_role("dialog").get_by_role("button", name="Upload", exact=True)
    expect(send).to_be_disabled()
    page.locator("#filename").fill("my disk.iso")
    expect(page.get_by_text("It is stored as my_disk.iso.")).to_be_visible()
    expect(send).to_be_enabled()


def test_an_upload_asks_before_it_replaces_a_file(page: Page, content: Any) -> None:
    content.get_by_role("button", name="Upload").click()
    page.locator("#file").set_input_files(files=[{"name": "debian-13.iso", "mimeType": "", "buffer": b"new"}])
    expect(page.get_by_text("debian-13.iso is there already. Do you want to replace it?")).to_be_visible()
    with page.expect_response(re.compile("/upload$")) as answer:
        press(page, "Replace")
    assert answer.value.ok


def test_an_upload_is_seen_everywhere_and_stopped(page: Page, content: Any) -> None:
    held: list[Route] = []
    page.route(re.compile("/upload$"), lambda route: held.append(route))
    content.get_by_role("button", name="Upload").click()
    page.locator("#file").set_input_files(files=[{"name": "big.iso", "mimeType": "", "buffer": bytes(9)}])
    press(page, "Upload")
    expect(content.get_by_role("progressbar", name="Uploading big.iso")).to_be_visible()
    go_to(page, "#/node/pve")
    expect(page.locator("#main h1")).to_contain_text("pve")
    go_to(page, "#/storage/pve/local")
    content.get_by_role("button", name="Stop uploading big.iso").click()
    expect(content.get_by_text("big.iso")).to_have_count(0)


def test_a_refused_upload_shows_why_and_can_be_retried(page: Page, content: Any) -> None:
    body = {"data": None, "message": "storage 'local' is full"}
    refusal = Interception(page, re.compile("/upload$"), lambda route: route.fulfill(status=500, json=body))
    content.get_by_role("button", name="Upload").click()
    page.locator("#file").set_input_files(files=[{"name": "big.iso", "mimeType": "", "buffer": bytes(9)}])
    press(page, "Upload")
    alert = content.get_by_role("alert")
    expect(alert).to_contain_text("storage 'local' is full")
    refusal.end()
    alert.get_by_role("button", name="Upload again").click()
    expect(content.get_by_role("row", name="big.iso")).to_contain_text("ISO image")
    expect(alert).to_have_count(0)


@pytest.mark.parametrize(
    ("url", "name", "sent"),
    [
        (" cloud.example.org/a/noble.img ", "", "https://cloud.example.org/a/noble.img"),
        ("https://example.org/get?id=5", "told.iso", "https://example.org/get?id=5"),
    ],
)
def test_a_file_is_fetched_from_an_address(
    page: Page, server: Any, content: Any, url: str, name: str, sent: str
) -> None:
    content.get_by_role("button", name="Download from URL").click()
    page.locator("#url").fill(url)
    if not name:
        page.locator("#type").select_option("import")
    press(page, "Download")
    expect(content.get_by_role("row", name=name or "noble.qcow2")).to_be_visible()
    form = server.world.requests[-1][2]
    assert form["url"] == sent


def test_an_invalid_checksum_is_reported_at_once(page: Page, content: Any) -> None:
    content.get_by_role("button", name="Download from URL").click()
    page.locator("#url").fill("https://example.org/a.iso")
    page.locator("#checksum").fill("abc")
    expect(page.locator("#checksum-help")).to_contain_text("This is not a checksum")
    expect(page.get_by_role("dialog").get_by_role("button", name="Download")).to_be_disabled()


def test_a_file_is_deleted_but_no_disk_of_a_vm(page: Page, content: Any) -> None:
    disk = content.get_by_role("row", name="vm-100-disk-9")
    expect(disk).to_contain_text("VM 100")
    expect(disk.get_by_role("button")).to_have_count(0)
    content.get_by_role("button", name="Delete debian-13.iso").click()
    press(page, "Delete")
    expect(content.get_by_role("row", name="debian-13.iso")).to_have_count(0)


def test_a_backup_shows_its_notes_its_protection_and_its_last_test(
    page: Page, server: Any, content: Any
) -> None:
    name = "vzdump-qemu-100-2026_03_13-21_00_04.vma.zst"
    row = {"volid": f"local:backup/{name}", "content": "backup", "size": 1, "vmid": 100, "protected": 1}
    result = {
        "state": "failed",
        "time": int(time.time()) - 7200,
        "text": "it probably found no operating system",
    }
    server.world.volumes.append({**row, "notes": "before the upgrade", "verification": result})
    page.reload()
    backup = content.get_by_role("row", name=name)
    expect(backup).to_contain_text("before the upgrade · Pinned · Restore test: Failed 2")
    expect(backup.get_by_role("button")).to_have_text(["Restore", "Browse files"])


def test_a_read_only_user_is_offered_no_actions(open_page: Any, logged_in: Any, server: Any) -> None:
    server.world.granted = AUDITOR
    server.world.storages = {"local": True}
    page = logged_in(open_page())
    go_to(page, "#/storage/pve/local")
    panel = page.get_by_role("region", name="Content")
    expect(panel.get_by_role("row", name="debian-13.iso")).to_be_visible()
    for button in panel.locator("button:not(.kv-sort)").all():
        expect(button).to_be_disabled()


def test_an_export_that_the_server_offers_becomes_a_storage(page: Page, server: Any) -> None:
    go_to(page, "#/datacenter/storage")
    panel = page.get_by_role("region", name="Storage")
    expect(panel.get_by_role("row", name="local")).to_contain_text("/var/lib/vz")
    panel.get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name="NFS").click()
    page.locator("#storage").fill("nas")
    page.locator("#server").fill("192.0.2.10")
    press(page, "Ask the server")
    press(page, "/volume1/vms")
    expect(page.locator("#export")).to_have_value("/volume1/vms")
    press(page, "Add")
    expect(panel.get_by_role("row", name="nas")).to_contain_text("192.0.2.10:/volume1/vms")
    assert server.world.storage_entries[-1]["content"] == "images,rootdir,iso,backup"
    panel.get_by_role("button", name="Remove nas").click()
    press(page, "Remove")
    expect(panel.get_by_role("row", name="nas")).to_have_count(0)


@pytest.mark.parametrize(
    ("where", "sent"), [("pve2", {"nodes": "pve2"}), ("", {"shared": "1"})], ids=["one node", "all nodes"]
)
def test_a_directory_becomes_a_storage(page: Page, server: Any, where: str, sent: dict[str, str]) -> None:
    go_to(page, "#/datacenter/storage")
    page.get_by_role("region", name="Storage").get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name="Directory").click()
    page.locator("#storage").fill("usb")
    page.locator("#path").fill("/mnt/usb")
    if where:
        page.locator("#nodes-pve").uncheck()
        page.locator("#nodes-pve3").uncheck()
    else:
        page.locator("#shared").check()
    press(page, "Add")
    expect(page.get_by_role("row", name="usb")).to_contain_text("/mnt/usb")
    settings = {"type": "dir", "storage": "usb", "path": "/mnt/usb", "content": "images,rootdir,iso,backup"}
    assert server.world.storage_entries[-1] == settings | sent


def test_a_share_is_added_with_its_user(page: Page, server: Any) -> None:
    go_to(page, "#/datacenter/storage")
    page.get_by_role("region", name="Storage").get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name="SMB/CIFS").click()
    for key, value in {"storage": "win", "server": "nas", "username": "anna", "password": "cat"}.items():
        page.locator(f"#{key}").fill(value)
    press(page, "Ask the server")
    press(page, "Data")
    press(page, "Add")
    expect(page.get_by_role("row", name="win")).to_contain_text("//nas/Data")
    sent = server.world.storage_entries[-1]
    assert (sent["type"], sent["username"], sent["password"]) == ("cifs", "anna", "cat")


def test_a_backup_server_is_added_with_a_datastore_that_it_offers(page: Page, server: Any) -> None:
    go_to(page, "#/datacenter/storage")
    page.get_by_role("region", name="Storage").get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name="Proxmox Backup Server").click()
    given = {
        "storage": "far",
        "server": "pbs",
        "username": "a@pbs!b",
        "password": "cat",
        "fingerprint": "ab:cd",
    }
    for key, value in given.items():
        page.locator(f"#{key}").fill(value)
    press(page, "Ask the server")
    press(page, "store1")
    press(page, "Add")
    expect(page.get_by_role("row", name="far")).to_contain_text("pbs:store1")
    assert server.world.storage_entries[-1] == given | {
        "type": "pbs",
        "datastore": "store1",
        "content": "backup",
    }


def test_a_generated_key_is_offered_for_download_and_can_be_replaced(page: Page, server: Any) -> None:
    go_to(page, "#/datacenter/storage")
    page.get_by_role("region", name="Storage").get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name="Proxmox Backup Server").click()
    for key in ("storage", "server", "username", "password", "datastore"):
        page.locator(f"#{key}").fill("far")
    page.get_by_label("Encryption").select_option(label="Generate a new key")
    press(page, "Add")
    expect(page.get_by_role("dialog")).to_contain_text("Save the key outside the cluster")
    with page.expect_download() as download:
        press(page, "Download")
    assert (download.value.suggested_filename, download.value.path().read_text()) == ("far.enc", "{new}")
    server.world.storage_entries[-1]["encryption-key"] = "ab:cd"
    page.reload()
    page.get_by_role("button", name="Edit far").click()
    expect(page.get_by_label("Encryption")).to_have_value("ab:cd")
    page.get_by_label("Encryption").select_option(label="Use an existing key")
    page.get_by_label("Key file").fill("{mine}")
    press(page, "Save")
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert server.world.storage_entries[-1]["encryption-key"] == "{mine}"


def test_a_repository_is_added_with_a_repeated_password(page: Page, server: Any) -> None:
    go_to(page, "#/datacenter/storage")
    page.get_by_role("region", name="Storage").get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name="restic").click()
    given = {"storage": "vault", "repository": "s3:nas/a", "username": "key", "server-password": "secret"}
    for key, value in {**given, "password": "cat", "again": "cut"}.items():
        page.locator(f"#{key}").fill(value)
    expect(page.get_by_role("dialog")).to_contain_text("The two passwords are different.")
    expect(page.get_by_role("dialog").get_by_role("button", name="Add")).to_be_disabled()
    page.locator("#again").fill("cat")
    press(page, "Add")
    expect(page.get_by_role("row", name="vault")).to_contain_text("s3:nas/a")
    assert server.world.storage_entries[-1] == given | {
        "type": "restic",
        "password": "cat",
        "content": "backup",
    }
    page.get_by_role("button", name="Remove vault").click()
    expect(page.get_by_role("dialog")).to_contain_text("the cluster keeps their password")


def test_zfs_and_btrfs_become_storages_with_the_defaults(page: Page, server: Any) -> None:
    def open_dialog(kind: str) -> None:
        page.get_by_role("region", name="Storage").get_by_role("button", name="Add").click()
        page.get_by_role("menuitem", name=kind).click()

    go_to(page, "#/datacenter/storage")
    open_dialog("ZFS")
    expect(page.get_by_role("dialog")).to_contain_text("Found on: pve, pve2")
    press(page, "Add")
    expect(page.get_by_role("row", name="tank")).to_contain_text("zfspool")
    sent = server.world.storage_entries[-1]
    assert (sent["pool"], sent["nodes"], sent["content"]) == ("tank", "pve,pve2", "images,rootdir")
    open_dialog("btrfs")
    page.locator("#storage").fill("fast")
    page.locator("#path").fill("/mnt/fast")
    press(page, "Add")
    expect(page.get_by_role("row", name="/mnt/fast")).to_contain_text("btrfs")


def open_add_dialog(page: Page, kind: str) -> None:
    go_to(page, "#/datacenter/storage")
    page.get_by_role("region", name="Storage").get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name=kind, exact=True).click()


def test_a_thin_pool_is_added_on_the_nodes_that_have_it(page: Page, server: Any) -> None:
    open_add_dialog(page, "LVM-thin")
    page.locator("select#vgname").select_option("pve")
    expect(page.locator("#storage")).to_have_value("pve-data")
    page.locator("#vgname").select_option("big")
    expect(page.get_by_role("dialog")).to_contain_text("Found on: pve2")
    press(page, "Add")
    expect(page.get_by_role("row", name="big-fast")).to_contain_text("big/fast")
    place = {"storage": "big-fast", "vgname": "big", "thinpool": "fast", "nodes": "pve2"}
    assert server.world.storage_entries[-1] == {"type": "lvmthin", "content": "images,rootdir", **place}


def test_an_iscsi_target_must_pass_its_test_and_may_have_no_content(page: Page, server: Any) -> None:
    open_add_dialog(page, "iSCSI")
    page.locator("#storage").fill("san")
    page.locator("#portal").fill("192.0.2.1")
    press(page, "Ask the server")
    press(page, "iqn.2005-10.org.example:vms")
    page.get_by_text("More settings").click()
    page.get_by_label("VM disk").uncheck()
    server.world.refuse_scans = "the portal refused the login"
    press(page, "Add")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("refused the login")
    server.world.refuse_scans = ""
    press(page, "Add")
    expect(page.get_by_role("row", name="san")).to_contain_text("example:vms (192.0.2.1)")
    assert server.world.storage_entries[-1]["content"] == "none"


def test_a_ceph_pool_is_added_with_a_pasted_keyring(page: Page, server: Any) -> None:
    keyring = "[client.admin]\n\tkey = AQAAAAAAAAAAABAAAQIDBAUGBwgJCgsMDQ4PEA==\n"
    given = {"storage": "ceph", "monhost": "192.0.2.20 192.0.2.21"}
    open_add_dialog(page, "Ceph RBD")
    for key, value in given.items():
        page.locator(f"#{key}").fill(value)
    expect(page.locator("#username")).to_have_attribute("placeholder", "admin")
    page.locator("textarea#keyring").fill(keyring)
    press(page, "Add")
    expect(page.get_by_role("row", name="ceph").locator(".kv-mono")).to_have_text("rbd")  # the default pool
    assert server.world.storage_entries[-1] == {
        "type": "rbd",
        "content": "images,rootdir",
        "keyring": keyring,
        **given,
    }


def test_a_ceph_storage_shows_the_health_of_its_cluster(page: Page, server: Any) -> None:
    checks = {"OSD_DOWN": {"summary": {"message": "1 osds down"}}, "ACCEPTED": {"muted": 1}}
    answer = {"data": {"health": {"status": "HEALTH_WARN", "checks": checks}}}
    page.route(re.compile("/ceph/status"), lambda route: route.fulfill(json=answer))
    server.world.storages = {"cephfs": True}
    page.reload()
    go_to(page, "#/storage/pve/cephfs")
    panel = page.get_by_role("region", name="Ceph", exact=True)
    expect(panel).to_contain_text("Ceph has warnings.1 osds down (OSD_DOWN)")
    expect(panel).not_to_contain_text("ACCEPTED")


def test_a_new_kind_gets_its_dialogs_from_its_declaration(
    open_page: Any, logged_in: Any, server: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Cloud(DirectoryStorage):
        type, title = "cloud", "Cloud"
        settings = (
            Setting("pool", required=True, label="Bucket"),
            Setting("base", description="The price.", choices=("hot", "cold")),
        )
        secrets = (Secret("password", label="Key file", multiline=True),)

    monkeypatch.setitem(KINDS, "cloud", Cloud)
    page = logged_in(open_page())
    open_add_dialog(page, "Cloud")
    page.locator("#storage").fill("sky")
    page.get_by_label("Bucket").fill("b1")
    page.get_by_label("base").select_option("cold")
    page.get_by_label("Key file").fill("one\ntwo\n")
    press(page, "Add")
    expect(page.get_by_role("row", name="sky")).to_contain_text("b1")
    entry = server.world.storage_entries[-1]
    assert (entry["base"], entry["password"]) == ("cold", "one\ntwo\n")
    page.get_by_role("button", name="Edit sky").click()
    page.get_by_label("base").select_option("")
    press(page, "Save")
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert "base" not in entry and entry["password"] == "one\ntwo\n"


def test_a_storages_retention_is_set_shown_to_jobs_and_removed(page: Page, server: Any) -> None:
    def keep_daily(count: str) -> None:
        go_to(page, "#/datacenter/storage")
        page.get_by_role("button", name="Edit local").click()
        page.get_by_label("Daily").fill(count)
        press(page, "Save")
        expect(page.get_by_role("dialog")).to_have_count(0)

    (entry,) = server.world.storage_entries
    entry["content"] = "backup"
    keep_daily("7")
    assert entry["prune-backups"] == "keep-daily=7"
    go_to(page, "#/datacenter/backups")
    page.get_by_role("region", name="Backup jobs").get_by_role("button", name="Add").click()
    expect(page.get_by_role("dialog")).to_contain_text("local keeps: Daily 7")
    press(page, "Cancel")
    keep_daily("")
    assert "prune-backups" not in entry


def test_an_image_opens_the_wizard_with_itself_chosen(page: Page, server: Any) -> None:
    server.world.storages = {"local": True}
    go_to(page, "#/storage/pve/local")
    for file, step, field in (("iso/debian-13.iso", 1, "#image"), ("import/old.vmdk", 2, "#scsi0-import")):
        page.get_by_role("button", name=f"Create VM from {file.partition('/')[2]}").click()
        if file.endswith(".iso"):
            expect(page.locator("#field-image")).to_have_value(f"local:{file}")
            press(page, "Choose every setting")
        page.locator(".kv-steps button").nth(step).click()
        expect(page.locator(field)).to_have_value(f"local:{file}")
        press(page, "Cancel")
