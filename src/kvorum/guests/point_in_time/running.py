"""Sets up the QEMU block nodes that preserve a running guest's disks as they were at a point in time.

Each disk gets a ``copy-before-write`` filter below its device. Before a block is overwritten for the first
time, the filter copies it into a scratch file. A ``snapshot-access`` node provides a view of the old disk: it
reads overwritten blocks from the scratch file, and all others from the disk. If a copy fails or takes too
long, the view becomes invalid, but the guest's write succeeds. The filter's option ``break-snapshot`` selects
this behaviour.

The scratch file has no name, so it vanishes when QEMU closes it. The names of these block nodes and their
exports all begin with ``point-``, so that a restarted pvedaemon can find and remove them.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import IO, Any

from kvorum.core import durable
from kvorum.guests.errors import GuestError, QmpRefused
from kvorum.guests.qemu import block_nodes
from kvorum.guests.qemu.disks import fd_set
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.snapshots.quiesce import Quiesce

SCRATCH, FILTER, VIEW = "point-scratch-", "point-filter-", "point-view-"
COPY_DEADLINE_S = 25
"""How long a guest's write may wait while QEMU copies the data that the write will overwrite.

If copying takes longer, the write goes ahead, and the point-in-time view of the disk becomes invalid. The
time covers the whole request, including the read from the guest's disk. It is shorter than the 30 s after
which Linux aborts a request to a SCSI or SATA disk.
"""
GRANULARITY_BYTES = 64 << 10
DISCONNECT_TIMEOUT_S = 12.0
"""How long to wait for NBD clients to leave. QEMU drops a client whose handshake takes more than 10 s."""
_DISCONNECT_POLL_S = 0.005
_UNCONNECTED = b"01"
"""The state of a listening socket in /proc/net/unix (proc_net(5))."""
_FIRST_FD_SET = 20_000
Command = tuple[str, Mapping[str, object] | None]
_DEVICES = {"efidisk0": "/machine/system.flash1"}


async def begin(
    guest: RunningGuest,
    keys: Sequence[str],
    scratch: Path,
    files: list[IO[bytes]],
    quiesce: Quiesce,
    bitmap_name: str,
    tpm: Path | None,
) -> None:
    """Have QEMU preserve the current content of the disks in ``keys``, while the guest keeps writing to them.

    Before the guest overwrites a block, QEMU copies the block to a scratch file. This function creates one
    scratch file per disk and appends it to ``files``.

    If ``bitmap_name`` is not empty, each disk also gets a dirty bitmap with that name, which records all
    writes from this instant on.

    If the guest has a TPM, pass the path of its state file as ``tpm``. A copy of that file is then appended
    to ``files`` too, and the guest stays paused until the caller leaves the context ``quiesce``.

    If this raises ``GuestError``, the caller must call ``end``.
    """
    monitor = guest.monitor
    disks = await block_nodes.inserted(monitor, keys)
    nodes = {key: str(disk["node-name"]) for key, disk in disks.items()}
    for key, disk in disks.items():
        size = int(disk["image"]["virtual-size"])
        await _add_file(files, _scratch_file, scratch, size)
        filter_node = {
            "driver": "copy-before-write",
            "node-name": FILTER + key,
            "file": nodes[key],
            "target": SCRATCH + key,
            # Drop the guest's trims, which a disk may always do. Otherwise QEMU would first copy each trimmed
            # range, and one fstrim covers all free space of a file system.
            "discard": "ignore",
            "on-cbw-error": "break-snapshot",
            "cbw-timeout": _copy_timeout_s(guest),
        }
        await _open(monitor, key, files[-1].fileno(), SCRATCH, ("blockdev-add", filter_node))
    written = await block_nodes.with_device(monitor, keys) if "efidisk0" in keys else keys
    await quiesce.freeze()
    commands: list[Command] = [("stop", None)] if quiesce.was_running else []
    commands += [("qom-set", _set_drive_arguments(key, FILTER + key)) for key in written]
    if bitmap_name:
        bitmap = {"name": bitmap_name, "granularity": GRANULARITY_BYTES}
        actions = [{"type": "block-dirty-bitmap-add", "data": {"node": nodes[key], **bitmap}} for key in keys]
        commands.append(("transaction", {"actions": actions}))
    if quiesce.was_running and tpm is None:
        commands.append(("cont", None))
    await _execute(monitor, commands)  # sent as one batch, to keep the guest's pause short
    if tpm is not None:
        await _add_file(files, _copy, tpm, scratch)
        await _open(monitor, "tpmstate0", files[-1].fileno(), VIEW)


async def export(guest: RunningGuest, server: int, keys: Sequence[str], bitmaps: Mapping[str, str]) -> None:
    """Serve the disks' point-in-time views over NBD, on the listening socket ``server``.

    ``bitmaps`` maps a disk's key to the name of a dirty bitmap that is exported with the disk. Does nothing
    if ``keys`` is empty. Raises ``GuestError``.
    """
    if not keys:
        return
    monitor = guest.monitor
    await monitor.send_fd(server, "getfd", {"fdname": "point-server"})
    address = {"type": "fd", "data": {"str": "point-server"}}
    commands: list[Command] = [("nbd-server-start", {"addr": address, "max-connections": 0})]
    nodes = await block_nodes.query_nodes(monitor) if bitmaps else {}
    for key in keys:
        view = VIEW + key
        if key != "tpmstate0":
            node = {"driver": "snapshot-access", "node-name": view, "file": FILTER + key, "discard": "unmap"}
            commands.append(("blockdev-add", node))
        arguments: dict[str, object] = {"type": "nbd", "id": view, "node-name": view, "name": key}
        # The view itself rejects writes. The export is writable only because ``NbdClient.forget`` needs trim.
        arguments["writable"] = key != "tpmstate0"
        if key in bitmaps:
            arguments["bitmaps"] = [{"node": _disk_node(nodes, key), "name": bitmaps[key]}]
        commands.append(("block-export-add", arguments))
    await _execute(monitor, commands)


def mixes_blocks(guest: RunningGuest) -> bool:
    """Returns whether the guest's QEMU may mix newer data into the disk content that ``begin`` preserved.

    QEMU 7.2 has this bug. It occurs when one read spans several blocks, and the guest has overwritten the
    first block but not a later one. Every version before 9 is assumed to have it. Kvorum's Debian package
    requires QEMU 9, but ``kvorum serve`` also runs on Debian 12, which has QEMU 7.2.
    """
    return _is_older_than(guest, 9)


def _copy_timeout_s(guest: RunningGuest) -> int:
    """Returns the time-out for a guest's copy-before-write filters. 0 means no time-out.

    QEMU 7.2 keeps the time-out in nanoseconds in 32 bits, so 25 s would become 3.5 s. Every version before 10
    is assumed to do so.
    """
    overflows = _is_older_than(guest, 10) and COPY_DEADLINE_S * 10**9 >= 1 << 32
    return 0 if overflows else COPY_DEADLINE_S


def _is_older_than(guest: RunningGuest, major: int) -> bool:
    version = guest.record.version.partition(".")[0]
    return not version.isdigit() or int(version) < major


async def end(guest: RunningGuest, server: Path) -> None:
    """Remove the block nodes and NBD exports that ``begin`` and ``export`` have added to a guest's QEMU.

    This also works if the daemon has restarted since then, and it is safe to call more than once. Any dirty
    bitmaps that ``begin`` has added are kept. ``server`` is the path of the NBD socket. Raises
    ``GuestError``.
    """
    monitor = guest.monitor
    nodes = await block_nodes.query_nodes(monitor)
    if not any(name.startswith((SCRATCH, FILTER, VIEW)) for name in nodes):
        return
    if _is_older_than(guest, 10):
        await _disconnect_readers(monitor, server, [name for name in nodes if name.startswith(VIEW)])
    with contextlib.suppress(QmpRefused):
        await monitor.execute("nbd-server-stop")  # this ends the exports, and waits for them
    devices = await monitor.execute("query-block")
    used = [str(device.get("inserted", {}).get("node-name", "")) for device in devices]
    keys = [name.removeprefix(FILTER) for name in used if name.startswith(FILTER)]
    commands = _delete_commands(nodes, VIEW)
    commands += [("qom-set", _set_drive_arguments(key, _disk_node(nodes, key))) for key in keys]
    await _execute(monitor, [*commands, *_delete_commands(nodes, FILTER), *_delete_commands(nodes, SCRATCH)])


async def _disconnect_readers(monitor: Monitor, server: Path, exports: Sequence[str]) -> None:
    """Refuse new NBD clients, delete the exports, and wait until all clients are gone.

    QEMU 7.2 and its guest hang forever if ``nbd-server-stop`` finds a client that is still in its handshake.
    QEMU 10 doesn't have this bug. Raises ``GuestError`` if a client stays connected.
    """
    await durable.in_thread(server.unlink, missing_ok=True)
    for name in exports:
        with contextlib.suppress(QmpRefused):  # the view has no export yet, or no longer
            await monitor.execute("block-export-del", {"id": name, "mode": "hard"})
    deadline = time.monotonic() + DISCONNECT_TIMEOUT_S
    while await asyncio.to_thread(_has_clients, server):
        if time.monotonic() > deadline:
            raise GuestError(f"a reader is still connected to '{server}'")
        await asyncio.sleep(_DISCONNECT_POLL_S)


def _has_clients(server: Path) -> bool:
    """Returns whether a Unix socket has connections, accepted or still waiting. This call blocks."""
    rows = (line.split(None, 7) for line in Path("/proc/net/unix").read_bytes().splitlines())
    return any(row[7:] == [os.fsencode(server)] and row[5] != _UNCONNECTED for row in rows)


async def dirty_bitmaps(monitor: Monitor, keys: Sequence[str]) -> dict[str, dict[str, int]]:
    """Returns the usable dirty bitmaps of each disk, as ``{disk key: {bitmap name: dirty bytes}}``."""
    return _dirty_bitmaps(await block_nodes.query_nodes(monitor), keys)


async def forget(monitor: Monitor, keys: Sequence[str], tracker: str, keep: str = "") -> frozenset[str]:
    """Remove all dirty bitmaps whose names begin with ``tracker`` and a dot, except the one named ``keep``.

    Returns the keys of the disks that have the bitmap ``keep``. Raises ``QmpError``.
    """
    nodes = await block_nodes.query_nodes(monitor)
    bitmaps = _dirty_bitmaps(nodes, keys)
    old = [
        {"node": _disk_node(nodes, key), "name": name}
        for key, names in bitmaps.items()
        for name in names
        if name.startswith(f"{tracker}.") and name != keep
    ]
    await _execute(monitor, [("block-dirty-bitmap-remove", arguments) for arguments in old])
    return frozenset(key for key, names in bitmaps.items() if keep in names)


def _dirty_bitmaps(nodes: Mapping[str, Mapping[str, Any]], keys: Sequence[str]) -> dict[str, dict[str, int]]:
    by_disk: dict[str, dict[str, int]] = {}
    for key in keys:
        node = next((nodes[name] for name in block_nodes.names(key) if name in nodes), {})
        bitmaps: Sequence[Mapping[str, Any]] = node.get("dirty-bitmaps", ())
        by_disk[key] = {
            str(bitmap.get("name", "")): int(bitmap.get("count", 0)) for bitmap in bitmaps
            if bitmap.get("recording") and not bitmap.get("inconsistent")
        }  # fmt: skip
    return by_disk


async def _execute(monitor: Monitor, commands: Sequence[Command]) -> None:
    """Send all commands at once, in order. Waits for all answers, then raises the first error, if any."""
    results = await asyncio.gather(*(monitor.execute(*item) for item in commands), return_exceptions=True)
    if error := next((item for item in results if isinstance(item, BaseException)), None):
        raise error


def _delete_commands(nodes: Mapping[str, object], prefix: str) -> list[Command]:
    return [("blockdev-del", {"node-name": name}) for name in nodes if name.startswith(prefix)]


def _set_drive_arguments(key: str, node: str) -> dict[str, object]:
    device = _DEVICES.get(key, f"/machine/peripheral/{key}")
    return {"path": device, "property": "drive", "value": node}


def _disk_node(nodes: Collection[str], key: str) -> str:
    """Returns the name of the block node that holds a disk's data, ignoring any filter above it."""
    for name in block_nodes.names(key):
        if name in nodes:
            return name
    raise GuestError(f"QEMU no longer has the disk '{key}'")


