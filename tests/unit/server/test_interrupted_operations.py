"""Tests that the daemon lists and finishes every kind of interrupted operation.

The records are written as nodes may have stored them. Don't adapt them to a new format.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from built import daemon_in
from driven_clock import hurry
from memory_store import MemoryStore
from patient_loop import fast_forward
from stand_ins import Lines

from kvorum.core.intents import IntentLog
from kvorum.core.recovery import Recovery, Urgency
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.leftovers import Leftovers
from kvorum.guests.operations.snapshots.snapshots import Snapshots
from kvorum.replication.records import failover
from kvorum.server.build import Daemon

CONF = "nodes/n1/qemu-server/100.conf"
JOB = {"replication.cfg": "local: 100-0\n\ttarget n2\n"}
DISK = "state/vz/images/100/vm-100-disk-1.raw"
VOLUME = "local:100/vm-100-disk-1.raw"
NOT_BEGUN = {"begun": [], "finished": [], "undone": [], "failure": ""}


@dataclass(frozen=True)
class Left:
    """What an operation has left: VM 100's configuration, other files of the store, and the node's files."""

    says: str
    config: str = ""
    files: Mapping[str, object] = field(default_factory=dict)
    store: Mapping[str, str] = field(default_factory=dict)


FINISHED = {
    "upload": Left(
        f"'{VOLUME}' was not completed",
        files={"state/half-made/a.json": {"volume": VOLUME, "file": ""}, DISK: ""},
    ),
    "rename": Left(
        f"the rename of '{VOLUME}'",
        files={"state/renames/a.json": {"vmid": 100, "old": VOLUME, "new": "local:100/vm-100-disk-9.raw"}},
    ),
    "import": Left(
        "import of VM 100 was not completed",
        files={
            "state/unfinished/100-a.json": {
                "vmid": 100, "purpose": "import", "volumes": [VOLUME], "handed": [], "created": False,
                "commit": ["", ""],
            },
            DISK: "",
        },
    ),
    "snapshot": Left("a snapshot of VM 100", "lock: snapshot\n\n[one]\nsnapstate: prepare\nsnaptime: 1\n"),
    "hibernation": Left("a suspension of VM 100", "lock: suspending\n"),
    "template": Left("a template of VM 100", "template: 1\nlock: clone\n"),
    "migration": Left("a migration of VM 100", "lock: migrate\n"),
    "backup": Left(
        "the backup of VM 100",
        "lock: backup\n",
        {"state/backups/100.json": {"vmid": 100, "file": "", "storage": "local", "start": False}},
    ),
    "restore test": Left(
        "the test VM 100 (t) was not removed",
        "name: t\n",
        {"state/restore-tests/100.json": {"vmid": 100, "name": "t"}},
    ),
    "boot test": Left(
        "the test VM 100 (t) was not removed",
        "name: t\n",
        {"state/boot-tests/vms/100.json": {"vmid": 100, "name": "t"}},
    ),
    "rollback": Left(
        "the rollback of VM 100", "lock: rollback\n", {"state/unsaved-rollbacks/100": ""}, JOB
    ),
    "cluster": Left(
        "the cluster change 'create'",
        files={"state/cluster-change.json": {"kind": "create", "state": NOT_BEGUN, "notes": {}}},
    ),
    "QDevice": Left(
        "the setup of the QDevice",
        files={"state/qdevice-change.json": {"kind": "setup", "state": NOT_BEGUN, "notes": {}}},
    ),
}  # fmt: skip
FAILOVER = {"vmid": 100, "job": "100-0", "source": "n2", "target": "n1", "at": 1.0, "lost_s": 1.0}
STUCK = {
    "rollback that has changed the disks": Left("run 'pvesr rollback' again", "lock: rollback\n", store=JOB),
    "damaged link change": Left("link-change.json", store={"link-change.json": "{"}),
    **{
        f"damaged {name}": Left("check the file, then remove it", files={f"state/{name}.json": "["})
        for name in (
            "half-made/a", "renames/a", "unfinished/a", "incoming/100", "backups/100", "restore-tests/100",
            "boot-tests/vms/100", "cluster-change", "qdevice-change", "imports/a", "live-restores/100",
        )
    },
}  # fmt: skip


async def restarted(root: Path, left: Left) -> tuple[Daemon, MemoryStore]:
    store = MemoryStore("n1")
    storages = f"dir: local\n\tpath {root}/state/vz\n\tcontent images\n"
    for path, text in {"storage.cfg": storages, CONF: f"memory: 32\n{left.config}", **left.store}.items():
        await store.write(path, text)
    for path, content in left.files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(json.dumps(content))
    return daemon_in(root, store), store


def is_locked(store: MemoryStore) -> bool:
    return (file := store.read(CONF)) is not None and "lock:" in file.text


@pytest.mark.parametrize("by", ["qm disk cleanup", "the daemon itself"])
@pytest.mark.parametrize("name", FINISHED)
async def test_an_interrupted_operation_is_listed_and_finished(tmp_path: Path, name: str, by: str) -> None:
    left = FINISHED[name]
    daemon, store = await restarted(tmp_path, left)
    leftovers, recovery = daemon.services.get(Leftovers), daemon.services.get(Recovery)
    (listed,) = await leftovers.find()
    assert listed.kind == "noted" and left.says in listed.why and "qm unlock" not in listed.why
    if by == "qm disk cleanup":
        await leftovers.clean(Lines())
    else:
        async with daemon.parts["recovery"], asyncio.timeout(60):
            while await recovery.pending() or is_locked(store) or any(tmp_path.glob("state/**/*.json")):
                await asyncio.sleep(0.01)
    assert await leftovers.find() == [] and not is_locked(store) and not (tmp_path / DISK).exists()


@pytest.mark.parametrize("name", [name for name, left in FINISHED.items() if "lock:" in left.config])
async def test_no_lock_is_left_when_the_guests_start_at_boot(tmp_path: Path, name: str) -> None:
    daemon, store = await restarted(tmp_path, FINISHED[name])
    await daemon.services.get(Recovery).catch_up(Urgency.BEFORE_GUESTS)
    assert not is_locked(store)


@pytest.mark.parametrize("name", STUCK)
async def test_what_cannot_be_finished_is_kept_and_stays_listed(tmp_path: Path, name: str) -> None:
    left = STUCK[name]
    daemon, store = await restarted(tmp_path, left)
    leftovers, log = daemon.services.get(Leftovers), Lines()
    await leftovers.clean(log)
    (listed,) = await leftovers.find()
    assert left.says in listed.why and left.says in log.text and "qm unlock" not in log.text
    assert is_locked(store) == bool(left.config) and all((tmp_path / path).exists() for path in left.files)


async def test_a_failover_without_its_replica_and_its_source_is_listed_and_ended(tmp_path: Path) -> None:
    hurry(20)
    record = json.dumps({"primary": "n2", "failovers": [FAILOVER]})
    left = Left("the failover of VM 100", "lock: rollback\n", store=JOB | {"copies/100": record})
    daemon, store = await restarted(tmp_path, left)
    leftovers, log = daemon.services.get(Leftovers), Lines()
    (listed,) = await leftovers.find()
    assert left.says in listed.why
    await leftovers.clean(log)
    assert "has ended without its replica" in log.text
    assert not is_locked(store) and not failover.of(store, 100) and await leftovers.find() == []


async def test_the_clean_up_of_a_busy_guest_is_tried_again(tmp_path: Path) -> None:
    daemon, store = await restarted(tmp_path, FINISHED["snapshot"])
    finisher = daemon.services.get(Snapshots).finisher
    async with daemon.services.get(GuestManager).gate.hold(Operation(Kind.CLEAN_UP, 100, Origin.RECOVERY)):
        fast_forward()
        await finisher.finish(None)
    assert is_locked(store) and finisher.needs_recovery.is_set()


async def test_every_intent_log_has_a_finisher(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    logs, create = list[IntentLog[Any]](), IntentLog.__init__

    def create_and_note(self: IntentLog[Any], *arguments: Any) -> None:
        create(self, *arguments)
        logs.append(self)

    monkeypatch.setattr(IntentLog, "__init__", create_and_note)
    finishers = daemon_in(tmp_path, MemoryStore("n1")).services.get(Recovery).finishers
    watched = {finisher.needs_recovery for finisher in finishers}
    assert logs and [log.directory for log in logs if log.needs_recovery not in watched] == []
