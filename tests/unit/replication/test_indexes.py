"""Tests the index of states, and its way from and back to the files of Kvorum 0.5."""

import contextlib
import itertools
import json

import pytest
from msgspec.structs import replace

from kvorum.core import durable
from kvorum.core.ids import VolumeId
from kvorum.core.intents import Unreadable
from kvorum.replication.records.indexes import Indexes, LastStateClaims, ReplicaClaims
from kvorum.replication.records.replica import UNDO_S

COPY, ASIDE, DISK = (f"local:100/vm-100-{rest}.qcow2" for rest in ("replica-0-a", "replica-0-b", "disk-1"))
NEW = "local:100/vm-100-disk-0.qcow2"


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


def upgraded(state):
    for name, record in OLD_FILES.items():
        (state / name).parent.mkdir(parents=True, exist_ok=True)
        (state / name).write_text(json.dumps(record))
    return Indexes(state)


def files(state):
    return {str(path.relative_to(state)) for path in state.glob("*/*")}


async def rename(indexes):
    await ReplicaClaims(indexes).follow_rename(VolumeId.parse(COPY), VolumeId.parse(NEW))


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
    stored = upgraded(tmp_path).of(100)
    assert [each.all_volumes for each in stored.records.replicas] == [(COPY,), (ASIDE,)]
    assert [point.until for point in stored.records.replica("100-0").points] == [5 + UNDO_S, 0]
    assert stored.records.last_states[0].all_volumes == [COPY, DISK]
    assert stored.index.is_expendable(COPY) and not stored.index.is_expendable(DISK)


async def test_a_rename_changes_only_the_table_of_volumes(tmp_path):
    (indexes := upgraded(tmp_path)).migrate()
    before = indexes.of(100).index
    await rename(indexes)
    after = Indexes(tmp_path).of(100)
    assert after.index.records == before.records
    assert after.records.replica("100-0").newest.disks == {"scsi0": NEW}
    assert after.records.last_states[0].volumes["scsi0"] == NEW


async def test_a_node_can_go_back_to_the_last_release_and_forward_again(tmp_path):
    await rename(upgraded(tmp_path))
    path = tmp_path / "replicas/100-0.json"
    record = json.loads(path.read_text())
    assert record["made"] == [NEW] and NEW in (tmp_path / "last-states/100-s.json").read_text()
    path.write_text(json.dumps(record | {"points": record["points"][1:]}))
    (tmp_path / "replicas/100-900.json").unlink()
    (replica,) = Indexes(tmp_path).of(100).records.replicas
    assert [point.id for point in replica.points] == ["n"]


@pytest.mark.parametrize("steps", range(5))
@pytest.mark.parametrize("later_steps", range(6))
def test_the_migration_survives_a_power_cut_at_each_step(tmp_path, steps, later_steps):
    before = upgraded(tmp_path).of(100).records
    with losing_power(steps):
        Indexes(tmp_path).migrate()
    assert Indexes(tmp_path).of(100).records == before
    changed = replace(before.replicas[0], source="n2")
    allowed = [replace(before, replicas=(changed, before.replicas[1])), before]
    with losing_power(later_steps):
        Indexes(tmp_path).edit(100, lambda index: index.with_replica(changed))
        allowed.pop()
    Indexes(tmp_path).migrate()
    assert Indexes(tmp_path).of(100).records in allowed and files(tmp_path) == {"states/100.json"}


@pytest.mark.parametrize("steps", range(6))
async def test_no_step_of_the_migration_lets_a_volume_go(tmp_path, steps):
    async def protection():
        indexes = Indexes(tmp_path)
        claims = [*await ReplicaClaims(indexes).claims(()), *await LastStateClaims(indexes).claims(())]
        return {(each.holder, each.name, indexes.of(100).index.is_expendable(each.name)) for each in claims}

    upgraded(tmp_path)
    before = await protection()
    assert {name for _, name, _ in before} == {COPY, ASIDE, DISK}
    with losing_power(steps):
        Indexes(tmp_path).migrate()
    assert await protection() == before
    Indexes(tmp_path).migrate()
    assert await protection() == before


@pytest.mark.parametrize("name", ["states/100.json", "replicas/100-0.json"])
async def test_a_damaged_file_stays_and_claims_its_volumes_until_it_is_repaired(tmp_path, name):
    indexes = upgraded(tmp_path)
    if name.startswith("states"):
        indexes.migrate()
    text = (tmp_path / name).read_text()
    (tmp_path / name).write_text(text[:-1])
    indexes.migrate()
    with pytest.raises(Unreadable, match=name):
        indexes.replica("100-0")
    assert COPY in {claim.name for claim in await LastStateClaims(indexes).claims(()) if name in claim.reason}
    (tmp_path / name).write_text(text)
    assert indexes.replica("100-0").all_volumes == (COPY,)


def test_a_guest_without_states_has_no_file(tmp_path):
    upgraded(tmp_path).edit(100, lambda index: index.with_records((), ()))
    assert not files(tmp_path)
