"""Creates a VM from one in VMware.

While its disks are copied, the VM has only a name and the lock ``create``, which reserve its id. If the
import does not finish, the VM vanishes, and ``partial`` keeps the copied data.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.intents import Intent
from kvorum.core.task_lines import detail
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import Disk
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.vm.importing.partial import PartialCopies, PartialCopy, PartialDisk, has_data
from kvorum.guests.operations.volumes.creation import VolumeCreator, whole_kib
from kvorum.guests.operations.volumes.unfinished import CREATE_LOCK, Unfinished, VolumeOperation
from kvorum.guests.vm.vmware.transfer import SourceChanged, Transfer, is_by_files, work_bytes
from kvorum.storage import Storages
from kvorum.storage.errors import NameInUse, NoSpace
from kvorum.storage.imports.vmware import vmdk
from kvorum.storage.imports.vmware.plan import SourceVm
from kvorum.storage.imports.vmware.sources import Source
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.space import Need

AT_ONCE = 4
"""How many imports a node copies at the same time. More would only compete for the host's few connections."""


@dataclass(frozen=True, slots=True)
class Target:
    """Where a disk goes. ``key`` is its drive in the new VM."""

    key: str
    slot: str
    disk: vmdk.Disk
    storage: str
    format: str
    rate_kib_s: int


@dataclass(frozen=True, slots=True)
class Job:
    """A checked request. ``settings`` has everything except the drives in ``targets``."""

    vmid: int
    source: Source
    vm: SourceVm
    settings: Mapping[str, str]
    targets: tuple[Target, ...]
    rates_kib_s: Mapping[str, int]
    who: str
    passwords: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The plain text of ``cipassword``, by its hash."""


class Imports:
    """Runs this node's imports."""

    def __init__(
        self, manager: GuestManager, storages: Storages, unfinished: Unfinished, copies: PartialCopies
    ) -> None:
        self._manager, self._storages, self._unfinished, self._copies = manager, storages, unfinished, copies
        self._turns = asyncio.Semaphore(AT_ONCE)

    async def run(self, job: Job, log: TaskLog) -> None:
        """Import a VM. Raises ``KvorumError``."""
        registry = self._manager.registry
        reservation = {"lock": CREATE_LOCK} | {
            key: job.settings[key] for key in job.settings.keys() & {"name"}
        }
        with self._copies.holding(job.source.name) as intent:
            async with (
                self._manager.gate.hold(Operation(Kind.CREATE, job.vmid, Origin.USER)),
                self._unfinished.operation(job.vmid, "import", creates_guest=True, log=log) as operation,
            ):
                empty = VmConfig.parse(job.vmid, "", registry.path(job.vmid))
                await registry.create(empty.edit(reservation), job.who)
                if self._turns.locked():
                    log.line(f"waiting, because this node copies {AT_ONCE} VMs at a time")
                    log.progress(0.0, "waiting")
                async with self._turns:
                    creator = VolumeCreator(self._storages, job.vmid, operation, log.line, job.rates_kib_s)
                    settings = await creator.create_volumes(job.settings)  # these fail before the long part
                    copy = _Copy(self._storages, self._copies, intent, job, log)
                    await copy.run()
                    settings |= await copy.hand_over(operation)
                await registry.edit(
                    job.vmid, settings, frozenset({"lock"}), who=job.who, passwords=job.passwords
                )


def _stamps(vm: SourceVm) -> dict[str, str]:
    return {slot: disk if isinstance(disk, str) else disk.stamp for slot, disk in vm.disks.items()}


