"""Follows the README's steps word by word, on servers as Debian's installer leaves them."""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress

import pytest
from lab_servers import LIMIT_S, Guest, Server, guest_arguments
from lab_terminal import converse
from manual import ROOT

from kvorum.devtools.lab import image
from kvorum.devtools.lab.commands import find_deb
from kvorum.devtools.lab.guest.ring import address_of
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(14400)
SMALL_DISK = "--disk-size 256M"
"""The only addition to README's words. An emulated server would back up 16 GiB for most of an hour."""
PASSWORD = "correct horse"
FIRST_ANSWERS = [
    ("Root's new password", PASSWORD),
    ("again: ", PASSWORD),
    ("Name of this server", ""),
    ("Give guests a network", ""),
    ("Cluster (", "create"),
    ("Name of the cluster", ""),
    ("Type a name from this list", "vdb"),
    ("Type of the storage", ""),
    ("Send problems to", ""),
    ("Carry it out", "yes"),
]


def readme_blocks() -> list[list[str]]:
    section = (ROOT / "README.md").read_text().partition("## Install it on servers")[2].partition("\n## ")[0]
    return [block.splitlines() for block in re.findall(r"```sh\n(.*?)```", section, re.S)]


def type_over_ssh(server: Server, line: str, input: str = "y\n") -> str:
    """Runs a line in an SSH session, and returns the output. The default input answers apt's question."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with server.lab.popen(server.name, ["bash", "-lc", line], **pipes) as session:
        output = session.communicate(input.encode(), timeout=LIMIT_S)[0].decode(errors="replace")
    print(f"{server.name}# {line}\n{output[-3000:]}")
    assert session.returncode == 0, line
    return output


def install(server: Server, lines: list[str]) -> str:
    """Copies the package to a server, types the lines that install it, and returns their output."""
    server.shell("cp /mnt/shared/*.deb /root")
    server.skip_slow_triggers()
    server.until("ip -4 route | grep -q default")  # the card appears after the boot has ended
    return "".join(type_over_ssh(server, line) for line in lines)


def publish_test_guest_as_debian(server: Server, guest: Guest) -> None:
    """Replaces the catalogue's entry by the lab's small guest, which the server serves to itself."""
    folder = server.lab.places.shared / "images"
    folder.mkdir()
    (folder / "guest.qcow2").write_bytes(content := image.build().read_bytes())
    (folder / "SHA256SUMS").write_text(f"{hashlib.sha256(content).hexdigest()}  guest.qcow2\n")
    server.add_guest_files()
    server.shell(
        "cp -r /mnt/shared/images /srv/images\n"
        "systemd-run --collect python3 -m http.server --bind 127.0.0.1 --directory /srv/images 8080"
    )
    server.until("ss -ltn | grep -q 127.0.0.1:8080")
    entry = [
        "image: debian",
        "url http://127.0.0.1:8080/guest.qcow2",
        "checksums SHA256SUMS",
        "user debian",
        "disk virtio0",
        "set vga=none",
        f"set net0=virtio={guest.mac},bridge=vmbr0",
        f"set args={guest_arguments()}",
    ]
    server.run("sh", "-c", "cat > /etc/pve/vm-images.cfg", input="\n\t".join(entry) + "\n")
    guest.add_route()


def assert_protected(server: Server, guest: Guest) -> None:
    """The guest runs from a clone on the pool, and has a snapshot, a backup job and a backup."""
    guest.report()
    assert server.uses_kvm(guest.vmid)
    path = f"/nodes/{server.name}/qemu/{guest.vmid}"
    disk = server.get(f"{path}/config")["virtio0"]
    assert disk.startswith("local-lvm:") and "discard=on" in disk
    assert server.run("lvs", "--noheadings", "-o", "discards", "local-lvm/local-lvm").strip() == "passdown"
    assert "fresh" in {snapshot["name"] for snapshot in server.get(f"{path}/snapshot")}
    (job,) = server.get("/cluster/backup")
    backups = server.get(f"/nodes/{server.name}/storage/{job['storage']}/content")
    assert str(job["vmid"]) == str(guest.vmid) and guest.vmid in {row.get("vmid") for row in backups}


def join_from_a_file(first: Server, second: Server, setup: str) -> None:
    """The second server gets a new name, and its storage in the free space of a volume group."""
    second.install("lvm2")
    second.shell("vgcreate vg0 /dev/vdb; lvcreate --yes --size 1G --name home vg0")
    token = re.search(r"kvorum-join-\S+", first.run("pvecm", "token"))[0]
    answers = f'name = "second"\n[cluster]\ntoken = "{token}"\n[storage]\nvolume-group = "vg0"\n'
    assert "The server is set up" in type_over_ssh(second, f"{setup} --answers -", answers)
    assert "nothing to do" in type_over_ssh(second, f"{setup} --answers -", answers)
    assert "second" in first.run("pvecm", "nodes")
    assert f" {second.address}/24 " in second.run("ip", "-brief", "address", "show", "vmbr0")
    second.until("pvesm status --storage local-lvm-second | grep -qw active")
    assert second.run("lvs", "--noheadings", "-o", "name", "vg0").split() == ["home", "local-lvm-second"]


def test_the_steps_give_a_protected_guest_that_survives_a_reboot_and_a_second_server_joins(make_lab):
    (*installation, setup), (launch,), protection = readme_blocks()
    lab = make_lab(Plan(0, fresh=2))
    first, second, guest = Server(lab, "d1"), Server(lab, "d2"), Guest(lab, 100)
    shutil.copy(find_deb(os.environ.get("KVORUM_LAB_DEB", "auto")), lab.places.shared)
    first.run("usermod", "--password", "*", "root")  # as after an installation with sudo

    output = install(first, installation)
    assert f"https://{first.address}:8006" in output and setup in output
    assert {"root-without-password", "no-bridge"} <= first.problems()
    status, screen = converse(lab, first.name, setup, FIRST_ANSWERS, LIMIT_S)
    assert status == 0 and "ERASE vdb (60 GiB, serial LAB-empty, empty)" in screen and "  vda " not in screen
    assert not {"root-without-password", "no-bridge"} & first.problems()

    publish_test_guest_as_debian(first, guest)
    with ThreadPoolExecutor() as pool:
        # The guest sends no frame unasked, and so would not show its address.
        launched = pool.submit(type_over_ssh, first, f"{launch} {SMALL_DISK}")
        while not launched.done():
            with suppress(AssertionError):
                guest.report(timeout_s=5)
            wait([launched], timeout=1)
    assert address_of(guest.mac) in launched.result()
    for line in protection:
        type_over_ssh(first, line)
    assert_protected(first, guest)

    lab.reboot(first.name)
    assert first.answers()
    assert f" {first.address}/24 " in first.run("ip", "-brief", "address", "show", "vmbr0")
    first.until(f"qm status {guest.vmid} | grep -q running")
    assert_protected(first, guest)
    assert first.run("systemctl", "--failed", "--plain", "--no-legend") == ""
    again = '[cluster]\ncreate = "home"\n[storage]\ndisks = ["LAB-empty"]\n'
    assert "nothing to do" in type_over_ssh(first, f"{setup} --answers -", again)
    first.run("qm", "stop", str(guest.vmid))  # a running guest slows both servers down

    install(second, installation)
    join_from_a_file(first, second, setup)
