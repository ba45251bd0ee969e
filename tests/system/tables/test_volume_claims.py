"""Tries every command that removes or renames disks against every type of claim.

Two tests compare the tables with the source code and the built daemon, so that both tables stay complete.
"""

from __future__ import annotations

import ast
import contextlib
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from unittest import mock

import msgspec
import pytest
from built import services_in
from depth import SOAK
from failover_records import with_failover
from memory_store import MemoryStore
from permits import ANYTHING
from plain_containers import create, needs_mounts
from three_nodes import TaskFailed, ThreeNodes, until

import kvorum
from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.core.ids import VolumeId
from kvorum.core.intents import Intent
from kvorum.core.recovery import DaemonLog
from kvorum.guests.model.registry import config_path
from kvorum.guests.model.status.statistics import read_records
from kvorum.guests.operations.migration.request import Request
from kvorum.guests.operations.migration.target import Incoming
from kvorum.guests.operations.vm.importing.partial import PartialCopies, PartialCopy, PartialDisk
from kvorum.guests.operations.volumes.unfinished import Note, Unfinished
from kvorum.replication.copies.deletion import Deletion
from kvorum.replication.copies.survey import KeptCopy
from kvorum.replication.records import primary
from kvorum.replication.records.index import Index, LastState
from kvorum.replication.records.record import Failover
from kvorum.replication.records.replica import Replica
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import StorageKind, Storages
from kvorum.storage.claims import FOREIGN_SNAPSHOT, Claim
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.renames import Rename, Renames
from kvorum.storage.roles.disks import GuestDisks
from kvorum.store import Change, Delete, File, Write, set_aside
from kvorum.workflows.pve_import import hold

SOURCE = Path(kvorum.__file__).parent
TINY = "memory: 32\nvga: none\n"
OTHER = 900
"""The guest that holds the claims."""


@dataclass
class Case:
    """One disk on n1 that is named after the guest ``vmid``."""

    cluster: ThreeNodes
    vmid: int
    volume: VolumeId

    @classmethod
    async def new(cls, cluster: ThreeNodes, vmid: int, *, base: bool = False) -> Case:
        kind = cluster["n1"].service(Storages).get("local")
        volume = await kind.allocate(vmid, 1 << 20, "raw")
        case = cls(cluster, vmid, await kind.make_base(volume) if base else volume)
        case._link.hardlink_to(case.path)
        return case

    @property
    def _link(self) -> Path:
        return self.cluster.root / f"link-{self.vmid}"

    @property
    def survived(self) -> bool:
        """Whether the disk still exists, under whichever name."""
        return self._link.stat().st_nlink == 2

    @property
    def storages(self) -> Storages:
        return self.cluster["n1"].service(Storages)

    @property
    def path(self) -> Path:
        return self.storages.of(self.volume).path(self.volume)

    async def configure(self, text: str) -> str:
        """Writes the configuration of the disk's own guest, and returns the guest's path in the API."""
        await self.cluster.store.write(f"nodes/n1/qemu-server/{self.vmid}.conf", TINY + text)
        return f"/nodes/n1/qemu/{self.vmid}"

    async def configure_container(self, text: str) -> str:
        """Like ``configure``, if the disk's own guest is a container."""
        await self.cluster.store.write(f"nodes/n1/lxc/{self.vmid}.conf", f"unprivileged: 1\n{text}")
        return f"/nodes/n1/lxc/{self.vmid}"

    def record(self, name: str, record: object) -> Path:
        path = self.cluster["n1"].paths.state / f"{name}.json"
        Intent(path, type(record)).write(record)
        return path

    async def free(self, user: str = "root@pam", **options: object) -> None:
        path = f"/nodes/n1/storage/local/content/{self.volume}"
        await self.cluster.run("DELETE", path, options, user=user)


def _request(vmid: int) -> Request:
    return Request(vmid=vmid, source="n2", token=f"token-{vmid}", config="", online=False)


def _replica(case: Case, vmid: int) -> Path:
    replica = Replica(job=f"{vmid}-0", vmid=vmid, guest="", all_volumes=(str(case.volume),))
    return case.record(f"states/{vmid}", Index().with_replica(replica))


