"""Checks whether a node can be renamed now. Returns all refusals at once, as sentences. Does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from kvorum.store.corosync import Configuration


@dataclass(frozen=True, slots=True)
class Facts:
    """The state of the node that is to be renamed, including its view of the cluster."""

    node: str
    hostname: str
    """The kernel's host name up to the first dot."""
    folders: Collection[str]
    """The names below /etc/pve/nodes."""
    online: Collection[str]
    running: Sequence[str] = ()
    """The tasks that are running on the node, each as ``TYPE ID``."""
    migrating: Sequence[str] = ()
    """All guests in the cluster that are locked for a migration, such as ``VM 100``."""
    ha_armed: bool = False
    """Whether HA has resources and is not completely disarmed."""


def reserved_name(name: str) -> str:
    """Returns why no node may take this name, or ""."""
    if name.lower() != "localhost":
        return ""
    return f"every server calls itself '{name}', so no other could reach it by that name; choose another"


def rename_refusals(
    configuration: Configuration | None, facts: Facts, new: str, *, force: bool = False
) -> list[str]:
    """Returns why the node can't be renamed to ``new``. With ``force``, other nodes may be offline."""
    old, refusals = facts.node, []
    if new == old:
        return [f"node '{old}' already has this name"]
    if refusal := reserved_name(new):
        return [refusal]
    names = [node.name for node in configuration.nodes] if configuration else [old]
    if new in names:
        refusals.append(f"the cluster already has a node '{new}'; choose another name")
    elif new in facts.folders:
        refusals.append(
            f"'/etc/pve/nodes/{new}' still exists from a removed node; check its content, then remove it"
        )
    if facts.hostname != old:
        refusals.append(
            f"the host name of this node is '{facts.hostname}', not '{old}'; set it back first "
            f"(hostnamectl set-hostname {old}), because the renaming changes it itself"
        )
    offline = sorted(set(names) - set(facts.online))
    if offline and not force:
        refusals.append(
            f"node {', '.join(offline)} is offline; start it first, or use --force (it then learns "
            "the new name from a third node when it is back)"
        )
    if facts.ha_armed:
        refusals.append(
            f"HA is armed and could reset node '{old}' while its name changes; run 'ha-manager crm-command "
            "disarm-ha freeze' first, and wait until 'ha-manager status' shows 'disarmed'"
        )
    if facts.migrating:
        guests = ", ".join(facts.migrating)
        refusals.append(f"{guests} is being migrated; wait until this has ended")
    if facts.running:
        refusals.append(
            f"tasks are running on node '{old}', whose daemon has to restart under the new name: "
            f"{', '.join(facts.running)}; wait until they have ended, or stop them"
        )
    return refusals
