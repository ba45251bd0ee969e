"""Reads a VM's files from a folder or from an ESXi host, and lets QEMU open a folder's disks."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import posixpath
import re
import stat
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from kvorum.core.ids import VolumeId
from kvorum.storage.errors import NotADiskImage, NotAnAppliance, NoVolume, StorageError
from kvorum.storage.host import silence
from kvorum.storage.host.own_thread import in_own_thread
from kvorum.storage.images import qemu_img
from kvorum.storage.imports.ova import match_file_name
from kvorum.storage.imports.vmware import vmdk, vmx
from kvorum.storage.imports.vmware.plan import SourceVm
from kvorum.storage.kind import StorageKind
from kvorum.storage.kinds.esxi.host import Host, Inventory
from kvorum.storage.kinds.esxi.https import DATACENTER, Connection, HostAway
from kvorum.storage.kinds.esxi.storage import EsxiStorage

Node = Mapping[str, object]
"""The options with which QEMU opens a disk."""
DEADLINE_S = 60.0
CHECK_S = 4 * 3600.0
_LOCK = re.compile(r".*\.vswp|.*\.vmx\.lck|\.lck-[0-9a-f]+")
_IN_VM_FOLDER = re.compile(rf"[^:/]+:(?:{DATACENTER}|import/[^/]+(?<!\.ova))/.+\.vmdk", re.IGNORECASE)
_AMONG_OTHER_FILES = re.compile(r"(?:/.*|[^:/]+:import/[^/]+)\.vmdk", re.IGNORECASE)
_IMAGE = re.compile(r"[^/]+\.(?:vmdk|img|raw)", re.IGNORECASE)
COMMA = "%2C"
"""How ``import-from`` spells a comma in a disk's name. A real one would end the option."""


def is_vm(name: str) -> bool:
    """Returns whether a path or a volume id names a VMware VM."""
    return name.lower().endswith(".vmx")


class Reader(vmdk.Files):
    """One look at a source's files. Its methods block."""

    def __init__(self) -> None:
        self.guessed = []
        self._ends_at = time.monotonic() + DEADLINE_S

    def _check_deadline(self) -> None:
        """End the thread when its caller no longer waits for it."""
        if time.monotonic() > self._ends_at:
            raise TimeoutError

    def is_running(self, path: str) -> bool:
        """Returns whether the VM with this VMX file or disk is known to be running or suspended."""
        return False

    def lock(self) -> str:
        return ""

    def vm(self, path: str) -> SourceVm:
        is_running = self.is_running(path)
        machine = vmx.parse(self.head(path, vmx.MAX_BYTES + 1).data, path)
        disks: dict[str, vmdk.Disk | str] = {}
        for drive in machine.drives:
            try:
                disks[drive.slot] = vmdk.read(self, self.resolve(path, drive.file))
            except vmdk.Encrypted:
                disks[drive.slot] = "encrypted"
            except vmdk.RawDevice:
                disks[drive.slot] = "raw-device"
            except StorageError:
                if not is_running:
                    raise
                disks[drive.slot] = "guest-is-running"  # the host has locked the file
        return SourceVm(machine, disks, is_running, self.lock(), tuple(self.guessed))

    def disk(self, path: str) -> vmdk.Disk:
        if self.is_running(path):
            raise StorageError(f"the VM with the disk '{path}' is running; shut it down in VMware first")
        return replace(vmdk.read(self, path), guessed=tuple(self.guessed))


class Source(ABC):
    """A VMX file or a VMDK descriptor, with the place where it is. All methods raise ``StorageError``."""

    def __init__(self, name: str, path: str) -> None:
        self.name = name
        """The volume id or path that the user gave."""
        self._path = path

    async def vm(self) -> SourceVm:
        return await self._look(lambda reader: reader.vm(self._path))

    async def disk(self) -> vmdk.Disk:
        return await self._look(lambda reader: reader.disk(self._path))

    async def head(self) -> vmdk.Head:
        return await self._look(lambda reader: reader.head(self._path, vmdk.MAX_DESCRIPTOR_BYTES))

    def option_for(self, disk: vmdk.Disk) -> str:
        """Returns the value of ``import-from`` for one of the VM's disks."""
        return self.name_of(disk).replace(",", COMMA)

    @abstractmethod
    def name_of(self, disk: vmdk.Disk) -> str:
        """Returns the volume id or path of one of the VM's disks."""

    @abstractmethod
    def place_of(self, disk: vmdk.Disk) -> str:
        """Returns the datastore or storage that a disk is on, or "" for a plain folder."""

    @abstractmethod
    def _reader(self) -> contextlib.AbstractContextManager[Reader]: ...

    async def _look[T](self, look: Callable[[Reader], T]) -> T:
        def run() -> T:
            with self._reader() as reader:
                return look(reader)

        return await self._blocking(run)

    async def _blocking[T](self, function: Callable[[], T]) -> T:
        try:
            async with asyncio.timeout(DEADLINE_S):
                return await in_own_thread(function)
        except TimeoutError:
            raise HostAway(f"'{self.name}' can't be read within {DEADLINE_S:g} s; check its server") from None


