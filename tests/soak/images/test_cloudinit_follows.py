"""Follows a guest's instance id and its Windows password through the operations on the guest."""

from __future__ import annotations

import io
import json
import logging
import subprocess
from pathlib import Path

import pycdlib
import pytest
from sample_archives import write_archive
from three_nodes import ThreeNodes

from kvorum.guests.model import node_dns
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.cloudinit import secured
from kvorum.guests.vm.cloudinit.disc import read_disc
from kvorum.guests.vm.cloudinit.documents import PATHS
from kvorum.guests.vm.cloudinit.drive import drive_of

OLD_ID, PASSWORD = "1" * 40, 'Zq7 "mark",ö'
MOVED = """memory: 32
vga: none
name: web
net0: virtio=BC:24:11:00:00:01
ipconfig0: ip=192.0.2.10/24,gw=192.0.2.1
ide2: local:100/vm-100-cloudinit.qcow2,media=cdrom
"""


@pytest.fixture(autouse=True)
def resolv_conf(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "resolv.conf"
    path.write_text("search example.org\nnameserver 192.0.2.53\n")
    monkeypatch.setattr(node_dns, "RESOLV_CONF", path)
    return path


async def move_in(cluster: ThreeNodes, text: str = MOVED) -> None:
    """Copies VM 100 and its drive to n1. Like a drive of Proxmox VE, it has only Rock Ridge's names."""
    iso, meta = pycdlib.PyCdlib(), f"instance-id: {OLD_ID}\n".encode()
    iso.new(interchange_level=3, vol_ident="cidata", rock_ridge="1.09")
    iso.add_fp(io.BytesIO(meta), len(meta), "/META_DATA.;1", rr_name="meta-data")
    iso.write(str(cluster.root / "old.iso"))
    await cluster.store.write("nodes/n1/qemu-server/100.conf", text)
    path = drive(cluster, 100)
    path.parent.mkdir(parents=True)
    subprocess.run(["qemu-img", "convert", "-O", "qcow2", cluster.root / "old.iso", path], check=True)


def drive(cluster: ThreeNodes, vmid: int) -> Path:
    config = cluster.config(vmid)
    volume = config.disks[drive_of(config) or ""].volume
    assert volume is not None
    return cluster.image(cluster.node_of(vmid), volume)


async def written(cluster: ThreeNodes, vmid: int = 100) -> dict[str, str]:
    """Has the drive written, as a start does, and returns its files by kind."""
    await cluster.call("PUT", f"{cluster.vm(vmid)}/cloudinit")
    path, raw = drive(cluster, vmid), cluster.root / "raw"
    assert path.stat().st_mode & 0o077 == 0
    subprocess.run(["qemu-img", "convert", "-U", "-f", path.suffix[1:], path, raw], check=True)
    kinds = {path: key for paths in PATHS.values() for key, path in paths.items()}
    return {kinds[path]: text for path, text in read_disc(raw.read_bytes(), kinds).files.items()}


async def id_of(cluster: ThreeNodes, vmid: int = 100) -> str:
    meta = (await written(cluster, vmid))["meta"]
    id = str(json.loads(meta)["uuid"] if meta[0] == "{" else json.loads(meta.partition(":")[2]))
    assert id in await cluster.call("GET", f"{cluster.vm(vmid)}/cloudinit/dump", {"type": "meta"})
    return id


async def password_of(cluster: ThreeNodes, vmid: int = 100) -> object:
    return json.loads((await written(cluster, vmid))["meta"]).get("admin_pass")


async def change(cluster: ThreeNodes, vmid: int = 100, **settings: object) -> None:
    await cluster.call("PUT", f"{cluster.vm(vmid)}/config", settings)


async def backup(cluster: ThreeNodes) -> str:
    await cluster.run("POST", f"/nodes/{cluster.node_of(100)}/vzdump", {"vmid": 100, "storage": "shared"})
    return str(
        (await cluster.call("GET", "/nodes/n1/storage/shared/content", {"content": "backup"}))[0]["volid"]
    )


async def restore(cluster: ThreeNodes, vmid: int, archive: str, **settings: object) -> str:
    return (await cluster.run("POST", "/nodes/n3/qemu", {"vmid": vmid, "archive": archive, **settings})).log


async def test_the_nodes_name_servers_reach_the_guest_but_not_its_id(
    three_nodes: ThreeNodes, resolv_conf: Path
) -> None:
    cluster = three_nodes
    await cluster.create(
        100, ide2="local:cloudinit", net0="virtio", ipconfig0="ip=192.0.2.10/24", cipassword="a"
    )
    first, id = await written(cluster), await id_of(cluster)
    assert '"192.0.2.53"' in first["network"] and '"example.org"' in first["network"]
    assert first["network"] == await cluster.call(
        "GET", f"{cluster.vm(100)}/cloudinit/dump", {"type": "network"}
    )
    resolv_conf.write_text("nameserver 127.0.0.1\n")
    cluster.patch.setattr(node_dns, "UPSTREAM_FILES", ())
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2"})
    assert "no name server" in (await cluster.run("POST", f"{cluster.vm(100)}/status/start")).log
    own, _, servers = first["user"].partition("manage_resolv_conf")
    assert "192.0.2.53" in servers and (await id_of(cluster), (await written(cluster))["user"]) == (id, own)
    assert "kvorum-instance-id" not in cluster.config(100).settings, "the id is derived, and not stored"
    assert not cluster.store.names("priv/cloudinit"), "only Windows needs the password"


async def test_a_moved_guest_keeps_its_id_until_a_setting_changes(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await move_in(cluster, f"{MOVED}parent: old\n\n[old]\n{MOVED}snaptime: 1\n")
    await change(cluster, net0="virtio=BC:24:11:00:00:01,link_down=1")
    assert await id_of(cluster) == OLD_ID
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot/old/rollback")
    assert await id_of(cluster) == OLD_ID
    await change(cluster, scsi0="local:0.01")
    await restore(cluster, 101, await backup(cluster))
    assert await id_of(cluster, 101) == OLD_ID
    await cluster.run("POST", f"{cluster.vm(100)}/clone", {"newid": 102, "name": "web"})
    await change(cluster, ciuser="other")
    assert len({OLD_ID, await id_of(cluster), await id_of(cluster, 102)}) == 3


@pytest.mark.parametrize(
    "first", ["start", "migration", "backup", "a new address", "a pending MAC", "a change on the old server"]
)
async def test_whatever_comes_first_reads_the_old_drive(three_nodes: ThreeNodes, first: str) -> None:
    cluster = three_nodes
    sections = {
        "a pending MAC": "\n[PENDING]\nnet0: virtio=BC:24:11:00:00:02\n",
        "a change on the old server": "\n[special:cloudinit]\nname: former\n",
    }
    await move_in(cluster, MOVED + sections.get(first, ""))
    if first == "migration":
        await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2"})
    elif first == "backup":
        await change(cluster, scsi0="local:0.01")
        await backup(cluster)
        drive(cluster, 100).unlink()
    elif first == "a new address":
        await change(cluster, ipconfig0="ip=dhcp")
    else:
        assert "WARN: ide2" not in (await cluster.run("POST", f"{cluster.vm(100)}/status/start")).log
    assert (await id_of(cluster) == OLD_ID) == (first in ("start", "migration", "backup"))


async def test_a_missing_drive_is_reported_and_the_user_can_give_the_id(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.store.write("nodes/n1/qemu-server/100.conf", MOVED)
    assert "new SSH host keys" in (await cluster.run("POST", f"{cluster.vm(100)}/status/start")).log
    await change(cluster, **{"kvorum-instance-id": OLD_ID})
    assert await id_of(cluster) == OLD_ID
    await change(cluster, name="other")
    assert await id_of(cluster) != OLD_ID


async def test_a_clone_with_the_same_settings_gets_another_id(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, name="web", ide2="local:cloudinit")
    await cluster.run("POST", f"{cluster.vm(100)}/clone", {"newid": 101})
    await change(cluster, 101, name="web")
    assert await id_of(cluster, 101) != await id_of(cluster)


async def test_a_windows_password_follows_its_guest_and_stays_secret(
    three_nodes: ThreeNodes, caplog: pytest.LogCaptureFixture
) -> None:
    cluster, logs = three_nodes, []
    caplog.set_level(logging.INFO)
    disks = {"ide2": "local:cloudinit", "scsi0": "local:0.01,format=qcow2"}
    await cluster.create(100, ostype="win11", ciuser="Admin", cipassword=PASSWORD, **disks)
    meta = json.loads((await written(cluster))["meta"])
    assert (meta["admin_pass"], meta["meta"]) == (PASSWORD, {"admin_username": "Admin"})
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot", {"snapname": "one"})
    await change(cluster, cipassword="second")
    await change(cluster, cipassword="**********")
    assert await password_of(cluster) == "second"
    await cluster.run("POST", f"{cluster.vm(100)}/clone", {"newid": 101, "snapname": "one"})
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot/one/rollback")
    await cluster.run("POST", f"{cluster.vm(101)}/template")
    await cluster.run("POST", f"{cluster.vm(101)}/clone", {"newid": 102})
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2"})
    logs.append(await restore(cluster, 103, archive := await backup(cluster)))
    assert [await password_of(cluster, vmid) for vmid in (100, 102, 103)] == [PASSWORD] * 3
    for path, parameters in (
        ("config", {}),
        ("pending", {}),
        ("cloudinit", {}),
        ("cloudinit/dump", {"type": "meta"}),
    ):
        logs.append(str(await cluster.call("GET", f"{cluster.vm(100)}/{path}", parameters)))
    logs.append(await cluster.call("GET", "/nodes/n1/vzdump/extractconfig", {"volume": archive}))
    assert "Zq7" not in "".join([*logs, caplog.text, cluster.config(100).document.render()])
    for vmid in (102, 101, 100):
        await cluster.run("DELETE", cluster.vm(vmid))
    await change(cluster, 103, delete="cipassword")
    assert await password_of(cluster, 103) is None
    assert not cluster.store.names("priv/cloudinit")
    assert "a backup holds only the password's hash" in await restore(cluster, 100, archive)
    assert await password_of(cluster) is None
    await restore(cluster, 100, archive, force=True, cipassword="third")
    assert await password_of(cluster) == "third"


async def test_a_plain_password_from_proxmox_ve_leaves_the_configuration(three_nodes: ThreeNodes) -> None:
    cluster, text = three_nodes, f"{MOVED}ostype: win11\ncipassword: {PASSWORD}\n"
    await move_in(cluster, text)
    archive = cluster.root / "shared/dump/vzdump-qemu-100-2026_01_01-00_00_00.vma.zst"
    write_archive(archive, f"{text}sata0: local:100/vm-100-disk-0.raw\n", {"drive-sata0": bytes(65536)})
    log = await restore(cluster, 101, str(archive))
    assert "qm set 101 --kvorum-instance-id ID" in log
    adopted, operations = secured(cluster.store, VmConfig.parse(102, text.replace("100", "102")))
    await cluster.store.transact(operations, who="root@pam")
    await cluster.store.write("nodes/n1/qemu-server/102.conf", adopted.document.render())
    for vmid in (100, 101, 102):
        assert await password_of(cluster, vmid) == PASSWORD
        assert "Zq7" not in cluster.config(vmid).document.render() + log
    assert await id_of(cluster) == OLD_ID
