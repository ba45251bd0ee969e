"""Tests how ``pvesr status`` shows the state of a replica."""

from __future__ import annotations

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.jobs import replication_status

UNUSABLE = "the replica is unusable, because node n3 is offline"
ROWS = [
    {"id": "100-0", "target": "n2", "replica_text": "the replica has everything"},
    {"id": "100-1", "target": "n3", "replica_text": UNUSABLE, "error": UNUSABLE},
]


def states(*, verbose: bool) -> list[str]:
    text = replication_status(ROWS, Presentation(header=False, verbose=verbose))
    return [line.split(maxsplit=7)[7] for line in text.splitlines()]


def test_scripts_get_a_plain_ok_and_people_get_the_state_of_the_replica() -> None:
    assert states(verbose=False) == ["OK", UNUSABLE]
    assert states(verbose=True) == ["OK (the replica has everything)", UNUSABLE]


def test_the_error_of_a_failing_job_is_shown_once() -> None:
    row = {"id": "100-0", "error": "no space", "replica_text": f"{UNUSABLE}; job 100-0 fails: no space"}
    text = replication_status([row], Presentation(header=False, verbose=True))
    assert text.rstrip().endswith(f" no space ({UNUSABLE})")
