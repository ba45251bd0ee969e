"""Chooses the settings that a new backup job gets unless its creator names them. Does no I/O.

They are written into jobs.cfg. So a missing setting means the same in every release, and existing jobs stay.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from kvorum.backup.options import AUTO
from kvorum.storage import StorageEntry

KNOWN_TO_CLIENTS = ("compress", "notes-template", "repeat-missed")
"""Terraform would plan to remove these if it read them back, so the API reports them apart."""


def defaults(
    given: Mapping[str, str],
    of_node: Mapping[str, object],
    storages: Collection[StorageEntry],
    nodes: Collection[str],
    has_old_node: bool,
) -> dict[str, str]:
    """Returns the settings to add to the ``given`` ones. ``of_node`` has the options of vzdump.conf."""
    chosen = {"repeat-missed": "1"}
    if has_old_node and of_node.get("compress") == "zstd":  # that node would write files without checksums
        chosen["compress"] = "zstd"
    if "notes-template" not in of_node:
        chosen["notes-template"] = "{{guestname}}"
    if "dumpdir" not in given and ("storage" in given or "dumpdir" not in of_node):
        chosen["settings"] = "1"
        name = given.get("storage", of_node["storage"])
        if (second := second_nodes(storages, nodes).get(str(name))) and "second-storage" not in given:
            chosen["second-node"] = second
    return {key: value for key, value in chosen.items() if key not in given}


def second_nodes(storages: Collection[StorageEntry], nodes: Collection[str]) -> dict[str, str]:
    """Maps each first storage with which a new job gets a second node to that setting's value."""
    return {each.id: AUTO for each in storages if len(nodes) > 1 and _on_each_node(each)}


def _on_each_node(entry: StorageEntry) -> bool:
    """Returns whether each node keeps backups of its own under the storage's name."""
    if entry.shared or entry.nodes or "backup" not in entry.content:
        return False
    if entry.type == "restic":
        return entry.options.get("repository", "").startswith("/")
    return entry.type in ("dir", "btrfs")
