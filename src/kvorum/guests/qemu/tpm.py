"""Runs a guest's TPM: one swtpm process for each QEMU, with the guest's uid and in its systemd scope.

QEMU and swtpm use a pair of sockets that nobody else can reach. When QEMU ends, its socket closes, and swtpm
ends too. The TPM's state is a volume of the guest (``tpmstate0``), which swtpm writes as one file. During a
migration, QEMU sends the state together with the memory.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from kvorum.guests.config import Disk
from kvorum.guests.qemu.process import Identity, Process

BINARY = "swtpm"


def arguments(disk: Disk, state: str, control_fd: int) -> list[str]:
    """Returns the arguments of swtpm."""
    version = ["--tpm2"] if disk.options.get("version", "v1.2") == "v2.0" else []
    return [
        *(BINARY, "socket", *version),
        *("--tpmstate", f"backend-uri=file://{state}"),
        *("--ctrl", f"type=unixio,clientfd={control_fd}", "--terminate"),
    ]


@contextmanager
def line() -> Iterator[tuple[socket.socket, socket.socket]]:
    """Yield a socket pair that connects QEMU and swtpm.

    Closes the daemon's copies afterwards, because they would keep swtpm from noticing QEMU's exit.
    """
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_STREAM)
    with ours, theirs:
        yield ours, theirs


async def start(disk: Disk, state: str, control: socket.socket, log: Path, who: Identity | None) -> Process:
    """Start a guest's swtpm. Raises ``StartFailed`` if swtpm is not installed."""
    words = arguments(disk, state, control.fileno())
    return await Process.start(words, [control.fileno()], log, who)
