"""Defines the record of an unfinished change to Corosync's links. Does no I/O.

The record is kept in the cluster's store, so that any node can finish an interrupted change. Keep the
record's format stable, because later versions of Kvorum must be able to read it.
"""

from __future__ import annotations

import json
from dataclasses import dataclass

import msgspec

from kvorum.cluster.links.change import Change
from kvorum.cluster.links.readdress import Readdress

FILE = "link-change.json"


@dataclass(frozen=True, slots=True)
class PendingLinkChange:
    """An unfinished change to Corosync's links. ``node`` is the node that began the change."""

    change: Change
    node: str

    def text(self) -> str:
        """Returns this record as JSON, to be saved in the store."""
        return json.dumps({"node": self.node, **self.change.fields()}, indent=1) + "\n"

    @classmethod
    def read(cls, text: str) -> PendingLinkChange:
        """Parse the JSON that was saved in the store. Raises ``ValueError`` if it is invalid."""
        try:
            raw = json.loads(text)
            record = msgspec.convert(raw, _Record)
            kind = Change if record.listed is None else Readdress
            return cls(msgspec.convert(raw, kind, str_keys=True), record.node)
        except ValueError as error:
            raise ValueError(f"can't read '{FILE}' ({error}); check the file, then remove it") from None


class _Record(msgspec.Struct):
    """The part of a stored link change that is decoded first, to tell a ``Change`` from a ``Readdress``."""

    node: str
    listed: object = None
    """The node's former entry in corosync.conf. Only the record of a ``Readdress`` has this field."""
