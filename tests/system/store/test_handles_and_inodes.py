"""Tests the file system's handles and inode numbers."""

from __future__ import annotations

from kvorum.store.fuse.handles import Handle
from kvorum.store.fuse.inodes import ROOT, Inodes


def test_a_handle_tracks_its_uncommitted_data() -> None:
    handle = Handle(2)
    assert not handle.dirty
    handle.write(2, b"xy", b"abc")
    assert handle.buffer == b"abxy" and handle.written
    handle.committed()
    handle.write(0, b"n", b"other")
    assert handle.buffer == b"nther", "a second write begins from what the file holds then"
    handle.truncate(1, b"")
    assert handle.buffer == b"n"
    truncated = Handle(2, buffer=bytearray(), pending=True)
    assert truncated.dirty and not truncated.written
    truncated.write(1, b"z", b"old content")
    assert truncated.buffer == b"\0z"


def test_a_renamed_file_keeps_its_number_and_a_removed_ones_is_never_used_again() -> None:
    inodes = Inodes()
    number = inodes.number("a")
    inodes.looked_up(number)
    replaced = inodes.number("b")
    inodes.renamed("a", "b")
    assert inodes.path(number) == "b" and inodes.path(replaced) is None
    inodes.removed("b")
    assert inodes.number("b") not in (number, replaced)
    inodes.forget(number, 1)
    assert inodes.path(ROOT) == ""
