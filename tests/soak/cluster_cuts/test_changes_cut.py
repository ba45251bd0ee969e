"""Tests that a cluster change is fully applied or reverted after a power cut or a partition at any step.

The fault hits either of the two nodes involved, and a retry must work. A seed chooses the cases, and which
faults last until the command ends. The test prints it, and KVORUM_WALK_SEED sets it. With
KVORUM_WALK_SHARE=1, all cases run.
"""

from __future__ import annotations

import math
import os
import random
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest
from change_cases import CHANGES, Case, all_cases
from change_walk import COMMAND_S, Walk
from depth import SOAK
from held import arm, held
from lab_cluster import Cluster

from kvorum.devtools.lab.plan import Plan

if TYPE_CHECKING:
    from kvorum.devtools.lab import Lab

SEED = int(os.environ.get("KVORUM_WALK_SEED") or (random.randrange(1 << 32) if SOAK else 3))
ONLY = os.environ.get("KVORUM_WALK_ONLY", "")
"""Only cases whose name contains this text are run."""
SHARE = float(os.environ.get("KVORUM_WALK_SHARE") or (1 if ONLY else 0.08 if SOAK else 0.01))
"""The share of each change's cases that the seed chooses, but at least one. All cases take hours."""


def walk(lab: Lab, cases: list[Case]) -> None:
    walker = Walk(Cluster(lab))
    for case in cases:
        start = time.monotonic()
        print(f"seed {SEED}: {case}", flush=True)
        output = walker.run_case(case)
        last = output.strip().splitlines()[-1:] or ["-"]
        print(f"  {time.monotonic() - start:.1f} s: {last[0]}", flush=True)


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.timeout(14400)
def test_a_fault_leaves_all_or_nothing(make_lab: Callable[[Plan], Lab], change: str) -> None:
    cases = [case for case in all_cases(SEED, change) if ONLY in str(case)]
    if not cases:
        pytest.skip("no case of this change is selected")
    walk(make_lab(Plan(3)), random.Random(SEED).sample(cases, math.ceil(len(cases) * SHARE)))


@pytest.mark.timeout(1200)
def test_a_new_address_ends_while_corosync_hangs(make_lab: Callable[[Plan], Lab]) -> None:
    """A partition of n1 from n2 alone can have this effect, but doesn't always."""
    cluster = Cluster(make_lab(Plan(3)))
    walker, point = Walk(cluster), "before corosync reloads"
    walker.prepare("address")
    state = walker.read_state("n1")
    cluster.until_gone("n1", "/var/lib/kvorum/corosync-trial.json")  # the last join has that point too
    arm(cluster, "n1", point)
    with ThreadPoolExecutor(1) as pool:
        command = pool.submit(cluster.run, "n1", *walker.command("address", "n1", "n2"), timeout_s=COMMAND_S)
        with held(cluster, "n1"):
            cluster.run_ok("n1", "systemctl", "kill", "--signal=STOP", "corosync")
        result = command.result()
    assert result.returncode and "all changes were reverted" not in result.stderr, result
    cluster.run_ok("n1", "systemctl", "kill", "--signal=CONT", "corosync")
    case = Case("address", "T", point, "frozen Corosync", late=True)
    walker.wait_until_consistent(case, "n1", (state["votes"], state["addresses"]))
