"""Lists the supported kinds of storage, by their names in storage.cfg.

Each class describes its own capabilities, settings and types of content. The package's docstring says how to
add a kind.
"""

from __future__ import annotations

import pkgutil
from collections import UserDict
from collections.abc import Mapping
from typing import Any, cast

from kvorum.core.sections import Section
from kvorum.storage.entry import KindDeclaration, StorageEntry
from kvorum.storage.kind import StorageKind
from kvorum.storage.model import Setting


class _Kinds(UserDict[str, Any]):
    """Imports each class when it is first looked up, so a node loads only the kinds in its storage.cfg."""

    def __getitem__(self, name: str) -> type[StorageKind]:
        if isinstance(place := self.data[name], str):
            self.data[name] = pkgutil.resolve_name(f"kvorum.storage.kinds.{place}")
        return cast(type[StorageKind], self.data[name])


_KINDS = _Kinds(
    btrfs="btrfs.storage:BtrfsStorage",
    cephfs="cephfs.storage:CephFsStorage",
    cifs="cifs.storage:CifsStorage",
    dir="directory.storage:DirectoryStorage",
    esxi="esxi.storage:EsxiStorage",
    iscsi="iscsi.storage:IscsiStorage",
    lvm="lvm.thick:LvmStorage",
    lvmthin="lvm.thin:LvmThinStorage",
    nfs="nfs.storage:NfsStorage",
    pbs="pbs.storage:PbsStorage",
    rbd="rbd.storage:RbdStorage",
    restic="restic.storage:ResticStorage",
    zfspool="zfspool.storage:ZfsPoolStorage",
)
KINDS: Mapping[str, type[StorageKind]] = _KINDS


def loaded_kinds() -> list[type[StorageKind]]:
    """Returns the kinds that this process has used."""
    return [kind for kind in _KINDS.data.values() if not isinstance(kind, str)]


def all_settings() -> list[Setting]:
    """Returns the settings of all kinds, which loads them all."""
    return [setting for kind in KINDS.values() for setting in kind.settings]


def entry_of(type: str, id: str, options: Mapping[str, str], section: Section | None = None) -> StorageEntry:
    """Returns the entry for a storage of any type, even an unsupported one. Does not check the settings."""
    return StorageEntry(type, id, options, KINDS.get(type, KindDeclaration), section)
