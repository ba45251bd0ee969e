"""Tests that no acknowledged write is lost or applied twice under random faults.

The nodes' disks lose unsynced writes at a power cut. A seed determines the faults, and KVORUM_FAULTS_SEED
sets it. With KVORUM_SOAK, the test runs for ten minutes with a random seed.
"""

from __future__ import annotations

import os
import random
import subprocess
import time
from pathlib import Path

import pytest
from depth import SOAK
from lab_cluster import NODES, form
from store_faults import StepResult, carry_out, plan
from store_judge import disagreements, judge, operations
from store_writers import WRITERS, Writers, read_contents, wait_until_writable

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

SECONDS = 600.0 if SOAK else 40.0
SEED = int(os.environ.get("KVORUM_FAULTS_SEED") or (random.randrange(1 << 32) if SOAK else 1))
HEAL_S = 120.0
AGREE_S = 30.0


@pytest.mark.timeout(SECONDS * 1.5 + 600)
def test_every_acknowledged_write_survives_random_faults(make_lab, tmp_path: Path) -> None:
    lab = make_lab(Plan(len(NODES), lossy=True))
    cluster = form(lab)
    cluster.run_ok(
        "n1", "mkdir", "-p", *(f"/etc/pve/chaos/{folder}" for folder in ("own", "shared", "lines"))
    )
    writers = Writers(cluster, SEED, tmp_path / "writers.log")
    records: list[StepResult] = []
    findings: list[str] = []
    try:
        for node in NODES:
            writers.start(node)
        steps = plan(SEED, SECONDS, NODES)
        records = carry_out(lab, steps, lambda step: step.fault == "power" and writers.start(step.node))
        lab.recover()
        healed = time.monotonic()
        findings += wait_until_writable(cluster, HEAL_S)
        healing_s = time.monotonic() - healed
        writers.end()
        findings += writers.died
        sent, duplicates = operations(writers.lines)
        findings += duplicates
        deadline = time.monotonic() + AGREE_S
        while True:
            contents = {node: read_contents(cluster, node) for node in NODES}
            differing = disagreements(contents)
            if not differing or time.monotonic() > deadline:
                break
        verdict = judge(sent, contents["n1"])
        findings += [*differing, *verdict.findings, *_crashes(lab)]
        print(
            f"seed {SEED}: {len(records)} steps in {SECONDS:g} s, writable {healing_s:.1f} s after the last"
        )
        for label, count in sorted(verdict.counts.items()):
            print(f"{count:7} {label}")
        for name, _, _ in WRITERS:
            if not any(record.outcome == "done" and record.id.startswith(name) for record in sent):
                findings.append(f"no write of {name} was acknowledged, so the test proves nothing")
    finally:
        writers.kill()
        _keep_journals(lab, tmp_path)
    findings += [str(record) for record in records if record.failure]
    report = "\n".join((*findings[:40], "The walk:", *map(str, records)))
    assert not findings, f"seed {SEED}: {len(findings)} findings\n{report}"


def _crashes(lab: Lab) -> list[str]:
    """Returns the store's uncaught exceptions from the journals."""
    messages = []
    for node in NODES:
        journal = _journal(lab, node, "--unit=pve-cluster")
        position = journal.find("Traceback")
        if position >= 0:
            messages.append(f"{node}'s pve-cluster had an exception: {journal[position : position + 3000]}")
    return messages


def _keep_journals(lab: Lab, folder: Path) -> None:
    for node in NODES:
        (folder / f"{node}.journal").write_text(_journal(lab, node))


def _journal(lab: Lab, node: str, *more: str) -> str:
    argv = [*lab.journal_argv(node), "--output=short-monotonic", *more]
    return subprocess.run(argv, capture_output=True, text=True, errors="replace", timeout=60).stdout
