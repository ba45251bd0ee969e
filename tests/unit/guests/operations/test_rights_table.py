"""The table of rights: every setting, with every privilege, on every way into a guest.

The ways are the gate's kinds. A new kind fails here until it has a row in ``WAYS`` or ``BRINGS_NOTHING``.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest
from guests_world import Lines
from sample_archives import write_archive
from setting_samples import ROOT, family, samples
from tenants import MINE, THEIRS, Rights, Tenants

from kvorum.api.access.rights.privileges import PRIVILEGES
from kvorum.api.declaration import Context, Identity, Work
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.guests.model.gate import Kind
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.rights import Request, check_rights
from kvorum.guests.operations.rights.requests import CHECKS

NEW = 101
VM, CREATE = "/nodes/{node}/qemu/{vmid}", "POST /nodes/{node}/qemu"
BACKUP = f"vzdump-qemu-{MINE}-2026_03_13-21_00_04.vma"
ON_VMS = sorted(name for name in PRIVILEGES if name.startswith("VM."))
ELSEWHERE = {
    "net": ("/sdn/zones/localnetwork/vmbr0", "SDN.Use"),
    "cicustom": ("/storage/local", "Datastore.Allocate"),
}
SPACE = ("/storage/local", "Datastore.AllocateSpace")
ALL = {(f"/vms/{vmid}", name) for vmid in (MINE, NEW) for name in ON_VMS} | {SPACE, ELSEWHERE["net"]}
BARE = VmConfig.parse(MINE, "")
Settings = dict[str, str]


class Way(NamedTuple):
    """One way in which settings or volumes get into a guest."""

    kind: Kind
    method: str
    parameters: dict[str, object]
    request: Callable[[Settings], Request] | None = None
    """Returns the request that brings these settings. ``None`` for a way that brings only disks."""
    opened_by: tuple[str, ...] = ()
    """The privileges on the guest that allow any setting, besides the setting's own."""
    by_setting: bool = False
    """Whether the setting's own privilege allows it."""
    given: tuple[tuple[str, str], ...] = ()
    """The rights that the way needs on other guests, or for any setting."""
    unchecked: tuple[str, ...] = ()
    """The settings that pass without root, or without a right on what they name."""


