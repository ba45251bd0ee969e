"""Tests the page's dialogs for a guest's other volumes, disk imports and moves, and cloud-init."""

from __future__ import annotations

from typing import Any

import pytest
from guest_steps import add, choose, details, last_request, row, visit
from page_steps import press
from playwright.sync_api import Page, expect

pytestmark = pytest.mark.timeout(60)


def pick(page: Page, label: str, value: str) -> None:
    page.get_by_role("dialog").get_by_label(label, exact=True).select_option(value)


@pytest.mark.parametrize(
    ("item", "key", "value"),
    [
        ("EFI disk", "efidisk0", "shared:1,efitype=4m,format=qcow2"),
        ("TPM", "tpmstate0", "shared:1,version=v2.0"),
        ("Random numbers", "rng0", "source=/dev/urandom"),
        ("Cloud-init drive", "ide0", "shared:cloudinit"),
    ],
)
def test_parts_are_made_by_a_task(page: Page, server: Any, item: str, key: str, value: str) -> None:
    visit(page, "100/hardware")
    add(page, item)
    if item != "Random numbers":
        pick(page, "Storage", "shared")
    press(page, "Add")
    expect(row(page, key)).to_be_visible()
    assert last_request(server) == ("POST", "/nodes/pve/qemu/100/config", {key: value})
    page.get_by_role("region", name="Hardware").get_by_role("button", name="Add").click()
    expect(page.get_by_role("menuitem", name=item)).to_have_count(0)


def test_certificates_are_added_to_an_efi_disk(page: Page, server: Any) -> None:
    details(server).settings["efidisk0"] = "shared:100/vm-100-disk-5.raw,efitype=4m,pre-enrolled-keys=1"
    visit(page, "100/hardware")
    choose(page, "EFI disk", "Add certificates of 2023")
    press(page, "Add")
    expect(row(page, "efidisk0")).to_contain_text("ms-cert=2023k")


def test_an_image_is_imported_as_a_disk(page: Page, server: Any) -> None:
    visit(page, "100/hardware")
    add(page, "Imported disk")
    pick(page, "Image", "local:import/old.vmdk")
    pick(page, "Storage", "shared")
    press(page, "Add")
    expect(row(page, "scsi1")).to_be_visible()
    assert last_request(server)[2] == {
        "scsi1": "shared:0,import-from=local:import/old.vmdk,format=qcow2,discard=on,iothread=1"
    }


def test_a_guest_with_disks_boots_from_an_imported_one_if_asked_to(page: Page, server: Any) -> None:
    visit(page, "100/hardware")
    add(page, "Imported disk")
    pick(page, "Image", "local:import/old.vmdk")
    pick(page, "Storage", "shared")
    page.get_by_label("Boot from this disk").check()
    press(page, "Add")
    expect(row(page, "scsi1")).to_be_visible()
    assert last_request(server)[2]["boot"] == "order=scsi1;scsi0"


def test_a_disk_goes_to_another_storage(page: Page, server: Any) -> None:
    visit(page, "100/hardware")
    choose(page, "Disk scsi0", "Move to another storage")
    pick(page, "Storage", "local")
    page.get_by_label("Delete the old volume").check()
    press(page, "Move")
    expect(row(page, "scsi0")).to_contain_text("local:100/")
    options = {"disk": "scsi0", "storage": "local", "format": "qcow2", "delete": "1"}
    assert last_request(server) == ("POST", "/nodes/pve/qemu/100/move_disk", options)


def test_a_disk_is_given_to_another_guest_of_the_node(page: Page, server: Any) -> None:
    visit(page, "100/hardware")
    choose(page, "Disk scsi0", "Reassign to another VM")
    pick(page, "VM", "101")
    page.get_by_label("Attach as").fill("scsi3")
    press(page, "Reassign")
    expect(row(page, "scsi0")).to_have_count(0)
    options = {"disk": "scsi0", "target-vmid": "101", "target-disk": "scsi3"}
    assert last_request(server) == ("POST", "/nodes/pve/qemu/100/move_disk", options)


