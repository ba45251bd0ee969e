"""Fixtures for all unit tests."""

from __future__ import annotations

import itertools
import shutil
from collections.abc import AsyncIterator, Iterator
from functools import cache
from typing import Any

import pytest

from kvorum.access import signing
from kvorum.cluster import certificates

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


@pytest.fixture(autouse=True)
def reused_rsa_keys() -> Iterator[None]:
    """Gives every test the same sequence of RSA ticket keys, because generating or parsing one is slow."""
    numbers = itertools.count()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(certificates, "make_rsa", lambda *bits: _rsa_key(next(numbers), *bits))
        patch.setattr(signing, "private_key", _private_key)
        yield