RESTORE = {"archive": f"local:backup/{BACKUP}", "storage": "local"}
WAYS = {
    "create": Way(
        Kind.CREATE,
        CREATE,
        {"vmid": NEW},
        lambda new: Request(Kind.CREATE, MINE, chosen=new),
        ("VM.Allocate",),
    ),
    "set": Way(
        Kind.CONFIGURE,
        f"PUT {VM}/config",
        {"cores": 2},
        lambda new: Request(Kind.CONFIGURE, MINE, BARE, chosen=new),
        by_setting=True,
    ),
    "clone": Way(
        Kind.CLONE,
        f"POST {VM}/clone",
        {"newid": NEW},
        lambda new: Request(Kind.CLONE, NEW, inherited=new, source=MINE),
        ("VM.Clone",),
        given=((f"/vms/{NEW}", "VM.Allocate"),),
        unchecked=("hookscript", "cicustom"),
    ),
    "restore as new": Way(
        Kind.RESTORE,
        CREATE,
        {"vmid": NEW, **RESTORE},
        lambda new: Request(Kind.RESTORE, MINE, inherited=new),
        ("VM.Allocate",),
    ),
    "overwrite with its own backup": Way(
        Kind.RESTORE,
        CREATE,
        {"force": 1, **RESTORE},
        lambda new: Request(Kind.RESTORE, MINE, BARE, inherited=new, source=MINE),
        ("VM.Allocate", "VM.Backup"),
    ),
    "overwrite with another backup": Way(
        Kind.RESTORE,
        CREATE,
        {"force": 1, **RESTORE},
        lambda new: Request(Kind.RESTORE, MINE, BARE, inherited=new),
        ("VM.Allocate",),
    ),
    "set while overwriting": Way(
        Kind.RESTORE,
        CREATE,
        {"force": 1, "cores": 2, **RESTORE},
        lambda new: Request(Kind.RESTORE, MINE, BARE, chosen=new, source=MINE),
        ("VM.Allocate",),
        by_setting=True,
        given=((f"/vms/{MINE}", "VM.Backup"),),
    ),
    "roll back": Way(
        Kind.ROLLBACK,
        f"POST {VM}/snapshot/{{snapname}}/rollback",
        {"snapname": "one"},
        lambda new: Request(Kind.ROLLBACK, MINE, BARE, inherited=new),
        ("VM.Snapshot", "VM.Snapshot.Rollback"),
    ),
    "test a backup": Way(
        Kind.RESTORE, "POST /kvorum/nodes/{node}/restore-test", {"volume": RESTORE["archive"]}
    ),
    "clone a copy": Way(Kind.CLONE, "POST /kvorum/copies/{vmid}/clone", {"copy": "disks", "newid": NEW}),
    "roll back to a point": Way(
        Kind.ROLLBACK_TO_POINT,
        "POST /kvorum/nodes/{node}/replication/{id}/rollback",
        {"id": "100-0", "point": "0" * 16},
    ),
    "recover on any node": Way(Kind.TAKE_OVER, "POST /kvorum/copies/{vmid}/recover", {"copy": "disks"}),
    "recover": Way(Kind.TAKE_OVER, "POST /kvorum/nodes/{node}/copies/{vmid}/recover", {"copy": "disks"}),
    "resize": Way(Kind.RESIZE, f"PUT {VM}/resize", {"disk": "scsi0", "size": "+1M"}),
    "move a disk": Way(Kind.MOVE_DISK, f"POST {VM}/move_disk", {"disk": "scsi0", "storage": "local"}),
    "reassign a disk": Way(
        Kind.REASSIGN_DISK, f"POST {VM}/move_disk", {"disk": "scsi0", "target-vmid": THEIRS}
    ),
    "import a disk": Way(
        Kind.IMPORT_DISK, f"POST /kvorum{VM}/import-disk", {"source": "/a", "storage": "local"}
    ),
    "update an image": Way(
        Kind.CHANGE_IMAGE,
        "POST /kvorum/nodes/{node}/lxc/{vmid}/update-image",
        {"vmid": 777, "ostemplate": "a"},
    ),
    "revert an image": Way(
        Kind.CHANGE_IMAGE, "POST /kvorum/nodes/{node}/lxc/{vmid}/revert-image", {"vmid": 777}
    ),
    "migrate": Way(Kind.MIGRATE, f"POST {VM}/migrate", {"target": "n2"}),
}
BRINGS_NOTHING = {
    Kind.START, Kind.STOP, Kind.SHUTDOWN, Kind.REBOOT, Kind.RESET, Kind.SUSPEND, Kind.RESUME, Kind.HIBERNATE,
    Kind.TEMPLATE, Kind.DESTROY, Kind.CLOUDINIT, Kind.UNLOCK, Kind.BREAK_DISK_LOCKS, Kind.SNAPSHOT,
    Kind.DELETE_SNAPSHOT, Kind.DESCRIBE_SNAPSHOT, Kind.BACKUP, Kind.READ_DISKS, Kind.CLEAN_UP, Kind.UNFREEZE,
    Kind.DEPART, Kind.RESCAN, Kind.REPLUG, Kind.TRIM, Kind.FILE_SYSTEMS,
}  # fmt: skip
"""The kinds in which no user chooses a setting, a volume or a storage. Only root may run ``RESCAN``."""


@pytest.fixture
async def tenants(tmp_path: Path) -> Tenants:
    world = Tenants(tmp_path)
    await world.setup()
    await world.store.write("storage.cfg", f"dir: local\n\tpath {tmp_path}/vz\n\tcontent images,backup\n")
    write_archive(tmp_path / "vz/dump" / BACKUP, "memory: 16\n", {}, compress="")
    return world


async def call(tenants: Tenants, way: Way, rights: set[tuple[str, str]], **more: object) -> object:
    return await tenants.call(way.method, rights, **{**way.parameters, **more})


async def finish(work: object) -> Lines:
    assert isinstance(work, Work)
    await work.run(log := Lines())
    return log


