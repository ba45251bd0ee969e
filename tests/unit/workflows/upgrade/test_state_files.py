"""Tests the way from the files of Kvorum 0.5 to the index of states."""

import contextlib
import itertools
import json

import pytest
from memory_store import MemoryStore

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.replication.records.indexes import Indexes, LastStateClaims, ReplicaClaims
from kvorum.replication.records.replica import UNDO_S
from kvorum.workflows.upgrade.service import Upgrade

COPY, ASIDE, DISK = (f"local:100/vm-100-{rest}.qcow2" for rest in ("replica-0-a", "replica-0-b", "disk-1"))


def old_replica(job, volume):
    points = [{"id": "u", "at": 5, "config": "lock: rollback\n"}, {"id": "n", "at": 6}]
    return {
        "job": job, "vmid": 100, "guest": "g", "volumes": {"scsi0": [volume, 1]}, "made": [volume],
        "points": [point | {"disks": {"scsi0": volume}} for point in points],
    }  # fmt: skip


OLD_FILES = {
    "replicas/100-0.json": old_replica("100-0", COPY),
    "replicas/100-900.json": old_replica("100-900", ASIDE) | {"abandoned": True},
    "last-states/100-s.json": {
        "vmid": 100, "job": "100-0", "snapshot": "s", "volumes": {"scsi0": COPY, "scsi1": DISK},
        "has_tenures": True,
    },
}  # fmt: skip


class PowerLost(BaseException):
    pass


def write_old_files(state):
    for name, record in OLD_FILES.items():
        (state / name).parent.mkdir(parents=True, exist_ok=True)
        (state / name).write_text(json.dumps(record))


def start(state):
    """Does what the daemon's start does, and returns the guest's index."""
    Upgrade.begin(MemoryStore("n1"), state)
    return Indexes(state).of(100)


async def claims(state):
    """Returns the volumes that a starting daemon protects."""
    claimants = Upgrade.begin(MemoryStore("n1"), state).claimants
    claimants += [ReplicaClaims(Indexes(state)), LastStateClaims(Indexes(state))]
    return {claim.name for claimant in claimants for claim in await claimant.claims(())}


def outrank(state):
    """Marks the index as 0.6 does while the old files count."""
    path = state / "states/100.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | {"has_old_files": True}))


def files(state):
    return {str(path.relative_to(state)) for path in state.glob("*/*")}


@contextlib.contextmanager
def losing_power(after):
    steps = itertools.count()

    def counted(function):
        def step(*arguments):
            if next(steps) == after:
                raise PowerLost
            function(*arguments)

        return step

    with pytest.MonkeyPatch.context() as patch, contextlib.suppress(PowerLost):
        patch.setattr(durable, "write", counted(durable.write))
        patch.setattr(durable, "remove", counted(durable.remove))
        yield


def test_the_old_files_open_whole(tmp_path):
    write_old_files(tmp_path)
    stored = start(tmp_path)
    assert [each.all_volumes for each in stored.records.replicas] == [(COPY,), (ASIDE,)]
    assert [point.until for point in stored.records.replica("100-0").points] == [5 + UNDO_S, 0]
    assert stored.records.last_states[0].all_volumes == [COPY, DISK]
    assert stored.index.is_expendable(COPY) and not stored.index.is_expendable(DISK)
    assert files(tmp_path) == {"states/100.json"}


@pytest.mark.parametrize("has_index", [False, True], ids=["from 0.5", "from 0.6 beside 0.5"])
@pytest.mark.parametrize("steps", range(4))
@pytest.mark.parametrize("later_steps", range(4))
def test_the_migration_survives_two_power_cuts_at_any_steps(tmp_path, has_index, steps, later_steps):
    write_old_files(tmp_path / "whole")
    expected = start(tmp_path / "whole").index
    state = tmp_path / "cut"
    write_old_files(state)
    if has_index:
        start(state)
        outrank(state)
        write_old_files(state)
    for count in (steps, later_steps):
        with losing_power(count):
            start(state)
    assert start(state).index == expected and files(state) == {"states/100.json"}


def test_what_0_5_has_changed_after_a_downgrade_outranks_the_index(tmp_path):
    write_old_files(tmp_path)
    start(tmp_path)
    outrank(tmp_path)
    record = OLD_FILES["replicas/100-0.json"]
    (tmp_path / "replicas/100-0.json").write_text(json.dumps(record | {"points": record["points"][1:]}))
    (replica,) = start(tmp_path).records.replicas
    assert [point.id for point in replica.points] == ["n"]


def test_an_outranked_index_ends_if_0_5_has_removed_all_records(tmp_path):
    write_old_files(tmp_path)
    start(tmp_path)
    outrank(tmp_path)
    assert not start(tmp_path).records.replicas and not files(tmp_path)


@pytest.mark.parametrize("name", [*OLD_FILES, "states/100.json"])
async def test_a_damaged_file_keeps_its_volumes_and_is_taken_in_after_its_repair(tmp_path, name, caplog):
    write_old_files(tmp_path)
    if name not in OLD_FILES:
        start(tmp_path)
        outrank(tmp_path)
        write_old_files(tmp_path)
    text = (tmp_path / name).read_text()
    (tmp_path / name).write_text(text[:-1])
    assert await claims(tmp_path) >= {COPY, ASIDE, DISK} and name in caplog.text
    (tmp_path / name).write_text(text)
    records = start(tmp_path).records
    assert (len(records.replicas), len(records.last_states), files(tmp_path)) == (2, 1, {"states/100.json"})


async def test_a_repaired_file_replaces_no_newer_replica_and_keeps_its_volume(tmp_path):
    write_old_files(tmp_path)
    before = start(tmp_path).records
    older = "local:100/vm-100-replica-0-c.qcow2"
    (tmp_path / "replicas/100-0.json").write_text(json.dumps(old_replica("100-0", older)))
    assert older in await claims(tmp_path)
    assert start(tmp_path).records == before


def test_the_daemon_does_not_start_if_the_index_cannot_be_written(tmp_path):
    write_old_files(tmp_path)
    (tmp_path / "states").symlink_to("missing/folder")
    with pytest.raises(KvorumError, match="can't migrate the files of an earlier release"):
        start(tmp_path)
    assert files(tmp_path) == {*OLD_FILES}
