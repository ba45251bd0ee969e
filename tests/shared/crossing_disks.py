"""Gives a node of ``three_nodes`` disks that can fail and lose power. This needs root.

Each disk is ext4 on a loop device. A power cut drops the page cache and the journal's open transaction.
A direct write over allocated blocks survives without a flush, as on a disk without a volatile cache.
"""

from __future__ import annotations

import fcntl
import os
import struct
import subprocess
from pathlib import Path

from kvorum.core.paths import Paths

_SIZE = "8G"
_EXT4_IOC_SHUTDOWN, _EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587D, 2
"""From Linux's include/uapi/linux/ext4.h."""
_ERRORS_CORRECTED = 1


class Disk:
    """A file system in the file ``image``, which is mounted at ``folder``."""

    def __init__(self, image: Path, folder: Path) -> None:
        self._image, self._folder = image.resolve(), folder
        _run("mkfs.ext4", "-q", "-N", "32768", "-J", "size=16", image, _SIZE)

    def mount(self) -> None:
        """Check and mount the file system, as a boot does. Its loop device ends with the mount."""
        self._renew_image()
        # After an error and a power cut, the list of orphans can be broken, which -p refuses to mend.
        check = subprocess.run(["e2fsck", "-y", self._image], capture_output=True, text=True)
        assert check.returncode in (0, _ERRORS_CORRECTED), check
        self._folder.mkdir(parents=True, exist_ok=True)
        # The long interval between commits leaves more to lose.
        _run("mount", "-o", "loop,discard,errors=remount-ro,commit=300", self._image, self._folder)

    def go_read_only(self) -> None:
        """Report an error to ext4, which then refuses all writes, also to open files."""
        device = self._own_device(self._folder.stat())
        Path("/sys/fs/ext4", device, "trigger_fs_error").write_text("a test fails this disk")

    def lose_power(self) -> None:
        """Stop the file system without a flush."""
        descriptor = os.open(self._folder, os.O_RDONLY | os.O_DIRECTORY)
        try:
            self._own_device(os.fstat(descriptor))
            fcntl.ioctl(descriptor, _EXT4_IOC_SHUTDOWN, struct.pack("I", _EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(descriptor)

    def _renew_image(self) -> None:
        """Replace the image by a copy, so that the mount gets another loop device.

        A stopped file system outlives its ``umount`` in the open files of a dead node's daemon, which is part
        of this process, and in each mount namespace that another test has made meanwhile.
        """
        copy = self._image.with_suffix(".new")
        _run("cp", "--sparse=always", self._image, copy)
        copy.replace(self._image)

    def _own_device(self, folder: os.stat_result) -> str:
        """Returns the name of a folder's device. Raises unless it is this disk, to protect the host's."""
        device = Path(f"/sys/dev/block/{os.major(folder.st_dev)}:{os.minor(folder.st_dev)}")
        backing = device / "loop/backing_file"
        if not backing.exists() or backing.read_text().strip() != str(self._image):
            raise RuntimeError(f"{self._image} is not mounted at {self._folder}")
        return device.resolve().name


class NodeDisks:
    """A system disk at a node's root folder, a data disk for its storage ``local``, and /run in memory."""

    def __init__(self, root: Path) -> None:
        self._root, self._paths, self._is_mounted = root, Paths.under(root), False
        self.system = Disk(root.with_suffix(".system"), root)
        self.data = Disk(root.with_suffix(".data"), self._paths.state / "vz")

    def mount(self) -> None:
        self.system.mount()
        self._is_mounted = True
        self.data.mount()
        self._paths.run.mkdir(exist_ok=True)
        _run("mount", "-t", "tmpfs", "-o", "mode=755", "none", self._paths.run)

    def unmount(self) -> None:
        if self._is_mounted:
            _run("umount", "--lazy", self._root)  # with the mounts below it
            self._is_mounted = False

    def lose_power(self) -> None:
        self.data.lose_power()
        self.system.lose_power()

    def remount(self) -> None:
        """Mount what has survived a power cut."""
        self.unmount()
        self.mount()


def _run(*command: str | Path) -> None:
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done
