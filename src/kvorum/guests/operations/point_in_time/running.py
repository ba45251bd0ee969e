"""Sets up the QEMU block nodes that preserve a running guest's disks as they were at a point in time.

Each disk gets a ``copy-before-write`` filter below its device. Before a block is overwritten for the first
time, the filter copies it into a scratch file. A ``snapshot-access`` node provides a view of the old disk: it
reads overwritten blocks from the scratch file, and all others from the disk. If a copy fails or takes too
long, the view becomes invalid, but the guest's write succeeds. The filter's option ``break-snapshot`` selects
this behaviour.

A backup and a replication each have their own set of nodes, a ``Layer``. The later one lies on the earlier::

    device → filter → link → filter → disk

QEMU can't change a filter's child, but it can change that of the ``raw`` node ``link``. So the lower layer
can end first. Both layers share QEMU's only NBD server.

The scratch file has no name, so it vanishes when QEMU closes it. The names of these block nodes and their
exports all begin with ``point-``, so that a restarted pvedaemon can find and remove them.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import tempfile
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import IO, Any, NamedTuple

from kvorum.core import durable
from kvorum.core.guest_errors import GuestError
from kvorum.guests.operations.point_in_time.scratch import Files
from kvorum.guests.operations.snapshots.quiesce import Quiesce
from kvorum.guests.qemu import block_nodes, nbd_server
from kvorum.guests.qemu.dirty_bitmaps import adding, recording
from kvorum.guests.qemu.disk_host import Command, DiskHost
from kvorum.guests.qemu.disks import fd_set
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.process import is_older_than
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.guests.vm.machine.iothreads import thread_of

COPY_DEADLINE_S = 25
"""How long a guest's write may wait while QEMU copies the data that the write will overwrite.

If copying takes longer, the write goes ahead, and the point-in-time view of the disk becomes invalid. The
time covers the whole request, including the read from the guest's disk. It is shorter than the 30 s after
which Linux aborts a request to a SCSI or SATA disk.
"""
_FIRST_FD_SET = 20_000


class Layer(NamedTuple):
    """The names of one reader's block nodes. A disk's key follows each of these prefixes."""

    scratch: str
    link: str
    filter: str
    view: str

    @property
    def other(self) -> Layer:
        """The layer of the other reader."""
        return BACKUP if self == REPLICATION else REPLICATION


REPLICATION = Layer("point-scratch-", "point-link-", "point-filter-", "point-view-")
BACKUP = Layer("point-b-scratch-", "point-b-link-", "point-b-filter-", "point-b-view-")


async def begin(
    guest: RunningGuest,
    layer: Layer,
    keys: Sequence[str],
    folders: Mapping[str, Path],
    files: Files,
    quiesce: Quiesce,
    bitmap_name: str,
    tpm: Path | None,
) -> None:
    """Have QEMU preserve the current content of the disks in ``keys``, while the guest keeps writing to them.

    Before the guest overwrites a block, QEMU copies the block to a scratch file. This function creates one
    scratch file per disk in its entry of ``folders``, and adds it to ``files``.

    If ``bitmap_name`` is not empty, each disk also gets a dirty bitmap with that name, which records all
    writes from this instant on.

    If the guest has a TPM, pass the path of its state file as ``tpm``. A copy of that file is then added
    to ``files`` too, and the guest stays paused until the caller leaves the context ``quiesce``.

    If this raises ``GuestError``, the caller must call ``end``.
    """
    if is_older_than(guest.version, 9) and any(thread_of(guest.config, key) for key in keys):
        advice = "switch that option off, and restart the VM"
        raise GuestError(f"QEMU {guest.version} crashes when it serves a disk with iothread=1; {advice}")
    monitor = guest.monitor
    stacked = _keys_of(await guest.used_nodes(), layer.other.filter) & {*keys}
    disks = dict(await block_nodes.inserted(monitor, [key for key in keys if key not in stacked]))
    existing = await block_nodes.query_nodes(monitor) if stacked else {}
    disks |= {key: existing[block_nodes.disk_node(existing, key)] for key in stacked}
    nodes = {key: str(disk["node-name"]) for key, disk in disks.items()}
    if guest.record.synchronous:  # QEMU can't put a switch below a filter later
        async with guest.rewiring:
            await block_nodes.add_switches(monitor, {*keys} - stacked - {"efidisk0"})
    await _add_filters(guest, layer, disks, stacked, folders, files)
    written = {*await block_nodes.with_device(monitor, keys), *stacked} if "efidisk0" in keys else keys
    await quiesce.freeze()
    commands = [*(guest.using(key, layer.filter + key) for key in written), *_tracking(nodes, bitmap_name)]
    async with guest.rewiring:
        if quiesce.was_running or guest.status == "running":  # a replica's release may have resumed it
            stays_paused = guest.waits_for_replica or (quiesce.was_running and tpm is not None)
            commands = [("stop", None), *commands, *([] if stays_paused else [("cont", None)])]
        await _execute(monitor, commands)  # sent as one batch, to keep the guest's pause short
    if tpm is not None:
        descriptor = await _add_file(files, _copy, folders["tpmstate0"], tpm)
        await _open(monitor, "tpmstate0", descriptor, layer.view)


async def prepare_served(
    host: DiskHost,
    layer: Layer,
    keys: Sequence[str],
    folders: Mapping[str, Path],
    files: Files,
    bitmap_name: str,
) -> Callable[[], Awaitable[None]]:
    """Like ``begin``, for a container's volumes. Returns the last step, which needs frozen file systems."""
    stacked = _keys_of(await host.used_nodes(), layer.other.filter) & {*keys}
    existing = await block_nodes.query_nodes(host.monitor)
    nodes = {key: block_nodes.disk_node(existing, key) for key in keys}
    await _add_filters(host, layer, {key: existing[nodes[key]] for key in keys}, stacked, folders, files)
    commands = [*_tracking(nodes, bitmap_name), *(host.using(key, layer.filter + key) for key in keys)]
    return partial(_execute, host.monitor, commands)


