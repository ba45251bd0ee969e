"""Reads and encodes the fencing records in the store: ``ha/fence/NODE``, each a JSON object.

A fencing record marks a node as lost. While the record exists, the other nodes don't confirm that node's
heartbeats, so its lease expires.

Each record has a version number in the store. The other nodes report in their heartbeats which version they
have seen. The transaction that takes over the lost node's guests fails if the version has changed.
"""

from __future__ import annotations

import msgspec

from kvorum.ha.manager.crm import NEVER, Record
from kvorum.store import File, Store

FOLDER = "ha/fence"


class Content(msgspec.Struct, frozen=True):
    """The content of a fencing record."""

    boot: int
    """The lost node's boot number, as last known to the CRM."""


def path(node: str) -> str:
    """Returns the path of a node's fencing record."""
    return f"{FOLDER}/{node}"


def files(store: Store) -> dict[str, File]:
    """Returns the files of all fencing records, by node."""
    by_node = {node: store.read(path(node)) for node in store.names(FOLDER)}
    return {node: file for node, file in by_node.items() if file is not None}


def versions(store: Store) -> dict[str, int]:
    """Returns the version of each fencing record, by node."""
    return {node: file.version for node, file in files(store).items()}


def records(store: Store) -> dict[str, Record]:
    """Returns each lost node's fencing record, by node name."""
    return {node: Record(file.version, _boot(file)) for node, file in files(store).items()}


def encode(boot: int) -> bytes:
    """Returns the JSON content of a lost node's fencing record.

    ``boot`` is that node's boot number, which grows with each boot.
    """
    return msgspec.json.encode(Content(boot))


def _boot(file: File) -> int:
    try:
        return msgspec.json.decode(file.data, type=Content).boot
    except msgspec.MsgspecError:
        return NEVER
