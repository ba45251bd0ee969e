"""Tests that a cluster change is fully applied or reverted after a power cut or a partition at any step.

The fault hits either of the two nodes involved, and a retry must work. CI runs three cases, chosen by a seed.
The test prints the seed, and KVORUM_WALK_SEED sets it. With KVORUM_SOAK=1, all cases run, and a random seed
decides which faults last until the command ends.
"""

from __future__ import annotations

import os
import random
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

import pytest
from change_cases import CHANGES, Case, all_cases, sample
from change_walk import Walk
from depth import thorough
from lab_cluster import Cluster

from kvorum.lab.plan import Plan

if TYPE_CHECKING:
    from kvorum.lab import Lab

SOAK = bool(os.environ.get("KVORUM_SOAK"))
SEED = int(os.environ.get("KVORUM_WALK_SEED") or (random.randrange(1 << 32) if SOAK else 3))
ONLY = os.environ.get("KVORUM_WALK_ONLY", "")
"""Only cases whose name contains this text are run."""
SAMPLED = 3


def walk(lab: Lab, cases: list[Case]) -> None:
    walker = Walk(Cluster(lab))
    for case in cases:
        start = time.monotonic()
        print(f"seed {SEED}: {case}", flush=True)
        output = walker.run_case(case)
        last = output.strip().splitlines()[-1:] or ["-"]
        print(f"  {time.monotonic() - start:.1f} s: {last[0]}", flush=True)


@pytest.mark.skipif(SOAK or bool(ONLY), reason="the other test runs the cases")
@pytest.mark.timeout(600)
@thorough
def test_a_sample_of_faults_leaves_all_or_nothing(make_lab: Callable[[Plan], Lab]) -> None:
    walk(make_lab(Plan(3)), sample(SEED, SAMPLED))


@pytest.mark.skipif(not (SOAK or ONLY), reason="KVORUM_SOAK=1 runs all cases")
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.timeout(14400)
def test_every_fault_leaves_all_or_nothing(make_lab: Callable[[Plan], Lab], change: str) -> None:
    cases = [case for case in all_cases(SEED, change) if ONLY in str(case)]
    if not cases:
        pytest.skip("no case of this change is selected")
    walk(make_lab(Plan(3)), cases)
