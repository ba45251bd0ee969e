"""Tests splitting a stream into SPICE messages, however its bytes arrive."""

from __future__ import annotations

import itertools
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.guests.lifecycle.vm.console.spice_messages import Messages


def message(size: int, *, mini: bool) -> bytes:
    body = bytes(size)
    return struct.pack("<HI", 103, size) + body if mini else struct.pack("<QHII", 1, 103, size, 0) + body


@given(sizes=st.lists(st.integers(0, 40), max_size=12), cuts=st.sets(st.integers(1, 600)), mini=st.booleans())
def test_no_chunk_has_bytes_of_two_messages(sizes: list[int], cuts: set[int], mini: bool) -> None:
    stream, ends = b"", {0}
    for size in sizes:
        stream += message(size, mini=mini)
        ends.add(len(stream))
    offsets = [0, *sorted(cut for cut in cuts if cut < len(stream)), len(stream)]
    messages = Messages(mini=mini)
    chunks = [chunk for at, to in itertools.pairwise(offsets) for chunk in messages.split(stream[at:to])]
    assert b"".join(chunks) == stream and b"" not in chunks
    at = 0
    for chunk in chunks:
        assert not any(at < end < at + len(chunk) for end in ends), "a message ends inside of a piece"
        at += len(chunk)


@pytest.mark.parametrize("mini", [True, False])
def test_parts_of_a_long_message_are_forwarded_at_once(mini: bool) -> None:
    long_message = message(1 << 20, mini=mini)
    assert list(Messages(mini=mini).split(long_message[:70000])) == [long_message[:70000]]
