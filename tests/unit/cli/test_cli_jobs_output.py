"""Tests the output of ``pvesr``."""

from __future__ import annotations

import time

from kvorum.cli.arguments import Presentation
from kvorum.cli.output import guests, jobs
from kvorum.cli.table import Table

PRESENTATION = Presentation()


def test_pvesr_list_is_in_the_known_columns_by_guest() -> None:
    rows = [
        {
            "id": "101-0",
            "guest": 101,
            "jobnum": 0,
            "target": "n3",
            "schedule": "*/5",
            "rate": 10,
            "disable": True,
        },
        {"id": "100-1", "guest": 100, "jobnum": 1, "target": "n2"},
    ]
    assert jobs.replications(rows, PRESENTATION) == (
        "JobID                Target                 Schedule  Rate  Enabled\n"
        "100-1                local/n2                   */15     -      yes\n"
        "101-0                local/n3                    */5    10       no\n"
    )


def test_pvesr_status_shows_how_the_last_run_ended() -> None:
    at = int(time.mktime((2026, 11, 28, 12, 0, 0, 0, 0, -1)))
    rows = [
        {"id": "100-0", "guest": 100, "jobnum": 0, "target": "n2", "last_sync": at, "next_sync": at + 60,
         "duration": 3.5},
        {"id": "100-1", "guest": 100, "jobnum": 1, "target": "n3", "error": "no space", "fail_count": 2},
        {"id": "100-2", "guest": 100, "jobnum": 2, "target": "n4", "pid": 77, "disable": True},
    ]  # fmt: skip
    lines = jobs.replication_status(rows, PRESENTATION).splitlines()
    assert [line.split()[0] for line in lines] == ["JobID", "100-0", "100-1", "100-2"]
    assert "2026-11-28_12:00:00  2026-11-28_12:01:00        3.5          0 OK" in lines[1]
    assert "pending" in lines[2]
    assert lines[2].endswith("2 no space")
    assert lines[3].split()[1] == "No"
    assert lines[3].endswith("SYNCING")


def test_pvesr_copies_names_each_origin_and_the_primary() -> None:
    rows = [
        {"copy": "disks", "kind": "disks", "node": "n2", "origin": "left", "lacks": "scsi1", "last": 1},
        {"kind": "primary", "node": "n1", "origin": "primary", "primary": 1},
        {"kind": "unknown", "node": "n1", "note": "offline", "recorded": "100-1"},
    ]
    assert [" ".join(line.split()) for line in jobs.copies(rows, PRESENTATION).splitlines()] == [
        "ID Kind Node Age Origin Remarks",
        "disks kept replica n2 - left on the node lacks scsi1; may be all that is left",
        "- present disks n1 - the guest's disks",
        "- unknown n1 - - offline; has 100-1",
    ]


def test_leftovers_have_one_line_for_all_copies_of_a_vm() -> None:
    rows = [{"why": why} for why in ("copies of 100", "a lock", "copies of 100")]
    assert guests.leftovers(rows, PRESENTATION) == "copies of 100\na lock\n"


def test_a_short_form_of_a_command_survives_a_longer_command() -> None:
    names = [Table.load().find("pvesr", [word])[0].name for word in ("del", "clo", "delete-")]
    assert names == ["delete", "clone-copy", "delete-copy"]