async def _add_filters(
    guest: DiskHost,
    layer: Layer,
    disks: Mapping[str, Mapping[str, Any]],
    stacked: Collection[str],
    folders: Mapping[str, Path],
    files: Files,
) -> None:
    """Give each disk a filter that nothing uses yet: above its base, or above the other layer's filter."""
    monitor, used = guest.monitor, await guest.used_nodes()
    existing = await block_nodes.query_nodes(monitor)
    for key, disk in disks.items():
        base = block_nodes.base_node(existing, key)
        if base not in used:  # an interrupted call may have left a switch
            base = str(disk["node-name"])
        descriptor = await _add_file(files, _scratch_file, folders[key], int(disk["image"]["virtual-size"]))
        filter_node = {
            "driver": "copy-before-write",
            "node-name": layer.filter + key,
            "file": layer.link + key if key in stacked else base,
            "target": layer.scratch + key,
            # Drop the guest's trims, which a disk may always do. Otherwise QEMU would first copy each trimmed
            # range, and one fstrim covers all free space of a file system.
            "discard": "ignore",
            "on-cbw-error": "break-snapshot",
            "cbw-timeout": _copy_timeout_s(guest),
        }
        added = [_link(layer, key, layer.other.filter + key)] if key in stacked else []
        additions: list[Command] = [("blockdev-add", node) for node in (*added, filter_node)]
        await _open(monitor, key, descriptor, layer.scratch, *additions)


def _tracking(nodes: Mapping[str, str], name: str) -> list[Command]:
    """Returns the command that gives these block nodes the dirty bitmap ``name``, unless that is empty."""
    actions = [adding(node, name) for node in nodes.values()]
    return [("transaction", {"actions": actions})] if name else []


async def export(guest: DiskHost, layer: Layer, names: Mapping[str, str], bitmaps: Mapping[str, str]) -> None:
    """Export the disks' point-in-time views on the NBD server. Raises ``GuestError``.

    ``names`` maps each disk's key to the name of its export, and ``bitmaps`` maps it to the name of a dirty
    bitmap that is exported with the disk.
    """
    commands: list[Command] = []
    nodes = await block_nodes.query_nodes(guest.monitor) if bitmaps else {}
    for key, name in names.items():
        view = layer.view + key
        if key != "tpmstate0":
            node = {"driver": "snapshot-access", "node-name": view, "file": layer.filter + key}
            commands.append(("blockdev-add", {**node, "discard": "unmap"}))
        arguments = nbd_server.export(view, view, name)
        # The view itself rejects writes. The export is writable only because ``NbdClient.forget`` needs trim.
        arguments["writable"] = key != "tpmstate0"
        if key in bitmaps:
            arguments["bitmaps"] = [{"node": block_nodes.disk_node(nodes, key), "name": bitmaps[key]}]
        commands.append(("block-export-add", arguments))
    await _execute(guest.monitor, commands)


def mixes_blocks(guest: DiskHost) -> bool:
    """Returns whether the guest's QEMU may mix newer data into the disk content that ``begin`` preserved.

    QEMU 7.2 has this bug. It occurs when one read spans several blocks, and the guest has overwritten the
    first block but not a later one. Every version before 9 is assumed to have it. Kvorum's Debian package
    requires QEMU 9, but ``kvorum serve`` also runs on Debian 12, which has QEMU 7.2.
    """
    return is_older_than(guest.version, 9)


