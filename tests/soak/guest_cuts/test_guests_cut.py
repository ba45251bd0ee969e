"""Tests that a power cut at any step of a guest operation leaves the guest in the old or the new state.

The operations are clone, template, disk move, snapshot, snapshot deletion, rollback, hibernation and resume.
The guest must keep its disks' contents and be unlocked, and no leftovers may remain.

An uninterrupted run of each operation finds the points at which the power can be cut.
The test prints its seed, and KVORUM_WALK_SEED sets it. With KVORUM_WALK_SHARE=1, all cases run.
"""

from __future__ import annotations

import math
import os
import random
import time
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

import pytest
from depth import SOAK
from guest_walk import CHANGES, Case, Walk
from lab_cluster import Cluster

from kvorum.devtools.lab.plan import Plan

if TYPE_CHECKING:
    from kvorum.devtools.lab import Lab

SEED = int(os.environ.get("KVORUM_WALK_SEED") or (random.randrange(1 << 32) if SOAK else 3))
ONLY = os.environ.get("KVORUM_WALK_ONLY", "")
"""Only cases whose name contains this text are run."""
SHARE = float(os.environ.get("KVORUM_WALK_SHARE") or (1 if ONLY else 0.3 if SOAK else 0.01))
"""The share of each change's cases that the seed chooses, but at least one. All cases take hours."""


@pytest.fixture(scope="module")
def walk(make_module_lab: Callable[[Plan], Lab]) -> Walk:
    return Walk(Cluster(make_module_lab(Plan(1, lossy=True))))


def run_cases(walk: Walk, cases: Iterable[Case]) -> None:
    for case in cases:
        start = time.monotonic()
        print(f"seed {SEED}: {case}", flush=True)
        outcome = walk.run_case(case)
        print(f"  {time.monotonic() - start:.1f} s: {outcome}", flush=True)


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.timeout(3600)
def test_a_power_cut_leaves_the_guest_consistent(walk: Walk, change: str) -> None:
    cases = [case for case in walk.all_cases(change) if ONLY in str(case)]
    if not cases:
        pytest.skip("no case of this change is selected")
    run_cases(walk, random.Random(SEED).sample(cases, math.ceil(len(cases) * SHARE)))
