"""The table of rights for containers: every setting, with every privilege, on every way into a container."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from guests_world import Lines
from permits import ANYTHING
from tenants import MINE, Rights, Tenants

from kvorum.api.access.rights.privileges import PRIVILEGES
from kvorum.api.declaration import Context, Identity
from kvorum.backup.restore_test.containers import isolated
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.container import inside
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.container import restore
from kvorum.guests.operations.disk_move.rescan import Rescan
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.guests.operations.rights import Request, check_rights, kept_for_root, restored_filter
from kvorum.guests.operations.rights.containers import with_root_lines
from kvorum.guests.operations.snapshots import requests as snapshots
from kvorum.replication.copies.clone import cloned
from kvorum.storage import StorageError

CT, ROOT, OWN = 500, "root", "local:500/vm-500-disk-0.raw"
PATH = f"/vms/{CT}"
ON_GUESTS = sorted(name for name in PRIVILEGES if name.startswith("VM."))
SPACE, BRIDGE = ("/storage/local", "Datastore.AllocateSpace"), ("/sdn/zones/localnetwork/vmbr0", "SDN.Use")
EVERYTHING = {
    (path, name)
    for path in ("/", "/vms", PATH, f"/vms/{MINE}", "/vms/501", SPACE[0], BRIDGE[0])
    for name in PRIVILEGES
}
NEEDS = {
    "VM.Config.CPU": ["cores: 2", "cpulimit: 1", "cpuunits: 50"],
    "VM.Config.Memory": ["memory: 64", "swap: 0"],
    "VM.Config.Network": [
        "hostname: a", "nameserver: 192.0.2.1", "searchdomain: a.org", "net0: name=eth0,bridge=vmbr0",
    ],
    "VM.Config.Disk": ["rootfs: local:1", "mp0: local:1,mp=/a"],
    "VM.Allocate": ["features: nesting=1,fuse=0"],
    "VM.Config.Options": [
        "arch: i386", "cmode: shell", "console: 0", "debug: 1", "description: a", "entrypoint: /a",
        "env: A=1", "lock: backup", "onboot: 1", "ostype: alpine", "protection: 1", "startup: order=1",
        "tags: a", "template: 0", "timezone: host", "tty: 1", "unprivileged: 1",
    ],
    ROOT: [
        "dev0: /dev/net/tun", "hookscript: local:snippets/a", "mp0: /tank,mp=/a", "rootfs: /",
        "mp0: volume=/dev/sda,mp=/a", "features: keyctl=1", "features: nesting=1,fuse=1", "features: mknod=1",
        "features: mount=ext4", "features: force_rw_sys=1",
    ],
}  # fmt: skip
BARE = "unprivileged: 1\n"


def parse(text: str) -> ContainerConfig:
    return ContainerConfig.parse(CT, text)


def brought(kind: Kind, new: str, present: str | None = None, source: int | None = None) -> Request:
    config, old = parse(new), None if present is None else parse(present)
    return Request(
        kind, CT, old, inherited=config.settings, raw=config.raw, source=source, type=GuestType.CONTAINER
    )


def changing(present: str, line: str = "", *removed: str) -> Request:
    return Request(Kind.CONFIGURE, CT, parse(present), chosen=parse(line).settings, removed=removed)


WAYS: dict[str, tuple[Callable[[str], Request], tuple[str, ...]]] = {
    "set": (lambda line: changing(BARE, line), ()),
    "create": (
        lambda line: replace(brought(Kind.CREATE, BARE + line), chosen=parse(BARE + line).settings),
        ("VM.Allocate",),
    ),
    "restore as new": (lambda line: brought(Kind.RESTORE, BARE + line), ("VM.Allocate",)),
    "overwrite": (lambda line: brought(Kind.RESTORE, BARE + line, BARE, CT), ("VM.Allocate", "VM.Backup")),
    "roll back": (
        lambda line: brought(Kind.ROLLBACK, BARE + line, BARE),
        ("VM.Snapshot", "VM.Snapshot.Rollback"),
    ),
}
"""Each way's request for one line, and the privileges that allow it. Without any, the setting's own does."""


class World(Tenants):
    def context(self, rights: set[tuple[str, str]], user: str = "a@pve") -> Context:
        return Context(self.store, self.node.services, Identity(user), Rights(rights))

    def allows(
        self, request: Request, rights: set[tuple[str, str]] = EVERYTHING, user: str = "a@pve"
    ) -> bool:
        try:
            check_rights(self.context(rights, user), request)
        except PermissionDenied:
            return False
        return True

    def only_root(self, request: Request) -> bool:
        return self.allows(request, user="root@pam") and not self.allows(request)


@pytest.fixture
async def world(tmp_path: Path) -> World:
    world = World(tmp_path)
    await world.setup()
    await world.store.write(
        f"nodes/n1/lxc/{CT}.conf", f"{BARE}rootfs: {OWN}\nmp0: local:9/vm-9-a.raw,mp=/a\n"
    )
    return world


def test_the_table_has_every_setting() -> None:
    listed = {line.partition(":")[0].rstrip("0") for lines in NEEDS.values() for line in lines}
    assert listed == {key.rstrip("0123456789") for key in ContainerConfig.schema.names()}


@pytest.mark.parametrize("name", WAYS)
async def test_each_setting_needs_its_rights_on_each_way(world: World, name: str) -> None:
    (request_of, opened_by), mismatches = WAYS[name], []
    for needs, line in ((needs, line) for needs, lines in NEEDS.items() for line in lines):
        request = request_of(line)
        for privilege in ON_GUESTS:
            expected = needs != ROOT and privilege in (opened_by or (needs,))
            if world.allows(request, {(PATH, privilege), SPACE, BRIDGE}) != expected:
                mismatches.append(f"{line} with {privilege}")
        for right, word in ((SPACE, "local:1"), (BRIDGE, "vmbr0")):
            if word in line and world.allows(request, EVERYTHING - {right}):
                mismatches.append(f"{line} without {right}")
        if world.only_root(request) != (needs == ROOT):
            mismatches.append(f"{line} for root")
    assert mismatches == []


@pytest.mark.parametrize("line", [*NEEDS[ROOT], "lxc.apparmor.profile: unconfined"])
async def test_a_tenant_keeps_what_root_has_set_and_neither_removes_nor_copies_it(
    world: World, line: str
) -> None:
    key, text = line.partition(":")[0], BARE + line
    assert world.allows(brought(Kind.RESTORE, text, text)) and world.allows(changing(text, line))
    assert world.only_root(brought(Kind.RESTORE, BARE, text)) and world.only_root(brought(Kind.RESTORE, text))
    assert world.only_root(brought(Kind.CLONE, text, source=501)) != (key == "hookscript")
    if not key.startswith("lxc."):
        assert kept_for_root(world.context(EVERYTHING), {}, parse(text)).keys() == {key}
        assert world.only_root(changing(text, "", key))
        assert world.only_root(changing(f"{text}\n[PENDING]\ndelete: {key}\n", line))
        assert world.only_root(changing(f"{BARE}[PENDING]\n{line}\n", "", key))


async def test_a_privileged_container_needs_sys_modify_and_its_features_need_root(world: World) -> None:
    without = EVERYTHING - {("/", "Sys.Modify")}
    for text in ("", "unprivileged: 0\n"):
        for request in (brought(Kind.RESTORE, text), brought(Kind.RESTORE, text, BARE)):
            assert world.allows(request) and not world.allows(request, without)
    assert world.allows(brought(Kind.RESTORE, "", "cores: 1\n"), without)
    nesting = "features: nesting=1\n"
    assert world.only_root(changing("", nesting)) and world.only_root(changing("", "env: LD_PRELOAD=/a"))
    assert world.only_root(brought(Kind.RESTORE, nesting, BARE + nesting))
    assert world.allows(changing(f"{BARE}features: keyctl=1\n", "features: keyctl=1,nesting=1"))


@pytest.mark.parametrize(
    "volume", [f"local:{MINE}/vm-{MINE}-disk-0.raw", "local:500/vm-500-disk-7.raw", "local:9/vm-9-a.raw"]
)
async def test_only_root_gives_a_container_blocks_that_somebody_else_may_have_written(
    world: World, volume: str
) -> None:
    """The volumes are a VM's, one that an earlier guest with this id has left, and one that root has lent."""
    present = f"{BARE}unused0: {OWN}\nmp5: local:9/vm-9-a.raw,mp=/lent,ro=1\n"
    for line in (f"mp0: {volume},mp=/a", f"rootfs: {volume}", f"unused1: {volume}"):
        assert world.only_root(changing(present, line))
        assert world.only_root(brought(Kind.RESTORE, BARE + line, present))
        assert world.only_root(brought(Kind.RESTORE, BARE + line))
    assert world.allows(changing(present, f"mp0: {OWN},mp=/a"))


