"""Tests the record of a disk's changes, and the files of bitmaps and write-intent logs."""

import json
import random
import subprocess

import pytest
from skips import needs_qemu

from kvorum.blocks import empty_images
from kvorum.blocks.block_set import BLOCK_BYTES, BlockSet
from kvorum.qemu.tracking import log_file
from kvorum.qemu.tracking.log_file import EXTENT_BYTES
from kvorum.qemu.tracking.record import MAX_BASES, Changes, Reading, Record, Track
from kvorum.qemu.tracking.tracker import Tracker

JOB = "replication-100-0"


@pytest.mark.parametrize("seed", range(20))
def test_each_base_covers_all_blocks_that_differ_from_it(seed):
    dice, disk, states, base = random.Random(seed), [0] * 500, {}, ""
    track = Track(volume="v")
    for step in range(1, 200):
        block, what = dice.randrange(len(disk)), dice.choice(["write", "crash", "run", "snapshot", "back"])
        if what in ("write", "crash"):
            disk[block], blocks = step, BlockSet(1 << block)
            track = track.written(blocks) if what == "write" else track.crashed(blocks.widened(1 << 18))
        elif what == "run":
            assert not base or f"{JOB}.{base}" in track.since
            track, states[f"{JOB}.{step}"] = track.read(Reading(JOB, base, str(step), 3)), [*disk]
            base = dice.choice([base, str(step)])  # the run may fail
        elif what == "snapshot":
            track, states[f"snapshot.s{step % 30}"] = track.with_snapshot(f"s{step % 30}"), [*disk]
        elif track.since:
            name = dice.choice([*track.since])
            track, disk = track.written(track.since[name].blocks), [*states[name]]
        assert len(track.since) <= MAX_BASES + 4
        for name, changes in track.since.items():
            differing = sum(1 << n for n, value in enumerate(states[name]) if disk[n] != value)
            assert not BlockSet(differing) - changes.blocks


def test_a_volume_whose_recent_writes_are_all_gone_has_gone_back():
    track = Track(volume="v", samples={number << 20: "a" for number in range(4)})
    emptied = dict.fromkeys(track.samples, "")
    assert track.contradicts(emptied, None) and not track.contradicts({**emptied, 0: "b"}, None)


def test_an_empty_log_and_a_verification_leave_estimates():
    track = Track(volume="v", since={"backup-nas.1": Changes(), f"{JOB}.1": Changes()})
    assert track.crashed(BlockSet()).since[f"{JOB}.1"].is_estimate
    after = Record(disks={"scsi0": track}).suspecting({"scsi0": BlockSet(2)}).disks["scsi0"]
    assert {*after.since.values()} == {Changes(BlockSet(2).pack(), is_estimate=True)}


def test_a_backup_relies_on_no_log():
    track = Track(volume="v", since={"backup-nas.1": Changes(), f"{JOB}.1": Changes()})
    assert track.crashed(BlockSet(1)).since == {f"{JOB}.1": Changes(BlockSet(1).pack(), is_estimate=True)}


def test_a_point_that_is_taken_for_equal_inherits_what_is_unknown():
    reading, track = Reading(JOB, "1", "2", sends_nothing=True), Track(volume="v")
    assert track.read(reading).since == {}
    track = track.with_base(reading.old, Changes())
    assert not track.written(BlockSet(1)).read(reading).since[reading.new].blocks
    assert track.crashed(BlockSet(1)).read(reading).since[reading.new].blocks


def test_a_node_that_does_not_know_the_replicas_point_has_gone_back():
    record = Record()
    for number in range(100):
        record = record.read(Reading(JOB, "made elsewhere", str(number)))
    assert not record.doubt and not record.read(Reading(JOB, "99", "x")).doubt
    assert record.read(Reading(JOB, "later", "x")).doubt


@pytest.mark.parametrize(
    ("found", "rewritten", "has_gone_back"),
    [
        ("ab", 0, False),
        ("xb", 0, True),
        ("xb", 1, False),
        ("xy", 3, False),
        (("", "b"), 3, False),
        (("", ""), 3, False),
    ],
)
def test_samples_tell_older_content_from_newer(found, rewritten, has_gone_back):
    track = Track(volume="v", samples={0: "a", BLOCK_BYTES: "b"})
    assert (
        track.contradicts(dict(zip(track.samples, found, strict=True)), BlockSet(rewritten)) is has_gone_back
    )


@pytest.mark.parametrize(
    "text", ["", "[]", '{"disks":{"scsi0":{"volume":"v","since":{"a.b":{"packed":"x"}}}}}']
)
async def test_a_damaged_record_knows_nothing(tmp_path, text):
    (tmp_path / "100").mkdir()
    (tmp_path / "100/record.json").write_text(text)
    assert await Tracker(None, tmp_path, bool).record(100) == Record()


@needs_qemu
@pytest.mark.parametrize("size", [512, (1 << 40) + 512])
def test_qemu_reads_and_writes_the_same_bitmap(tmp_path, size):
    blocks, old, new = BlockSet.of([(size // 3, size // 7), (size - 1, 1)]), tmp_path / "a", tmp_path / "b"
    old.write_bytes(empty_images.with_bitmap("one", blocks, size))
    new.write_bytes(empty_images.Layout(size).image())
    subprocess.run(["qemu-img", "check", "-q", old], check=True)
    subprocess.run(["qemu-img", "bitmap", "--add", "--merge", "one", "-b", old, new, "two"], check=True)
    assert empty_images.bitmap_in(new.read_bytes(), size) == blocks
    with pytest.raises(ValueError, match="QEMU has"):
        empty_images.bitmap_in(new.read_bytes()[: 4 << 16], size)


@needs_qemu
def test_the_log_has_each_write_of_a_killed_qemu(tmp_path):
    disk, log, size = tmp_path / "disk", tmp_path / "log", 500 << 30
    subprocess.run(["qemu-img", "create", "-qf", "qcow2", disk, str(size)], check=True)
    log_file.create(log, size)
    file, target = ({"driver": "qcow2", "file": {"driver": "file", "filename": str(p)}} for p in (disk, log))
    target["data-file"] = {"driver": "null-co", "size": size}
    node = {"driver": "copy-before-write", "file": file, "target": target, "discard": "unmap"}
    requests = ["write 8191k 2k", "write -z 100G 1M", "discard 499G 1M", "sigraise 9"]
    subprocess.run(
        ["qemu-io", *(f"--cmd={each}" for each in requests), f"json:{json.dumps(node)}"], check=False
    )
    log_file.log_ahead(log, log_file.read(log).layout, [7])
    assert log_file.recover([log]) == log_file.blocks_of([0, 1, 7, 100 * 128, 499 * 128])
    assert log_file.recover([log, tmp_path / "missing"]) is None
    log.write_bytes(log.read_bytes()[:30_000])
    assert log_file.recover([log]) is None


def test_a_long_write_is_mostly_logged_in_advance_and_a_lone_one_is_not():
    logged, misses, count = set(), 0, (8 << 30) // EXTENT_BYTES
    for number in range(count):
        if number not in logged:
            misses += 1
            logged |= {number} | log_file.likely_next(logged | {number}, [number], 64_000)
    assert misses < count / 40 and (len(logged) - count) * EXTENT_BYTES <= 1 << 30
    assert not log_file.likely_next({5, 6, 900}, [6, 900], 64_000)
