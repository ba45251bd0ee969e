"""Moves a server with twenty VMs and real qcow2 disks into a cluster, and looks for VMs that can't start."""

from __future__ import annotations

import io
import shutil
import subprocess
from pathlib import Path

import pycdlib
import pytest
from old_server import SYSTEM, make_tree, run_script, vm
from three_nodes import ThreeNodes, until

from kvorum.core.errors import KvorumError, NoQuorum, PermissionDenied
from kvorum.guests.lifecycle import start_problems
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.volumes.unfinished import Note, Unfinished
from kvorum.workflows.pve_import.hold import RECORD, Hold, Waiting, encode

MOVE, VMIDS = "/kvorum/move-in", range(100, 120)
KVORUM_VM = "/kvorum/nodes/n1/qemu"
BACKUP = "vzdump-qemu-100-2026_01_0{}-03_04_05.vma"


def old_server(root: Path) -> Path:
    """Returns the archive of a server whose disks are in ``root / "nas"``."""
    nas, disk = root / "nas", root / "disk.qcow2"
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", disk, "1M"], check=True)
    subprocess.run(["qemu-io", "-c", "write -q -P 7 64k 64k", disk], check=True)
    names = [f"images/{vmid}/vm-{vmid}-disk-0.qcow2" for vmid in (*VMIDS, 200)]
    for name in (*names, "images/100/vm-100-disk-1.qcow2", *(f"dump/{BACKUP.format(day)}" for day in (1, 2))):
        (nas / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(disk, nas / name)
    image = pycdlib.PyCdlib()
    image.new(vol_ident="cidata", rock_ridge="1.09")
    for name, data in (("meta", b"instance-id: " + b"1" * 40 + b"\n"), ("user", b"#cloud-config\n")):
        image.add_fp(io.BytesIO(data), len(data), f"/{name.upper()}.;1", rr_name=f"{name}-data")
    image.write(str(nas / "images/104/vm-104-cloudinit.raw"))
    more = {
        104: "ide2: nas:104/vm-104-cloudinit.raw,media=cdrom\n",
        100: "ide2: nas:100/vm-100-cloudinit.qcow2,media=cdrom\nunused0: nas:100/vm-100-disk-1.qcow2\n"
        "ostype: win11\ncipassword: secret-of-windows\n",
        101: "ide2: local:iso/debian.iso,media=cdrom\n",
        102: "hookscript: local:snippets/hook.sh\n",
    }
    local = root / "n1/state/vz"
    store = {f"nodes/pve1/qemu-server/{vmid}.conf": vm(vmid, "nas", more.get(vmid, "")) for vmid in VMIDS} | {
        "nodes/pve1/lxc/200.conf": "rootfs: nas:200/vm-200-disk-0.qcow2\n",
        "storage.cfg": f"dir: local\n\tpath {local}\n\n"
        f"dir: nas\n\tpath {nas}\n\tshared 1\n\tcontent images,backup\n",
        "ha/resources.cfg": "vm: 119\n\tstate started\n",
        "jobs.cfg": "vzdump: nightly\n\tschedule 21:00\n\tall 1\n\tstorage nas\n",
    }
    system = SYSTEM | {f"{local.relative_to('/')}/snippets/hook.sh": "#!/bin/sh\n"}
    return run_script(make_tree(root / "old", store, system))[0]


def contents(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


async def cannot_start(cluster: ThreeNodes) -> dict[int, str]:
    problems = await start_problems.find(cluster["n1"].service(GuestManager))
    assert len({problem.object for problem in problems}) == len(problems), "one cause has one entry"
    return {int(problem.object.id): f"{problem.message} {problem.remedy}" for problem in problems}


async def test_no_volume_changes_until_the_move_is_confirmed(three_nodes: ThreeNodes) -> None:
    cluster, source = three_nodes, {"archive": str(old_server(three_nodes.root))}
    nas, before = cluster.root / "nas", contents(cluster.root / "nas")
    assert "VMs: 100, 101" in await cluster.call("POST", f"{MOVE}/plan", source)
    with pytest.raises(KvorumError):
        await cluster.call("POST", MOVE, source)
    assert not cluster.store.guests()
    assert (await cluster.run("POST", MOVE, source | {"yes": 1})).status == "OK"
    assert "secret-of-windows" not in cluster.config(100).document.render()
    assert "secret-of-windows" in cluster.store.read("priv/cloudinit/100").text
    assert [problem.code for problem in await Hold(cluster["n1"].store).problems()] == ["move-unconfirmed"]
    assert list(await cannot_start(cluster)) == [101]

    await cluster.create(900, "n2", scsi0="nas:0.001", scsi1="nas:103/vm-103-disk-0.qcow2")
    guest, content = cluster.vm(100), "/nodes/n2/storage/nas/content/nas:"
    refused = [
        ("POST", f"{guest}/status/start", {"skiplock": 1}),
        ("POST", f"{guest}/snapshot", {"snapname": "one"}),
        ("POST", f"{guest}/clone", {"newid": 901}),
        ("POST", f"{guest}/migrate", {"target": "n2"}),
        ("POST", f"{guest}/config", {"scsi1": "nas:1"}),
        ("POST", f"{guest}/config", {"delete": "unused0"}),
        ("PUT", f"{guest}/resize", {"disk": "scsi0", "size": "+1M"}),
        ("PUT", f"{guest}/cloudinit", {}),
        ("DELETE", guest, {}),
        ("DELETE", f"{content}100/vm-100-disk-0.qcow2", {"force": 1}),
        ("DELETE", f"{content}200/vm-200-disk-0.qcow2", {"force": 1}),
        ("DELETE", f"{content}backup/{BACKUP.format(1)}", {}),
        ("PUT", f"{content}backup/{BACKUP.format(1)}", {"notes": "new", "protected": 1}),
        ("POST", f"{cluster.vm(900)}/status/start", {}),
        ("PUT", f"{cluster.vm(900)}/resize", {"disk": "scsi1", "size": "+1M"}),
    ]
    for verb, path, parameters in refused:
        with pytest.raises(KvorumError, match="may still use it"):
            await cluster.run(verb, path, parameters)
            pytest.fail(f"{verb} {path} is not refused")
    for verb, path, parameters in (
        ("POST", "/nodes/n1/startall", {}),
        ("DELETE", "/nodes/n2/storage/nas/prunebackups", {"prune-backups": "keep-last=1"}),
    ):
        assert "may still use it" in (await cluster.wait(await cluster.call(verb, path, parameters))).log
    await cluster.run("POST", f"{cluster.vm(101)}/config", {"ide2": "none,media=cdrom"})
    await cluster.run("POST", f"{guest}/config", {"ciuser": "anna"})
    await cluster.run("DELETE", cluster.vm(900))
    await cluster["n1"].restart_daemon()
    assert (
        contents(nas) == before and not any(map(cluster.runs_on, VMIDS)) and not await cannot_start(cluster)
    )

    assert "vm:119" in await cluster.call("GET", f"{MOVE}/confirm")
    await cluster.run("POST", f"{MOVE}/confirm", {"yes": 1})
    assert "1" * 40 in cluster.config(104).text("kvorum-instance-id")
    await until(lambda: cluster.runs_on(119))
    for vmid in (100, 102):
        await cluster.run("POST", f"{cluster.vm(vmid)}/status/start")
    disk = nas / "images/102/vm-102-disk-0.qcow2"
    subprocess.run(["qemu-io", "-r", "-U", "-c", "read -q -P 7 64k 64k", disk], check=True)
    with pytest.raises(KvorumError, match="CT 200 has it as rootfs"):
        await cluster.run("DELETE", f"{content}200/vm-200-disk-0.qcow2")
    assert not await Hold(cluster["n1"].store).problems()


async def test_nothing_waits_to_remove_a_volume_on_hold(three_nodes: ThreeNodes) -> None:
    cluster, nas = three_nodes, three_nodes.root / "nas"
    await cluster.create(105, scsi0="local:0.001")  # the old VM 105 is left out
    await cluster.run("POST", MOVE, {"archive": str(old_server(cluster.root)), "yes": 1})
    backup = {"vmid": "105", "storage": "local", "notes-template": "own", "prune-backups": "keep-last=1"}
    assert (await cluster.run("POST", "/nodes/n1/vzdump", backup)).status == "OK"
    shutil.copyfile(cluster.root / "disk.qcow2", nas / "images/106/vm-106-state-suspend-2026-01-02.raw")
    for vmid, more in (
        (106, "lock: suspended\nvmstate: nas:106/vm-106-state-suspend-2026-01-02.raw\n"),
        (107, "[PENDING]\ndelete: !scsi0\n"),
    ):
        await cluster.store.write(f"nodes/n1/qemu-server/{vmid}.conf", vm(vmid, "nas", more))
    await cluster.run("POST", f"{cluster.vm(105)}/config", {"scsi1": "nas:105/vm-105-disk-0.qcow2"})
    await cluster.create(900)
    before, unfinished = contents(nas), cluster["n1"].service(Unfinished)
    for verb, path, parameters in (
        ("POST", f"{cluster.vm(104)}/config", {"delete": "ide2"}),
        ("POST", f"{cluster.vm(104)}/config", {"ide2": "none,media=cdrom"}),
        ("PUT", f"{cluster.vm(104)}/unlink", {"idlist": "ide2"}),
        ("POST", f"{KVORUM_VM}/106/unlock", {}),
        ("POST", f"{cluster.vm(107)}/config", {"cores": 2}),
        ("PUT", f"{cluster.vm(105)}/unlink", {"idlist": "scsi1", "force": 1}),
        ("POST", f"{cluster.vm(105)}/move_disk", {"disk": "scsi1", "target-vmid": 900}),
        ("DELETE", cluster.vm(105), {}),
        ("DELETE", "/storage/nas", {}),
    ):
        with pytest.raises(KvorumError, match="may still use it"):
            await cluster.run(verb, path, parameters)
            pytest.fail(f"{verb} {path} {parameters} is not refused")
    with pytest.raises(KvorumError, match="may still use it"):
        await cluster["n1"].service(GuestManager).break_disk_locks(105, print)
    await cluster.run("POST", f"{cluster.vm(107)}/config", {"revert": "scsi0"})
    await cluster.store.write("nodes/n1/qemu-server/105.conf", "scsi0: nas:108/vm-108-disk-0.qcow2\n")
    await cluster.run("DELETE", cluster.vm(105), {"destroy-unreferenced-disks": 1})
    assert not await unfinished.interrupted()

    # An operation on an earlier VM 104 has left this record before the move.
    with unfinished._intents.operation("104-earlier") as intent:
        intent.write(Note(vmid=104, purpose="destroy", volumes=("nas:104/vm-104-cloudinit.raw",)))
    storages = cluster.store.read("storage.cfg").text
    await cluster.call("DELETE", MOVE)
    await cluster.store.write("storage.cfg", storages)
    await unfinished.recover_interrupted()
    assert contents(nas) == before and not await unfinished.interrupted()


async def test_a_linked_clone_starts_while_its_template_is_on_hold(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.001,format=qcow2")
    await cluster.run("POST", f"{cluster.vm(100)}/template")
    await cluster.run("POST", f"{cluster.vm(100)}/clone", {"newid": 101})
    await cluster.store.write(RECORD.format(node="n1"), encode(Waiting("pve2", frozenset({100}))).decode())
    await cluster.run("POST", f"{cluster.vm(101)}/status/start")
    assert cluster.runs_on(101)


async def test_a_move_needs_root_and_quorum_and_can_be_cancelled(three_nodes: ThreeNodes) -> None:
    cluster, source = three_nodes, {"archive": str(old_server(three_nodes.root)), "yes": 1}
    before = contents(cluster.root / "nas")
    await cluster.store.write("user.cfg", "user:anna@pve:1:0::::::\nacl:1:/:anna@pve:Administrator:\n")
    with pytest.raises(PermissionDenied):
        await cluster.call("POST", MOVE, source, user="anna@pve")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cluster["n1"].store, "transact", lambda *given, **named: _lose_quorum())
        with pytest.raises(KvorumError, match="lost"):
            await cluster.run("POST", MOVE, source)
    assert not cluster.store.guests()
    await cluster.run("POST", MOVE, source)
    with (cluster.root / "old/etc/pve/nodes/pve1/qemu-server/103.conf").open("a") as file:
        file.write("cores: 3\n")
    Path(source["archive"]).unlink()
    run_script(cluster.root / "old")
    await cluster.run("POST", MOVE, source)
    assert cluster.config(103).text("cores") == "3"
    assert "119" in await cluster.call("DELETE", MOVE)
    assert not cluster.store.guests() and contents(cluster.root / "nas") == before


async def _lose_quorum() -> None:
    raise NoQuorum("the quorum is lost")


async def test_the_list_names_exactly_the_stopped_vms_that_cannot_start(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.001", ide2="local:cloudinit")
    (cluster["n1"].paths.state / "vz/snippets/hook.sh").write_text("#!/bin/sh\n")
    (cluster["n1"].paths.state / "vz/snippets/hook.sh").chmod(0o755)
    storages = cluster.store.read("storage.cfg").text
    await cluster.store.write("storage.cfg", f"{storages}\ndir: off\n\tpath /nowhere\n\tdisable\n")
    healthy = (
        "ide2: none,media=cdrom",
        "ide2: local:102/vm-102-cloudinit.qcow2,media=cdrom",
        "unused0: gone:vm-103-disk-0\n[old]\nide2: local:iso/gone.iso,media=cdrom",
        "ide2: local:iso/gone.iso,media=cdrom\n[PENDING]\nide2: none,media=cdrom",
        "template: 1\nide2: local:iso/gone.iso,media=cdrom",
        "lock: create\nscsi0: local:106/vm-106-disk-0.raw",
        "hookscript: local:snippets/hook.sh\nscsi0: off:107/vm-107-disk-0.raw",
        "hookscript: local:snippets/hook.sh\nscsi0: /dev/mapper/opened\nscsi1: /mnt/mounted/disk.raw",
    )
    broken = {
        "ide2: local:iso/gone.iso,media=cdrom": "qm set 200 --ide2 none,media=cdrom",
        "scsi0: local:201/vm-201-disk-0.raw": "restore a backup",
        "scsi0: gone:vm-202-disk-0": "pvesm add",
        "scsi0: off:203/vm-203-disk-0.raw": "pvesm set off --disable 0",
        "scsi0: /dev/disk/by-id/gone": "connect it",
        "ivshmem: size=8": "remove it",
        "hookscript: local:snippets/gone.sh": "copy it",
        "machine: pc-i440fx-0.1": "--machine",
        "cpu: custom-gone": "custom-gone",
        "memory: much": "memory",
        "citype: opennebula\nide2: local:210/vm-210-cloudinit.qcow2,media=cdrom": "nocloud",
        "hookscript: local:snippets/hook.sh\nscsi1: /dev/disk/by-id/ata-gone,size=4T": "connect it",
        "scsi1: /nowhere/disk.raw": "connect it",
        "serial0: /dev/ttyUSB77": "connect it",
    }
    for vmid, text in (*enumerate(healthy, 101), *enumerate(broken, 200)):
        await cluster.store.write(f"nodes/n1/qemu-server/{vmid}.conf", f"{text}\n")
    found = await cannot_start(cluster)
    assert list(found) == list(range(200, 200 + len(broken)))
    for vmid, words in enumerate(broken.values(), 200):
        assert words.lower() in found[vmid].lower()
        with pytest.raises(KvorumError, match=words if words == "connect it" else None):
            await cluster.run("POST", f"{cluster.vm(vmid)}/status/start")


async def test_the_remedy_for_a_lost_disk_is_its_replica(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0="local:0.001,format=qcow2")
    await three_nodes.replicate(100, "n2")
    await until(lambda: three_nodes["n1"].service(GuestManager).gate.other_copies(100))
    three_nodes.image("n1", three_nodes.config(100).disks["scsi0"].volume).unlink()
    text = (await cannot_start(three_nodes))[100]
    assert "pvesr" in text and "detach" not in text