@pytest.mark.parametrize(
    "drive",
    [
        OWN,
        f"{OWN},media=cdrom",
        f"local:0,import-from={OWN}",
        "local:500/vm-500-new.raw",
        "local:9/vm-9-a.raw",
    ],
)
async def test_only_root_gives_a_vm_a_containers_volume(world: World, drive: str) -> None:
    config = world.node.manager.registry.config(MINE)
    assert world.only_root(Request(Kind.CONFIGURE, MINE, config, chosen={"scsi1": drive}))
    assert world.only_root(Request(Kind.CREATE, 501, chosen={"scsi1": drive}))
    assert world.only_root(Request(Kind.RESTORE, 501, inherited={"scsi1": drive}))
    assert world.allows(Request(Kind.CONFIGURE, MINE, config, chosen={"scsi1": "local:9/vm-9-b.raw"}))


async def test_a_volume_that_has_become_a_containers_since_the_check_is_not_written(world: World) -> None:
    """During a slow import, the tenant destroys the VM that had the volume, and creates a container."""
    manager, drive = world.node.manager, {"scsi1": OWN}
    registry = manager.registry
    before = registry.config(MINE)
    restore = Operation(Kind.RESTORE, MINE, Origin.USER, who="a@pve")
    for write in (
        lambda: registry.replace(before, before.edit(drive), who="a@pve"),
        lambda: registry.edit(MINE, drive, who="root@pam!token"),
        lambda: registry.create(type(before).parse(501, f"scsi1: {OWN}\n"), "a@pve"),
        lambda: manager.gate.commit_new_disks(restore, before, before.edit(drive), ANYTHING),
    ):
        with pytest.raises(PermissionDenied, match="belongs to CT 500"):
            await write()
    await registry.edit(MINE, drive, who="root@pam")
    await registry.edit(MINE, {"cores": "2"}, who="a@pve")


