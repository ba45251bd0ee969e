"""Tests a guest's tabs on the page, and the menu that clones, converts and deletes a guest."""

from __future__ import annotations

from typing import Any

import pytest
from fake_guests import COLOUR, HEIGHT, WIDTH
from guest_steps import act, add, choose, details, last_request, row, visit, wait_until
from page_steps import go_to, press
from playwright.sync_api import Page, expect

PIXEL = f"""() => {{
  const copy = document.createElement("canvas").getContext("2d", {{ willReadFrequently: true }});
  copy.drawImage(document.querySelector("canvas"), {WIDTH // 2}, {HEIGHT // 2}, 1, 1, 0, 0, 1, 1);
  return [...copy.getImageData(0, 0, 1, 1).data];
}}"""


class TestConsole:
    def test_the_display_is_shown_and_keys_reach_the_guest(self, page: Page, server: Any) -> None:
        visit(page, "100/console")
        screen = page.get_by_role("region", name="Display of 100 web")
        expect(screen.get_by_role("status")).to_have_text("Connected")
        wait_until(page, lambda: page.evaluate(PIXEL) == [*COLOUR, 255])
        screen.get_by_role("button", name="Ctrl-Alt-Del").click()
        pressed = [(0xFFE3, True), (0xFFE9, True), (0xFFFF, True)]
        wait_until(page, lambda: server.world.consoles.keys[:3] == pressed)
        assert [down for _, down in server.world.consoles.keys] == [True] * 3 + [False] * 3
        screen.get_by_role("button", name="Keys").click()
        page.get_by_role("menuitem", name="Ctrl-Alt-F2").click()
        wait_until(page, lambda: (0xFFBF, True) in server.world.consoles.keys)
        with page.expect_download() as download:
            screen.get_by_role("link", name="Screenshot").click()
        assert download.value.suggested_filename == "vm-100.png"

    def test_a_paste_names_what_it_cannot_type_and_keeps_the_rest_after_a_stop(
        self, page: Page, server: Any
    ) -> None:
        visit(page, "100/console")
        page.get_by_role("button", name="Paste text").click()
        form, keys = page.get_by_role("form", name="Paste text"), server.world.consoles.keys
        form.get_by_role("textbox").fill("Grüße")
        expect(form).to_contain_text("This layout has no key for ü (U+00FC), ß (U+00DF).")
        expect(form.get_by_role("button", name="Type it")).to_be_disabled()
        form.get_by_role("textbox").fill("a" * 5000)
        form.get_by_role("button", name="Type it").click()
        expect(page.get_by_role("progressbar", name="Typing")).to_be_visible()
        page.locator(".kv-paste").get_by_role("button", name="Stop").click()
        rest = form.get_by_role("textbox").input_value()
        expect(form.get_by_role("alert")).to_contain_text(f"Stopped after {5000 - len(rest)} of 5000")
        wait_until(page, lambda: keys == [(ord("a"), True), (ord("a"), False)] * (5000 - len(rest)))
        form.get_by_role("button", name="Type it").click()
        server.world.consoles.close_with = "VM 100 is off"
        expect(form.get_by_role("button", name="Type it")).to_be_disabled()

    def test_a_terminal_takes_pasted_text_also_in_its_own_window(self, page: Page, server: Any) -> None:
        visit(page, "100/console")
        page.get_by_role("button", name="Serial port 0").click()
        with page.expect_popup() as popup:
            page.get_by_role("region", name="Terminal of 100 web").get_by_role(
                "button", name="Own window"
            ).click()
        with popup.value as window:
            expect(window.get_by_role("region", name="Terminal of 100 web")).to_be_visible()
            window.get_by_role("button", name="Paste text").click()
            window.get_by_label("Text", exact=True).fill("grüße 😀\n" * 40)
            window.get_by_role("button", name="Type it").click()
            wait_until(window, lambda: server.world.consoles.typed == "grüße 😀\r" * 40)

    def test_a_closed_console_shows_the_reason_and_can_be_reopened(self, page: Page, server: Any) -> None:
        visit(page, "100/console")
        screen = page.get_by_role("region", name="Display of 100 web")
        expect(screen.get_by_role("status")).to_have_text("Connected")
        server.world.consoles.close_with = "VM 100 has moved to node 'pve2'; open the console again"
        expect(screen.get_by_role("alert")).to_contain_text("has moved to node 'pve2'")
        server.world.consoles.close_with = ""
        screen.get_by_role("button", name="Reconnect").click()
        expect(screen.get_by_role("status")).to_have_text("Connected")

    def test_a_refusal_shows_the_servers_message(self, page: Page, server: Any) -> None:
        server.world.consoles.refuse = "VM 100 was started by a version without consoles"
        visit(page, "100/console")
        expect(page.get_by_role("alert")).to_contain_text("a version without consoles")

    def test_a_display_by_spice_has_a_file_for_its_viewer(self, page: Page, server: Any) -> None:
        visit(page, "100/console")
        screen = page.get_by_role("region", name="Display of 100 web")
        expect(screen.get_by_role("status")).to_have_text("Connected")
        expect(screen.get_by_role("button", name="SPICE")).to_have_count(0)
        details(server).settings["vga"] = "type=qxl2,memory=32"
        page.reload()
        with page.expect_download() as download:
            screen.get_by_role("button", name="SPICE").click()
        assert download.value.suggested_filename == "vm-100.vv"
        assert "proxy=http://127.0.0.1:3128\n" in download.value.path().read_text()
        expect(screen.get_by_role("status")).to_have_text("Connected")
        server.world.consoles.refuse = "VM 100: no SPICE session can be had"
        screen.get_by_role("button", name="SPICE").click()
        expect(screen.get_by_role("alert")).to_have_text("VM 100: no SPICE session can be had")

    def test_a_serial_port_is_a_terminal(self, page: Page, server: Any) -> None:
        visit(page, "100/console")
        expect(page.get_by_role("status").get_by_text("Connected")).to_be_visible()
        page.get_by_role("button", name="Serial port 0").click()
        screen = page.get_by_role("region", name="Terminal of 100 web")
        expect(screen.locator(".xterm-rows")).to_contain_text("login:")
        page.keyboard.type("anna\r")
        wait_until(page, lambda: server.world.consoles.typed == "anna\r")
        assert (
            screen.locator(".xterm-rows").evaluate("rows => getComputedStyle(rows.firstChild).height")
            != "auto"
        )
        visit(page, "100/hardware")
        expect(row(page, "Memory")).to_be_visible()
        wait_until(page, lambda: server.world.consoles.open == 0)

    def test_a_stopped_guest_is_started_from_its_console(self, page: Page, server: Any) -> None:
        visit(page, "102/console")
        expect(page.get_by_text("its console is empty")).to_be_visible()
        page.locator(".kv-empty").get_by_role("button", name="Start").click()
        expect(page.get_by_role("region", name="Display of 102 mail")).to_be_visible()

    def test_a_nodes_shell_is_a_terminal(self, page: Page, server: Any) -> None:
        go_to(page, "#/node/pve/shell")
        expect(page.get_by_role("region", name="Terminal of pve").locator(".xterm-rows")).to_contain_text(
            "login:"
        )


