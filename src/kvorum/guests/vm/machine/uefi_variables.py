"""Moves UEFI variables from one of OVMF's variable stores to another. Does no I/O.

A store is a firmware volume (UEFI Platform Initialization specification, volume 3, section 3.2.1) that begins
with the area for variables. The stores of the 2 MiB and the 4 MiB firmware differ in the sizes of their
areas, but not in the format of a variable. So the variables are copied byte for byte, and the firmware reads
signed and half-replaced variables as it has written them.
"""

from __future__ import annotations

import struct
from uuid import UUID

_VOLUME_GUID = UUID("fff12b8d-7696-4c8b-a985-2747075b4f50").bytes_le
_AREA_GUID = UUID("aaf32c78-947b-439a-a180-2e144ec37792").bytes_le
_VOLUME = struct.Struct("<16x16s8x4s4xH")
"""The volume's header: its GUID, its signature, and the header's length."""
_AREA = struct.Struct("<16sIBB6x")
"""The area's header: its GUID, its length with the header, and two bytes that say it is usable."""
_FORMATTED, _HEALTHY = 0x5A, 0xFE
_ERASED = b"\xff"


def is_blank(store: bytes) -> bool:
    """Returns whether no firmware has written to the store."""
    return not store.strip(b"\0" + _ERASED)


def moved(old: bytes, template: bytes) -> bytes:
    """Returns the store ``template`` with the variables of ``old`` in place of its own.

    Raises ``ValueError`` with the reason if ``old`` is damaged or no store of OVMF.
    """
    variables, target = old[_area(old)].rstrip(_ERASED), _area(template)
    room = target.stop - target.start
    if len(variables) > room:
        raise ValueError(f"its variables take {len(variables)} bytes, but the firmware has room for {room}")
    return template[: target.start] + variables.ljust(room, _ERASED) + template[target.stop :]


def _area(store: bytes) -> slice:
    """Returns the part of a store that holds the variables."""
    try:
        guid, signature, start = _VOLUME.unpack_from(store)
        if (guid, signature) != (_VOLUME_GUID, b"_FVH"):
            raise ValueError("it has no UEFI variables")
        guid, length, format, state = _AREA.unpack_from(store, start)
    except struct.error:
        raise ValueError("it is cut short") from None
    if (guid, format, state) != (_AREA_GUID, _FORMATTED, _HEALTHY) or length < _AREA.size:
        raise ValueError("the header of its variables is damaged")
    if start + length > len(store):
        raise ValueError("it is cut short")
    return slice(start + _AREA.size, start + length)
