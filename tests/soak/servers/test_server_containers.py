"""Tests containers on whole servers, which have the kernel's NBD driver, LVM, and memory of their own."""

from __future__ import annotations

import re
import shutil

import pytest
from lab_servers import Server, add_thin_pools
from lab_tools.vm import PYTHON

from kvorum.devtools.lab.commands import find_deb
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(10800)

CREATE_TWENTY = """
import subprocess, sys
from kvorum.cli.client import Client
from kvorum.cli.follow import follow
from kvorum.core.paths import node_paths

client = Client(node_paths().daemon_socket)
settings = {"rootfs": "local:0.05", "net0": "name=eth0,bridge=vmbr0", "onboot": "1", "start": "1"}
farewell = "echo ::shutdown:/bin/touch /shut-down >>/etc/inittab; kill -HUP 1"
for vmid in map(str, range(200, 220)):
    task = client.call("POST", "/nodes/localhost/lxc", {"vmid": vmid, "ostemplate": sys.argv[1], **settings})
    assert follow(client, task, quiet=False, log_stream=sys.stdout) == 0
    subprocess.run(["lxc-attach", "-n", vmid, "--", "/bin/sh", "-c", farewell], check=True, input=b"")
"""
"""One script, because each start of ``pct`` takes long on an emulated server."""
WRITER = """#!/bin/sh -e
mkdir /numbers
while :; do
    cp /bin/busybox /ballast-$(((n += 1) % 16))
    echo $n | dd of=/numbers/$n conv=fsync status=none
    sync /numbers
    echo $n >>/dev/acknowledged
    sleep 1
done
"""
"""It ends at the first error. Each number has its own block, so no later write repeats a lost one.

/dev is in memory. The ballast is twice as large as the container's memory.
"""
LEAVE_LITTLE_MEMORY = (
    "awk '/MemAvailable/ { print int(($2 / 1024 - 100) / 2) }' /proc/meminfo >/proc/sys/vm/nr_hugepages"
)


def start_twenty(server: Server) -> None:
    assert "lxcbr0" not in server.run("ip", "-brief", "link")
    assert "WARN" not in server.run(PYTHON, "-", server.offer_template(), input=CREATE_TWENTY)


def reboot_with_twenty(server: Server) -> None:
    server.lab.reboot(server.name)
    for vmid in range(200, 220):
        server.until(f"lxc-attach -n {vmid} -- /bin/test -e /shut-down || ! sleep 3", timeout_s=600)
    assert server.run("systemctl", "--failed", "--plain", "--no-legend") == ""
    assert "crashed" not in server.run("journalctl", "--unit", "pvedaemon")


def test_a_server_shuts_twenty_containers_down_and_starts_them_again(make_lab) -> None:
    server = Server(make_lab(Plan(0, servers=1)), "s1")
    server.run("pvenode", "network", "bridge")
    start_twenty(server)
    reboot_with_twenty(server)


def inside(server: Server, script: str, input: str | None = None) -> str:
    shell = ("lxc-attach", "-n", "300", "--set-var", "PATH=/bin", "--", "/bin/sh", "-ec")
    return server.run("timeout", "300", *shell, script, input=input)


def writes_on(server: Server, more: int = 2) -> int:
    """Waits for further acknowledged numbers, and returns the last. A restart would have ended the writer."""
    last = "$(wc -l </dev/acknowledged)"
    return int(inside(server, f"n=$(({last} + {more})); until [ {last} -ge $n ]; do sleep 1; done; echo $n"))


def reclaimed_pages(server: Server) -> int:
    return sum(map(int, re.findall(r"\d+", server.shell("grep -E 'pgsteal_(kswapd|direct)' /proc/vmstat"))))


def back_up_a_thin_volume(server: Server) -> None:
    settings = ("--rootfs", "thin:0.125", "--memory", "16", "--swap", "0", "--start", "1")
    server.run("pct", "create", "300", server.offer_template(), *settings)
    inside(server, "grep '^/dev/nbd.* / ' /proc/mounts; cat >/bin/writer; chmod +x /bin/writer", WRITER)
    log = server.run("vzdump", "300", "--storage", "local", "--compress", "0")
    assert server.run("tar", "-xOf", re.search(r"/\S+\.tar", log)[0], "./bin/writer") == WRITER
    assert "point-" not in server.run("lvs")


def replicate_a_writer(source: Server, target: Server) -> None:
    source.run("pvesr", "create-local-job", "300-0", target.name, "--schedule", "2099-1-1")
    inside(source, ": >/dev/acknowledged; setsid writer >/dev/errors 2>&1 &")
    writes_on(source, 16)
    source.run("pvesr", "run", "300-0")


def take_the_memory(server: Server) -> None:
    """The container is at its limit anyway. Now the node must reclaim too."""
    before = reclaimed_pages(server)
    server.shell(LEAVE_LITTLE_MEMORY)
    writes_on(server)
    assert reclaimed_pages(server) > before


def kill_the_volumes_qemu(server: Server) -> None:
    """The kill waits for a request that the stopped QEMU leaves unanswered."""
    pid = server.run("pgrep", "-x", "ct-volumes").strip()
    server.run("kill", "-STOP", pid)
    server.until("grep -q '[1-9]' /sys/block/nbd*/inflight")
    server.run("pvesm", "alloc", "thin", "301", "vm-301-disk-0", "4M")  # LVM must not wait for that device
    server.run("kill", "-KILL", pid)
    writes_on(server)
    server.run("pvesr", "run", "300-0")
    server.run("timeout", "120", "sync")
    server.shell("echo 0 >/proc/sys/vm/nr_hugepages")


def upgrade(server: Server) -> None:
    shutil.copyfile(find_deb("auto"), server.lab.places.shared / "kvorum.deb")
    daemon = ("systemctl", "show", "--property", "InvocationID", "pvedaemon")
    before = server.run(*daemon)
    server.run("dpkg", "--install", "/mnt/shared/kvorum.deb")
    assert server.run(*daemon) != before
    writes_on(server)


def read_all_from_the_replica(source: Server, target: Server) -> None:
    acknowledged = writes_on(source)
    assert "(changes)" in source.run("pct", "migrate", "300", target.name, "--restart", "1")
    found = inside(target, f"cd /numbers; cat $(seq {acknowledged})").split()
    assert found == [str(number + 1) for number in range(acknowledged)]
    target.run("pct", "stop", "300")
    assert "FILE SYSTEM WAS MODIFIED" not in target.run("pct", "fsck", "300", "--force", "1")
    source.shell("! dmesg | grep -E 'blocked for more than|Out of memory|EXT4-fs error|I/O error'")


def test_a_replicated_container_loses_no_fsync_to_memory_pressure_a_crash_or_an_upgrade(servers) -> None:
    first, second, _ = servers
    add_thin_pools(first, second)
    back_up_a_thin_volume(first)
    replicate_a_writer(first, second)
    upgrade(first)
    take_the_memory(first)
    kill_the_volumes_qemu(first)
    read_all_from_the_replica(first, second)
