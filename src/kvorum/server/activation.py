"""Imports, builds and runs each *component* of pvedaemon only when the node first needs it::

    @component("metrics", files=["status.cfg"])
    def metrics(base: Base) -> Part:
        from kvorum.monitoring.metrics.exporter import Exporter

        return base.services.add(Exporter, Exporter(base.store)).running()

A component that is needed at the daemon's start is complete before the first request. Otherwise its services
exist at once, and its background work begins a moment later. It then stays until the daemon ends.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import NoReturn

from kvorum.api.declaration import ROOT, Peers, Services
from kvorum.api.tasks import TaskRunner
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.core.reconciler import Reconciler, Signal
from kvorum.guests.model.gate import Participant
from kvorum.guests.operations.leftovers import Keeper
from kvorum.server.machine import Machine
from kvorum.storage import Storages
from kvorum.storage.claims import Claimant
from kvorum.store import ClusterLog, Severity, Store

Part = AbstractAsyncContextManager[None]
"""A package's background work. It runs while the context is open."""


@dataclass(frozen=True, slots=True)
class Base:
    """The objects that nearly every package works with, and the lists that a component may join."""

    store: Store
    paths: Paths
    machine: Machine
    services: Services
    tasks: TaskRunner
    cluster_log: ClusterLog
    peers: Peers
    storages: Storages
    claimants: list[Claimant]
    participants: list[Participant] = field(default_factory=list)
    keepers: list[Keeper] = field(default_factory=list)

    def warn(self, text: str) -> None:
        """Write a warning to the cluster's log."""
        self.cluster_log.note(ROOT, text, Severity.WARNING)

    def report(self, text: str) -> None:
        """Write an error to the cluster's log."""
        self.cluster_log.note(ROOT, text, Severity.ERROR)


@dataclass(frozen=True, slots=True)
class Component:
    """Declares a component. Any of its triggers activates it. An empty folder is no trigger."""

    build: Callable[[Base], Part | None]
    provides: Sequence[str]
    """The modules and packages that define its services. ``services.get`` of such a type is a trigger."""
    files: Sequence[str] = ()
    """Files and folders in the store. ``{node}`` stands for this node."""
    storages: Sequence[str] = ()
    """Types of storage in storage.cfg."""
    published: Sequence[str] = ()
    """Keys under which any node may publish."""
    records: Sequence[str] = ()
    """Files and folders that an earlier daemon may have left in ``{state}``, ``{run}`` or ``{guests}``."""
    needs: Sequence[str] = ()
    """Components to build first. If one failed within ``build``, this one would stay half built."""


class Components:
    """The components of one daemon."""

    def __init__(self, base: Base, declared: Mapping[str, Component]) -> None:
        self._base, self._store, self._declared = base, base.store, declared
        self._activated = Signal()
        self.active: dict[str, Part] = {}
        self.seen_unused: set[str] = set()
        """The components that had no trigger at some time when the node had quorum."""
        base.services.providers.append(self._provide)

    def activate(self, name: str) -> None:
        """Build a component, unless it exists."""
        if name not in self.active:
            for needed in self._declared[name].needs:
                self.activate(needed)
            self.active[name] = self._declared[name].build(self._base) or nullcontext()
            self._activated.notify()

    def resume(self) -> None:
        """Build the components that the node needs at the daemon's start. Blocks on the disk."""
        paths = self._base.paths
        folders = {"state": paths.state, "run": paths.run, "guests": paths.guests_run}
        for name, component in self._declared.items():
            records = (each.format_map(folders) for each in component.records)
            if not self.is_needed(name) and any(_has_content(Path(record)) for record in records):
                self.activate(name)

    def is_needed(self, name: str) -> bool:
        """Returns whether a component is active. It is built now if the store has one of its triggers."""
        if name in self.active:
            return True
        store, keys = self._store, self._declared[name].published
        has_file = any(store.read(path) or store.names(path) for path in self._files(name))
        if has_file or any(map(store.published, keys)) or self._has_storage(self._declared[name].storages):
            self.activate(name)
        elif store.membership.quorate:
            self.seen_unused.add(name)
        return name in self.active

    @asynccontextmanager
    async def running(self, *names: str) -> AsyncIterator[None]:
        """Follow the triggers of some components, and run the active ones, while the context is open."""
        store, waiting = self._store, list(names)

        async def start(name: str) -> None:
            waiting.remove(name)
            await parts.enter_async_context(self.active[name])

        async def follow() -> None:
            for name in filter(self.is_needed, tuple(waiting)):
                try:
                    await start(name)
                except Exception as error:  # a part can start only once
                    self._base.services.checks.add(f"start-{name.replace('_', '-')}", partial(_fail, error))
            if not waiting:
                task.cancel()

        async with AsyncExitStack() as parts:
            for name in filter(self.is_needed, names):
                await start(name)
            files = store.on_files("storage.cfg", *(path for name in waiting for path in self._files(name)))
            keys = (store.on_published(key) for name in waiting for key in self._declared[name].published)
            sources = [self._activated.watch, store.watch_membership, files, *keys]
            task = asyncio.create_task(
                Reconciler(f"activation of {', '.join(names)}", follow, on=sources).run()
            )
            async with cancelled_on_exit(task):
                yield

    def _files(self, name: str) -> list[str]:
        return [path.format(node=self._store.node) for path in self._declared[name].files]

    def _has_storage(self, types: Sequence[str]) -> bool:
        try:
            return bool(types) and any(each.type in types for each in self._base.storages.config().entries)
        except KvorumError:
            return False

    def _provide(self, kind: type[object]) -> None:
        for name, component in self._declared.items():
            if any(f"{kind.__module__}.".startswith(f"kvorum.{each}.") for each in component.provides):
                self.activate(name)
                return


@asynccontextmanager
async def together(*parts: Part) -> AsyncIterator[None]:
    """Start the parts in this order, and stop them in the reverse order."""
    async with AsyncExitStack() as stack:
        for part in parts:
            await stack.enter_async_context(part)
        yield


async def _fail(error: Exception) -> NoReturn:
    raise KvorumError("this feature could not start; run 'systemctl restart pvedaemon'") from error


def _has_content(path: Path) -> bool:
    try:
        return any(path.iterdir())
    except OSError as error:  # a file counts, and so does what can't be read
        return not isinstance(error, FileNotFoundError)
