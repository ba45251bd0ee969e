"""Tests that the daemons save memory by importing only the modules that they use."""

import subprocess
import sys

import pytest


@pytest.mark.parametrize(
    ("module", "unneeded"),
    [
        ("kvorum.server.ha_lrm", {"kvorum.store", "kvorum.ha.daemons.lrm"}),
        ("kvorum.ha.daemons.lrm", {"pydantic", "kvorum.guests.model", "kvorum.storage"}),
    ],
)
def test_pve_ha_lrm_loads_little_before_it_feeds_and_before_its_heartbeats(
    module: str, unneeded: set[str]
) -> None:
    """After a crash, the watchdog's timer runs during these imports."""
    run = [sys.executable, "-c", f"import sys, {module}; print(*sys.modules)"]
    assert not unneeded & set(subprocess.run(run, capture_output=True, text=True, check=True).stdout.split())
