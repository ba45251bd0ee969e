"""Tests that a power cut at any step of a guest operation leaves the guest in the old or the new state.

The operations are clone, template, disk move, snapshot, snapshot deletion, rollback, hibernation and resume.
The guest must keep its disks' contents and be unlocked, and no leftovers may remain.

An uninterrupted run of each operation finds the points at which the power can be cut. CI runs three cases,
chosen by a seed. The test prints the seed, and KVORUM_WALK_SEED sets it. With KVORUM_SOAK=1, all cases run.
"""

from __future__ import annotations

import os
import random
import time
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

import pytest
from depth import thorough
from guest_walk import CHANGES, Case, Walk
from lab_cluster import Cluster

from kvorum.lab.plan import Plan

if TYPE_CHECKING:
    from kvorum.lab import Lab

SOAK = bool(os.environ.get("KVORUM_SOAK"))
SEED = int(os.environ.get("KVORUM_WALK_SEED") or (random.randrange(1 << 32) if SOAK else 3))
ONLY = os.environ.get("KVORUM_WALK_ONLY", "")
"""Only cases whose name contains this text are run."""
PART, _, PARTS = (os.environ.get("KVORUM_WALK_PART") or "1/1").partition("/")
"""Splits a long run: ``2/3`` runs the second third of each operation's cases."""
SAMPLED = 3


@pytest.fixture(scope="module")
def walk(make_module_lab: Callable[[Plan], Lab]) -> Walk:
    return Walk(Cluster(make_module_lab(Plan(1, lossy=True))))


def run_cases(walk: Walk, cases: Iterable[Case]) -> None:
    for case in cases:
        start = time.monotonic()
        print(f"seed {SEED}: {case}", flush=True)
        outcome = walk.run_case(case)
        print(f"  {time.monotonic() - start:.1f} s: {outcome}", flush=True)


@pytest.mark.skipif(SOAK or bool(ONLY), reason="the other test runs the cases")
@pytest.mark.timeout(300)
@thorough
def test_a_sample_of_power_cuts_leaves_the_guest_consistent(walk: Walk) -> None:
    run_cases(walk, walk.sample(SEED, SAMPLED))


@pytest.mark.skipif(not (SOAK or ONLY), reason="KVORUM_SOAK=1 runs all cases")
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.timeout(3600)
def test_every_power_cut_leaves_the_guest_consistent(walk: Walk, change: str) -> None:
    cases = [case for case in walk.all_cases(change) if ONLY in str(case)]
    first, after = (len(cases) * part // int(PARTS) for part in (int(PART) - 1, int(PART)))
    cases = cases[first:after]
    print(f"{first + 1} to {after} of {len(walk.all_cases(change))}", flush=True)
    if not cases:
        pytest.skip("no case of this change is selected")
    run_cases(walk, cases)
