"""Sets up QNetd's host without SSH: an admin runs printed commands there, and pastes their output here.

This node keeps the certificate request until the admin returns with the signed certificate.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path

from kvorum.cluster.qdevice.certificate import Request, Signed
from kvorum.cluster.qdevice.qnetd import commands_by_hand
from kvorum.core.errors import Conflict

REQUEST_FILE = "qdevice-request.json"


class HostByHand:
    """The QNetd host, on which an administrator has run the commands."""

    def __init__(self, request: Request, signed: Signed) -> None:
        self.request, self._signed = request, signed

    async def prepare(self) -> None:
        """Do nothing, because the commands have installed and started QNetd."""

    async def sign(self, request: Request) -> Signed:
        """Returns the signed certificate from the commands' output."""
        return self._signed


def instructions(address: str, request: Request) -> Iterator[str]:
    """Yields the lines that tell an administrator what to run."""
    yield f"run these commands as root on {address}:"
    for command in commands_by_hand(request):
        yield ""
        yield f"    {command}"
    yield ""
    yield "then run on this node, with the line that the last command printed:"
    yield ""
    yield f"    pvecm qdevice setup {address} --answer LINE"


def keep_request(path: Path, address: str, request: Request) -> None:
    """Save a certificate request until it is signed. Only root can read the file, as it has a private key."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
        json.dump({"address": address, "cluster": request.cluster, "key": request.key.decode()}, file)


def kept_request(path: Path, address: str) -> Request:
    """Returns the saved certificate request for this QNetd address. Raises ``Conflict`` if there is none."""
    try:
        kept = json.loads(path.read_text())
    except (FileNotFoundError, ValueError):
        kept = {}
    if kept.get("address") != address:
        raise Conflict(
            f"no commands were created for {address} on this node; start with: pvecm qdevice setup "
            f"{address} --manual"
        )
    return Request(kept["cluster"], kept["key"].encode())
