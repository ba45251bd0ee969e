"""Parses and builds the names of disks on file-based storages. Does no I/O.

- An ordinary disk is named ``VMID/vm-VMID-disk-N.FORMAT``.
- A template's disk, called a base, has a name such as ``100/base-100-disk-0.qcow2``.
- A linked clone's name is the name of its base, followed by the clone's own file:
  ``100/base-100-disk-0.qcow2/101/vm-101-disk-0.qcow2``. So a guest's configuration shows which base each
  disk depends on.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

_DISK_NAME = re.compile(
    r"(?:(?P<parent>\d+/base-\d+-[A-Za-z0-9_.-]+\.(?:raw|qcow2))/)?"
    r"(?P<folder>\d+)/(?P<kind>vm|base)-(?P<vmid>\d+)-(?P<rest>[A-Za-z0-9_.-]+)\.(?P<format>raw|qcow2)"
)
_BACKING = re.compile(r"\.\./(?P<base>\d+/base-\d+-[A-Za-z0-9_.-]+\.(?:raw|qcow2))")


@dataclass(frozen=True, slots=True)
class DiskName:
    """The parts of a disk's name."""

    folder: int
    """The name of the file's folder, which is a guest id."""
    vmid: int
    """The guest id in the file name. It may differ from ``folder`` if a user named the file."""
    rest: str
    """The part of the name after the guest id: ``disk-0``, ``state-NAME``, or a text chosen by a user."""
    format: str
    is_base: bool = False
    parent: str = ""
    """The name of a linked clone's base, or "" for other disks."""

    @classmethod
    def parse(cls, text: str) -> DiskName | None:
        """Parse a name. Returns ``None`` if it is not the name of a disk."""
        match = _DISK_NAME.fullmatch(text)
        if match is None:
            return None
        return cls(
            int(match["folder"]),
            int(match["vmid"]),
            match["rest"],
            match["format"],
            match["kind"] == "base",
            match["parent"] or "",
        )

    @property
    def file(self) -> str:
        """The path of the file, relative to the storage's folder of images."""
        kind = "base" if self.is_base else "vm"
        return f"{self.folder}/{kind}-{self.vmid}-{self.rest}.{self.format}"

    def __str__(self) -> str:
        return f"{self.parent}/{self.file}" if self.parent else self.file

    def name_as_base(self) -> DiskName:
        """Returns this name with the prefix ``base-`` instead of ``vm-``."""
        return replace(self, is_base=True)

    def reassigned_name(self, vmid: int, rest: str = "") -> DiskName:
        """Returns the name that the disk has after it is reassigned to guest ``vmid``.

        These examples are for guest 101:

        - ``100/vm-100-disk-0.raw`` becomes ``101/vm-101-disk-0.raw``.
        - ``100/vm-999-data.raw`` becomes ``101/vm-999-data.raw``. The id 999 differs from the folder's id,
          which shows that a user chose this file name. So the file name is kept.
        - With ``rest="disk-3"``, both disks become ``101/vm-101-disk-3.raw``.
        """
        vmid_in_name = vmid if rest or self.vmid == self.folder else self.vmid
        return replace(self, folder=vmid, vmid=vmid_in_name, rest=rest or self.rest)

    def with_backing_file(self, backing_file: str) -> DiskName:
        """Returns a copy of this name whose ``parent`` is the template's disk at the path ``backing_file``.

        The path comes from a qcow2 header. Only a template's disk on the same storage is recognized. For any
        other path, ``parent`` is empty.
        """
        match = _BACKING.fullmatch(backing_file)
        return replace(self, parent=match["base"] if match else "")

    @property
    def backing_file(self) -> str:
        """The expected backing file in a linked clone's qcow2 header, or "" for other disks."""
        return f"../{self.parent}" if self.parent else ""
