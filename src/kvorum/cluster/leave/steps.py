"""Takes this node out of its cluster, step by step, and resumes the steps after an interruption.

First, while still a member, the node removes itself from corosync.conf with a transaction. If no answer
comes, the node asks the other nodes whether the transaction took effect. The removal can't be undone, so each
later step is retried until it succeeds.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, replace

from kvorum.cluster.join.create_join import Cluster, Log, changing
from kvorum.cluster.keys.node_files import ensure_node_files
from kvorum.cluster.leave.ask import ask_if_removed
from kvorum.cluster.leave.removal import remove
from kvorum.cluster.saga import Plan, Step, carry_out, committed, interrupted
from kvorum.cluster.votes.quorum_wait import wait_quorate
from kvorum.core.errors import Conflict, DeadlineExceeded, KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.reconciler import until

OUTCOME_WAIT_S = 40.0
_POLL_S = 1.0
_LOCAL_WAIT_S = 60.0
_SET_ASIDE = "backup old database"


@dataclass(frozen=True, slots=True)
class Leaving:
    """The actions of the steps in ``LEAVE``."""

    cluster: Cluster
    notes: dict[str, str]
    log: Log

    async def remove_from_cluster(self) -> None:
        if self.notes.get("removed"):
            return
        store = self.cluster.store
        try:
            removal = await remove(store, self.cluster.files, store.node, self.notes["who"])
        except (OutcomeUnknown, NoQuorum) as error:
            self.log(f"{error}; checking whether the change took effect")
            await _wait_until_removed(self.cluster)
            return
        for note in removal.notes if removal else ():
            self.log(note)

    async def set_aside(self) -> None:
        if not self.notes.get("last"):
            self.cluster.set_database_aside(self.notes["backup"])

    async def remove_files(self) -> None:
        host = self.cluster.host
        host.remove_configuration()
        host.remove_authkey()
        host.removed.unlink(missing_ok=True)

    async def node_files(self) -> None:
        await _wait_standalone(self.cluster)
        await ensure_node_files(self.cluster.store, self.cluster.paths)


LEAVE: Plan[Leaving] = Plan(
    "leave",
    (
        Step("take this node out of the cluster", Leaving.remove_from_cluster),
        Step("stop corosync", lambda steps: steps.cluster.host.stop_corosync()),
        Step("stop pve-cluster service", lambda steps: steps.cluster.host.stop_store()),
        Step(_SET_ASIDE, Leaving.set_aside),
        Step("remove corosync files", Leaving.remove_files),
        Step("start pve-cluster service", lambda steps: steps.cluster.host.restart_store()),
        Step("generate node files", Leaving.node_files),
        Step("restart pveproxy", lambda steps: steps.cluster.host.restart_proxy()),
    ),
    commit="stop corosync",
)


async def leave(cluster: Cluster, who: str, log: Log, *, removed: bool, last: bool) -> None:
    """Make this node a standalone node. Raises ``SequenceFailed`` if the node remains a member.

    ``removed`` means that the cluster has already removed the node. ``last`` means that the node is the only
    one in its cluster. Such a node keeps the store's database (the content of /etc/pve).
    """
    notes = {"backup": cluster.host.new_backup(), "who": who}
    notes |= {"removed": "1"} if removed else {}
    notes |= {"last": "1"} if last else {}
    async with changing(cluster):
        await carry_out(LEAVE, Leaving(cluster, notes, log), cluster.journal, notes, log)


async def recover_leave(cluster: Cluster, log: Log) -> None:
    """Finish or undo a leave that was interrupted when the daemon stopped."""
    unfinished = cluster.journal.load()
    if unfinished is None or unfinished[0] != LEAVE.kind:
        return
    _, state, notes = unfinished
    first = LEAVE.steps[0]
    if not committed(LEAVE, state) and first in state.begun and not state.failure:
        try:
            await _wait_until_removed(cluster)
            state = replace(state, finished=(first,))
        except KvorumError as error:
            log(str(error))
    if committed(LEAVE, state) and (_SET_ASIDE not in state.finished or cluster.host.configuration.exists()):
        # A reboot may have started the units again, so the steps are repeated. Without Corosync's files, the
        # store has started with its new database, which must stay.
        state = replace(state, finished=(first,))
    state = interrupted(LEAVE, state, "the leave was interrupted, because pvedaemon ended")
    log(
        f"found an unfinished leave; {'this node stays in the cluster' if state.failure else 'continuing it'}"
    )
    await carry_out(LEAVE, Leaving(cluster, notes, log), cluster.journal, notes, log, state)


async def _wait_until_removed(cluster: Cluster) -> None:
    """Wait for confirmation that this node was removed from corosync.conf.

    Raises ``Conflict`` if the removal has certainly failed, and ``DeadlineExceeded`` if the outcome stays
    unknown. A timeout is harmless: a removed node finds out as soon as it reaches another node.
    """
    store = cluster.store

    async def is_removed() -> bool:
        if await ask_if_removed(store) is not None:
            return True
        if not store.membership.quorate:
            return False
        try:
            await store.transact((), who="pvecm leave")  # the local copy is up to date after this
        except KvorumError:
            return False
        if store.read("corosync.conf") is None:
            return True  # this node was the last one in the cluster
        raise Conflict("the cluster changed at the same time, and this node is still in it; try again")

    with contextlib.suppress(TimeoutError):
        await until(is_removed, on=[store.watch_membership], every_s=_POLL_S, within_s=OUTCOME_WAIT_S)
        return
    raise DeadlineExceeded(
        f"no node of the cluster confirmed within {OUTCOME_WAIT_S:g} s that this node was removed; if it "
        "was, this node learns it as soon as it reaches another node"
    )


async def _wait_standalone(cluster: Cluster) -> None:
    try:
        await wait_quorate(cluster.store, _LOCAL_WAIT_S, cluster=False)
    except DeadlineExceeded:
        raise DeadlineExceeded(
            f"the store did not start within {_LOCAL_WAIT_S:g} s; see 'journalctl -u pve-cluster'"
        ) from None
