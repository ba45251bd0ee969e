"""Provides a cluster of test servers. It takes a quarter of an hour to form, so tests boot copies of one."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from lab_cluster import roots_of
from lab_fixtures import lab_factory
from lab_servers import Server, form_cluster, wait_for_three_votes

from kvorum.devtools.lab.plan import Plan

PLAN = Plan(0, servers=2, fresh=1)
"""The QDevice is a server too, because a container would find the servers' slow heartbeats late."""


def save_a_cluster(scratch: Path, folder: Path) -> None:
    with lab_factory(scratch) as make_lab:
        lab = make_lab(PLAN)
        servers = [Server(lab, machine.name) for machine in PLAN.machines]
        form_cluster(*servers)
        for server in servers:
            server.run("sync")
        for server in servers:
            lab.cut(server.name)
        for server in servers:
            own = lab.places.machine(server.name)
            (folder / server.name).mkdir(parents=True, exist_ok=True)
            subprocess.run(["cp", own.system_disk, own.kernel, own.initrd, folder / server.name], check=True)


@pytest.fixture(scope="session")
def saved_cluster(lab_host: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    kept = os.environ.get("KVORUM_SAVED_CLUSTER")
    folder = Path(kept).absolute() if kept else tmp_path_factory.mktemp("saved")
    if not (folder / "complete").exists():
        save_a_cluster(tmp_path_factory.mktemp("lab"), folder)
        (folder / "complete").touch()
    yield folder
    if not kept:
        shutil.rmtree(folder)


@pytest.fixture
def servers(saved_cluster: Path, make_lab) -> list[Server]:
    """Two nodes and their QDevice, for this test alone. ``lab.password`` is not their password."""
    lab = make_lab(PLAN, roots=roots_of(PLAN) | {machine.kind: saved_cluster for machine in PLAN.machines})
    servers = [Server(lab, machine.name) for machine in PLAN.machines]
    wait_for_three_votes(*servers[:2])
    return servers
