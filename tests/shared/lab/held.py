"""Pauses a node's pvedaemon at a named point of an operation, so that a fault hits exactly there.

``held_daemon.py`` defines the points of cluster changes, ``held_guests.py`` those of guest operations.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from kvorum.devtools.lab import LabError

if TYPE_CHECKING:
    from lab_cluster import Cluster

CLUSTER = "held_daemon.py"
GUESTS = "held_guests.py"
_DROP_IN = """[Service]
ExecStart=
ExecStart=/usr/lib/kvorum/bin/python -I /var/lib/walk/{}
"""
_WRITE_FILE = "mkdir -p {0} && cat > {0}/{1}"


class NotReached(AssertionError):
    """The operation never reached the point at which it should pause."""


def hold_daemons(cluster: Cluster, nodes: Iterable[str], daemon: str = CLUSTER) -> None:
    """Replace pvedaemon on these nodes with a version that can be paused.

    The replacement survives reboots.
    """
    drop_in = "/etc/systemd/system/pvedaemon.service.d"
    for node in nodes:
        for name in (CLUSTER, GUESTS):
            text = Path(__file__).with_name(name).read_text()
            cluster.run_ok(node, "sh", "-c", _WRITE_FILE.format("/var/lib/walk", name), input=text)
        cluster.run_ok(
            node, "sh", "-c", _WRITE_FILE.format(drop_in, "walk.conf"), input=_DROP_IN.format(daemon)
        )
        cluster.run_ok(node, "sh", "-c", "systemctl daemon-reload && systemctl restart pvedaemon")


def arm(cluster: Cluster, node: str, point: str) -> None:
    """Makes the daemon pause when it reaches this point."""
    script = (
        "rm -rf /run/walk && mkdir /run/walk && mkfifo /run/walk/held /run/walk/go && cat > /run/walk/point"
    )
    cluster.run_ok(node, "sh", "-c", script, input=point)


@contextlib.contextmanager
def held(cluster: Cluster, node: str, timeout_s: float = 60.0) -> Iterator[None]:
    """Wait until the daemon pauses at the point set by ``arm``, and keep it paused during the block.

    Raises ``NotReached`` if the daemon does not reach the point in time.
    """
    result = cluster.run(node, "timeout", str(timeout_s), "cat", "/run/walk/held", timeout_s=timeout_s + 20)
    if not result.stdout:
        raise NotReached(f"{node} did not reach its pause point within {timeout_s:g} s: {result.stderr}")
    try:
        yield
    finally:
        with contextlib.suppress(LabError):  # the node may be powered off; then nothing is paused
            cluster.run(node, "timeout", "5", "sh", "-c", "test -p /run/walk/go && echo > /run/walk/go")
