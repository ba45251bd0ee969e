"""Gives each feature what it needs to set itself up in pvedaemon.

A feature's ``service.py`` has a function ``set_up``, which ``server/build.py`` calls at the daemon's start::

    def set_up(base: Base) -> None:
        exporter = base.add(Exporter, Exporter(base.store))     # for API methods, and for later features
        base.checks.add("metric-servers", exporter.problems)    # for the list of problems
        base.run("metrics", exporter.running())                 # background work

``set_up`` only creates objects. A constructor gets all its collaborators as arguments. If two services need
each other, the first one gets a ``lambda`` that calls the second one.

Every node sets up every feature. So a feature that nobody uses must touch nothing on the host, and must not
wake the daemon at each tick: give its periods a ``while_``.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from enum import IntEnum, auto
from pathlib import Path

from kvorum.api.access import Realm
from kvorum.api.declaration import ROOT, Peers, Services
from kvorum.api.tasks import TaskRunner
from kvorum.core.host_files import HostFiles
from kvorum.core.paths import Paths
from kvorum.core.problems import Checks
from kvorum.core.recovery import Recovery
from kvorum.core.systemd import Systemd
from kvorum.store import ClusterLog, Severity, Store

Part = AbstractAsyncContextManager[None]
"""A feature's background work. It runs while the context is open."""


class Phase(IntEnum):
    """When background work starts. It stops in the reverse order."""

    UPGRADE = auto()
    """The other work knows only today's forms of the store's files."""
    FOUNDATION = auto()
    """Tasks and storages, and the daemon's connection to the running guests."""
    FIREWALL = auto()
    """It must learn the running guests at once. Until then, a guest that starts would remove their rules."""
    NETWORKS = auto()
    """The guests' networks. Their set-up may take seconds, so the firewall does not wait for it."""
    RECOVERY = auto()
    """Interrupted operations are finished before any feature begins a new one."""
    FEATURES = auto()
    CHECKS = auto()
    """An earlier check would report a feature that has not started yet."""


@dataclass(frozen=True, slots=True)
class Background:
    """A part of the daemon's background work."""

    name: str
    part: Part
    phase: Phase


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """The machine on which a daemon runs."""

    installed: bool
    """Whether the daemon owns the host's name, clock and ports. ``kvorum serve`` does not."""
    full_name: str
    """The node's name with its domain."""
    realms: Sequence[Realm]
    """The realms that check the passwords of the host's own users."""
    sendmail: Path
    files: HostFiles
    root: Path
    """The folder with the host's ``sys``, ``dev``, ``proc`` and ``usr``."""
    systemd: Systemd | None = None
    """``None`` unless the daemon runs as root on an installed node."""
    has_root: bool = True


@dataclass(frozen=True, slots=True)
class Base:
    """The objects that nearly every feature works with."""

    store: Store
    paths: Paths
    host: Host
    services: Services
    tasks: TaskRunner
    cluster_log: ClusterLog
    peers: Peers
    recovery: Recovery
    background: list[Background] = field(default_factory=list)

    @property
    def checks(self) -> Checks:
        """The checks that fill the list of problems."""
        return self.services.checks

    def add[S](self, kind: type[S], service: S) -> S:
        """Register a service under its type, and return it."""
        return self.services.add(kind, service)

    def get[S](self, kind: type[S]) -> S:
        """Returns a service that was added before. Raises ``KvorumError`` if its feature has failed."""
        return self.services.get(kind)

    def run(self, name: str, part: Part, phase: Phase = Phase.FEATURES) -> None:
        """Register background work under a unique name. Within a phase, it starts in this order."""
        assert all(each.name != name for each in self.background), f"{name} registered twice"
        self.background.append(Background(name, part, phase))

    def note(self, text: str, severity: Severity = Severity.INFO) -> None:
        """Write a line to the cluster's log."""
        self.cluster_log.note(ROOT, text, severity)

    def warn(self, text: str) -> None:
        """Write a warning to the cluster's log."""
        self.note(text, Severity.WARNING)

    def report(self, text: str) -> None:
        """Write an error to the cluster's log."""
        self.note(text, Severity.ERROR)


@asynccontextmanager
async def together(*parts: Part) -> AsyncIterator[None]:
    """Start the parts in this order, and stop them in the reverse order."""
    async with AsyncExitStack() as stack:
        for part in parts:
            await stack.enter_async_context(part)
        yield
