"""Tests hand-edited files on real nodes: errors are reported, the rest works, and no byte is lost."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from lab_cluster import Cluster


@contextmanager
def replaced_files(cluster: Cluster, files: Mapping[str, bytes]) -> Iterator[None]:
    """Replaces files on n1 during the block."""
    for path, data in files.items():
        cluster.run_ok("n1", "mkdir", "-p", str(Path(path).parent))
        cluster.run("n1", "cp", path, f"/root/{Path(path).name}.before")
        cluster.run_ok("n1", "sh", "-c", f"base64 -d > {path}", input=base64.b64encode(data).decode())
    try:
        yield
    finally:
        for path in files:
            before = f"/root/{Path(path).name}.before"
            cluster.run_ok(
                "n1", "sh", "-c", f"if [ -e {before} ]; then cat {before} > {path}; else rm {path}; fi"
            )
            cluster.run("n1", "rm", before)


def content(cluster: Cluster, path: str) -> bytes:
    return base64.b64decode(cluster.run_ok("n1", "base64", path))


def test_a_bad_section_of_storage_cfg_disables_only_itself_and_is_named_at_once(cluster: Cluster) -> None:
    local = content(cluster, "/etc/pve/storage.cfg").rstrip(b"\n")
    bad = b"\n\nnfs: nas\nserver 192.0.2.5\nexport /vms\n\ndir: alt\n\tpath\t/mnt/alt\n\tcontent iso\n"
    with replaced_files(cluster, {"/etc/pve/storage.cfg": b"\xef\xbb\xbf" + local + bad}):
        message = "'server 192.0.2.5' is not indented; add a tab before it"
        cluster.until("n2", f'journalctl -u pvedaemon | grep -qF "{message}"')
        cluster.until("n3", f'pvesh get /cluster/log --output-format json | grep -qF "{message}"')
        result = cluster.run("n1", "pvesm", "status")
        rows = {line.split()[0]: line.split()[2] for line in result.stdout.splitlines()}
        assert (rows["local"], rows["nas"], rows["alt"]) == ("active", "inactive", "active")
        assert message in result.stderr
        log = json.loads(cluster.run_ok("n1", "pvesh", "get", "/cluster/log", "--output-format", "json"))
        assert len([entry for entry in log if message in entry["msg"]]) == 1
        cluster.run_ok("n1", "pvesm", "remove", "nas")
        assert cluster.run("n1", "pvesm", "status").stderr == ""


def test_mkdir_no_and_is_mountpoint_prevent_creating_the_directory(cluster: Cluster) -> None:
    old = content(cluster, "/etc/pve/storage.cfg").rstrip(b"\n")
    usb = b"\n\ndir: usb\n\tpath /mnt/usb\n\tcontent iso\n\tcontent-dirs iso=isos\n\t%s\n"
    for options, reason in ((b"mkdir no", "does not exist"), (b"is_mountpoint Yes", "is not mounted")):
        with replaced_files(cluster, {"/etc/pve/storage.cfg": old + usb % options}):
            cluster.until("n1", f"pvesm status 2>&1 | grep -q \"storage 'usb'.*{reason}\"")
            assert cluster.run_ok("n1", "pvesm", "path", "usb:iso/x.iso").strip() == "/mnt/usb/isos/x.iso"
            assert cluster.run("n1", "test", "-e", "/mnt/usb").returncode != 0


def test_a_byte_order_mark_and_trailing_blanks_lose_no_permissions_or_options(cluster: Cluster) -> None:
    users = (
        b"\xef\xbb\xbfuser:eva@pve:1:0::::::\nuser:root@pam:1:0::::::\n\nacl:1:/:eva@pve:Administrator:  \n"
    )
    files = {
        "/etc/pve/user.cfg": users,
        "/etc/pve/datacenter.cfg": b"\xef\xbb\xbfkeyboard: de\nlanguage: de\n",
    }
    with replaced_files(cluster, files):
        cluster.until("n1", 'pvesh get /cluster/options --output-format json | grep -q \'"keyboard":"de"\'')
        cluster.until("n1", "pveum user permissions eva@pve | grep -q Sys.Modify")


def test_saving_the_hosts_file_unchanged_keeps_its_bytes(cluster: Cluster) -> None:
    old = b"127.0.0.1 localhost\r\n192.0.2.7\tdrucker # B\xfcro"
    with replaced_files(cluster, {"/etc/hosts": old}):
        hosts = cluster.get("n1", "/nodes/n1/hosts")
        assert isinstance(hosts, dict) and hosts["data"].endswith("Büro")
        cluster.run_ok("n1", "pvesh", "create", "/nodes/n1/hosts", "--data", hosts["data"])
        assert content(cluster, "/etc/hosts") == old


def test_a_network_change_keeps_second_addresses_and_non_utf8_bytes(cluster: Cluster) -> None:
    old = (
        b"# B\xfcro\niface eno1 inet manual\n\nauto vmbr7\niface vmbr7 inet static\n\taddress 192.0.2.10/24\n"
        b"\taddress 192.0.2.11/24\n\tgateway 192.0.2.1\n\tbridge-ports eno1\n"
    )
    with replaced_files(cluster, {"/etc/network/interfaces": old}):
        options = (
            "--type",
            "bridge",
            "--cidr",
            "192.0.2.11/24",
            "--gateway",
            "192.0.2.1",
            "--bridge_ports",
            "eno1",
        )
        cluster.run_ok(
            "n1", "pvesh", "set", "/nodes/n1/network/vmbr7", *options, "--autostart", "1", "--mtu", "1400"
        )
        new = content(cluster, "/etc/network/interfaces.new")
        cluster.run_ok("n1", "pvesh", "delete", "/nodes/n1/network")
    assert new == old + b"\tmtu 1400\n"
