"""Lets an admin set up QNetd, the QDevice's server, by hand instead of over SSH.

This node creates a certificate request for the cluster, and prints commands that sign it. An admin runs the
commands on QNetd's host. Their output contains the signed certificate, and the admin passes it to ``pvecm
qdevice setup --answer``. Until then, this node keeps the request in a file.
"""

from __future__ import annotations

import json
import os
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path

from kvorum.cluster.qdevice.certificate import Request, Signed
from kvorum.cluster.qdevice.qnetd import commands_by_hand
from kvorum.core.errors import Conflict

REQUEST_FILE = "qdevice-request.json"


class HostByHand:
    """Represents a QNetd server that an administrator has already set up by hand."""

    def __init__(self, request: Request, signed: Signed) -> None:
        self.request, self._signed = request, signed

    async def prepare(self) -> None:
        """Do nothing, because the admin has already installed and started QNetd by hand."""

    async def sign(self, request: Request) -> Signed:
        """Returns the signed certificate that the admin has supplied."""
        return self._signed


def instructions(address: str, request: Request, options: Sequence[str]) -> Iterator[str]:
    """Yields the instructions for setting up QNetd's host by hand, line by line.

    The instructions end with a ``pvecm qdevice setup`` command that includes ``options``.
    """
    yield f"run these commands as root on {address}:"
    for command in commands_by_hand(request):
        yield ""
        yield f"    {command}"
    yield ""
    yield "then run on this node, with the line that the last command printed:"
    yield ""
    yield f"    pvecm qdevice setup {shlex.join([address, *options])} --answer LINE"


def keep_request(path: Path, address: str, request: Request) -> None:
    """Save a certificate request until it is signed.

    The file holds a private key, so only root can read it.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
        json.dump({"address": address, "cluster": request.cluster, "key": request.key.decode()}, file)


def kept_request(path: Path, address: str) -> Request:
    """Returns the saved certificate request for this QNetd address. Raises ``Conflict`` if there is none."""
    try:
        saved = json.loads(path.read_text())
    except (FileNotFoundError, ValueError):
        saved = {}
    if saved.get("address") != address:
        raise Conflict(
            f"no manual setup for {address} was begun on this node; start with: pvecm qdevice setup "
            f"{address} --manual"
        )
    return Request(saved["cluster"], saved["key"].encode())