def test_a_guest_is_cloned_to_another_node(page: Page, server: Any) -> None:
    visit(page, "100")
    page.get_by_role("button", name="More").click()
    page.get_by_role("menuitem", name="Clone").click()
    pick(page, "Node", "pve3")
    expect(page.get_by_text("all disks must be on shared storages")).to_be_visible()
    press(page, "Clone")
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert last_request(server)[2]["target"] == "pve3"


def edit(page: Page, name: str) -> None:
    page.get_by_role("button", name=f"Edit: {name}", exact=True).click()


def test_cloud_init_is_configured_and_its_drive_regenerated(page: Page, server: Any) -> None:
    server.world.details_of(100, server.world.guests[100]).settings["ide0"] = (
        "local:100/vm-100-cloudinit.qcow2"
    )
    visit(page, "100/cloudinit")
    edit(page, "User")
    page.get_by_role("dialog").get_by_label("User").fill("anna")
    press(page, "OK")
    expect(row(page, "^User")).to_contain_text("anna")
    edit(page, "SSH keys")
    page.get_by_role("dialog").get_by_label("SSH keys").fill("ssh-ed25519 AAAAC3Nz anna@laptop\n")
    press(page, "OK")
    expect(row(page, "SSH keys")).to_contain_text("anna@laptop")
    assert details(server).settings["sshkeys"] == "ssh-ed25519%20AAAAC3Nz%20anna%40laptop"
    edit(page, "Addresses of net0")
    pick(page, "IPv4", "static")
    press(page, "OK")
    expect(page.get_by_role("dialog")).to_contain_text("Enter a value.")
    page.get_by_role("dialog").get_by_label("IPv4 address").fill("192.0.2.5/24")
    page.get_by_role("dialog").get_by_label("IPv4 gateway").fill("192.0.2.1")
    pick(page, "IPv6", "auto")
    press(page, "OK")
    expect(row(page, "Addresses of net0")).to_contain_text("ip=192.0.2.5/24,gw=192.0.2.1,ip6=auto")
    expect(page.get_by_text("Marked rows are not on the drive yet")).to_be_visible()
    page.get_by_role("button", name="Regenerate drive").click()
    expect(page.get_by_text("Marked rows are not on the drive yet")).to_have_count(0)
    assert last_request(server)[:2] == ("PUT", "/nodes/pve/qemu/100/cloudinit")
    edit(page, "User")
    page.get_by_role("dialog").get_by_label("User").fill("")
    press(page, "OK")
    expect(row(page, "^User")).to_contain_text("–")


def test_a_password_is_never_shown_and_a_missing_drive_is_reported(page: Page, server: Any) -> None:
    visit(page, "100/cloudinit")
    expect(page.get_by_text("The VM has no cloud-init drive")).to_be_visible()
    edit(page, "Password")
    field = page.get_by_role("dialog").get_by_label("Password")
    expect(field).to_have_attribute("type", "password")
    expect(field).to_have_value("")
    server.world.refuse_settings = {"cipassword": "is too short"}
    field.fill("x")
    press(page, "OK")
    expect(page.locator("#cipassword-help")).to_contain_text("is too short")


def test_a_usb_device_is_added_by_its_model_or_its_port(page: Page, server: Any) -> None:
    common = {"busnum": 1, "devnum": 1, "level": 1, "port": 0, "speed": "480", "vendid": "0781"}
    devices = [
        {**common, "class": 9, "prodid": "0001", "usbpath": "1", "product": "Hub"},
        {**common, "class": 0, "prodid": "5567", "usbpath": "2", "product": "Stick"},
    ]
    page.route("**/hardware/usb", lambda route: route.fulfill(json={"data": devices}))
    visit(page, "100/hardware")
    for key, host in (("usb0", "0781:5567"), ("usb1", "1-2")):
        add(page, "USB device")
        expect(page.get_by_role("dialog").get_by_role("option")).to_have_text(["Stick (0781:5567, port 1-2)"])
        page.get_by_label("Use whatever is plugged into this port").set_checked(key == "usb1")
        press(page, "Add")
        expect(row(page, key)).to_be_visible()
        assert last_request(server)[2] == {key: f"host={host}"}


def test_the_minimum_of_memory_explains_ballooning(page: Page) -> None:
    visit(page, "100/hardware")
    choose(page, "Memory", "Edit")
    expect(page.locator("#balloon-help")).to_contain_text("When the node runs short of memory")
