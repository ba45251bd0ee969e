"""Runs a real Corosync cluster on this machine, without systemd and without changing the host.

Each node is a corosync process in its own network namespace, which also isolates Corosync's abstract sockets.
A mount namespace gives it its own /etc/corosync, /var/lib/corosync, /var/log and /run. A bridge in another
namespace connects the nodes. /dev/shm can be shared, because libqb's names contain process ids. So a client
can run in the test's process if it is opened inside the node's network namespace:

    with corosync_ring(3) as ring:
        with ring.inside(1):
            cpg = Cpg(...)

Needs root. ``unavailable()`` returns what is missing.
"""

from __future__ import annotations

import contextlib
import ctypes
import itertools
import os
import secrets
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from kvorum.store.corosync import Cfg, Cmap, CorosyncError, Quorum

_CLONE_NEWNET = 0x40000000
_LIBC = ctypes.CDLL(None, use_errno=True)
_NUMBERS = itertools.count(1)
_INIT = """
set -e
mount --make-rprivate /
mount --bind "$1/etc" /etc/corosync
mount --bind "$1/lib" /var/lib/corosync
mount --bind "$1/log" /var/log
mount -t tmpfs tmpfs /run
exec "$(command -v corosync)" -f
"""


def unavailable() -> str:
    """Returns the reason why a ring can't run on this machine, or an empty string."""
    if os.geteuid() != 0:
        return "a corosync ring needs root (network and mount namespaces)"
    for program in ("corosync", "ip", "unshare", "nsenter"):
        if shutil.which(program) is None:
            return f"a corosync ring needs the program {program}"
    return ""


def _run(*argv: str, check: bool = True) -> str:
    result = subprocess.run(argv, capture_output=True, text=True, timeout=30)
    if check and result.returncode:
        raise RuntimeError(f"{' '.join(argv)}: {result.stderr.strip()}")
    return result.stdout


@dataclass
class RingNode:
    """One node: its number (also its nodeid), address, namespace and process."""

    number: int
    netns: str
    address: str
    directory: Path
    votes: int = 1
    process: subprocess.Popen[bytes] | None = None

    @property
    def name(self) -> str:
        return f"n{self.number}"

    @property
    def running(self) -> bool:
        return self.process is not None and self.process.poll() is None


