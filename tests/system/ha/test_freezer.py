"""Tests the pause's freezer and mute with this machine's kernel, in a network namespace of their own."""

from __future__ import annotations

import contextlib
import ctypes
import os
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from kvorum.core.cgroup import Cgroup, hierarchy
from kvorum.core.paths import Paths
from kvorum.core.systemd.descriptors import DescriptorStore
from kvorum.ha.daemons.freezer import Freezer, Onset, Pausable
from kvorum.ha.daemons.muting import TABLE, Muting

_CLONE_NEWNET = 0x40000000


class Held(DescriptorStore):
    """Holds descriptors open as systemd does, and passes them to the daemon's next run."""

    def __init__(self) -> None:
        self.kept: dict[str, int] = {}
        super().__init__("unused", self.kept)

    def _send(self, text: str, descriptors: Sequence[int]) -> None:
        if descriptors:
            self.kept[TABLE] = os.dup(descriptors[0])
        else:
            with contextlib.suppress(OSError):  # a next run has closed it already
                os.close(self.kept.pop(TABLE))


def run(*argv: str) -> str:
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


@pytest.fixture
def network() -> Iterator[None]:
    """Moves this thread into a new network namespace."""
    libc = ctypes.CDLL(None, use_errno=True)
    with Path("/proc/thread-self/ns/net").open("rb") as original:
        assert libc.unshare(_CLONE_NEWNET) == 0
        try:
            run("ip", "link", "set", "lo", "up")
            yield
        finally:
            assert libc.setns(original.fileno(), _CLONE_NEWNET) == 0


@pytest.fixture
def cgroup() -> Iterator[Cgroup]:
    root = hierarchy(Path("/proc/self/mountinfo").read_text())
    assert root is not None
    group = Cgroup(root / f"kvorum-test-pause-{os.getpid()}")
    group.create()
    yield group
    assert group.clear(10)


def answers(address: str, port: int) -> bool:
    with socket.socket() as connection:
        connection.settimeout(0.5)
        try:
            connection.connect((address, port))
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
    return True


@pytest.mark.usefixtures("network")
def test_the_ports_stay_muted_when_a_forced_reboot_closes_the_socket() -> None:
    muting = Muting(held := Held())
    muting.set([], [2049])
    for descriptor in (held.kept[TABLE], muting._descriptor):
        os.close(descriptor)
    assert not answers("127.0.0.1", 2049)

    muting = Muting(Held())
    assert muting.obstacle() == ""
    muting.set([], [2049])
    muting.set([], [])
    assert answers("127.0.0.1", 2049)


@pytest.mark.usefixtures("network")
def test_a_write_to_a_muted_port_waits_also_after_a_flush_of_all_rules() -> None:
    muting = Muting(Held())
    assert muting.obstacle() == "" and run("nft", "list", "tables") == ""
    with (
        socket.create_server(("127.0.0.1", 2049)) as server,
        socket.create_connection(("127.0.0.1", 2049)) as client,
    ):
        accepted, _ = server.accept()
        with accepted:
            muting.set([], [2049])
            run("nft", "flush", "ruleset")
            client.send(b"late")
            accepted.settimeout(0.5)
            with pytest.raises(TimeoutError):
                accepted.recv(4)
            assert answers("127.0.0.1", 2050)
            muting.set([], [])
            accepted.settimeout(30)
            assert accepted.recv(4) == b"late"
    assert run("nft", "list", "tables") == ""


@pytest.mark.usefixtures("network")
def test_only_the_muted_containers_fall_silent_also_across_a_restart_of_the_daemon() -> None:
    run("ip", "link", "add", "vmbr0", "up", "type", "bridge")
    run("ip", "address", "add", "192.0.2.1/24", "dev", "vmbr0")
    with contextlib.ExitStack() as stack:
        for vmid, address in ((100, "192.0.2.2"), (1000, "192.0.2.3")):
            command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
            guest = stack.enter_context(
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            )
            guest.stdout.readline()
            peer = ("peer", "eth0", "netns", str(guest.pid))
            run("ip", "link", "add", f"veth{vmid}i0", "up", "master", "vmbr0", "type", "veth", *peer)
            script = f"ip address add {address}/24 dev eth0 && ip link set eth0 up"
            run("nsenter", f"--net=/proc/{guest.pid}/ns/net", "sh", "-c", script)
            assert any(answers(address, 9) for _ in range(20))
        descriptors = Held()
        first = Muting(descriptors)
        first.set(["veth100i", *(f"veth{vmid}i" for vmid in range(2000, 4000))], [])
        os.close(first._descriptor)  # the daemon crashes
        assert (answers("192.0.2.2", 9), answers("192.0.2.3", 9)) == (False, True)
        Muting(descriptors).set([], [])
        assert any(answers("192.0.2.2", 9) for _ in range(20))  # ARP may have to ask again


@pytest.mark.parametrize("resumes", [True, False])
def test_a_busy_guest_writes_nothing_between_the_proof_and_its_end(
    cgroup: Cgroup, tmp_path: Path, resumes: bool
) -> None:
    paths, disk = Paths.under(tmp_path), tmp_path / "disk"
    paths.run.mkdir()
    script = f"echo $$ >{cgroup.path}/cgroup.procs; echo; while :; do echo >>{disk}; done"
    disk.touch()
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE) as guest:
        try:
            guest.stdout.readline()
            freezer = Freezer(paths, Muting(Held()))
            guests = [Pausable("vm:100", str(cgroup.path)), Pausable("vm:101", f"{cgroup.path}-is-off")]
            assert not freezer.proves()
            freezer.pause(guests, Onset(0, 0, 0), lambda: True)
            freezer = Freezer(paths, Muting(Held()))  # the daemon restarts
            assert any(freezer.proves() for _ in range(20))
            size = disk.stat().st_size
            time.sleep(0.2)  # a write would come by itself
            assert disk.stat().st_size == size and (freezer.has_remains(100), freezer.has_remains(101)) == (
                True,
                False,
            )
            if resumes:
                freezer.resume([100, 101])
                assert any(time.sleep(0.05) or disk.stat().st_size > size for _ in range(200))
                assert not list(paths.ha_pauses.iterdir())
            else:
                freezer.kill(100)
                assert guest.wait(10) == -9 and disk.stat().st_size == size
        finally:
            guest.kill()
