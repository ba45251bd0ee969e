"""Declares the files in /etc/pve that hold the cluster's members, keys and certificates."""

from __future__ import annotations

import re
from functools import partial

from kvorum.cluster import corosync_key
from kvorum.cluster.join import join_token
from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.cluster.join.join_token import Tokens
from kvorum.cluster.keys import heartbeat_key, node_files, page_certificate
from kvorum.cluster.leave import removed
from kvorum.cluster.links import pending_change
from kvorum.cluster.links.pending_change import PendingLinkChange
from kvorum.cluster.qdevice.certificate import AUTHORITY_FILE, BUNDLE_FILE
from kvorum.cluster.qdevice.setup import HOST_KEY_FILE
from kvorum.cluster.rename.names import FORMER
from kvorum.core.features import version_file_path
from kvorum.core.plain_text import lines
from kvorum.store import rescue_marker
from kvorum.store.cluster_files import ClusterFile, RemovedNode, rename_in_json


def _rename_known_host(text: str, old: str, new: str) -> str:
    def rename_line(line: str) -> str:
        first, blank, rest = line.partition(" ")
        names = [
            new if host == old else f"[{new}]{host[len(old) + 2 :]}" if host.startswith(f"[{old}]") else host
            for host in first.split(",")
        ]
        return ",".join(names) + blank + rest

    return "".join(map(rename_line, lines(text)))


def _remove_known_host(text: str, node: RemovedNode) -> str:
    identifiers = {node.name, *node.addresses}

    def names_node(line: str) -> bool:
        hosts = line.split()[:1]
        return bool(hosts) and any(
            host.removeprefix("[").partition("]")[0] in identifiers for host in hosts[0].split(",")
        )

    return "".join(line for line in lines(text) if not names_node(line))


def _rename_authorized_key(text: str, old: str, new: str) -> str:
    pattern = re.compile(rf"(?<=\s)root@{re.escape(old)}(?=\s*$)")
    return "".join(pattern.sub(f"root@{new}", line) for line in lines(text))


def _remove_authorized_key(text: str, node: RemovedNode) -> str:
    return "".join(line for line in lines(text) if line.split()[-1:] != [f"root@{node.name}"])


def _remove_tokens(text: str, node: RemovedNode) -> str:
    """Remove the node's join tokens, which could otherwise withdraw the join of a later node of that name.

    A node that never finished joining keeps its token, so that it can try again.
    """
    before = Tokens.read(text)
    after = before.without_node(node.name)
    return after.text() if node.joined and after != before else text


def _cancel_readdress(text: str, node: RemovedNode) -> str | None:
    """Cancel a pending change of the node's address on link 0, which would list the node again."""
    try:
        return None if PendingLinkChange.read(text).change.removed_node == node.name else text
    except ValueError:
        return text


FILES = (
    ClusterFile(CONFIGURATION, report=str),  # the renaming and the removal of a node begin with this file
    ClusterFile(FORMER),
    ClusterFile(removed.FILE),
    ClusterFile(
        join_token.FILE, rename_node=partial(rename_in_json, fields=("node",)), remove_node=_remove_tokens
    ),
    ClusterFile(
        pending_change.FILE,
        rename_node=partial(rename_in_json, fields=("node", "name"), keyed_fields=("before", "after")),
        remove_node=_cancel_readdress,
    ),
    ClusterFile("priv/known_hosts", rename_node=_rename_known_host, remove_node=_remove_known_host),
    ClusterFile(
        "priv/authorized_keys", rename_node=_rename_authorized_key, remove_node=_remove_authorized_key
    ),
    ClusterFile(version_file_path("{node}")),
    ClusterFile(rescue_marker.FILE),
    *(
        ClusterFile(f"nodes/{{node}}/{stem}.{suffix}")
        for stem in (page_certificate.NODE, page_certificate.OWN, page_certificate.FORMER)
        for suffix in ("pem", "key")
    ),
    *map(ClusterFile, (node_files.CA, node_files.CA_KEY, corosync_key.KEY)),
    *map(ClusterFile, (heartbeat_key.KEY, heartbeat_key.NEXT_KEY)),
    *map(ClusterFile, (AUTHORITY_FILE, BUNDLE_FILE, HOST_KEY_FILE)),
)
