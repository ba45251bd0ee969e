"""Defines the journal of a guest's failovers, the store's file ``ha/failover/VMID``.

HA orders a failover with one transaction, which adds a pending ``Failover`` and moves the guest's
configuration to a node with a replica. That node promotes the replica, or undoes the order. The entry then
stays until both nodes have cleaned up. Only the record of copies says where the primary is (``primary``).
"""

from __future__ import annotations

import functools
import hashlib
import time
from collections.abc import Mapping, Sequence

import msgspec

from kvorum.core.guest_types import GuestType
from kvorum.guests.config import GuestConfig
from kvorum.guests.config.document import Document
from kvorum.guests.configs import parse_config
from kvorum.guests.registry import config_file, lock_of
from kvorum.replication.transfer.contents import Needs, read_identity, uuid_of
from kvorum.replication.transfer.replica import Labels, same_guest
from kvorum.store import Delete, File, Operation, Rename, Store, Write

FOLDER = "ha/failover"
LAST_STATE_NAME = "last-state-%Y%m%d-%H%M%S"
LOCK = "rollback"
"""The lock that a failover sets. The guest stays locked until it uses the replica's disks.

The API publishes the possible locks as a closed list, so a failover shares this one. Its record tells it from
a rollback (see ``unfinished``).
"""


class Failover(msgspec.Struct, frozen=True, kw_only=True):
    """The record of a guest's failover to a replica.

    Other versions of Kvorum read it, so fields may only be added, and only at the end (``fingerprint``).
    """

    vmid: int
    job: str
    source: str
    """The lost node."""
    target: str
    at: float
    """The time of the restore point, in Unix seconds."""
    lost_s: float
    """The seconds of writes that the restore point may lack, up to the lost node's last heartbeat."""
    settled: bool = False
    """Whether the guest has been switched to the replica's disks."""
    lock: str = ""
    """The lock that the guest's configuration had when its node was lost, or an empty string."""
    guest: str = ""
    """A hash that distinguishes the guest from earlier guests with the same id (see ``identity``)."""
    volumes: Mapping[str, str] = {}
    """The guest's local disks on the lost node, as a mapping from disk key to volume id.

    The switch adds the volumes that the guest leaves behind, under keys such as ``unused0``.
    """
    uuid: str = ""
    """The guest's SMBIOS UUID."""
    untidy: bool = False
    """Whether the guest's new node still has to clean up after the switch."""
    lost_at: float = 0.0
    """The time of the lost node's last heartbeat in Unix seconds, or 0 if it is not known."""
    stale_snapshots: tuple[str, ...] = ()
    """The snapshots that the guest has lost. Its shared disks and its old disks may still contain them."""
    earlier: tuple[Failover, ...] = ()
    """The guest's earlier failovers whose lost nodes have not taken over their old disks yet."""
    kept_snapshots: Mapping[str, Labels] = {}
    """The snapshots that the guest has kept, by their volumes on the lost node."""
    damaged: bool = False
    """Whether a disk on ``source`` was missing or damaged. The node itself has then not failed."""
    is_voluntary: bool = False
    """Whether an administrator has chosen the copy while ``source`` was online."""
    session: str = ""
    """The session in which the replica is in sync. The failover then takes no older restore point."""

    @property
    def last_heartbeat(self) -> float:
        """The time of the lost node's last heartbeat. A record of Kvorum 0.2 has no ``lost_at``."""
        return self.lost_at or self.at + self.lost_s

    @property
    def lost_whole_s(self) -> int:
        """``lost_s`` as users read it. It is 0 only if nothing is lost."""
        return max(1, round(self.lost_s)) if self.lost_s else 0

    @property
    def last_state(self) -> str:
        """The name of the last state that the lost node keeps."""
        return last_state_name(self.last_heartbeat)


def last_state_name(at: float) -> str:
    """Returns the name of a last state of the time ``at``, as in ``last-state-20300131-235959`` (in UTC)."""
    return time.strftime(LAST_STATE_NAME, time.gmtime(at))


