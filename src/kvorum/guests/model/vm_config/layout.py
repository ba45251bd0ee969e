"""Defines the setting that chooses the addresses and names of a guest's devices. Does no I/O."""

from __future__ import annotations

from kvorum.guests.model.config.pending import SECTION
from kvorum.guests.model.vm_config.model import VmConfig

KEY = "machine.layout"
PVE = "pve"


def moved_in(config: VmConfig) -> VmConfig:
    """Returns a configuration from Proxmox VE with that system's layout, also in each of its snapshots.

    A part that already has the setting keeps its value.
    """
    document = config.document
    for name in document.sections:
        settings = {key: setting.value for key, setting in document.settings(name).items()}
        if name != SECTION and ":" not in name and KEY not in settings:
            marked = dict(sorted({**settings, KEY: PVE}.items()))
            document = document.with_section(name, marked, document.section_description(name))
    return config.with_document(document if KEY in document.settings() else document.edit({KEY: PVE}))
