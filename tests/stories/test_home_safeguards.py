"""Asks three nodes about a container's device, Protect's ``onboot``, and the guards of a public address."""

from __future__ import annotations

from three_nodes import ThreeNodes, until

from kvorum.core.guest_types import GuestType
from kvorum.guests.model.fit import Code
from kvorum.guests.placement import offers
from kvorum.ha.daemons.fit import FitFacts
from kvorum.ha.daemons.replicas import ReplicaFacts
from kvorum.network.firewall.stored import filters_node
from kvorum.node.setup import survey


async def test_the_other_nodes_tell_whether_they_have_a_containers_device(three_nodes: ThreeNodes) -> None:
    store, path = three_nodes["n1"].store, GuestType.CONTAINER.config_path("n1", 100)
    text = "rootfs: shared:100/vm-100-disk-0.raw\ndev0: /dev/null\ndev1: path=/dev/no-stick,gid=20\n"
    await three_nodes.store.write(path, text)
    expected = {"/dev/null": True, "/dev/no-stick": False}
    await until(lambda: offers.of_node(store, "n2").device_paths == expected)
    file = store.read(path)
    assert file is not None
    verdict = FitFacts(store, ReplicaFacts(store)).failover(100, file, "n2")
    assert [(each.code, each.key) for each in verdict.obstacles] == [(Code.DEVICE_PATH, "dev1")]
    assert not verdict.unknown


async def test_protect_sets_onboot_and_says_that_a_usb_stick_stays_behind(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, "n2", usb0="host=10c4:ea60")
    await cluster.create(101, "n2", onboot=0)
    for vmid in (100, 101):
        await cluster.run("POST", f"{cluster.vm(vmid)}/status/start")
    task = await cluster.run("POST", "/kvorum/cluster/protect", {"vms": "100,101", "backup": 0})
    assert [cluster.config(vmid).settings["onboot"] for vmid in (100, 101)] == ["1", "0"]
    assert "VM 100: let the VM start with its node" in task.log
    assert "a failover leaves usb0 (10c4:ea60) behind" in task.log


async def test_the_setups_commands_switch_the_nodes_firewall_on(three_nodes: ThreeNodes) -> None:
    call, store = three_nodes.call, three_nodes["n1"].store
    assert not filters_node(store) and not survey.has_second_factor(store)
    await call(
        "POST", "/cluster/firewall/rules", {"type": "in", "macro": "SSH", "action": "ACCEPT", "enable": 1}
    )
    await call("POST", "/cluster/firewall/ipset", {"name": "management"})
    await call("POST", "/cluster/firewall/ipset/management", {"cidr": "198.51.100.7"})
    assert not filters_node(store)
    await call("PUT", "/cluster/firewall/options", {"enable": 1})
    assert filters_node(store)
    await call("POST", "/access/tfa/root@pam", {"type": "recovery"})
    assert survey.has_second_factor(store)
