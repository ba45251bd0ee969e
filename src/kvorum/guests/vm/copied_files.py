"""Warns at the start of a guest whose configuration somebody has just copied from Proxmox VE.

Such a file lacks ``machine.layout``, as do those of all guests that have been running here for long. The
advice would rename these guests' cards. So it is only given for a file that has appeared since the daemon's
start, and that Kvorum has not written.
"""

from __future__ import annotations

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.layout import KEY, PVE
from kvorum.storage import identities
from kvorum.store import Store

_GENERATED = frozenset({"meta", "vmgenid"})
"""Proxmox VE gives a new VM these settings. People who write a file themselves don't."""


class CopiedFiles:
    """Tells the copied configurations from the others."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._earlier: frozenset[str] | None = None

    def note_present(self) -> None:
        """Record the ids of the cluster's guests at the daemon's start."""
        self._earlier = frozenset(self._store.guests())

    def warning(self, config: VmConfig) -> str:
        """Returns the warning for a guest's start, or an empty string."""
        vmid, keys = config.vmid, config.settings.keys()
        is_new = self._earlier is not None and str(vmid) not in self._earlier
        if not is_new or KEY in keys or not keys & _GENERATED:
            return ""
        if self._store.read(identities.path(vmid)) is not None:
            return ""
        return (
            "the VM's file was copied here. If it comes from Proxmox VE, the guest may find its cards and "
            f"disks under other names; then run 'qm set {vmid} --{KEY} {PVE}', and restart the VM"
        )
