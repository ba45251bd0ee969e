"""Tests which restic snapshots are backups, and which may be forgotten."""

import datetime
import itertools

from kvorum.storage.kinds.restic.catalog import Catalog, Record, SnapshotRow, catalog_of, data_tags


def listed(id, *tags, day=1):
    return SnapshotRow(id, datetime.datetime(2026, 3, day, tzinfo=datetime.UTC), tags)


def data(key, day, vmid=100):
    return listed(key, *data_tags(key, f"backup/vzdump-qemu-{vmid}-2026_03_0{day}-21_00_00.restic"), day=day)


def record(id, key, number=0, **fields):
    return listed(id, Record(key=key, number=number, **fields).tag)


def test_snapshots_of_other_programs_are_left_alone():
    assert catalog_of([listed("a"), listed("b", "daily"), listed("c", "kvorum-data=c")]) == Catalog()


def test_data_without_a_record_is_garbage_only_after_a_complete_backup_of_the_same_guest():
    snapshots = [data("a", 1), data("b", 2), record("r", "b"), data("c", 3), data("d", 1, vmid=101)]
    catalog = catalog_of(snapshots)
    assert [backup.snapshot.id for backup in catalog.backups] == ["b"] and catalog.garbage == ("a",)
    assert catalog_of([*snapshots, listed("x", "kvorum-record=unreadable")]).garbage == ()


def test_changes_of_two_nodes_at_once_both_count_in_any_order():
    changes = [
        record("z", "a", notes="old"),
        record("y", "a", 1, notes="a, ü"),
        record("x", "a", 1, protected=True),
    ]
    for order in itertools.permutations([data("a", 1), *changes]):
        [backup] = catalog_of(order).backups
        assert (backup.state.notes, backup.state.protected) == ("a, ü", True)


def test_a_concurrent_protection_permanently_wins_over_a_removal():
    removed = [data("a", 1), record("r", "a"), record("s", "a", 1, removed=True)]
    assert catalog_of(removed) == Catalog((), ("a",), ("r", "s"))
    for id in "bz":
        snapshots = [*removed, record(id, "a", 1, protected=True)]
        assert (
            catalog_of(snapshots).backups
            and catalog_of([*snapshots, record("u", "a", 2, protected=False)]).backups
        )


def test_the_stored_format_is_unchanged():
    assert Record(key="a", size=1).tag == "kvorum-record=%7B%22key%22%3A%22a%22%2C%22size%22%3A1%7D"
    assert data_tags("a", "name") == ["name", "kvorum-data=a"]