@dataclass
class Ring:
    """Several corosync processes in one cluster; nodes are known by their number, from 1."""

    nodes: dict[int, RingNode]
    bridge_netns: str
    directory: Path
    token_ms: int = 1000
    config_version: int = 1
    two_node: bool = False
    pids: list[int] = field(default_factory=list)

    @contextlib.contextmanager
    def inside(self, number: int) -> Iterator[None]:
        """Enters a node's network namespace in this thread. Handles opened there stay with that node."""
        with Path("/proc/thread-self/ns/net").open() as original:
            with Path(f"/run/netns/{self.nodes[number].netns}").open() as target:
                _setns(target.fileno())
            try:
                yield
            finally:
                _setns(original.fileno())

    def argv(self, number: int, argv: Sequence[str]) -> list[str]:
        """Returns the command line that runs ``argv`` in a node's namespaces.

        The node's Corosync must be running.
        """
        process = self.nodes[number].process
        assert process is not None
        return ["nsenter", f"--target={process.pid}", "--net", "--mount", "--", *argv]

    def run(self, number: int, *argv: str) -> str:
        """Run a command on a node and return what it prints; raises ``RuntimeError`` when it fails."""
        return _run(*self.argv(number, argv))

    def config(self) -> str:
        """Returns the text of corosync.conf for the current settings."""
        nodes = "".join(
            f"  node {{\n    name: {n.name}\n    nodeid: {n.number}\n    quorum_votes: {n.votes}\n"
            f"    ring0_addr: {n.address}\n  }}\n"
            for n in self.nodes.values()
        )
        two_node = "  two_node: 1\n" if self.two_node else ""
        return (
            "totem {\n  version: 2\n  cluster_name: kvtest\n  transport: knet\n  secauth: on\n"
            f"  config_version: {self.config_version}\n  token: {self.token_ms}\n  token_coefficient: 125\n"
            "  seqno_unchanged_const: 1\n"
            "  interface {\n    linknumber: 0\n  }\n}\n"
            f"nodelist {{\n{nodes}}}\n"
            f"quorum {{\n  provider: corosync_votequorum\n{two_node}}}\n"
            "logging {\n  to_syslog: no\n  to_stderr: yes\n}\n"
        )

    def write_config(self) -> None:
        """Put ``config()`` on every node; a running corosync reads it at the next reload."""
        for node in self.nodes.values():
            (node.directory / "etc" / "corosync.conf").write_text(self.config())

    def start(self, number: int) -> None:
        """Start a node's corosync; returns at once."""
        node = self.nodes[number]
        assert not node.running
        with (node.directory / "output").open("ab") as output:
            node.process = subprocess.Popen(
                [
                    "ip",
                    "netns",
                    "exec",
                    node.netns,
                    "unshare",
                    "--mount",
                    "sh",
                    "-c",
                    _INIT,
                    "sh",
                    node.directory,
                ],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        self.pids.append(node.process.pid)

    def kill(self, number: int) -> None:
        """End a node's corosync at once, as a power cut would."""
        self._end(number, signal.SIGKILL)

    def stop(self, number: int) -> None:
        """Shuts a node's Corosync down cleanly."""
        self._end(number, signal.SIGTERM)

    def freeze(self, number: int) -> None:
        """Suspends a node's Corosync until ``thaw``."""
        self._signal(number, signal.SIGSTOP)

    def thaw(self, number: int) -> None:
        """Resumes a frozen Corosync."""
        self._signal(number, signal.SIGCONT)

    def cut(self, number: int) -> None:
        """Disconnects a node from the network. The node keeps running."""
        _run("ip", "-n", self.bridge_netns, "link", "set", f"p{number}", "down")

    def heal(self, number: int) -> None:
        """Reconnects a node to the network."""
        _run("ip", "-n", self.bridge_netns, "link", "set", f"p{number}", "up")

    def output(self, number: int) -> str:
        """Returns the output of a node's Corosync so far."""
        return (self.nodes[number].directory / "output").read_text(errors="replace")

    def wait_members(self, number: int, members: Sequence[int], *, timeout: float = 60.0) -> None:
        """Wait until a node sees exactly these members. Raises ``TimeoutError`` with Corosync's output."""
        deadline = time.monotonic() + timeout
        memberships: list[tuple[int, ...]] = []
        while time.monotonic() < deadline:
            try:
                with self.inside(number):
                    quorum = Quorum(on_quorum_change=lambda _q, _ring, nodes: memberships.append(nodes))
            except CorosyncError:
                if not self.nodes[number].running:
                    raise RuntimeError(f"corosync on node {number} ended:\n{self.output(number)}") from None
                time.sleep(0.05)  # corosync gives no event for its first connection
                continue
            with quorum, contextlib.suppress(CorosyncError):
                quorum.track()
                while (
                    not (memberships and sorted(memberships[-1]) == sorted(members))
                    and time.monotonic() < deadline
                ):
                    select.select([quorum.fileno], [], [], max(0.0, deadline - time.monotonic()))
                    quorum.dispatch()
            if memberships and sorted(memberships[-1]) == sorted(members):
                return
        raise TimeoutError(
            f"node {number} saw {memberships[-1:]}, not {list(members)}:\n{self.output(number)}"
        )

    def set_token(self, token_ms: int, *, timeout: float = 10.0) -> None:
        """Change the token timeout of the running ring, and wait until every node uses it.

        This is faster than starting with a long timeout. Such a ring forms slowly, because all other timeouts
        derive from the token timeout. Raises ``TimeoutError`` if a node keeps the old value.
        """
        key = "runtime.config.totem.token"
        self.token_ms = token_ms
        self.config_version += 1
        self.write_config()
        with contextlib.ExitStack() as stack:
            cmaps: list[Cmap] = []
            for number in self.nodes:
                with self.inside(number):
                    cmaps.append(stack.enter_context(Cmap()))
                cmaps[-1].track(key, lambda *_: None)
            with self.inside(1):
                stack.enter_context(Cfg()).reload()
            deadline = time.monotonic() + timeout
            for number, cmap in zip(self.nodes, cmaps, strict=True):
                while int(cmap.get(key)) < token_ms:
                    if not select.select([cmap.fileno], [], [], max(0.0, deadline - time.monotonic()))[0]:
                        raise TimeoutError(f"node {number} kept a token of {cmap.get(key)} ms")
                    cmap.dispatch()

    def close(self) -> None:
        """End everything and leave nothing behind."""
        for number, node in self.nodes.items():
            if node.running:
                self._end(number, signal.SIGKILL)
        for node in self.nodes.values():
            _run("ip", "netns", "del", node.netns, check=False)
        _run("ip", "netns", "del", self.bridge_netns, check=False)
        for pid in self.pids:
            for leftover in Path("/dev/shm").glob(f"qb*-{pid}-*"):
                shutil.rmtree(leftover) if leftover.is_dir() else leftover.unlink(missing_ok=True)
        shutil.rmtree(self.directory, ignore_errors=True)

    def _signal(self, number: int, signum: int) -> None:
        process = self.nodes[number].process
        assert process is not None
        process.send_signal(signum)

    def _end(self, number: int, signum: int) -> None:
        process = self.nodes[number].process
        assert process is not None
        process.send_signal(signum)
        process.wait(timeout=20)


@contextlib.contextmanager
def corosync_ring(count: int = 3, *, start: bool = True, two_node: bool = False) -> Iterator[Ring]:
    """Runs a cluster of ``count`` nodes until the end of the block.

    With ``start=False``, the test starts the nodes itself.
    """
    prefix = f"kvcoro{os.getpid()}-{next(_NUMBERS)}"
    directory = Path(tempfile.mkdtemp(prefix="kvcoro-"))
    nodes = {
        number: RingNode(number, f"{prefix}-{number}", f"10.77.0.{number}", directory / f"n{number}")
        for number in range(1, count + 1)
    }
    ring = Ring(nodes, f"{prefix}-br", directory, two_node=two_node)
    try:
        _wire(ring)
        key = secrets.token_bytes(256)
        for node in nodes.values():
            for part in ("etc", "lib", "log"):
                (node.directory / part).mkdir(parents=True)
            (node.directory / "etc" / "authkey").write_bytes(key)
        ring.write_config()
        if start:
            for number in nodes:
                ring.start(number)
            for number in nodes:
                ring.wait_members(number, list(nodes))
        yield ring
    finally:
        ring.close()


def _wire(ring: Ring) -> None:
    bridge = ring.bridge_netns
    _run("ip", "netns", "add", bridge)
    _run("ip", "-n", bridge, "link", "add", "br0", "type", "bridge")
    _run("ip", "-n", bridge, "link", "set", "br0", "up")
    for node in ring.nodes.values():
        port = f"p{node.number}"
        _run("ip", "netns", "add", node.netns)
        peer = ["peer", "name", "eth0", "netns", node.netns]
        _run("ip", "-n", bridge, "link", "add", port, "type", "veth", *peer)
        _run("ip", "-n", bridge, "link", "set", port, "master", "br0", "up")
        _run("ip", "-n", node.netns, "addr", "add", f"{node.address}/24", "dev", "eth0")
        _run("ip", "-n", node.netns, "link", "set", "eth0", "up")
        _run("ip", "-n", node.netns, "link", "set", "lo", "up")


def _setns(descriptor: int) -> None:
    if _LIBC.setns(descriptor, _CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "setns")


if __name__ == "__main__":
    with corosync_ring(int(sys.argv[1]) if len(sys.argv) > 1 else 3) as demo_ring:
        print({n.number: n.netns for n in demo_ring.nodes.values()}, "up; enter ends it")
        input()