class _Copy:
    """The copy of all disks of one VM."""

    def __init__(
        self, storages: Storages, copies: PartialCopies, intent: Intent[PartialCopy], job: Job, log: TaskLog
    ) -> None:
        self._storages, self._copies, self._intent, self._job, self._log = storages, copies, intent, job, log
        self._record = PartialCopy(source=job.source.name, vmid=job.vmid, stamps=_stamps(job.vm))

    async def run(self) -> None:
        if not await self._is_unchanged():
            raise SourceChanged(self._job.source.name)
        await self._take_over_earlier()
        async with self._storages.space.reserve([self._need(each) for each in self._job.targets]) as room:
            try:
                for target in self._job.targets:
                    await room.guard(self._copy(target))
            except BaseException as error:
                if isinstance(error, SourceChanged | NoSpace) or not has_data(self._record):
                    with contextlib.suppress(KvorumError):  # the record stays, and says what is left
                        await asyncio.shield(self._copies.discard(self._intent, self._log.line))
                else:
                    self._log.line(f"the copied data is kept; {self._record.remedy}")
                raise

    def _need(self, target: Target) -> Need:
        kind = self._storages.get(target.storage)
        if target.slot in self._record.disks:  # an interrupted import has taken some of the space
            return kind.need(0, 0)
        return kind.need(target.disk.size, target.disk.known_data_bytes)

    async def hand_over(self, operation: VolumeOperation) -> dict[str, str]:
        """Give the complete copies to the VM's operation, and return the drives' settings."""
        vmid, drives = self._job.vmid, {}
        copies = {slot: VolumeId.parse(disk.volume) for slot, disk in self._record.disks.items()}
        for target in self._job.targets:
            kind = self._storages.get(target.storage)
            for rest in (f"disk-{number}" for number in itertools.count()):
                volume = Allocation.of(kind).reassigned_name(copies[target.slot], vmid, rest)
                if not await kind.exists(volume):
                    with contextlib.suppress(NameInUse):
                        await durable.in_thread(operation.record_volume, volume)
                        break
            await self._storages.volumes.rename(copies[target.slot], vmid, rest, is_committed=True)
            options = {"discard": "on"} if kind.capabilities.thin else kind.entry.new_disk_options
            drives[target.key] = str(Disk("", options).with_volume(volume, await kind.size(volume)))
            self._log.line(f"{target.key}: imported as '{volume}'")
        await durable.in_thread(self._intent.remove)
        return drives

    async def _is_unchanged(self) -> bool:
        now = await self._job.source.vm()
        return not now.is_running and _stamps(now) == self._record.stamps

    async def _take_over_earlier(self) -> None:
        earlier = await asyncio.to_thread(self._intent.read)
        if earlier is not None and earlier.stamps != self._record.stamps:
            self._log.line("the source has changed since the interrupted import, so this one starts anew")
            await self._copies.discard(self._intent, self._log.line)
        elif earlier is not None:
            self._record = msgspec.structs.replace(earlier, vmid=self._job.vmid)

    async def _copy(self, target: Target) -> None:
        part, source = await self._volume_for(target), self._job.source
        sizes, number = (
            [work_bytes(source, each.disk) for each in self._job.targets],
            self._job.targets.index(target),
        )
        by_files = is_by_files(source, target.disk)
        start = part.read if by_files else part.done
        place = f", continuing at {start >> 20} MiB" if start else ""
        self._log.line(
            f"{target.key}: copying '{source.name_of(target.disk)}' ({part.size >> 20} MiB){place}"
        )

        def progress(done: int) -> None:
            self._log.progress((sum(sizes[:number]) + done) / sum(sizes), target.key)

        async def keep(done: int) -> None:
            position = {"done": 0, "read": done} if by_files else {"done": done}
            await self._note(target.slot, msgspec.structs.replace(part, **position))
            self._log.line(detail(f"{target.key}: {done >> 20} of {sizes[number] >> 20} MiB"))
            progress(done)

        transfer = Transfer(
            self._job.source, target.disk, self._is_unchanged, self._log.line, target.rate_kib_s * 1024,
            progress, keep,
        )  # fmt: skip
        async with self._storages.volumes.open(VolumeId.parse(part.volume), "an import") as volume:
            await transfer.run(volume, start)

    async def _volume_for(self, target: Target) -> PartialDisk:
        """Returns the earlier copy of a disk if it is where it should be, and otherwise a new volume."""
        kind, vmid = self._storages.get(target.storage), self._job.vmid
        if (part := self._record.disks.get(target.slot)) is not None:
            old = VolumeId.parse(part.volume)
            fits = old.storage == kind.id and kind.format(old) == target.format
            holders = {claim.holder for claim in (await self._storages.volumes.claims([old]))[old]}
            if part.kept and fits and holders == {self._record.source} and await kind.exists(old):
                return part
            await self._copies.remove_disk(self._record.source, part, self._log.line)
        name = f"vm-{vmid}-import-{secrets.token_hex(6)}"
        part = PartialDisk(
            volume=str(Allocation.of(kind).volume_for(vmid, name, target.format)), size=target.disk.size
        )
        await self._note(target.slot, part)
        await Allocation.of(kind).allocate(vmid, whole_kib(part.size), target.format, name)
        return part

    async def _note(self, slot: str, part: PartialDisk) -> None:
        self._record = msgspec.structs.replace(self._record, disks={**self._record.disks, slot: part})
        try:
            await durable.in_thread(self._intent.write, self._record)
        except OSError as error:
            raise GuestError(
                f"can't write '{self._intent.path}': {error.strerror}; check that disk"
            ) from None