async def test_a_rescan_adds_no_volume_to_a_container(world: World) -> None:
    (world.root / "vz/images/500").mkdir()
    (world.root / "vz/images/500/vm-500-disk-7.raw").write_bytes(bytes(4096))
    await Rescan(world.node.manager, world.node.storages).run([CT], log := Lines(), "root@pam")
    assert "unused0" not in world.settings(CT) and "pct set 500 --mp1 local:500/vm-500-disk-7.raw" in log.text


PROGRAM = (
    "lxc.init.uid: 7\nlxc.init.gid: 8\nlxc.init.groups: 9\nlxc.init.cwd: /app\nlxc.signal.halt: SIGINT\n"
    "lxc.environment.runtime: A=1\n"
)


def raw_of(config: ContainerConfig) -> str:
    return "".join(f"{line.key}: {line.value}\n" for line in config.raw)


async def test_an_image_s_lines_go_with_the_container_for_everybody(world: World) -> None:
    assert all(world.allows(request_of(PROGRAM)) for request_of, _ in WAYS.values())
    assert world.allows(brought(Kind.CLONE, BARE + PROGRAM, source=501))
    config = parse(f"{BARE}{PROGRAM}lxc.cap.drop: x\n")
    assert raw_of(isolated(config, "test")) == raw_of(cloned(config, 501, (), "501.conf")[0]) == PROGRAM
    hooked = f"{BARE}lxc.hook.mount: /a\n"
    for new, present in (
        (PROGRAM, ""),
        (hooked + PROGRAM, hooked),
        (f"{BARE}lxc.environment.runtime: A", BARE),
    ):
        assert world.only_root(brought(Kind.RESTORE, new, present))


