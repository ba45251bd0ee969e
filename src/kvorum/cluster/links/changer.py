"""Carries out a change of a Corosync link, and undoes the change if it fails.

A change has three steps: check it, rewrite corosync.conf once or twice, and wait for the link to connect.

The first write also records the change as pending. So a node can finish its change after a daemon restart.
If the node is offline, another node takes over.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping

from kvorum.api.declaration import Peers
from kvorum.cluster.join.create_join import CONFIGURATION, Log
from kvorum.cluster.links import readdress
from kvorum.cluster.links.change import Change, recovery_change, refusals
from kvorum.cluster.links.pending_change import FILE, PendingLinkChange
from kvorum.cluster.links.reach import probe_addresses
from kvorum.cluster.links.readdress import Readdress
from kvorum.cluster.votes.expected_votes import expect_votes
from kvorum.cluster.votes.quorum_wait import wait_quorate
from kvorum.core import clock
from kvorum.core.errors import Conflict, KvorumError, OutcomeUnknown
from kvorum.core.reconciler import until
from kvorum.core.recovery import Finisher, Pending
from kvorum.store import Delete, Expect, File, Operation, Store, Write
from kvorum.store.corosync import Configuration, judge

CONNECT_S = 15.0
"""Seconds in which all nodes have to connect over the new addresses."""
READDRESS_TIMEOUT_FACTOR = 3
"""The factor by which ``CONNECT_S`` is extended when a node's address on link 0 changes.

Such a change takes longer, because it restarts the node's Corosync.
"""
_POLL_S = 0.3
_ATTEMPTS = 10
CHECK = "/kvorum/nodes/{node}/links/check"
ADDRESSES = "/kvorum/nodes/{node}/links/addresses"
CONNECTED = "/kvorum/nodes/{node}/links/connected"

WaitUntilApplied = Callable[[int], Awaitable[list[str]]]
"""A function that waits for all online nodes to apply the given version of corosync.conf.