class TestHardware:
    def test_pending_changes_are_shown_and_reverted(self, page: Page, server: Any) -> None:
        visit(page, "100/hardware")
        choose(page, "Processors", "Edit")
        page.locator("#cores").fill("4")
        press(page, "OK")
        expect(row(page, "Processors")).to_contain_text("4 (1 socket, 4 cores)")
        assert last_request(server) == (
            "PUT", "/nodes/pve/qemu/100/config", {"cores": "4"})  # fmt: skip
        row(page, "Processors").get_by_role("button", name="Revert").click()
        expect(row(page, "Processors").locator(".kv-after")).to_have_count(0)
        assert last_request(server)[2] == {"revert": "cores"}

    def test_a_disk_is_added_enlarged_detached_and_destroyed(self, page: Page, server: Any) -> None:
        visit(page, "100/hardware")
        add(page, "Disk")
        page.locator("#storage").select_option("local")
        for bus, count in (("sata", 0), ("virtio", 1), ("scsi", 1)):
            page.locator("#bus").select_option(bus)
            expect(page.locator("#iothread:checked")).to_have_count(count)
        page.locator("#gib").fill("4")
        page.locator("#format").select_option("raw")
        press(page, "OK")
        expect(row(page, "Disk scsi1")).to_contain_text("4 GiB")
        assert {"scsi1": "local:4,format=raw,discard=on,iothread=1,ssd=1"} in [
            r[2] for r in server.world.requests
        ]
        choose(page, "Disk scsi1", "Enlarge…")
        page.locator("#size").fill("2")
        press(page, "Enlarge…")
        expect(row(page, "Disk scsi1")).to_contain_text("6 GiB")
        choose(page, "Disk scsi1", "Detach")
        press(page, "Detach")
        expect(row(page, "Unused disk unused0")).to_contain_text("local:1/vm-1-scsi1.qcow2")
        choose(page, "Unused disk unused0", "Delete")
        press(page, "Delete")
        expect(row(page, "Unused disk")).to_have_count(0)

    def test_a_network_card_is_added_with_the_chosen_settings(self, page: Page, server: Any) -> None:
        visit(page, "100/hardware")
        add(page, "Network card")
        page.locator("#bridge").select_option("vmbr0")
        page.locator("#tag").fill("7")
        page.get_by_label("Cable unplugged").check()
        press(page, "OK")
        expect(row(page, "Network card net1")).to_contain_text("on vmbr0, VLAN 7, cable unplugged")
        assert last_request(server)[2] == {"net1": "virtio,bridge=vmbr0,tag=7,link_down=1"}

    def test_an_image_is_put_into_the_cd_drive(self, page: Page, server: Any) -> None:
        visit(page, "100/hardware")
        choose(page, "CD drive ide2", "Edit")
        page.locator("#image").select_option("local:iso/debian-13.iso")
        press(page, "OK")
        expect(row(page, "CD drive ide2")).to_contain_text("local:iso/debian-13.iso")
        assert last_request(server)[2] == {"ide2": "local:iso/debian-13.iso,media=cdrom"}

    def test_an_error_is_shown_at_its_field(self, page: Page, server: Any) -> None:
        visit(page, "100/hardware")
        choose(page, "Memory", "Edit")
        server.world.refuse_settings = {"memory": "'3' is not an amount of memory; 16 to 4178944 are allowed"}
        page.locator("#memory").fill("3")
        press(page, "OK")
        expect(page.locator("#memory-help")).to_contain_text("not an amount of memory")
        expect(page.locator("#memory")).to_have_attribute("aria-invalid", "true")


