"""Reads and writes fencing records in the store: ``ha/fence/NODE``, each a JSON object.

A record's version matters in two places. A takeover's transaction fails if the version has changed, and each
node reports in its heartbeats which version it has applied.
"""

from __future__ import annotations

import msgspec

from kvorum.ha.crm import NEVER, Record
from kvorum.store import File, Store

FOLDER = "ha/fence"


class Content(msgspec.Struct, frozen=True):
    """The content of a record."""

    boot: int
    """The node's latest known boot number at the time when it was lost."""


def path(node: str) -> str:
    """Returns the path of a node's record."""
    return f"{FOLDER}/{node}"


def files(store: Store) -> dict[str, File]:
    """Returns the files of all records, by node."""
    found = {node: store.read(path(node)) for node in store.names(FOLDER)}
    return {node: file for node, file in found.items() if file is not None}


def versions(store: Store) -> dict[str, int]:
    """Returns the version of each record, by node."""
    return {node: file.version for node, file in files(store).items()}


def records(store: Store) -> dict[str, Record]:
    """Returns the version and boot number of each fencing record, by node."""
    return {node: Record(file.version, _boot(file)) for node, file in files(store).items()}


def encode(boot: int) -> bytes:
    """Returns the JSON content of a fencing record with this boot number."""
    return msgspec.json.encode(Content(boot))


def _boot(file: File) -> int:
    try:
        return msgspec.json.decode(file.data, type=Content).boot
    except msgspec.MsgspecError:
        return NEVER