def _last_state(case: Case, vmid: int) -> Path:
    state = LastState(vmid=vmid, job=f"{vmid}-0", snapshot="s", unchanged_volumes={"scsi0": str(case.volume)})
    return case.record(f"states/{vmid}", Index().with_last_state(state))


def _partial_copy(case: Case, source: str) -> Path:
    disks = {"scsi0:0": PartialDisk(volume=str(case.volume), size=2, done=1)}
    with case.cluster["n1"].service(PartialCopies).holding(source) as intent:
        intent.write(PartialCopy(source=source, vmid=case.vmid, stamps={}, disks=disks))
    return intent.path


# The commands


async def destroy(case: Case) -> None:
    await case.cluster.run("DELETE", await case.configure(f"scsi0: {case.volume}\n"))


async def destroy_unreferenced(case: Case) -> None:
    await case.cluster.run("DELETE", await case.configure(""), {"destroy-unreferenced-disks": 1})


async def unlink(case: Case) -> None:
    vm = await case.configure(f"unused0: {case.volume}\n")
    await case.cluster.call("PUT", f"{vm}/unlink", {"idlist": "unused0"})


async def move(case: Case) -> None:
    vm = await case.configure(f"scsi0: {case.volume}\n")
    await case.cluster.run("POST", f"{vm}/move_disk", {"disk": "scsi0", "storage": "shared", "delete": 1})


async def restore_over(case: Case) -> None:
    cluster, backups = case.cluster, "/nodes/n1/storage/shared/content"
    await case.configure(f"scsi0: {case.volume}\n")
    if not await cluster.call("GET", backups, {"content": "backup"}):
        await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": case.vmid, "storage": "shared"})
    [backup] = await cluster.call("GET", backups, {"content": "backup"})
    await cluster.run("POST", "/nodes/n1/qemu", {"vmid": case.vmid, "archive": backup["volid"], "force": 1})
    await delete_undo_state(case, "qemu")


async def delete_undo_state(case: Case, type: str) -> None:
    """The disks that a restore replaces go with this snapshot."""
    path = f"/nodes/n1/{type}/{case.vmid}/snapshot"
    for row in await case.cluster.call("GET", path):
        if row["name"].startswith("undo-"):
            await case.cluster.run("DELETE", f"{path}/{row['name']}")


async def delete_snapshot(case: Case) -> None:
    vm = await case.configure(f"\n[one]\nvmstate: {case.volume}\n")
    await case.cluster.run("DELETE", f"{vm}/snapshot/one")


async def discard_saved_memory(case: Case) -> None:
    await case.configure(f"lock: suspended\nvmstate: {case.volume}\n")
    await case.cluster.call("POST", f"/kvorum/nodes/n1/qemu/{case.vmid}/unlock")


async def recover_operation(case: Case) -> None:
    case.record("unfinished/died", Note(vmid=case.vmid, purpose="clone", volumes=(str(case.volume),)))
    await case.cluster.run("POST", "/kvorum/nodes/n1/leftovers")


async def start_with_pending_removal(case: Case) -> None:
    # The missing hook script ends the start once the pending changes are applied.
    text = f"hookscript: local:snippets/none\nscsi0: {case.volume}\n\n[PENDING]\ndelete: !scsi0\n"
    with pytest.raises(TaskFailed, match="hookscript"):
        await case.cluster.run("POST", f"{await case.configure(text)}/status/start")


async def migrate(case: Case) -> None:
    vm = await case.configure(f"scsi0: {case.volume}\n")
    await case.cluster.run("POST", f"{vm}/migrate", {"target": "n3"})


async def abort_incoming_migration(case: Case) -> None:
    incoming = case.cluster["n1"].service(Incoming)
    session = incoming._begin(_request(case.vmid))
    session.volumes["scsi0"] = case.volume
    session.save()
    await incoming.abort(case.vmid, session.request.token)


async def remove_orphans(case: Case) -> None:
    await case.cluster.run("POST", "/kvorum/nodes/n1/leftovers", {"orphans": 1})


async def remove_incomplete(case: Case) -> None:
    incomplete = case.cluster["n1"].service(IncompleteVolumes)
    incomplete.defer_removal(incomplete.begin_record(volume=str(case.volume)))
    await incomplete.remove_leftovers()


async def remove_replica(case: Case) -> None:
    _replica(case, case.vmid)
    await case.cluster["n1"].service(Receiver).remove(f"{case.vmid}-0")


