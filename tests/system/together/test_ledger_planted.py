"""Tests the ledger (``tests/shared/ledger_walk.py``): it must find faults that are planted in Kvorum.

Each fault comes with a script, which passes without it, and with the finding that it must cause.
"""

from __future__ import annotations

import contextlib
import dataclasses
import sys
from collections.abc import Callable
from typing import NamedTuple
from unittest.mock import AsyncMock

import pytest
from ledger_scripts import SET_ASIDE
from ledger_walk import Finding, aimed_walk
from msgspec.structs import replace
from plain_containers import needs_mounts, plain_runner  # noqa: F401
from restic_repository import needs_restic
from three_nodes import ThreeNodes

from kvorum.backup.pruning.pruner import Pruner
from kvorum.backup.restore import restore
from kvorum.core import programs
from kvorum.core.keep import periods
from kvorum.core.keep.permit import NOTHING, Permit
from kvorum.core.recovery import DaemonLog
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.operations.snapshots import undo
from kvorum.guests.operations.snapshots.disks import Disks
from kvorum.guests.operations.snapshots.snapshots import Snapshots
from kvorum.guests.qemu.tracking.tracker import Tracker
from kvorum.replication.copies import old_history, point_snapshots
from kvorum.replication.copies.stray_points import StrayPoints
from kvorum.replication.records import holds, replica
from kvorum.replication.records.index import Index
from kvorum.storage.kinds.directory import attributes

pytestmark = pytest.mark.timeout(1200)
Plant = Callable[[pytest.MonkeyPatch], None]
LOST = "mark {} is lost"


class Fault(NamedTuple):
    plant: Plant
    script: str
    finding: str
    has_containers: bool = False


def returning(value: object, owner: object, name: str) -> Plant:
    return lambda patch: patch.setattr(owner, name, lambda *_, **__: value)


def drop_arriving_points(patch: pytest.MonkeyPatch) -> None:
    protection = point_snapshots.Protection
    patch.setattr(
        point_snapshots, "Protection", lambda *a, **k: dataclasses.replace(protection(*a, **k), arriving=())
    )


def forget_last_states(patch: pytest.MonkeyPatch) -> None:
    rename = Index.renamed

    def renamed(index: Index, *names: object) -> Index:
        after = rename(index, *names)
        return after if after == index else after.with_records(after.named().replicas, ())

    patch.setattr(Index, "renamed", renamed)


def free_undo_snapshot(patch: pytest.MonkeyPatch) -> None:
    keep = undo.keeping

    @contextlib.asynccontextmanager
    async def keeping(ctx, vmid, *arguments, **options):
        async with keep(ctx, vmid, *arguments, **options):
            yield
        for name, snapshot in tree.snapshots(ctx.service(GuestManager).registry.config(vmid)).items():
            if snapshot.until:
                await ctx.service(Snapshots).delete(vmid, name, NOTHING, who="root@pam", log=DaemonLog())

    patch.setattr(undo, "keeping", keeping)


