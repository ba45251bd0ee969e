"""Reads and writes the record of a guest's copies, the store's file ``copies/VMID``.

``promote`` is the only function that changes the primary. Migration, HA and the administrator's commands all
use it in the same way::

    epoch = await primary.begin(store, vmid, Promotion(node, name, by=store.node))
    ...  # prepare the copy
    await edit_files(store, lambda edit: primary.promote(edit, file, move), who=who)

A guest gets the file with its first copy, and loses it when it has neither a job nor another copy.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator
from dataclasses import dataclass

import msgspec

from kvorum.core import plain_text
from kvorum.core.guest_types import GuestType
from kvorum.guests import disk_ids
from kvorum.guests.config import GuestConfig
from kvorum.guests.disk_ids import Ids
from kvorum.guests.registry import Registry, missing_folders
from kvorum.replication.copies import failover, legacy
from kvorum.replication.copies.failover import Failover
from kvorum.replication.copies.record import Copy, Promotion, Record, Refused, Role
from kvorum.replication.jobs.config import FILE, changed, jobs, jobs_of, turned
from kvorum.replication.transfer.contents import local_volumes
from kvorum.replication.transfer.replica import Replica
from kvorum.storage.claims import Claim, Claimant, names_in
from kvorum.store import Edit, File, Rename, Store, Write, edit_files

FOLDER = "copies"
ROOT = "root@pam"


def path(vmid: int) -> str:
    """Returns the path of a guest's record in the store."""
    return f"{FOLDER}/{vmid}"


def stored(store: Store, vmid: int) -> Record | None:
    """Returns a guest's record if the store has a valid one."""
    file = store.read(path(vmid))
    return None if file is None else _decode(file.data)


def read(store: Store, vmid: int) -> Record | None:
    """Returns a guest's record, or ``None`` if the guest has neither a job nor another copy."""
    return stored(store, vmid) or legacy.derived(store, vmid)


def is_in_force(store: Store, vmid: int) -> bool:
    """Returns whether changes of a guest's record are stored, and all nodes obey them (see ``legacy``)."""
    return store.read(path(vmid)) is not None or legacy.is_over(store)


def node_of(store: Store, vmid: int) -> str:
    """Returns the node with a guest's primary, or "" if the guest has no record."""
    record = read(store, vmid)
    return "" if record is None else record.primary


def absence(store: Store, vmid: int, keys: Collection[str] = ()) -> str:
    """Returns the error for a guest whose configuration is on this node, but not its disks ``keys``."""
    disks = f"disks ({', '.join(keys)})" if keys else "disks"
    return (
        f"{Registry(store).label(vmid)} is on node '{store.node}' without its present {disks}, which are on "
        f"node '{node_of(store, vmid)}'; see 'pvesr copies {vmid}'"
    )


def epoch_of(store: Store, vmid: int) -> int:
    """Returns the epoch in which a run begins now."""
    record = stored(store, vmid)
    return 0 if record is None else record.epoch


def vmids(store: Store) -> set[int]:
    """Returns the ids of the guests that have a stored record."""
    return {int(name) for name in store.names(FOLDER) if name.isdecimal()}


@functools.lru_cache(maxsize=4096)
def _decode(data: bytes) -> Record | None:
    try:
        return msgspec.json.decode(data, type=Record)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None


def _encode(record: Record) -> str:
    return msgspec.json.encode(record).decode() + "\n"


def promoted_volumes(store: Store, replica: Replica) -> set[str]:
    """Returns the volumes of a replica on this node that have become its guest's disks.

    The replica's own record outlives the commit of a promotion. These volumes are the primary, or they were
    when this node failed. A later replica can have the same names, but its restore point is newer than that.
    """
    vmid, named = replica.vmid, set[str]()
    if node_of(store, vmid) == store.node and (file := Registry(store).find_file(vmid)) is not None:
        named |= names_in(file.text)
    for each in failover.chain(failover.read(store, vmid)):
        if each.source == store.node and 0 < replica.at <= max(each.at, each.last_heartbeat):
            named |= {*each.volumes.values()}
    return named & {*replica.all_volumes}


