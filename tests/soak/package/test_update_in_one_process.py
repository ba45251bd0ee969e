"""Tests the cluster's update with real daemons, HA, guests, apt and dpkg. A reboot is simulated."""

from __future__ import annotations

import asyncio

import pytest
from dummy_packages import Package, kernel
from three_nodes import ThreeNodes
from updating_nodes import NEEDS_REBOOT, PATH, Machines, ended, machines_of

from kvorum.cli.arguments import Presentation
from kvorum.cli.output import cluster_update as output
from kvorum.core.errors import KvorumError
from kvorum.workflows.rolling_update import notices, worker


@pytest.fixture
def machines(three_nodes: ThreeNodes) -> Machines:
    return machines_of(three_nodes)


async def test_the_update_stops_before_a_reboot_into_a_kernel_without_its_initrd(
    three_nodes: ThreeNodes, machines: Machines
) -> None:
    cluster, system = three_nodes, machines.systems["n2"]
    cluster.patch.setattr(worker, "AFTER_FAILURE_S", 0.0)
    system.install(kernel())
    (initrd,) = system.root.glob("boot/initrd.img-*")
    other = initrd.rename(initrd.with_name("initrd.img-old"))
    assert "kernel-incomplete" in [
        one["code"] for one in (await cluster.call("GET", f"{PATH}/plan"))["warnings"]
    ]
    await cluster.call("POST", PATH)
    assert (await ended(cluster)).startswith("n2 could not reboot: kernel 6.12.2+deb13-amd64 has no initrd")
    assert machines.reboots == []
    other.rename(initrd)
    await cluster.call("POST", f"{PATH}/continue")
    assert (await ended(cluster)).startswith("The update has ended on n2.")
    await asyncio.gather(*machines.reboots)
    assert machines.boots["n2"] == 1


async def test_a_failure_stops_the_update_and_after_the_repair_all_guests_are_back(
    three_nodes: ThreeNodes, machines: Machines
) -> None:
    cluster, system = three_nodes, machines.systems["n1"]
    system.install(Package("tool", "1"))
    system.repository.publish(Package("tool", "2", postinst=f'test -e "$DPKG_ROOT/mended"; {NEEDS_REBOOT}'))
    await cluster.create(100, scsi0="shared:0.01")
    await cluster.create(101, scsi0="local:0.01,format=qcow2")
    await cluster.create(102, onboot=1)
    await cluster.replicate(101, "n3")
    await cluster.manage(100)
    await cluster.run("POST", f"{cluster.vm(101)}/status/start")
    await cluster.write(101, 7)
    unrefreshed = await cluster.call("GET", f"{PATH}/plan")
    assert [one["code"] for one in unrefreshed["warnings"]] == ["lists-never"] * 3
    await cluster.run("POST", f"{PATH}/refresh")

    plan = await cluster.call("GET", f"{PATH}/plan")
    assert output.plan(plan, Presentation()).splitlines() == [
        "1. n1: 1 update, probably no reboot; quorum holds without it",
        "\t100 moves to n2 by HA",
        "\t101 moves to n3",
        "Skipped: n2 has no updates.",
        "Skipped: n3 has no updates.",
    ]
    with pytest.raises(KvorumError, match="The plan has changed"):
        await cluster.call("POST", PATH, {"digest": plan["digest"], "reboot": "always"})
    await cluster.call("POST", PATH, {"digest": plan["digest"]})
    assert (await ended(cluster)).startswith("n1 could not install its updates: ")
    assert (cluster.runs_on(100), cluster.runs_on(101)) == ("n2", "n3")
    assert [one.code for one in await notices.find_problems(cluster.store)] == ["cluster-update-stopped"]

    (system.root / "mended").touch()
    await cluster.call("POST", f"{PATH}/continue", on="n2")
    assert await ended(cluster) == "The update has ended on n1. No updates were listed for n2, n3."
    await asyncio.gather(*machines.reboots)
    assert machines.boots == {"n1": 1, "n2": 0, "n3": 0} and system.versions()["tool"] == "2"
    assert [cluster.runs_on(vmid) for vmid in (100, 101, 102)] == ["n1", "n1", ""] and cluster.read(101) == 7
