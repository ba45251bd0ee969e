"""Takes two servers with Protect's defaults through a year of nights, on a driven clock.

A MiB stands for a GB. The third node only votes. At first the guests are small, and get full archives. For
the last nights, each has 400 MiB that compress to half, and changes 1 % a day. It then gets incremental
backups on both servers and on an S3 server. KVORUM_YEAR_NIGHTS has the number of nights of each kind.

The replicas get a run only at a migration, and a restore test only restores and starts the guest.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import datetime, timedelta
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from backed_up_guests import (
    MIB,
    PIECE,
    STORAGE,
    KnownGuest,
    damage_a_pack,
    prepare_repositories,
    repository,
    size_of,
)
from restic_repository import needs_restic
from restic_servers import Server, needs_servers, serving
from three_nodes import ThreeNodes, running_cluster

from kvorum.api.tasks import TaskRunner
from kvorum.backup.jobs import backup_jobs
from kvorum.backup.methods.vzdump import start_job
from kvorum.backup.places.debts import Twins
from kvorum.notifications import Event
from kvorum.notifications.notifier import Notifier
from kvorum.storage.model import StorageStatus

ARCHIVE_NIGHTS, RESTIC_NIGHTS = map(int, (os.environ.get("KVORUM_YEAR_NIGHTS") or "305,60").split(","))
SERVERS, SERVER_BYTES, DATA_MIB = ("n1", "n2"), 2000 * MIB, 400
pytestmark = pytest.mark.timeout(4 * 3600)


class Clock:
    """Replaces ``time.time``. It runs on from each morning to which it is set."""

    def __init__(self) -> None:
        self._real = time.time
        self.day = datetime.now().replace(hour=1, minute=59) - timedelta(ARCHIVE_NIGHTS + RESTIC_NIGHTS + 9)
        self._behind_s = self._real() - self.day.timestamp()
        self.error_s = 0.0

    def __call__(self) -> float:
        return self._real() - self._behind_s + self.error_s

    def next_night(self) -> None:
        self.day = self.day.replace(hour=2, minute=1) + timedelta(1)
        self._behind_s = self._real() - self.day.timestamp()


class Year:
    """The two servers, their guests, and what their owner knows."""

    def __init__(self, cluster: ThreeNodes, clock: Clock) -> None:
        self.cluster, self.clock = cluster, clock
        self.guests = [KnownGuest(cluster, vmid, 32) for vmid in (100, 101)]
        self.full: set[str] = set()
        self.off: set[str] = set()
        self.warnings: list[Event] = []
        self.contents: dict[tuple[int, str], list[int]] = {}
        """What each guest had in each night."""
        self.offsite: Server | None = None
        self.traffic: list[tuple[float, float]] = []
        """What each night has sent and downloaded, as multiples of its aims."""
        self.nights = self.restores = self._changed = 0
        self._real_status = StorageStatus.of
        cluster.patch.setattr(StorageStatus, "of", self._status)
        cluster.patch.setattr(Notifier, "notify", lambda _, event: self._notify(event))

    def _status(self, directory: Path | int) -> StorageStatus:
        for node in SERVERS if isinstance(directory, Path) else ():
            if directory.is_relative_to(folder := self.cluster[node].root / "state/vz"):
                used = SERVER_BYTES - 5 * MIB if node in self.full else _used(folder)
                return StorageStatus(
                    total=SERVER_BYTES, used=used, avail=SERVER_BYTES - used, max_reserve=4 * MIB
                )
        return self._real_status(directory)

    async def _notify(self, event: Event) -> None:
        # Nodes in one process have no bridge and no KVM, and say so once.
        if event.severity in ("warning", "error") and event.data.get("code") not in ("no-bridge", "no-kvm"):
            self.warnings.append(event)

    async def protect(self, **options: object) -> None:
        request = {"vms": "100,101", "ha": 0, "replica-schedule": "2099-1-1", **options}
        task = await self.cluster.run("POST", "/kvorum/cluster/protect", request)
        (job,) = await self.cluster.call("GET", "/cluster/backup")
        assert job["prune-backups"] == {"keep-last": 3, "keep-daily": 7, "keep-weekly": 4}, task.log
        assert job["restore-test"] and job["second-node"] == "auto", task.log

    async def change(self, guest: KnownGuest, *pieces: int) -> None:
        await guest.write(*pieces)
        self._changed += len(pieces) * PIECE

    async def night(self, *faults: str) -> None:
        """Let a day pass, and run the job. The verdict must then have these faults, or be green and right."""
        self.clock.next_night()
        self.nights += 1
        for guest in self.guests:
            used = guest.data_bytes // PIECE
            grows = self.nights % 61 == 0 if self.offsite is None else self.nights % 15 == 0
            await self.change(guest, used if grows else guest.rng.randrange(used))
            self.contents[guest.vmid, f"{self.clock.day:%Y%m%d}"] = [*guest.pieces]
        if self.offsite is not None:
            self.offsite.uploaded = self.offsite.downloaded = 0
        await self._run_job()
        if "backup-failed" not in faults:  # otherwise, the next night sends this day's changes too
            self._count_traffic()
        if faults:
            await self.guests[0].until_faults(*faults)
            assert not await self.is_green(self.guests[0])
        else:
            await asyncio.gather(*(guest.until_faults() for guest in self.guests))
        if await self.is_green(guest := self.guests[self.nights % 2]):
            places = (await guest.entries())[0]["places"]
            await guest.assert_restores(places[self.nights // 2 % len(places)], guest.pieces)
            self.restores += 1
        print(f"night {self.nights}: {faults or 'green'} {self.traffic[-1:]}", flush=True)

    async def is_green(self, guest: KnownGuest) -> bool:
        return not await guest.faults()

    async def _run_job(self) -> None:
        nodes = [self.cluster[name] for name in SERVERS if name not in self.off]
        for node in nodes:
            await start_job(node.daemon.services, node.store, *backup_jobs(node.store).values())
        await self.at_rest()

    async def at_rest(self) -> None:
        runners = [self.cluster[name].service(TaskRunner) for name in SERVERS if name not in self.off]
        while running := [(runner, str(task.upid)) for runner in runners for task in runner.running()]:
            await running[0][0].wait(running[0][1])

    def _count_traffic(self) -> None:
        changed, self._changed = self._changed, 0
        if self.offsite is not None:
            check = sum(guest.data_bytes for guest in self.guests) / 30
            ratios = self.offsite.uploaded / changed, self.offsite.downloaded / (1.5 * changed + check)
            self.traffic.append((round(ratios[0], 2), round(ratios[1], 2)))

    async def quiet_nights(self, count: int) -> None:
        self.warnings.clear()
        for _ in range(count):
            await self.night()
        assert self.warnings == []

    # What happens in a year

    async def migration(self) -> None:
        target = "n1" if self.cluster.node_of(100) == "n2" else "n2"
        await self.cluster.run(
            "POST", f"{self.cluster.vm(100)}/migrate", {"target": target, "online": 1, "with-local-disks": 1}
        )
        await self.at_rest()

    async def week_without_a_server(self) -> None:
        """Both guests are on n2."""
        await self.cluster["n1"].kill()
        self.off.add("n1")
        for _ in range(7):
            await self.night("backup-second-offline")
        await self.cluster["n1"].boot()
        self.off.clear()
        await self._caught_up()
        for guest in self.guests:
            assert all(len(entry["places"]) > 1 for entry in (await guest.entries())[:7])

    async def full_server(self) -> None:
        """Both guests are on n2, so only the copies are missing. Then the guests' own server is full."""
        self.full.add("n1")
        await self.night()  # yesterday's copy is still recent
        await self.night("backup-copy-missing")
        self.full = {"n2"}
        await self.night("backup-failed")
        assert any("not enough space" in str(event) for event in self.warnings)
        self.full.clear()
        await self.night()
        await self._caught_up()

    async def unjudged_night(self) -> list[list[int]]:
        """Run the job. Returns the orders of the backups of VM 100 on each server, the oldest first."""
        self.clock.next_night()
        await self._run_job()
        path, request = "/nodes/{}/storage/local/content", {"content": "backup", "vmid": 100}
        listed = [await self.cluster.call("GET", path.format(node), request) for node in SERVERS]
        return [sorted(row["made"]["order"] for row in rows) for rows in listed]

    def stored_files(self, node: str) -> int:
        return sum(path.is_file() for path in (self.cluster[node].root / "state/vz/dump").rglob("*"))

    async def _caught_up(self) -> None:
        twins = self.cluster["n2"].service(Twins)
        async with asyncio.timeout(1800):
            while twins._open:
                await asyncio.sleep(0.2)
        await self.at_rest()

    async def cut_off_archive(self) -> None:
        place = (await self.guests[0].entries())[0]["places"][1]
        (file,) = self.cluster[place["node"]].root.glob(f"state/vz/dump/{Path(place['volid']).name}")
        os.truncate(file, file.stat().st_size // 2)
        await self.guests[0].until_faults("backup-test-failed")
        file.unlink()  # the kernel has dated the damage by the real clock, which is after all nights
        await self.night()

    async def damaged_pack(self) -> None:
        """A restore meets the damage. The backups then fail until the owner repairs the repository."""
        node, guest = self.cluster.node_of(100), self.guests[0]
        place = next(each for each in (await guest.entries())[0]["places"] if each["storage"] == STORAGE)
        for _ in range(40):  # until the damage is in this guest's present data
            damage_a_pack(repository(self.cluster, node), guest.rng)
            task = await self.cluster.run(
                "POST", f"/kvorum/nodes/{node}/qemu/900/restore",
                {"archive": place["volid"], "skip-damaged": 1, "storage": "shared", "force": 1},
            )  # fmt: skip
            if "are damaged" in task.log:
                break
        await self.cluster.run("DELETE", f"/nodes/{node}/qemu/900")
        await guest.until_faults("backup-test-failed")
        await self.cluster.run("POST", f"/kvorum/nodes/{node}/storage/{STORAGE}/repair")

    async def overwritten_guest(self) -> None:
        """Ten days later, the owner goes back to the last backup before that."""
        guest, day = self.guests[1], f"{self.clock.day:%Y%m%d}"
        await self.change(guest, *range(0, DATA_MIB * MIB // PIECE, 4))
        await self.quiet_nights(10)
        entry = next(each for each in await guest.entries() if each["id"].split("-")[1] <= day)
        before = self.contents[guest.vmid, entry["id"].split("-")[1]]
        request = {"state": entry["id"], "keep": 0, "start": 1}
        await self.cluster.run("POST", f"{self.cluster.vm(101)}/status/stop")
        plan = await self.cluster.call("GET", "/kvorum/guests/101/go-back", request)
        await self.cluster.run("POST", "/kvorum/guests/101/go-back", {**request, "digest": plan["digest"]})
        assert await guest.differing_in(101, before) == []
        self._changed += sum(now != then for now, then in zip(guest.pieces, before, strict=True)) * PIECE
        guest.pieces = [*before]

    async def live(self, nights: int, *events: Callable[[], Awaitable[None]]) -> None:
        """Live through some nights with a monthly migration. The events come while both guests are on n2."""
        end, left = self.nights + nights, list(events)
        while self.nights < end:
            month_ends = min(self.nights + 30, end)
            await self.migration()
            await self.quiet_nights(min(2, month_ends - self.nights))
            while left and self.cluster.node_of(100) == "n2" and self.nights + 10 <= month_ends:
                await left.pop(0)()
                await self.night()
            await self.quiet_nights(month_ends - self.nights)
        for event in left:
            await event()

    async def grow(self) -> None:
        """The guests get their real data, and the owner starts over with incremental backups."""
        cluster, (job,) = self.cluster, await self.cluster.call("GET", "/cluster/backup")
        await cluster.call("DELETE", f"/cluster/backup/{job['id']}")
        if cluster.node_of(100) != "n1":
            await self.migration()
        for guest in self.guests:
            await cluster.run("PUT", f"{cluster.vm(guest.vmid)}/resize", {"disk": "scsi0", "size": "440M"})
            guest.pieces += [0] * (440 * MIB // PIECE - len(guest.pieces))
            await guest.write(*range(guest.data_bytes // PIECE, DATA_MIB * MIB // PIECE))
            await cluster.run_replication(guest.vmid)
        for node in SERVERS:
            for file in cluster[node].root.glob("state/vz/dump/vzdump-*"):
                file.unlink()
        prepare_repositories(cluster)


def _used(folder: Path) -> int:
    used = 0
    for path in folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            used += path.stat().st_blocks * 512
    return used


@contextlib.asynccontextmanager
async def two_servers(root: Path, patch: pytest.MonkeyPatch) -> AsyncIterator[Year]:
    patch.setattr(time, "time", clock := Clock())
    patch.setattr("kvorum.backup.service.start_job", AsyncMock())  # the test starts the runs
    patch.setattr("kvorum.backup.restore_test.boot.wait_for_boot", AsyncMock(return_value="it has started"))
    patch.setattr("kvorum.backup.restore_test.isolation.RESERVE_BYTES", 0)
    patch.setattr("kvorum.backup.places.debts.RETRY_S", (1.0, 5.0))
    patch.setattr("kvorum.monitoring.verdict.backup_lister.REST", 0)
    patch.setattr("kvorum.monitoring.verdict.backup_lister.FOLDER_EVERY_S", 5.0)
    patch.setattr("kvorum.workflows.protect.task.VERDICT_S", 120.0)
    patch.setattr("three_nodes.DEADLINE_S", 900.0)
    async with running_cluster(root) as cluster:
        year = Year(cluster, clock)
        await cluster.call("PUT", "/storage/local", {"nodes": ",".join(SERVERS)})
        await cluster.call("PUT", "/storage/shared", {"content": "images"})
        for guest, node in zip(year.guests, SERVERS, strict=True):
            await guest.create(8, node)
        yield year


@needs_restic
@needs_servers
async def test_a_year_of_nights(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "c").mkdir()
    async with two_servers(tmp_path / "c", monkeypatch) as year, serving("s3", tmp_path / "s3") as server:
        await year.protect(incremental=0)
        events = year.week_without_a_server, year.full_server, year.cut_off_archive
        await year.live(ARCHIVE_NIGHTS, *events[: len(events) * bool(ARCHIVE_NIGHTS)])

        await year.grow()
        await year.protect()
        await year.cluster.call("POST", "/kvorum/cluster/offsite", {"storage": "away", **server.settings})
        year.offsite = server
        await year.night()
        year.traffic.clear()
        await year.live(RESTIC_NIGHTS - 12, year.week_without_a_server, year.full_server, year.damaged_pack)
        ordinary, data = [*year.traffic], sum(guest.data_bytes for guest in year.guests)
        stored = [round(size_of(repository(year.cluster, node)) / (data / 2), 2) for node in SERVERS]
        await year.overwritten_guest()
        await year.night()

        print(f"{year.nights} nights, {year.restores} restores; stored {stored} times the compressed data")
        print("most sent, in changes; most downloaded, in aims:", *map(max, zip(*ordinary, strict=True)))
        assert max(stored) < 2 and all(sent <= 1.5 and downloaded <= 1 for sent, downloaded in ordinary)
        for guest in year.guests:
            tested = [
                place
                for entry in await guest.entries()
                for place in entry["places"]
                if "verification" in place
            ]
            assert any(place["verification"]["state"] == "ok" for place in tested)


@pytest.mark.parametrize("error_days", [365, 30, -365])
async def test_a_year_with_a_clock_that_is_wrong_for_a_week(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error_days: int
) -> None:
    most, start = 3 + 7 + 4, ARCHIVE_NIGHTS // 3
    async with two_servers(tmp_path, monkeypatch) as year:
        await year.protect(incremental=0)
        before, files = list[int](), list[int]()
        for night in range(max(ARCHIVE_NIGHTS, start + 8)):
            year.clock.error_s = error_days * 86_400 * (start <= night < start + 7)
            first, second = await year.unjudged_night()
            assert first == second and first[-1] > max(before, default=0), f"night {night}"
            assert {*before[-2:]} <= {*first} and len(first) >= min(night + 1, 3 + 7), f"night {night}"
            # Each of the two jumps spares a day and a week. The last tested backup stays too.
            assert len(first) <= most + 1 + 4 * (start <= night < start + 60), f"night {night}"
            before = first
            files.append(max(map(year.stored_files, SERVERS)))
        # The archives of the settings count too, and so do logs, records and whatever else a run leaves.
        print(f"files on the fuller server, by night: {files}")
        if len(files) >= start + 75:
            assert max(files[start + 60 :]) <= 1.25 * max(files[:start]), "the storages grow"
            await year.night()
