"""Decides whether machines get /dev/kvm. They get it unless a node has found that KVM does not work here.

Each node tests KVM when it boots (``guests/qemu/accelerator.py``). This takes three seconds if /dev/kvm can
be opened but guests hang. All nodes run the host's kernel, so the first node's result holds for all others.
The result is cached until the host boots again.
"""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

import msgspec

from kvorum.guests.qemu.accelerator import Accelerator, this_boot
from kvorum.lab import cache

DEVICE = "/dev/kvm"
_FOUND = Path("run/kvorum/accelerator.json")
"""The file with a node's test result, relative to the node's root."""


class _Node(msgspec.Struct, frozen=True):
    """The part of a node's result file that the lab needs. Its boot id is omitted: it is not the host's."""

    result: Accelerator


class _Kept(msgspec.Struct, frozen=True):
    boot: str
    result: Accelerator


def runs_guests() -> bool:
    """Returns whether KVM can run guests here: True unless a node's test failed since the host booted."""
    try:
        kept = msgspec.json.decode(_place().read_bytes(), type=_Kept)
    except (FileNotFoundError, msgspec.MsgspecError):
        return True
    return kept.boot != this_boot() or kept.result.name == "kvm"


def note(root: Path) -> None:
    """Cache the KVM test result of the running node at ``root``, which has /dev/kvm, if it has a result."""
    try:
        found = msgspec.json.decode((root / _FOUND).read_bytes(), type=_Node)
    except (FileNotFoundError, ProcessLookupError, msgspec.MsgspecError):
        return
    place = _place()
    place.parent.mkdir(parents=True, exist_ok=True)
    descriptor, draft = tempfile.mkstemp(prefix=".accelerator-", dir=place.parent)
    with os.fdopen(descriptor, "wb") as file:
        file.write(msgspec.json.encode(_Kept(this_boot(), found.result)))
    Path(draft).replace(place)


def _place() -> Path:
    return cache.place() / "accelerator.json"