async def remove_last_state(case: Case) -> None:
    _last_state(case, case.vmid)
    await case.cluster.run("POST", "/kvorum/nodes/n1/leftovers", {"last-state": case.vmid})


async def delete_left_disks(case: Case) -> None:
    await case.cluster.store.write(f"nodes/n2/qemu-server/{case.vmid}.conf", f"scsi0: {case.volume}\n")
    copy = KeptCopy(id="disks", kind="disks", node="n1", volumes={"scsi0": (str(case.volume), "")})
    await case.cluster["n1"].service(Deletion)._delete_disks(copy, DaemonLog())


async def discard_import(case: Case) -> None:
    source = f"/vms/{case.vmid}.vmx"
    _partial_copy(case, source)
    await case.cluster.run("DELETE", "/kvorum/nodes/n1/imports", {"source": source})


async def destroy_container(case: Case) -> None:
    await case.cluster.run("DELETE", await case.configure_container(f"rootfs: {case.volume}\n"))


async def delete_unused_volume(case: Case) -> None:
    container = await case.configure_container(f"unused0: {case.volume}\n")
    await case.cluster.call("PUT", f"{container}/config", {"delete": "unused0"})


async def move_volume(case: Case) -> None:
    container = await case.configure_container(f"rootfs: {case.volume}\n")
    await case.cluster.run(
        "POST", f"{container}/move_volume", {"volume": "rootfs", "storage": "shared", "delete": 1}
    )


async def migrate_container(case: Case) -> None:
    container = await case.configure_container(f"rootfs: {case.volume}\n")
    await case.cluster.run("POST", f"{container}/migrate", {"target": "n3"})


async def restore_over_container(case: Case) -> None:
    cluster, backups = case.cluster, "/nodes/n1/storage/shared/content"
    if not await cluster.call("GET", backups, {"content": "backup"}):
        await create(cluster, 200)
        await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 200, "storage": "shared"})
    [backup] = await cluster.call("GET", backups, {"content": "backup"})
    await case.configure_container(f"rootfs: {case.volume}\n")
    restore = {"vmid": case.vmid, "ostemplate": backup["volid"], "restore": 1, "force": 1}
    await cluster.run("POST", "/nodes/n1/lxc", restore)
    await delete_undo_state(case, "lxc")


Command = Callable[[Case], Awaitable[None]]
COMMANDS: dict[str, list[Command]] = {
    "storage/methods/volumes.py": [Case.free],
    "storage/half_made.py": [remove_incomplete],
    "guests/operations/volumes/unfinished.py": [recover_operation],
    "guests/operations/destroy.py": [destroy, destroy_unreferenced, destroy_container],
    "guests/operations/container/change.py": [delete_unused_volume],
    "guests/operations/container/creation.py": [restore_over_container],
    "guests/operations/vm/change.py": [unlink],
    "guests/operations/disk_move/move.py": [move, move_volume],
    "guests/operations/snapshots/snapshots.py": [delete_snapshot],
    "guests/operations/vm/hibernate/hibernation.py": [discard_saved_memory],
    "backup/restore/restore.py": [restore_over],
    "guests/operations/vm/importing/partial.py": [discard_import],
    "guests/operations/leftovers.py": [remove_orphans],
    "guests/lifecycle/next_start.py": [start_with_pending_removal],
    "guests/operations/migration/source.py": [migrate, migrate_container],
    "guests/operations/migration/target.py": [abort_incoming_migration],
    "replication/transfer/storages.py": [remove_replica],
    "replication/copies/deletion.py": [delete_left_disks],
    "replication/copies/last_state.py": [remove_last_state],
}
"""The commands, by the module that passes existing disks to ``Volumes.remove`` or to an operation."""
SAMPLED = () if SOAK else (move_volume, migrate_container, restore_over_container)
"""These slow commands meet only every fifth claim."""
ONLY_BACKUPS = {"backup/pruning/pruner.py", "backup/vzdump/targets.py", "backup/methods/twins.py"}
ONLY_TEMPLATES = {"guests/operations/container/methods/templates.py"}
"""This module refuses every disk, and has a test of its own."""
ONLY_NEW = {"guests/operations/migration/preparation.py", "backup/restore/resuming.py"}
"""These modules remove only volumes that their migration or restore has created."""
ONLY_SHARED = {"replication/copies/promotion.py"}
"""The table's disks are local, so this module has a test of its own."""
ONLY_BASES = {"guests/operations/vm/images/bases.py"}
"""This module removes only images' bases, which guests/test_launch.py tries with and without clones."""
ONLY_ROOTS = {"guests/operations/container/image_change.py"}
"""This module needs the root volume of an OCI image, so together/test_container_images.py tries a claim."""


