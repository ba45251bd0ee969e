"""Tests when an open file has data to commit, and what reads through it return."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from kvorum.store.fuse.handles import Handle


def test_a_handle_that_has_written_nothing_has_nothing_to_commit() -> None:
    assert not Handle(2).dirty
    assert Handle(2).uncommitted_content is None


def test_a_new_or_truncated_file_is_committed_at_release_only() -> None:
    handle = Handle(2, buffer=bytearray(), pending=True)
    assert handle.dirty and not handle.written


def test_a_write_overlays_the_present_content_and_gaps_are_zeros() -> None:
    handle = Handle(2)
    handle.write(1, b"XY", b"abcd")
    assert handle.uncommitted_content == b"aXYd"
    handle.write(6, b"Z", b"abcd")
    assert handle.uncommitted_content == b"aXYd\0\0Z"
    handle.truncate(2, b"abcd")
    assert handle.uncommitted_content == b"aX"
    handle.truncate(4, b"abcd")
    assert handle.uncommitted_content == b"aX\0\0"


def test_after_a_commit_the_next_write_begins_from_the_file_as_it_is_then() -> None:
    handle = Handle(2)
    handle.write(0, b"a", b"old")
    handle.committed()
    assert handle.uncommitted_content is None
    handle.write(0, b"b", b"what another node wrote")
    assert handle.uncommitted_content == b"bhat another node wrote"


def test_a_write_during_a_commit_keeps_the_data_being_committed() -> None:
    """Two processes share a file handle. One writes while the other's close is still committing its data."""
    handle = Handle(2)
    handle.write(0, b"first", b"old")
    handle.written, handle.committing = False, True
    assert handle.uncommitted_content == b"first"
    handle.write(5, b" second", b"old")
    assert handle.uncommitted_content == b"first second"
    assert handle.written


@given(st.lists(st.tuples(st.integers(0, 40), st.binary(min_size=1, max_size=20) | st.none()), max_size=20))
def test_a_handle_is_written_as_a_file_is(steps: list[tuple[int, bytes | None]]) -> None:
    handle, model = Handle(2), bytearray(b"the file's content")
    base = bytes(model)
    for offset, data in steps:
        if data is None:
            handle.truncate(offset, base)
            model = model[:offset] + bytes(max(0, offset - len(model)))
        else:
            handle.write(offset, data, base)
            if data:
                model += bytes(max(0, offset - len(model)))
                model[offset : offset + len(data)] = data
    assert bytes(handle.uncommitted_content if handle.uncommitted_content is not None else base) == bytes(
        model
    )
