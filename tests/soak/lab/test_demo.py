"""Tests the main use case end to end with ``kvorum lab demo``, the command that ``make lab`` suggests."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from lab_cluster import Cluster


@pytest.mark.timeout(420)
def test_the_demonstration_moves_a_guest_to_every_node_and_back_and_loses_nothing(cluster: Cluster) -> None:
    kvorum = Path(sys.executable).with_name("kvorum")
    lab_dir = cluster.lab.places.state.parent
    argv = [kvorum, "lab", "--dir", lab_dir, "demo", "--json"]
    result = subprocess.run(argv, capture_output=True, text=True, timeout=400, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    report = json.loads(result.stdout)
    assert report["good"] and report["counted"] > 0
    assert (report["counts_lost"], report["counts_repeated"]) == (0, 0)
    assert {leg["target"] for leg in report["legs"]} == {"n1", "n2", "n3"}
    assert report["legs"][0]["source"] == report["legs"][-1]["target"]
