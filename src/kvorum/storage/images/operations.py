"""Creates, enlarges and copies disk images with qemu-img, and manages their internal snapshots.

An image of unknown origin must be checked with the module ``inspection`` before it is passed to these
functions.
"""

from __future__ import annotations

import asyncio
import errno
import json
import os
import re
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from kvorum.core import durable
from kvorum.core.sandbox import Sandbox
from kvorum.storage.errors import NoSpace, StorageError
from kvorum.storage.host import silence
from kvorum.storage.images import image_locks, qcow2_snapshots, qemu_img, reflink
from kvorum.storage.images.changing import despite_new_snapshots
from kvorum.storage.images.direct_io import supports_direct_io
from kvorum.storage.images.protocol import has_file, protocol_of, protocol_options
from kvorum.storage.model import Part, Source

CREATE_TIMEOUT_S = 120.0

SNAPSHOT_TIMEOUT_S = 600.0

MEASURE_TIMEOUT_S = 10.0

Progress = Callable[[float], None]
"""A callback that receives the completed fraction, from 0 to 1."""

_PERCENT = re.compile(rb"\(\s*(\d+(?:\.\d+)?)/100%\)")
_TOO_LARGE = re.compile(rf"image size is too large for file format|{os.strerror(errno.EFBIG)}$")


async def create(path: Path, format: str, size_bytes: int, preallocation: str = "off") -> None:
    """Create an empty image. An existing file at ``path`` is overwritten. Raises ``StorageError``."""
    options = ["-o", f"preallocation={preallocation}"] if preallocation != "off" else []
    try:
        await qemu_img.run(
            ["create", "-q", "-f", format, *options, "--", str(path), str(size_bytes)], CREATE_TIMEOUT_S
        )
    except qemu_img.Failed as error:
        raise StorageError(f"could not create '{path}' of {size_bytes} bytes: {_cause(error)}") from None


def _cause(error: qemu_img.Failed) -> str:
    """Returns why qemu-img has failed to write an image."""
    if _TOO_LARGE.search(str(error)):
        return "the disk is too large for its format or its storage; choose another size, format or storage"
    return str(error)


async def grow(path: Path, format: str, size_bytes: int) -> None:
    """Enlarge an image. Raises ``StorageError`` on failure, or if the image is already larger."""
    try:
        image = await _image_options(path, format)
        box = None if format == "raw" else qemu_img.sandbox(await qemu_img.bases(path, format), [path])
        await qemu_img.run(["resize", "-q", "--image-opts", image, str(size_bytes)], CREATE_TIMEOUT_S, box)
    except qemu_img.Failed as error:
        if "--shrink" in str(error) or "Shrinking" in str(error):
            raise StorageError(f"'{path}' is larger than {size_bytes} bytes and can't be shrunk") from None
        raise StorageError(f"could not resize '{path}' to {size_bytes} bytes: {_cause(error)}") from None


async def overlay(path: Path, base: str, base_format: str) -> None:
    """Create a qcow2 image at ``path`` with the backing file ``base``. Raises ``StorageError``.

    ``base`` is a path relative to the new image's folder.
    """
    arguments, box = ["create", "-q", "-f", "qcow2", "-b", base, "-F", base_format, "--", str(path)], None
    if base_format != "raw":  # of a raw base, only the size is read
        await _touch(path)
        below = path.parent / base
        box = qemu_img.sandbox([below, *await qemu_img.bases(below, base_format)], [path])
    try:
        await qemu_img.run(arguments, CREATE_TIMEOUT_S, box)
    except qemu_img.Failed as error:
        raise StorageError(f"could not create '{path}' on '{base}': {error}") from None


async def create_loose_overlay(path: Path, size_bytes: int) -> None:
    """Write a durable, empty qcow2 image that names no backing file. Raises ``StorageError``."""
    options = "cluster_size=128k,extended_l2=on"  # a write of 4 KiB then copies nothing from below
    arguments = ["create", "-q", "-f", "qcow2", "-o", options, "--", str(path), str(size_bytes)]
    try:
        await qemu_img.run(arguments, CREATE_TIMEOUT_S)
    except qemu_img.Failed as error:
        raise StorageError(f"could not create '{path}': {error}") from None
    await asyncio.to_thread(make_durable, path)