async def reassign(case: Case) -> None:
    vm, other = await case.configure(f"scsi0: {case.volume}\n"), replace(case, vmid=case.vmid + 200)
    await other.configure("")
    await case.cluster.run("POST", f"{vm}/move_disk", {"disk": "scsi0", "target-vmid": other.vmid})


async def make_template(case: Case) -> None:
    vm = await case.configure(f"scsi0: {case.volume}\n")
    await case.cluster.run("POST", f"{vm}/template")


GIVING_AWAY = {
    "guests/operations/volumes/unfinished.py": reassign,
    "guests/operations/clone/template.py": make_template,
}
"""The commands after which a disk serves other guests, by the module that renames it."""
RENAMING_NEW = {
    "guests/operations/vm/images/bases.py",
    "guests/operations/vm/importing/imports.py",
    "replication/copies/recovery.py",
}
"""These modules rename only volumes that they have just made."""
RENAMING_OWN = {
    "storage/renames.py", "cluster/join/vmid_remap.py", "guests/operations/migration/target.py",
    "replication/copies/promotion.py", "replication/copies/last_state.py",
    "replication/copies/old_history.py", "replication/transfer/disk_names.py",
}  # fmt: skip
"""Here a volume stays with its guest, and the records follow."""


# The claims

MakeClaim = Callable[[Case], contextlib.AbstractAsyncContextManager[object]]


def configured(template: str, folder: str = "qemu-server") -> MakeClaim:
    @contextlib.asynccontextmanager
    async def claim(case: Case) -> AsyncIterator[None]:
        path = f"nodes/n1/{folder}/{OTHER + 1}.conf"
        text = template.format(volume=case.volume, name=case.volume.name, path=case.path)
        await case.cluster.store.write(path, TINY + text)
        yield
        await case.cluster.store.transact([Delete(path)])

    return claim


def recorded(write: Callable[[Case], Path]) -> MakeClaim:
    @contextlib.asynccontextmanager
    async def claim(case: Case) -> AsyncIterator[None]:
        path = write(case)
        yield
        path.unlink()

    return claim


def _damaged(case: Case) -> Path:
    path = _last_state(case, OTHER)
    path.write_text(path.read_text()[:-1])
    return path


@contextlib.asynccontextmanager
async def migrating(case: Case) -> AsyncIterator[None]:
    """A running migration. ``qm disk cleanup`` would undo an interrupted one."""
    incoming = case.cluster["n1"].service(Incoming)
    session = incoming._begin(_request(OTHER))
    session.volumes["scsi0"] = case.volume
    session.save()
    yield
    await incoming._end(session)


@contextlib.asynccontextmanager
async def departing(case: Case) -> AsyncIterator[None]:
    """A running migration that is about to commit."""
    unfinished, path = case.cluster["n1"].service(Unfinished), config_path("n2", OTHER)
    async with unfinished.operation(OTHER, "migration", volumes=[case.volume], commit=path) as operation:
        operation.record_commit(b"", 1, None)
        yield


@contextlib.asynccontextmanager
async def reassigned(case: Case) -> AsyncIterator[None]:
    new = f"local:{OTHER + 1}/vm-{OTHER + 1}-disk-{case.vmid}.raw"
    note = Note(vmid=OTHER + 1, purpose="reassign disk", reassigned=((str(case.volume), new),))
    async with configured(f"scsi0: {new}\n")(case):
        path = case.record("unfinished/reassigned", note)
        yield
        path.unlink(missing_ok=True)


@contextlib.asynccontextmanager
async def being_renamed(case: Case) -> AsyncIterator[None]:
    """A running rename. ``qm disk cleanup`` would complete an interrupted one."""
    with case.cluster["n1"].service(Renames)._intents.operation() as intent:
        intent.write(Rename(vmid=OTHER, old=str(case.volume), new=f"local:{OTHER}/vm-{OTHER}-new.raw"))
        yield
        intent.remove()


