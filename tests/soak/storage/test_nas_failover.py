"""Tests that guests fail over between real clients of real NFS and SMB servers, with a real QEMU.

``nas_failover.py`` has the steps, and runs inside the test machine.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest
from lab_cluster import SCRIPTS
from lab_tools.vm import PYTHON, Vm

pytestmark = pytest.mark.timeout(3600)
FILES = (
    SCRIPTS / "nas_machine.sh",
    SCRIPTS / "nas_failover.py",
    *(
        SCRIPTS.parent / f"{name}.py"
        for name in ("guests_world", "built", "stand_ins", "command_lines", "memory_store", "permits")
    ),
)


@pytest.fixture
def nas(boot_real_kernel: Callable[[], Vm]) -> Iterator[Vm]:
    """A new machine with the servers and three clients."""
    with boot_real_kernel() as machine:
        for file in FILES:
            machine.run("tee", f"/tmp/{file.name}", input=file.read_text())
        machine.run("touch", "/tmp/pytest.py")  # ``guests_world`` imports pytest, only to skip tests
        machine.run("tee", "/tmp/skips.py", input="require_qemu = None")
        script = ". /tmp/nas_machine.sh; start_nas; for number in 1 2 3; do add_client $number; done"
        machine.shell(script, timeout_s=600.0)
        yield machine


@pytest.mark.parametrize("protocol", ["nfs3", "nfs4", "smb"])
def test_a_guest_fails_over_although_the_dead_nodes_locks_stand(nas: Vm, protocol: str) -> None:
    # Through a file, because the dead nodes' processes would keep a pipe open.
    command = f"{PYTHON} /tmp/nas_failover.py {protocol} >/tmp/steps 2>&1 </dev/null"
    try:
        result = nas.run("sh", "-c", command, check=False, timeout_s=2400.0)
    finally:
        print(steps := nas.run("cat", "/tmp/steps").stdout)
    assert result.returncode == 0, steps
