"""Tests the errno of each change that the store's tree refuses, such as after another node's change."""

from __future__ import annotations

import errno

import pytest
from pyfuse3 import FUSEError

from kvorum.store import Delete, MakeDirectory, Operation, Rename, Touch, Write, tree
from kvorum.store.fuse.refusals import check_size
from kvorum.store.tree import Tree, TreeConflict


@pytest.fixture
def small(monkeypatch: pytest.MonkeyPatch) -> Tree:
    """Returns a tree that is limited to 100 bytes.

    It contains a guest's configuration, a file, an empty directory and a directory with a file.
    """
    small_tree = Tree()
    operations = [Write("nodes/a/qemu-server/1.conf", b"x"), Write("f", b"12345"), MakeDirectory("empty")]
    small_tree.apply([*operations, Write("full/f", b"")], (), 1, 0.0)
    monkeypatch.setattr(tree, "MAX_TOTAL_BYTES", 100)
    monkeypatch.setattr(tree, "MAX_FILE_BYTES", 200)
    return small_tree


@pytest.mark.parametrize(
    ("operation", "number"),
    [
        (Write("nodes/b/lxc/1.conf", b""), errno.EEXIST),
        (Rename("f", "nodes/b/lxc/1.conf"), errno.ENOENT),
        (Rename("f", "nodes/a/2.conf/x"), errno.ENOENT),
        (Write("g", bytes(100)), errno.ENOSPC),
        (Write("g", bytes(201)), errno.EFBIG),
        (Write("full", b""), errno.EISDIR),
        (Write("f/g", b""), errno.ENOTDIR),
        (Delete("full"), errno.ENOTEMPTY),
        (Delete("gone"), errno.ENOENT),
        (Touch("gone", 1.0), errno.ENOENT),
        (MakeDirectory("f"), errno.EEXIST),
        (MakeDirectory("full"), errno.EEXIST),
        (Rename("gone", "g"), errno.ENOENT),
        (Rename("full", "g"), errno.ENOTEMPTY),
        (Rename("empty", "f"), errno.EEXIST),
        (Rename("f", "full"), errno.EISDIR),
    ],
)
def test_a_refusal_by_the_group_has_the_errno_of_a_local_refusal(
    small: Tree, operation: Operation, number: int
) -> None:
    before = sorted(small.files(), key=lambda file: file.path)
    with pytest.raises(TreeConflict) as refused:
        small.apply([operation], (), 2, 0.0)
    assert refused.value.errno == number, refused.value
    assert sorted(small.files(), key=lambda file: file.path) == before


def test_no_more_entries_is_no_space(small: Tree, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tree, "MAX_ENTRIES", small.entries)
    for operation in (Write("g", b""), MakeDirectory("g"), Write("new/g", b"")):
        with pytest.raises(TreeConflict) as refused:
            small.apply([operation], (), 2, 0.0)
        assert refused.value.errno == errno.ENOSPC, refused.value
    assert small.entries == tree.MAX_ENTRIES


def test_a_full_store_still_accepts_changes_that_do_not_enlarge_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvorum.store.fuse.refusals.MAX_TOTAL_BYTES", 5)
    full = Tree()
    full.apply([Write("f", b"12345")], (), 1, 0.0)
    check_size(full, 5, 5)
    check_size(full, 5, 2)
    with pytest.raises(FUSEError) as refused:
        check_size(full, 5, 6)
    assert refused.value.errno == errno.ENOSPC
    with pytest.raises(FUSEError) as refused:
        check_size(full, 0, tree.MAX_FILE_BYTES + 1)
    assert refused.value.errno == errno.EFBIG
