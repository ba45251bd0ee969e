"""Chooses between QEMU's drivers for files and for block devices."""

from __future__ import annotations

from pathlib import Path


def protocol_of(path: str | Path) -> str:
    """Returns the QEMU driver that opens a volume: ``host_device`` or ``file``.

    Only the text of the path is examined, because the device may not exist yet.
    """
    file = Path(path)
    is_device = file.is_relative_to("/dev") and not file.is_relative_to("/dev/shm")  # noqa: S108
    return "host_device" if is_device else "file"
