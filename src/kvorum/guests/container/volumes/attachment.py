"""Attaches one container's volumes to the node, and releases them.

Each step is noted in a record before the next one begins. ``close`` asks the kernel what really exists, so
it undoes any part of the steps, also those of a daemon that has died.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import signal
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import DiskLocked, GuestError, QmpRefused
from kvorum.core.ids import VolumeId
from kvorum.core.programs import not_installed
from kvorum.core.reconciler import until
from kvorum.core.waiting import until_first
from kvorum.guests.container.start_checks import check_is_disk
from kvorum.guests.container.volumes import devices, ext4, kernel_nbd, model, mounts, programs
from kvorum.guests.container.volumes.model import Entry, Mounted, Purpose, Record, Tree, Way
from kvorum.guests.container.volumes.relay import Relay
from kvorum.guests.container.volumes.server import Server, disk_of
from kvorum.guests.model.container_config import ROOT, ContainerConfig, Mount
from kvorum.guests.model.running import LogLine
from kvorum.guests.qemu import descriptors
from kvorum.guests.qemu.drives import Drives
from kvorum.guests.qemu.host_resources import HostResources
from kvorum.guests.qemu.open_volumes import GuestVolumes
from kvorum.guests.qemu.process import Process, start_time
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.guests.qemu.tracking.tracker import Tracker
from kvorum.storage import Storages
from kvorum.storage.host.guest_devices import BACKEND
from kvorum.storage.host.own_thread import in_own_thread
from kvorum.storage.images import image_locks
from kvorum.storage.images.protocol import has_file
from kvorum.storage.opened import OpenVolume
from kvorum.storage.roles.disks import GuestDisks

RECORD = "json"
PATIENCE_S = 60.0
"""How long a volume may complete no request while it is unmounted, before unwritten data is given up."""
LET_GO_S = 5.0
"""How long an idle file system may stay in use after it was unmounted."""
_HELPER_DEADLINE_S = 30.0
_POLL_S = 0.02
_Connect = Callable[[str, Path, str], object]


@dataclass(frozen=True, slots=True)
class Node:
    """What all attachments of a node share."""

    storages: Storages
    resources: HostResources
    files: RunFiles
    volumes: GuestVolumes
    drives: Drives
    qemu_binary: Callable[[], str]
    tracker: Tracker


class Attachment:
    """One container's attached volumes. The methods raise ``KvorumError``."""

    def __init__(self, node: Node, record: Record) -> None:
        """Takes over what ``record`` lists, without accessing any storage."""
        self.vmid = record.vmid
        self.record = record
        self.folder = node.files.directory / str(self.vmid)
        self.lock = asyncio.Lock()
        """Is held while the server is replaced, or a volume grows."""
        self.closing = asyncio.Lock()
        self.loss: str | None = None
        """Why the volumes may lack their last writes, or "". It is ``None`` until ``unmount`` has flushed."""
        self._node = node
        self._loops = contextlib.ExitStack()
        """Keeps the loop devices until they are mounted."""
        process = Process.attach(*record.server, self._log) if record.server[0] else None
        self.server = None if process is None else Server(self.vmid, process, node.files, self._drives)
        self.relay = Relay(self.vmid, node.files, *record.relay)
        found = {e.key: Process.attach(*e.helper, self._log) for e in record.entries if e.helper[0]}
        self._helpers = {key: helper for key, helper in found.items() if helper is not None}

    @property
    def entries(self) -> dict[str, Entry]:
        """The volumes by key."""
        return {entry.key: entry for entry in self.record.entries}

    @property
    def mounted(self) -> dict[str, Mounted]:
        """The volumes by key, as callers see them."""
        return {
            e.key: Mounted(
                e.key, VolumeId.parse(e.volume), self.folder / e.key, e.target, e.shifted, e.read_only,
                e.way.is_served,
            )
            for e in self.record.entries
        }  # fmt: skip

    @property
    def waiting(self) -> Entry | None:
        """A volume with a write that waits for space on its storage."""
        return next((entry for entry in self._served() if self.relay.is_waiting(entry.key)), None)

    # Attaching

    async def connect(self, wanted: Sequence[Mount]) -> None:
        """Give each of these volumes a block device."""
        # Only root may enter: here, a container's set-user-id programs belong to the node's root.
        self.folder.mkdir(mode=0o700, exist_ok=True)
        self.save()
        await self._node.tracker.before_opening(self.vmid)
        has_nbd = await in_own_thread(kernel_nbd.is_loaded)
        for mount in wanted:
            assert mount.volume is not None
            check_is_disk(self.vmid, mount.key, mount.volume)
            with self.explaining(mount.key, mount.disk.file):
                opened = await self._node.volumes.open(self.vmid, mount.volume)
                way = model.way_for(
                    self._node.storages.of(opened.id).capabilities, opened.path, opened.format,
                    self.record.purpose, has_nbd=has_nbd,
                )  # fmt: skip
                entry = Entry(
                    key=mount.key, volume=str(opened.id), target=mount.path, way=way, format=opened.format,
                    is_file=has_file(opened.path),
                    read_only=mount.read_only and self.record.purpose is Purpose.RUN,
                )  # fmt: skip
                self.save(entries=(*self.record.entries, entry))
                device = await (self._connect_served if way.is_served else self._connect_direct)(
                    entry, opened
                )
                self._note(entry.key, device=device, sequence=devices.sequence(device))
        volumes = {entry.key: entry.volume for entry in self.record.entries}
        await self._node.tracker.opened(self.vmid, volumes, self.server)

    async def _connect_direct(self, entry: Entry, opened: OpenVolume) -> str:
        direct_io = await self._node.drives.check(self.vmid, entry.key, disk_of(entry.volume), opened)
        if entry.way is Way.LOOP:
            return await self._loop(opened.path, direct_io=direct_io, lock=True)
        await in_own_thread(partial(_check_unused, opened.path))
        return str(await asyncio.to_thread(opened.path.resolve))

    async def _connect_served(self, entry: Entry, opened: OpenVolume) -> str:
        server = await self._serve(entry, opened)
        async with server.entrance() as address:
            # nbdfuse can't take a connection over, so without the relay it would depend on this daemon.
            if self.record.purpose is Purpose.RUN or entry.way is Way.FUSE:
                address = await self._relayed()
            if entry.way is Way.NBD:
                connect = partial(kernel_nbd.connect, self._backend(entry), address, entry.key)
                return await _to_its_end(connect)
            file = await self._start_helper(entry.key, address)
        return await self._loop(file, direct_io=True, lock=False)

    async def _relayed(self) -> Path:
        """Returns the relay's socket, and starts the relay unless it runs."""
        if not self.relay.runs:
            pid = self.relay.start().pid
            self.save(relay=(pid, start_time(pid)))
            await self._node.resources.keep_beyond_daemon(pid, f"ct-{self.vmid}-relay")
        return self.relay.address

    async def _loop(self, file: Path, *, direct_io: bool, lock: bool) -> str:
        making = devices.loop(file, direct_io=direct_io, lock=lock)
        return await _to_its_end(lambda: self._loops.enter_context(making))

    async def _serve(self, entry: Entry, opened: OpenVolume) -> Server:
        node, disk = self._node, disk_of(entry.volume)
        drive = await node.drives.prepare(self.vmid, entry.key, disk, opened)
        if self.server is None:
            identity = node.resources.identity(self.vmid)
            self.server = Server.spawn(self.vmid, node.qemu_binary(), identity, node.files, self._drives)
            pid = self.server.process.pid
            self.save(server=(pid, start_time(pid)))
            await node.resources.keep_beyond_daemon(pid, f"ct-{self.vmid}-volumes")
            await self.server.listen()
        async with node.storages.volumes.opened.lock(opened.path):
            if entry.is_file and drive.lock is None and not entry.device:
                await in_own_thread(partial(_check_unused, opened.path))
            try:
                await self.server.add(entry.key, disk, drive)
            except QmpRefused as error:
                message = descriptors.with_permission_hint(str(error), node.resources.identity(self.vmid))
                raise QmpRefused(message, error.kind) from error
        await node.drives.record_use([disk])
        return self.server

    async def _start_helper(self, key: str, address: Path) -> Path:
        """Have nbdfuse show an export as a file, and return the file.

        It gets a mount namespace that never has this volume's ext4. The last process of a namespace unmounts
        it while it exits, and nbdfuse would then wait for itself, and every ``sync`` with it.
        """
        if shutil.which("nbdfuse") is None:
            raise not_installed("nbdfuse", GuestError)
        place, ready = self.folder / f"{key}.fuse", self.folder / f"{key}.pid"
        place.mkdir(mode=0o700)
        uri = f"nbd+unix:///{key}?socket={quote(str(address))}"
        command = ["nbdfuse", "-C", "1", "--pidfile", str(ready), str(place / "disk"), uri]
        log = self.folder / f"{key}.log"
        helper = Process.start_below_kernel(["unshare", "--mount", *command], (), log, None)
        self._helpers[key] = helper
        self._note(key, helper=(helper.pid, start_time(helper.pid)))
        await self._node.resources.keep_beyond_daemon(helper.pid, f"ct-{self.vmid}-{key}")
        deadline = time.monotonic() + _HELPER_DEADLINE_S
        while not ready.exists():
            if await helper.wait(_POLL_S) or time.monotonic() > deadline:
                raise GuestError(f"nbdfuse did not start: {helper.last_output() or 'it does not answer'}")
        return Path(f"/proc/{helper.pid}/root{place}/disk")

    async def mount(self, config: ContainerConfig, log_line: LogLine) -> None:
        """Mount each connected volume in a folder of its own."""
        for key, entry in self.entries.items():
            with self.explaining(key, entry.volume):
                await self.prepare(key, log_line)
                options = model.mount_options(config.mounts[key], self.record.purpose)
                (self.folder / key).mkdir(mode=0o700)
                await mounts.mount(entry.device, self.folder / key, options)
                self._note(key, shifted=model.is_shifted((self.folder / key).stat().st_uid, config.id_map))
        self._loops.close()

    async def prepare(self, key: str, log_line: LogLine) -> None:
        """Check a connected volume's file system, if it needs that."""
        fsck = f"pct fsck {self.vmid} --device {key} --force 1"
        await ext4.prepare(self.entries[key].device, fsck, lambda text: log_line(f"{key}: {text}"))

    async def assemble(self) -> Tree:
        """Show the other mounted volumes at their places in the root volume."""
        root = self.folder / ROOT
        for entry in sorted(self.record.entries, key=lambda entry: len(entry.target)):
            if entry.key != ROOT:
                with self.explaining(entry.key, entry.volume):
                    place = await in_own_thread(partial(mounts.make_mount_point, root, entry.target))
                    await mounts.bind(self.folder / entry.key, place)
        return Tree(root, self.mounted)

    # While attached

    async def host(self) -> Server | None:
        """Returns the connected QEMU, or ``None`` if all volumes are mounted directly."""
        async with self.lock:
            if not self._served():
                return None
            if self.record.lost or self.server is None or self.server.process.ended.is_set():
                reason = self.record.lost or "their QEMU has ended"
                raise GuestError(f"CT {self.vmid}: its volumes can't be read now: {reason}; try again")
            await self.server.connect()
            return self.server

    async def until_unserved(self) -> None:
        """Wait until QEMU or the relay has ended."""
        if self.server is not None and not self._has_lost_relay:
            processes = filter(None, (self.server.process, self.relay.process))
            await until_first(*(asyncio.create_task(each.ended.wait()) for each in processes))

    @property
    def _has_lost_relay(self) -> bool:
        return bool(self.record.relay[0]) and not self.relay.runs

    @property
    def can_replace_server(self) -> bool:
        """Whether no acknowledged write is lost. The end of the relay alone loses none."""
        qemu = self.server.process if self.server else None
        status = None if qemu is None else qemu.status if qemu.ended.is_set() else 0
        return model.can_reconnect(self.record.entries, status)

    async def replace_server(self) -> None:
        """Start a new QEMU or relay in place of one that has ended, and connect the devices to it."""
        if self.server is not None and not self.server.process.ended.is_set():
            await self.mend_connections(kernel_nbd.await_reconnect)
            return
        if self.server is not None:
            await self.server.detach()
        self.server = None
        await self._node.tracker.void(self.vmid)
        for entry in self._served():
            with self.explaining(entry.key, entry.volume):
                # Another activation could wait for a program that reads the stalled device, such as LVM.
                volumes, volume = self._node.volumes, VolumeId.parse(entry.volume)
                opened = volumes.find(self.vmid, volume) or await volumes.open(self.vmid, volume)
                server = await self._serve(entry, opened)
                await self._reconnect(kernel_nbd.await_reconnect, entry, server)

    async def mend_connections(self, how: _Connect = kernel_nbd.reconnect) -> None:
        """Connect the devices that have lost their relay, or their export while a volume grew."""
        if (server := self.server) is None:
            return
        await server.connect()
        if self._has_lost_relay:
            # The kernel repeats its unanswered writes. One that QEMU still has could overwrite newer data.
            await server.disconnect_clients()
        for entry in self._served():
            await server.export(entry.key)
            if entry.way is Way.NBD:
                with self.explaining(entry.key, entry.volume):
                    await self._reconnect(how, entry, server)

    async def grow(self, key: str, old_bytes: int, size_bytes: int) -> None:
        """Enlarge a volume and its block device. The volume's way must not be ``Way.FUSE``."""
        entry = self.entries[key]
        if self.relay.is_waiting(key):  # the device's new size would wait for that write
            raise GuestError(f"CT {self.vmid}: {entry.lack_of_room}; free some space on its storage first")
        kind = self._node.storages.of(volume := VolumeId.parse(entry.volume))
        if size_bytes > old_bytes:
            await GuestDisks.of(kind).before_growing(volume, size_bytes)
        if not kind.capabilities.files:  # a device grows in whole extents
            size_bytes = max(size_bytes, await kind.size(volume))
        with self.explaining(key, entry.volume):
            if entry.way is Way.LOOP:
                async with self._node.storages.volumes.open(volume, "a resize") as opened:
                    await in_own_thread(partial(devices.grow_loop, entry.device, opened.path, size_bytes))
            elif entry.way is Way.NBD:
                if (server := self.server) is None:
                    raise GuestError(self.record.lost or "its QEMU has ended; try again")
                await server.connect()
                try:
                    await server.grow(key, size_bytes)
                finally:
                    await asyncio.shield(self._export_again(entry, server))

    async def _export_again(self, entry: Entry, server: Server) -> None:
        await server.export(entry.key)
        await self._reconnect(kernel_nbd.await_reconnect, entry, server)

    async def _reconnect(self, how: _Connect, entry: Entry, server: Server) -> None:
        async with server.entrance() as entrance:
            address = await self._relayed() if self.record.relay[0] else entrance
            await in_own_thread(partial(how, self._backend(entry), address, entry.key))

    # Releasing

    async def cut(self, reason: str) -> None:
        """Let all requests to the served volumes fail from now on, so that nobody waits for them."""
        if self._served() and not self.record.lost:
            with contextlib.suppress(OSError):
                self.save(lost=reason)
        for process in [*self._helpers.values(), *([self.server.process] if self.server else [])]:
            process.signal(signal.SIGKILL)
        await self._disconnect()

    async def until_thawed(self, patience_s: float) -> None:
        """Wait for a freeze, which holds ``closing``. Volumes that hang meanwhile are cut off."""

        async def wait() -> None:
            async with self.closing:
                return

        if self.closing.locked():
            with self._releasing():
                await self._or_cut(wait(), patience_s)

    async def unmount(self, patience_s: float, *, by_force: bool) -> None:
        """Flush and end the volumes' file systems. After an error, the call can be repeated.

        A volume that completes no request for ``patience_s`` is cut off. A file system that is still in use
        is an error. With ``by_force``, it is shut down instead, so that nothing more is written to it.
        """
        with self._releasing():
            await self._flush(patience_s)
            await self._unmount(patience_s, by_force=by_force)
            self._loops.close()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(patience_s + LET_GO_S):  # a holder may write for ever
                    if await self._patiently(self._until_let_go(), patience_s, idle_s=LET_GO_S):
                        return
            if by_force:
                for key in await self._in_use(served=not self.record.lost):
                    await self._write_out(key, self._shut_down_held(self.entries[key]), patience_s)
                await self._unmount(patience_s, by_force=True)
                await self.cut("they were still in use")
            if busy := await self._in_use(served=not by_force):
                raise GuestError(f"{busy[0]} is still in use; end the programs that have its files open")

    async def close(self, patience_s: float) -> None:
        """Release the unmounted volumes. After an error, the record stays, and the call can be repeated."""
        with self._releasing():
            await self._disconnect()
            for helper in self._helpers.values():
                helper.signal(signal.SIGKILL)  # on SIGTERM, it would wait for an unmount
                await helper.wait(LET_GO_S)
            await self.relay.end(LET_GO_S)
            if self.server is not None:
                is_tracked = (await self._node.tracker.record(self.vmid)).disks and not self.loss
                last = await self.server.last_bitmaps() if is_tracked else {}
                await self.server.end(patience_s)
                await self._node.tracker.closed(self.vmid, last)
            await self._node.volumes.close_all(self.vmid)
            self._remove_files()

    @contextlib.contextmanager
    def _releasing(self) -> Iterator[None]:
        try:
            yield
        except (GuestError, OSError) as error:
            raise GuestError(f"CT {self.vmid}: its volumes can't be released: {error}") from error

    async def _flush(self, patience_s: float) -> None:
        """An unmount reports no failure, and writes nothing while another namespace has the file system."""
        mounted = mounts.below(self.folder)
        if self.loss or (self.loss is not None and not mounted):
            return
        for key, entry in self.entries.items():
            if (path := str(self.folder / key)) in mounted:
                if devices.error_count(entry.device) and not entry.read_only:  # syncfs(2) may not tell
                    self.loss = self.loss or f"the file system of {key} has had an error"
                await self._write_out(key, programs.run("sync", "--file-system", path), patience_s)
        self.loss = self.record.lost or self.loss or ""

    async def _write_out(self, key: str, work: Awaitable[object], patience_s: float) -> None:
        """Await work that flushes a file system. A failure goes into ``loss``."""
        was_lost = self.record.lost
        try:
            await self._or_cut(work, patience_s)
        except (GuestError, OSError) as error:
            self.loss = self.loss or f"{key} can't be flushed ({str(error).rpartition(': ')[2]})"
        if not was_lost:
            self.loss = self.record.lost or self.loss

    async def _shut_down_held(self, entry: Entry) -> None:
        """Flush and shut down a file system that lives on elsewhere. A new mount leads to the same one."""
        # While it is open, a loop device can't become somebody else's.
        with await in_own_thread(partial(Path(entry.device).open, "rb", buffering=0)):
            is_held = await in_own_thread(lambda: self._is_in_use(entry) and devices.is_claimed(entry.device))
            if is_held and not entry.read_only:
                (path := self.folder / entry.key).mkdir(mode=0o700)
                await mounts.mount(entry.device, path, "nosuid,nodev,noexec")
                await in_own_thread(partial(mounts.shut_down, str(path)))

    async def _unmount(self, patience_s: float, *, by_force: bool) -> None:
        try:
            await self._or_cut(mounts.unmount(mounts.below(self.folder)), patience_s)
        except programs.Failed:
            if not by_force:
                raise
            busy = mounts.below(self.folder)
            for path in busy:
                key = str(Path(path).relative_to(self.folder))
                await self._write_out(key, in_own_thread(partial(mounts.shut_down, path)), patience_s)
            await self._or_cut(mounts.unmount(busy, lazy=True), patience_s)
        for key in self.entries:  # this also ends the mount's copies in other mount namespaces
            with contextlib.suppress(FileNotFoundError):
                (self.folder / key).rmdir()

    async def _or_cut(self, work: Awaitable[object], patience_s: float) -> None:
        """Await work that writes to the volumes. If they hang, cut them off."""
        task = asyncio.ensure_future(work)
        try:
            is_done = await self._patiently(asyncio.shield(task), patience_s)
            if not is_done and (full := self.waiting):  # a cut would cost the other volumes' writes too
                self.loss = self.loss or f"there was {full.lack_of_room}"
                self.relay.give_up()
                is_done = await self._patiently(asyncio.shield(task), LET_GO_S)
            if not is_done:
                await self.cut("its storage did not answer")
                if not await self._patiently(asyncio.shield(task), LET_GO_S):
                    raise GuestError("a storage does not answer; check it")
        finally:
            task.cancel()

    async def _patiently(self, work: Awaitable[object], patience_s: float, idle_s: float = 0.0) -> bool:
        """Await work while the devices complete requests. Returns whether it is done; if not, cancels it.

        ``idle_s`` replaces ``patience_s`` while no request is waiting.
        """
        task = asyncio.ensure_future(work)
        before, since = None, 0.0
        try:
            while not (await asyncio.wait([task], timeout=0.25))[0]:
                activity = [devices.activity(entry.device) for entry in self.record.entries if entry.device]
                if (completed := sum(done for done, _ in activity)) != before:
                    before, since = completed, time.monotonic()
                is_idle = idle_s and not any(waiting for _, waiting in activity)
                if time.monotonic() - since > (idle_s if is_idle else patience_s):
                    return False
            task.result()
            return True
        finally:
            task.cancel()

    async def _until_let_go(self) -> None:
        """Wait until no mount namespace has a volume's file system any more. The kernel has no event."""

        async def is_free() -> bool:
            return not await self._in_use(served=True)

        await until(is_free, every_s=_POLL_S)

    async def _in_use(self, *, served: bool) -> list[str]:
        """Returns the keys of the file systems that live on. Served ones count only if ``served``."""
        entries = [e for e in self.record.entries if e.device and (served or not e.way.is_served)]
        return await in_own_thread(lambda: [entry.key for entry in entries if self._is_in_use(entry)])

    def _is_in_use(self, entry: Entry) -> bool:
        if entry.way in (Way.LOOP, Way.FUSE):
            return devices.sequence(entry.device) == entry.sequence
        if entry.way is Way.NBD and not kernel_nbd.device_of(self._backend(entry)):
            return False
        return devices.is_claimed(entry.device)

    async def _disconnect(self) -> None:
        for entry in self._served():
            if entry.way is Way.NBD:
                with contextlib.suppress(OSError):  # it has been disconnected before
                    await in_own_thread(partial(kernel_nbd.disconnect, self._backend(entry)))

    def _remove_files(self) -> None:
        """Nothing is removed recursively, because a folder could still be a mounted volume."""
        if self.folder.exists():
            for path in self.folder.iterdir():
                (path.rmdir if path.is_dir() else path.unlink)()
            self.folder.rmdir()
        self._log.unlink(missing_ok=True)
        self._node.files.remove(self.vmid)

    async def detach(self) -> None:
        """Let go of the volumes, which stay mounted."""
        self._loops.close()
        for helper in self._helpers.values():
            helper.detach()
        self.relay.detach()
        if self.server is not None:
            await self.server.detach()

    # Helpers

    def save(self, **changes: Any) -> None:
        """Change the record. Raises ``OSError``."""
        self.record = replace(self.record, **changes)
        path = self._node.files.path(self.vmid, RECORD)
        temp = path.with_name(f"{path.name}.new")
        temp.write_bytes(msgspec.json.encode(self.record))
        temp.replace(path)

    @contextlib.contextmanager
    def explaining(self, key: str, volume: str) -> Iterator[None]:
        """Name the container and the volume in every error."""
        start = f"CT {self.vmid}: {key}: '{volume}'"
        try:
            yield
        except DiskLocked:
            raise GuestError(
                f"{start} is locked by another guest, or by a node that has failed; stop that guest, or wait "
                "until the file server has dropped that node's locks"
            ) from None
        except BlockingIOError:
            raise GuestError(f"{start} is in use by another guest or program; stop that first") from None
        except OSError as error:
            raise GuestError(f"{start}: {error}") from error
        except KvorumError as error:
            if not (text := str(error)).startswith(f"CT {self.vmid}: {key}"):
                text = text.replace(f"VM {self.vmid}", f"CT {self.vmid}")  # QEMU's modules say "VM"
                for name in (f"CT {self.vmid}", key):
                    text = text.removeprefix(f"{name}: ")
                error.args = (f"{start}: {text}",)
            raise

    def _note(self, key: str, **changes: Any) -> None:
        self.save(entries=tuple(replace(e, **changes) if e.key == key else e for e in self.record.entries))

    def _served(self) -> list[Entry]:
        return [entry for entry in self.record.entries if entry.way.is_served]

    def _drives(self) -> dict[str, str]:
        return {entry.key: entry.volume for entry in self._served()}

    def _backend(self, entry: Entry) -> str:
        return f"{BACKEND}:{self.folder / entry.key}:{self.record.nonce}"

    @property
    def _log(self) -> Path:
        return self._node.files.path(self.vmid, "log")


def _check_unused(path: Path) -> None:
    """Raise ``BlockingIOError`` if a volume is mounted, or if a QEMU writes to it. This blocks.

    QEMU would notice neither: a mounted device has no lock, and an NBD export tolerates other writers.
    """
    if (path.is_block_device() and devices.is_claimed(str(path))) or image_locks.has_writer(path):
        raise BlockingIOError


async def _to_its_end(function: Callable[[], str]) -> str:
    """Make a device. A cancellation waits for the function, so that the clean-up finds the device."""
    making = asyncio.ensure_future(in_own_thread(function))
    try:
        return await asyncio.shield(making)
    finally:
        await asyncio.wait([making])
