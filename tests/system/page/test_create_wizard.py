"""Tests the page's wizard that creates a guest."""

from __future__ import annotations

from typing import Any

from page_steps import open_wizard, press
from playwright.sync_api import Page, expect


class TestWizard:
    def test_a_guest_is_made_and_started(self, page: Page, server: Any) -> None:
        open_wizard(page)
        expect(page.locator("#vmid")).to_have_value("103")
        page.locator("#name").fill("new")
        press(page, "Next")
        page.locator("#image").select_option("local:iso/debian-13.iso")
        press(page, "Next")
        page.locator("#scsi0-storage").select_option("shared")
        page.locator("#scsi0-gib").fill("8")
        for _ in range(4):
            press(page, "Next")
        summary = page.get_by_role("dialog").locator(".kv-facts")
        expect(summary).to_contain_text("Memory2 GiB")
        expect(summary).to_contain_text("Disk scsi0shared, 8 GiB")
        page.get_by_label("Start after creation").check()
        press(page, "Create")
        expect(page.locator("#main h1")).to_contain_text("new")
        verb, path, form = next(r for r in server.world.requests if r[1].endswith("/qemu"))
        assert (verb, path) == ("POST", "/nodes/pve/qemu")
        assert form == {
            "vmid": "103", "name": "new", "onboot": "1",
            "ostype": "l26", "agent": "1", "scsihw": "virtio-scsi-single",
            "ide2": "local:iso/debian-13.iso,media=cdrom",
            "scsi0": "shared:8,format=qcow2,discard=on,iothread=1,ssd=1",
            "sockets": "1", "cores": "2", "memory": "2048", "net0": "virtio,bridge=vmbr0",
            "start": "1",
        }  # fmt: skip

    def test_windows_11_is_created_from_an_image_with_its_required_hardware(
        self, page: Page, server: Any
    ) -> None:
        open_wizard(page)
        expect(page.locator("#vmid")).to_have_value("103")
        press(page, "Next")
        page.locator("#ostype").select_option(label="Windows 11, Server 2022, 2025")
        press(page, "Next")
        page.locator("#scsi0-import").select_option("local:import/old.vmdk")
        page.locator("#scsi0-storage").select_option("shared")
        for _ in range(4):
            press(page, "Next")
        press(page, "Create")
        expect(page.locator("#main h1")).to_contain_text("103")
        form = next(r[2] for r in server.world.requests if r[1].endswith("/qemu"))
        image = "shared:0,import-from=local:import/old.vmdk,format=qcow2,discard=on,ssd=1"
        assert (form["sata0"], form["memory"], form["net0"]) == (image, "4096", "e1000,bridge=vmbr0")
        assert (form["bios"], form["machine"]) == ("ovmf", "q35")
        assert form["efidisk0"] == "shared:1,efitype=4m,pre-enrolled-keys=1,format=qcow2"
        assert form["tpmstate0"] == "shared:1,version=v2.0"

    def test_it_begins_in_a_field_and_escape_keeps_the_input(self, page: Page) -> None:
        open_wizard(page)
        expect(page.locator("#name")).to_be_focused()
        page.keyboard.type("new")
        page.keyboard.press("Escape")
        expect(page.locator("#name")).to_have_value("new")

    def test_a_missing_iso_image_is_uploaded_and_next_stays_in_its_place(self, page: Page) -> None:
        open_wizard(page)
        expect(page.locator("#vmid")).to_have_value("103")
        next_button = page.get_by_role("button", name="Next")
        place = next_button.bounding_box()
        next_button.click()
        with page.expect_file_chooser() as chooser:
            page.get_by_role("button", name="Upload an ISO image to local").click()
        chooser.value.set_files({"name": "new.iso", "mimeType": "text/plain", "buffer": b"CD001"})
        expect(page.locator("#image")).to_have_value("local:iso/new.iso")
        next_button.click()
        expect(page.locator("#scsi0-storage")).to_be_visible()
        assert next_button.bounding_box() == place

    def test_an_iso_image_is_replaced_after_a_question(self, page: Page) -> None:
        open_wizard(page)
        expect(page.locator("#vmid")).to_have_value("103")
        press(page, "Next")
        expect(page.locator("#image")).to_contain_text("debian-13.iso")
        with page.expect_file_chooser() as chooser:
            page.get_by_role("button", name="Upload an ISO image to local").click()
        chooser.value.set_files({"name": "debian-13.iso", "mimeType": "text/plain", "buffer": b"CD001"})
        with page.expect_response(lambda response: response.url.endswith("/upload")):
            press(page, "Replace")
        expect(page.get_by_role("button", name="Upload an ISO image to local")).to_be_visible()
        expect(page.locator("#image")).to_have_value("local:iso/debian-13.iso")

    def test_a_server_error_is_shown_in_its_wizard_step(self, page: Page, server: Any) -> None:
        server.world.refuse_settings = {"cores": "'0' is not a whole number from 1 to 4096"}
        open_wizard(page)
        expect(page.locator("#vmid")).to_have_value("103")
        press(page, "Next")
        press(page, "Next")
        page.locator("#scsi0-storage").select_option("shared")
        for _ in range(4):
            press(page, "Next")
        press(page, "Create")
        expect(page.locator("#cores-help")).to_contain_text("from 1 to 4096")
        expect(page.get_by_role("dialog").locator("[aria-current=step]")).to_have_text("CPU")


def test_the_short_dialog_uploads_an_iso_image_and_admits_that_it_is_unknown(page: Page) -> None:
    for _ in range(2):  # the second time, the hidden field for the file is there from the start
        page.keyboard.press("Escape")
        page.get_by_role("button", name="Create VM", exact=True).click()
        expect(page.get_by_role("button", name="Upload an ISO image to local")).to_be_visible()
        expect(page.locator("#field-name")).to_be_focused()
    with page.expect_file_chooser() as chooser:
        page.get_by_role("button", name="Upload an ISO image to local").click()
    chooser.value.set_files({"name": "new.iso", "mimeType": "text/plain", "buffer": b"CD001"})
    expect(page.locator("#field-image")).to_have_value("local:iso/new.iso")
    expect(page.get_by_role("dialog")).to_contain_text("does not recognize this image")


def test_the_wizard_keeps_the_name_from_the_short_dialog(page: Page) -> None:
    page.get_by_role("button", name="Create VM", exact=True).click()
    page.locator("#field-name").fill("shop")
    page.get_by_role("button", name="Choose every setting").click()
    expect(page.locator(".kv-wizard-box").get_by_label("Name", exact=True)).to_have_value("shop")
