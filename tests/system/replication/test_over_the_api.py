"""Tests a run over the real API, with all services of a daemon. One node is both source and target."""

from __future__ import annotations

import subprocess
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from failover_records import with_failover
from guests_world import Lines
from memory_store import MemoryStore
from skips import needs_qemu

from kvorum.api.access import AccessAuthority
from kvorum.api.declaration import Context, Identity, Peers
from kvorum.core.ids import VolumeId
from kvorum.core.paths import Paths
from kvorum.core.stopwatches import Stopwatches
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.point_in_time import PointsInTime
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.methods import copies, points
from kvorum.replication.records import contents, failover, primary
from kvorum.replication.records.config import jobs
from kvorum.replication.records.numbering import Numbering
from kvorum.replication.records.record import Failover, Record
from kvorum.replication.transfer.source import Sender
from kvorum.replication.transfer.target import Receiver
from kvorum.server import pvedaemon
from kvorum.server.ha_guests import NodeGuests
from kvorum.storage import Storages
from kvorum.store import Edit, Write

MIB = 1 << 20


@pytest.fixture(autouse=True)
def replicates_to_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    """The only node is both ends of the job, which the record of copies would forbid."""

    def write_only_failovers(edit: Edit, vmid: int, record: Record, owner: str | None) -> None:
        if record.failovers:
            primary.write(edit, vmid, Record(record.primary, failovers=record.failovers))
        else:
            edit.delete(primary.path(vmid))

    monkeypatch.setattr(primary, "_write_if_needed", write_only_failovers)
    monkeypatch.setattr(Numbering, "begin", AsyncMock(return_value=None))
    monkeypatch.setattr(primary, "begin", AsyncMock(return_value=None))
    monkeypatch.setattr(Record, "check_run", Mock())
    monkeypatch.setattr(CopyKeeper, "settle", AsyncMock())


@needs_qemu
async def test_a_run_finds_every_method_of_its_target(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvorum.replication.transfer.target.BUSY_S", 0)  # the target is the busy source
    tmp_path = tmp_path_factory.mktemp("run")  # a socket's path has at most 107 bytes
    store, paths = MemoryStore("n1"), Paths.under(tmp_path / "node")
    await store.write("storage.cfg", f"dir: local\n\tpath {tmp_path}/vz\n\tcontent images\n")
    await store.write("replication.cfg", "local: 100-0\n\ttarget n1\n\tdisable 1\n")
    async with pvedaemon.running(store, paths) as services:
        storages = services.get(Storages)
        volume = await storages.get("local").allocate(100, 8 * MIB, "qcow2")
        disk = storages.of(volume).path(volume)
        await store.write("nodes/n1/qemu-server/100.conf", f"#Täst\nname: a\nscsi0: {volume},size=8M\n")
        sender = Sender(
            services.get(GuestManager),
            storages,
            services.get(PointsInTime),
            services.get(Peers),
            paths.run,
            Stopwatches(paths.state / "wanted"),
        )
        sent = []
        for byte in (1, 2):  # first all data, then the difference
            command = ["qemu-io", "-f", "qcow2", "-c", f"write -P {byte} 0 {3 - byte}M", str(disk)]
            subprocess.run(command, check=True, capture_output=True)
            sent.append((await sender.run(jobs(store)["100-0"], Lines())).bytes)
        await sender.close()
        assert sent == [2 * MIB, MIB]
        replica = services.get(Receiver).replicas.read("100-0")
        assert replica is not None and replica.newest is not None
        assert replica.newest.config == "#Täst\nname: a\n" + f"scsi0: {volume},size=8M\n"
        # List the restore points, roll back to one, and test one.
        ctx = Context(store, services, Identity("root@pam"), AccessAuthority(store))
        rows = await copies.copies(ctx, copies.ListParameters(vmid=100))
        (row,) = (each for each in rows if "job" in each)
        subprocess.run(["qemu-io", "-f", "qcow2", "-c", "write -P 9 0 3M", str(disk)], check=True)
        params = {"node": "n1", "id": "100-0", "point": row["copy"]}
        await (await points.roll_back(ctx, points.RollbackParameters.model_validate(params))).run(Lines())
        clone = copies.CloneParameters.model_validate({"vmid": 100, "copy": row["copy"], "newid": 900})
        await (await copies.clone_copy(ctx, clone)).run(Lines())
        for vmid in (100, 900):
            file = store.read(f"nodes/n1/qemu-server/{vmid}.conf")
            assert file is not None
            image = storages.of(volume).path(
                VolumeId.parse(file.text.partition("scsi0: ")[2].partition(",")[0])
            )
            result = subprocess.run(
                ["qemu-io", "-f", "qcow2", "-c", "read -P 2 0 1M", "-c", "read -P 1 1M 1M", str(image)],
                check=True, capture_output=True, text=True,
            )  # fmt: skip
            assert "failed" not in result.stdout, (vmid, result.stdout)


@needs_qemu
async def test_a_guest_that_was_given_to_this_node_starts_from_its_replica(tmp_path: Path) -> None:
    store, paths = MemoryStore("n1"), Paths.under(tmp_path / "node")
    await store.write("storage.cfg", f"dir: local\n\tpath {tmp_path}/vz\n\tcontent images\n")
    await store.write("replication.cfg", "local: 100-0\n\ttarget n1\n\tdisable 1\n")
    async with pvedaemon.running(store, paths) as services:
        volume = await services.get(Storages).get("local").allocate(100, 8 * MIB, "qcow2")
        path, text = "nodes/n1/qemu-server/100.conf", f"memory: 32\nvga: none\nscsi0: {volume},size=8M\n"
        await store.write(path, text)
        sender = Sender(
            services.get(GuestManager), services.get(Storages), services.get(PointsInTime),
            services.get(Peers), paths.run, Stopwatches(paths.state / "wanted"),
        )  # fmt: skip
        sent = await sender.run(jobs(store)["100-0"], Lines())
        await sender.close()
        needs = contents.needs(VmConfig.parse(100, text), ())
        assert needs is not None
        record = Failover(
            vmid=100, job="100-0", source="n2", target="n1", at=sent.at, lost_s=1.0, guest=needs.guest,
            volumes=needs.disks,
        )  # fmt: skip
        await store.transact([Write.of(path, f"lock: rollback\n{text}"), with_failover(record)])
        await services.get(NodeGuests).start(100, Lines())
        try:
            disk = services.get(GuestManager).require_running(100).config.disks["scsi0"]
            assert "replica" in str(disk.volume)
            assert jobs(store)["100-0"].source == "n1" and not failover.pending(store, 100)
        finally:
            await services.get(GuestManager).stop(100)
