"""Tests the messages to systemd's file descriptor store, and what a process inherits from it.

``tests/soak/hardware/test_watchdog_drivers.py`` tests the store of a real systemd.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvorum.core.systemd import descriptors
from kvorum.core.systemd.descriptors import DescriptorStore

Patch = pytest.MonkeyPatch


@pytest.fixture(params=["path", "abstract"])
def manager(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: Patch) -> Iterator[socket.socket]:
    """Yields the notification socket of a systemd that has a store for this process."""
    path, abstract = str(tmp_path / "n"), request.param == "abstract"
    monkeypatch.setenv("NOTIFY_SOCKET", "@" + path if abstract else path)
    monkeypatch.setenv("FDSTORE", "8")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("\0" + path if abstract else path)
        manager.setblocking(False)
        yield manager


def test_a_kept_file_stays_open_after_this_process_has_closed_it(manager: socket.socket) -> None:
    store, (reading, writing) = DescriptorStore.of_service(), os.pipe2(os.O_NONBLOCK)
    store.keep("/dev/watchdog0", writing)
    os.close(writing)
    with pytest.raises(BlockingIOError):  # no end of file, although systemd has not read the message yet
        os.read(reading, 1)
    text, (stored,), _, _ = socket.recv_fds(manager, 100, 8)
    assert store.works
    assert text.decode().splitlines() == ["FDSTORE=1", "FDNAME=/dev/watchdog0", "FDPOLL=0"]
    os.close(stored)
    assert os.read(reading, 1) == b""
    os.close(reading)


def test_a_file_is_removed_by_its_name(manager: socket.socket) -> None:
    DescriptorStore.of_service().forget("/dev/watchdog0")
    assert socket.recv_fds(manager, 100, 8)[:2] == (b"FDSTOREREMOVE=1\nFDNAME=/dev/watchdog0", [])


@pytest.mark.parametrize(("name", "value"), [("FDSTORE", None), ("FDSTORE", "0"), ("NOTIFY_SOCKET", None)])
def test_a_service_without_a_store_knows_that_and_sends_nothing(
    manager: socket.socket, monkeypatch: Patch, name: str, value: str | None
) -> None:
    monkeypatch.delenv(name) if value is None else monkeypatch.setenv(name, value)
    store = DescriptorStore.of_service()
    store.keep("a", manager.fileno())
    store.forget("a")
    assert not store.works
    with pytest.raises(BlockingIOError):
        manager.recv(100)


@pytest.mark.parametrize("state", ["gone", "not reading"])
def test_the_caller_learns_that_systemd_did_not_get_a_message(
    manager: socket.socket, monkeypatch: Patch, state: str
) -> None:
    monkeypatch.setattr(descriptors, "_SEND_S", 0.01)
    store = DescriptorStore.of_service()
    if state == "gone":
        manager.close()
    with pytest.raises((ConnectionRefusedError, TimeoutError)):
        for _ in range(100_000):
            store.forget("a")


@pytest.mark.parametrize("own", [True, False])
def test_only_the_addressed_process_inherits_the_files_and_passes_them_to_no_child(
    monkeypatch: Patch, own: bool
) -> None:
    inheritable = dict[int, bool]()
    monkeypatch.setattr(os, "set_inheritable", inheritable.__setitem__)
    monkeypatch.setenv("LISTEN_PID", str(os.getpid() if own else os.getppid()))
    monkeypatch.setenv("LISTEN_FDS", "2")
    monkeypatch.setenv("LISTEN_FDNAMES", "/dev/watchdog1:/dev/watchdog0")
    inherited = DescriptorStore.of_service().inherited
    assert inherited == ({"/dev/watchdog1": 3, "/dev/watchdog0": 4} if own else {})
    assert inheritable == dict.fromkeys(inherited.values(), False)
    assert not [name for name in os.environ if name.startswith("LISTEN_")]
