"""Runs the counting guest on test servers, as VM 101 with a synchronous job."""

from __future__ import annotations

import time
from collections.abc import Callable

from counting_guest import Report, dump_command, parse_dump, write_image
from lab_servers import LIMIT_S, Server

DUMP = """
import json, socket, sys
with socket.socket(socket.AF_UNIX) as connection:
    connection.connect(f"/run/qemu-server/{sys.argv[2]}.mon")
    dump = {"execute": "human-monitor-command", "arguments": {"command-line": sys.argv[1]}}
    connection.sendall((json.dumps({"execute": "qmp_capabilities"}) + json.dumps(dump)).encode())
    answers = (json.loads(line).get("return") for line in connection.makefile())
    print(next(answer for answer in answers if isinstance(answer, str)))
"""


def counted(
    server: Server, wanted: Callable[[Report], bool] = lambda report: True, vmid: int = 101
) -> Report:
    """Waits for a report of the counting guest. A Linux guest would take all of an emulated server's time."""
    deadline = time.monotonic() + LIMIT_S
    while not (
        (report := parse_dump(server.run("python3", "-Sc", DUMP, dump_command(1), str(vmid))))
        and wanted(report)
    ):
        assert time.monotonic() < deadline, report
    assert not (report.errors or report.damaged)
    return report


def writes_in_sync(source: Server) -> Report:
    """Waits until the guest has flushed writes that no restore point has, and returns its report."""
    source.until("grep -q session /etc/pve/copies/101 && ! grep -q until /etc/pve/copies/101", timeout_s=300)
    source.until("pvesr status --verbose | grep -q '101-0.*is in sync'")
    joined = counted(source).flushed
    return counted(source, lambda report: report.flushed > joined + 5)


def assert_nothing_is_missing(server: Server, last: Report) -> None:
    assert counted(server, lambda report: report.boot != last.boot).found[0] >= last.flushed > 0


def start_in_sync(first: Server, second: Server, storage: str) -> None:
    write_image(first.lab.places.shared / "counting.raw", 1)
    disk = f"{storage}:0,import-from=/mnt/shared/counting.raw,cache=writethrough"
    first.run("qm", "create", "101", "--memory", "32", "--kvm", "0", "--vga", "none", "--virtio0", disk)
    first.run("pvesr", "create-local-job", "101-0", second.name, "--mode", "sync", "--schedule", "2099-1-1")
    first.run("qm", "start", "101")


def cut_the_source(source: Server, target: Server) -> None:
    """HA starts the guest from the replica's present content."""
    for node in (source, target):
        node.run("systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
    source.run("ha-manager", "add", "101")
    source.until(f"ha-manager status | grep -q 'vm:101 ({source.name}, started)'")
    source.until("grep -qx active /sys/class/watchdog/*/state")
    for node in (source, target):
        node.run("sync")  # the test's own files
    last = writes_in_sync(source)
    source.lab.cut(source.name)
    target.until("test -S /run/qemu-server/101.mon", timeout_s=300)
    assert_nothing_is_missing(target, last)
    target.run("ha-manager", "remove", "101")
