"""Runs the ledger's walk (``tests/shared/ledger_walk.py``) on directories, with one seed after the other.

KVORUM_WALK_SEED names the first seed, KVORUM_WALK_STEPS the length of each walk, and KVORUM_WALK_SECONDS the
time after which no further walk begins. Every third seed has containers.
"""

from __future__ import annotations

import itertools
import os
import shutil
import time

import pytest
from ledger_walk import walk
from plain_containers import needs_mounts, plain_runner  # noqa: F401
from three_nodes import running_cluster

FIRST = int(os.environ.get("KVORUM_WALK_SEED") or 100)
STEPS = int(os.environ.get("KVORUM_WALK_STEPS") or 150)
SECONDS = float(os.environ.get("KVORUM_WALK_SECONDS") or 1800)


@needs_mounts
@pytest.mark.timeout(SECONDS + 30 * STEPS)
@pytest.mark.usefixtures("plain_runner")
async def test_no_mark_is_lost(
    tmp_path_factory: pytest.TempPathFactory, caplog: pytest.LogCaptureFixture
) -> None:
    end, steps = time.monotonic() + SECONDS, 0
    for seed in itertools.count(FIRST):
        caplog.clear()
        async with running_cluster(root := tmp_path_factory.mktemp("c")) as cluster:
            steps += (await walk(cluster, caplog.records, seed, containers=seed % 3 == 2, steps=STEPS)).steps
        shutil.rmtree(root)
        print(f"the seeds {FIRST} to {seed} have passed with {steps} steps")
        if time.monotonic() > end:
            break