It returns the nodes that did not apply it in time.
"""


class Relinker:
    """Changes links, one at a time."""

    def __init__(
        self,
        store: Store,
        peers: Peers,
        wait_until_applied: WaitUntilApplied,
        connect_s: float = CONNECT_S,
        expect: Callable[[int], None] = expect_votes,
        probe: Callable[[Store, str, Mapping[str, str]], Awaitable[list[str]]] = probe_addresses,
    ) -> None:
        self._probe = probe
        self._store, self._peers, self._wait_until_applied, self._expect_votes = (
            store,
            peers,
            wait_until_applied,
            expect,
        )
        self._connect_s = connect_s
        self._lock = asyncio.Lock()
        self._wake_recovery = asyncio.Event()
        """Wakes the finisher after a link change on this node."""

    # Checks before a change

    async def check(self, change: Change, *, force: bool = False) -> None:
        """Check the change on all online nodes. Raises ``Conflict`` with every reason against it."""
        _, config = self._read_config()
        online, ids = self._online(), set(self._ids_online().values())
        already_moved: set[str] = set()
        if isinstance(change, Readdress):
            already_moved = await self._probe_new_address(change)
            if already_moved:
                ids.add(change.listed.nodeid)
            reasons = refusals(config, change, online | {change.removed_node}, force=force)
            reasons += readdress.refusals(config, change, self._store.node, ids)
        else:
            reasons = refusals(config, change, online, force=force)
        if reasons:
            raise Conflict("\n".join(reasons))
        self._check_no_pending_change()
        if change.after:
            reasons = await self._connection_errors(change, online, already_moved)
        else:
            reasons = await self._last_link_refusals(config, change.link, online)
        if reasons:
            raise Conflict("\n".join(reasons))

    async def _probe_new_address(self, change: Readdress) -> set[str]:
        """Probe a node's new address. Returns a set with the node's name, or an empty set if nothing answers.

        A node that answers will fetch the new corosync.conf without help.
        """
        source = change.after.get(self._store.node)
        if source is None or change.removed_node == self._store.node:
            return set()
        errors = await self._probe(
            self._store, source, {change.removed_node: change.after[change.removed_node]}
        )
        return set() if errors else {change.removed_node}

    async def _connection_errors(
        self, change: Change, online: set[str], already_moved: set[str]
    ) -> list[str]:
        """Ask each online node to test the connections from and to the new addresses. Returns the errors.

        ``already_moved`` contains the nodes that already answer at their new address.
        """

        async def ask(node: str) -> list[str]:
            moved = node in change.moved_nodes
            others = {
                name: address
                for name, address in change.after.items()
                if name != node and name in online | already_moved and (moved or name in change.moved_nodes)
            }
            pairs = ",".join(f"{name}={address}" for name, address in others.items())
            try:
                answer = await self._peers.call(
                    node, "POST", CHECK.format(node=node), {"address": change.after[node], "others": pairs}
                )
            except KvorumError as error:
                # The request went to the old address, which may be gone if the node has moved.
                return [] if node in already_moved else [f"can't ask node '{node}': {error}"]
            return [str(line) for line in answer] if isinstance(answer, list) else []

        results = await asyncio.gather(*(ask(node) for node in sorted(online & set(change.after))))
        return [line for lines in results for line in lines]

    async def _last_link_refusals(self, config: Configuration, link: int, online: set[str]) -> list[str]:
        """Returns a refusal for each pair of nodes whose only working link is ``link``."""
        reasons = []
        for node, connected in (await self._connections(online)).items():
            for other in sorted(online - {node}):
                other_links = {number for number in connected.get(other, set()) if number != link}
                if not other_links and node < other:
                    reasons.append(
                        f"{node} and {other} have no other working link; repair one first (pvecm link status)"
                    )
        return reasons

    # Carrying out a change

    async def carry_out(self, change: Change, who: str, log: Log) -> None:
        """Make the change. If it fails, undo it and raise ``KvorumError`` with the reason."""
        try:
            async with self._lock:
                await self._carry_out(change, who, log)
        finally:
            self._wake_recovery.set()

    async def _carry_out(self, change: Change, who: str, log: Log) -> None:
        self._check_no_pending_change()
        try:
            await self._apply_versions(change, who, log, is_first=True)
            await self._wait_connected(change)
        except (KvorumError, ValueError, asyncio.CancelledError) as error:
            await asyncio.shield(self._undo(change, who, log, error))
            if isinstance(error, asyncio.CancelledError):
                raise
            raise KvorumError(f"{error}; all changes were reverted") from None
        await self._delete_record(who)

    async def _undo(self, change: Change, who: str, log: Log, error: BaseException) -> None:
        """Undo a failed link change.

        Without quorum this is impossible, and the finisher finishes or undoes the change later.
        """
        if isinstance(error, OutcomeUnknown):
            await self._store.transact((), who=who)  # the local copy is up to date after this
        pending = self.read_pending()
        if pending is None or pending.node != self._store.node or pending.change != change:
            return  # the first version was not written
        log(f"{str(error) or 'stopped by the user'}; reverting the change")
        await self._apply_versions(change.inverse, who, log, recovering=True)
        await self._delete_record(who)

    def finisher(self, log: Log) -> Finisher:
        """Returns the finisher for link changes. It writes to ``log`` unless a task has called it.

        It covers the changes that this node began, and those of nodes that are offline.
        """
        return Finisher(
            "an interrupted change of links",
            lambda task_log: self._finish(task_log.line if task_log is not None else log),
            self._pending,
            self._wake_recovery,
            follows_membership=True,
        )

    async def _pending(self) -> list[Pending]:
        pending = None if self._lock.locked() else self.read_pending()
        if pending is None or not self._is_responsible(pending):
            return []
        return [Pending(f"a change of the cluster's links on node '{pending.node}' was not completed")]

    async def _finish(self, log: Log) -> None:
        """Finish or undo an interrupted link change.

        Does nothing while this node is busy with another link change. When that other change ends,
        ``_wake_recovery`` is set, and this method is called again.
        """
        if self._store.membership.cluster is None or self._lock.locked():
            return
        async with self._lock:
            pending = self.read_pending()
            if pending is not None and self._is_responsible(pending):
                await self._recover(pending, log)

    def _is_responsible(self, pending: PendingLinkChange) -> bool:
        """Returns whether this node has to finish the change.

        The node that began a change finishes it. If that node is offline, the online node whose name sorts
        first takes over.
        """
        online = self._online()
        return pending.node == self._store.node or (
            pending.node not in online and self._store.node == min(online, default="")
        )

    def read_pending(self) -> PendingLinkChange | None:
        """Returns the pending change, or ``None``. Raises ``KvorumError`` if its record can't be read."""
        file = self._store.read(FILE)
        try:
            return PendingLinkChange.read(file.text) if file is not None else None
        except ValueError as error:
            raise KvorumError(str(error)) from None

    async def take_over(self, log: Log) -> None:
        """Finish or undo a pending change if the node that began it is offline or has left the cluster."""
        async with self._lock:
            pending = self.read_pending()
            if pending is not None and pending.node not in self._online():
                await self._recover(pending, log)

    async def _recover(self, pending: PendingLinkChange, log: Log) -> None:
        _, config = self._read_config()
        names = {node.name for node in config.nodes}
        change = pending.change
        for departed in sorted((set(change.before) | set(change.after)) - names - {change.removed_node}):
            change = change.without(departed)
        remaining = recovery_change(config, change)
        action = "it was completed" if remaining is change else "reverting it"
        log(f"found an unfinished change of link {change.link}; {action}")
        try:
            await self._apply_versions(remaining, "pvecm link", log, recovering=True)
        except ValueError as error:
            log(str(error))
        await self._delete_record("pvecm link")

    def _check_no_pending_change(self) -> None:
        pending = self.read_pending()
        if pending is not None and pending.node in self._online():
            raise Conflict(
                f"node '{pending.node}' is changing link {pending.change.link}; try again when this has ended"
            )

    async def _apply_versions(
        self, change: Change, who: str, log: Log, *, is_first: bool = False, recovering: bool = False
    ) -> None:
        """Write the new versions of corosync.conf, one at a time. Wait for the nodes to apply each version.

        With ``is_first``, the first write also records the change as pending.

        Raises ``KvorumError`` if an online node does not apply a version in time. With ``recovering``, the
        method logs the delay and continues.
        """
        for _ in range(_ATTEMPTS):
            file, config = self._read_config()
            new = change.next_version(config)
            if new is None:
                return
            log(f"{change.describe_version(new)} (version {new.config_version})")
            if recovering:
                await self._regain_quorum(change, config)
            await self._write(file, config, new, change, who, is_first=is_first)
            is_first = False
            if lagging := await self._wait_until_applied(new.config_version):
                message = (
                    f"corosync on {', '.join(lagging)} does not run version {new.config_version} of "
                    "corosync.conf; check pvedaemon there"
                )
                if not recovering:
                    raise KvorumError(message)
                log(message)
        raise Conflict("corosync.conf was changed during each attempt; try again")

    async def _write(
        self,
        file: File,
        config: Configuration,
        new: Configuration,
        change: Change,
        who: str,
        *,
        is_first: bool,
    ) -> None:
        online_ids = readdress.counted_present(change, new, self._ids_online())
        if errors := judge(config, new.text, online_ids, forbid_removal=not change.removed_node).errors:
            raise Conflict("; ".join(errors))
        operations: list[Operation] = [Write(CONFIGURATION, new.text.encode())]
        expect = [Expect.of(file)]
        if is_first:
            operations.append(Write(FILE, PendingLinkChange(change, self._store.node).text().encode()))
            expect.append(Expect(FILE, None))
        try:
            await self._store.transact(operations, expect, who=who)
        except OutcomeUnknown:
            stored = self._store.read(CONFIGURATION)
            if stored is None or stored.text != new.text:
                raise

    async def _delete_record(self, who: str) -> None:
        if self._store.read(FILE) is not None:
            with contextlib.suppress(Conflict):  # the record is already deleted
                await self._store.transact([Delete(FILE)], who=who)

    async def _wait_connected(self, change: Change) -> None:
        """Wait until all online nodes are connected over the link. Raises ``KvorumError`` on timeout."""
        if not change.after:
            return
        timeout_s = self._connect_s * (READDRESS_TIMEOUT_FACTOR if change.removed_node else 1)
        deadline = clock.now() + timeout_s

        async def is_connected() -> bool:
            _, config = self._read_config()
            if not change.is_applied(config):
                raise KvorumError(
                    f"somebody else changed link {change.link} in corosync.conf in the meantime"
                )
            online = self._online()
            node_missing = bool(change.removed_node) and change.removed_node not in online
            unconnected = [
                f"{node} and {other}"
                for node, connected in (await self._connections(online)).items()
                for other in sorted(online - {node})
                if node < other and change.link not in connected.get(other, set())
            ]
            if not unconnected and not node_missing and self._store.membership.quorate:
                return True
            if clock.now() > deadline:
                problem = (
                    f"node '{change.removed_node}' did not return to the cluster"
                    if node_missing
                    else f"link {change.link} does not connect {'; '.join(unconnected) or 'a quorum'}"
                )
                raise KvorumError(
                    f"{problem} within {timeout_s:g} s "
                    f"(UDP port {5405 + change.link} between its addresses must be open)"
                )
            return False

        await until(is_connected, every_s=_POLL_S)  # Corosync sends no event when a link connects

    async def _connections(self, online: set[str]) -> Mapping[str, Mapping[str, set[int]]]:
        """Returns the connected links as ``{node: {peer: link numbers}}``, from each node's own Corosync."""

        async def ask(node: str) -> tuple[str, Mapping[str, set[int]]]:
            try:
                answer = await self._peers.call(node, "GET", CONNECTED.format(node=node))
            except KvorumError:
                return node, {}
            rows = answer if isinstance(answer, dict) else {}
            return node, {str(other): {int(link) for link in numbers} for other, numbers in rows.items()}

        return dict(await asyncio.gather(*(ask(node) for node in sorted(online))))

    async def _regain_quorum(self, change: Change, config: Configuration) -> None:
        """Regain quorum if a node got a new address and did not come back. Two-node clusters need this.

        The method subtracts that node's votes from the expected votes, as ``methods.withdrawing`` does.
        """
        if self._store.membership.quorate or not change.removed_node or change.removed_node in self._online():
            return
        # This is safe: ``judge`` has checked that no version of corosync.conf gives the missing node a
        # majority of its own.
        entry = config.node(change.removed_node)
        await asyncio.to_thread(
            self._expect_votes, config.total_votes - (entry.votes if entry is not None else 0)
        )
        await wait_quorate(self._store)

    def _online(self) -> set[str]:
        return set(self._ids_online())

    def _ids_online(self) -> dict[str, int]:
        return {member.name: member.nodeid for member in self._store.membership.members if member.online}

    def _read_config(self) -> tuple[File, Configuration]:
        file = self._store.read(CONFIGURATION)
        if file is None:
            raise Conflict("this node is not in a cluster: there is no link to change")
        return file, Configuration.read(file.text)
