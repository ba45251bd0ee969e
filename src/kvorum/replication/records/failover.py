"""Reads a guest's failovers, which are part of its record of copies. ``primary`` writes them.

HA orders a failover with one transaction, which adds a pending ``Failover`` and moves the guest's
configuration to a node with a replica. That node promotes the replica, or undoes the order. The entry then
stays until both nodes have cleaned up.
"""

from __future__ import annotations

import functools
import hashlib

from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.document import Document
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import config_file, lock_of
from kvorum.replication.records import record as records
from kvorum.replication.records.contents import Needs, read_identity, uuid_of
from kvorum.replication.records.record import Failover
from kvorum.replication.records.replica import ROLLBACK_LOCK, same_guest
from kvorum.store import File, Operation, Rename, Store, Write

LOCK = ROLLBACK_LOCK
"""The lock that a failover sets. The guest stays locked until it uses the replica's disks.

The API publishes the possible locks as a closed list, so a failover shares this one. Its record tells it from
a rollback (see ``unfinished``).
"""


def of(store: Store, vmid: int) -> tuple[Failover, ...]:
    """Returns the failovers of a guest after which a node has yet to clean up, the latest first."""
    file = store.read(records.path(vmid))
    record = None if file is None else records.decode(file.data)
    return record.failovers if record else ()


def read(store: Store, vmid: int) -> Failover | None:
    """Returns a guest's latest failover, if it has one."""
    return next(iter(of(store, vmid)), None)


def _vmids(store: Store) -> list[int]:
    return sorted(int(name) for name in store.names(records.FOLDER) if name.isdecimal())


def read_all(store: Store) -> list[Failover]:
    """Returns the latest failover of each guest."""
    return [record for vmid in _vmids(store) for record in of(store, vmid)[:1]]


def read_chains(store: Store) -> list[Failover]:
    """Returns the failovers of all guests, including each guest's earlier ones."""
    return [record for vmid in _vmids(store) for record in of(store, vmid)]


def fingerprint(record: Failover) -> str:
    """Returns six hex digits that identify a failover in names. Every version must compute the same ones."""
    text = repr(record).partition(", untidy=")[0] + ")"
    return hashlib.sha256(text.encode()).hexdigest()[:6]


def handed_back(record: Failover, file: File, node: str) -> list[Operation]:
    """Returns the store operations that put the guest of a pending failover on ``node``.

    ``file`` is the guest's configuration. It gets back the lock that it had before the failover.
    """
    target, document = GuestType.of_path(file.path).config_path(node, record.vmid), Document.parse(file.text)
    if lock_of(file.text) == LOCK:
        document = (
            document.edit({"lock": record.lock}) if record.lock else document.edit({}, frozenset({"lock"}))
        )
    move = [Rename(file.path, target)] if target != file.path else []
    return [*move, Write.of(target, document.render())]


def guest_of(store: Store, record: Failover) -> tuple[File, GuestConfig] | None:
    """Returns the configuration of a record's guest. ``None`` if it is gone, or another guest has its id."""
    location = config_file(store, record.target, record.vmid)
    if location is None and (other := store.guests().get(str(record.vmid))) is not None:
        location = store.read(other)
    if location is None:
        return None
    config = _parsed(record.vmid, location.text, location.path)
    is_same = not record.guest or same_guest(record, Needs(read_identity(store, config), {}, uuid_of(config)))
    return (location, config) if is_same else None


@functools.lru_cache(maxsize=256)
def _parsed(vmid: int, text: str, path: str) -> GuestConfig:
    return parse_config(vmid, text, path)


def is_untouched(store: Store, record: Failover, config: GuestConfig) -> bool:
    """Returns whether a guest still has the identity and the disks with which its failover began."""
    files = {key: disk.file for key, disk in config.disks.items()}
    same_state = config.lock == LOCK or record.guest in ("", read_identity(store, config))
    return same_state and record.volumes.items() <= files.items()


def unfinished(store: Store, vmid: int) -> Failover | None:
    """Returns the record of a guest that waits on its new node for the switch to its replica's disks."""
    record = read(store, vmid)
    return record if record is not None and is_unfinished(store, record) else None


def is_unfinished(store: Store, record: Failover) -> bool:
    """Returns whether a failover's guest waits for the switch.

    A record does not count if its guest was destroyed, moved or given other disks meanwhile.
    """
    if record.settled or (found := guest_of(store, record)) is None:
        return False
    file, config = found
    is_on_target = file.path == config.type.config_path(record.target, record.vmid)
    return is_on_target and is_untouched(store, record, config)


def pending(store: Store, vmid: int) -> bool:
    """Returns whether a guest has failed over but has not been switched to its replica's disks yet."""
    return unfinished(store, vmid) is not None


def completed(store: Store) -> list[Failover]:
    """Returns the latest failover of each existing guest that has really been switched to a copy."""
    return [record for record in read_all(store) if record.settled and guest_of(store, record) is not None]