class TestOptions:
    def test_names_flags_and_the_boot_order_are_changed(self, page: Page, server: Any) -> None:
        visit(page, "100/options")
        page.get_by_role("button", name="Edit: Name").click()
        page.locator("#name").fill("shop")
        press(page, "OK")
        expect(row(page, "^Name")).to_contain_text("shop")
        page.get_by_role("button", name="Edit: Start with the node").click()
        page.get_by_role("dialog").get_by_label("Start with the node").check()
        press(page, "OK")
        expect(row(page, "Start with the node")).to_contain_text("yes")
        page.get_by_role("button", name="Edit: Boot order").click()
        page.get_by_role("dialog").get_by_label("net0", exact=True).check()
        page.get_by_role("button", name="net0 earlier").click()
        page.get_by_role("button", name="net0 earlier").click()
        press(page, "OK")
        expect(row(page, "Boot order")).to_contain_text("net0, scsi0")
        changes = [form for verb, _, form in server.world.requests if verb == "PUT"]
        assert changes == [{"name": "shop"}, {"onboot": "1"}, {"boot": "order=net0;scsi0"}]

    def test_the_start_order_is_a_form(self, page: Page, server: Any) -> None:
        details(server).settings["startup"] = "2,down=60"
        visit(page, "100/options")
        expect(row(page, "Start order")).to_contain_text("position 2, 60 s to shut down")
        page.get_by_role("button", name="Edit: Start order").click()
        page.get_by_label("Pause after its start").fill("soon")
        press(page, "OK")
        expect(page.get_by_label("Pause after its start")).to_be_focused()
        page.get_by_label("Pause after its start").fill("30")
        press(page, "OK")
        expect(row(page, "Start order")).to_contain_text("position 2, 30 s pause after its start, 60 s")
        assert details(server).settings["startup"] == "order=2,up=30,down=60"
        page.get_by_role("button", name="Edit: Start order").click()
        for field in page.get_by_role("dialog").get_by_role("textbox").all():
            field.clear()
        press(page, "OK")
        wait_until(page, lambda: "startup" not in details(server).settings)

    def test_the_device_layout_is_chosen(self, page: Page, server: Any) -> None:
        visit(page, "100/options")
        expect(row(page, "Device layout")).to_contain_text("Kvorum")
        page.get_by_role("button", name="Edit: Device layout").click()
        expect(page.get_by_text("may give its network cards and disks other names")).to_be_visible()
        page.get_by_role("dialog").get_by_label("Device layout").select_option(label="Proxmox VE")
        press(page, "OK")
        expect(row(page, "Device layout")).to_contain_text("Proxmox VE")
        assert details(server).settings["machine.layout"] == "pve"

    def test_the_default_boot_order_and_missing_windows_11_requirements_are_shown(
        self, page: Page, server: Any
    ) -> None:
        del details(server).settings["boot"]
        visit(page, "100/options")
        expect(row(page, "Boot order")).to_contain_text("scsi0, ide2, net0")
        page.get_by_role("button", name="Edit: Operating system").click()
        page.locator("#ostype").select_option("win11")
        expect(page.get_by_text("Windows 11 needs the firmware OVMF (UEFI) and a TPM.")).to_be_visible()