def test_each_kind_of_operation_is_a_way_or_brings_nothing() -> None:
    assert {way.kind for way in WAYS.values()} == CHECKS.keys() == set(Kind) - BRINGS_NOTHING


@pytest.mark.parametrize("name", WAYS)
async def test_each_way_passes_the_check_of_its_kind(
    tenants: Tenants, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    def refuse(ctx: Context, request: Request) -> None:
        raise PermissionDenied("the check has run")

    async def disks_are_fine(*arguments: object) -> None:
        return

    monkeypatch.setitem(CHECKS, WAYS[name].kind, refuse)
    monkeypatch.setattr("kvorum.guests.operations.snapshots.disks.Disks.check_rollback", disks_are_fine)
    monkeypatch.setattr(
        "kvorum.guests.operations.migration.migrations.Migrations.submit", lambda *arguments: None
    )
    await tenants.store.write("replication.cfg", "local: 100-0\n\ttarget n2\n")
    await tenants.store.write(f"nodes/n1/qemu-server/{MINE}.conf", "memory: 16\n\n[one]\nmemory: 32\n")
    await tenants.store.write("nodes/n1/lxc/777.conf", "unprivileged: 1\n")
    with pytest.raises(PermissionDenied, match="the check has run"):
        await call(tenants, WAYS[name], ALL)


@pytest.mark.parametrize("name", [name for name, way in WAYS.items() if way.request])
async def test_each_setting_needs_its_rights_on_each_way(tenants: Tenants, name: str) -> None:
    way, mismatches = WAYS[name], []
    assert way.request is not None

    def allows(request: Request, rights: set[tuple[str, str]]) -> bool:
        try:
            check_rights(
                Context(tenants.store, tenants.node.services, Identity("a@pve"), Rights(rights)), request
            )
        except PermissionDenied:
            return False
        return True

    for key, (needs, value) in samples().items():
        request, other = way.request({key: value}), ELSEWHERE.get(family(key))
        for privilege in ON_VMS:
            rights = {(f"/vms/{MINE}", privilege), SPACE, *way.given}
            opened = privilege in way.opened_by or (way.by_setting and privilege == needs)
            expected = opened and (needs != ROOT or key in way.unchecked)
            if allows(request, rights | {other or SPACE}) != expected:
                mismatches.append(f"{key} with {privilege}")
            if other and allows(request, rights) != (expected and key in way.unchecked):
                mismatches.append(f"{key} with {privilege}, without {other}")
    for drive in ("local:200/vm-200-disk-0.raw", "local:9/vm-9-pvc.raw", "/dev/sda"):
        if allows(way.request({"scsi1": drive}), ALL | {("/vms/9", name) for name in ON_VMS}):
            mismatches.append(drive)
    assert mismatches == []


@pytest.mark.parametrize("name", ["create", "clone", "restore as new", "clone a copy"])
async def test_a_new_guest_joins_a_pool_only_with_a_right_on_it(tenants: Tenants, name: str) -> None:
    await tenants.store.write("user.cfg", "pool:theirs::::\n")
    with pytest.raises(PermissionDenied, match=r"/pool/theirs, VM\.Allocate"):
        await call(tenants, WAYS[name], ALL, pool="theirs")


async def test_a_restore_neither_adds_nor_removes_roots_settings(tenants: Tenants) -> None:
    way, operator = WAYS["overwrite with its own backup"], {(f"/vms/{MINE}", "VM.Backup"), SPACE}
    write_archive(tenants.root / "vz/dump" / BACKUP, "args: -S\nmemory: 16\n", {}, compress="")
    with pytest.raises(PermissionDenied, match="only root can set or remove 'args"):
        await call(tenants, way, operator)
    roots = {"args": "-S", "hookscript": "local:snippets/a"}
    await tenants.node.manager.registry.edit(MINE, roots, who="root@pam")
    log = await finish(await call(tenants, way, operator))
    assert {**roots, "memory": "16"}.items() <= tenants.settings(MINE).items()
    assert "hookscript: the VM keeps this setting" in log.text and "args" not in log.text
    with pytest.raises(PermissionDenied, match=r"/vms/200, VM\.Allocate"):
        await call(tenants, way, {*operator, (f"/vms/{THEIRS}", "VM.Backup")}, vmid=THEIRS)


@pytest.mark.parametrize("text", ["args: -S\n\n[one]\ncores: 1\n", "cores: 1\n\n[one]\nusb0: host=1-2\n"])
async def test_a_rollback_neither_adds_nor_removes_roots_settings(tenants: Tenants, text: str) -> None:
    path = f"nodes/n1/qemu-server/{MINE}.conf"
    await tenants.store.write(path, text)
    with pytest.raises(PermissionDenied, match="only root can roll VM 100 back"):
        await call(tenants, WAYS["roll back"], ALL)
    await tenants.store.write(path, "args: -S\ncores: 2\n\n[one]\nargs: -S\ncores: 1\n")
    await call(tenants, WAYS["roll back"], {(f"/vms/{MINE}", "VM.Snapshot.Rollback")})


async def test_the_settings_of_a_restore_are_prepared_and_its_password_is_masked(tenants: Tenants) -> None:
    way = WAYS["restore as new"]
    write_archive(tenants.root / "vz/dump" / BACKUP, "cipassword: $5$hash\nmemory: 16\n", {}, compress="")
    with pytest.raises(ParameterError, match="the disks come from the backup"):
        await call(tenants, way, ALL, cdrom="local:200/vm-200-disk-0.raw")
    await finish(await call(tenants, way, ALL, cipassword="SECRET", vmgenid="1", net0="virtio,bridge=vmbr0"))
    settings = tenants.settings(NEW)
    assert "SECRET" not in settings["cipassword"] and len(settings["vmgenid"]) == 36
    assert re.match(r"virtio=BC:24:11", settings["net0"])
    text = await tenants.call("GET /nodes/{node}/vzdump/extractconfig", ALL, volume=RESTORE["archive"])
    assert text == "cipassword: **********\nmemory: 16\n"


@pytest.mark.parametrize("may_change", [False, True])
async def test_a_restore_removes_a_filter_only_with_the_right_to(tenants: Tenants, may_change: bool) -> None:
    card, rules = "virtio=BC:24:11:00:00:01,bridge=vmbr0", f"firewall/{MINE}.fw"
    write_archive(
        tenants.root / "vz/dump" / BACKUP, f"net0: {card}\nnet1: {card},firewall=0\n", {}, compress=""
    )
    await tenants.node.manager.registry.edit(MINE, {"net0": f"{card},firewall=1"}, who="root@pam")
    await tenants.store.write(rules, "[OPTIONS]\nenable: 1\n")
    rights = {(f"/vms/{MINE}", "VM.Backup"), SPACE, ELSEWHERE["net"]}
    rights |= {(f"/vms/{MINE}", "VM.Config.Network")} if may_change else set()
    log = await finish(await call(tenants, WAYS["overwrite with its own backup"], rights))
    kept = [tenants.store.read(rules) is not None, "keeps its present firewall rules" in log.text]
    kept += ["firewall=1" in tenants.settings(MINE)["net1"]]
    assert kept == [not may_change] * 3 and "firewall=0" not in tenants.settings(MINE)["net0"]


@pytest.mark.parametrize(
    ("before", "sent", "after"),
    [("", "", ""), (",firewall=0", "", ",firewall=0"), (",firewall=1", "", ""),
     (",firewall=0", ",firewall=1", ",firewall=1")],
)  # fmt: skip
async def test_a_changed_card_keeps_its_mac_address_and_its_filter(
    tenants: Tenants, before: str, sent: str, after: str
) -> None:
    card = "virtio=BC:24:11:00:00:01,bridge=vmbr0"
    await tenants.node.manager.registry.edit(MINE, {"net0": card + before}, who="root@pam")
    change = {"vmid": MINE, "net0": f"virtio,bridge=vmbr0,rate=20{sent}"}
    await tenants.call("PUT /nodes/{node}/qemu/{vmid}/config", ALL, **change)
    assert tenants.settings(MINE)["net0"] == f"{card}{after},rate=20"
