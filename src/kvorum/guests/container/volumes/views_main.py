"""Keeps the mounts of one view (see ``views``) in a mount namespace of its own, until its input ends.

    views_main.py ORDER

ORDER is JSON. The one line of output has the owner of each volume's root folder, and the used bytes.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import json
import os
import shutil
import signal
import sys
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import quote

from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.programs import BlockingProcess, not_installed
from kvorum.guests.container.volumes import devices, ext4, kernel_nbd, mounts, programs

_OPTIONS = "ro,nodev,nosuid,noexec,errors=remount-ro"
_POLL_S = 0.01


def _through_fuse(address: Path, key: str, folder: Path) -> Path:
    """Returns a file with an export. As in ``Attachment``, nbdfuse's namespace never has the ext4."""
    if shutil.which("nbdfuse") is None:
        raise not_installed("nbdfuse", GuestError)
    place, ready = folder / f"{key}.fuse", folder / f"{key}.pid"
    place.mkdir()
    helper = BlockingProcess(
        ["setpriv", "--pdeathsig=KILL", "unshare", "--mount", "--propagation=slave", "nbdfuse", "-C", "1",
         "--pidfile", ready, place / "disk", f"nbd+unix:///{key}?socket={quote(str(address))}"],
        stdout=sys.stderr, shares_group=True,
    )  # fmt: skip
    while not ready.exists():  # pvedaemon has the deadline
        if helper.poll() is not None:
            raise GuestError("nbdfuse did not start")
        time.sleep(_POLL_S)
    return Path(f"/proc/{helper.pid}/root{place}/disk")


async def _make_mount_point(folder: Path, targets: Mapping[str, str], key: str) -> None:
    """A volume that was added after the container's last start has no folder yet."""
    above = (each for each in targets if each != key and Path(targets[key]).is_relative_to(targets[each]))
    parent = max(above, key=lambda each: len(targets[each]))
    place = folder / parent, targets[key].removeprefix(targets[parent])
    try:
        mounts.make_mount_point(*place)
    except OSError as error:
        if error.errno != errno.EROFS:
            raise
        await programs.run("mount", "--no-mtab", "-o", "remount,rw", str(folder / parent))
        mounts.make_mount_point(*place)
        await programs.run("mount", "--no-mtab", "-o", "remount,ro", str(folder / parent))


async def _mount(folder: Path, address: Path, backend: str, targets: Mapping[str, str]) -> None:
    await programs.run("mount", "--no-mtab", "-t", "tmpfs", "-o", "mode=700", "view", str(folder))
    with contextlib.ExitStack() as loops:
        if kernel_nbd.is_loaded():
            kernel_nbd.RECONNECT_S = 0  # nobody replaces the server, so requests must fail when it ends
            files = {key: Path(kernel_nbd.connect(f"{backend}.{key}", address, key)) for key in targets}
        else:
            files = {key: _through_fuse(address, key, folder) for key in targets}
        # The page cache below a loop device reads ahead across files. ext4 would ask for each small file.
        found = {
            key: loops.enter_context(devices.loop(file, direct_io=False, lock=False))
            for key, file in files.items()
        }
        for key in sorted(targets, key=lambda key: len(targets[key])):
            try:
                await ext4.superblock(found[key])
                (folder / key).mkdir()
                await mounts.mount(found[key], folder / key, _OPTIONS)
                if targets[key] != "/":
                    await _make_mount_point(folder, targets, key)
            except (GuestError, OSError) as error:
                raise GuestError(f"{key}: {error}") from None


def _end(backends: list[str]) -> None:
    """Cut the devices off, and end with all children. The kernel then unmounts without waiting."""
    for backend in backends:
        with contextlib.suppress(OSError):
            kernel_nbd.disconnect(backend)
    os.killpg(0, signal.SIGKILL)


def main(folder: str, address: str, backend: str, targets: dict[str, str]) -> None:
    backends = [f"{backend}.{key}" for key in targets]

    def end_with_input() -> None:
        os.read(0, 1)
        _end(backends)

    watcher = threading.Thread(target=end_with_input, daemon=True)
    watcher.start()
    try:
        asyncio.run(_mount(Path(folder), Path(address), backend, targets))
        spaces = [os.statvfs(Path(folder, key)) for key in targets]
        owners = {key: Path(folder, key).stat().st_uid for key in targets}
        used_bytes = sum((each.f_blocks - each.f_bfree) * each.f_frsize for each in spaces)
        os.write(1, json.dumps({"owners": owners, "used_bytes": used_bytes}).encode() + b"\n")
        watcher.join()
    except (KvorumError, OSError) as error:
        os.write(2, f"{error}\n".encode(errors="replace"))
    finally:
        _end(backends)


if __name__ == "__main__":
    main(**json.loads(sys.argv[1]))