class TestSnapshots:
    def test_a_snapshot_is_taken_described_rolled_back_and_deleted(self, page: Page, server: Any) -> None:
        visit(page, "100/timeline")
        page.get_by_role("button", name="Take snapshot").click()
        page.locator("#snapname").fill("1st")
        expect(page.locator("#snapname-help")).to_contain_text("A letter")
        page.locator("#snapname").fill("before")
        page.locator("#description").fill("clean")
        press(page, "Take snapshot")
        expect(row(page, "before")).to_contain_text("clean")
        form = {"snapname": "before", "description": "clean", "vmstate": "1"}
        assert ("POST", "/nodes/pve/qemu/100/snapshot", form) in server.world.requests
        act(row(page, "before"), "Edit description")
        page.locator("#description").fill("very clean")
        press(page, "OK")
        expect(row(page, "before")).to_contain_text("very clean")
        page.get_by_role("button", name="Go back: Snapshot before").click()
        press(page, "Go back")
        act(row(page, "before"), "Delete")
        press(page, "Delete")
        expect(page.get_by_text("There is no earlier state yet.")).to_be_visible()

    def test_a_disk_without_snapshots_is_converted_first(self, page: Page, server: Any) -> None:
        details(server).settings["scsi0"] = "shared:100/vm-100-disk-0.raw,size=8G"
        visit(page, "100/timeline")
        page.get_by_role("button", name="Take snapshot").click()
        press(page, "Convert scsi0")
        expect(page.get_by_role("dialog")).to_have_count(0)
        options = {"disk": "scsi0", "storage": "shared", "format": "qcow2", "delete": "1"}
        assert last_request(server) == ("POST", "/nodes/pve/qemu/100/move_disk", options)

    def test_a_duplicate_name_is_reported_at_its_field(self, page: Page, server: Any) -> None:
        details(server).snapshot("before", "", False)
        visit(page, "100/timeline")
        page.get_by_role("button", name="Take snapshot").click()
        page.locator("#snapname").fill("before")
        press(page, "Take snapshot")
        expect(page.locator("#snapname-help")).to_contain_text("there is a snapshot 'before' already")


class TestLifecycle:
    def test_a_guest_is_cloned_made_a_template_and_removed(self, page: Page, server: Any) -> None:
        visit(page, "102")
        choose_from_more(page, "Clone…")
        expect(page.locator("#newid")).to_have_value("103")
        page.locator("#clonename").fill("copy")
        press(page, "Clone")
        expect(page.get_by_role("treeitem").get_by_text("copy", exact=True)).to_be_visible()
        visit(page, "103")
        choose_from_more(page, "Convert to template…")
        press(page, "Convert")
        expect(page.locator("#main .kv-state").first).to_have_text("template")
        choose_from_more(page, "Delete…")
        expect(page.get_by_role("dialog").get_by_role("button", name="Delete", exact=True)).to_be_disabled()
        page.locator("#typed").fill("103")
        press(page, "Delete")
        expect(page.get_by_role("treeitem").get_by_text("copy", exact=True)).to_have_count(0)
        assert last_request(server)[:2] == ("DELETE", "/nodes/pve2/qemu/103")

    def test_the_open_clone_dialog_switches_to_linked_if_the_guest_becomes_a_template(
        self, page: Page, server: Any
    ) -> None:
        visit(page, "102")
        choose_from_more(page, "Clone…")
        expect(page.locator("#newid")).to_have_value("103")
        server.world.guests[102]["template"] = 1
        expect(page.locator("#full")).not_to_be_checked()
        press(page, "Clone")
        expect(page.get_by_role("dialog")).to_have_count(0)
        assert "full" not in last_request(server)[2], "the server links the clone of a template"