def path(vmid: int) -> str:
    """Returns the path of a guest's failover record in the store."""
    return f"{FOLDER}/{vmid}"


def read(store: Store, vmid: int) -> Failover | None:
    """Returns a guest's failover record, or ``None`` if there is none or it can't be read."""
    file = store.read(path(vmid))
    try:
        return msgspec.json.decode(file.data, type=Failover) if file is not None else None
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None


def read_all(store: Store) -> list[Failover]:
    """Returns the failover records of all guests."""
    records = (read(store, int(name)) for name in store.names(FOLDER) if name.isdigit())
    return [record for record in records if record is not None]


def chain(record: Failover | None) -> tuple[Failover, ...]:
    """Returns a guest's latest failover and its earlier ones, as separate records."""
    return () if record is None else (msgspec.structs.replace(record, earlier=()), *record.earlier)


def read_chains(store: Store) -> list[Failover]:
    """Returns the failovers of all guests, including each guest's earlier ones."""
    return [record for latest in read_all(store) for record in chain(latest)]


def stored(vmid: int, records: Sequence[Failover]) -> Write | Delete:
    """Returns the store operation that replaces a guest's ``chain`` of failovers."""
    if not records:
        return Delete(path(vmid))
    latest = msgspec.structs.replace(records[0], earlier=tuple(records[1:]))
    return Write(path(vmid), msgspec.json.encode(latest))


def added(store: Store, record: Failover) -> Write | Delete:
    """Returns the store operation that makes ``record`` the latest failover. It replaces a pending one."""
    completed = [each for each in chain(read(store, record.vmid)) if each.settled]
    return stored(record.vmid, [msgspec.structs.replace(record, earlier=()), *completed])


def without(store: Store, record: Failover) -> Write | Delete:
    """Returns the store operation that removes one failover from the guest's ``chain``."""
    return stored(record.vmid, [each for each in chain(read(store, record.vmid)) if each != chain(record)[0]])


def tidied(record: Failover) -> Failover:
    """Returns the record as it is after the clean-up on the guest's new node."""
    return msgspec.structs.replace(record, untidy=False)


def fingerprint(record: Failover) -> str:
    """Returns six hex digits that identify a failover in names. Every version must compute the same ones."""
    text = repr(record).partition(", untidy=")[0] + ")"
    return hashlib.sha256(text.encode()).hexdigest()[:6]


def undone(store: Store, record: Failover, file: File, node: str) -> list[Operation]:
    """Returns the store operations that end a pending failover, and put the guest on ``node``.

    ``file`` is the guest's configuration. It gets back the lock that it had before the failover.
    """
    target, document = GuestType.of_path(file.path).config_path(node, record.vmid), Document.parse(file.text)
    if lock_of(file.text) == LOCK:
        document = (
            document.edit({"lock": record.lock}) if record.lock else document.edit({}, frozenset({"lock"}))
        )
    move = [Rename(file.path, target)] if target != file.path else []
    return [*move, Write.of(target, document.render()), without(store, record)]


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
    """Returns the record of a guest that waits on its new node for the switch to its replica's disks.

    A record does not count if its guest was destroyed, moved or given other disks meanwhile.
    """
    record = read(store, vmid)
    if record is None or record.settled or (found := guest_of(store, record)) is None:
        return None
    file, config = found
    is_on_target = file.path == config.type.config_path(record.target, vmid)
    return record if is_on_target and is_untouched(store, record, config) else None


def pending(store: Store, vmid: int) -> bool:
    """Returns whether a guest has failed over but has not been switched to its replica's disks yet."""
    return unfinished(store, vmid) is not None


def completed(store: Store) -> list[Failover]:
    """Returns the latest failover of each existing guest that has really been switched to a copy."""
    return [record for record in read_all(store) if record.settled and guest_of(store, record) is not None]
