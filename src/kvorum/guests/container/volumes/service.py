"""Provides ``ContainerVolumes``, through which all other code reaches containers' volumes."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import secrets
import time
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from pathlib import Path

from kvorum.core import lenient
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError, WritesLost
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.reconciler import Signal
from kvorum.core.recovery import Finisher, Log, Pending, Urgency
from kvorum.guests.container.volumes import ext4, freezing, model
from kvorum.guests.container.volumes.attachment import PATIENCE_S, RECORD, Attachment, Node
from kvorum.guests.container.volumes.model import Mounted, Purpose, Record, Tree
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.devices import render_size
from kvorum.guests.model.container_config import ROOT, ContainerConfig
from kvorum.guests.model.running import LogLine
from kvorum.guests.qemu.drives import Drives
from kvorum.guests.qemu.host_resources import HostResources
from kvorum.guests.qemu.open_volumes import GuestVolumes
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.guests.qemu.tracking.tracker import Tracker
from kvorum.storage import Storages
from kvorum.storage.kind import OnReserve
from kvorum.storage.roles.allocation import Allocation

log = logging.getLogger(__name__)

FORCED_PATIENCE_S = 5.0
MIN_SERVER_LIFE_S = 10.0
MAX_SHORT_LIVES = 3
"""After so many QEMUs in a row have ended within ``MIN_SERVER_LIFE_S``, no further one is started."""
_EMPTY_BYTES = 8 << 20
"""About what an empty file system takes on a thin storage."""


class ContainerVolumes:
    """The volumes of this node's containers.

    The caller holds the guest's gate. Unless stated otherwise, the methods raise ``KvorumError``. Bind mounts
    and the node's devices are no volumes, and are left out everywhere.
    """

    def __init__(
        self,
        storages: Storages,
        resources: HostResources,
        directory: Path,
        qemu_binary: Callable[[], str],
        tracker: Tracker,
    ) -> None:
        files = RunFiles(directory.resolve())  # the kernel's mount table has real paths
        volumes = GuestVolumes(storages, files, GuestType.CONTAINER)
        self._node = Node(
            storages, resources, files, volumes, Drives(resources, storages, volumes), qemu_binary, tracker
        )
        self.directory = files.directory
        self.opened = volumes
        self._storages = storages
        self._attachments: dict[int, Attachment] = {}
        self._unwanted: set[int] = set()
        """The containers whose volumes are attached, although nobody uses them."""
        self._keepers: dict[int, asyncio.Task[None]] = {}
        self._has_read_records = False
        self.losses: dict[int, str] = {}
        """Why released volumes may lack their last writes, by guest id, until ``DiskFailures`` takes it."""
        self.released = Signal()
        self.finisher = Finisher(
            "volumes of containers", self._release_unwanted, self._pending, asyncio.Event(),
            Urgency.BEFORE_REQUESTS, needs_quorum=False,
        )  # fmt: skip

    # New volumes

    def check_new(self, storage: str, size_bytes: int, format: str | None = None) -> str:
        """Returns the format of a new volume, if the storage can have it. Does no I/O."""
        chosen = model.new_format(self._storages.get(storage), format)
        if size_bytes < ext4.MIN_BYTES:
            raise GuestError(
                f"'{storage}' can't have a container's volume of size {render_size(size_bytes)}, because "
                f"ext4 needs {render_size(ext4.MIN_BYTES)}; give a size in GiB, such as {storage}:8, or use "
                "a bind mount for a folder without a limit"
            )
        return chosen

    async def create(
        self, vmid: int, storage: str, size_bytes: int, on_reserve: OnReserve, format: str | None = None
    ) -> VolumeId:
        """Make a volume with an empty file system. After an error, the caller's operation removes it."""
        format, kind = self.check_new(storage, size_bytes, format), self._storages.get(storage)
        async with self._storages.space.reserve([kind.need(size_bytes, _EMPTY_BYTES)]):
            volume = await Allocation.of(kind).allocate(vmid, size_bytes, format, None, on_reserve, "rootdir")
            async with self._storages.volumes.writing(volume, "the creation of a file system") as target:
                try:
                    await kind.run_with_watchdog(ext4.make(target, size_bytes))
                except GuestError as error:
                    raise GuestError(f"CT {vmid}: '{volume}' can't get a file system: {error}") from error
        return volume

    # Running containers

    async def attach(self, config: ContainerConfig, log_line: LogLine) -> Mapping[str, Mounted]:
        """Mount each volume of a container that is about to start. A failure leaves nothing."""
        async with self._attaching(config, Purpose.RUN) as attachment:
            await attachment.mount(config, log_line)
        return attachment.mounted

    async def find(self, vmid: int) -> Mapping[str, Mounted]:
        """Returns the volumes of a container that an earlier daemon has started. Never raises.

        Call this before the finishers run, which release all other volumes.
        """
        if (attachment := self.attachment(vmid)) is None or attachment.record.purpose is not Purpose.RUN:
            return {}
        self._unwanted.discard(vmid)
        self._keep(attachment, is_found=True)
        await freezing.thaw(attachment)
        return attachment.mounted

    async def release(self, vmid: int, *, force: bool = False) -> str:
        """Release the volumes of a container that has ended. Never raises; the finisher does what is left.

        Returns why they may lack their last writes, or "". ``force`` gives up on a hanging storage sooner.
        """
        if (attachment := self.attachment(vmid)) is None or attachment.record.purpose is Purpose.ADMIN:
            return ""
        if force:
            self.give_up_waiting(vmid)
        try:
            await self._close(vmid, FORCED_PATIENCE_S if force else PATIENCE_S, by_force=True)
        except GuestError as error:
            log.error("%s", error)
        return "its storage did not answer" if attachment.loss is None else attachment.loss

    def in_use(self, vmid: int) -> Attachment | None:
        """Returns the volumes of a container that runs."""
        found = self.attachment(vmid)
        is_run = found is not None and found.record.purpose is Purpose.RUN and vmid not in self._unwanted
        return found if is_run else None

    def wait_when_full(self, vmid: int) -> None:
        """From now on, let a served volume's writes wait while their storage is full.

        Call this last before a boot. Earlier steps must fail instead, because nobody would see them wait.
        """
        if (attachment := self.attachment(vmid)) is not None:
            with contextlib.suppress(OSError):
                attachment.relay.hold()

    def give_up_waiting(self, vmid: int) -> None:
        """Undo ``wait_when_full`` for a stop. The volumes on other storages keep all their writes."""
        if (attachment := self.attachment(vmid)) is not None:
            attachment.relay.give_up()

    async def cut(self, vmid: int) -> None:
        """Let all I/O on a container's served volumes fail, so that its processes can be killed.

        This needs no gate, and never raises.
        """
        if (attachment := self.attachment(vmid)) is not None:
            await attachment.cut("its volumes were disconnected for a forced stop")

    async def until_lost(self, vmid: int) -> str:
        """Wait until a container's served volumes have failed for good, and return a sentence about it."""
        attachment = self._attachments.get(vmid)
        if (keeper := self._keepers.get(vmid)) is not None:
            await asyncio.wait([keeper])
        if attachment is None or not attachment.record.lost:
            await asyncio.Event().wait()
        assert attachment is not None
        return f"CT {vmid} has lost its volumes: {attachment.record.lost}"

    def usage(self, vmid: int, key: str) -> tuple[int, int] | None:
        """Returns the used and all bytes of a mounted volume, or ``None``. ext4 answers from memory."""
        found = self.space(vmid, key)
        return found and ((found.f_blocks - found.f_bfree) * found.f_frsize, found.f_blocks * found.f_frsize)

    def space(self, vmid: int, key: str) -> os.statvfs_result | None:
        """Returns the statistics of a mounted volume's file system, or ``None``."""
        with contextlib.suppress(OSError, KeyError):
            folder = self._attachments[vmid].folder
            if (found := os.statvfs(folder / key)).f_fsid != os.statvfs(folder).f_fsid:
                return found
        return None

    # Stopped containers

    @contextlib.asynccontextmanager
    async def tree(self, config: ContainerConfig, log_line: LogLine) -> AsyncIterator[Tree]:
        """Mount a stopped container's volumes as one tree. When the block has ended, all data is on disk."""
        async with self.connected(config) as attachment:
            await attachment.mount(config, log_line)
            yield await attachment.assemble()

    @contextlib.asynccontextmanager
    async def connected(
        self, config: ContainerConfig, keys: Collection[str] = ()
    ) -> AsyncIterator[Attachment]:
        """Give block devices to a stopped container's volumes, or to those in ``keys``. Mounts nothing."""
        async with self._attaching(config, Purpose.TASK, keys) as attachment:
            yield attachment
        await self._close_whole(attachment, by_force=True)

    async def mount(self, config: ContainerConfig, log_line: LogLine) -> Tree:
        """Like ``tree``, but the volumes stay mounted until ``unmount``, also after the daemon's restart."""
        async with self._attaching(config, Purpose.TASK) as attachment:
            await attachment.mount(config, log_line)
            tree = await attachment.assemble()
            attachment.save(purpose=Purpose.ADMIN)
        return tree

    async def unmount(self, vmid: int) -> None:
        """Undo ``mount``. Refuses while a program uses the files."""
        if (attachment := self.attachment(vmid)) is not None and attachment.record.purpose is not Purpose.RUN:
            await self._close_whole(attachment, by_force=False)

    async def unmount_all(self, log_line: LogLine) -> None:
        """Undo every ``mount``, also of files that are in use. This needs no gate, and never raises.

        At the host's shutdown, systemd would end a volume's QEMU before the last data is written.
        """
        for vmid, attachment in list(self.attachments().items()):
            if attachment.record.purpose is Purpose.ADMIN:
                try:
                    await self._close_whole(attachment, by_force=True)
                    log_line(f"CT {vmid}: unmounted its volumes; 'pct unmount {vmid}' unlocks it")
                except KvorumError as error:
                    log_line(f"WARN: {error}")

    # All attachments

    def attachments(self) -> Mapping[int, Attachment]:
        """Returns what is attached, by guest id. The first call takes over from the earlier daemon."""
        if not self._has_read_records:
            self._has_read_records = True
            for vmid in self._node.files.vmids():
                self._take_over(vmid)
        return self._attachments

    def attachment(self, vmid: int) -> Attachment | None:
        """Returns a container's attached volumes, if it has any."""
        return self.attachments().get(vmid)

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Look after the volumes while the context is open. They stay mounted when it ends."""
        try:
            for attachment in self.attachments().values():
                if attachment.record.purpose is Purpose.ADMIN:
                    self._keep(attachment, is_found=True)
            yield
        finally:
            async with cancelled_on_exit(*self._keepers.values()):
                self._keepers.clear()
            while self._attachments:
                await self._attachments.popitem()[1].detach()
            self._node.volumes.forget_all()

    def _take_over(self, vmid: int) -> None:
        record = lenient.from_json_file(self._node.files.path(vmid, RECORD), Record)
        record = record or Record(vmid=vmid, purpose=Purpose.TASK)
        self._attachments[vmid] = Attachment(self._node, record)
        self._node.volumes.count_again(vmid, [Disk(entry.volume, {}) for entry in record.entries])
        if record.purpose is not Purpose.ADMIN:
            self._unwanted.add(vmid)

    @contextlib.asynccontextmanager
    async def _attaching(
        self, config: ContainerConfig, purpose: Purpose, keys: Collection[str] = ()
    ) -> AsyncIterator[Attachment]:
        """Connect volumes. They are released if the block fails."""
        vmid = config.vmid
        wanted = [m for m in config.mounts.values() if m.volume is not None and (not keys or m.key in keys)]
        if purpose is not Purpose.RUN and not keys and all(mount.key != ROOT for mount in wanted):
            raise GuestError(f"CT {vmid} has no root volume; set one: pct set {vmid} --rootfs STORAGE:VOLUME")
        if os.geteuid() != 0:
            raise GuestError(f"CT {vmid}: only root can mount volumes; install Kvorum's package on a node")
        if (earlier := self.attachment(vmid)) is not None and vmid not in self._unwanted:
            remedy = (
                f"run 'pct unmount {vmid}'" if earlier.record.purpose is Purpose.ADMIN else "stop it first"
            )
            raise GuestError(f"CT {vmid}: its volumes are mounted already; {remedy}")
        await self._close(vmid, FORCED_PATIENCE_S, by_force=False)
        attachment = Attachment(self._node, Record(vmid=vmid, purpose=purpose, nonce=secrets.token_hex(4)))
        self._attachments[vmid] = attachment
        try:
            try:
                self._node.files.prepare()
                self.directory.chmod(0o711)
                await attachment.connect(wanted)
            except OSError as error:
                raise GuestError(f"CT {vmid}: its volumes can't be attached: {error}") from error
            self._keep(attachment)
            yield attachment
        except BaseException:
            await asyncio.shield(self.release(vmid, force=True))
            raise

    async def _close_whole(self, attachment: Attachment, *, by_force: bool) -> None:
        """Release the volumes, and then raise ``WritesLost`` unless they have all their data."""
        await self._close(attachment.vmid, PATIENCE_S, by_force=by_force)
        if attachment.loss:
            raise WritesLost(f"CT {attachment.vmid}", attachment.loss)

    async def _close(self, vmid: int, patience_s: float, *, by_force: bool) -> None:
        if (attachment := self.attachment(vmid)) is None:
            return
        try:
            if by_force:
                await attachment.until_thawed(patience_s)
            async with attachment.closing:
                if self._attachments.get(vmid) is not attachment:
                    return
                await attachment.unmount(patience_s, by_force=by_force)
                await self._stop_keeper(vmid)  # only now, because unmounting needs a QEMU
                await attachment.close(patience_s)
        except BaseException:
            if attachment.record.purpose is not Purpose.ADMIN:
                self._unwanted.add(vmid)
                self.finisher.needs_recovery.set()
            raise
        if attachment.loss and vmid in self._unwanted:  # no task is left that could report it
            log.error("%s", WritesLost(f"CT {vmid}", attachment.loss))
        if attachment.loss:
            self.losses[vmid] = attachment.loss
        del self._attachments[vmid]
        self.released.notify()
        self._unwanted.discard(vmid)

    # Replacing a QEMU that has ended

    def _keep(self, attachment: Attachment, *, is_found: bool = False) -> None:
        if attachment.record.server[0] and attachment.vmid not in self._keepers:
            work = self._keep_served(attachment, is_found=is_found)
            self._keepers[attachment.vmid] = asyncio.create_task(work, name=f"volumes of {attachment.vmid}")

    async def _stop_keeper(self, vmid: int) -> None:
        if (keeper := self._keepers.pop(vmid, None)) is not None:
            keeper.cancel()
            await asyncio.wait([keeper])

    async def _keep_served(self, attachment: Attachment, *, is_found: bool) -> None:
        """Replace QEMU or the relay whenever it ends. Returns when the volumes are lost."""
        if is_found and not attachment.record.lost:
            try:
                async with attachment.lock:
                    await attachment.mend_connections()
            except KvorumError as error:
                log.error("%s", error)
        short_lives = 0
        while not attachment.record.lost:
            began = time.monotonic()
            await attachment.until_unserved()
            if attachment.record.lost:
                break
            short_lives = short_lives + 1 if time.monotonic() - began < MIN_SERVER_LIFE_S else 0
            reason = "a process that served them has ended"
            if attachment.can_replace_server and short_lives <= MAX_SHORT_LIVES:
                log.warning(
                    "CT %d: a process that serves its volumes has ended; starting another", attachment.vmid
                )
                try:
                    async with attachment.lock:
                        if attachment.can_replace_server:  # QEMU may have ended after the relay
                            await attachment.replace_server()
                            continue
                except KvorumError as error:
                    reason += f", and no other could take over: {error}"
            await attachment.cut(reason)
        await attachment.cut("")  # an earlier daemon may have died before it had disconnected them

    # Recovery

    async def _pending(self) -> Sequence[Pending]:
        self.attachments()
        return [
            Pending(f"the volumes of CT {vmid} are still attached", vmid) for vmid in sorted(self._unwanted)
        ]

    async def _release_unwanted(self, task_log: Log | None) -> None:
        """Force would harm a container that still runs unnoticed, so a volume in use stays."""

        async def release(vmid: int) -> None:
            if vmid in self._unwanted:
                await self._close(vmid, FORCED_PATIENCE_S, by_force=False)

        vmids = [pending.vmid for pending in await self._pending()]
        for result in await asyncio.gather(*map(release, vmids), return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
