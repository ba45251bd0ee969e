"""Tests containers on the page: their views, their dialogs, and their templates."""

from __future__ import annotations

import re
from typing import Any

import pytest
from fake_containers import CARD, DEBIAN, NGINX, add_container
from guest_steps import choose, last_request, row, visit
from page_steps import click_tab, go_to, press
from playwright.sync_api import Page, expect

pytestmark = pytest.mark.timeout(120)
PATH = "/nodes/pve/lxc/130"
MOUNTS = {"mp0": "/mnt/media,mp=/media", "mp1": "local:130/vm-130-disk-1.raw,mp=/cache,backup=0,size=1G"}
BOUND = "The bind mount mp0 (/mnt/media) is in no backup, snapshot or replica."


@pytest.fixture(autouse=True)
def _container(server: Any) -> None:
    server.world.storages = {"local": True}
    add_container(server.world)


def save(page: Page, server: Any, button: str = "OK") -> dict[str, str]:
    """Submits the dialog, and returns the parameters of its request."""
    press(page, button)
    expect(page.get_by_role("dialog")).to_be_hidden()
    return last_request(server)[2]


def add(page: Page, item: str) -> None:
    page.get_by_role("region", name="Resources").get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name=item).click()


def test_the_log_grows(page: Page, server: Any) -> None:
    page.get_by_role("treeitem", name="dns").click()
    click_tab(page, "Log")
    expect(page.get_by_role("log", name="Log")).to_have_text("starting set <DB_PASSWORD>")


def test_a_container_has_its_own_tabs_and_actions(page: Page, server: Any) -> None:
    page.get_by_role("treeitem", name="dns").click()
    tabs = ["Summary", "Console", "Log", "Resources", "Network", "Options", "Timeline",
            "Replication", "Firewall", "Tasks"]  # fmt: skip
    expect(page.locator(".kv-tabs").get_by_role("tab")).to_have_text(tabs)
    expect(page.get_by_role("region", name="Status")).to_contain_text("192.0.2.130")
    expect(page.get_by_role("region", name="Configuration")).to_contain_text("debian, unprivileged")
    expect(page.get_by_role("region", name="Configuration")).to_contain_text("8 GiB on local")
    expect(page.get_by_role("region", name="Protection")).to_contain_text("Protect this container")
    buttons = ["Shutdown", "Reboot", "Migrate", "More"]
    expect(page.get_by_role("toolbar").get_by_role("button")).to_contain_text(buttons)
    click_tab(page, "Console")
    expect(page.locator(".xterm")).to_contain_text("login:")
    page.get_by_role("button", name="More").click()
    items = ["Start", "Stop", "Protect", "HA", "Clone", "template", "Delete"]
    expect(page.get_by_role("menuitem")).to_have_text([re.compile(item) for item in items])
    page.get_by_role("menuitem", name="Stop").click()
    expect(page.get_by_role("dialog")).to_contain_text("All programs in the container")
    press(page, "Stop")
    expect(page.locator("#main")).to_contain_text("The container is off")
    page.get_by_role("button", name="More").click()
    page.get_by_role("menuitem", name="Delete…").click()
    page.locator("#typed").fill("130")
    press(page, "Delete")
    expect(page.get_by_role("treeitem", name="dns")).to_be_hidden()
    assert [request[:2] for request in server.world.requests[-2:]] == [
        ("POST", f"{PATH}/status/stop"),
        ("DELETE", PATH),
    ]


def test_lists_have_containers_and_name_what_protection_leaves_out(page: Page, server: Any) -> None:
    server.world.backup_jobs["all"] = {"all": 1, "storage": "local", "schedule": "02:00"}
    server.world.details[130].settings |= MOUNTS
    go_to(page, "#/datacenter/coverage")
    expect(row(page, "130 dns")).to_contain_text("leaves out mp0 (/mnt/media), mp1 (/cache)")
    expect(row(page, "130 dns")).to_contain_text("kept on its node by mp0 (/mnt/media)")
    expect(row(page, "130 dns").get_by_role("button")).to_have_count(1)
    expect(row(page, "all guests")).to_be_visible()
    go_to(page, "#/datacenter/guests")
    expect(row(page, "dns")).to_contain_text("192.0.2.130")
    for name in ("100 web", "130 dns"):
        page.get_by_label(f"Select {name}").check()
    page.get_by_role("button", name="Back up…").click()
    expect(page.get_by_role("dialog")).to_contain_text("100 web, 130 dns")
    press(page, "Cancel")
    page.get_by_role("button", name="Migrate…").click()
    expect(page.get_by_role("dialog")).to_contain_text("started again on the target: 130 dns")
    press(page, "Cancel")
    page.get_by_role("button", name="Tags…").click()
    page.locator("#tags").fill("lan")
    save(page, server, "Save")
    assert last_request(server) == ("PUT", f"{PATH}/config", {"tags": "lan"})
    page.get_by_role("combobox", name="Search").fill("container")
    expect(page.locator("#found").get_by_role("option")).to_contain_text(["130 dns", "Create container"])