@contextlib.asynccontextmanager
async def cloned(case: Case) -> AsyncIterator[None]:
    kind = case.storages.of(case.volume)
    clone = await kind.clone(case.volume, None, OTHER)
    async with case.storages.volumes.opened.using(kind, clone, "a test"):  # so that the clone is no orphan
        yield


@contextlib.asynccontextmanager
async def snapshotted_by_a_tool(case: Case) -> AsyncIterator[None]:
    """Only ZFS makes this claim, so the directory is made to answer like it."""

    async def own_claims(kind: StorageKind, volume: VolumeId) -> list[Claim]:
        claim = Claim(name=str(volume), type=FOREIGN_SNAPSHOT, holder="daily", reason="it has sanoid's daily")
        return [claim] if volume == case.volume else []

    with mock.patch.object(GuestDisks, "own_claims", own_claims):
        yield


@contextlib.asynccontextmanager
async def failed_over(case: Case) -> AsyncIterator[None]:
    record = Failover(
        vmid=OTHER + 2, job=f"{OTHER + 2}-0", source="n1", target="n2", at=0, lost_s=0, settled=True,
        volumes={"scsi0": str(case.volume)},
    )  # fmt: skip
    record, guest = msgspec.structs.replace(record, untidy=True), config_path("gone", record.vmid)
    await case.cluster.store.write(guest, "memory: 32\n")  # on a node that does not end the failover
    await case.cluster.store.transact([with_failover(record)])
    yield
    store = case.cluster.store
    await store.transact([Delete(path) for path in (primary.path(record.vmid), guest) if store.read(path)])


@contextlib.asynccontextmanager
async def left_by_its_configuration(case: Case) -> AsyncIterator[None]:
    texts = {
        config_path("n2", OTHER + 3): f"scsi0: {case.volume}\n",
        primary.path(OTHER + 3): '{"primary":"n1"}',
    }
    await case.cluster.store.transact([Write.of(path, text) for path, text in texts.items()])
    yield
    await case.cluster.store.transact([*map(Delete, texts)])


@contextlib.asynccontextmanager
async def on_hold(case: Case) -> AsyncIterator[None]:
    path, move = hold.RECORD.format(node="n2"), hold.Waiting("pve", volumes=frozenset({str(case.volume)}))
    await case.cluster.store.write(path, hold.encode(move))
    yield
    await case.cluster.store.transact([Delete(path)])


@contextlib.asynccontextmanager
async def given_up(case: Case) -> AsyncIterator[None]:
    folder = case.cluster["n1"].paths.database.with_name(set_aside.folder_name(0, 1))
    folder.parent.mkdir(parents=True, exist_ok=True)
    config = File(config_path("n1", case.vmid), f"scsi7: {case.volume}\n".encode(), 1, 0)
    identity = File(f"identities/{case.vmid}", b"1-0123456789abcdef\n", 1, 0)
    set_aside.save(folder, [Change(2, file.path, None) for file in (config, identity)], [config, identity])
    yield
    shutil.rmtree(folder)


CLAIMS: dict[str, dict[str, MakeClaim]] = {
    "configuration": {
        "VM 901 has it as scsi0": configured("scsi0: {volume}\n"),
        "VM 901 has it as unused0": configured("unused0: {volume}\n"),
        "VM 901 has it as a pending scsi1": configured("[PENDING]\nscsi1: {volume}\n"),
        "snapshot 'old' of VM 901": configured("[old]\nscsi0: {volume}\n"),
        "VM 901 has its saved memory there": configured("vmstate: {volume}\n"),
        "line 3 of /etc/pve/nodes/n1/qemu-server/901.conf": configured(
            "scsi0 file={volume},size=?\n[broken\n"
        ),
        "VM 901 has it as sata0": configured("sata0: {path}\n"),
        "VM 901 has it as sata1": configured("sata1: twin:{name}\n"),
        "CT 901 has it as mp0": configured("mp0: {volume},mp=/a\n", "lxc"),
    },
    "replica": {"it is a replica of VM 900": recorded(lambda case: _replica(case, OTHER))},
    "last-state": {
        "the kept replica of scsi0 of VM 900": recorded(lambda case: _last_state(case, OTHER)),
        "the damaged record": recorded(_damaged),
    },
    "primary": {"it has the newest data of VM 903": left_by_its_configuration},
    "failover": {"VM 902 had it as scsi0 before its failover": failed_over},
    "migration": {"which is migrating from 'n2'": migrating},
    "departure": {"until node 'n2' confirms": departing},
    "reassignment": {"being reassigned to VM 901": reassigned},
    "rename": {"the rename of 'local:": being_renamed},
    "import": {"the import of '/web.vmx'": recorded(lambda case: _partial_copy(case, "/web.vmx"))},
    "operation": {
        "the operation 'import' of VM 900": lambda case: (
            case.cluster["n1"]
            .service(Unfinished)
            .operation(OTHER, "import", volumes=[case.volume], permit=ANYTHING)
        )
    },
    "open": {"a backup has it open": lambda case: case.storages.volumes.open(case.volume, "a backup")},
    "linked-clone": {"the linked clone 'local:": cloned},
    "set-aside": {"before its configuration was set aside": given_up},
    "move-in": {"the old server 'pve' may still use it": on_hold},
    "foreign-snapshot": {"it has sanoid's daily": snapshotted_by_a_tool},
}
"""Maps each type of claim to ways of making one, by a part of the refusal."""
FIRM = {"open", "linked-clone", "rename", "move-in"}


