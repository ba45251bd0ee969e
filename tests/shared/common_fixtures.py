"""Fixtures for the tests of all tiers."""

from __future__ import annotations

import itertools
import shutil
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from functools import cache
from types import FrameType
from typing import Any

import pytest
from memory_store import MemoryStore

from kvorum.api.access import signing
from kvorum.cluster.keys import certificates
from kvorum.store import Operation, Write

_make_rsa = certificates.make_rsa
_private_key = cache(signing.private_key)


@cache
def _rsa_key(number: int, *bits: int) -> certificates.Pair:
    return _make_rsa(*bits)


@pytest.fixture
async def three_nodes(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Any]:
    """Yields a running cluster in this process (see ``tests/shared/three_nodes.py``)."""
    from three_nodes import running_cluster  # loads the whole daemon, which most tests don't need

    root = tmp_path_factory.mktemp("c")  # a socket's path has at most 107 bytes
    async with running_cluster(root) as cluster:
        yield cluster
    shutil.rmtree(root)


@pytest.fixture(autouse=True)
def no_system_bus() -> Iterator[None]:
    """Keeps the tests away from this machine's systemd. A test that needs a D-Bus starts its own."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path=/nonexistent/system_bus_socket")
        yield


@pytest.fixture(autouse=True, scope="session")
def no_publishers() -> Iterator[None]:
    """Keeps a launch away from the publishers of the shipped images."""
    from kvorum.guests.operations.vm.images import catalogue

    text = catalogue.SHIPPED.read_text().replace("https://", "http://127.0.0.1:1/")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(catalogue, "_shipped", lambda: text)
        yield


@pytest.fixture(autouse=True)
def reused_rsa_keys() -> Iterator[None]:
    """Gives every test the same sequence of RSA ticket keys, because generating or parsing one is slow."""
    numbers = itertools.count()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(certificates, "make_rsa", lambda *bits: _rsa_key(next(numbers), *bits))
        patch.setattr(signing, "private_key", _private_key)
        yield


_PASS_ON = ("kvorum.store.api", "kvorum.store.edits")
"""The modules that only pass on the writes of their callers."""
_WRITE_ANY_FILE = ("kvorum.store.fuse", "kvorum.store.locks", "kvorum.cluster.methods.history")
"""The modules that write the files that an administrator or another program asks for."""


@pytest.fixture(autouse=True)
def undeclared_writes() -> Iterator[list[str]]:
    """Fails a test in which Kvorum's own code writes a file in /etc/pve that no package has declared."""
    found: list[str] = []
    transact = MemoryStore.transact

    async def checked(self: MemoryStore, operations: Sequence[Operation], *args: Any, **more: Any) -> int:
        frame: FrameType | None = sys._getframe(1)
        # A test's view of the store passes writes on in a ``transact`` of its own.
        while frame is not None and (
            frame.f_globals["__name__"] in _PASS_ON or frame.f_code.co_name == "transact"
        ):
            frame = frame.f_back
        writer = frame.f_globals["__name__"] if frame is not None else ""
        if writer.startswith("kvorum.") and not writer.startswith(_WRITE_ANY_FILE):
            from kvorum.server.cluster_files import CLUSTER_FILES  # imports nearly all packages

            paths = (operation.path for operation in operations if isinstance(operation, Write))
            found.extend(f"{writer} writes '{path}'" for path in paths if CLUSTER_FILES.find(path) is None)
        return await transact(self, operations, *args, **more)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(MemoryStore, "transact", checked)
        yield found
    assert not found, "declare these files in the package's cluster_files.py"
