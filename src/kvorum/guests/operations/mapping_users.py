"""Finds the VMs that use a mapping."""

from __future__ import annotations

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine.devices import device_for
from kvorum.guests.vm.passthrough.mappings import Kind
from kvorum.store import Store


def guests_using(store: Store, kind: Kind, name: str) -> list[int]:
    """Returns the guests of all nodes whose present or pending settings name a mapping.

    Snapshots don't count, because a rollback that brings a mapping back needs the right to use it.
    """
    found = set()
    for vmid, path in store.guests().items():
        if (file := store.read(path)) is not None and name in file.text:
            config = VmConfig.parse(int(vmid), file.text)
            for key, value in (*config.settings.items(), *config.pending.changes.items()):
                if (device := device_for(key, value)) and device.needs().mapping == kind.id(name):
                    found.add(config.vmid)
    return sorted(found)
