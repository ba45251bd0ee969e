"""Recognises the VMs of a self-test, which must cause no problem entry and no notification."""

from __future__ import annotations

import re

from kvorum.store import Store

FOLDER = "selftest"
"""Has a file ``FIRST-LAST.json`` for each self-test that runs or is not cleaned up. These are VM ids."""


def by_path(store: Store) -> dict[str, range]:
    """Returns the VM ids of each self-test, by the path of its record."""
    matches = (re.fullmatch(r"(99999\d{4})-(99999\d{4})\.json", name) for name in store.names(FOLDER))
    return {f"{FOLDER}/{each[0]}": range(int(each[1]), int(each[2]) + 1) for each in matches if each}


def is_selftest(store: Store, key: object) -> bool:
    """Returns whether a VM id, a job's id or a key such as ``n2 vm:100`` names a self-test's VM."""
    numbers = re.findall(r"\b99999\d{4}\b", str(key))
    return any(int(number) in vmids for number in numbers for vmids in by_path(store).values())