async def open_source(name: str, storage: Callable[[str], StorageKind]) -> Source:
    """Returns the source for an absolute path or a volume id. Raises ``StorageError`` and ``ValueError``."""
    if name.startswith("/"):
        return FolderSource(name, Path(name), None)
    volume = VolumeId.parse(name)
    kind, (top, _, rest) = storage(volume.storage), volume.name.partition("/")
    if "import" not in kind.entry.content:
        raise StorageError(
            f"storage '{kind.id}' does not allow content 'import'; add it to the storage's content"
        )
    if top != (DATACENTER if isinstance(kind, EsxiStorage) else "import"):
        raise NotAnAppliance(f"'{name}' is not a VM to import; 'pvesm list {kind.id}' lists them")
    if isinstance(kind, EsxiStorage):
        return HostSource(name, rest, kind.host)
    await kind.activate()
    root = kind.file(VolumeId(kind.id, "import/any")).parent
    return FolderSource(name, root / rest, root)


async def open_disk(name: str, storage: Callable[[str], StorageKind]) -> Source | None:
    """Returns the source for a path or a volume id that names a VMware disk. Raises like ``open_source``.

    Returns ``None`` for any other image, and for a VMDK file that is complete in itself. A descriptor among a
    storage's guest disks is not followed either, because a guest may have written it.
    """
    if not (is_in_vm := _IN_VM_FOLDER.fullmatch(name)) and not _AMONG_OTHER_FILES.fullmatch(name):
        return None
    if is_in_vm and COMMA not in name:
        return await open_source(name, storage)
    with contextlib.suppress(NoVolume if is_in_vm else StorageError):  # the check of an image says the same
        source = await open_source(name, storage)
        return source if vmdk.needs_other_files(await source.head()) or is_in_vm else None
    return await open_source(name.replace(COMMA, ","), storage) if COMMA in name else None


def _way_out(named_in: str, name: str) -> NotADiskImage:
    return NotADiskImage(
        f"'{named_in}' names {name[:200]!r}, which is outside the VM's folder; put the file into the folder"
    )


def _parts(name: str) -> list[str]:
    return name.replace("\\", "/").split("/")


def _leads_down(name: str) -> bool:
    parts = _parts(name)
    return bool(parts[0]) and ".." not in parts and not re.search(r"^[A-Za-z]:|[\x00-\x1f]", name)


def _beside(named_in: str, name: str) -> str:
    """Returns the path of a file that is named relative to another. The name must lead only downwards."""
    if not _leads_down(name):
        raise _way_out(named_in, name)
    return posixpath.normpath(posixpath.join(posixpath.dirname(named_in), *_parts(name)))


def _chain(disk: vmdk.Disk, places: Mapping[str, str], folder: str) -> Node:
    """Write QEMU's descriptors for a disk into ``folder``, and return the node that opens them."""
    node: Node | None = None
    for number, layer in enumerate(reversed(disk.layers)):
        descriptor = Path(folder, f"{number}.vmdk")
        descriptor.write_text(vmdk.render(layer, places))
        node = {"driver": "vmdk", "file": {"driver": "file", "filename": str(descriptor)}, "backing": node}
    assert node is not None
    return node


