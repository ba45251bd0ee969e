"""Stores where each adopted guest came from, so that a later archive finds it whatever its settings are."""

from __future__ import annotations

import hashlib

import msgspec

from kvorum.core import plain_text
from kvorum.store import Edit
from kvorum.workflows.pve_import.archive import Archive

FILE = "priv/moved-in/{vmid}"
"""Is private, because the old configuration may have had a plain password."""


class Provenance(msgspec.Struct, frozen=True):
    """The origin of one guest. This is stored, so fields may only be added."""

    cluster: str
    """The digest of the old cluster's CA certificate. Many servers have the same name."""
    node: str
    old: str
    """The digest of the guest's configuration on the old node."""
    adopted: str
    """The digest of the configuration that the move has written."""


def digest(text: str) -> str:
    """Returns the SHA-256 of a file's text."""
    return hashlib.sha256(plain_text.encode(text)).hexdigest()


def read(edit: Edit, archive: Archive, vmid: int) -> Provenance | None:
    """Returns a guest's origin, or ``None`` unless the guest has moved in from the archive's cluster."""
    try:
        found = msgspec.json.decode(edit.text(FILE.format(vmid=vmid)), type=Provenance)
    except (msgspec.MsgspecError, UnicodeError):
        return None
    return found if found.cluster == _cluster(archive) and found.node in archive.nodes else None


def write(edit: Edit, archive: Archive, vmid: int, node: str, *, old: str, adopted: str) -> None:
    """Store a guest's origin. ``old`` and ``adopted`` are the texts of its configuration."""
    record = Provenance(_cluster(archive), node, digest(old), digest(adopted))
    edit.write(FILE.format(vmid=vmid), msgspec.json.encode(record) + b"\n")


def _cluster(archive: Archive) -> str:
    return digest(archive.text("pve-root-ca.pem"))
