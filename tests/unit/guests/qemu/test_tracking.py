"""Tests the record of a disk's changes, and the files of bitmaps."""

import random
import subprocess

import pytest
from skips import needs_qemu

from kvorum.guests.qemu.tracking.record import MAX_BASES, Changes, Reading, Record, Track
from kvorum.guests.qemu.tracking.tracker import Tracker
from kvorum.storage.blocks import empty_images
from kvorum.storage.blocks.block_set import BLOCK_BYTES, BlockSet

JOB = "replication-100-0"


@pytest.mark.parametrize("seed", range(20))
def test_each_base_covers_all_blocks_that_differ_from_it(seed):
    dice, disk, states, base = random.Random(seed), [0] * 500, {}, ""
    track = Track(volume="v")
    for step in range(1, 200):
        block, what = dice.randrange(len(disk)), dice.choice(["write", "crash", "run", "snapshot", "back"])
        if what == "crash" and dice.random() < 0.1:
            disk[block], track, base = step, track.crashed(), ""
        elif what in ("write", "crash"):
            disk[block], track = step, track.written(BlockSet(1 << block))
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


def test_a_crashed_volume_whose_recent_writes_are_all_gone_has_gone_back():
    track = Track(volume="v", period="p", samples={number << 20: "a" for number in range(4)})
    emptied = dict.fromkeys(track.samples, "")
    assert track.contradicts(emptied) and not track.contradicts({**emptied, 0: "b"})


def test_a_verifications_finding_makes_the_other_readers_read_everything():
    track = Track(volume="v", since={"backup-nas.lan.1": Changes(), f"{JOB}.1": Changes()})
    after = Record(disks={"scsi0": track}).differing(JOB, {"scsi0": BlockSet(2)}).disks["scsi0"]
    assert (after.since, after.lost) == ({f"{JOB}.1": Changes(BlockSet(2).pack())}, ("backup-nas.lan",))


def test_a_crash_ends_all_bases_and_the_disk_stays_watched():
    bases = dict.fromkeys(["backup-nas.1", f"{JOB}.1", "snapshot.one"], Changes())
    record = Record(disks={"scsi0": Track(volume="v", since=bases).crashed()}).tidied()
    assert record.disks["scsi0"].is_replicated and not record.disks["scsi0"].since
    assert record.without_reader(JOB).without_reader("backup-nas").tidied() == Record()


def test_a_point_that_is_taken_for_equal_inherits_what_is_unknown():
    reading, track = Reading(JOB, "1", "2", sends_nothing=True), Track(volume="v")
    assert track.read(reading).since == {}
    track = track.with_base(reading.old, Changes())
    assert not track.written(BlockSet(1)).read(reading).since[reading.new].blocks
    assert track.crashed().read(reading).since == {}


def test_a_node_that_does_not_know_the_replicas_point_has_gone_back():
    record = Record()
    for number in range(100):
        record = record.read(Reading(JOB, "made elsewhere", str(number)))
    assert not record.doubt and not record.read(Reading(JOB, "99", "x")).doubt
    assert record.read(Reading(JOB, "later", "x")).doubt


@pytest.mark.parametrize(
    ("found", "period", "has_gone_back"),
    [
        ("ab", "", False),
        ("xb", "", True),
        ("xy", "p", False),
        (("", "b"), "p", False),
        (("", ""), "p", False),
    ],
)
def test_samples_tell_older_content_from_newer(found, period, has_gone_back):
    track = Track(volume="v", period=period, samples={0: "a", BLOCK_BYTES: "b"})
    assert track.contradicts(dict(zip(track.samples, found, strict=True))) is has_gone_back


@pytest.mark.parametrize(
    "text", ["", "[]", '{"disks":{"scsi0":{"volume":"v","since":{"a.b":{"packed":"x"}}}}}']
)
async def test_a_damaged_record_knows_nothing(tmp_path, text):
    (tmp_path / "100").mkdir()
    (tmp_path / "100/record.json").write_text(text)
    assert await Tracker(None, tmp_path).record(100) == Record()


@needs_qemu
@pytest.mark.parametrize("size", [512, (1 << 40) + 512])
def test_qemu_reads_and_writes_the_same_bitmap(tmp_path, size):
    blocks, old, new = BlockSet.of([(size // 3, size // 7), (size - 1, 1)]), tmp_path / "a", tmp_path / "b"
    old.write_bytes(empty_images.with_bitmap("one", blocks, size))
    new.write_bytes(empty_images.image(size))
    subprocess.run(["qemu-img", "check", "-q", old], check=True)
    subprocess.run(["qemu-img", "bitmap", "--add", "--merge", "one", "-b", old, new, "two"], check=True)
    assert empty_images.bitmap_in(new.read_bytes(), size) == blocks
    with pytest.raises(ValueError, match="QEMU has"):
        empty_images.bitmap_in(new.read_bytes()[: 4 << 16], size)