# Changes


def _original(edit: Edit, vmid: int) -> Record | None:
    """Returns the record that an edit changes. The edit fails if somebody changes the primary first."""
    store = edit.store
    if (file := edit.original(path(vmid))) is not None and (record := _decode(file.data)) is not None:
        return record
    if (config := Registry(store).find_file(vmid)) is not None:
        edit.original(config.path)
    return legacy.derived(store, vmid, has_copies=config is not None)


def _write(edit: Edit, vmid: int, record: Record, owner: str | None) -> None:
    if record.copies or record.promotion or record.primary != owner or jobs_of(edit.store, vmid):
        edit.update(path(vmid), _encode(record))
    else:
        edit.delete(path(vmid))


@contextlib.contextmanager
def about(vmid: int) -> Iterator[None]:
    """Name the guest in a refusal."""
    try:
        yield
    except Refused as error:
        raise Refused(str(error).replace("the VM", f"VM {vmid}")) from None


def apply(edit: Edit, vmid: int, step: Callable[[Record], Record]) -> Record | None:
    """Take one step of ``Record`` in an edit, and return the result. Raises ``Refused``.

    Returns ``None`` for a guest that does not exist and has left no record.
    """
    if (record := _original(edit, vmid)) is None:
        return None
    with about(vmid):
        after = step(record)
    if not is_in_force(edit.store, vmid):
        return record
    _write(edit, vmid, after, Registry(edit.store).owner(vmid))
    return after


async def update(store: Store, vmid: int, step: Callable[[Record], Record], who: str = ROOT) -> Record | None:
    """Like ``apply``, but in a transaction of its own. It writes nothing if nothing changes."""
    return await edit_files(store, lambda edit: apply(edit, vmid, step), who=who)


@contextlib.asynccontextmanager
async def removing(store: Store, vmid: int, name: str, primary: str, who: str = ROOT) -> AsyncIterator[None]:
    """Doom a copy on this node while the block removes it, and then drop its entry. Raises ``KvorumError``.

    ``primary`` is the primary's node at the time when the caller decided that the copy may go.
    """
    node = store.node
    await update(store, vmid, lambda record: record.dooming(node, name, primary or record.primary), who)
    yield
    await update(store, vmid, lambda record: record.without(node, name), who)


def without_node(text: str, node: str) -> str:
    """Returns a record's text without the copies on a node that leaves the cluster.

    A primary on that node stays, because no other copy may pass for it.
    """
    if (record := _decode(plain_text.encode(text))) is None or all(c.node != node for c in record.copies):
        return text
    copies = tuple(copy for copy in record.copies if copy.node != node)
    return _encode(msgspec.structs.replace(record, copies=copies))


def follow_jobs(edit: Edit, vmid: int, old: str, new: str) -> None:
    """Point a guest's jobs away from its primary, which has moved from node ``old`` to node ``new``."""
    nodes = edit.store.membership.nodes
    for job in jobs_of(edit.store, vmid):
        target = turned(job, old, new, nodes)
        if (job.source, job.target) != (new, target):
            edit.write(FILE, changed(edit.text(FILE), job.id, {"source": new, "target": target}))


# Promotion


@dataclass(frozen=True, slots=True)
class Move:
    """What the commit of a promotion writes."""

    node: str
    """The node that gets the primary and the configuration."""
    config: GuestConfig
    ids: Ids | None
    """The ids of the guest's disks afterwards."""
    epoch: int | None
    """The result of ``begin``. It is ``None`` if no copy had to be prepared."""
    shared_until: float | None = None
    """The time up to which the copy has the old primary's writes. It is ``None`` if it has all of them."""
    failover: Failover | None = None
    """Lists the disks that the old primary's node must keep as a last state."""
    turns: tuple[str, str] | None = None
    """For a live migration in sync: the session that ends with it, and the one that begins."""


