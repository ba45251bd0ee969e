"""Reads all files of a snapshot in one pass, with ``restic dump``. Blocks.

That takes half the processor time of ``restic mount``. The stream judges nothing: it ends at the first sign
of trouble, and the caller reads the rest through the mount, which tells damage from a bad line.
"""

from __future__ import annotations

import contextlib
import fcntl
import tarfile
import threading
from collections.abc import Generator, Iterator
from typing import IO

from kvorum.backup.pieces import PIECE_BYTES
from kvorum.core.programs import PIPE, BlockingProcess
from kvorum.storage.kinds.restic.failures import has_lost_ssh, is_retry
from kvorum.storage.kinds.restic.repository import ENDING, Snapshot

_PIPE_BYTES = 1 << 20


class Stream:
    """One run of ``restic dump``. ``options`` are passed to restic."""

    def __init__(self, snapshot: Snapshot, *options: str) -> None:
        self._repository = snapshot.repository
        self._command = snapshot.repository.command("dump", *options, snapshot.id, "/")
        self.is_complete = False
        """Whether restic has read all files, and has found their hashes right."""

    def files(self) -> Generator[tuple[str, bytes]]:
        """Yields the path and the content of each whole file that is no larger than a piece."""
        env = self._repository.environment()
        with BlockingProcess(self._command, env=env, stderr=PIPE, ending=ENDING, shares_group=True) as restic:
            with contextlib.suppress(OSError):  # a small pipe only costs time
                fcntl.fcntl(restic.stdout, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
            threading.Thread(target=_end_at_trouble, args=(restic,), daemon=True).start()
            try:
                yield from _members(restic.stdout)
            finally:
                # restic removes its lock only if it can write what it has begun to write.
                threading.Thread(target=_drain, args=(restic.stdout,), daemon=True).start()
            self.is_complete = restic.wait() == 0


def _members(archive: IO[bytes]) -> Iterator[tuple[str, bytes]]:
    """``TarFile`` would copy all data three times, and keep each header."""
    while True:
        try:
            member = tarfile.TarInfo.frombuf(archive.read(tarfile.BLOCKSIZE), "utf-8", "replace")
        except tarfile.HeaderError:
            return
        data = b""
        for start in range(0, member.size, PIECE_BYTES):
            if not (data := archive.read(min(PIECE_BYTES, member.size - start))):
                return
        if member.isreg() and len(data) == member.size:
            yield member.name.removeprefix("/"), data
        archive.read(-member.size % tarfile.BLOCKSIZE)


def _end_at_trouble(restic: BlockingProcess) -> None:
    """restic would try a request for up to 15 minutes, and the mount would then do the same."""
    with contextlib.suppress(ValueError):  # the pipe is closed
        for line in restic.stderr:
            if has_lost_ssh(text := line.decode(errors="replace")):
                restic.kill()
            elif is_retry(text):
                restic.end()


def _drain(pipe: IO[bytes]) -> None:
    with contextlib.suppress(ValueError):  # the pipe is closed
        while pipe.read(_PIPE_BYTES):
            continue
