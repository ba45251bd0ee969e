"""Tests the permissions that are needed to use a volume in a guest, for every kind and owner of volume.

The operations are: create, set, import, clone, move to another storage, reassign to another guest, and
restore.
"""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

import pytest
from sample_archives import write_archive
from tenants import MINE, THEIRS, Rights, Tenants

from kvorum.api.declaration import Context, Identity
from kvorum.core.errors import KvorumError
from kvorum.guests.operations.restoring import RestoreOptions, Restoring
from kvorum.store import Delete

_VM = "/nodes/{node}/qemu/{vmid}"
FREE, NEVER, ROOT = "free", "never", "root"
COPY, ATTACH = "VM.Clone", "VM.Config.Disk"
NEW = 101
_ON_VMS = ("Config.Disk", "Config.CDROM", "Clone", "Allocate", "Backup")
OWNER = {
    *((f"/vms/{vmid}", f"VM.{name}") for name in _ON_VMS for vmid in (MINE, NEW)),
    *((f"/storage/{name}", "Datastore.AllocateSpace") for name in ("local", "other")),
}  # fmt: skip
STORAGE_RIGHT = ("/storage/local", "Datastore.Allocate")


class Kind(NamedTuple):
    """A kind of volume, and the rights that each use of it needs."""

    volume: str
    attach: str
    """Who may attach the volume as a disk.

    The value is ``FREE``, ``NEVER``, ``ROOT``, or the id of the VM on which the user needs a privilege.
    """
    copy: str
    """Who may copy the volume's data. The values are the same as for ``attach``."""
    disc: str
    """Who may attach the volume as a CD. The values are the same as for ``attach``."""


KINDS = {
    "my disk": Kind("local:100/vm-100-disk-0.raw", FREE, FREE, FREE),
    "another VM's disk": Kind("local:200/vm-200-disk-0.raw", "200", "200", "200"),
    "a template's disk": Kind("local:300/base-300-disk-0.raw", "300", "300", "300"),
    "a disk of no VM": Kind("local:9/vm-9-disk-0.raw", "9", "9", "9"),
    "an ISO image": Kind("local:iso/a.iso", NEVER, NEVER, FREE),
    "a disk image to import": Kind("local:import/a.raw", NEVER, FREE, NEVER),
    "a snippet": Kind("local:snippets/a.sh", NEVER, NEVER, NEVER),
    "a backup": Kind("local:backup/vzdump-qemu-200-2026_03_13-21_00_04.vma.zst", NEVER, NEVER, NEVER),
    "a file of the node": Kind("/etc/shadow", ROOT, ROOT, ROOT),
}


@pytest.fixture
async def tenants(tmp_path: Path) -> Tenants:
    world = Tenants(tmp_path)
    await world.setup()
    file = world.store.read("storage.cfg")
    assert file is not None
    text = file.text.replace("images,iso", "images,iso,import,snippets,backup")
    await world.store.write("storage.cfg", f"{text}\ndir: other\n\tpath {tmp_path}/other\n\tcontent images\n")
    disk = b"\0" * 510 + b"\x55\xaa" + bytes(11776)  # with the mark of a partition table
    for kind in KINDS.values():
        if kind.volume.startswith("local:"):
            folder, _, name = kind.volume.removeprefix("local:").partition("/")
            folders = {"iso": "template/iso", "snippets": "snippets", "import": "import", "backup": "dump"}
            file = tmp_path / "vz" / folders.get(folder, f"images/{folder}") / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(disk)
    return world


async def use_volume(tenants: Tenants, operation: str, volume: str, rights: set[tuple[str, str]]) -> None:
    """Use the volume in ``operation``. Raises ``KvorumError`` if ``rights`` don't allow it."""
    if operation in ("set", "set later", "set as CD"):
        name = f"{'POST' if operation == 'set later' else 'PUT'} {_VM}/config"
        key, more = ("ide2", ",media=cdrom") if operation == "set as CD" else ("scsi1", "")
        await tenants.call(name, rights, **{key: f"{volume}{more}"})
    elif operation in ("create", "create by import"):
        value = f"local:0,import-from={volume}" if operation == "create by import" else volume
        await tenants.call("POST /nodes/{node}/qemu", rights, vmid=NEW, scsi1=value)
    elif operation == "import":
        await tenants.call(f"PUT {_VM}/config", rights, scsi1=f"local:0,import-from={volume}")
    elif operation == "restore":
        await restore(tenants, volume, rights)
    else:
        await tenants.store.write(f"nodes/n1/qemu-server/{MINE}.conf", f"scsi1: {volume},size=12K\n")
        if operation == "clone":
            await tenants.call(f"POST {_VM}/clone", rights, newid=NEW, full=1)
        elif operation == "move":
            await tenants.call(f"POST {_VM}/move_disk", rights, disk="scsi1", storage="other")
        else:
            await tenants.store.write(f"nodes/n1/qemu-server/{NEW}.conf", "memory: 16\n")
            params = {"disk": "scsi1", "target-vmid": NEW}
            await tenants.call(f"POST {_VM}/move_disk", rights, **params)