@pytest.fixture
async def cluster(three_nodes: ThreeNodes) -> ThreeNodes:
    """Adds a second storage for the directory of ``local``, and a replication job to n1 that is never due."""
    path = f"{three_nodes.root}/NODE/state/vz"
    text = three_nodes.store.read("storage.cfg").text.replace("content images", "content rootdir,images")
    await three_nodes.store.write("storage.cfg", f"{text}\ndir: twin\n\tpath {path}\n\tcontent images\n")
    await three_nodes.store.write(f"nodes/n2/qemu-server/{OTHER}.conf", TINY)
    job = f"local: {OTHER}-0\n\ttarget n1\n\tsource n2\n\tschedule 2099-1-1\n"
    await three_nodes.store.write("replication.cfg", job)
    return three_nodes


def _claims() -> Iterator[tuple[int, str, str, MakeClaim]]:
    """Yields a new guest id, the type, the reason and the maker for each claim."""
    ways = ((type, *way) for type, ways in CLAIMS.items() for way in ways.items())
    return ((vmid, *way) for vmid, way in enumerate(ways, 101))


@pytest.mark.parametrize(
    "command",
    [
        pytest.param(command, id=command.__name__, marks=[needs_mounts] * (command is restore_over_container))
        for commands in COMMANDS.values()
        for command in commands
    ],
)
async def test_a_command_removes_a_disk_only_if_nobody_needs_it(
    cluster: ThreeNodes, command: Command
) -> None:
    unclaimed = await Case.new(cluster, 100)
    await command(unclaimed)
    assert not unclaimed.survived
    for vmid, type, reason, make in [*_claims()][:: 5 if command in SAMPLED else 1]:
        case = await Case.new(cluster, vmid, base=type == "linked-clone")
        async with make(case):
            with contextlib.suppress(KvorumError):
                await command(case)
            assert case.survived, reason


@pytest.mark.parametrize("command", GIVING_AWAY.values())
async def test_a_command_gives_a_disk_away_only_if_nobody_needs_it(
    cluster: ThreeNodes, command: Command
) -> None:
    unclaimed = await Case.new(cluster, 100)
    await command(unclaimed)
    assert not unclaimed.path.exists()
    for vmid, type, reason, make in _claims():
        if type != FOREIGN_SNAPSHOT:  # ZFS renames a volume with its snapshots
            case = await Case.new(cluster, vmid, base=type == "linked-clone")
            async with make(case):
                with contextlib.suppress(KvorumError):
                    await command(case)
                assert case.path.exists(), reason


async def test_a_refusal_names_the_claim_and_root_can_insist_unless_the_disk_is_in_use(
    cluster: ThreeNodes,
) -> None:
    for vmid, type, reason, make in _claims():
        case = await Case.new(cluster, vmid, base=type == "linked-clone")
        async with make(case):
            with pytest.raises(KvorumError, match="can't be removed, because") as refusal:
                await case.free()
            assert reason in str(refusal.value) and ("--force 1" in str(refusal.value)) == (type not in FIRM)
            with pytest.raises(KvorumError) if type in FIRM else contextlib.nullcontext():
                await case.free(force=1)
            assert case.survived == (type in FIRM), reason


