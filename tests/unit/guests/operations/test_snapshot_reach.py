"""Tests which disks rule out a snapshot, and which it leaves out."""

from __future__ import annotations

from pathlib import Path

import pytest
from built import daemon_in
from memory_store import MemoryStore

from kvorum.backup.snapshot_jobs.obstacles import Obstacles
from kvorum.core.guest_errors import GuestError
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.operations.snapshots.snapshots import Snapshots
from kvorum.storage import Storages

CONF, OWN = "nodes/n1/qemu-server/100.conf", "scsi0: local:100/vm-100-disk-0.qcow2,size=1G\n"


@pytest.mark.parametrize("disk", ["san:0.0.1.scsi-36001405abcdef", "/dev/disk/by-id/ata-data"])
async def test_a_lun_or_a_path_rules_out_a_snapshot_unless_backups_leave_it_out(
    tmp_path: Path, disk: str
) -> None:
    services = daemon_in(tmp_path, store := MemoryStore("n1")).services
    snapshots, jobs = services.get(Snapshots), Obstacles(services.get(Storages), lambda vmid: False)
    await store.write(CONF, f"{OWN}scsi1: {disk},backup=0\n")
    config = snapshots.check_taking(100, "one")
    assert ([*tree.disks(config)], [*tree.left_out(config)]) == (["scsi0"], ["scsi1"])
    assert jobs.of_guest(config, "hourly") is None

    await store.write(CONF, f"{OWN}scsi1: {disk}\n")
    with pytest.raises(GuestError, match=f"scsi1 is the (LUN|path) '{disk}'.* backup=0"):
        snapshots.check_taking(100, "one")
    assert jobs.of_guest(config.edit({"scsi1": disk}), "hourly").code == "snapshot-job-passed-disk"