def _copy_timeout_s(guest: DiskHost) -> int:
    """Returns the time-out for a guest's copy-before-write filters. 0 means no time-out.

    QEMU 7.2 keeps the time-out in nanoseconds in 32 bits, so 25 s would become 3.5 s. Every version before 10
    is assumed to do so.
    """
    overflows = is_older_than(guest.version, 10) and COPY_DEADLINE_S * 10**9 >= 1 << 32
    return 0 if overflows else COPY_DEADLINE_S


async def end(guest: DiskHost, layers: Collection[Layer], files: RunFiles) -> None:
    """Remove the block nodes and NBD exports that ``begin`` and ``export`` have added for these layers.

    This also works if the daemon has restarted since then, and it is safe to call more than once. Any dirty
    bitmaps that ``begin`` has added are kept. Raises ``GuestError``.
    """
    nodes = await block_nodes.query_nodes(guest.monitor)
    for layer in layers:
        if any(name.startswith(layer) for name in nodes):
            await _end_exports(guest, layer, nodes, files)
            await _remove_nodes(guest, layer, nodes)
            nodes = {name: node for name, node in nodes.items() if not name.startswith(layer)}


async def _end_exports(guest: DiskHost, layer: Layer, nodes: Collection[str], files: RunFiles) -> None:
    exports = [name for name in nodes if name.startswith(layer.view)]
    if guest.keeps_server or _keys_of(nodes, layer.other.view):  # somebody else needs the server
        await nbd_server.end_exports(guest.monitor, exports)
    else:
        await nbd_server.stop(guest, files, exports)


async def _remove_nodes(guest: DiskHost, layer: Layer, nodes: Collection[str]) -> None:
    """Take a layer out from between the devices and their disks, and delete its nodes."""
    on_top, commands = _keys_of(await guest.used_nodes(), layer.filter), _delete_commands(nodes, layer.view)
    for key in sorted(_keys_of(nodes, layer.filter)):
        if key in on_top:
            lower = layer.other.filter + key
            is_stacked = layer.link + key in nodes and lower in nodes
            below = lower if is_stacked else block_nodes.base_node(nodes, key)
            commands.append(guest.using(key, below))
        elif layer.other.link + key in nodes:
            link = _link(layer.other, key, block_nodes.base_node(nodes, key))
            commands.append(("blockdev-reopen", {"options": [link]}))
    for prefix in (layer.filter, layer.link, layer.scratch):
        commands += _delete_commands(nodes, prefix)
    await _execute(guest.monitor, commands)


def _link(layer: Layer, key: str, below: str) -> dict[str, object]:
    return {"driver": "raw", "node-name": layer.link + key, "file": below}


def _keys_of(nodes: Collection[str], prefix: str) -> set[str]:
    return {name.removeprefix(prefix) for name in nodes if name.startswith(prefix)}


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
        {"node": block_nodes.disk_node(nodes, key), "name": name}
        for key, names in bitmaps.items()
        for name in names
        if name.startswith(f"{tracker}.") and name != keep
    ]
    await _execute(monitor, [("block-dirty-bitmap-remove", arguments) for arguments in old])
    return frozenset(key for key, names in bitmaps.items() if keep in names)


def _dirty_bitmaps(nodes: Mapping[str, Mapping[str, Any]], keys: Sequence[str]) -> dict[str, dict[str, int]]:
    return {
        key: recording(next((nodes[name] for name in block_nodes.names(key) if name in nodes), {}))
        for key in keys
    }


async def _execute(monitor: Monitor, commands: Sequence[Command]) -> None:
    """Send all commands at once, in order. Waits for all answers, then raises the first error, if any."""
    results = await asyncio.gather(*(monitor.execute(*item) for item in commands), return_exceptions=True)
    if error := next((item for item in results if isinstance(item, BaseException)), None):
        raise error


def _delete_commands(nodes: Collection[str], prefix: str) -> list[Command]:
    return [("blockdev-del", {"node-name": name}) for name in nodes if name.startswith(prefix)]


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


async def _add_file(files: Files, make: Callable[..., IO[bytes]], folder: Path, argument: object) -> int:
    """Make a file, and return its descriptor. It gets into ``files`` even after a cancellation."""
    await durable.in_thread(lambda: files.update({make(folder, argument): folder}))
    return next(reversed(files)).fileno()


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


def _copy(folder: Path, source: Path) -> IO[bytes]:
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