class _FolderReader(Reader):
    def __init__(self, folder: Path, root: Path | None, *, only_images: bool) -> None:
        super().__init__()
        self._folder, self._only_images = folder.resolve(), only_images
        self._origins: dict[str, str] = {}
        """For each file, the folder in which VMware had it; "" for the VM's own."""
        if root is not None and not self._folder.is_relative_to(root.resolve()):
            raise NotAnAppliance(f"'{folder}' is a link that leads out of its storage; copy the folder there")

    def pin(self, path: str) -> int:
        """Returns a handle of a regular file in the folder. Unlike a name, it can't be redirected."""
        self._check_name(path)
        with self._explained(path), contextlib.ExitStack() as on_error:
            on_error.callback(os.close, handle := os.open(self._folder / path, os.O_PATH | os.O_CLOEXEC))
            is_inside = (real := Path(f"/proc/self/fd/{handle}").readlink()).is_relative_to(self._folder)
            if is_inside and stat.S_ISREG(os.fstat(handle).st_mode):
                self._check_name(str(real.relative_to(self._folder)))  # it may be a link's target
                on_error.pop_all()
                return handle
        what = "is not a regular file" if is_inside else "is a link that leads out of the VM's folder"
        raise NotADiskImage(f"'{path}' {what}; put the file itself into the folder")

    def _check_name(self, path: str) -> None:
        if self._only_images and not _IMAGE.fullmatch(path):
            raise NotADiskImage(
                f"the disk names the file '{path}'; it may use only .vmdk, .img and .raw files beside its "
                "descriptor, unless you import its whole VM with 'qm import'"
            )

    def head(self, path: str, length: int) -> vmdk.Head:
        self._check_deadline()
        handle = self.pin(path)
        try:
            with self._explained(path), Path(f"/proc/self/fd/{handle}").open("rb") as file:
                facts = os.fstat(file.fileno())
                return vmdk.Head(file.read(length), facts.st_size, f"{facts.st_mtime_ns} {facts.st_ctime_ns}")
        finally:
            os.close(handle)

    def resolve(self, named_in: str, name: str) -> str:
        """A path to another folder stands for the file of that name in this one."""
        self._check_deadline()
        origin = self._origins.setdefault(named_in, "")
        if _leads_down(name):
            path = self._spelled(_beside(named_in, name))
        else:
            path, origin = self._stand_in(named_in, name), "/".join(_parts(name)[:-1]) + "/"
            self.guessed += [] if name in self.guessed else [name]
        if (other := self._origins.setdefault(path, origin)) != origin:
            raise NotADiskImage(
                f"the VM has two files called '{path}', but its folder has only one; copy the one in "
                f"{(origin or other)[:200]!r} to a subfolder with the name of its old folder"
            )
        return path

    def _stand_in(self, named_in: str, name: str) -> str:
        """Returns the file here whose path has most in common with the end of ``name``."""
        parts = _parts(name)
        for end in ("/".join(parts[-count:]) for count in (3, 2, 1)):
            if _leads_down(end) and os.path.lexists(self._folder / (path := self._spelled(end))):
                return path
        raise _way_out(named_in, name)

    def _spelled(self, path: str) -> str:
        return path if os.path.lexists(self._folder / path) else match_file_name(path, self._names())

    def lock(self) -> str:
        return next(filter(_LOCK.fullmatch, self._names()), "")

    def _names(self) -> list[str]:
        with self._explained(""):
            return sorted(entry.name for entry in self._folder.iterdir())

    @contextlib.contextmanager
    def _explained(self, path: str) -> Iterator[None]:
        try:
            yield
        except FileNotFoundError:
            raise NoVolume(f"'{self._folder / path}' does not exist; copy the VM's whole folder") from None
        except OSError as error:
            raise StorageError(f"'{self._folder / path}' can't be read: {error.strerror}") from None