async def merge_overlay(path: Path, image: Path) -> None:
    """Copy the data of a loose overlay into a qcow2 image. Raises ``StorageError``, and can be repeated."""
    options = f"{await _image_options(path, 'qcow2')},{await _image_options(image, 'qcow2', 'backing.')}"
    box = replace(qemu_img.sandbox(await qemu_img.bases(image, "qcow2"), [path, image]), uses_reserve=True)
    try:
        await qemu_img.run(["commit", "-q", "-d", "--image-opts", options], SNAPSHOT_TIMEOUT_S, box)
    except qemu_img.Failed as error:
        raise StorageError(f"could not merge '{path}' into '{image}': {error}") from None
    await asyncio.to_thread(make_durable, image)


async def _touch(path: Path) -> None:
    """Create a file that qemu-img is to write, because a sandbox has only files that exist."""
    try:
        await asyncio.to_thread(path.touch, 0o644)
    except OSError as error:
        raise StorageError(f"could not create '{path}': {error.strerror}") from None


async def hole_bytes(source: Source) -> int:
    """Returns how much of an image is not allocated, neither in the image nor in its backing images.

    A guest may be using the image; clusters that it has not flushed then count. Raises ``StorageError``.
    """
    arguments = ["measure", "-U", "--output=json", "-f", source.format, "-O", "qcow2"]
    arguments += ["-l", f"snapshot.name={source.snapshot}"] if source.snapshot else []
    box = qemu_img.sandbox([source.path, *await qemu_img.bases(source.path, source.format)])
    try:
        sizes = json.loads(await qemu_img.run([*arguments, "--", str(source.path)], MEASURE_TIMEOUT_S, box))
    except qemu_img.Failed as error:
        raise StorageError(f"could not measure '{source.path}': {error}") from None
    return int(sizes["fully-allocated"] - sizes["required"])


async def make_snapshot(path: Path, name: str) -> None:
    """Create an internal snapshot in a qcow2 image. ``name`` must not be in use. Raises ``StorageError``."""
    await _snapshot("-c", "make", path, name)


async def apply_snapshot(path: Path, name: str) -> None:
    """Restore a snapshot inside a qcow2 image. Raises ``StorageError``."""
    await _snapshot("-a", "go back to", path, name)


async def delete_snapshot(path: Path, name: str) -> None:
    """Delete a snapshot inside a qcow2 image. Raises ``StorageError``."""
    await _snapshot("-d", "delete", path, name)


async def _snapshot(flag: str, verb: str, path: Path, name: str) -> None:
    # If qemu-img is interrupted, the image is left in either its old or its new state. At worst, some
    # clusters are leaked, because QEMU writes reference counts before the tables that depend on them.
    try:
        image = await _image_options(path, "qcow2")
        box = qemu_img.sandbox(await qemu_img.bases(path, "qcow2"), [path])
        # People delete a snapshot to make room, but QEMU first writes a new table of snapshots.
        box = replace(box, uses_reserve=flag == "-d")
        await qemu_img.run(["snapshot", "--image-opts", "-q", flag, name, image], SNAPSHOT_TIMEOUT_S, box)
    except qemu_img.Failed as error:
        raise StorageError(f"could not {verb} snapshot '{name}' of '{path}': {error}") from None


async def _image_options(path: Path, format: str, prefix: str = "") -> str:
    """Returns the ``--image-opts`` that open an image, even if it has a dead node's passed lock."""
    protocol = protocol_options(path)
    if has_file(path):
        protocol["driver"] = protocol_options(await asyncio.to_thread(path.resolve))["driver"]
    options = {"driver": format} | {
        f"file.{name}": text.replace(",", ",,") for name, text in protocol.items()
    }
    if await asyncio.to_thread(image_locks.has_passed_lock, path):
        options["file.locking"] = "off"
    return ",".join(f"{prefix}{name}={value}" for name, value in options.items())


