"""Watches this node's links and its peers' clocks, publishes their state, and logs each change once.

The watcher polls Corosync's link statistics every 10 s, because Corosync has no event for them.

Every minute, the watcher asks each peer for its time over TLS. The measured clock difference is accurate to
within half the request's round-trip time. The peers could publish their time in the store instead, but the
delay of a published value is unknown. While a clock is wrong, the watcher asks every 10 s, so that the
warning ends soon after the clock is set.

The request for the time carries no login ticket. A peer whose clock is minutes off would refuse a ticket, so
the watcher could not measure the clocks that are furthest off.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
import time
from collections.abc import AsyncIterator, Callable

import aiohttp

from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.cluster.keys.node_files import trusting_nodes
from kvorum.cluster.status import links
from kvorum.cluster.status.counted import read_link_stats
from kvorum.cluster.watch import clocks
from kvorum.cluster.watch.report import KEY, ClockRow, LinkRow, Report, Warning, encode
from kvorum.core import clock
from kvorum.core.connection_errors import describe
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.store import Member, Store
from kvorum.store.corosync import Configuration, CorosyncError, DocumentError
from kvorum.store.group.membership import WARNINGS_KEY

CLOCKS_EVERY_S = 60.0
CLOCK = "/api2/json/kvorum/cluster/clock"
PORT = 8006
_CLOCK_SAMPLES = 3
_STATISTICS_S = 3.0
_TIMEOUT = aiohttp.ClientTimeout(total=5, connect=3)
_logger = logging.getLogger(__name__)


class Watcher:
    """Watches the links and clocks as seen from one node."""

    def __init__(
        self,
        store: Store,
        log: Callable[[str], None],
        *,
        read_stats: Callable[[list[links.Key]], dict[links.Key, links.LinkStats]] | None = None,
        port: int = PORT,
    ) -> None:
        """Create the watcher.

        ``log`` writes a message to the cluster's log. ``read_stats`` returns Corosync's link statistics.
        """
        self._store, self._log, self._port = store, log, port
        self._read_stats = read_stats or read_link_stats
        self._samples: tuple[links.Sample, ...] = ()
        self._offsets: dict[str, tuple[clocks.Offset, int]] = {}
        self._clocks_checked_at = -CLOCKS_EVERY_S
        self._link_faults: frozenset[links.Trouble] = frozenset()
        self._wrong_clocks: frozenset[str] = frozenset()
        self._logged_faults: frozenset[tuple[str, tuple[str, ...], int | None]] = frozenset()

    async def watch(self) -> None:
        """Check the links and clocks at each tick while this node is in a cluster, until cancelled."""
        store = self._store

        async def joins() -> AsyncIterator[None]:
            # A new member must not cause a check: its further links connect a moment later.
            cluster = None
            async for membership in store.watch_membership():
                if membership.cluster != cluster:
                    cluster = membership.cluster
                    yield

        async def step() -> None:
            await self.check_once()

        await Reconciler(
            "links and clocks", step, on=[joins], every_s=TICK_S, while_=lambda: store.membership.cluster
        ).run()

    async def check_once(self, now: float | None = None) -> Report:
        """Check the links once, and publish the result. Also check the clocks if their check is due."""
        now = clock.now() if now is None else now
        membership = self._store.membership
        if membership.cluster is None:
            self._store.keep_published(KEY, None)
            self._store.keep_published(WARNINGS_KEY, None)
            return Report()
        others = [member for member in membership.members if member.name != self._store.node]
        link_numbers = links_of(self._store)
        keys = [(member.nodeid, link) for member in others for link in link_numbers]
        offline = frozenset(member.nodeid for member in others if not member.online)
        try:
            async with asyncio.timeout(_STATISTICS_S):
                sample = links.Sample(now, await asyncio.to_thread(self._read_stats, keys), offline)
        except (CorosyncError, TimeoutError):
            sample = links.Sample(now, {})  # Corosync has ended or is frozen
        self._samples = links.with_sample(self._samples, sample)
        online = [member for member in others if member.online]
        if online and (round(now - self._clocks_checked_at) >= CLOCKS_EVERY_S or self._wrong_clocks):
            self._clocks_checked_at = now
            await self._ask_clocks(online)
        report = self._report(others, len(link_numbers))
        self._log_changes(report)
        self._store.keep_published(KEY, encode(report))
        own_warnings = [
            warning.message for warning in report.warnings if warning.nodes[0] == self._store.node
        ]
        self._store.keep_published(WARNINGS_KEY, "\n".join(own_warnings).encode() or None)
        return report

    def _report(self, others: list[Member], link_count: int) -> Report:
        local_node = self._store.node
        names = {member.nodeid: member.name for member in others}
        online = {member.name for member in others if member.online}
        states = links.measured(self._samples)
        members = {nodeid for nodeid, name in names.items() if name in online}
        self._link_faults = links.troubles(states, members, self._link_faults)
        self._offsets = {node: reading for node, reading in self._offsets.items() if node in online}
        offsets = {node: offset for node, (offset, _) in self._offsets.items()}
        self._wrong_clocks = clocks.wrong(local_node, offsets, self._wrong_clocks)
        by_key = {(state.nodeid, state.link): state for state in states}
        warnings = []
        for fault in self._link_faults:
            pair = min(local_node, names[fault.nodeid]), max(local_node, names[fault.nodeid])
            message = links.sentence(fault, by_key[fault.nodeid, fault.link], pair, link_count)
            warnings.append(Warning(f"link-{fault.kind}", pair, fault.link, message))
        for node in self._wrong_clocks:
            nodes = (node,) if len(offsets) > 1 else tuple(sorted((local_node, node)))
            warnings.append(Warning("clock-apart", nodes, None, clocks.sentence(node, local_node, offsets)))
        warnings.sort(key=lambda warning: (warning.kind, warning.nodes, warning.link or 0))
        rows = [
            LinkRow(names[s.nodeid], s.link, s.connected, s.latency_us, s.loss_percent, s.downs)
            for s in states
            if s.nodeid in names
        ]
        clock_rows = [
            ClockRow(node, round(1000 * offset.ahead_s, 1), round(1000 * offset.error_s, 1), asked)
            for node, (offset, asked) in sorted(self._offsets.items())
        ]
        return Report(tuple(rows), tuple(clock_rows), tuple(warnings))

    def _log_changes(self, report: Report) -> None:
        """Log the beginning and the end of each fault once.

        Every node that sees a fault logs it locally. Only one node writes to the cluster's log: the affected
        node whose name sorts first.
        """
        current = {
            (warning.kind, warning.nodes, warning.link): warning.message for warning in report.warnings
        }
        for key in sorted(current.keys() - self._logged_faults, key=str):
            _logger.warning("%s", current[key])
            if key[1][0] == self._store.node:
                self._log(current[key])
        for kind, nodes, link in sorted(self._logged_faults - current.keys(), key=str):
            subject = f"link {link} between {' and '.join(nodes)}" if link is not None else ", ".join(nodes)
            _logger.info("resolved: %s (%s)", subject, kind)
            if nodes[0] == self._store.node:
                self._log(f"resolved: {subject} ({kind})")
        self._logged_faults = frozenset(current)

    async def _ask_clocks(self, others: list[Member]) -> None:
        context = trusting_nodes(self._store)
        if context is None:
            return
        async with aiohttp.ClientSession(timeout=_TIMEOUT) as session:
            results = await asyncio.gather(*(self._ask(session, context, offset) for offset in others))
        for member, answers in zip(others, results, strict=True):
            offset = clocks.offset(answers)
            if offset is not None:
                self._offsets[member.name] = offset, int(time.time())
            else:
                self._offsets.pop(member.name, None)

    async def _ask(
        self, session: aiohttp.ClientSession, context: ssl.SSLContext, member: Member
    ) -> list[clocks.Answer]:
        host = f"[{member.address}]" if ":" in member.address else member.address
        answers = []
        try:
            for _ in range(_CLOCK_SAMPLES):  # the first request includes the TLS handshake
                asked = time.time()
                async with session.get(
                    f"https://{host}:{self._port}{CLOCK}",
                    ssl=context,
                    server_hostname=f"{member.name}.nodes.kvorum",
                ) as response:
                    body = await response.json(content_type=None)
                    answers.append(clocks.Answer(asked, float(body["data"]), time.time()))
        except (aiohttp.ClientError, TimeoutError, OSError, ValueError, KeyError, TypeError) as error:
            _logger.info("can't ask node '%s' for its time: %s", member.name, describe(error))
        return answers


def links_of(store: Store) -> tuple[int, ...]:
    """Returns the numbers of the cluster's links."""
    file = store.read(CONFIGURATION)
    try:
        return Configuration.read(file.text).links if file is not None else ()
    except DocumentError:
        return ()