async def restore(tenants: Tenants, volume: str, rights: set[tuple[str, str]]) -> None:
    """Restores a VM as a backup operator, from a backup that another user may have written."""
    name = f"vzdump-qemu-{MINE}-2026_03_13-21_00_04.vma.zst"
    write_archive(tenants.root / "vz/dump" / name, f"ide2: {volume},media=cdrom\nmemory: 16\n", {})
    node, services = tenants.node, tenants.node.services
    operator = {right for right in rights if right[1] in ("VM.Backup", "Datastore.AllocateSpace")}
    granted = operator | (rights - OWNER)
    ctx = Context(tenants.store, services, Identity("operator@pve"), Rights(granted))
    work = node.services.get(Restoring)
    await work.work(ctx, RestoreOptions(MINE, f"local:backup/{name}", force=True))


OPERATIONS = {
    "create": ("attach", ATTACH),
    "set": ("attach", ATTACH),
    "set later": ("attach", ATTACH),
    "set as CD": ("disc", ATTACH),
    "import": ("copy", COPY),
    "create by import": ("copy", COPY),
    "restore": ("disc", ATTACH),
    "clone": ("attach", COPY),
}
"""For each operation: the field of ``Kind`` that applies, and the privilege needed on the volume's VM."""


@pytest.mark.parametrize("operation", OPERATIONS)
async def test_each_operation_needs_a_right_on_the_volumes_owner(tenants: Tenants, operation: str) -> None:
    field, privilege = OPERATIONS[operation]
    mismatches = []
    for name, kind in KINDS.items():
        required = getattr(kind, field)
        all_rights = {*OWNER, STORAGE_RIGHT, (f"/vms/{THEIRS}", privilege)}
        cases = {"owner": (OWNER, required == FREE)}
        if required in (NEVER, ROOT):
            cases = {"with all rights": (all_rights, False)}
        elif required != FREE:
            cases["with Datastore.Allocate"] = {*OWNER, STORAGE_RIGHT}, True
            cases["with its VM's right"] = {*OWNER, (f"/vms/{required}", privilege)}, required != "9"
            cases["with the right on all VMs"] = {*cases["with its VM's right"][0], ("/vms", privilege)}, True
        for case, (rights, allowed) in cases.items():
            refusal = await outcome(tenants, operation, kind.volume, rights)
            if allowed is (refusal is not None):
                mismatches.append(f"{operation} {name}, {case}: {refusal}")
    assert mismatches == []


async def outcome(tenants: Tenants, operation: str, volume: str, rights: set[tuple[str, str]]) -> str | None:
    """Returns the reason for the refusal, or ``None`` if the call is allowed."""
    before = tenants.store.read(f"nodes/n1/qemu-server/{MINE}.conf")
    assert before is not None
    try:
        await use_volume(tenants, operation, volume, rights)
    except KvorumError as error:
        return f"{type(error).__name__}: {error}"
    finally:
        await tenants.store.write(before.path, before.text)
        if tenants.store.read(f"nodes/n1/qemu-server/{NEW}.conf") is not None:
            await tenants.store.transact([Delete(f"nodes/n1/qemu-server/{NEW}.conf")], who="root@pam")
    return None


@pytest.mark.parametrize("operation", ["move", "give"])
async def test_only_a_guests_own_disk_is_moved_or_reassigned(tenants: Tenants, operation: str) -> None:
    all_rights = {*OWNER, STORAGE_RIGHT, ("/vms/200", ATTACH), ("/vms/200", COPY)}
    assert await outcome(tenants, operation, KINDS["my disk"].volume, OWNER) is None
    for name, kind in KINDS.items():
        if name != "my disk":
            assert await outcome(tenants, operation, kind.volume, all_rights) is not None, name
