"""Follows the README's steps word by word, on a server as Debian's installer leaves it."""

from __future__ import annotations

import os
import re
import shutil
import subprocess

import pytest
from lab_servers import LIMIT_S, Server
from manual import ROOT
from test_boot_from_iso import bootable

from kvorum.lab.commands import find_deb
from kvorum.lab.plan import Plan

pytestmark = [
    pytest.mark.skipif("KVORUM_SOAK" not in os.environ, reason="runs with KVORUM_SOAK=1"),
    pytest.mark.timeout(7200),
]


def type_over_ssh(server: Server, line: str) -> str:
    """Runs a line in an SSH session, answers apt's question with yes, and returns the output."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with server.lab.popen(server.name, ["bash", "-lc", line], **pipes) as session:
        output = session.communicate(b"y\n", timeout=LIMIT_S)[0].decode(errors="replace")
    print(f"{server.name}# {line}\n{output[-3000:]}")
    assert session.returncode == 0, line
    return output


def test_the_steps_for_a_server_give_a_network_and_a_guest_that_survive_a_reboot(make_lab):
    section = (ROOT / "README.md").read_text().partition("## Install it on servers")[2].partition("\n## ")[0]
    install, first_vm = (block.splitlines() for block in re.findall(r"```sh\n(.*?)```", section, re.S))
    server = Server(make_lab(Plan(0, fresh=1)), "d1")
    shutil.copy(find_deb(os.environ.get("KVORUM_LAB_DEB", "auto")), server.lab.places.shared)
    (server.lab.places.shared / "debian.iso").write_bytes(bootable(1))
    server.shell("cp /mnt/shared/*.deb /root")
    server.until("ip -4 route | grep -q default")  # the card appears after the boot has ended

    _, installation, _, problems = (type_over_ssh(server, line) for line in install)
    assert f"https://{server.address}:8006" in installation
    assert "pvenode network bridge" in installation and "pvenode network bridge" not in problems
    type_over_ssh(server, re.search(r"`(pvecm create .*?)`", section)[1])
    server.shell("cp /mnt/shared/debian.iso /var/lib/vz/template/iso/debian.iso")
    for line in first_vm:
        type_over_ssh(server, line)
    server.add_guest_files()
    guest = server.create_guest(101, "--onboot", "1")
    server.run("qm", "stop", "100")  # this guest would ignore the power button for three minutes

    server.lab.reboot(server.name)
    assert server.answers()
    assert f" {server.address}/24 " in server.run("ip", "-brief", "address", "show", "vmbr0")
    server.until("qm status 101 | grep -q running")
    assert server.uses_kvm(100) and server.uses_kvm(101)
    guest.report()
    assert server.run("systemctl", "--failed", "--plain", "--no-legend") == ""
