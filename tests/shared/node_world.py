"""Runs a node's methods on an in-memory store and a temporary /etc."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from memory_store import MemoryStore

from kvorum.api.declaration import Context, Identity, Services
from kvorum.core.host_files import HostFiles
from kvorum.host_network.apply import NetworkChange
from kvorum.host_network.host import NetworkHost
from kvorum.host_network.rollback import Reachability
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store.cluster_files import ClusterFiles


async def _nobody() -> Reachability:
    return Reachability()


class Rights:
    """Grants the privileges that are given as ``PATH PRIVILEGE``, or all if none is given."""

    def __init__(self, *granted: str) -> None:
        self._granted = granted

    def allowed(self, identity: Identity, path: str, privilege: str) -> bool:
        return not self._granted or f"{path} {privilege}" in self._granted

    def rights(self, identity: Identity) -> Callable[[str, str], bool]:
        return lambda path, privilege: self.allowed(identity, path, privilege)


def context(etc: Path | None = None, *granted: str) -> Context:
    """Returns the context for a method call. ``granted`` limits the caller's privileges."""
    services = Services()
    services.add(ClusterFiles, CLUSTER_FILES)
    if etc is not None:
        (etc / "network").mkdir(parents=True, exist_ok=True)
        files = HostFiles(etc)
        services.add(HostFiles, files)
        host = NetworkHost(etc / "root")
        services.add(NetworkHost, host)
        services.add(NetworkChange, NetworkChange(files, host, _nobody, etc / "run/attempt.json"))
    return Context(MemoryStore("n1"), services, Identity("root@pam"), Rights(*granted))