async def convert(
    source: Path | Part,
    source_format: str,
    target: Sequence[str],
    *,
    objects: Sequence[str] = (),
    reads: Sequence[Path] = (),
    rate_bytes_s: int = 0,
    snapshot: str = "",
    size_bytes: int = 0,
    progress: Progress = lambda fraction: None,
) -> None:
    """Copy an image with ``qemu-img convert``. If ``size_bytes`` is given, copy only that many bytes.

    ``target`` contains qemu-img's output options followed by the destination, such as ``("-O", "qcow2",
    "/path")``. The copy has no deadline, and cancelling the call kills qemu-img. Raises ``StorageError`` if
    the copy fails, or if the file system of the source or the target stops answering.

    ``snapshot`` selects an internal snapshot to copy. This is safe even while a guest writes to the image.

    ``objects`` are QEMU objects, such as TLS keys. ``reads`` has their files, which the sandbox must show.

    A copy from raw to raw uses a reflink if possible.
    """
    if snapshot and isinstance(source, Path):
        box = await _sandbox(source, source_format, target, reads)
        await _convert_snapshot(source, snapshot, target, objects, rate_bytes_s, progress, box)
        return
    if (
        isinstance(source, Path)
        and not size_bytes
        and (source_format, *target[-3:-1]) == ("raw", "-O", "raw")
        and await asyncio.to_thread(_try_reflink, source, Path(target[-1]))
    ):
        progress(1.0)
        return
    arguments, source_argument = ["convert", "-p"], str(source)
    if isinstance(source, Part):
        arguments.append("--image-opts")
        source_argument = ",".join((f"driver={source_format}", *qemu_img.part_options(source)))
    elif size_bytes:
        arguments.append("--image-opts")
        image = await _image_options(source, source_format, "file.")
        source_argument = f"driver=raw,size={size_bytes},{image}"
    elif await asyncio.to_thread(image_locks.has_passed_lock, source):
        arguments.append("--image-opts")
        source_argument = await _image_options(source, source_format)
    else:
        arguments += ["-f", source_format]
    for text in objects:
        arguments += ["--object", text]
    path = source.path if isinstance(source, Part) else source
    box = await _sandbox(path, source_format, target, reads)
    await _convert(arguments, source_argument, path, target, rate_bytes_s, progress, str(source), box)


async def convert_range(
    source: Mapping[str, object],
    name: str,
    target: Path,
    format: str,
    part: range,
    *,
    reads: Sequence[Path],
    watched: Sequence[Path] = (),
    locking: bool = True,
    rate_bytes_s: int = 0,
    progress: Progress = lambda fraction: None,
) -> None:
    """Copy a range of bytes from the block node ``source`` to the same place in an image. Skips zeroes.

    ``reads`` has all files and sockets of the source, for the sandbox. ``watched`` are paths on the source's
    file systems. Without ``locking``, the copy ignores that a QEMU has the image open. Raises
    ``StorageError``, and ``NoSpace``.
    """
    protocol = protocol_options(target)
    if has_file(target):
        protocol["driver"] = protocol_options(await asyncio.to_thread(target.resolve))["driver"]
    if not locking:
        protocol["locking"] = "off"
    arguments = ["convert", "-p", "-n", "--target-is-zero", "-f", "raw", "-O", "raw"]
    arguments += ["-r", str(rate_bytes_s)] if rate_bytes_s else []
    if not has_file(target):
        arguments += ["-t", "none", "-W"]
    elif await asyncio.to_thread(supports_direct_io, target, format):
        arguments += ["-t", "none"]
    else:  # the default skips all flushes, so a power cut could damage the earlier ranges of a qcow2 file
        arguments += ["-t", "writeback"]
    for node in (source, {"driver": format, "file": protocol}):
        arguments.append("json:" + json.dumps({"offset": part.start, "size": len(part), "file": node}))
    files = [*watched, *filter(has_file, [target])]
    box = qemu_img.sandbox(reads, [target])
    try:
        await silence.run_with_watchdog(
            silence.wait_until_unresponsive(files), _copy(arguments, progress, box)
        )
    except qemu_img.Failed as error:
        if str(error).endswith((os.strerror(errno.ENOSPC), os.strerror(errno.EDQUOT))):
            raise NoSpace(f"the storage of '{target}' is full; make room, or choose another one") from None
        reason = _cause(error).rpartition("}': ")[2]  # without the node's options
        raise StorageError(f"could not copy '{name}': {reason}") from None


