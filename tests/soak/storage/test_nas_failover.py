"""Tests that guests fail over between real clients of real NFS and SMB servers, with a real QEMU.

``nas_failover.py`` has the steps, and runs inside the test machine.
"""

from __future__ import annotations

import pytest
from lab_cluster import SCRIPTS
from lab_nas import nas_machine, run_steps
from lab_tools.vm import PYTHON

pytestmark = pytest.mark.timeout(3600)
SETUP = "start_nas; for number in 1 2 3; do add_client $number; done"


@pytest.mark.parametrize("protocol", ["nfs3", "nfs4", "smb"])
def test_a_guest_fails_over_although_the_dead_nodes_locks_stand(
    tmp_path_factory: pytest.TempPathFactory, protocol: str
) -> None:
    with nas_machine(tmp_path_factory.mktemp("vm"), SETUP, SCRIPTS / "nas_failover.py") as nas:
        run_steps(nas, f"{PYTHON} /tmp/nas_failover.py {protocol}")
