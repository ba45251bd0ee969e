"""Sends real packets through private networks and zones, between nodes that are network namespaces."""

from __future__ import annotations

import subprocess
import sys

import pytest
from lab_cluster import SCRIPTS


@pytest.mark.parametrize(
    "scenario",
    [
        "isolation:plain",
        "isolation:filtered",
        "forwards:plain",
        "forwards:filtered",
        "forward_rules:plain",
        "forward_rules:filtered",
        "zones",
        "labels",
        "hairpin",
        "fitting",
    ],
)
def test_packets_go_where_the_manual_says(lab_host: None, scenario: str) -> None:
    subprocess.run([sys.executable, SCRIPTS / "vnet_packets.py", scenario], check=True)
