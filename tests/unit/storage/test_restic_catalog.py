"""Tests which restic snapshots are backups, and which may be forgotten."""

import datetime
import itertools
import json

from kvorum.storage.kinds.restic.catalog import (
    Catalog,
    Record,
    SnapshotRow,
    catalog_of,
    data_tags,
    part_tags,
    rows_of,
)
from kvorum.storage.model import Verification


def listed(id, *tags, day=1):
    return SnapshotRow(id, datetime.datetime(2026, 3, day, tzinfo=datetime.UTC), tags)


def data(key, day, vmid=100):
    return listed(key, *data_tags(key, f"backup/vzdump-qemu-{vmid}-2026_03_0{day}-21_00_00.restic"), day=day)


def record(id, key, number=0, **fields):
    return listed(id, Record(key=key, number=number, **fields).tag)


def test_snapshots_of_other_programs_are_left_alone():
    assert catalog_of([listed("a"), listed("b", "daily"), listed("c", "kvorum-data=c")]) == Catalog()


def test_data_without_a_record_is_garbage_only_if_it_was_interrupted_and_its_guest_has_a_newer_backup():
    snapshots = [data("a", 1), data("b", 2), record("r", "b"), data("c", 3), data("d", 1, vmid=101)]
    catalog = catalog_of(snapshots)
    assert [bool(backup.state.lost) for backup in catalog.backups] == [True, False] and not catalog.garbage
    catalog = catalog.without_interrupted(lambda key: True)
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


def test_a_gap_among_the_records_holds_a_backup_because_a_pin_may_have_vanished():
    records = [record(f"r{number}", "a", number) for number in range(3)]
    for gone in records[:-1]:
        left = [data("a", 1), *(each for each in records if each != gone)]
        [backup] = catalog_of(left).backups
        assert backup.state.lost
        decided = [*left, record("r3", "a", 3, settled=backup.state.lost)]
        assert not catalog_of(decided).backups[0].state.lost
        assert catalog_of([*decided, record("r5", "a", 5)]).backups[0].state.lost, "a second one has vanished"


def test_no_added_snapshot_hides_a_backup_or_makes_it_garbage():
    real = [data("a", 1), record("r", "a")]
    twin = listed("f" * 8, *data_tags("b", "backup/vzdump-qemu-100-2026_03_01-21_00_00.restic"), day=2)
    same_key = listed("e" * 8, *real[0].tags, day=2)
    forged = [
        record("s", "a", 1, removed=True),
        twin,
        record("t", "b"),
        same_key,
        data("c", 3),
        record("u", "c"),
    ]
    for count in range(len(forged) + 1):
        for added in itertools.combinations(forged, count):
            catalog = catalog_of([*real, *added])
            [found] = [each for each in catalog.backups if each.snapshot.id == "a"]
            assert catalog.named(found.name) is found and not {"a", "r"} & {*catalog.garbage}


def test_an_added_snapshot_with_an_impossible_time_hides_nothing():
    times = ("2026-03-01T00:00:00Z", "0000-02-01T00:00:00Z", "0001-01-01T00:00:00+01:00")
    rows = rows_of(json.dumps([{"id": str(number), "time": time} for number, time in enumerate(times)]))
    assert [row.id for row in rows] == ["0"]
    ancient = listed("b", *data_tags("b", "backup/vzdump-qemu-100-0001_01_01-00_00_00.restic"))
    assert catalog_of([ancient, record("r", "b")]).backups == ()


def test_a_postponed_removal_makes_a_backup_garbage_unless_it_is_protected():
    snapshots = [data("a", 1), record("r", "a")]
    assert catalog_of(snapshots).without(["a"]) == Catalog((), ("a", "r"))
    assert catalog_of([*snapshots, record("s", "a", 1, protected=True)]).without(["a"]).garbage == ()


def test_the_records_that_an_earlier_release_has_left_of_a_removed_backup_are_garbage():
    assert catalog_of([record("r", "a"), record("s", "a", 1, removed=True), record("t", "b")]).garbage == (
        "r",
        "s",
    )


def test_a_copy_goes_on_from_its_last_part_and_its_parts_go_when_it_is_complete():
    name = "backup/vzdump-qemu-100-2026_03_01-21_00_00.restic"
    parts = [listed(f"p{n}", *part_tags("0123abcd", n, name)) for n in (9, 10, 2)]
    catalog = catalog_of(parts)
    assert (catalog.backups, catalog.garbage, catalog.last_part(name, "0123abcd")) == ((), (), "p10")
    assert catalog.last_part(name, "another") == ""
    assert {*catalog_of([*parts, data("a", 1), record("r", "a")]).garbage} == {"p9", "p10", "p2"}


def test_damage_counts_until_a_later_backup_has_been_read_back():
    def found(day):
        at = int(datetime.datetime(2026, 3, day, 12, tzinfo=datetime.UTC).timestamp())
        return Verification(state="failed", time=at, text="", damaged="drive-scsi0/0/7")

    two = [data("a", 1), record("r", "a"), data("b", 2), record("s", "b")]
    assert catalog_of([*two, record("t", "a", 1, verification=found(2))]).damage(100) == ["drive-scsi0/0/7"]
    assert catalog_of([*two, record("t", "a", 1, verification=found(1))]).damage(100) == []
    no_boot = Verification(state="failed", time=found(2).time, text="")
    assert catalog_of([*two, record("t", "b", 1, verification=no_boot)]).damage(100) == []


def test_a_backup_from_the_future_is_no_base():
    catalog = catalog_of([data("a", 1), record("r", "a"), data("b", 30), record("s", "b")])
    now = datetime.datetime(2026, 3, 9, tzinfo=datetime.UTC).timestamp()
    assert catalog.until(now).newest(100).state.key == "a"


def test_the_stored_format_is_unchanged():
    assert Record(key="a", size=1).tag == "kvorum-record=%7B%22key%22%3A%22a%22%2C%22size%22%3A1%7D"
    assert data_tags("a", "name") == ["name", "kvorum-data=a"]
