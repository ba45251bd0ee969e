"""Lets the cluster's firewall be switched on for one guest, without an effect on anything else."""

from __future__ import annotations

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict
from kvorum.firewall import edits, stored
from kvorum.firewall.document import Level
from kvorum.firewall.stored import Target
from kvorum.store.edits import Edit


def spare_others(edit: Edit, cluster: Target, vmid: int) -> None:
    """Add to an edit that switches the firewall on: present and future nodes stay unfiltered.

    Raises ``Conflict`` if another guest's switch is on, or if rules wait for a confirmation. A firewall that
    is on already stays as it is.
    """
    was_enabled = (file := edit.original(cluster.path)) is not None and stored.enables(file.text)
    if was_enabled and stored.is_armed(edit.store):
        return
    read = stored.reader(edit.store)
    guests = (each for each in cluster.dependents if each.level is Level.GUEST and each.owner != str(vmid))
    if was_enabled or any(read(each.path) and each.resolved(read).options.enable for each in guests):
        raise Conflict(
            f"the firewall stays off, because rules for others than guest {vmid} would come into force; "
            "check them, and switch it on for the whole cluster"
        ).because(ErrorCode.FIREWALL_AFFECTS_OTHERS)
    edit.update(cluster.path, edits.set_options(cluster.document(edit.text), {"filter_nodes": "0"}, (), None))
    for host in (each for each in cluster.dependents if each.level is Level.HOST):
        if host.resolved(edit.text).options.enable:
            edit.update(host.path, edits.set_options(host.document(edit.text), {"enable": "0"}, (), None))
