"""Tests that a failover needs no code from the node's disk."""

import sys
from pathlib import Path
from types import FrameType

import pytest
from fresh_process import modules_after, pvedaemon_modules
from three_nodes import ThreeNodes, until


@pytest.fixture
def loaded(tmp_path: Path) -> set[str]:
    """The modules of a node without guests, in a cluster with replication."""
    files = {"storage.cfg": f"dir: local\n\tpath {tmp_path}/vz\n", "replication.cfg": ""}
    files |= {"datacenter.cfg": "", "user.cfg": ""}
    others = modules_after("import kvorum.server.ha_crm, kvorum.server.ha_lrm, kvorum.ha.daemons.lrm")
    return pvedaemon_modules(tmp_path / "fresh", files) | others


async def test_a_failover_runs_only_code_that_fresh_daemons_have_loaded(
    loaded: set[str], three_nodes: ThreeNodes
) -> None:
    await three_nodes.create(100, scsi0="local:0.01,format=qcow2")
    await three_nodes.replicate(100, "n3")
    await three_nodes.manage(100)
    used, before = set[str](), sys.gettrace()

    def note(frame: FrameType, event: str, argument: object) -> None:
        used.add(frame.f_globals.get("__name__", ""))

    await three_nodes["n1"].kill()
    sys.settrace(note)  # this process has imported much more, so a late import would not show
    try:
        await until(lambda: three_nodes.runs_on(100) == "n3")
    finally:
        sys.settrace(before)
    assert "kvorum.replication.copies.promotion" in used
    others = (
        "guests.container.running",
        "guests.container.inside.setup",
        "network.firewall.loader",
        "notifications.webhook",
    )
    needed = {name for name in used if name.startswith("kvorum.")} | {f"kvorum.{name}" for name in others}
    assert needed - loaded == set()
