"""Tells where a synchronous job can't keep its promise, and which operations end a session."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Collection, Mapping

from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.devices import STATE_DISKS
from kvorum.guests.model.gate import Operation
from kvorum.store import Store
from kvorum.store.corosync import Configuration, DocumentError

NOT_IN_SYNC = "is not in sync, because"
"""Leads to the obstacle in a run's log."""


def in_cluster(store: Store, source: str, target: str) -> str:
    """Returns why two nodes of this cluster can't keep a replica in sync, as a clause, or ""."""
    file, votes = store.read("corosync.conf"), {each.name: each.votes for each in store.membership.members}
    total = sum(votes.values()) + (_device_votes(file.text) if file is not None else 0)
    for node in (target, source):
        if 2 * votes.get(node, 0) >= total:
            return (
                f"the cluster has no quorum without node {node}, so its failure would stop the VM; add a "
                "third vote (pvecm qdevice setup)"
            )
    return ""


@functools.lru_cache(maxsize=1)
def _device_votes(text: str) -> int:
    with contextlib.suppress(DocumentError):
        if (device := Configuration.read(text).device) is not None:
            return device.votes
    return 0


def session_keys(config: GuestConfig, keys: Collection[str]) -> list[str]:
    """Returns those of a guest's replicated disks whose writes wait for the replica."""
    disks = (key for key in keys if key in config.disks and key not in STATE_DISKS)
    return sorted(key for key in disks if not config.disks[key].flag("ro"))


def leaves_sync(operation: Operation, settings: Mapping[str, str]) -> bool:
    """Returns whether an operation may change the guest's disks past the quorum. In doubt, it may.

    Only a change of the configuration needs the guest's present ``settings``.
    """
    return operation.needs_disks(settings) and not (
        operation.kind.rules.stays_in_sync or operation.stays_in_sync
    )