class TestBackup:
    def test_a_backup_is_made_protected_restored_and_deleted(self, page: Page, server: Any) -> None:
        visit(page, "100/timeline")
        expect(page.get_by_text("There is no earlier state yet.")).to_be_visible()
        page.get_by_role("button", name="Back up now").click()
        page.get_by_label("Notes").fill("before the upgrade")
        press(page, "Back up now")
        backup = row(page, "local")
        expect(backup).to_contain_text("before the upgrade")
        form = {"vmid": "100", "storage": "local"}
        assert last_request(server) == (
            "POST",
            "/nodes/pve/vzdump",
            {**form, "notes-template": "before the upgrade"},
        )
        act(backup, "Pin")
        expect(backup).to_contain_text("Pinned")
        backup.get_by_role("button", name="Actions for").click()
        items = page.get_by_role("menuitem")
        expect(items).to_have_text(["Go back", "Open as a clone", "Browse files", "Test", "Unpin"])
        items.last.click()
        expect(backup).not_to_contain_text("Pinned")

        act(backup, "Test")
        expect(backup).to_contain_text("Passed")
        assert last_request(server)[1] == "/kvorum/nodes/pve/restore-test"

        backup.get_by_role("button", name="Go back").click()
        expect(page.get_by_role("dialog")).to_contain_text("kept for a day as a snapshot")
        expect(page.get_by_role("dialog")).to_contain_text("It is shut down first")
        press(page, "Cancel")
        act(backup, "Open as a clone")
        page.get_by_label("VM ID").fill("950")
        expect(page.get_by_role("dialog")).to_contain_text("This VM does not change")
        press(page, "Restore")
        expect(page.get_by_role("dialog")).to_have_count(0)
        assert last_request(server)[:2] == ("POST", "/nodes/pve/qemu")
        assert last_request(server)[2]["vmid"] == "950" and "unique" not in last_request(server)[2]

        act(backup, "Delete")
        press(page, "Delete")
        expect(page.get_by_text("There is no earlier state yet.")).to_be_visible()

    def test_another_vms_backup_overwrites_a_vm_only_after_its_id_is_typed(
        self, page: Page, server: Any
    ) -> None:
        volume = "local:backup/vzdump-qemu-102-2026_03_13-21_00_04.vma.zst"
        stored = {"volid": volume, "content": "backup", "vmid": 102, "ctime": 1_773_435_604, "size": 1}
        server.world.backups_elsewhere = {"pve2": [stored | {"earlier": 1}], "pve3": []}
        visit(page, "102/timeline")
        act(row(page, "Belongs to another VM"), "Open as a clone")
        dialog = page.get_by_role("dialog")
        expect(dialog.get_by_label("VM ID")).to_have_value("103")
        expect(dialog).to_contain_text("This is not a backup of 102 mail")
        dialog.get_by_label("VM ID").fill("102")
        expect(dialog).to_contain_text("All data of 102 mail is lost")
        expect(dialog.get_by_role("button", name="Restore")).to_be_disabled()
        dialog.get_by_label("Type 102 to confirm").fill("102")
        press(page, "Restore")
        expect(dialog).to_have_count(0)
        assert last_request(server)[2] == {"vmid": "102", "archive": volume, "force": "1"}

    def test_backups_on_the_former_node_of_a_guest_are_shown_and_restored_anywhere(
        self, page: Page, server: Any
    ) -> None:
        volume = "local:backup/vzdump-qemu-100-2026_03_13-21_00_04.vma.zst"
        stored = {"volid": volume, "content": "backup", "vmid": 100, "ctime": 1_773_435_604, "size": 1}
        server.world.backups_elsewhere = {"pve2": [stored], "pve3": []}
        server.world.online.discard("pve3")
        visit(page, "100/timeline")
        expect(page.get_by_text("No answer from pve3")).to_be_visible()
        backup = row(page, "local on pve2")
        act(backup, "Open as a clone")
        page.get_by_label("VM ID").fill("950")
        expect(page.get_by_role("dialog").get_by_label("Node")).to_have_value("pve2")
        page.get_by_role("dialog").get_by_label("Node").select_option("pve")
        expect(page.get_by_role("dialog")).to_contain_text("If only pve2 has the backup, it sends it to pve")
        press(page, "Restore")
        expect(page.get_by_role("dialog")).to_have_count(0)
        assert last_request(server)[:2] == ("POST", "/nodes/pve/qemu")
        assert last_request(server)[2] == {
            "vmid": "950",
            "archive": volume,
            "archive-node": "pve2",
        }


