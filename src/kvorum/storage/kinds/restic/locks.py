"""Removes the locks that dead restic processes have left in a repository. The functions block."""

from __future__ import annotations

import contextlib
import datetime
import socket
import time
from collections.abc import Collection
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.storage.kinds.restic.failures import Damaged, InvalidLock, LineDown, ResticError
from kvorum.storage.kinds.restic.repository import Repository

_EXPIRES = datetime.timedelta(minutes=30)
"""restic's own limit. A living process replaces its lock every five minutes."""


class _Lock(msgspec.Struct):
    time: datetime.datetime
    hostname: str = ""
    pid: int = 0


def remove_stale_locks(repository: Repository) -> None:
    """Remove the stale locks, also those that can't be read. Raises ``StorageError``.

    The readable ones all stay if another program has reused the pid of any, or may have.
    """
    locks, unreadable, knows_all = list[_Lock](), list[str](), True
    for name in _names(repository):
        try:
            locks.append(msgspec.json.decode(repository.run("cat", "lock", name, "--no-lock"), type=_Lock))
        except LineDown:
            raise
        except (Damaged, msgspec.MsgspecError):
            unreadable.append(name)
        except ResticError:
            knows_all = False  # the lock's owner has probably just replaced it with a fresh one
    # "restic unlock" tests whether a lock's owner is alive by sending SIGHUP to its pid. After a reboot, that
    # pid may belong to a guest's QEMU, and SIGHUP would terminate the guest.
    if knows_all and not any(map(_is_pid_reused, locks)):
        repository.run("unlock")
    with contextlib.suppress(OSError):  # then the repository stays locked, and the caller says so
        _remove_unreadable(repository, unreadable)


def _names(repository: Repository) -> list[str]:
    return repository.run("list", "locks", "--no-lock").split()


def _remove_unreadable(repository: Repository, names: Collection[str]) -> None:
    if (directory := repository.directory) is not None:
        for file in filter(_has_expired, (directory / "locks" / name for name in names)):
            file.unlink()
        return
    # restic tells no file's age, so an empty file records when this node has first seen the lock.
    seen = Path(repository.folder, "unreadable-locks", repository.storage)
    for file in [file for file in seen.glob("*") if file.name not in names]:
        file.unlink()
    for file in [seen / name for name in names if not (seen / name).exists()]:
        durable.write(file, b"")
    # restic removes such a lock only together with all others. That is safe while it lets none be added.
    expired = {name for name in names if _has_expired(seen / name)}
    if expired and _refuses_locks(repository) and expired.issuperset(_names(repository)):
        repository.run("unlock", "--remove-all")


def _refuses_locks(repository: Repository) -> bool:
    """restic ignores an empty lock, and older versions ignore every unreadable one."""
    try:
        repository.run("list", "keys")
    except ResticError as error:
        return isinstance(error, InvalidLock)
    return False


def _has_expired(file: Path) -> bool:
    return time.time() - file.stat().st_mtime > _EXPIRES.total_seconds()


def _is_pid_reused(lock: _Lock) -> bool:
    if lock.hostname != socket.gethostname() or datetime.datetime.now(datetime.UTC) - lock.time > _EXPIRES:
        return False
    try:
        return Path(f"/proc/{lock.pid}/comm").read_text(errors="replace") != "restic\n"
    except OSError:
        return False
