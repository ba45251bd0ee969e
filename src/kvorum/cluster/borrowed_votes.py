"""Gives quorum to the nodes that are left when most of the votes are gone (``pvecm adopt``).

This node raises its own votes in the running Corosync: it *borrows* the missing ones. Fewer expected votes
would not do, because Corosync always expects a QDevice's votes on top of those of the present nodes.

A reload of corosync.conf resets the votes. So the node borrows them again after a reload, and reloads when
the present nodes have quorum by themselves. A file in /run names the survivors, so a reboot ends all this.
The QDevice's return does not: with ffsplit, corosync-qdevice refuses to run on a node with several votes.
"""

from __future__ import annotations

import asyncio
import enum
import logging
from collections.abc import Set

from kvorum.cluster.config.local_corosync import LocalCorosync
from kvorum.cluster.qdevice import status
from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.cluster.quorum.shape import Shape, has_quorum, is_majority, votes
from kvorum.cluster.status.current import present_shape
from kvorum.cluster.status.reading import read_shape
from kvorum.core import durable
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.paths import Paths
from kvorum.core.reconciler import Reconciler
from kvorum.store import Store
from kvorum.store.corosync import Votequorum
from kvorum.store.corosync.connection import connected

log = logging.getLogger(__name__)

LOOK_S = 0.5
"""The pause between two looks at the votes. The store's requests outlast two seconds without quorum."""


class Action(enum.Enum):
    """What a node does about its borrowed votes."""

    WAIT = "wait"
    BORROW = "borrow"
    GIVE_BACK = "give back"


def decide(shape: Shape, survivors: Set[str]) -> Action:
    """Returns the next action. Does no I/O."""
    if is_majority(shape, shape.present_nodes, device=False):
        return Action.GIVE_BACK
    # The administrator has spoken for all survivors together, and not for a part of them.
    return Action.BORROW if survivors <= shape.present_nodes and not shape.borrowed else Action.WAIT


def lacking(shape: Shape) -> int:
    """Returns how many more votes the present nodes need for a majority, and to outvote the QDevice."""
    majority = shape._replace(expected=None).total // 2 + 1
    needed = max(majority, shape.device.votes + 1 if shape.device else 0)
    return needed - votes(shape, shape.present_nodes, device=False)


async def stranded(store: Store) -> Shape | None:
    """Returns the voters if the nodes that Corosync reaches lack a majority, and so can't write.

    Raises ``Conflict`` if the QDevice answers and could give quorum, because it then prefers other nodes.
    """
    shape, quorate = await present_shape(store)
    present, membership = shape.present_nodes, store.membership
    if (quorate and membership.quorate) or membership.adoptable or store.node not in present:
        return None
    if is_majority(shape, present, device=shape.device_present):
        return None
    if shape.device is not None and has_quorum(shape, present, device=True) and await status.is_connected():
        raise Conflict(
            "the QDevice answers, but does not vote for this node, so the missing nodes are probably "
            "running; mend the network between the nodes, or switch the missing nodes off"
        )
    return shape


class BorrowedVotes:
    """Borrows the votes, and gives them back."""

    def __init__(self, node: str, paths: Paths, device: LocalDevice) -> None:
        self._node, self._device = node, device
        self._record = device.borrowed_votes
        self._configuration = paths.corosync / "corosync.conf"
        self.reconciler = Reconciler("borrowed votes", self._look, pause_s=LOOK_S, retry_s=LOOK_S)

    async def begin(self, shape: Shape) -> None:
        """Give quorum to the present nodes. Raises ``KvorumError`` if Corosync refuses."""
        await durable.in_thread(durable.write, self._record, " ".join(shape.present_nodes).encode())
        try:
            await asyncio.to_thread(self._borrow, shape)
        except KvorumError:
            await durable.in_thread(durable.remove, self._record)
            raise
        finally:
            self.reconciler.wake()

    async def _look(self) -> float | None:
        """Take the next action while votes are borrowed, also after a restart of the daemon."""
        if not (survivors := await asyncio.to_thread(self._survivors)):
            return None
        shape, _ = await asyncio.to_thread(read_shape)
        action = decide(shape, survivors)
        if action is Action.BORROW:
            await asyncio.to_thread(self._borrow, shape)
        elif action is Action.GIVE_BACK and shape.borrowed:
            await asyncio.to_thread(LocalCorosync().reload)
        elif action is Action.GIVE_BACK:
            log.info("the cluster has quorum without borrowed votes again")
            await durable.in_thread(durable.remove, self._record)
            if shape.device is not None:
                await self._device.start(restart=False)
        return LOOK_S

    def _survivors(self) -> set[str]:
        if not self._configuration.exists():  # the node has left its cluster
            durable.remove(self._record)
        return set(self._record.read_text().split()) if self._record.exists() else set()

    def _borrow(self, shape: Shape) -> None:
        own = votes(shape, {self._node}, device=False)
        with connected(Votequorum) as corosync:
            corosync.set_votes(corosync.info().nodeid, own + lacking(shape))
