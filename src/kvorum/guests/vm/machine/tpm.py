"""Runs swtpm, the emulator for a guest's TPM.

Each QEMU with a TPM gets its own swtpm process, which runs with the guest's uid and in the guest's systemd
scope. The two processes talk over a socket pair that nobody else can reach. When QEMU exits, its socket
closes, and swtpm exits too.

swtpm stores the TPM's state in one of the guest's volumes (``tpmstate0``), which it treats as a single file.
During a migration, QEMU sends the state together with the guest's memory.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from kvorum.guests.model.config import Disk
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
def socket_pair() -> Iterator[tuple[socket.socket, socket.socket]]:
    """Yield a socket pair that connects QEMU and swtpm.

    The daemon's copies of the sockets are closed after the ``with`` block. If they stayed open, swtpm would
    not notice when QEMU exits.
    """
    qemu_end, swtpm_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_STREAM)
    with qemu_end, swtpm_end:
        yield qemu_end, swtpm_end


async def start(
    disk: Disk, state: str, control: socket.socket, log: Path, identity: Identity | None
) -> Process:
    """Start a guest's swtpm. Raises ``StartFailed`` if swtpm is not installed."""
    argv = arguments(disk, state, control.fileno())
    return await Process.start(argv, [control.fileno()], log, identity)
