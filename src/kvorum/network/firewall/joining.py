"""Takes a joining node's cluster.fw into the cluster, so that its guests' rules keep working."""

from __future__ import annotations

from kvorum.network.firewall import stored
from kvorum.network.firewall.document import Document, Level, Part
from kvorum.network.firewall.model import BLACKLIST, CLUSTER_FILE, LOCAL_NETWORK, MANAGEMENT
from kvorum.store import Edit, Store

_OF_NODES = (BLACKLIST, LOCAL_NETWORK, MANAGEMENT)
"""These names take effect although no rule uses them."""


def pack(store: Store) -> str:
    """Returns cluster.fw, if the node has guests."""
    return stored.text_in_force(store, CLUSTER_FILE) if store.guests() else ""


def unpack(edit: Edit, text: str) -> None:
    """Add the aliases, IP sets and groups that the cluster lacks.

    A cluster without the file gets the whole of an enabled one, whose rules then await a confirmation.
    """
    if not edit.text(CLUSTER_FILE).strip() and stored.enables(text):
        edit.write(CLUSTER_FILE, text)
        edit.write(stored.CONSENT_FILE, stored.AWAITED)
    else:
        add_names(edit, text)


def add_names(edit: Edit, text: str) -> bool:
    """Add the aliases, IP sets and groups that only another cluster.fw has. Returns whether there are any."""
    present = edit.text(CLUSTER_FILE)
    if (merged := _with_names(present, Document(text, Level.CLUSTER))) != present:
        edit.write(CLUSTER_FILE, merged)
    return merged != present


def _with_names(text: str, brought: Document) -> str:
    here = Document(text, Level.CLUSTER)
    taken = {*_OF_NODES, *(each.content.split()[0].lower() for each in here.entries(Part.ALIASES))}
    aliases = [each for each in brought.entries(Part.ALIASES) if each.content.split()[0].lower() not in taken]
    if aliases:
        text = here.appended(Part.ALIASES, "", *map(brought.written, aliases))
    for part in (Part.IPSET, Part.GROUP):
        for name, header in brought.named(part).items():
            if not here.headers(part, name) and (part is Part.GROUP or name not in _OF_NODES):
                lines = map(brought.written, (header, *brought.entries(part, name)))
                text = Document(text, Level.CLUSTER).with_section(*lines)
    return text
