"""Compares the versions of machine types, and pins the version of Windows guests. Does no I/O.

``pc`` and ``q35`` mean QEMU's newest version, so an upgrade of QEMU changes such a guest's hardware. Windows
then finds new network cards without their addresses, and may ask for a new activation.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping

from kvorum.core import property_string
from kvorum.guests.model.vm_config import VmConfig

ON_EVERY_NODE = (10, 0)
"""The version of Debian 13's QEMU. A node that has not published its own has at least this one."""
_VERSIONED = re.compile(r"pc-(?:i440fx|q35)-(\d+(?:\.\d+)+)")


def version_of(type: str) -> tuple[int, ...]:
    """Returns the version of a machine type such as ``pc-q35-10.0``. It is empty for any other name."""
    match = _VERSIONED.fullmatch(type)
    return tuple(map(int, match[1].split("."))) if match else ()


def common_types(own: Collection[str], newest_of_others: Iterable[str]) -> list[str]:
    """Returns those of this node's versioned machine types that the other nodes have too, newest first.

    ``newest_of_others`` has each other node's newest machine type, or "" if that is unknown.
    """
    limits = [version_of(type) or ON_EVERY_NODE for type in newest_of_others]
    common = (type for type in own if (v := version_of(type)) and all(v <= limit for limit in limits))
    return sorted(common, key=version_of, reverse=True)


def pin(
    config: VmConfig, changes: Mapping[str, str], delete: Collection[str], types: Iterable[str]
) -> dict[str, str]:
    """Returns the setting ``machine`` with a version, if a change leaves a Windows guest without one.

    Only a change of ``ostype`` or ``machine`` counts. A guest keeps a version that it has, because clients
    send ``machine=q35`` again with every change. Otherwise, it gets the first one of its family in ``types``.
    """
    after = config.edit(
        {key: changes[key] for key in ("ostype", "machine") if key in changes},
        frozenset({"ostype", "machine"} & {*delete} & config.settings.keys()),
    )
    is_changed = any(after.text(key) != config.text(key) for key in ("ostype", "machine"))
    if not (is_changed and after.windows) or version_of(after.machine.type):
        return {}
    for type in (config.machine.type, *types):
        if version_of(type) and ("q35" in type) == after.machine.is_q35:
            return {"machine": with_type(after, type)}
    return {}


def with_type(config: VmConfig, type: str) -> str:
    """Returns the guest's setting ``machine`` with another type and the same options."""
    options = property_string.parse(config.text("machine", "pc"), "type")
    return property_string.render({**options, "type": type}, "type")