def more(page: Page, item: str) -> None:
    page.get_by_role("toolbar").get_by_role("button", name="More").click()
    page.get_by_role("menuitem", name=item).click()


def test_a_container_gets_snapshots_a_backup_and_a_clone(page: Page, server: Any) -> None:
    server.world.details[130].settings |= MOUNTS
    dialog = page.get_by_role("dialog")
    visit(page, "130/timeline")
    page.get_by_role("button", name="Take snapshot").click()
    expect(dialog).to_contain_text(BOUND)
    expect(dialog.get_by_role("button", name="rootfs")).to_be_disabled()
    page.locator("#snapname").fill("before")
    assert save(page, server, "Take snapshot") == {"snapname": "before"}
    assert last_request(server)[1] == f"{PATH}/snapshot"
    expect(row(page, "before")).to_be_visible()
    page.get_by_role("button", name="Back up now").click()
    expect(dialog).to_contain_text(BOUND)
    expect(dialog).to_contain_text("The volume mp1 (/cache) is in no backup.")
    assert save(page, server, "Back up now")["vmid"] == "130"
    more(page, "Clone")
    page.get_by_label("Host name").fill("dns2")
    assert save(page, server, "Clone") == {"newid": "103", "hostname": "dns2"}


def test_a_container_migrates_by_a_restart_and_moves_a_volume_while_off(page: Page, server: Any) -> None:
    add_container(server.world, 131, {"hostname": "off"})
    server.world.guests[131]["status"] = "stopped"
    page.reload()
    visit(page, "131/resources")
    choose(page, "Root volume rootfs", "Move to another storage…")
    page.get_by_role("dialog").get_by_label("Storage").select_option("local")
    page.get_by_label("Format").select_option("qcow2")
    assert save(page, server, "Move") == {"volume": "rootfs", "storage": "local", "format": "qcow2"}
    visit(page, "130/resources")
    expect(page.locator("#main h1")).to_contain_text("dns")
    choose(page, "Root volume rootfs", "Move to another storage…")
    expect(page.get_by_role("dialog")).to_contain_text("Shut the container down first.")
    press(page, "Cancel")
    page.get_by_role("toolbar").get_by_role("button", name="Migrate").click()
    page.get_by_role("radio", name="pve3").check()
    assert save(page, server, "Migrate") == {"target": "pve3", "restart": "1"}
    assert last_request(server)[1] == f"{PATH}/migrate"


def test_protection_gives_a_container_ha_once_its_bind_mount_is_shared(page: Page, server: Any) -> None:
    server.world.details[130].settings |= MOUNTS
    dialog = page.get_by_role("dialog")
    visit(page, "130")
    expect(page.get_by_role("region", name="Protection")).to_contain_text(
        "kept on its node by mp0 (/mnt/media)"
    )
    more(page, "Protect…")
    expect(dialog).to_contain_text("These bind mounts keep the container on its node: mp0 (/mnt/media).")
    expect(dialog.get_by_label("Mode")).to_have_count(0)
    dialog.get_by_role("link", name="Open Resources").click()
    choose(page, "Mount point mp1", "Edit")
    page.get_by_label("Include in backups").check()
    assert save(page, server) == {"mp1": MOUNTS["mp1"].replace(",backup=0", "")}
    choose(page, "Directory of the node mp0", "Edit")
    page.get_by_label("Shared").check()
    assert save(page, server) == {"mp0": f"{MOUNTS['mp0']},shared=1"}
    server.world.details[130].started()
    page.reload()
    more(page, "Protect…")
    expect(dialog.get_by_role("checkbox", name="High availability")).to_be_checked()
    expect(dialog).to_contain_text(BOUND)
    press(page, "Protect")
    expect(dialog.get_by_role("status")).to_contain_text("If pve fails: 130 dns starts on pve3.")
    assert list(server.world.ha.resources) == ["ct:130"]
    assert [job["id"] for job in server.world.replication] == ["130-0"]


def test_a_containers_replication_job_offers_nothing_that_only_vms_have(page: Page, server: Any) -> None:
    visit(page, "130")
    click_tab(page, "Replication")
    page.get_by_role("region", name="Replication").get_by_role("button", name="Add").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_label("Verification")).to_be_visible()
    for label in ("Mode", "Boot test"):
        expect(dialog.get_by_label(label)).to_have_count(0)