class FolderSource(Source):
    """A file in a folder, which must be below ``root``. Only files within that folder are read."""

    def __init__(self, name: str, file: Path, root: Path | None) -> None:
        super().__init__(name, file.name)
        self._folder, self._root = file.parent, root

    @property
    def watched(self) -> tuple[Path, ...]:
        """The paths whose file systems a copy needs."""
        return (self._folder,)

    def name_of(self, disk: vmdk.Disk) -> str:
        return f"{posixpath.dirname(self.name)}/{disk.path}"

    def place_of(self, disk: vmdk.Disk) -> str:
        return "" if self._root is None else self.name.partition(":")[0]

    @contextlib.contextmanager
    def _reader(self) -> Iterator[_FolderReader]:
        try:
            # A downloaded descriptor in /root must not copy the keys in /root/.ssh into a guest.
            only_images = bool(_AMONG_OTHER_FILES.fullmatch(self.name))
            reader = _FolderReader(self._folder, self._root, only_images=only_images)
        except RuntimeError:
            raise NotAnAppliance(f"'{self._folder}' is a loop of links; name the folder itself") from None
        yield reader

    @contextlib.asynccontextmanager
    async def opened(self, disk: vmdk.Disk) -> AsyncIterator[tuple[Node, list[Path]]]:
        """Let QEMU read a disk. Yields its node, and all that the node opens."""
        with contextlib.ExitStack() as stack:

            def pin_all() -> dict[str, str]:
                with self._reader() as reader:
                    for path in disk.files:
                        stack.callback(os.close, handle := reader.pin(path))
                        places[path] = f"/proc/{os.getpid()}/fd/{handle}"
                return places

            places: dict[str, str] = {}
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="kvorum-import-"))
            node = _chain(disk, await self._blocking(pin_all), folder)
            files = [Path(path) for path in (folder, *places.values())]
            await self._check_sparse_files(disk, node, files)
            yield node, files

    async def _check_sparse_files(self, disk: vmdk.Disk, node: Any, files: list[Path]) -> None:
        """Refuse a sparse file that was not copied to its end. QEMU would read zeroes there."""
        for layer in disk.layers:
            if any(extent.type != "FLAT" for extent in layer):
                arguments = ["check", "-q", f"json:{json.dumps(node | {'backing': None})}"]
                check = qemu_img.run(arguments, CHECK_S, qemu_img.sandbox(files))
                try:
                    await silence.run_with_watchdog(silence.wait_until_unresponsive(self.watched), check)
                except qemu_img.Crashed as error:
                    raise StorageError(f"qemu-img could not check '{self.name_of(disk)}': {error}") from None
                except qemu_img.Failed:
                    raise NotADiskImage(
                        f"a file of '{self.name_of(disk)}' is incomplete or damaged; copy the folder again"
                    ) from None
            node = node["backing"]


class _HostReader(Reader):
    def __init__(self, inventory: Inventory, connection: Connection) -> None:
        super().__init__()
        self._inventory, self._connection = inventory, connection

    def head(self, path: str, length: int) -> vmdk.Head:
        self._check_deadline()
        answer = self._connection.get(path, 0, length)
        data = self._connection.read(answer, length) if answer.size != 0 else b""
        return vmdk.Head(data, len(data) if answer.size is None else answer.size, answer.version)

    def resolve(self, named_in: str, name: str) -> str:
        """A VM may have disks on any of the host's datastores."""
        match = re.fullmatch(r"/vmfs/volumes/([^/]+)/(.+)", name)
        if match:
            if (datastore := self._inventory.datastores.get(match[1])) is None:
                raise NoVolume(
                    f"the host has no datastore {match[1][:80]!r}, which '{named_in}' names; mount it on the "
                    "host, or remove that disk from the VM"
                )
            with contextlib.suppress(NotADiskImage):
                return _beside(f"{datastore}/", match[2])
        return _beside(named_in, name)

    def is_running(self, path: str) -> bool:
        if not is_vm(path):
            folder = posixpath.dirname(path)
            return any(
                vm.state != "off" and posixpath.dirname(vm.path) == folder for vm in self._inventory.vms
            )
        for vm in self._inventory.vms:
            if vm.path == path:
                return vm.state != "off"
        raise NoVolume(f"the ESXi host has no VM '{path}'; the storage's content lists its VMs")


class HostSource(Source):
    """A file on an ESXi host."""

    def __init__(self, name: str, path: str, host: Host) -> None:
        super().__init__(name, path)
        self.host = host

    def name_of(self, disk: vmdk.Disk) -> str:
        return f"{self.name.partition(':')[0]}:{DATACENTER}/{disk.path}"

    def place_of(self, disk: vmdk.Disk) -> str:
        return disk.path.partition("/")[0]

    @contextlib.contextmanager
    def _reader(self) -> Iterator[Reader]:
        inventory = self.host.inventory()
        with contextlib.closing(Connection(self.host.address, self.host.cookie)) as connection:
            yield _HostReader(inventory, connection)
