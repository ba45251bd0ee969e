"""Measures what the verdicts of 2,000 guests on 32 nodes cost. Needs no lab.

The guests exist only in the store. Each is under HA, and has a replica, a backup job and a backup on a shared
storage. The figures are processor time in milliseconds. The store changes before each call, except for the
figures marked ``unchanged``. The verdicts keep no result, as they do in a daemon.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec
from figures import show

import kvorum

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared"))

from memory_store import MemoryStore

from kvorum.api.declaration import plain, to_json
from kvorum.backup.jobs import overdue
from kvorum.cluster.status.current import stored_shape
from kvorum.core import features
from kvorum.guests.model.status import statistics
from kvorum.guests.model.status.statistics import GuestRecord
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.placement.model import Usage
from kvorum.ha.manager import status_file
from kvorum.ha.model import ManagerStatus, Mode, State, Status
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.outlook.protection import Gaps
from kvorum.ha.settings.config import RESOURCES
from kvorum.ha.status import reports
from kvorum.monitoring.verdict import backup_lists, verdict_reader
from kvorum.monitoring.verdict.backup_lists import BackupList, Entry
from kvorum.monitoring.verdict.methods.verdicts import row_of
from kvorum.monitoring.verdict.problems import find_problems
from kvorum.monitoring.verdict.verdict import Level
from kvorum.monitoring.verdict.verdict_reader import Verdicts
from kvorum.replication.records import announcement, contents
from kvorum.storage import statistics as storage_statistics
from kvorum.storage.statistics import StorageRecord
from kvorum.store import Member, Membership

NODES = [f"n{number}" for number in range(1, 33)]
HOMES = {vmid: NODES[vmid % 32] for vmid in range(100, 2100)}
TARGETS = {vmid: NODES[(vmid + 1) % 32] for vmid in HOMES}
STORAGES = "dir: local\n\tpath /a\n\tcontent images\n\ndir: nas\n\tpath /b\n\tcontent backup\n\tshared 1\n"
ROUNDS = 3


class ClusterStore(MemoryStore):
    """The store of n1, with the values that all nodes would publish."""

    def __init__(self) -> None:
        members = tuple(Member(name, n, "", True) for n, name in enumerate(NODES, 1))
        super().__init__("n1", Membership("bench", members, True, 1))
        self.values = dict[str, dict[str, bytes]]()

    def published(self, key: str) -> dict[str, bytes]:
        return dict(self.values.get(key, {}))


async def cluster() -> ClusterStore:
    """Returns the store of a cluster in which every guest is protected."""
    store, now, copies = ClusterStore(), int(time.time()), {}
    for vmid, node in HOMES.items():
        disk = f"local:{vmid}/vm-{vmid}-disk-0.qcow2"
        text = f"memory: 64\nscsi0: {disk},size=1G\n"
        await store.write(f"nodes/{node}/qemu-server/{vmid}.conf", text)
        guest = contents.identity(VmConfig.parse(vmid, text))
        copies[vmid] = contents.Announced(
            job=f"{vmid}-0", vmid=vmid, guest=guest, at=now, disks={"scsi0": disk}
        )
    statuses = {f"vm:{vmid}": Status(State.STARTED, node, seen=True) for vmid, node in HOMES.items()}
    states = {v: overdue.BackupState(1, now - v, 0, now - v, "nas", node) for v, node in HOMES.items()}
    for path, data in {
        "storage.cfg": STORAGES,
        "jobs.cfg": "vzdump: all\n\tschedule 02:00\n\tall 1\n\tstorage nas\n",
        RESOURCES: "".join(f"vm: {vmid}\n\tstate started\n\n" for vmid in HOMES),
        "replication.cfg": "".join(f"local: {v}-0\n\ttarget {node}\n\n" for v, node in TARGETS.items()),
        overdue.FILE: overdue.encode(states),
        status_file.FILE: status_file.render_status(ManagerStatus(statuses), "n1", now),
    }.items():
        await store.write(path, data)
    lrm = reports.encode(reports.LrmReport("active", Mode.ACTIVE, now, capacity=Usage(64, 1 << 40)))
    storages = [StorageRecord(storage=name, plugintype="dir", available=True) for name in ("local", "nas")]
    version = features.render_version_file(features.own_advertised(kvorum.__version__))
    for node in NODES:
        await store.write(features.version_file_path(node), version)
        guests = [GuestRecord(vmid=v, name="", status="running") for v in HOMES if HOMES[v] == node]
        own = {
            statistics.KEY: msgspec.msgpack.encode(guests),
            storage_statistics.KEY: storage_statistics.encode(storages),
            reports.LRM: lrm,
            reports.CRM: reports.encode(reports.CrmReport(now)),
            announcement.KEY: announcement.encode(copies[v] for v in HOMES if TARGETS[v] == node),
        }
        for key, value in own.items():
            store.values.setdefault(key, {})[node] = value
    entries = tuple(Entry(vmid, backup_lists.owner_of(None), now - vmid) for vmid in HOMES)
    values = backup_lists.encode([BackupList("nas", now, entries)])
    store.values |= {key: {"n2": value} for key, value in zip(backup_lists.KEYS, values, strict=False)}
    return store


async def measure() -> None:
    """Measure and print."""
    store = await cluster()
    verdict_reader._MAX_KEPT_S = 0
    prospects, voters = Prospects(store), stored_shape(store)[0]
    verdicts = Verdicts(store, prospects)

    async def answer(vmids: list[int]) -> None:
        found = verdicts.of(vmids, voters).values()
        to_json(plain([row_of(each, lambda path, privilege: True) for each in found]))
        assert all(each.level is Level.FINE for each in found), next(iter(found))

    async def forecast() -> None:
        Gaps(store, prospects).find()

    async def cost(
        work: Callable[[], Awaitable[object]], rounds: int = ROUNDS, *, changes: bool = True
    ) -> int:
        used_s = 0.0
        for _ in range(rounds):
            if changes:
                await store.write("other", str(time.time()))
            start = time.process_time()
            await work()
            used_s += time.process_time() - start
        return round(used_s / rounds * 1000)

    show(
        "protection",
        first_ms=await cost(lambda: answer([*HOMES]), 1),
        ha_forecast_alone_ms=await cost(forecast),
        all_ms=await cost(lambda: answer([*HOMES])),
        all_unchanged_ms=await cost(lambda: answer([*HOMES]), changes=False),
        one_unchanged_ms=await cost(lambda: answer([100]), changes=False),
        check_of_problems_ms=await cost(lambda: find_problems(store, verdicts)),
    )


if __name__ == "__main__":
    asyncio.run(measure())