async def _sandbox(source: Path, format: str, target: Sequence[str], reads: Sequence[Path]) -> Sandbox:
    """Returns the sandbox for ``convert``. A target that is given by options is a server."""
    reads, path = [source, *await qemu_img.bases(source, format), *reads], Path(target[-1])
    if "--target-image-opts" in target:
        return qemu_img.sandbox(reads, has_network=True)
    if "-n" in target:
        reads += await qemu_img.bases(path, target[-2])
    elif protocol_of(path) == "file":
        await _touch(path)
    return qemu_img.sandbox(reads, [path])


async def _convert_snapshot(
    path: Path,
    name: str,
    target: Sequence[str],
    objects: Sequence[str],
    rate: int,
    progress: Progress,
    box: Sandbox,
) -> None:
    has_begun = False

    def on_progress(fraction: float) -> None:
        nonlocal has_begun
        has_begun |= fraction > 0
        progress(fraction)

    async def copy() -> None:
        try:
            inner = await asyncio.to_thread(qcow2_snapshots.find, path, name)
            if inner.is_resized:  # qemu-img would read the snapshot with the disk's present size
                await _convert_view(inner, target, rate, on_progress, box)
                return
        except OSError as error:
            raise StorageError(f"could not copy '{path}': {error.strerror}") from None
        # -U is safe, because QEMU never overwrites the data of a snapshot (QEMU's qcow2.txt).
        arguments = ["convert", "-p", "-f", "qcow2", "-U", "-l", f"snapshot.name={name}"]
        arguments += [word for text in objects for word in ("--object", text)]
        await _convert(arguments, str(path), path, target, rate, on_progress, str(path), box)

    await despite_new_snapshots(path, copy, lambda error: error is not None and not has_begun)


async def _convert_view(
    snapshot: qcow2_snapshots.Snapshot,
    target: Sequence[str],
    rate_bytes_s: int,
    progress: Progress,
    box: Sandbox,
) -> None:
    backing = None
    if (base := snapshot.backing) is not None:
        backing = {"driver": base.suffix[1:], "file": {"driver": "file", "filename": str(base)}}
    with tempfile.TemporaryDirectory() as folder:
        view = await asyncio.to_thread(qcow2_snapshots.write_view, snapshot, Path(folder, "view"))
        source, path = f"json:{json.dumps({**view, 'backing': backing})}", snapshot.path
        box = replace(box, reads=[*box.reads, folder])
        await _convert(["convert", "-p"], source, path, target, rate_bytes_s, progress, str(path), box)


async def _convert(
    arguments: list[str],
    source: str,
    source_path: Path,
    target: Sequence[str],
    rate_bytes_s: int,
    progress: Progress,
    name: str,
    box: Sandbox,
) -> None:
    if rate_bytes_s:
        arguments += ["-r", str(rate_bytes_s)]
    if not has_file(target[-1]):
        arguments += ["-t", "none", "-W"]  # Ceph is fast only with many requests at once
    elif "-O" in target and await asyncio.to_thread(
        supports_direct_io, Path(target[-1]), target[target.index("-O") + 1]
    ):
        arguments += ["-t", "none"]
    arguments += [*target[:-1], source, target[-1]]
    files = list(filter(has_file, [source_path]))
    files += [Path(target[-1])] if target[-1].startswith("/") else []
    try:
        await silence.run_with_watchdog(
            silence.wait_until_unresponsive(files), _copy(arguments, progress, box)
        )
    except qemu_img.Failed as error:
        raise StorageError(f"could not copy '{name}': {_cause(error)}") from None


async def _copy(arguments: Sequence[str], progress: Progress, box: Sandbox) -> None:
    async with qemu_img.output_of(arguments, box) as output:
        while chunk := await output.read(256):
            for match in _PERCENT.finditer(chunk):
                progress(float(match[1]) / 100)


def _try_reflink(source: Path, target: Path) -> bool:
    try:
        return has_file(source) and has_file(target) and reflink.try_clone(source, target)
    except FileNotFoundError:
        return False  # the copy reports the missing file
    except OSError as error:
        raise StorageError(f"could not copy '{source}': {error.strerror}") from error


def make_durable(path: Path) -> None:
    """Flush an image and its directory entry to disk (fsync). This call blocks. Raises ``StorageError``."""
    if not has_file(path):
        return  # Ceph confirms a write only when it is durable
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
        if path.is_file():
            durable.sync_folder(path.parent)
    except OSError as error:
        raise StorageError(
            f"'{path}' could not be written to its disk completely: {error.strerror}"
        ) from error
