"""Tests guest configurations written by hand or by other systems: shown, changed, started and migrated."""

from __future__ import annotations

import base64
import json
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(240)

ODD = (
    b"\xef\xbb\xbf#Server im B\xfcro\xe2\x80\xa8zweite Zeile\r\nboot: \r\ncicustom:  \r\ncores: 1\r\n"
    b"ciuser: Administrator\r\nmemory:\xc2\xa064\r\nnameserver: 192.0.2.1,192.0.2.2\r\nonbot: 1\r\n"
    b"onboot: yes\r\nnet0: virtio=BC:24:11:00:00:01,,bridge=vmbr0,\r\nsockets: 2\r\nsockets: 1\r\n"
    b"tags: web;\r\nvga: none\r\n"
)


def write_config(cluster: Cluster, node: str, vmid: int, data: bytes) -> None:
    target = f"/etc/pve/qemu-server/{vmid}.conf"
    cluster.run_ok(node, "sh", "-c", f"base64 -d > {target}", input=base64.b64encode(data).decode())


def read_config(cluster: Cluster, node: str, vmid: int) -> bytes:
    return base64.b64decode(cluster.run_ok(node, "base64", f"/etc/pve/nodes/{node}/qemu-server/{vmid}.conf"))


def test_an_oddly_formatted_configuration_works_and_keeps_its_bytes(
    cluster: Cluster, guest: GuestFactory
) -> None:
    vmid = guest("n1")
    write_config(cluster, "n1", vmid, ODD)
    config = cluster.get("n1", f"/nodes/n1/qemu/{vmid}/config")
    assert isinstance(config, dict)
    assert (config["onboot"], config["cores"], config["tags"]) == (1, 1, "web")
    assert config["description"] == "Server im Büro\u2028zweite Zeile"
    assert "line 8: unknown setting 'onbot'" in config["kvorum-trouble"]
    cluster.run_ok("n1", "qm", "start", str(vmid))
    assert cluster.status("n1", vmid) == "running"
    cluster.run_ok("n1", "qm", "set", str(vmid), "--name", "web1")
    cluster.run_ok("n1", "qm", "stop", str(vmid))
    cluster.run_ok("n1", "qm", "set", str(vmid), "--cores", "2", "--delete", "onbot")
    cluster.run_ok("n1", "qm", "migrate", str(vmid), "n2")
    expected = ODD.replace(b"cores: 1", b"cores: 2").replace(b"onbot: 1\r\n", b"")
    assert read_config(cluster, "n2", vmid) == expected.replace(b"nameserver", b"name: web1\r\nnameserver")


def test_an_invalid_required_setting_blocks_only_the_start(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n1", "--scsi0", "local:0.01")
    disk = json.loads(
        cluster.run_ok("n1", "pvesh", "get", f"/nodes/n1/qemu/{vmid}/config", "--output-format", "json")
    )
    volume = disk["scsi0"].partition(",")[0]
    text = read_config(cluster, "n1", vmid).replace(b"scsi0: ", b"cpulimit: some\nscsi0: ")
    write_config(cluster, "n1", vmid, text.replace(b",size=", b",cache=fast,size="))
    output = cluster.fails("n1", "qm", "start", str(vmid))
    assert "cpulimit" in output and f"qm set {vmid} --delete cpulimit" in output
    cluster.run_ok("n1", "qm", "set", str(vmid), "--delete", "cpulimit")
    assert "cache=fast: choose one of" in cluster.fails("n1", "qm", "start", str(vmid))
    cluster.run_ok("n1", "qm", "set", str(vmid), "--scsi0", f"{volume},cache=none")
    cluster.run_ok("n1", "qm", "start", str(vmid))
    cluster.run_ok("n1", "qm", "stop", str(vmid))
    write_config(cluster, "n1", vmid, text.replace(b",size=", b",cache=fast,size="))
    cluster.run_ok("n1", "qm", "destroy", str(vmid))
    assert cluster.traces("n1", vmid) == [], "the volume is removed despite the invalid option"
