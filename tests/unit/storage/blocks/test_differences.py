"""Tests that a migration compares only the pieces in which one of a thin disk's two states has data."""

import contextlib
from unittest.mock import Mock

from kvorum.guests.operations.migration import differences
from kvorum.guests.operations.rate import RateLimiter
from kvorum.storage.blocks.copier import PIECE_BYTES, Progress
from kvorum.storage.blocks.nbd import Extent

SIZE = 4 << 30


class ThinDisk:
    """An export whose pieces with data are each filled with one byte."""

    size = SIZE

    def __init__(self, pieces):
        self.pieces = {number * PIECE_BYTES: byte for number, byte in pieces.items()}

    def open(self):
        return contextlib.nullcontext(self)

    def extents(self, start, end):
        return [Extent(at, PIECE_BYTES, True) for at in sorted(self.pieces) if start <= at < end]

    def read_ahead(self, ranges):
        return ((each, bytes([self.pieces[each.offset]]) * each.length) for each in ranges)


def test_holes_of_both_states_cost_nothing(monkeypatch):
    monkeypatch.setattr(differences, "runs", compared := Mock(wraps=differences.runs))
    monkeypatch.setattr(differences, "Writer", lambda *_: writer)
    old, new, writer = ThinDisk({0: 1, 5: 1, 900: 1}), ThinDisk({0: 1, 5: 2, 4000: 3}), Mock()
    differences.copy(new, old, ThinDisk({}), SIZE, None, RateLimiter(0), Progress())
    assert [call.args[0] // PIECE_BYTES for call in writer.write.call_args_list] == [5, 4000]
    writer.zero.assert_called_once_with(900 * PIECE_BYTES, PIECE_BYTES)
    assert compared.call_count == 4
