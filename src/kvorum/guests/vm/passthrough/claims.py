"""Records which guest has which PCI devices, and how to give them back.

A guest's claims are written before a driver is touched, and removed after its QEMU has let go of the devices.
They are in /run, so they outlast the daemon, and end with the node's boot, just as the bindings do.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec


class Binding(msgspec.Struct, frozen=True):
    """How the node had a PCI function before a guest got it."""

    driver: str
    override: str


class Claim(msgspec.Struct, frozen=True):
    """What one ``hostpciN`` setting of a guest has taken."""

    key: str
    addresses: tuple[str, ...]
    """The functions that the guest sees, or the parent of its mediated device."""
    groups: tuple[int, ...] = ()
    former: Mapping[str, Binding] = {}
    """The functions that this claim takes from their drivers, including the other members of its groups."""
    mediated: str = ""
    """The UUID of the guest's mediated device."""


class Claims:
    """The claims of this node's guests, one file for each guest."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def all(self) -> dict[int, list[Claim]]:
        """Returns the claims by VM id."""
        return {int(path.stem): self.of(int(path.stem)) for path in sorted(self._folder.glob("[0-9]*.json"))}

    def of(self, vmid: int) -> list[Claim]:
        """Returns a guest's claims."""
        with contextlib.suppress(FileNotFoundError, msgspec.MsgspecError):
            return msgspec.json.decode(self._path(vmid).read_bytes(), type=list[Claim])
        return []

    def save(self, vmid: int, claims: Sequence[Claim]) -> None:
        """Replace a guest's claims. Raises ``OSError``."""
        path = self._path(vmid)
        if not claims:
            path.unlink(missing_ok=True)
            return
        self._folder.mkdir(parents=True, exist_ok=True)
        temp = path.with_suffix(".new")
        temp.write_bytes(msgspec.json.encode(claims))
        temp.replace(path)

    def _path(self, vmid: int) -> Path:
        return self._folder / f"{vmid}.json"
