"""Tests where a backup by hand goes."""

from __future__ import annotations

from kvorum.backup.jobs.by_hand import BackupPlan, Guest, Storage, plan

STORAGES = [
    Storage("local", is_shared=False, answers=True),
    Storage("dead", is_shared=True, answers=False),
    Storage("away", is_shared=True, answers=True),
    Storage("nas", is_shared=True, answers=True),
]
COPIES = {"second-node": "auto", "offsite-storage": "away"}
COPYING = {"storage": "local", "prune-backups": "keep-last=1", **COPIES}


def planned(*jobs: dict[str, str], chosen: str = "", barred: str = "") -> BackupPlan:
    return plan([Guest(100, "n1", jobs)], STORAGES, chosen, lambda storage: storage != barred)


def test_the_storage_of_the_job_comes_first_and_then_a_shared_one_that_answers() -> None:
    assert planned().storages == ["away", "nas", "local", "dead"]
    assert planned({"storage": "nas"}).storage == "nas"
    assert planned(COPYING).storages == ["local", "nas", "away", "dead"], "off site is only for copies"
    assert planned(COPYING, barred="local").storages == ["nas", "away", "dead"]
    assert plan([Guest(100, "n1", [])], [], "", bool) == BackupPlan(storage="", storages=[], runs=[])


def test_a_backup_goes_to_the_places_of_the_job_that_has_the_most_and_prunes_in_none() -> None:
    made = planned({"storage": "nas"}, {"storage": "local"}, COPYING)
    assert (made.storage, made.runs[0].copies, made.runs[0].barred) == ("local", COPIES | {"remove": "0"}, [])
    assert planned(COPYING, chosen="nas").runs[0].copies == {}


def test_a_place_that_the_user_may_not_write_to_is_named_and_left_out() -> None:
    (run,) = planned(COPYING, barred="away").runs
    assert (run.copies, run.barred) == ({"second-node": "auto", "remove": "0"}, ["offsite"])
    (run,) = planned({"storage": "local", "second-storage": "nas"}, barred="nas").runs
    assert (run.copies, run.barred) == ({}, ["second"])


def test_guests_share_a_run_if_they_have_the_same_node_and_places() -> None:
    guests = [Guest(100, "n1", [COPYING]), Guest(101, "n1", []), Guest(102, "n1", [COPYING])]
    runs = plan([*guests, Guest(103, "n2", [COPYING])], STORAGES, "", bool).runs
    assert [(run.node, run.vmids) for run in runs] == [("n1", [100, 102]), ("n1", [101]), ("n2", [103])]