async def _open(monitor: Monitor, key: str, descriptor: int, prefix: str, *commands: Command) -> None:
    """Have QEMU open a file descriptor as a block node, and then run ``commands``."""
    number = _FIRST_FD_SET + fd_set(key)
    await monitor.send_fd(descriptor, "add-fd", {"fdset-id": number})
    node = {"driver": "file", "node-name": prefix + key, "filename": f"/dev/fdset/{number}"}
    # The file vanishes when QEMU closes it, so it need not be durable. Without ``no-flush``, QEMU would sync
    # the file before closing it, and the guest would stall meanwhile.
    cache = {"direct": False, "no-flush": True}
    add: Command = ("blockdev-add", {**node, "discard": "unmap", "cache": cache})
    remove: Command = ("remove-fd", {"fdset-id": number})  # the node has its own descriptor
    await _execute(monitor, [add, remove, *commands])


async def _add_file(files: list[IO[bytes]], make: Callable[..., IO[bytes]], *arguments: object) -> None:
    """Make a file in a thread. It gets into ``files`` even after a cancellation, so that it is closed."""
    await durable.in_thread(lambda: files.append(make(*arguments)))


def _scratch_file(folder: Path, size_bytes: int) -> IO[bytes]:
    """Create a sparse file without a name. It vanishes when the last process closes it. This call blocks."""
    try:
        folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        file = tempfile.TemporaryFile(dir=folder)  # noqa: SIM115 - the caller closes it
        os.truncate(file.fileno(), size_bytes)
    except OSError as error:
        raise GuestError(
            f"can't create a scratch file of {size_bytes} bytes in '{folder}': {error.strerror}"
        ) from error
    return file


def _copy(source: Path, folder: Path) -> IO[bytes]:
    """Copy a small file into a new scratch file. This call blocks."""
    file = _scratch_file(folder, 0)
    try:
        with source.open("rb") as original:
            shutil.copyfileobj(original, file)
        file.flush()
    except OSError as error:
        file.close()
        raise GuestError(f"'{source}' can't be copied to '{folder}': {error.strerror}") from error
    return file
