"""Tells which backups belong to the same run of a job as an archive. Does no I/O.

Each node writes an archive after its guests' backups, so that archive's time ends the node's run.
"""

from __future__ import annotations

import datetime
import time
from collections.abc import Iterable

import msgspec

from kvorum.core import lenient
from kvorum.storage import prune
from kvorum.storage.model import Volume
from kvorum.workflows.config_backup.shelves import Name
from kvorum.workflows.pve_import.archive import Archive

FILE = "run.json"
"""The archive's file with its ``Run``. The archives of Kvorum 0.5 lack it."""
WINDOW_S = 12 * 3600
"""How far apart two nodes may end the same run."""
_FILE_FORMATS = ("vma", "tar", "tgz")


class Run(msgspec.Struct, frozen=True):
    """The end of one node's run. This is stored, so fields may only be added."""

    node: str
    """The node that has backed up its guests. Its second place may have written the archive."""
    time: int
    utc_offset: int | None = None
    """The seconds by which the local time in the backups' names was ahead of UTC."""
    owner: str | None = None
    """The job whose retention applies, as in ``Made``. It is ``None`` if a node with 0.6 took part."""

    def includes(self, backup: Volume) -> bool:
        """Returns whether a backup is of this run, or older."""
        parsed = prune.parse_backup_name(backup.volid)
        if parsed is None or self.utc_offset is None or not backup.format.startswith(_FILE_FORMATS):
            return backup.ctime <= self.time
        # A file's time comes from its name, and this node may be in another time zone.
        zone = datetime.timezone(datetime.timedelta(seconds=self.utc_offset))
        return parsed[2].replace(tzinfo=zone).timestamp() <= self.time


def encoded(node: str, at: int, owner: str | None = None) -> bytes:
    """Returns the content of ``FILE`` for a run that ends now."""
    return msgspec.json.encode(Run(node, at, time.localtime(at).tm_gmtoff, owner))


def of(archive: Archive) -> Run:
    """Returns the run that an archive has ended."""
    saved = archive.others.get(f"/{FILE}")
    return (lenient.from_json(saved.data, Run) if saved else None) or Run(archive.node, archive.time)


def neighbours(chosen: Name, names: Iterable[Name]) -> list[Name]:
    """Returns the archives that may be of the same run on other nodes, the nearest first."""
    near = {name for name in names if name.key == chosen.key and abs(name.time - chosen.time) <= WINDOW_S}
    return sorted(near - {chosen}, key=lambda name: (abs(name.time - chosen.time), name))
