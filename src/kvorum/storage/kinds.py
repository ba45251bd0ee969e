"""The supported kinds of storage, by their names in storage.cfg.

To add a kind, write a module and add its class here. The class itself describes its capabilities, settings
and types of content.
"""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.storage.btrfs import BtrfsStorage
from kvorum.storage.directory import DirectoryStorage
from kvorum.storage.kind import StorageKind
from kvorum.storage.network.cifs import CifsStorage
from kvorum.storage.network.nfs import NfsStorage
from kvorum.storage.restic.storage import ResticStorage
from kvorum.storage.zfspool import ZfsPoolStorage

KINDS: Mapping[str, type[StorageKind]] = {
    kind.type: kind
    for kind in (BtrfsStorage, CifsStorage, DirectoryStorage, NfsStorage, ResticStorage, ZfsPoolStorage)
}
