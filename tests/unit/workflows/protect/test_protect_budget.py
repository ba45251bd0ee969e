"""Tests that "Protect" plans what fits, and incremental backups where they are possible."""

from __future__ import annotations

import os
import random
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from kvorum.core.guest_types import GuestType
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import Verdict, local_disks
from kvorum.storage import prune
from kvorum.storage.model import StorageStatus
from kvorum.storage.space import BESIDE_DISKS, reserve_bytes
from kvorum.workflows.protect import sampler
from kvorum.workflows.protect.budget import Room, growth_bytes
from kvorum.workflows.protect.facts import ClusterFacts, GuestFacts, Storage, Surveyed
from kvorum.workflows.protect.model import RETENTION, Choices, GuestPlan, Plan
from kvorum.workflows.protect.plan import plan

GB, MIB, TWO, THREE = 10**9, 1 << 20, ("n1", "n2"), ("n1", "n2", "n3")
INCREMENTAL = Choices(is_incremental=True)


def vm(vmid: int, node: str, data_gb: int, nodes: Sequence[str] = TWO) -> GuestFacts:
    """Returns a guest whose data compresses to half."""
    volume, size = f"local:{vmid}/vm-{vmid}-disk-0.raw", data_gb * GB
    config = parse_config(vmid, f"scsi0: {volume},size={size}\n", GuestType.VM.config_path(node, vmid))
    return GuestFacts(
        config, node, local_disks(config, set()),
        failovers={other: Verdict(config, ()) for other in nodes if other != node},
        storages=[Storage("local", is_shared=False, nodes=tuple(nodes), repository="/vz/dump/restic")],
        surveyed=Surveyed(data_bytes=size, compressed_bytes=size // 2, disk_bytes={volume: size}),
    )  # fmt: skip


def servers(guests: Sequence[GuestFacts], nodes: Sequence[str] = TWO, **filled_gb: int) -> ClusterFacts:
    """Returns servers of 2 TB that hold the guests' disks, and other data."""
    rooms = {}
    for node in nodes:
        sizes = [guest.surveyed.data_bytes for guest in guests if guest.node == node]
        used = sum(sizes) + filled_gb.get(node, 0) * GB
        status = StorageStatus(total=2000 * GB, used=used, avail=2000 * GB - used)
        rooms[node, "local"] = Room(status, f"{node} sda", largest_bytes=max(sizes, default=0))
    return ClusterFacts(dict.fromkeys(nodes, 64), {}, (), (), lambda path, privilege: True, 0, rooms=rooms)


def pair(data_gb: int, choices: Choices) -> Plan:
    guests = [vm(100, "n1", data_gb), vm(101, "n2", data_gb)]
    return plan(guests, servers(guests), choices)


def job(guest: GuestPlan) -> dict[str, str]:
    return next(step.settings for step in guest.backup.steps if step.kind == "schedule")


def kinds(guest: GuestPlan) -> list[str]:
    return [step.kind for step in guest.backup.steps]


def test_two_servers_with_400_gb_each_get_tested_incremental_backups_on_both() -> None:
    result = pair(400, INCREMENTAL)
    for guest in result.guests:
        assert kinds(guest) == ["add-storage", "schedule", "back-up", "test"] and not guest.backup.warnings
        assert guest.backup.steps[0].settings == {
            "storage": "local-restic", "type": "restic", "repository": "/vz/dump/restic",
            "own-password": "1",
        }  # fmt: skip
        wanted = {"storage": "local-restic", "second-node": "auto", "prune-backups": RETENTION}
        assert job(guest).items() >= (wanted | {"restore-test": "1", "restore-test-days": "30"}).items()
        assert "restore-test" not in guest.backup.steps[2].settings
        assert [each.code for each in guest.replica.warnings] == ["no-room-for-history"]
    assert [(each.node, each.need // GB, each.fits) for each in result.space] == [(n, 600, True) for n in TWO]


def test_with_500_gb_each_they_keep_both_places_and_lose_only_the_tests() -> None:
    for guest in pair(500, INCREMENTAL).guests:
        assert (job(guest)["prune-backups"], job(guest)["second-node"]) == (RETENTION, "auto")
        assert "restore-test" not in job(guest) and "test" not in kinds(guest)
        (caution,) = guest.backup.warnings
        assert caution.code == "no-room-for-restore"
        assert (
            f"465.7 GiB are needed, and storage 'local' on {guest.node} has room for 228.8" in caution.message
        )


@pytest.mark.parametrize("data_gb", [400, 500])
def test_full_archives_fit_for_one_of_them_and_the_option_is_named(data_gb: int) -> None:
    first, second = pair(data_gb, Choices()).guests
    caution, obstacle = first.backup.warnings[0], second.backup.obstacle
    assert (job(first)["prune-backups"], caution.code) == ("keep-last=2", "shorter-retention")
    assert obstacle is not None and obstacle.shortage is not None
    assert (obstacle.code, obstacle.shortage.need) == ("no-room-for-backups", 3 * data_gb * GB // 2)
    assert "--incremental 1" in caution.message and "--incremental 1" in obstacle.message
    assert [step.kind for step in second.steps()] == ["add-job", "replicate", "manage"]


@pytest.mark.parametrize(
    ("data_gb", "choices", "retentions"),
    [
        (50, INCREMENTAL, {RETENTION: 20}),
        (20, Choices(), {"keep-last=3,keep-weekly=2": 16, RETENTION: 4}),
        (30, Choices(), {"keep-last=2": 10, "keep-last=3,keep-weekly=2": 10}),
    ],
)
def test_none_of_twenty_guests_goes_without_backups_for_the_retention_of_another(
    data_gb: int, choices: Choices, retentions: dict[str, int]
) -> None:
    guests = [vm(100 + index, TWO[index % 2], data_gb) for index in range(20)]
    result = plan(guests, servers(guests), choices)
    assert Counter(job(guest)["prune-backups"] for guest in result.guests) == retentions
    assert all(each.fits for each in result.space)


@pytest.mark.parametrize("seed", range(20))
def test_no_plan_promises_more_than_a_node_has(seed: int) -> None:
    chance = random.Random(seed)
    guests = [vm(100 + index, chance.choice(THREE), chance.randint(1, 200), THREE) for index in range(20)]
    cluster = servers(guests, THREE)
    result, taken = plan(guests, cluster, Choices(is_incremental=bool(seed % 2))), Counter[str | None]()
    for facts, guest in zip(guests, result.guests, strict=True):
        for step in (step for step in guest.steps() if step.kind == "add-job"):
            taken[step.settings["target"]] += facts.surveyed.data_bytes * (
                1 + ("prune-points" in step.settings)
            )
    assert result.space
    for space in result.space:
        status = cluster.rooms[space.node or "", "local"].status
        assert taken[space.node] + space.need + BESIDE_DISKS * reserve_bytes(status) <= status.avail


def test_a_guest_that_is_protected_later_leaves_the_space_that_an_earlier_job_will_need() -> None:
    guests = [vm(100, "n1", 400), vm(101, "n2", 400)]
    cluster = servers(guests, n1=200, n2=600)  # VM 100 has its replica, and its first backup on both nodes
    growth = growth_bytes([200 * GB], prune.parse("keep-last=2"), deduplicates=False)
    rooms = {place: replace(room, growth_bytes=growth) for place, room in cluster.rooms.items()}
    (later,) = plan(guests[1:], replace(cluster, rooms=rooms), Choices()).guests
    together = pair(400, Choices()).guests[1]
    assert (later.backup, later.replica.state) == (together.backup, together.replica.state)


def test_backups_grow_only_until_their_retention_is_reached() -> None:
    rules = prune.parse(RETENTION)
    assert [growth_bytes([100] * count, rules, False) for count in (1, 14, 20)] == [1400, 100, 0]
    assert [growth_bytes(sizes, rules, True) for sizes in ([100], [100, 1, 1], [1] * 14)] == [50, 48, 0]
    assert growth_bytes([100], {}, False) == 0


def test_a_plan_that_takes_the_room_for_another_guests_restore_says_so() -> None:
    guests = [vm(100, "n1", 900), vm(101, "n2", 200)]
    (small,) = plan(guests[1:], servers(guests), INCREMENTAL).guests
    assert [(each.code, each.value) for each in small.backup.warnings] == [("takes-restore-room", "n1")]
    assert "test" in kinds(small)


def test_a_replica_and_the_second_copies_go_to_a_node_that_has_room() -> None:
    guests = [vm(100, "n1", 100, THREE)]
    (guest,) = plan(guests, servers(guests, THREE, n2=1990), INCREMENTAL).guests
    assert (guest.targets, guest.replica.steps[0].settings["target"]) == (["n3", "n2"], "n3")
    assert (job(guest)["second-node"], guest.backup.steps[-2].holders) == ("n3", ["n1", "n3"])
    for full, choices in (({"n2": 1990, "n3": 1990}, Choices()), ({"n2": 1990}, Choices(target="n2"))):
        obstacle = plan(guests, servers(guests, THREE, **full), choices).guests[0].replica.obstacle
        assert obstacle is not None and obstacle.code == "no-room-for-replica"
        assert "93.1 GiB are needed, and storage 'local' on n2 has room for 5.3 GiB" in obstacle.message


@pytest.mark.parametrize(("pool", "state"), [("sda", "blocked"), ("sdb", "chosen")])
def test_two_storages_on_one_file_system_share_their_space(pool: str, state: str) -> None:
    guest = replace(vm(100, "n1", 600), storages=[Storage("other", is_shared=False, nodes=TWO)])
    cluster = servers([guest], n2=600)
    others = {(node, "other"): replace(cluster.rooms[node, "local"], pool=f"{node} {pool}") for node in TWO}
    result = plan([guest], replace(cluster, rooms={**cluster.rooms, **others}), Choices())
    assert result.guests[0].backup.state == state


def test_settled_choices_stay_although_the_space_has_gone() -> None:
    guests = [vm(100, "n1", 100)]
    choices = Choices(target="n2", retention=RETENTION, is_settled=True)
    (guest,) = plan(guests, servers(guests, n1=1890, n2=1990), choices).guests
    assert guest.replica.state == "chosen" and "test" in kinds(guest)


@pytest.mark.parametrize(
    ("facts", "code"),
    [
        ({"may": lambda path, privilege: privilege != "Datastore.Allocate"}, "full-by-right"),
        ({"may": lambda path, privilege: path != "/storage/local-restic"}, "full-by-right"),
        ({"without_restic": frozenset({"n2"})}, "full-by-program"),
        ({"storage_ids": frozenset({"local-restic"})}, "full-by-name"),
        ({"without_dump": frozenset({"local"})}, "full-by-kind"),
    ],
)
def test_where_incremental_backups_are_not_possible_the_job_writes_archives(
    facts: dict[str, Any], code: str
) -> None:
    guests = [vm(100, "n1", 10)]
    (guest,) = plan(guests, replace(servers(guests), **facts), INCREMENTAL).guests
    assert (guest.backup.state, job(guest)["storage"], kinds(guest)[0]) == ("chosen", "local", "schedule")
    assert [each.code for each in guest.backup.warnings] == [code]
    assert "restore-test" in job(guest)


def test_the_restic_storage_is_reused_and_a_lone_node_gets_one_too() -> None:
    guest, restic = vm(100, "n1", 10), Storage("local-restic", False, True, nodes=TWO, base="local")
    guest = replace(guest, storages=[*guest.storages, restic])
    cluster = replace(servers([guest]), may=lambda path, privilege: privilege != "Datastore.Allocate")
    for choices, storage in (
        (INCREMENTAL, "local-restic"),
        (replace(INCREMENTAL, storage="local"), "local-restic"),
        (Choices(), "local"),
    ):
        (planned,) = plan([guest], cluster, choices).guests
        assert (kinds(planned)[0], job(planned)["storage"]) == ("schedule", storage)
        assert job(planned)["second-node"] == "auto"
    alone = [vm(100, "n1", 10, ["n1"])]
    (planned,) = plan(alone, servers(alone, ["n1"]), INCREMENTAL).guests
    assert job(planned)["storage"] == "local-restic" and "second-node" not in job(planned)
    assert [(each.code, each.value) for each in planned.backup.warnings] == [("same-storage", "local")]


@pytest.mark.parametrize("gap", ["none", "holes", "zeroes"])
@pytest.mark.parametrize("run_bytes", [4096, MIB // 2])
def test_samples_tell_the_size_of_data_that_compresses_to_half(
    tmp_path: Path, gap: str, run_bytes: int
) -> None:
    chance, path = random.Random(1), tmp_path / "disk"
    with path.open("wb") as disk:
        for _ in range(8):
            disk.write(
                b"".join(chance.randbytes(run_bytes) + b"x" * run_bytes for _ in range(MIB // run_bytes))
            )
            disk.write(bytes(2 * MIB if gap == "zeroes" else 0))
            disk.seek(2 * MIB if gap == "holes" else 0, os.SEEK_CUR)
    assert sampler.compressed_bytes(str(path)) == pytest.approx(8 * MIB, rel=0.15)


def test_samples_say_nothing_about_a_disk_that_is_almost_empty(tmp_path: Path) -> None:
    (path := tmp_path / "disk").write_bytes(b"x" * MIB)
    os.truncate(path, 1 << 30)
    assert sampler.compressed_bytes(str(path)) is None
