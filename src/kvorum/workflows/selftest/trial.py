"""Takes one test VM through a snapshot, backups, replication and a migration, and checks its data."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from kvorum.core.errors import KvorumError
from kvorum.workflows.selftest.report import Check, Place, Row
from kvorum.workflows.selftest.session import Session, Vm, ask
from kvorum.workflows.selftest.steps import Action, OnNode

_WRITES = 10


async def try_windows(session: Session, vm: Vm) -> None:
    """Start a new VM once with Windows' settings, and add the row: the check ``run`` without a storage."""
    place = Place("run", vm.home)
    try:
        await vm.do("create-windows", vm.entry.id)
        await vm.do("start")
        if vm.home in session.with_kvm:  # emulated, the firmware can take a minute, and shows nothing new
            await vm.await_firmware()
        session.add(place.row("windows", storage=vm.entry.id))
    except KvorumError as error:
        session.add(place.row("no-windows", error=error))
    with contextlib.suppress(KvorumError):
        await vm.do("stop")


class Trial:
    """The tests of one storage on one node."""

    def __init__(self, session: Session, vm: Vm, backup_storages: Sequence[str]) -> None:
        self._session, self._vm, self._backup_storages = session, vm, backup_storages
        self._partner = session.partner(vm.home, vm.entry)

    async def run(self) -> None:
        """Add the rows. A failure ends the trial only if the VM no longer runs."""
        session, vm, runs = self._session, self._vm, True
        tests: list[tuple[Check, Callable[[Place], Awaitable[Row]]]] = [
            ("run", self._start),
            ("snapshot", self._snapshot),
        ]
        for storage in self._backup_storages or [""]:
            tests.append(("backup", partial(self._backup, storage)))
        if not vm.entry.shared:
            tests.append(("replication", self._replicate))
        tests.append(("migration", self._migrate))
        for check, test in tests:
            with session.trying(vm.place(check)) as place:
                session.add(await test(place) if runs else place.row("skipped"))
                continue
            runs = False
            with contextlib.suppress(KvorumError):
                runs = await vm.look() is not None
        with contextlib.suppress(KvorumError):
            await vm.do("stop")

    async def _start(self, place: Place) -> Row:
        await self._vm.create()
        await self._vm.boot()
        return place.row("ran", ms=(await self._vm.count(_WRITES)).write_ms)

    async def _snapshot(self, place: Place) -> Row:
        if not self._vm.has_snapshots:
            return place.row("no-snapshots")
        await self._go_back("snapshot", "roll-back")
        await self._vm.do("delete-snapshot")
        return place.row("rolled-back")

    async def _backup(self, storage: str, place: Place) -> Row:
        if not storage:
            return place.row("no-storage")
        self._session.check_storage(self._vm.home, storage)
        if await ask(self._session.ctx, self._vm.home, OnNode("backs-up"), bool):
            return place.row("busy")
        await self._go_back("back-up", "restore", storage)
        return place.row("restored", storage=storage)

    async def _go_back(self, save: Action, load: Action, target: str = "") -> None:
        """Check that a saved state has each earlier write, and no later one."""
        vm = self._vm
        before = await vm.count()
        await vm.do(save, target)
        limit = (await vm.count()).flushed + 1  # one write may be under way
        await vm.count(limit)
        await vm.do("stop")
        await vm.do(load, target)
        if max((await vm.boot(before.flushed)).found) > limit:
            raise KvorumError("the test VM's disk still has writes from after the saved state")

    async def _replicate(self, place: Place) -> Row:
        if not self._partner:
            return place.row("alone")
        if not self._vm.has_snapshots:
            return place.row("no-snapshots")
        await self._vm.do("add-job", self._partner)
        await self._vm.do("replicate")  # the migration builds on the replica, and so checks its data
        return place.row("replicated", self._partner)

    async def _migrate(self, place: Place) -> Row:
        vm = self._vm
        if not self._partner:
            return place.row("alone")
        before = await vm.count()
        await vm.do("migrate", self._partner)
        await vm.arrival(self._partner)
        after = await vm.count((await vm.count()).flushed)
        if after.found != before.found:
            raise KvorumError(f"the test VM has rebooted during its migration to node '{self._partner}'")
        await vm.do("stop")
        await vm.boot(after.flushed)
        return place.row("migrated", self._partner)
