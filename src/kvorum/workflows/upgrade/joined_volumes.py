"""Lists the containers' volumes that the backups of Kvorum 0.6 and earlier left out, and that now join."""

from __future__ import annotations

from kvorum.backup.jobs.watch import last_backups
from kvorum.core.guest_types import GuestType
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.store import Store

CHECK = "joined-volumes"
_NAMED = 50

VOLUMES_JOIN_BACKUPS = ProblemType(
    "volumes-join-backups",
    Severity.NOTICE,
    values="node name",
    message="The next backups on node {node} also include these volumes of containers: {name}.",
    remedy="Check that the backups' storages have the space. Add 'backup=0' to a mount point that needs no "
    "backup.",
    page_remedy="Check that the backups' storages have the space. You can leave a volume out under its "
    "container's Resources.",
    view=View(datacenter="backups"),
    manual="backup.md",
    note="Releases before 0.7 left them out. A container leaves this list with its next backup.",
)


async def problems(store: Store) -> list[Problem]:
    """Returns the notice for this node's containers whose last backup is from an earlier release."""
    names = []
    for vmid, state in sorted(last_backups(store).items()):
        is_old = state.last_success and not state.order  # only an earlier release records no order
        if is_old and (file := store.read(GuestType.CONTAINER.config_path(store.node, vmid))):
            config = ContainerConfig.parse(vmid, file.text)
            names += [
                f"{config.label} {mount.path} ({mount.disk.options.get('size', '?')})"
                for key, mount in config.mounts.items()
                if mount.backup and not mount.is_archived and key not in (state.disks or ())
            ]
    name = ", ".join(names[:_NAMED]) + (f" (+{len(names) - _NAMED})" if names[_NAMED:] else "")
    return [VOLUMES_JOIN_BACKUPS.at(Object.node(store.node), node=store.node, name=name)] if names else []
