"""Finds out to which addresses a name resolves on this host, and whether root has a password."""

from __future__ import annotations

import socket

from kvorum.core.errors import KvorumError
from kvorum.core.host_files import HostFiles
from kvorum.storage.host.probe import Probe

LOOKUP_S = 5.0


async def resolve(name: str) -> list[str]:
    """Returns a name's addresses. A name server that does not answer in time counts as "no address"."""
    # A thread of its own, so that a dead name server does not occupy the daemon's thread pool.
    lookup = Probe(name, lambda: socket.getaddrinfo(name, None, type=socket.SOCK_STREAM))
    return [str(address[0]) for *_, address in (await lookup.ask(LOOKUP_S)).value or ()]


def root_has_password(files: HostFiles) -> bool:
    """Returns false if root's password is empty or locked (shadow(5)). An unknown one counts. Blocks."""
    try:
        entries = [line.split(":") for line in files.read("shadow").splitlines()]
    except KvorumError:
        return True
    return all(entry[1][:1] not in ("", "!", "*") for entry in entries if entry[0] == "root" and entry[1:])