async def test_a_restore_keeps_the_lines_that_root_has_added_and_brings_back_none(world: World) -> None:
    present = f"{BARE}lxc.init.uid: 1\nlxc.cap.drop: x\n"
    kept = with_root_lines(parse(BARE + PROGRAM), parse(present))
    assert raw_of(kept) == f"{PROGRAM}lxc.cap.drop: x\n"
    assert world.allows(brought(Kind.RESTORE, kept.document.render(), present))
    other = with_root_lines(parse(f"{BARE}lxc.cap.keep: y\n"), parse(present))
    assert world.only_root(brought(Kind.RESTORE, other.document.render(), present))


async def test_another_image_needs_the_rights_for_all_that_it_changes(tmp_path: Path) -> None:
    tenants = Tenants(tmp_path)

    def check(text: str, rights: set[tuple[str, str]]) -> None:
        ctx = Context(tenants.store, tenants.node.services, Identity("a@pve"), Rights(rights))
        check_rights(ctx, Request(Kind.CHANGE_IMAGE, CT, parse(text), storages=["local"], start=True))

    needed = {SPACE, *((PATH, name) for name in ("VM.Config.Disk", "VM.Config.Options", "VM.PowerMgmt"))}
    check(BARE, needed)
    for text, rights in (("", EVERYTHING), *((BARE, needed - {each}) for each in needed)):
        with pytest.raises(PermissionDenied):
            check(text, rights)


@pytest.mark.parametrize("line", ["env: A=hunter2", "lxc.environment: A=hunter2"])
async def test_a_refusal_quotes_no_value(world: World, line: str) -> None:
    with pytest.raises(PermissionDenied, match="only root") as refusal:
        check_rights(world.context(EVERYTHING), brought(Kind.CLONE, line, source=501))
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize(("has_rules", "may"), [(True, False), (True, True), (False, False)])
async def test_a_rollback_takes_no_card_past_the_firewall(world: World, has_rules: bool, may: bool) -> None:
    old = f"{BARE}net0: name=eth0,bridge=vmbr0"
    await world.store.write(
        f"nodes/n1/lxc/{CT}.conf", f"{old},firewall=1\n[old]\n{old},firewall=0\nmemory: 99\n"
    )
    if has_rules:
        await world.store.write(f"firewall/{CT}.fw", "[OPTIONS]\nenable: 1\n")
    ctx = world.context(EVERYTHING if may else {(PATH, "VM.Snapshot.Rollback")})
    await (await snapshots.roll_back(ctx, CT, "old", start=False)).run(log := Lines())
    config = world.node.manager.registry.config(CT)
    assert config.memory_mib == 99
    assert (
        ("firewall=1" in config.text("net0")) == ("keeps firewall=1" in log.text) == (has_rules and not may)
    )


@pytest.mark.parametrize("text", ["#\n" * 12_000, "".join(f"[s{n}]\n" for n in range(500))], ids=len)
async def test_only_an_administrator_adds_a_snapshot_to_a_long_file(world: World, text: str) -> None:
    await world.store.write(f"nodes/n1/lxc/{CT}.conf", BARE + text)
    snapshots.take(world.context(EVERYTHING), CT, "new", "")
    with pytest.raises(GuestError, match="delete a snapshot first"):
        snapshots.take(world.context({(PATH, "VM.Snapshot")}), CT, "new", "")


async def test_a_backup_brings_no_flood_of_raw_lines(world: World) -> None:
    for count in (1000, 1001):
        assert world.allows(brought(Kind.RESTORE, BARE + "lxc.init.uid: 1\n" * count)) == (count == 1000)


