"""Sends this node's figures to every enabled metric server, every ten seconds.

Each delivery runs in its own task, and nothing waits for it. There is no queue: a reading that a server does
not take in time is dropped and counted.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from kvorum.core.background import cancelled_on_exit, start_task
from kvorum.core.connection_errors import describe_unexpected
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.memo import Memo
from kvorum.core.problems import Problem
from kvorum.core.reconciler import Reconciler, running
from kvorum.monitoring.metrics import configuration, states
from kvorum.monitoring.metrics.catalog import Reading
from kvorum.monitoring.metrics.collector import Collector
from kvorum.monitoring.metrics.configuration import Server
from kvorum.monitoring.metrics.states import State
from kvorum.monitoring.metrics.transport import Transport
from kvorum.store import Edit, Store

log = logging.getLogger(__name__)

INTERVAL_S = 10.0
CHECK = "metric-servers"
"""The name of the check for the list of problems."""


@dataclass(slots=True)
class _Target:
    server: Server | str
    """The server, or why its entry can't be used."""
    transport: Transport | None
    state: State = field(default_factory=State)
    delivery: asyncio.Task[None] | None = None


class Exporter:
    """Runs this node's deliveries. ``on_change`` is called when ``problems`` may have another result."""

    def __init__(self, store: Store, collector: Collector, on_change: Callable[[], None]) -> None:
        self._store, self._collector, self._on_change = store, collector, on_change
        self._file = Memo(configuration.parse)
        self._targets: dict[str, _Target] = {}
        self._deliveries: set[asyncio.Task[None]] = set()
        self._sender = Reconciler("metric servers", self._send_regularly)

    @property
    def states(self) -> dict[str, State]:
        """The state of each enabled server."""
        return {id: target.state for id, target in self._targets.items()}

    async def problems(self) -> list[Problem]:
        """Returns a problem for each server that gets no figures from this node."""
        return states.problems(self.states)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Send the figures while the context is open."""
        on = [self._store.on_files(configuration.FILE)]
        async with running(self._sender, Reconciler("settings of metric servers", self._follow, on=on)):
            try:
                yield
            finally:
                self._targets = {}
                for delivery in self._deliveries:
                    delivery.cancel()
        async with cancelled_on_exit(*self._deliveries):
            pass

    async def send(self) -> list[asyncio.Task[None]]:
        """Take a reading, and start its deliveries. Returns their tasks."""
        self._update_targets()
        if not self._targets:
            return []
        try:
            reading = await self._collector.read(self.states)
        except Exception as error:
            for id, target in self._targets.items():
                self._record(id, target, f"the figures can't be read: {describe_unexpected(error)}")
            return []
        started = []
        for id, target in self._targets.items():
            if target.delivery is not None and not target.delivery.done():
                # The delivery that is under way ends at its deadline, and then reports the cause.
                cause = target.state.error if target.state.failures else "the server takes too long"
                self._record(id, target, cause)
            else:
                target.delivery = start_task(self._deliver(id, target, reading), keep_in=self._deliveries)
                started.append(target.delivery)
        return started

    async def _send_regularly(self) -> float | None:
        await self.send()
        return INTERVAL_S if self._targets else None  # the next tick could come before a delivery's end

    async def _follow(self) -> None:
        if self._update_targets():
            self._sender.wake()

    def _update_targets(self) -> bool:
        """Follow status.cfg and the secrets. Returns whether a server is new or has other settings."""
        text_of, before, servers = Edit(self._store).text, self._targets, dict[str, Server | str]()
        for id, section in configuration.entries(self._file.of(text_of(configuration.FILE))).items():
            if not configuration.is_disabled(section):
                try:
                    servers[id] = configuration.server_of(section, configuration.secret_of(section, text_of))
                except ParameterError as error:
                    servers[id] = "; ".join(
                        f"its setting '{k}' is invalid: {v}" for k, v in error.errors.items()
                    )
        kept = {id: target for id, target in before.items() if servers.get(id) == target.server}
        for id in before.keys() - kept.keys():
            if delivery := before[id].delivery:
                delivery.cancel()
        self._targets = {
            id: kept.get(id) or _Target(server, Transport(server) if isinstance(server, Server) else None)
            for id, server in servers.items()
        }
        if len(kept) < max(len(before), len(servers)):
            self._publish()
            self._on_change()
        return len(kept) < len(servers)

    async def _deliver(self, id: str, target: _Target, reading: Reading) -> None:
        if target.transport is None:
            self._record(id, target, str(target.server))
            return
        try:
            await target.transport.send(reading)
        except Exception as error:
            self._record(id, target, describe_unexpected(error))
        else:
            self._record(id, target, "")

    def _record(self, id: str, target: _Target, error: str) -> None:
        """Count a reading as sent, or as dropped with an ``error``."""
        before, now = target.state, int(time.time())
        target.state = before.after_failure(now, error) if error else before.after_success(now)
        if error and not before.failures:
            log.warning("metric server '%s': %s", id, error)
        elif before.failures and not error:
            log.info("metric server '%s' takes figures again; %d readings were dropped", id, before.failures)
        if states.problems({id: before}) != states.problems({id: target.state}):
            self._on_change()
        self._publish()

    def _publish(self) -> None:
        with contextlib.suppress(KvorumError):  # too many states to publish must not stop the deliveries
            self._store.keep_published(states.KEY, states.encode(self.states))