def test_the_verdict_names_the_folders_but_not_the_devices_of_raw_lines(page: Page, server: Any) -> None:
    entries = ('"/tank/photos photos none rbind,create=dir"', "/dev/net/tun dev/net/tun none bind")
    server.world.details[130].settings["lxc"] = [["lxc.mount.entry", entry] for entry in entries]
    visit(page, "130")
    verdict = page.get_by_role("region", name="Protection")
    expect(verdict).to_contain_text("leaves out lxc.mount.entry (/tank/photos)")
    expect(verdict).not_to_contain_text("/dev/net/tun")


def test_resources_are_added_enlarged_and_reverted(page: Page, server: Any) -> None:
    visit(page, "130/hardware")
    add(page, "Mount point")
    page.get_by_label("Path in the container").fill("/data")
    assert save(page, server) == {"mp0": "shared:8,mp=/data,format=qcow2"}
    choose(page, "Root volume rootfs", "Enlarge…")
    page.locator("#size").fill("2")
    assert save(page, server, "Enlarge…") == {"disk": "rootfs", "size": "+2G"}
    expect(row(page, "Root volume")).to_contain_text("10 GiB")
    add(page, "Directory of the node")
    page.get_by_label("Directory on the node").fill("/mnt/media")
    page.get_by_label("Path in the container").fill("/media")
    page.get_by_label("Keep the owners").check()
    assert save(page, server) == {"mp1": "/mnt/media,mp=/media,idmap=passthrough"}
    expect(row(page, "mp1")).to_contain_text("/media ← /mnt/media")
    add(page, "Device")
    page.get_by_label("Device of the node").select_option(label="/dev/net/tun (VPN)")
    assert save(page, server) == {"dev0": "/dev/net/tun,mode=0666"}
    expect(row(page, "dev0")).to_be_visible()
    choose(page, "Processors", "Edit")
    page.get_by_label("Cores").fill("4")
    assert save(page, server) == {"cores": "4"}
    expect(row(page, "Processors").locator(".kv-after")).to_have_text("4 cores")
    page.get_by_role("button", name="Revert").click()
    expect(page.locator(".kv-after")).to_have_count(0)


def test_a_change_keeps_the_options_that_the_dialog_lacks(page: Page, server: Any) -> None:
    visit(page, "130/network")
    choose(page, "Network card net0", "Edit")
    page.get_by_label("IPv4 address").fill("192.0.2.7/24")
    page.get_by_label("IPv4 gateway").fill("192.0.2.1")
    assert save(page, server) == {"net0": f"{CARD.replace('dhcp', '192.0.2.7/24')},gw=192.0.2.1"}
    expect(row(page, "net0")).to_contain_text("192.0.2.7/24")
    page.get_by_role("region", name="Network").get_by_role("button", name="Add").click()
    assert save(page, server) == {"net1": "name=eth1,bridge=vmbr0,ip=dhcp"}
    expect(row(page, "net1")).to_be_visible()
    click_tab(page, "Options")
    page.get_by_role("button", name="Edit: Features").click()
    page.get_by_label("keyctl").check()
    assert save(page, server) == {"features": "nesting=1,mount=nfs,keyctl=1"}
    expect(row(page, "Features")).to_contain_text("keyctl")
    page.get_by_role("button", name="Edit: Environment").click()
    page.locator("#env").fill("A=1\nB=2")
    assert save(page, server) == {"env": "A=1\0B=2"}


def test_the_defaults_download_debian_and_start_a_container(page: Page, server: Any) -> None:
    page.get_by_role("button", name="Create container").click()
    expect(page.get_by_label("Template")).to_have_value(DEBIAN)
    page.get_by_label("Host name").fill("wiki")
    page.get_by_label("Password of root").fill("secret 1")
    assert save(page, server, "Create") == {
        "vmid": "103", "hostname": "wiki", "ostemplate": f"local:vztmpl/{DEBIAN}", "password": "secret 1",
        "rootfs": "shared:8,format=qcow2", "cores": "2", "memory": "1024",
        "features": "nesting=1",
        "net0": "name=eth0,bridge=vmbr0,ip=dhcp", "onboot": "1", "start": "1",
    }  # fmt: skip
    expect(page.locator("#main h1")).to_contain_text("wiki")


