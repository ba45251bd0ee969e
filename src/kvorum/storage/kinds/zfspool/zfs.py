"""Runs the ``zfs`` command with a deadline, and parses its output and errors. All functions block.

Both the ZFS kernel module and zfs-fuse are supported. zfs-fuse needs two workarounds:

- Its ``zfs list`` has no option ``-p`` for exact numbers, so properties are read with ``zfs get``.
- A file system remains busy for some milliseconds after it is unmounted (see docs/design/lab.md). No event
  signals when it is free, so a command that fails as busy is repeated for a limited time.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence

from kvorum.core import programs
from kvorum.core.error_codes import ErrorCode
from kvorum.storage.errors import NoSpace, StorageError

DEADLINE_S = 120.0
POOL_LIST_TIMEOUT_S = 5.0
BUSY_TIMEOUT_S = 5.0
_BUSY_PAUSE_S = 0.02
_ROLLED_BACK = "drop_caches failed"
"""The message that zfs-fuse prints if it can't drop the kernel's caches after a successful rollback."""


class NoDataset(StorageError):
    """The dataset does not exist."""


class DatasetExists(StorageError):
    """A dataset with this name exists."""


def run(*arguments: str, retry_if_busy: bool = False) -> str:
    """Run ``zfs`` and return its output.

    Raises ``NoDataset``, ``DatasetExists``, ``NoSpace``, or ``StorageError`` with ZFS's message. With
    ``retry_if_busy``, the command is repeated while the dataset is busy.
    """
    deadline = time.monotonic() + BUSY_TIMEOUT_S
    while True:
        try:
            return _run(arguments)
        except StorageError as error:
            is_busy = "busy" in str(error) or (arguments[0] == "rollback" and "I/O error" in str(error))
            if not retry_if_busy or not is_busy or time.monotonic() > deadline:
                raise
        time.sleep(_BUSY_PAUSE_S)


def properties(
    names: Sequence[str], dataset: str, *, with_children: bool = False
) -> dict[str, dict[str, str]]:
    """Returns the ZFS properties ``names`` of a dataset, as ``{dataset: {property: value}}``.

    ``with_children`` includes the dataset's children. All values are strings. Sizes are in bytes, and times
    are in Unix seconds.
    """
    depth = ("-r", "-d", "1") if with_children else ()
    output = run("get", *depth, "-Hp", "-o", "name,property,value", ",".join(names), dataset)
    datasets: dict[str, dict[str, str]] = {}
    for name, key, value in _rows(output):
        datasets.setdefault(name, {})[key] = value
    return datasets


def children(dataset: str) -> list[str]:
    """Returns the names of a dataset's children, relative to it."""
    output = run("list", "-H", "-r", "-d", "1", "-t", "filesystem,volume", "-o", "name", dataset)
    return [line.removeprefix(f"{dataset}/") for line in output.splitlines() if line != dataset]


def snapshots(dataset: str) -> list[str]:
    """Returns the names of a dataset's snapshots, oldest first."""
    output = run("list", "-H", "-r", "-d", "1", "-t", "snapshot", "-s", "creation", "-o", "name", dataset)
    return [line.partition("@")[2] for line in output.splitlines()]


def pools() -> list[dict[str, object]]:
    """Returns the name, space and health of each ZFS pool of this host.

    The call may take ``POOL_LIST_TIMEOUT_S`` seconds. The list is empty if ZFS is not installed or hangs.
    """
    columns = ("name", "size", "alloc", "free", "frag", "dedup", "health")
    argv = ["zpool", "list", "-Hp", "-o", ",".join(columns)]
    try:
        result = programs.run_blocking(argv, POOL_LIST_TIMEOUT_S)
    except OSError:
        return []
    rows = []
    for line in result.output.splitlines():
        row: dict[str, object] = dict(zip(columns, line.split("\t"), strict=False))
        for name in ("size", "alloc", "free", "frag"):
            digits = str(row.get(name, "")).rstrip("%")
            row[name] = int(digits) if digits.isdecimal() else 0
        row["dedup"] = float(str(row.get("dedup", "1")).rstrip("x") or 1)
        rows.append(row)
    return rows


def _rows(output: str) -> Iterator[tuple[str, str, str]]:
    for line in output.splitlines():
        name, key, value = line.split("\t")
        yield name, key, value


def _run(arguments: Sequence[str]) -> str:
    try:
        result = programs.run_blocking(["zfs", *arguments], DEADLINE_S, env=programs.in_english())
    except FileNotFoundError:
        raise StorageError(
            "ZFS is not installed on this node; install the package zfsutils-linux from Debian's contrib "
            "(see 'Get ZFS' in the manual)"
        ).because(ErrorCode.PACKAGE_MISSING, package="zfsutils-linux") from None
    except TimeoutError:
        raise StorageError(f"zfs {arguments[0]} did not answer within {DEADLINE_S:g} s") from None
    if result.status and not (arguments[0] == "rollback" and result.errors.startswith(_ROLLED_BACK)):
        raise _parse_error(arguments, result.errors, result.status)
    return result.output


def _parse_error(arguments: Sequence[str], stderr: str, status: int) -> StorageError:
    if "does not exist" in stderr:
        return NoDataset(stderr.splitlines()[0])
    if "already exists" in stderr:
        return DatasetExists(stderr.splitlines()[0])
    if "out of space" in stderr or "size is greater than available" in stderr:
        return NoSpace(stderr.splitlines()[0])
    if "bookmarks exist" in stderr:
        cause, _, *newer = [*stderr.splitlines(), ""]
        return StorageError(f"{cause}; remove these with 'zfs destroy' first: {' '.join(newer).strip()}")
    if (
        "daemon is running" in stderr
        or "modules are not loaded" in stderr
        or "failed to initialize" in stderr
    ):
        return StorageError(
            "ZFS does not run on this node, because its kernel module is not loaded; run 'modprobe zfs'"
        )
    first_line = stderr.splitlines()[0] if stderr else f"it ended with status {status}"
    return StorageError(f"zfs {arguments[0]}: {first_line}")
