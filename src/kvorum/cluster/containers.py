"""Preserves the configurations of a joining node's containers.

The node writes these files itself after the join, so the cluster's version does not matter.
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from kvorum.cluster.vmid_remap import free_ids
from kvorum.store import Edit, Store, edit_files

_NOTE = "containers"


def containers(store: Store) -> dict[str, str]:
    """Returns the configurations of this node's containers, to be saved in the journal during a join."""
    texts = _texts(store)
    return {_NOTE: json.dumps(texts)} if texts else {}


async def keep_containers(store: Store, notes: Mapping[str, str]) -> dict[str, str]:
    """Restore the configurations after the join. Can be repeated. Raises the errors of ``Store.transact``.

    If the cluster uses a container's id, the file gets a free one. The volumes keep their names. Returns
    the new ids by the old ones.
    """
    saved: dict[str, str] = json.loads(notes.get(_NOTE, "{}"))

    def restore(edit: Edit) -> dict[str, str]:
        taken, present = store.guests(), _texts(store).values()
        missing = {vmid: text for vmid, text in saved.items() if text not in present}
        new_ids = free_ids(missing.keys() & taken.keys(), {*taken, *saved})
        for vmid, text in missing.items():
            edit.write(f"{_folder(store)}{new_ids.get(vmid, vmid)}.conf", text)
        return new_ids

    return await edit_files(store, restore, who="pvecm add") if saved else {}


def _folder(store: Store) -> str:
    return f"nodes/{store.node}/lxc/"


def _texts(store: Store) -> dict[str, str]:
    return {
        vmid: file.text
        for vmid, path in store.guests().items()
        if path.startswith(_folder(store)) and (file := store.read(path))
    }