class TestReplication:
    def test_a_job_is_added_run_disabled_and_removed(self, page: Page, server: Any) -> None:
        visit(page, "100/replication")
        expect(page.get_by_text("This VM is not replicated.")).to_be_visible()
        page.get_by_role("button", name="Add").click()
        page.get_by_label("Schedule").select_option("every 30 seconds")
        press(page, "Add")
        job = row(page, "pve2")
        expect(job).to_contain_text("none yet")
        form = {"id": "100-0", "target": "pve2", "type": "local", "schedule": "*:*:0/30"}
        assert last_request(server) == ("POST", "/cluster/replication", form)
        job.get_by_role("button", name="Run now: replication to pve2").click()
        expect(job).to_contain_text("ago")
        job.get_by_role("button", name="Disable replication to pve2").click()
        expect(job).to_contain_text("disabled")
        job.get_by_role("button", name="Remove replication to pve2").click()
        press(page, "Remove")
        expect(page.get_by_text("This VM is not replicated.")).to_be_visible()

    def test_each_job_shows_the_state_of_its_replica(self, page: Page, server: Any) -> None:
        lacking = {
            "replica_state": "unusable",
            "replica_unusable": "lacks-disk",
            "error": "no replica of scsi1",
        }
        server.world.replication += [
            {"id": "100-0", "target": "pve2", "last_sync": 1_000, "replica_state": "complete"},
            {"id": "100-1", "target": "pve3", "last_sync": 1_000, **lacking},
        ]
        server.world.replication[-2]["kvorum-trouble"] = "job 100-0: snapshot 'old' is not replicated"
        visit(page, "100/replication")
        expect(row(page, "pve2")).to_contain_text("The replica has everything.")
        expect(page.get_by_text("job 100-0: snapshot 'old' is not replicated")).to_have_count(1)
        expect(row(page, "pve3")).to_contain_text("The replica lacks a disk.")

    def test_a_restore_point_that_is_too_old_stands_out(self, page: Page, server: Any) -> None:
        old = {"id": "100-0", "target": "pve2", "last_sync": 1_000, "next_sync": 2_000}
        old |= {"boot_tested": 900, "boot_ok": 0, "boot_text": "it ended by itself"}
        server.world.replication.append(old)
        visit(page, "100/replication")
        expect(row(page, "pve2")).to_contain_text("overdue")
        expect(row(page, "pve2").locator(".kv-late")).to_contain_text("ago")
        expect(row(page, "pve2").get_by_title("it ended by itself")).to_contain_text("did not boot")


def choose_from_more(page: Page, item: str) -> None:
    page.get_by_role("toolbar").get_by_role("button", name="More").click()
    page.get_by_role("menuitem", name=item).click()


@pytest.mark.parametrize("tab", ["console", "hardware", "options", "timeline", "replication"])
def test_on_a_phone_nothing_is_wider_than_the_screen(
    open_page: Any, logged_in: Any, server: Any, tab: str
) -> None:
    details(server).snapshot("before-the-update-of-everything", "a long description of it", True)
    page = logged_in(open_page(390, locale="de-DE", dark=True))
    visit(page, f"100/{tab}")
    expect(page.locator("#main .kv-screen, #main .kv-panel").first).to_be_visible()
    page.wait_for_timeout(300)
    assert page.evaluate("document.querySelector('#main').scrollWidth <= innerWidth")