async def test_a_refusal_does_not_suggest_force_if_a_linked_clone_would_refuse_it(
    cluster: ThreeNodes,
) -> None:
    case = await Case.new(cluster, 100, base=True)
    await case.configure(f"template: 1\nscsi0: {case.volume}\n")
    async with cloned(case):
        with pytest.raises(KvorumError, match="remove the clones first") as refusal:
            await case.free()
    assert "--force" not in str(refusal.value) and case.survived


async def test_a_take_over_removes_saved_memory_only_if_nobody_needs_it(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0="local:0.01,format=qcow2")
    await three_nodes.replicate(100, "n2")
    shared = three_nodes["n2"].service(Storages).get("shared")
    unclaimed, claimed = [await shared.allocate(100, 4096, "raw") for _ in range(2)]
    disk = f"scsi0: {three_nodes.config(100).disks['scsi0']}"
    snapshots = f"\n[one]\n{disk}\nvmstate: {unclaimed}\n\n[two]\n{disk}\nvmstate: {claimed}\n"
    await three_nodes["n1"].kill()
    text = three_nodes.config(100).document.render()
    await three_nodes.store.write(config_path("n1", 100), text + snapshots)
    await three_nodes.store.write(config_path("n3", OTHER), f"{TINY}scsi0: {claimed}\n")
    await three_nodes.take_over("n2")
    assert (await shared.exists(unclaimed), await shared.exists(claimed)) == (False, True)


async def test_the_removal_of_a_template_takes_no_disk(cluster: ThreeNodes) -> None:
    case = await Case.new(cluster, 100)
    for name in (str(case.volume), f"local:vztmpl/../../images/{case.volume.name}"):
        with pytest.raises(KvorumError, match="is not a template"):
            await cluster.call("DELETE", "/kvorum/nodes/n1/templates", {"template_path": name})
    assert case.survived


async def test_only_root_may_insist(cluster: ThreeNodes) -> None:
    await cluster.call("POST", "/access/users", {"userid": "anna@pve"})
    await cluster.call("PUT", "/access/acl", {"path": "/", "users": "anna@pve", "roles": "Administrator"})
    case = await Case.new(cluster, 100)
    with pytest.raises(PermissionDenied, match="only root@pam"):
        await case.free("anna@pve", force=1)
    await case.free("anna@pve")


async def test_a_guest_on_another_node_claims_only_shared_disks(cluster: ThreeNodes) -> None:
    await cluster.create(100, "n2", scsi0="local:0.001", scsi1="shared:0.001", start=1)
    await until(lambda: any(record.pid for record in read_records(cluster["n1"].store).get("n2", ())))
    shared = cluster.config(100).disks["scsi1"].file
    with pytest.raises(KvorumError, match="VM 100 is running on node 'n2'"):
        await cluster.run("DELETE", f"/nodes/n1/storage/shared/content/{shared}", {"force": 1})
    namesake = await Case.new(cluster, 100)
    assert namesake.volume == cluster.config(100).disks["scsi0"].volume
    await namesake.free()
    assert not namesake.survived and cluster["n2"].images()


async def test_a_node_without_quorum_frees_only_local_disks(cluster: ThreeNodes) -> None:
    """The other nodes may have attached a shared disk meanwhile."""
    local = await Case.new(cluster, 100)
    kind = local.storages.get("shared")
    shared = await kind.allocate(100, 1 << 20, "raw")
    for name in ("n2", "n3"):
        cluster.set_online(name, False)
    with pytest.raises(KvorumError, match="quorum"):
        await cluster.run("DELETE", f"/nodes/n1/storage/shared/content/{shared}")
    assert await kind.exists(shared)
    await local.free()
    await cluster.run("DELETE", f"/nodes/n1/storage/shared/content/{shared}", {"force": 1})
    assert not local.survived and not await kind.exists(shared)


