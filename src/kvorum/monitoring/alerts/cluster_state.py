"""Detects lost nodes, lost quorum and nearly full storages. Does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from kvorum.notifications.conditions import is_lowest
from kvorum.notifications.model import Event
from kvorum.storage.statistics import StorageRecord
from kvorum.store import Membership

LOST_AFTER_S = 300.0
"""Seconds after which a lost node or a lost quorum is reported. This is longer than a reboot takes."""
FULL_USAGE, RECOVERED_USAGE = 0.9, 0.85
"""A storage counts as nearly full once its usage reaches ``FULL_USAGE``.

It counts as recovered when its usage drops below ``RECOVERED_USAGE``.
"""


class LostNodes:
    """Finds the nodes that have not answered for ``LOST_AFTER_S``."""

    def __init__(self) -> None:
        self._since: dict[str, float] = {}

    def check(self, membership: Membership, reported: Collection[str], now: float) -> set[str]:
        """Returns the nodes that have been offline for at least ``LOST_AFTER_S``.

        ``reported`` contains the nodes that were already reported. They stay in the result for as long as
        they are offline.
        """
        offline = {member.name for member in membership.members if not member.online}
        self._since = {name: min(self._since.get(name, now), now) for name in offline}
        return {
            name for name, since in self._since.items() if name in reported or now - since >= LOST_AFTER_S
        }

    def forget_online(self, membership: Membership) -> None:
        """Reset the offline timer of each node that is online now, or of all nodes without quorum.

        After an outage of the whole cluster, a node that returns a moment later than the others is not lost.
        """
        for member in membership.members:
            if member.online or not membership.quorate:
                self._since.pop(member.name, None)


class LostQuorum:
    """Decides whether this node reports a loss of quorum.

    Without quorum, the nodes can't agree on which of them reports. So the node with the lowest id in each
    partition reports the loss.
    """

    def __init__(self) -> None:
        self._since: float | None = None
        self.is_reported = False

    def should_report(self, membership: Membership, node: str, now: float) -> bool:
        """Returns whether this node should report the loss of quorum now.

        The result is true only once per loss, after the loss has lasted for ``LOST_AFTER_S``.
        """
        if membership.quorate:
            self._since, self.is_reported = None, False
            return False
        self._since = now if self._since is None else min(self._since, now)
        if self.is_reported or not is_lowest(membership, node) or now - self._since < LOST_AFTER_S:
            return False
        self.is_reported = True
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


def quorum_back(node: str, membership: Membership) -> Event:
    """Returns the all-clear of a node that has reported its loss of quorum."""
    missing = ", ".join(member.name for member in membership.members if not member.online)
    return Event("quorum-back", "info", {"hostname": node}, {"node": node, "missing": missing}, ends="error")


def node_lost(names: Sequence[str], membership: Membership) -> Event:
    """Returns the event that reports the nodes in ``names`` as lost."""
    online = sum(member.online for member in membership.members)
    return Event(
        "node-lost",
        "error",
        {"hostname": names[0]},
        {"node": ", ".join(names), "online": online, "nodes": len(membership.members)},
    )


def full_storages(records: Mapping[str, Sequence[StorageRecord]], reported: Collection[str]) -> set[str]:
    """Returns the keys of the storages that are nearly full.

    A shared storage's key is its name. A local storage's key also names the node, such as ``local n1``.

    ``reported`` has the keys that were already reported as nearly full. Such a storage stays in the result
    until its usage drops below ``RECOVERED_USAGE``.
    """
    usages = _usage_by_storage(records)
    # A reported storage without usage data stays in the result, because its node may just be off.
    without_data = {key for key in reported if key not in usages}
    return without_data | {
        key
        for key, (usage, _) in usages.items()
        if usage >= (RECOVERED_USAGE if key in reported else FULL_USAGE)
    }


def storage_full(keys: Sequence[str], records: Mapping[str, Sequence[StorageRecord]]) -> Event:
    """Returns the event that reports the storages in ``keys`` as nearly full."""
    usages = _usage_by_storage(records)
    storages = []
    for key in keys:
        usage, record = usages[key]
        name, _, node = key.partition(" ")
        storages.append(
            {"storage": name, "node": node, "percent": int(usage * 100), "free": record.free,
             "total": record.maxdisk}
        )  # fmt: skip
    node = node_of_storage(keys[0])
    return Event("storage-full", "warning", {"hostname": node} if node else {}, {"storages": storages})


def node_of_storage(key: str) -> str:
    """Returns the node name from a storage key such as ``local n1``, or "" for a shared storage's key."""
    return key.partition(" ")[2]


def _usage_by_storage(
    records: Mapping[str, Sequence[StorageRecord]],
) -> dict[str, tuple[float, StorageRecord]]:
    return {
        record.storage if record.shared else f"{record.storage} {node}": (
            record.usage,
            record,
        )
        for node, node_records in sorted(records.items())
        for record in node_records
        if record.available and record.maxdisk
    }