async def begin(store: Store, vmid: int, promotion: Promotion, who: str = ROOT) -> int | None:
    """Raise the epoch for a promotion, and return it. Raises ``KvorumError``.

    Returns ``None`` if the guest has no stored record, and gets none.
    """
    if read(store, vmid) is None and not promotion.name:
        return None
    record = await update(store, vmid, lambda record: record.promoting(promotion), who)
    return record.epoch if record is not None and record.promotion == promotion else None


def promote(edit: Edit, file: File, move: Move) -> None:
    """Make a prepared copy the primary, move the configuration ``file`` to its node, and turn the jobs.

    Raises ``KvorumError`` if the configuration has changed, or if the promotion was cancelled.
    """
    store, vmid, node = edit.store, move.config.vmid, move.node
    edit.check_unchanged(file)
    before = _original(edit, vmid)
    assert before is not None, "the guest exists"
    has_record = read(store, vmid) is not None or move.failover is not None
    old = before.primary if has_record else file.path.split("/")[1]
    if is_stored := is_in_force(store, vmid):
        with about(vmid):
            _write(edit, vmid, _promoted(store, before, move), node)
    if (target := GuestType.of_path(file.path).config_path(node, vmid)) != file.path:
        edit.add(*missing_folders(store, node), Rename(file.path, target))
    edit.add(Write.of(target, move.config.document.render()))
    if is_stored or not legacy.turns_jobs_itself(store, node):
        follow_jobs(edit, vmid, old, node)
    if move.ids is not None and is_stored:
        disk_ids.write(edit, vmid, legacy.without_nodes(move.ids))
    elif move.ids is not None:
        disk_ids.write(edit, vmid, legacy.with_nodes(move.ids, local_volumes(store, move.config), old, node))
    if move.failover is not None:
        edit.original(failover.path(vmid))
        edit.add(failover.added(store, move.failover))


def _promoted(store: Store, record: Record, move: Move) -> Record:
    """Returns the record after a commit. The old primary becomes a replica only if nothing was lost."""
    old, node, epoch, entries = record.primary, move.node, move.epoch, list[Copy]()
    if epoch is None:
        record = record.promoting(Promotion(node, "", store.node))
        epoch = record.epoch
    if move.turns is not None:
        return record.turned(node, epoch, *move.turns)
    if move.shared_until is not None:
        record = record.branched(move.shared_until)
    elif old != node:
        turning = [job for job in jobs_of(store, move.config.vmid) if job.target == node and not job.removing]
        entries = [Copy(old, job.id, Role.REPLICA) for job in turning]
    if move.failover is not None and move.failover.volumes:
        entries = [Copy(move.failover.source, move.failover.last_state, Role.KEPT)]
    return record.promoted(node, epoch, entries)


class PrimaryClaims(Claimant):
    """The claims of the primaries on this node whose configurations lie on other nodes."""

    label = "primary"

    def __init__(self, store: Store) -> None:
        self._store = store

    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        store, paths, claims = self._store, self._store.guests(), []
        for vmid in vmids(store) | {job.vmid for job in jobs(store).values()}:
            type = GuestType.of_id(paths, vmid)
            here = type.config_path(store.node, vmid)
            location = paths.get(str(vmid), here)
            file = store.read(location) if location != here else None
            if file is None or (hints and not any(hint in file.text for hint in hints)):
                continue
            claims += [
                Claim(
                    name=name, type=self.label, holder=str(vmid),
                    reason=f"it has the newest data of {type.label(vmid)}, whose configuration was moved to "
                    f"node '{location.split('/')[1]}'",
                    remedy=f"to bring the {type.noun} back, run: pvesr recover {vmid} disks --node "
                    f"{store.node}",
                )
                for name in (names_in(file.text) if node_of(store, vmid) == store.node else ())
            ]  # fmt: skip
        return claims
