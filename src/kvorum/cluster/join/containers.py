"""Preserves the configurations of a joining node's containers.

A join with ``--force`` alone admits a node without its containers. The joining node then writes these files
itself.
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from kvorum.cluster.join.vmid_remap import Renumbering, free_ids, own_guests
from kvorum.core.guest_types import GuestType
from kvorum.store import Edit, Store, edit_files

_NOTE = "containers"


def containers(store: Store, renumbering: Renumbering) -> dict[str, str]:
    """Returns the configurations of this node's containers, to be saved in the journal during a join."""
    texts = renumbering.of_guests(own_guests(store, GuestType.CONTAINER))
    return {_NOTE: json.dumps(texts)} if texts else {}


async def keep_containers(store: Store, notes: Mapping[str, str]) -> dict[str, str]:
    """Restore the configurations after the join. Can be repeated. Raises the errors of ``Store.transact``.

    If the cluster has taken a container's id since the join's check, the file gets a free one. The volumes
    keep their names. Returns the new ids by the old ones.
    """
    saved: dict[str, str] = json.loads(notes.get(_NOTE, "{}"))

    def restore(edit: Edit) -> dict[str, str]:
        taken, present = store.guests(), own_guests(store, GuestType.CONTAINER).values()
        missing = {vmid: text for vmid, text in saved.items() if text not in present}
        new_ids = free_ids(missing.keys() & taken.keys(), {*taken, *saved})
        for vmid, text in missing.items():
            edit.write(GuestType.CONTAINER.config_path(store.node, int(new_ids.get(vmid, vmid))), text)
        return new_ids

    return await edit_files(store, restore, who="pvecm add") if saved else {}
