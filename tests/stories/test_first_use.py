"""Tests that replication and HA cope with an administrator's odd VMs, and give advice that works."""

from __future__ import annotations

import asyncio
import contextlib

import pytest
from three_nodes import ThreeNodes, until

from kvorum.cluster.leave.refusals import _guests_refusal
from kvorum.cluster.methods.leaving import _leaver
from kvorum.core.errors import KvorumError
from kvorum.ha.status import reports
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.records import announcement

LOCAL = "local:0.01,format=qcow2"


@pytest.mark.parametrize("format", ["qcow2", "raw"])
async def test_an_efi_disk_that_seabios_does_not_use_hinders_nothing(
    three_nodes: ThreeNodes, format: str
) -> None:
    new = {"vmid": 100, "filename": f"vm-100-disk-9.{format}", "size": "528"}
    volume = await three_nodes.call("POST", "/nodes/n1/storage/local/content", new)
    await three_nodes.create(100, scsi0=LOCAL, efidisk0=f"{volume},efitype=4m")
    variables = three_nodes.read(100, "efidisk0")
    await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")
    await three_nodes.write(100, 7)
    await three_nodes.replicate(100, "n2")
    assert "efidisk0: sending 0.0 of 0.5 MiB (changes)" in (await three_nodes.run_replication(100)).log
    for node in ("n2", "n3"):  # with the replica, and without it
        move = {"target": node, "online": 1, "with-local-disks": 1}
        await three_nodes.run("POST", f"{three_nodes.vm(100)}/migrate", move)
        assert three_nodes.runs_on(100) == node
    assert (three_nodes.read(100), three_nodes.read(100, "efidisk0")) == (7, variables)
    if format == "qcow2":
        await three_nodes.run("POST", "/nodes/n3/qemu/100/snapshot", {"snapname": "s1"})
        await three_nodes.run("DELETE", "/nodes/n3/qemu/100/snapshot/s1")
        await three_nodes.run("POST", "/nodes/n3/qemu/100/clone", {"newid": 101, "full": 1})
        with pytest.raises(KvorumError, match="shut the VM down first"):
            await three_nodes.run(
                "POST", "/nodes/n3/qemu/100/move_disk", {"disk": "efidisk0", "storage": "shared"}
            )


async def test_a_migration_to_the_replica_does_not_warn_that_the_guest_has_none(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_nodes.create(100, scsi0=LOCAL)
    await three_nodes.replicate(100, "n2")
    await three_nodes.manage(100)
    store = three_nodes["n1"].store
    publish = store.publish

    async def late(key: str, value: bytes, ttl: float = 30.0) -> None:
        """n1 announces its new replica only after the migration."""
        if key != announcement.KEY:
            await publish(key, value, ttl)

    monkeypatch.setattr(store, "publish", late)
    task = await three_nodes.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "online": 1})
    assert three_nodes.runs_on(100) == "n2" and "can't start on another node" not in task.log


async def test_only_copies_that_exist_are_listed_and_advised(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0=LOCAL)
    await three_nodes.replicate(100, "n2")
    await three_nodes["n1"].kill()
    assert "VM 100 has a replica on node 'n2'" in refusal(three_nodes, "n1", "n3")
    with pytest.raises(KvorumError, match="'newest' is not the ID of a replica; 'pvesr copies"):
        await three_nodes.run("POST", "/kvorum/nodes/n2/copies/100/recover", {"copy": "newest"})
    await three_nodes.take_over("n2")
    await three_nodes["n2"].kill()
    await three_nodes["n1"].boot()
    await until(lambda: three_nodes["n1"].service(LastStates)._indexes.of(100).records.last_states)
    said = refusal(three_nodes, "n2", "n3")
    assert "has a replica" not in said and "qm timeline 100" in said and "100.conf" not in said

    async def kinds() -> list[str]:
        return [row["kind"] for row in await three_nodes.call("GET", "/kvorum/copies/100")]

    assert await kinds() == ["last-state", "unknown"]
    (three_nodes["n1"].paths.state / "vz/images/100/vm-100-disk-0.qcow2").unlink()
    assert await kinds() == ["unknown"]
    (row,) = await three_nodes.call("GET", "/kvorum/nodes/n1/leftovers")
    assert "no longer exists" in row["why"] and "recover" not in row["why"]
    *_, name, _, node = row["why"].split()
    await three_nodes.run("DELETE", "/kvorum/copies/100", {"copy": name, "node": node})
    assert not await three_nodes.call("GET", "/kvorum/nodes/n1/leftovers")


def refusal(cluster: ThreeNodes, node: str, on: str) -> str:
    """Returns what ``pvecm delnode`` says about the guests of a dead node."""
    return _guests_refusal(_leaver(cluster[on].store, node))


async def test_a_waiting_guest_stays_on_its_node_that_is_back_and_starts_its_lrm_late(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_nodes.create(100, scsi0=LOCAL)
    await three_nodes.run("POST", "/nodes/n1/qemu/100/snapshot", {"snapname": "s1"})
    await three_nodes.replicate(100, "n2")
    await three_nodes.manage(100)
    await three_nodes.call("PUT", "/cluster/ha/resources/100", {"max_replica_age": 0})
    await asyncio.sleep(2)  # the replica grows older than the limit
    await three_nodes["n1"].kill()
    await until(lambda: three_nodes.ha_state(100) == "recovery")
    node, start_ha = three_nodes["n1"], three_nodes["n1"].start_ha
    monkeypatch.setattr(
        node, "start_ha", lambda: asyncio.sleep(0)
    )  # systemd waits for the guests with onboot
    booting, old_daemon = asyncio.create_task(node.boot()), node.daemon
    await until(lambda: node.daemon is not old_daemon and node.is_up)
    with contextlib.suppress(KvorumError):  # it fails if HA takes the guest away
        await three_nodes.run_replication(100)

    def waits() -> str:
        return str([report.waiting for report in reports.crm_reports(three_nodes["n2"].store).values()])

    await until(lambda: "pve-ha-lrm" in waits() or three_nodes.node_of(100) != "n1")
    assert three_nodes.node_of(100) == "n1"
    await start_ha()
    await booting
    await until(lambda: three_nodes.runs_on(100) == "n1")
    assert "s1" in str(await three_nodes.call("GET", "/nodes/n1/qemu/100/snapshot"))
