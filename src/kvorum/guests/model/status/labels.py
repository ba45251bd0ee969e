"""Reads the names and tags of guests, also of those whose node is offline and publishes nothing."""

from __future__ import annotations

import re

from kvorum.guests.model.registry import config_file, owners
from kvorum.guests.model.status.statistics import read_records
from kvorum.store import Store

_NAME = re.compile(r"^(?:host)?name:[ \t]*(\S+)", re.MULTILINE)
_TAGS = re.compile(r"^tags:[ \t]*(\S(?:.*\S)?)", re.MULTILINE)


def configured_labels(store: Store, node: str, vmid: int) -> tuple[str, str]:
    """Returns the name and the tags in a guest's file. Each is empty if the file has none."""
    file = config_file(store, node, vmid)
    current_section = f"\n{file.data.decode(errors='replace')}".partition("\n[")[0] if file else ""
    name, tags = _NAME.search(current_section), _TAGS.search(current_section)
    return name[1] if name else "", tags[1] if tags else ""


def guest_names(store: Store) -> dict[int, str]:
    """Maps each guest's id to its name, which may be empty."""
    published = {guest.vmid: guest.name for guests in read_records(store).values() for guest in guests}
    return {
        vmid: published.get(vmid) or configured_labels(store, node, vmid)[0]
        for vmid, node in owners(store.guests()).items()
    }