async def test_the_right_to_restore_gives_neither_a_login_nor_an_unfiltered_card(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = f"{BARE}rootfs: {OWN},size=1G\nnet0: name=eth0,bridge=vmbr0"
    await world.store.write(f"nodes/n1/lxc/{CT}.conf", f"{old},firewall=1\n")
    monkeypatch.setattr(
        restore,
        "_source",
        AsyncMock(return_value=(Mock(saved=Mock(config=old, firewall="[OPTIONS]\nenable: 1\n")), "")),
    )
    monkeypatch.setattr(restore.Creation, "work", AsyncMock(side_effect=lambda plan: plan))
    ctx, options = world.context({(PATH, "VM.Backup"), SPACE}), RestoreOptions(CT, "a", force=True)
    for credentials in (("secret", ""), ("", "ssh-ed25519 AAAA")):
        with pytest.raises(PermissionDenied, match=r"VM\.Allocate"):
            await restore.work(ctx, options, False, *credentials)
    plan = await restore.work(ctx, options, False, "", "")
    assert plan.firewall is None and "firewall=1" in plan.config.text("net0")


async def test_no_operation_gives_a_container_a_volume_that_a_vm_waits_for(world: World) -> None:
    await world.store.write("nodes/n1/qemu-server/101.conf", f"scsi0: {OWN}\n")
    async with world.node.unfinished.operation(CT, "clone") as operation:
        with pytest.raises(StorageError, match="VM 101 names the missing volume as scsi0"):
            operation.record_volume(VolumeId.parse(OWN))
        operation.record_volume(VolumeId.parse(OWN.replace("disk-0", "disk-1")))


async def test_settings_past_their_common_limit_stay_but_do_not_grow(world: World) -> None:
    text = BARE + "".join(f"mp{n}: local:1,mp=/{n}{'a' * 8000}\n" for n in range(10))
    assert world.allows(changing(text, "memory: 64")) and world.allows(changing(text, "mp0: local:1,mp=/a"))
    with pytest.raises(ParameterError, match="at most 65536"):
        world.allows(changing(text, "mp10: local:1,mp=/a"))


async def test_a_restore_keeps_a_card_s_limits_and_names_what_it_undoes(world: World) -> None:
    present = parse("memory: 64\nnet0: name=eth0,firewall=1,ip=192.0.2.2/24,rate=1\nnet1: name=eth1\n")
    old = {"memory": "999", "net0": "name=eth0,firewall=0,ip=192.0.2.9/24,ip6=auto"}
    kept = restored_filter(world.context({(PATH, "VM.Backup")}), old, "", present)
    assert kept.cards == {"net0": "name=eth0,firewall=1,rate=1,ip=192.0.2.2/24"}
    assert "changes memory, net1, which" in kept.warnings[-1]
    free = restored_filter(world.context(EVERYTHING), old, "", present)
    assert not free.cards and not free.warnings


@pytest.mark.parametrize(("text", "is_admin"), [("", True), ("", False), (BARE, True)])
async def test_only_an_administrator_s_restore_unpacks_as_the_node_s_root(
    world: World, monkeypatch: pytest.MonkeyPatch, text: str, is_admin: bool
) -> None:
    await world.store.write(f"nodes/n1/lxc/{CT}.conf", old := f"{text}rootfs: {OWN},size=1G\n")
    backup = AsyncMock(saved=Mock(config=old, firewall=""))
    monkeypatch.setattr(restore, "_source", AsyncMock(return_value=(backup, "")))
    monkeypatch.setattr(restore.Creation, "work", AsyncMock(side_effect=lambda plan: plan))
    ctx = world.context(EVERYTHING if is_admin else EVERYTHING - {("/", "Sys.Modify")})
    plan = await restore.work(ctx, RestoreOptions(CT, "a", force=True), False, "", "")
    await plan.fill(inside.Tree(inside.Volume(Path("unused"))), plan.config, Lines())
    assert backup.unpack.call_args.args[0].is_privileged == (is_admin and not text)
