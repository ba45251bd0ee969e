"""Tests the index of states."""

import pytest
from msgspec.structs import replace
from permits import ANYTHING

from kvorum.core.ids import VolumeId
from kvorum.core.intents import Unreadable
from kvorum.core.keep import rules
from kvorum.core.keep.permit import NOTHING, NotPermitted, Thing
from kvorum.replication.records.index import LastState
from kvorum.replication.records.indexes import Indexes, LastStateClaims, ReplicaClaims
from kvorum.replication.records.replica import Point, Replica

COPY = "local:100/vm-100-replica-0-a.qcow2"
NEW = "local:100/vm-100-disk-0.qcow2"


@pytest.fixture
def indexes(tmp_path):
    point = Point(id="n", at=6, disks={"scsi0": COPY})
    replica = Replica(job="100-0", vmid=100, guest="g", all_volumes=(COPY,), points=(point,))
    state = LastState(vmid=100, job="100-0", snapshot="s", volumes={"scsi0": COPY})
    indexes = Indexes(tmp_path)
    indexes.edit(100, lambda index: index.with_records([replica], [state]), NOTHING)
    return indexes


async def test_a_rename_changes_only_the_table_of_volumes(indexes, tmp_path):
    before = indexes.of(100).index
    await ReplicaClaims(indexes).follow_rename(VolumeId.parse(COPY), VolumeId.parse(NEW))
    after = Indexes(tmp_path).of(100)
    assert after.index.records == before.records
    assert after.records.replica("100-0").newest.disks == {"scsi0": NEW}
    assert after.records.last_states[0].volumes["scsi0"] == NEW


async def test_a_damaged_index_stays_and_claims_its_volumes_until_it_is_repaired(indexes):
    path = indexes.path(100)
    text = path.read_text()
    path.write_text(text[:-1])
    with pytest.raises(Unreadable, match=path.name):
        indexes.replica("100-0")
    with pytest.raises(Unreadable, match=path.name):
        indexes.edit(100, lambda index: index.without_replica("100-0"), NOTHING)
    claims = await LastStateClaims(indexes).claims(())
    assert COPY in {claim.name for claim in claims if str(path) in claim.reason}
    path.write_text(text)
    assert indexes.replica("100-0").all_volumes == (COPY,)


def test_a_guest_without_states_has_no_file(indexes):
    indexes.edit(100, lambda index: index.with_records((), ()), ANYTHING)
    assert not indexes.path(100).exists() and not indexes.all()


@pytest.mark.parametrize(
    ("change", "name"),
    [
        (lambda index: index.without_replica("100-0"), "replica-n"),
        (lambda index: index.with_replica(replace(index.named().replica("100-0"), points=())), "replica-n"),
        (lambda index: index.without_last_state(index.records.last_states[0].id), "s"),
    ],
)
def test_an_index_loses_a_state_only_for_a_permit_that_names_it(indexes, change, name):
    before = indexes.path(100).read_text()
    with pytest.raises(NotPermitted, match=f"'{name}' of guest 100 stays"):
        indexes.edit(100, change, rules.named([Thing.of_state(100, "other"), Thing.of_state(101, name)]))
    assert indexes.path(100).read_text() == before
    indexes.edit(100, change, rules.named([Thing.of_state(100, name)]))
    assert Thing.of_state(100, name) not in indexes.of(100).records.states()


def test_a_state_that_passes_to_another_job_needs_no_permit(indexes):
    aside = replace(indexes.replica("100-0"), job="100-900")
    indexes.edit(100, lambda index: index.with_replica(aside).without_replica("100-0"), NOTHING)
    assert indexes.of(100).records.replicas == (aside,)
