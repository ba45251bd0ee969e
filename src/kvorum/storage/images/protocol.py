"""Tells QEMU how to reach a volume: as a file, as a block device, or as an image in Ceph.

An image in Ceph has no file. Its path is the name by which qemu-img opens it, which ``RbdAddress`` reads.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

_RBD = re.compile(
    r"rbd:(?P<pool>[^/]+)/(?:(?P<namespace>[^/:]+)/)?(?P<image>[^/@:]+)(?:@(?P<snapshot>[^:]+))?"
    r":id=(?P<user>[^:]+):conf=(?P<conf>/.+)"
)


@dataclass(frozen=True, slots=True)
class RbdAddress:
    """An image in Ceph. The file ``conf`` has the monitors and the key; its folder stands for the cluster."""

    pool: str
    namespace: str
    image: str
    user: str
    conf: Path
    snapshot: str = ""

    @classmethod
    def of(cls, path: str | Path) -> RbdAddress | None:
        """Returns the image that a volume's path names, or ``None`` for a file or a device."""
        if (match := _RBD.fullmatch(str(path))) is None:
            return None
        return cls.of_node(match.groupdict(""))

    @classmethod
    def of_node(cls, node: Mapping[str, Any]) -> RbdAddress:
        """Returns the image that a block node with the driver ``rbd`` has open."""
        place = node["pool"], node.get("namespace", ""), node["image"]
        return cls(*place, node.get("user", "admin"), Path(node.get("conf", "/")), node.get("snapshot", ""))

    @property
    def path(self) -> Path:
        name = "/".join(filter(None, (self.pool, self.namespace, self.image)))
        return Path(f"rbd:{name}{self.snapshot and '@'}{self.snapshot}:id={self.user}:conf={self.conf}")


def protocol_of(path: str | Path) -> str:
    """Returns the QEMU driver that opens a volume: ``rbd``, ``host_device`` or ``file``.

    Only the text of the path is examined, because the device may not exist yet.
    """
    if RbdAddress.of(path) is not None:
        return "rbd"
    file = Path(path)
    is_device = file.is_relative_to("/dev") and not file.is_relative_to("/dev/shm")  # noqa: S108
    return "host_device" if is_device else "file"


def has_file(path: str | Path) -> bool:
    """Returns whether a volume is a file or a device, which any program can open."""
    return RbdAddress.of(path) is None


def protocol_options(path: str | Path) -> dict[str, str]:
    """Returns the options of the block node that opens a volume, below the node of its format."""
    if (image := RbdAddress.of(path)) is None:
        return {"driver": protocol_of(path), "filename": str(path)}
    options = {
        "driver": "rbd", "pool": image.pool, "namespace": image.namespace, "image": image.image,
        "snapshot": image.snapshot, "user": image.user, "conf": str(image.conf),
    }  # fmt: skip
    return {name: value for name, value in options.items() if value}


def is_same_volume(first: str | Path, second: str | Path) -> bool:
    """Returns whether two paths name one volume. An image in Ceph has a path for each of its users."""
    return _place(first) == _place(second)


def _place(path: str | Path) -> object:
    image = RbdAddress.of(path)
    return str(path) if image is None else (image.conf.parent, image.pool, image.namespace, image.image)
