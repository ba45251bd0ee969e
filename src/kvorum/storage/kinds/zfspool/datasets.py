"""Renames, rolls back and destroys the ZFS datasets that hold guests' disks.

A disk is normally a zvol (a block device). With zfs-fuse, which has no zvols, a disk is a file in its own
mounted dataset. That dataset must be unmounted for a rename or a rollback. All functions block, and can be
repeated after an interruption.
"""

from __future__ import annotations

import contextlib
import secrets
import threading
from collections.abc import Callable
from dataclasses import dataclass

from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.zfspool import zfs

BASE = "__base__"
"""The name of the snapshot from which linked clones are made. Each disk of a template has one."""
READ_CLONE_PREFIX = "reading-"
"""The name prefix of the temporary clones through which a snapshot's data is read."""

_MOUNT_LOCK = threading.Lock()
"""The lock that is held while a dataset is unmounted for a rename or a rollback.

It keeps ``mount_all`` from mounting the dataset in the middle of the operation.
"""
_ACTIVE_READ_CLONES: set[str] = set()
"""The names of the temporary clones that this process is reading from.

A temporary clone that is not in this set was left over when the daemon restarted.
"""


@dataclass(frozen=True, slots=True)
class Datasets:
    """Manages the ZFS datasets that hold guests' disks in one pool."""

    pool: str
    mounted: bool
    """Whether the datasets are file systems rather than zvols."""

    def mount_all(self, is_disk: Callable[[str], bool]) -> None:
        """Mount all disks' datasets that are not mounted yet.

        This is needed because a dataset stays unmounted if the daemon is killed during a rename or a
        rollback.
        """
        datasets = zfs.properties(("mounted",), self.pool, with_children=True)
        for name, properties in datasets.items():
            if properties["mounted"] == "no" and is_disk(name.rpartition("/")[2]):
                with _MOUNT_LOCK, contextlib.suppress(zfs.NoDataset):
                    self._mount(name)

    def has(self, dataset: str) -> bool:
        """Returns whether a disk exists."""
        try:
            zfs.properties(("type",), dataset)
        except zfs.NoDataset:
            return False
        return True

    def rename(self, old: str, new: str) -> None:
        """Rename a disk, if that has not been done yet. Raises ``StorageError``."""
        names = [f"{self.pool}/{name}" for name in zfs.children(self.pool)]
        old_exists, new_exists = old in names, new in names
        if old_exists and new_exists:
            raise StorageError(f"'{new}' already exists, so '{old}' keeps its name")
        if not old_exists and not new_exists:
            raise StorageError(f"'{old}' no longer exists")
        with _MOUNT_LOCK:
            if old_exists:
                self._unmount(old)
                zfs.run("rename", old, new, retry_if_busy=True)
            self._mount(new)

    def roll_back(self, dataset: str, snapshot: str) -> None:
        """Roll back a disk to ``snapshot``, which must be its latest one. The disk must not be in use."""
        with _MOUNT_LOCK:
            self._unmount(dataset)  # removes old content from the kernel's cache
            try:
                zfs.run("rollback", f"{dataset}@{snapshot}", retry_if_busy=True)
            finally:
                self._mount(dataset)

    def make_base(self, dataset: str, base: str) -> None:
        """Turn a disk into a template's disk: rename it to ``base``, and snapshot it for linked clones."""
        if dataset != base:
            self.rename(dataset, base)
        if BASE not in zfs.snapshots(base):
            zfs.run("snapshot", f"{base}@{BASE}")

    def destroy(self, dataset: str) -> bool:
        """Destroy a snapshot, or a disk with all its snapshots. Returns whether it existed."""
        datasets = zfs.properties(("origin", "type"), self.pool, with_children=True)
        is_disk = "@" not in dataset
        if is_disk and datasets.get(dataset, {}).get("type") == "filesystem":
            self._check_holds_only_a_disk(dataset)
        # First destroy the dataset's temporary clones that an earlier run of the daemon left behind.
        for name, properties in datasets.items():
            basename = name.rpartition("/")[2]
            if (
                basename.startswith(READ_CLONE_PREFIX)
                and basename not in _ACTIVE_READ_CLONES
                and _depends_on(properties["origin"], dataset)
            ):
                zfs.run("destroy", name, retry_if_busy=True)
        try:
            zfs.run("destroy", *(["-r"] if is_disk else []), dataset, retry_if_busy=True)
        except zfs.NoDataset:
            return False
        return True

    def _check_holds_only_a_disk(self, file_system: str) -> None:
        """Raise ``StorageError`` for a user's file system that is only named like a disk."""
        if not self.mounted or zfs.children(file_system):
            raise StorageError(
                f"'{file_system}' is a ZFS file system and not a VM's disk, so it is not removed; if you "
                "don't need it, remove it with 'zfs destroy'"
            )

    def _unmount(self, dataset: str) -> None:
        """Unmount a disk. Fails while a program has it open."""
        if self.mounted and zfs.properties(("mounted",), dataset)[dataset]["mounted"] == "yes":
            zfs.run("unmount", dataset, retry_if_busy=True)

    def _mount(self, dataset: str) -> None:
        if self.mounted and zfs.properties(("mounted",), dataset)[dataset]["mounted"] == "no":
            zfs.run("mount", dataset)


def reserve_read_clone() -> str:
    """Returns a new name for a temporary clone of a snapshot, and marks that name as in use."""
    name = f"{READ_CLONE_PREFIX}{secrets.token_hex(8)}"
    _ACTIVE_READ_CLONES.add(name)
    return name


def destroy_read_clone(pool: str, name: str) -> None:
    """Destroy a temporary clone that was named by ``reserve_read_clone``."""
    try:
        with contextlib.suppress(zfs.NoDataset):
            zfs.run("destroy", f"{pool}/{name}", retry_if_busy=True)
    finally:
        _ACTIVE_READ_CLONES.discard(name)


def _depends_on(origin: str, dataset: str) -> bool:
    """Returns whether a ZFS clone was made from ``dataset``, which is a disk or a snapshot.

    ``origin`` is the snapshot that ZFS reports as the clone's origin, such as ``POOL/DISK@SNAPSHOT``.
    """
    return dataset in (origin, origin.partition("@")[0])
