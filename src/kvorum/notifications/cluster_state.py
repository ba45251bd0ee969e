"""Detects lost nodes, lost quorum and nearly full storages. Does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from kvorum.notifications.model import Event
from kvorum.storage import StorageRecord
from kvorum.store import Membership

LOST_AFTER_S = 300.0
"""Seconds after which a lost node or a lost quorum is reported. This is longer than a reboot takes."""
FULL, ROOM_AGAIN = 0.9, 0.85
"""A storage becomes nearly full at the usage ``FULL``. It stays so until it drops below ``ROOM_AGAIN``."""


def is_lowest(membership: Membership, node: str) -> bool:
    """Returns whether a node has the lowest id of all online nodes."""
    here = [member for member in membership.members if member.online]
    return not here or min(here, key=lambda member: member.nodeid).name == node


class LostNodes:
    """Finds the nodes that have not answered for ``LOST_AFTER_S``."""

    def __init__(self) -> None:
        self._since: dict[str, float] = {}

    def look(self, membership: Membership, told: Collection[str], now: float) -> set[str]:
        """Returns the nodes that have been offline for at least ``LOST_AFTER_S``.

        ``told`` contains the nodes that were already reported. They stay in the result for as long as they
        are offline.
        """
        silent = {member.name for member in membership.members if not member.online}
        self._since = {name: min(self._since.get(name, now), now) for name in silent}
        return {name for name, since in self._since.items() if name in told or now - since >= LOST_AFTER_S}

    def forget_online(self, membership: Membership) -> None:
        """Reset the offline timer of each node that is online now."""
        for member in membership.members:
            if member.online:
                self._since.pop(member.name, None)


class LostQuorum:
    """Decides whether this node reports a loss of quorum.

    Without quorum, the nodes can't agree on which of them reports. So the node with the lowest id in each
    partition reports the loss.
    """

    def __init__(self) -> None:
        self._since: float | None = None
        self._reported = False

    def look(self, membership: Membership, node: str, now: float) -> bool:
        """Returns whether this node should report the loss of quorum now.

        The result is true only once per loss, after the loss has lasted for ``LOST_AFTER_S``.
        """
        if membership.quorate:
            self._since, self._reported = None, False
            return False
        self._since = now if self._since is None else min(self._since, now)
        if self._reported or not is_lowest(membership, node) or now - self._since < LOST_AFTER_S:
            return False
        self._reported = True
        return True


def quorum_lost(node: str, membership: Membership) -> Event:
    """Returns the event that reports a loss of quorum, with the nodes that ``node`` can't reach."""
    missing = [member.name for member in membership.members if not member.online]
    return Event(
        "quorum-lost",
        "error",
        {"hostname": node},
        {"node": node, "missing": ", ".join(missing), "reason": membership.reason},
    )


def node_lost(names: Sequence[str], membership: Membership) -> Event:
    """Returns the event that reports the nodes in ``names`` as lost."""
    online = sum(member.online for member in membership.members)
    return Event(
        "node-lost",
        "error",
        {"hostname": names[0]},
        {"node": ", ".join(names), "online": online, "nodes": len(membership.members)},
    )


def full_storages(records: Mapping[str, Sequence[StorageRecord]], told: Collection[str]) -> set[str]:
    """Returns the keys of the storages that are nearly full.

    A shared storage's key is its name. A local storage's key also names the node, such as ``local n1``.
    ``told`` contains the keys that were already reported.
    """
    shares = _usage_by_storage(records)
    # A reported storage without usage data stays in the result, because its node may just be off.
    silent = {key for key in told if key not in shares}
    return silent | {
        key for key, (share, _) in shares.items() if share >= (ROOM_AGAIN if key in told else FULL)
    }


def storage_full(keys: Sequence[str], records: Mapping[str, Sequence[StorageRecord]]) -> Event:
    """Returns the event that reports the storages in ``keys`` as nearly full."""
    shares = _usage_by_storage(records)
    storages = []
    for key in keys:
        share, record = shares[key]
        name, _, node = key.partition(" ")
        storages.append(
            {"storage": name, "node": node, "percent": int(share * 100), "free": record.maxdisk - record.disk,
             "total": record.maxdisk}
        )  # fmt: skip
    node = node_of_storage(keys[0])
    return Event("storage-full", "warning", {"hostname": node} if node else {}, {"storages": storages})


def node_of_storage(key: str) -> str:
    """Returns the node in a storage's key, or "" for a shared storage."""
    return key.partition(" ")[2]


def _usage_by_storage(
    records: Mapping[str, Sequence[StorageRecord]],
) -> dict[str, tuple[float, StorageRecord]]:
    return {
        each.storage if each.shared else f"{each.storage} {node}": (each.disk / each.maxdisk, each)
        for node, found in sorted(records.items())
        for each in found
        if each.available and each.maxdisk
    }
