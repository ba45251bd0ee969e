"""Passes a backup through a pipe for ``vzdump --stdout`` and ``qmrestore -``, using a temporary file."""

from __future__ import annotations

import shutil
import signal
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from kvorum.cli.failures import CommandFailure, UsageFailure

Parameters = Mapping[str, str | list[str]]
_TEMP_DIR = "/var/tmp"  # noqa: S108  # the files in it are in private folders
"""The directory for temporary files. It is not /tmp, because backups are large and /tmp is often a tmpfs."""


@contextmanager
def _temp_folder(prefix: str, parent: str) -> Iterator[str]:
    """Yields a new folder. SIGTERM and SIGHUP remove it too, because it holds a whole backup."""
    numbers = (signal.SIGTERM, signal.SIGHUP) if threading.current_thread() is threading.main_thread() else ()
    caught = [number for number in numbers if signal.getsignal(number) is signal.SIG_DFL]
    for number in caught:
        signal.signal(number, lambda number, frame: sys.exit(128 + number))
    try:
        with tempfile.TemporaryDirectory(prefix=prefix, dir=parent) as folder:
            yield folder
    finally:
        for number in caught:
            signal.signal(number, signal.SIG_DFL)


@contextmanager
def read_backup(parameters: Parameters) -> Iterator[dict[str, str | list[str]]]:
    """Copies standard input to a temporary file, and yields the parameters with that file as ``archive``.

    Raises ``UsageFailure`` if standard input is a terminal.
    """
    if sys.stdin.isatty():
        raise UsageFailure("400 archive: '-' is standard input, but nothing is piped into it")
    with _temp_folder("qmrestore-", _TEMP_DIR) as folder:
        archive = Path(folder) / "standard-input.vma"
        with archive.open("wb") as file:
            shutil.copyfileobj(sys.stdin.buffer, file, 1 << 20)
        yield {**parameters, "archive": str(archive)}


def write_backup(parameters: Parameters, run: Callable[[Parameters], int]) -> int:
    """Call ``run`` to back up one VM to a temporary folder, then copy the archive to standard output.

    Returns the exit status. Raises ``UsageFailure`` if the parameters don't name exactly one VM, or if
    standard output is a terminal. Raises ``CommandFailure`` if no backup was made.
    """
    remaining = {name: value for name, value in parameters.items() if name not in ("stdout", "storage")}
    vmids = parameters.get("vmid", ())
    if len(vmids) != 1 or not vmids[0].isdecimal():
        raise UsageFailure("400 --stdout writes the backup of one VM; give one VM id")
    if sys.stdout.isatty():
        raise UsageFailure("400 --stdout writes the backup itself; redirect it to a file or a pipe")
    parent = str(parameters.get("dumpdir") or parameters.get("tmpdir") or _TEMP_DIR)
    with _temp_folder("vzdump-", parent) as folder:
        if status := run({"compress": "0", **remaining, "dumpdir": folder}):
            return status
        archive = min((*Path(folder).glob("*.vma*"), *Path(folder).glob("*.tar*")), default=None)
        if archive is None:
            raise CommandFailure(f"no backup of VM {vmids[0]} was made; --stdout works only on its node")
        with archive.open("rb") as file:
            shutil.copyfileobj(file, sys.stdout.buffer, 1 << 20)
        sys.stdout.flush()
    return 0
