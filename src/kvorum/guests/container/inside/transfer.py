"""Copies single files between the node and a running container.

A process joins the container's mounts and users, so a path means what it means to the container's root.
"""

from __future__ import annotations

import asyncio
import contextlib
import grp
import os
import pwd
import stat
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.guest_errors import GuestError
from kvorum.guests.container.inside import session
from kvorum.guests.container.inside.files import lines_of

_PASSWD, _GROUP = "/etc/passwd", "/etc/group"
_UNCHANGED = -1


@dataclass(frozen=True, slots=True)
class Access:
    """The copy's owner and group, as names or numbers, and its mode.

    By default, an existing file keeps its own. A new one belongs to root, and all can read it.
    """

    user: str = ""
    group: str = ""
    mode: int | None = None


async def push(pid: int, source: Path, target: str, access: Access) -> None:
    """Copy a file of the node into the container whose first process is ``pid``. Raises ``GuestError``."""
    what = f"'{source}' can't be copied to '{target}' in the container"
    with _closing(await _open(source, os.O_RDONLY, what)) as descriptor:
        async with session.opened(pid, [descriptor]) as jail:
            files = await jail.look((_PASSWD, _GROUP))
            uid = _id_in(files.text(_PASSWD), access.user, "user")
            gid = _id_in(files.text(_GROUP), access.group, "group")
            request = {"path": target, "descriptor": descriptor, "uid": uid, "gid": gid, "mode": access.mode}
            await jail.ask("push", request, what, deadline_s=None)


async def pull(pid: int, source: str, target: Path, access: Access) -> None:
    """Copy a file of the container whose first process is ``pid`` to the node. Raises ``GuestError``."""
    what = f"'{source}' in the container can't be copied to '{target}'"
    owners = await asyncio.to_thread(_ids_on_node, access)
    is_new = not await asyncio.to_thread(os.path.lexists, target)
    flags = os.O_WRONLY | (os.O_CREAT | os.O_EXCL if is_new else 0)
    with _closing(await _open(target, flags, what)) as descriptor:
        try:
            async with session.opened(pid, [descriptor]) as jail:
                await jail.ask("pull", {"path": source, "descriptor": descriptor}, what, deadline_s=None)
            mode = 0o644 if is_new and access.mode is None else access.mode
            await asyncio.to_thread(_finish, descriptor, owners, mode, what)
        except BaseException:
            if is_new:
                await asyncio.to_thread(target.unlink, missing_ok=True)
            raise


def _id_in(accounts: str, name: str, kind: str) -> int:
    """Returns the id for a name or number, by the text of a passwd(5) or group(5) file."""
    if not name or name.isdecimal():
        return int(name or _UNCHANGED)
    for fields in (line.split(":") for line in lines_of(accounts)):
        if fields[0] == name and fields[2:] and fields[2].isdecimal() and len(fields[2]) < 10:
            return int(fields[2])
    raise GuestError(f"the container has no {kind} '{name}'; give another name, or a number")


def _ids_on_node(access: Access) -> tuple[int, int]:
    ids = []
    for name, find, kind in ((access.user, pwd.getpwnam, "user"), (access.group, grp.getgrnam, "group")):
        try:
            ids.append(int(name or _UNCHANGED) if not name or name.isdecimal() else find(name)[2])
        except KeyError:
            raise GuestError(f"the node has no {kind} '{name}'; give another name, or a number") from None
    return ids[0], ids[1]


async def _open(path: Path, flags: int, what: str) -> int:
    try:  # a pipe without its other end must not block a thread
        descriptor = await asyncio.to_thread(os.open, path, flags | os.O_NONBLOCK | os.O_NOCTTY, 0o600)
    except OSError as error:
        raise GuestError(f"{what}: '{path}' on the node: {error.strerror}") from None
    if stat.S_ISDIR(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise GuestError(f"{what}: '{path}' is a folder; pack it with tar, or use a bind mount")
    os.set_blocking(descriptor, True)
    return descriptor


@contextlib.contextmanager
def _closing(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _finish(descriptor: int, owners: tuple[int, int], mode: int | None, what: str) -> None:
    try:
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            os.fchown(descriptor, *owners)
            if mode is not None:
                os.fchmod(descriptor, mode)
            os.fsync(descriptor)
    except OSError as error:
        raise GuestError(f"{what}: {error.strerror}") from None
