"""Merges two round-robin databases of one guest, which two nodes have recorded. Does no I/O.

librrd's own way, ``create --source``, fills gaps from coarser archives, and so shows load for a guest that
was off. The sizes below are those of librrd's file format 0003 on 64-bit machines (rrd_format.h).
"""

from __future__ import annotations

import math
import struct

from kvorum.node.history.schema import CONSOLIDATIONS, Schema

_HEAD, _DEFINITION, _LAST_UPDATE, _OPEN_STEP = 128, 120, 16, 112
_OPEN_ROW = struct.Struct("8xQ64x")
"""An archive's unfinished value for one column. The field counts its unknown steps."""
_NEWEST_ROW = struct.Struct("Q")


def merged(schema: Schema, own: bytes, other: bytes) -> bytes:
    """Returns ``own`` with its gaps filled from ``other``. Both must have the same time of the last update.

    Raises ``ValueError`` if a database does not have the schema's size.
    """
    width, lengths = len(schema.columns), [frame.rows for _ in CONSOLIDATIONS for frame in schema.frames]
    open_rows = _HEAD + _DEFINITION * (width + len(lengths)) + _LAST_UPDATE + _OPEN_STEP * width
    pointers = open_rows + _OPEN_ROW.size * width * len(lengths)
    start = pointers + _NEWEST_ROW.size * len(lengths)
    if {len(own), len(other)} != {start + 8 * width * sum(lengths)}:
        raise ValueError("the databases have different layouts")
    result = bytearray(own)
    for at in range(open_rows, pointers, _OPEN_ROW.size):
        if _OPEN_ROW.unpack_from(other, at) < _OPEN_ROW.unpack_from(own, at):
            result[at : at + _OPEN_ROW.size] = other[at : at + _OPEN_ROW.size]
    values, others = memoryview(result)[start:].cast("d"), memoryview(other)[start:].cast("d")
    for number, rows in enumerate(lengths):
        at, count = pointers + _NEWEST_ROW.size * number, width * rows
        # Each archive is a ring, which begins at a random row.
        shift = width * (_NEWEST_ROW.unpack_from(other, at)[0] - _NEWEST_ROW.unpack_from(own, at)[0])
        for index in range(count):
            if math.isnan(values[index]):
                values[index] = others[(index + shift) % count]
        values, others = values[count:], others[count:]
    return bytes(result)