async def test_a_recovery_keeps_the_local_disks_of_a_guest_that_was_taken_from_the_node(
    cluster: ThreeNodes,
) -> None:
    """The node died during a disk move. A failover or an administrator then moved the configuration."""
    case = await Case.new(cluster, 100)
    shared = await case.storages.get("shared").allocate(100, 1 << 20, "raw")
    case.record(
        "unfinished/died", Note(vmid=100, purpose="move disk", volumes=(str(case.volume), str(shared)))
    )
    await cluster.store.write("nodes/n2/qemu-server/100.conf", f"{TINY}scsi0: {case.volume}\n")
    await cluster.run("POST", "/kvorum/nodes/n1/leftovers")
    assert case.survived and not await case.storages.get("shared").exists(shared)
    leftovers = await cluster.call("GET", "/kvorum/nodes/n1/leftovers")
    assert [(item["kind"], item["volume"]) for item in leftovers] == [("unnamed", str(case.volume))]


async def test_a_failed_operation_for_a_guest_of_another_node_leaves_no_disk(cluster: ThreeNodes) -> None:
    case = await Case.new(cluster, OTHER)
    with pytest.raises(KvorumError):
        async with (
            cluster["n1"]
            .service(Unfinished)
            .operation(OTHER, "take over", volumes=[case.volume], permit=ANYTHING)
        ):
            raise KvorumError("failed")
    assert not case.survived


async def test_rescan_tells_replicas_from_live_disks_by_their_claims(cluster: ThreeNodes) -> None:
    case = await Case.new(cluster, 100)
    kind = case.storages.get("local")
    live, detached, replica = [
        await kind.allocate(100, 1 << 20, "raw", f"vm-100-replica-0-scsi{number}-1f2e3d.raw")
        for number in range(3)
    ]
    _replica(replace(case, volume=replica), 100)
    await case.configure(f"scsi0: {live},size=5G\n")
    await cluster.run("POST", "/kvorum/nodes/n1/rescan")
    config = cluster.config(100)
    assert config.disks["scsi0"].size_bytes == 1 << 20
    assert {disk.volume for disk in config.unused.values()} == {case.volume, detached}


def _calls() -> Iterator[tuple[str, str, ast.Call]]:
    """Yields the module, the called expression and the node of each call of a method in the source code."""
    for path in SOURCE.rglob("*.py"):
        text = path.read_text()
        if any(
            word in text
            for word in (".free(", "volumes.re", ".operation(", ".hand_over(", ".make_base(", ".rename(")
        ):
            for node in ast.walk(ast.parse(text)):
                if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
                    yield str(path.relative_to(SOURCE)), ast.unparse(node.func), node


def test_disks_are_renamed_in_one_place_and_the_table_has_all_its_callers() -> None:
    calls = [(module, callee) for module, callee, _ in _calls() if not module.startswith("storage/kinds/")]
    renaming = ("volumes.rename", "renames.rename", "volumes.make_base")
    callers = {each for each in calls if each[1].endswith(renaming)}
    assert {module for module, _ in callers} == {*GIVING_AWAY, *RENAMING_NEW, *RENAMING_OWN}
    namesakes = ("descriptors.", "copy.", "rules.", "self._manager.starter.card_filter.")
    direct = {each for each in calls if each[1].endswith((".hand_over", ".make_base"))} - callers
    assert {module for module, callee in direct if not callee.startswith(namesakes)} == {"storage/volumes.py"}


def test_disks_are_removed_in_one_place_and_the_table_has_all_its_callers() -> None:
    calls = [(module, callee) for module, callee, node in _calls() if node.args]
    # A kind removes what it has only half created, and ``Replicas`` calls ``StorageVolumes``.
    frees = {each for each in calls if each[1].endswith(".free") and not each[0].startswith("storage/kinds/")}
    frees -= {("storage/disks.py", "self.free"), ("replication/transfer/replicas.py", "self._volumes.free")}
    assert {module for module, _ in frees} == {"storage/volumes.py"}
    removers = {
        module
        for module, callee, node in _calls()
        if callee.endswith("volumes.remove")
        or (callee.endswith(".operation") and any(keyword.arg == "volumes" for keyword in node.keywords))
    }
    apart = ONLY_BACKUPS | ONLY_TEMPLATES | ONLY_NEW | ONLY_SHARED | ONLY_BASES | ONLY_ROOTS
    assert removers == {*COMMANDS, *apart}


async def test_the_table_has_all_types_of_claims(tmp_path: Path) -> None:
    assert set(services_in(tmp_path, MemoryStore("n1")).get(Storages).volumes.claim_types) == CLAIMS.keys()
