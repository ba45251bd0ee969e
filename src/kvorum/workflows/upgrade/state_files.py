"""Moves the records of this node's replicas and last states into their guests' indexes.

Releases before 0.6 have a file for each record. 0.6 writes these files too, and believes them, until it knows
that all nodes are upgraded. Its index then has ``has_old_files``.
"""

from __future__ import annotations

import contextlib
import logging
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path

from kvorum.core import durable
from kvorum.core.intents import SUFFIX, Intent, Unreadable
from kvorum.replication.records import indexes
from kvorum.replication.records.index import Index, LastState
from kvorum.replication.records.replica import PREFIX, Replica, with_undo_times
from kvorum.store import Store

log = logging.getLogger(__name__)

_REPLICAS = "replicas"
_LAST_STATES = "last-states"
_FLAG = b'"has_old_files": true'

_Records = Mapping[Path, Replica | LastState]
"""Records by the paths of their old files."""


def old_files(state: Path) -> list[Path]:
    """Returns the files of single records in this node's state folder. Blocks on the disk."""
    paths = (path for folder in (_REPLICAS, _LAST_STATES) for path in (state / folder).glob(f"*{SUFFIX}"))
    return sorted(path for path in paths if indexes.vmid_of(path.stem))


def migrate(store: Store, state: Path) -> None:
    """Write the indexes, and remove the old files. A file that can't be taken in stays."""
    files = defaultdict[int, list[Path]](list)
    for path in old_files(state):
        files[indexes.vmid_of(path.stem)].append(path)
    outranked = {
        vmid for vmid in indexes.vmids(state) if _FLAG in _bytes_or_nothing(indexes.path(state, vmid))
    }
    for vmid in sorted({*files, *outranked}):
        try:
            _migrate_guest(state, vmid, files[vmid], is_outranked=vmid in outranked)
        except Unreadable as error:
            log.error("%s, and restart pvedaemon", error)


def _bytes_or_nothing(path: Path) -> bytes:
    with contextlib.suppress(OSError):  # replication reports an index that can't be read
        return path.read_bytes()
    return b""


def _migrate_guest(state: Path, vmid: int, files: Sequence[Path], *, is_outranked: bool) -> None:
    """With ``is_outranked``, the index's own records may be outdated, and only the old files count."""
    path = indexes.path(state, vmid)
    index = indexes.read(path) or Index()
    records = {} if is_outranked else _records_of(state, index)

    taken = []
    for file in files:
        try:
            record = _read(file)
        except Unreadable as error:
            log.error("%s, and restart pvedaemon", error)
            continue
        # After a crash, the index has the same record. Another one is newer than a file that was repaired.
        if records.setdefault(file, record) == record:
            taken.append(file)
        else:
            log.error("'%s' stays unused, because a newer record has its name", file)

    indexes.write(path, _with_records(index, records))
    for file in taken:
        durable.remove(file)


def _read(file: Path) -> Replica | LastState:
    record: Replica | LastState | None
    if file.parent.name == _REPLICAS:
        replica = Intent(file, Replica).read()
        record = replica and with_undo_times(replica)
    else:
        record = Intent(file, LastState).read()
    if record is None:
        raise Unreadable(f"can't read '{file}': it is a broken link; remove it")
    return record


def _records_of(state: Path, index: Index) -> dict[Path, Replica | LastState]:
    records = index.named()
    return {
        **{state / _REPLICAS / f"{each.job}{SUFFIX}": each for each in records.replicas},
        **{state / _LAST_STATES / f"{each.id}{SUFFIX}": each for each in records.last_states},
    }


def _with_records(index: Index, records: _Records) -> Index:
    replicas = [each for each in records.values() if isinstance(each, Replica)]
    states = [each for each in records.values() if isinstance(each, LastState)]
    # The old files don't note whether somebody has tried to remove a last state's volume. So only a volume
    # with a replica's name may go with its last state: no guest can have written to it.
    unknown = {name for state in states for name in state.volumes.values()}
    unknown -= {volume.name for volume in index.volumes.values()}
    of_replicas = [name for name in unknown if f"-{PREFIX}" in name]
    return index.with_records(replicas, states).marked(of_replicas, is_expendable=True)