def test_a_storage_gets_templates_and_images_and_restores_a_container(page: Page, server: Any) -> None:
    backup = "local:backup/vzdump-lxc-100-2026_03_13-21_00_04.tar.zst"
    server.world.volumes.append({"volid": backup, "content": "backup", "vmid": 100, "ctime": 1773435604})
    go_to(page, "#/storage/pve/local")
    page.get_by_role("button", name="Templates").click()
    page.get_by_label("Template", exact=True).select_option(index=0)
    assert save(page, server, "Download")["template"].startswith("alpine")
    page.get_by_role("button", name="Pull OCI image").click()
    page.get_by_label("Image", exact=True).fill("docker pull nginx")
    press(page, "List the tags")
    page.get_by_label("Tag", exact=True).select_option("alpine")
    assert save(page, server, "Pull") == {"reference": "nginx:alpine"}
    page.get_by_role("button", name="Create container from nginx_alpine.tar").click()
    expect(page.get_by_label("Data folders")).to_have_value("/srv/www")
    press(page, "Cancel")
    page.get_by_role("button", name="Restore vzdump-lxc").click()
    expect(page.locator("#vmid")).to_have_value("103")  # 100 is a VM
    page.get_by_role("dialog").get_by_label("Storage").select_option("local")
    sent = {"vmid": "103", "ostemplate": backup, "restore": "1", "storage": "local"}
    assert save(page, server, "Restore") == sent and last_request(server)[1] == "/nodes/pve/lxc"


def test_one_dialog_runs_an_image_and_its_summary_serves_every_day(page: Page, server: Any) -> None:
    page.get_by_role("button", name="Create container").click()
    press(page, "Application (Docker image)")
    page.get_by_label("Image", exact=True).fill("my nginx")
    press(page, "Next")
    expect(page.locator("#field-image-help")).to_contain_text("is not an image's name")
    page.get_by_label("Image", exact=True).fill("docker pull nginx")
    press(page, "Next")
    page.get_by_label("Variables").fill("A=1\nB=2")
    assert save(page, server, "Create") == {
        "vmid": "103", "image": "nginx", "hostname": "nginx", "env": "A=1\0B=2", "volume": "/srv/www",
        "image-volumes": "0", "storage": "shared", "net0": "name=eth0,bridge=vmbr0,ip=dhcp",
    }  # fmt: skip
    panel = page.get_by_role("region", name="Application")
    expect(panel.get_by_role("link", name="Open")).to_have_attribute("href", "http://192.0.2.103:80/")
    panel.get_by_role("button", name="Shell").click()
    expect(panel.locator(".xterm")).to_contain_text("login:")
    panel.get_by_role("button", name="Update").click()
    press(page, "Update image")
    expect(page.get_by_role("dialog")).to_contain_text("There is no newer image")
    assert last_request(server)[2] == {"ostemplate": NGINX, "pull": "1"}
    server.world.details[103].settings["unused0"] = "local:103/vm-103-disk-1.raw,previous=1"
    crash = {"kvorum-last-crash": {"time": 1773435604, "cause": "exit", "number": 1}}
    server.world.guests[103] |= {"status": "stopped", "crashed": crash | {"kvorum-crashed": 1773435604}}
    page.reload()
    expect(panel.get_by_role("log")).to_have_text("starting set <DB_PASSWORD>")
    expect(page.get_by_role("region", name="Status")).not_to_contain_text("of 0 CPUs")
    expect(panel).to_contain_text(NGINX)
    panel.get_by_role("button", name="Go back").click()
    assert save(page, server, "Go back") == {"volume": "unused0"}

    page.get_by_role("button", name="Create container", exact=True).click()
    expect(page.locator("#field-ostemplate")).to_contain_text("Debian")
    expect(page.locator("#field-ostemplate")).not_to_contain_text("nginx")
    press(page, "Application (Docker image)")
    page.get_by_label("Image", exact=True).fill("nginx")
    press(page, "Next")
    expect(page.get_by_label("Variables")).to_be_visible()
    assert last_request(server)[2].get("replace") == "1", "the tag may have moved since the first pull"


def test_an_application_gets_a_newer_image_and_goes_back(page: Page, server: Any) -> None:
    image, old = "local:vztmpl/nginx_latest.tar", "local:130/vm-130-disk-1.raw"
    server.world.volumes.append({"volid": image, "content": "vztmpl", "format": "raw", "size": 1})
    server.world.details[130].settings |= {"entrypoint": "nginx", "unused0": f"{old},previous=1"}
    visit(page, "130/resources")
    row(page, "Root volume").get_by_role("button", name="Update image").click()
    page.locator("#field-ostemplate").fill(image)
    assert save(page, server, "Update image") == {"ostemplate": image, "prune": "0"}
    row(page, "Previous image").get_by_role("button", name="Go back").click()
    save(page, server, "Go back")
    assert last_request(server) == ("POST", f"/kvorum{PATH}/revert-image", {"volume": "unused0"})