def forget_undo_days(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(replica, "UNDO_S", 0)
    patch.setattr(holds, "UNDO_S", 0)


def ignore_pins(patch: pytest.MonkeyPatch) -> None:
    copies = Pruner.copies
    patch.setattr(Pruner, "copies", lambda *given: [c._replace(is_pinned=False) for c in copies(*given)])
    patch.setattr(attributes, "check_unprotected", lambda *_: None)


def hide_rollbacks(patch: pytest.MonkeyPatch) -> None:
    @contextlib.asynccontextmanager
    async def rolling_back(tracker, vmid, *_):
        await tracker.settled(vmid)
        yield {}
        await tracker.restamp(vmid)

    patch.setattr(Tracker, "rolling_back", rolling_back)


_COUNT_PIECES_BY_LENGTH = """
import runpy
from kvorum.backup import pieces
right, size = pieces.overlapped_pieces, pieces.PIECE_BYTES
aligned = lambda extent: extent._replace(offset=extent.offset // size * size)
pieces.overlapped_pieces = lambda extents, end: right(map(aligned, extents), end)
runpy.run_module("kvorum.backup.worker_main", run_name="__main__")
"""


def drop_last_pieces(patch: pytest.MonkeyPatch) -> None:
    worker = programs.worker
    faulty = [sys.executable, "-c", _COUNT_PIECES_BY_LENGTH]
    patch.setattr(
        programs,
        "worker",
        lambda *given: faulty if given == ("kvorum.backup.worker_main",) else worker(*given),
    )


def mix_guests_with_one_id(patch: pytest.MonkeyPatch) -> None:
    copies, prune = Pruner.copies, Pruner.prune_guest
    patch.setattr(
        Pruner, "copies", lambda self, at, found: copies(self, at, [replace(e, identity=None) for e in found])
    )
    patch.setattr(
        Pruner, "prune_guest", lambda self, guest, *rest, **more: prune(self, (*guest[:2], ""), *rest, **more)
    )


def ignore_notes_of_undo_states(patch: pytest.MonkeyPatch) -> None:
    described = tree.described
    patch.setattr(
        tree,
        "described",
        lambda config, name, text: (
            config if tree.snapshot(config, name).until else described(config, name, text)
        ),
    )


FAULTS = {
    "a migration drops an earlier replica": Fault(
        drop_arriving_points,
        "create two=0; replicate rules=3; write; migrate to=n2",
        LOST.format(1),
    ),
    "a rename forgets a last state": Fault(
        forget_last_states,
        "create two=0; replicate; write; fail-over; switch-on; replicate; migrate to=n1",
        LOST.format(2),
    ),
    "a point that is set aside expires early": Fault(
        lambda patch: patch.setattr(StrayPoints, "_retained", AsyncMock(return_value=set())),
        SET_ASIDE,
        LOST.format(1),
    ),
    "a replica's undo point is not kept": Fault(
        forget_undo_days,
        "create two=0; replicate; write; go-back; write; replicate; write; replicate",
        LOST.format(2),
    ),
    "going back frees the undo snapshot": Fault(
        free_undo_snapshot, "create two=0; snapshot; write; go-back", LOST.format(3)
    ),
    "pruning ignores pins": Fault(
        ignore_pins,
        "create two=0; back-up; pin; write; back-up rules=keep-last=1",
        "mark 1 has lost the backup",
    ),
    "keep-hourly keeps one": Fault(
        lambda patch: patch.setitem(periods.PERIODS, "keep-hourly", lambda at: ()),
        "create two=0; replicate rules=keep-hourly=3; write; pass-time; replicate",
        LOST.format(1),
    ),
    "a rollback does nothing": Fault(
        lambda patch: patch.setattr(Disks, "roll_back", AsyncMock()),
        "create two=0; snapshot; write; roll-back",
        "went back to 's2', but lacks its mark 1",
    ),
    "history does not return after a failover": Fault(
        returning((), old_history, "points_left"),
        "create two=0; replicate rules=keep-last=9; write; migrate to=n2; fail-over; switch-on; replicate",
        LOST.format(1),
    ),
    "a restore destroys a disk that the backup lacks": Fault(
        returning((), restore, "volume_references"),
        "create two=0; back-up; add-disk; go-back keep=0",
        LOST.format(2),
    ),
    "a replica misses a rollback": Fault(
        hide_rollbacks,
        "create two=0; replicate; snapshot; write as-guest=1; replicate; roll-back; write as-guest=1; "
        "replicate",
        "has mark 3 and mark 4",
    ),
    "restic lacks the end of a write across two pieces": Fault(
        drop_last_pieces, "create two=0; back-up storage=local-restic", "has half of mark 1"
    ),
    "a restore destroys a container's volume that backups leave out": Fault(
        lambda patch: patch.setattr(ContainerConfig, "left_out_of_backups", []),
        "create; back-up; exclude; write; restore; outlast-undo",
        LOST.format(3),
        has_containers=True,
    ),
    "a guest prunes the backups of an earlier one with its id": Fault(
        mix_guests_with_one_id,
        "create two=0; back-up; destroy; create two=0; back-up rules=keep-last=1",
        "mark 1 has lost the backup",
    ),
    "an undo state expires despite its new note": Fault(
        ignore_notes_of_undo_states,
        "create two=0; snapshot; write; go-back; keep-point; outlast-undo",
        LOST.format(3),
    ),
}


def _case(name: str, fault: Fault) -> object:
    marks = [needs_mounts] * fault.has_containers + [needs_restic] * ("restic" in fault.script)
    return pytest.param(fault, id=name.replace(" ", "-"), marks=marks)


faults = pytest.mark.parametrize("fault", [_case(*each) for each in FAULTS.items()])


@faults
@pytest.mark.usefixtures("plain_runner")
async def test_the_ledger_finds(
    three_nodes: ThreeNodes, caplog: pytest.LogCaptureFixture, fault: Fault
) -> None:
    fault.plant(three_nodes.patch)
    three_nodes.patch.setattr(Permit, "check", lambda *_: None)  # the gates would stop some of these faults
    with pytest.raises(Finding) as found:
        await aimed_walk(three_nodes, caplog.records, fault.script, containers=fault.has_containers)
    assert fault.finding in found.value.finding, found.value
