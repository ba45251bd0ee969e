"""Parses a container's root volume (``rootfs``) and its mount points (``mp0``, …). Does no I/O."""

from __future__ import annotations

import contextlib
import re
from dataclasses import dataclass
from enum import Enum

from kvorum.core import property_string
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.values import check_known_keys
from kvorum.guests.model.container_config.id_maps import IdMap

ROOT = "rootfs"
KERNEL_FOLDERS = ("dev", "proc", "sys")
"""LXC fills these folders, and trusts what it finds there. Their links lead to the node during a start."""
_ROOT_KEYS = ("acl", "idmap", "mountoptions", "quota", "replicate", "ro", "shared", "size")
_KEYS = tuple(sorted((*_ROOT_KEYS, "backup", "keepattrs", "mp")))
_FLAGS = ("acl", "backup", "keepattrs", "quota", "replicate", "ro", "shared")
_OPTIONS = ("discard", "lazytime", "noatime", "nodev", "noexec", "nosuid")
_FORMATS = ("raw", "qcow2")
"""Only the request for a new volume has ``format``. Afterwards, the volume's name tells it."""
_PASSTHROUGH = "passthrough"


class Source(Enum):
    """What a mount point shows. Each value is the name in messages."""

    VOLUME = "volume"
    BIND = "bind mount"
    DEVICE = "device mount"


@dataclass(frozen=True, slots=True)
class Mount:
    """A file system of a container. An invalid option reads as its default; ``check`` reports it."""

    key: str
    disk: Disk
    """Its ``file`` is a volume, or the path of a folder or a block device on the node."""

    @classmethod
    def parse(cls, key: str, text: str) -> Mount:
        """Parse and check ``VOLUME,mp=PATH,…``. Raises ``ValueError``."""
        property_string.parse(text, "volume")  # refuses an option that is set twice
        mount = cls(key, Disk.parse(text))
        mount.check()
        return mount

    def check(self) -> None:
        """Raise ``ValueError`` if the source or an option is wrong."""
        options = dict(self.disk.options)
        if self.disk.new_size_gib is not None and (format := options.pop("format", "raw")) not in _FORMATS:
            raise ValueError(f"a container's volume can't have the format '{format}'; choose raw or qcow2")
        check_known_keys(options, *((ROOT, _ROOT_KEYS) if self.key == ROOT else ("a mount point", _KEYS)))
        if self.disk.file.startswith("/"):
            check_path(self.disk.file)
        elif self.volume is None:
            raise ValueError(f"'{self.disk.file}' is neither a volume nor an absolute path")
        Disk(self.disk.file, {key: options[key] for key in options.keys() & {"size"}}).check()
        if self.key != ROOT:
            if self.path == "/" and options.get("mp"):
                raise ValueError(
                    f"mp={options['mp']} is the place of rootfs; choose a path such as /mnt/data"
                )
            if self.path == "/":
                raise ValueError("the path inside the container is missing; add for example mp=/mnt/data")
            check_path(options["mp"])
            if self.volume is not None and (top := self.path.split("/")[1]) in KERNEL_FOLDERS:
                raise ValueError(f"a volume can't be mounted in /{top}; choose a path such as /mnt/data")
        for name in options.keys() & _FLAGS:
            property_string.boolean(options[name])
        for word in filter(None, options.get("mountoptions", "").split(";")):
            if word not in _OPTIONS:
                raise ValueError(f"mountoptions: '{word}' is unknown; choose from {';'.join(_OPTIONS)}")
        self._parsed_id_map()

    @property
    def volume(self) -> VolumeId | None:
        """The volume, or ``None`` for a path on the node."""
        return self.disk.volume

    @property
    def source(self) -> Source:
        """Whether this is a volume, a folder of the node or a block device of the node."""
        if self.volume is not None:
            return Source.VOLUME
        return Source.DEVICE if self.disk.file.startswith("/dev/") else Source.BIND

    @property
    def path(self) -> str:
        """The absolute path inside the container, without a slash at its end; ``/`` for the root volume."""
        written = "" if self.key == ROOT else self.disk.options.get("mp", "")
        return "/" + "/".join(part for part in written.split("/") if part not in ("", ".", ".."))

    @property
    def read_only(self) -> bool:
        """Whether the container can't write to it."""
        return self.disk.flag("ro")

    @property
    def options(self) -> tuple[str, ...]:
        """The options for ``mount``, such as ``noatime``."""
        return tuple(w for w in self.disk.options.get("mountoptions", "").split(";") if w in _OPTIONS)

    @property
    def without_effect(self) -> list[str]:
        """The options that are switched on, although Kvorum does not have what they ask for."""
        return [name for name in ("keepattrs", "quota") if self.disk.flag(name)]

    @property
    def shared(self) -> bool:
        """Whether the admin says that every node has this path with the same content."""
        return self.disk.flag("shared")

    @property
    def backup(self) -> bool:
        """Whether backups contain it: the root volume always, a path on the node never."""
        return self.source is Source.VOLUME and (self.key == ROOT or self.disk.flag("backup", True))

    @property
    def is_archived(self) -> bool:
        """For a mount point in a backup's configuration: whether that backup has its files.

        There, only ``backup=1`` says so, as in the backups of Proxmox VE.
        """
        return self.backup and (self.key == ROOT or "backup" in self.disk.options)

    @property
    def archived_setting(self) -> str:
        """The setting for a backup's configuration, which says ``backup=1`` if the backup has the files.

        The added option stands last, where the user's own never does. So ``unarchived`` can remove it.
        """
        return str(self.disk) + ",backup=1" * (self.backup and not self.is_archived)

    def unarchived(self, setting: str) -> Disk:
        """Returns the disk without what ``archived_setting`` has added to its ``setting`` in a backup.

        Terraform replaces a container whose mount point has an option that it has not sent.
        """
        is_added = self.backup and setting.endswith(",backup=1")
        return Disk.parse(setting.removesuffix(",backup=1")) if is_added else self.disk

    @property
    def replicate(self) -> bool:
        """Whether a replication job copies it."""
        return self.source is Source.VOLUME and self.disk.flag("replicate", True)

    @property
    def passthrough(self) -> bool:
        """Whether every file has the same owner inside the container as on the disk."""
        return self.disk.options.get("idmap") == _PASSTHROUGH

    @property
    def id_map(self) -> IdMap:
        """The ranges of ``idmap``. Each maps ids inside the container to the owners on the disk."""
        with contextlib.suppress(ValueError):
            return self._parsed_id_map()
        return IdMap()

    def _parsed_id_map(self) -> IdMap:
        return IdMap() if self.passthrough else IdMap.parse(self.disk.options.get("idmap", ""))


def check_path(path: str) -> None:
    """Raise ``ValueError`` if a path has a control character, or a part that is ``.`` or ``..``."""
    if re.search(r"[\x00-\x1f\x7f\x85\u2028\u2029]", path):
        raise ValueError(f"the path '{path}' has a control character")
    if {".", ".."} & set(path.split("/")):
        raise ValueError(f"the path '{path}' has a part that is '.' or '..'; write it without")
