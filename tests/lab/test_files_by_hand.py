"""Tests guest configurations written by hand or by other systems: shown, changed, started and migrated."""

from __future__ import annotations

import base64
import json
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from lab_cluster import Cluster, Maker

pytestmark = pytest.mark.timeout(240)

ODD = (
    b"\xef\xbb\xbf#Server im B\xfcro\xe2\x80\xa8zweite Zeile\r\nboot: \r\ncicustom:  \r\ncores: 1\r\n"
    b"ciuser: Administrator\r\nmemory:\xc2\xa064\r\nnameserver: 192.0.2.1,192.0.2.2\r\nonbot: 1\r\n"
    b"onboot: yes\r\nnet0: virtio=BC:24:11:00:00:01,,bridge=vmbr0,\r\nsockets: 2\r\nsockets: 1\r\n"
    b"tags: web;\r\nvga: none\r\n"
)


def put(cluster: Cluster, node: str, vmid: int, data: bytes) -> None:
    target = f"/etc/pve/qemu-server/{vmid}.conf"
    cluster.say(node, "sh", "-c", f"base64 -d > {target}", input=base64.b64encode(data).decode())


def there(cluster: Cluster, node: str, vmid: int) -> bytes:
    return base64.b64decode(cluster.say(node, "base64", f"/etc/pve/nodes/{node}/qemu-server/{vmid}.conf"))


def test_an_oddly_formatted_configuration_works_and_keeps_its_bytes(cluster: Cluster, guest: Maker) -> None:
    vmid = guest("n1")
    put(cluster, "n1", vmid, ODD)
    shown = cluster.get("n1", f"/nodes/n1/qemu/{vmid}/config")
    assert isinstance(shown, dict)
    assert (shown["onboot"], shown["cores"], shown["tags"]) == (1, 1, "web")
    assert shown["description"] == "Server im Büro\u2028zweite Zeile\n"
    assert "line 8: unknown setting 'onbot'" in shown["kvorum-trouble"]
    cluster.say("n1", "qm", "start", str(vmid))
    assert cluster.status("n1", vmid) == "running"
    cluster.say("n1", "qm", "set", str(vmid), "--name", "web1")
    cluster.say("n1", "qm", "stop", str(vmid))
    cluster.say("n1", "qm", "set", str(vmid), "--cores", "2", "--delete", "onbot")
    cluster.say("n1", "qm", "migrate", str(vmid), "n2")
    expected = ODD.replace(b"cores: 1", b"cores: 2").replace(b"onbot: 1\r\n", b"")
    assert there(cluster, "n2", vmid) == expected.replace(b"nameserver", b"name: web1\r\nnameserver")


def test_an_invalid_required_setting_blocks_only_the_start(cluster: Cluster, guest: Maker) -> None:
    vmid = guest("n1", "--scsi0", "local:0.01")
    disk = json.loads(
        cluster.say("n1", "pvesh", "get", f"/nodes/n1/qemu/{vmid}/config", "--output-format", "json")
    )
    volume = disk["scsi0"].partition(",")[0]
    text = there(cluster, "n1", vmid).replace(b"scsi0: ", b"cpulimit: some\nscsi0: ")
    put(cluster, "n1", vmid, text.replace(b",size=", b",cache=fast,size="))
    said = cluster.fails("n1", "qm", "start", str(vmid))
    assert "cpulimit" in said and f"qm set {vmid} --delete cpulimit" in said
    cluster.say("n1", "qm", "set", str(vmid), "--delete", "cpulimit")
    assert "cache=fast: choose one of" in cluster.fails("n1", "qm", "start", str(vmid))
    cluster.say("n1", "qm", "set", str(vmid), "--scsi0", f"{volume},cache=none")
    cluster.say("n1", "qm", "start", str(vmid))
    cluster.say("n1", "qm", "stop", str(vmid))
    put(cluster, "n1", vmid, text.replace(b",size=", b",cache=fast,size="))
    cluster.say("n1", "qm", "destroy", str(vmid))
    assert cluster.traces("n1", vmid) == [], "its volume is known whatever the line says beside"
