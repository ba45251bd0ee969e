"""Explains why a running guest's point in time can't be read any more.

QEMU does not report why its copy-before-write filter gave up. There are three causes: the scratch file can't
be written, the guest's disk can't be read, or a copy took too long. This module tells them apart.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Mapping
from pathlib import Path

from kvorum.guests.operations.point_in_time import running
from kvorum.storage.blocks.nbd import NbdError

INVALID_VIEW = errno.EINVAL
"""The error that QEMU's NBD server gives for every read after the filter has given up."""
_PROBE_BYTES = 1 << 20
"""The size of QEMU's largest write to a scratch file."""
_PREFIX = "its disks can't be read any further"
_FREE_SPACE = "free some space there, or try again when the {} writes less"


def unreadable(error: NbdError, noun: str) -> str:
    """Returns the message for a failed read from a point in time that is still valid."""
    return f"{error}; check the {noun}'s storage"


def little_space(scratch: Path, free_bytes: int, noun: str) -> str:
    """Returns the message for a point in time that was ended to protect a file system's reserve."""
    return (
        f"{_PREFIX}: the old content of the blocks that the {noun} overwrites is saved in '{scratch}', and "
        f"only {free_bytes >> 20} MiB are left; {_FREE_SPACE.format(noun)}"
    )


def not_preserved(files: Mapping[int, Path], age_s: float, noun: str) -> str:
    """Returns the message for a point in time that QEMU has given up. This call blocks.

    ``files`` has the descriptors and folders of its scratch files. ``age_s`` is how long it has existed.
    """
    for file, folder in files.items():
        if error := _write_error(file):
            return (
                f"{_PREFIX}: the old content of the blocks that the {noun} overwrites must be saved, but "
                f"'{folder}' can't be written ({error}); {_FREE_SPACE.format(noun)}"
            )
    if age_s < running.COPY_DEADLINE_S:
        return (
            f"{_PREFIX}: QEMU could not read the old content of blocks that the {noun} overwrote; check the "
            f"{noun}'s storage"
        )
    return (
        f"{_PREFIX}: a write of the {noun} would have waited more than {running.COPY_DEADLINE_S} s for the "
        f"old content to be saved, because the {noun} overwrote gigabytes at once, or its storage is slow or "
        f"failing; check the {noun}'s storage, or try again when the {noun} writes less"
    )


def _write_error(scratch_file: int) -> str:
    """Returns why a scratch file takes no more data, or "" if it does. This call blocks.

    The function appends to the file, so use it only after the point in time has failed.
    """
    try:
        for _ in range(2):  # a nearly full file system takes a part of the first write without an error
            os.pwrite(scratch_file, os.urandom(_PROBE_BYTES), os.fstat(scratch_file).st_size)
    except OSError as error:
        return error.strerror or str(error)
    return ""
