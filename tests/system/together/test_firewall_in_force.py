"""Tests the firewall's explanations and logs through the API, and that guests ask it before they connect."""

from __future__ import annotations

import asyncio
import threading
import time
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from three_nodes import ThreeNodes

from kvorum.api.declaration import Identity
from kvorum.cli import firewall as command
from kvorum.cli.output.firewall import decision
from kvorum.cli.output.firewall import status as status_text
from kvorum.core.errors import Conflict, KvorumError, ParameterError, PermissionDenied
from kvorum.core.guest_errors import GuestError
from kvorum.network.firewall import load_problems
from kvorum.network.firewall.document import Document
from kvorum.network.firewall.loader import Loader
from kvorum.network.firewall.model import MAX_GUEST_RULES
from kvorum.storage import identities

ON = "[OPTIONS]\nenable: 1\n"
VM, CT = "/kvorum/nodes/n1/qemu/100/firewall", "/kvorum/nodes/n1/lxc/200/firewall"
CARD = "virtio=BC:24:11:00:00:01,bridge=vmbr0,firewall=1"
LINE = (
    "{} 6 {} 31/Dec/2026:05:00:0{} +0100 policy DROP: SRC=192.0.2.7 DST=192.0.2.9 PROTO=TCP DPT=23 BY=policy"
)


async def test_the_api_explains_and_shows_a_tenant_only_its_own(three_nodes: ThreeNodes) -> None:
    store, call = three_nodes.store, three_nodes.call

    async def ask(base: str, user: str = "root@pam", **question: Any) -> str:
        return decision(await call("GET", f"{base}/explain", question, on="n2", user=user)).split("; but")[0]

    await store.write(
        "nodes/n1/qemu-server/100.conf", f"net0: {CARD}\nnet1: virtio,bridge=vmbr0,firewall=0\n"
    )
    await store.write("nodes/n1/lxc/200.conf", "net0: name=eth0,bridge=vmbr0,firewall=1,ip=192.0.2.9/24\n")
    await store.write("firewall/cluster.fw", "[group web]\nIN Web(ACCEPT)\n[RULES]\nIN REJECT -p icmp\n")
    await store.write("firewall/100.fw", f"{ON}[RULES]\nIN DROP -dest 192.0.2.9\nGROUP web\n")
    await store.write("firewall/200.fw", f"{ON}[RULES]\nIN DROP -dest 192.0.2.9\nGROUP web\n")
    assert await ask(VM, dport="22") == "DROP: no rule matches, so the policy decides"
    await call("PUT", "/cluster/firewall/options", {"enable": 0})
    assert await ask(VM, dport="22") == "ACCEPT: the cluster's firewall is off"
    await call("PUT", "/cluster/firewall/options", {"enable": 1})
    await call("POST", "/access/users", {"userid": "anna@pve"})
    await call("PUT", "/access/acl", {"path": "/vms/100", "users": "anna@pve", "roles": "PVEVMUser"})

    by_group = "ACCEPT: rule 1 of the guest, rule 0 of its group 'web'{}; an earlier rule depends on --dest"
    assert await ask(VM, dport="https") == by_group.format(" (IN Web(ACCEPT))")
    assert await ask(VM, "anna@pve", dport="443") == by_group.format("")
    assert await ask(CT, dport="443") == "DROP: rule 0 of the guest (IN DROP -dest 192.0.2.9)"
    assert await ask(VM, source="2001:db8::1", dport="22") == "DROP: no rule matches, so the policy decides"
    assert await ask(VM, iface="net1") == "ACCEPT: the card has firewall=0"
    assert (await ask("/kvorum/nodes/n3/firewall", source="203.0.113.9", proto="icmp")).startswith(
        "REJECT: rule 0"
    )
    for wrong in (
        {"source": "x"},
        {"dport": "1:9"},
        {"iface": "net7"},
        {"source": "::1", "dest": "10.0.0.1"},
    ):
        with pytest.raises(ParameterError):
            await ask(VM, **wrong)
    with pytest.raises(PermissionDenied):
        await ask(CT, "anna@pve")
    with pytest.raises(KvorumError, match="is a VM"):
        await ask(VM.replace("qemu", "lxc"))

    status = await call("GET", "/kvorum/nodes/n1/firewall/status")
    assert status["state"] == "unavailable" and await call("GET", f"{VM}/hits") == []
    assert "host-IN" in await call("GET", "/kvorum/nodes/n1/firewall/compiled")
    lines = [
        LINE.format(*each) for each in ((100, "tap100i0-IN", 1), (0, "host-IN", 2), (100, "tap100i3-OUT", 3))
    ]
    three_nodes["n1"].service(Loader).packets.append(lines)
    own = await call("GET", "/nodes/n1/qemu/100/firewall/log", user="anna@pve")
    assert [row["t"] for row in own] == [lines[0], lines[2]]
    newest = (await call("GET", f"{VM}/packets"))[0]
    assert (newest["card"], newest["direction"], newest["dport"]) == ("net3", "out", 23)
    later = await call("GET", "/nodes/n1/firewall/log", {"since": newest["time"] - 1})
    assert [row["t"] for row in later] == lines[1:]


async def test_a_card_gets_its_rules_at_a_start_a_hot_plug_and_a_migration(three_nodes: ThreeNodes) -> None:
    source, target = (three_nodes[name].service(Loader) for name in ("n1", "n2"))
    source.hand_over = AsyncMock()
    await three_nodes.store.write("nodes/n1/qemu-server/100.conf", f"memory: 32\nvga: none\nnet0: {CARD}\n")
    await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")
    await three_nodes.call("PUT", "/nodes/n1/qemu/100/config", {"net1": CARD.replace("01", "02")})
    await three_nodes.call("PUT", "/nodes/n1/qemu/100/config", {"net0": CARD.replace("=1", "=0")})
    assert [port.name for port in source.ports(100) if port.has_firewall] == ["tap100i1"]

    migrate = ("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "online": 1})
    target.admit = AsyncMock(side_effect=GuestError("no rules"))
    with pytest.raises(Exception, match="no rules"):
        await three_nodes.run(*migrate)
    del target.admit
    await three_nodes.run(*migrate)
    assert [port.name for port in target.ports(100) if port.has_firewall] == ["tap100i1"]
    assert source.hand_over.await_args.args[:2] == (100, "n2")


async def test_a_typo_is_not_switched_on_and_each_report_says_which_rules_count(
    three_nodes: ThreeNodes,
) -> None:
    write, loader, typo = three_nodes.store.write, three_nodes["n1"].service(Loader), "[RULES]\nIN ACEPT\n"

    async def set_options(**values: object) -> str:
        said: list[str] = []
        await three_nodes.answer(
            Identity("root@pam"), "PUT", "/cluster/firewall/options", values, warnings=said
        )
        await loader.sync()
        return "".join(said)

    async def reports() -> tuple[str, list[str]]:
        row = await three_nodes.call("GET", "/kvorum/nodes/n1/firewall/status")
        return status_text(row, Mock()), [each.code for each in await load_problems.find(loader, "n1")]

    await set_options(enable=1)
    await write("firewall/cluster.fw", ON + typo)
    assert "keep the file's last good rules" in await set_options(enable=1)
    text, codes = await reports()
    assert "its last good version counts" in text and codes == ["firewall-outdated"]

    assert "before you switch the firewall on" in await set_options(enable=0)
    with pytest.raises(Conflict, match=r"stays off.*cluster.fw line 4"):
        await set_options(enable=1)
    await write("firewall/cluster.fw", "")
    await write("nodes/n3/host.fw", typo)
    with pytest.raises(Conflict, match=r"stays off.*n3/host.fw line 2"):
        await set_options(enable=1)
    await three_nodes.call("PUT", "/nodes/n3/firewall/options", {"enable": 0})
    with pytest.raises(Conflict, match=r"stays off.*n3/host.fw"):
        await three_nodes.call("PUT", "/nodes/n3/firewall/options", {"enable": 1})

    await write("firewall/cluster.fw", ON + typo)
    assert "no last good rules" in await set_options(policy_in="DROP")
    text, codes = await reports()
    assert "has an error and no last good version" in text and codes == ["firewall-strict"]


async def test_the_command_asks_about_an_interface(three_nodes: ThreeNodes, monkeypatch) -> None:
    loop = asyncio.get_running_loop()
    monkeypatch.setattr(command, "local_node", lambda: "n1")
    monkeypatch.setattr(
        command,
        "_call",
        lambda *call: asyncio.run_coroutine_threadsafe(three_nodes.call(*call), loop).result(),
    )
    await three_nodes.store.write("nodes/n1/qemu-server/100.conf", f"net0: {CARD}\n")
    await three_nodes.store.write("firewall/cluster.fw", "[RULES]\nIN ACCEPT -i eth1\n")
    await three_nodes.call("PUT", "/cluster/firewall/options", {"enable": 1})
    question = {"from": "vm100", "source": "203.0.113.9", "dport": "80"}
    assert "depends on --iface" in await asyncio.to_thread(command.simulate, **question)
    assert (await asyncio.to_thread(command.simulate, iface="eth1", **question)).endswith("ACTION: ACCEPT")


async def test_a_guest_sees_no_packets_of_a_former_guest_with_its_id(three_nodes: ThreeNodes) -> None:
    await three_nodes.store.write("nodes/n1/qemu-server/100.conf", "memory: 32\n")
    await three_nodes.store.write(identities.path(100), "1000\n")  # as a restore brings it back
    created = int(three_nodes.store.read(identities.path(100)).mtime)
    stamps = (time.strftime("%d/%b/%Y:%H:%M:%S", time.gmtime(created + offset)) for offset in (-1, 1))
    lines = [f"100 6 tap100i0-IN {stamp} +0000 policy DROP: PROTO=TCP BY=policy" for stamp in stamps]
    three_nodes["n1"].service(Loader).packets.append(lines)
    own = await three_nodes.call("GET", "/nodes/n1/qemu/100/firewall/log", {"since": 1})
    assert [row["t"] for row in own] == lines[1:]
    assert [row["time"] for row in await three_nodes.call("GET", f"{VM}/packets")] == [created + 1]
    assert len(await three_nodes.call("GET", "/nodes/n1/firewall/log")) == 2


async def test_blocked_dhcp_is_a_problem(three_nodes: ThreeNodes) -> None:
    async def reports(base: str, **values: object) -> bool:
        await three_nodes.call("PUT", f"{base.removeprefix('/kvorum')}/options", values)
        await three_nodes["n1"].service(Loader).sync()
        codes = [row["code"] for row in await three_nodes.call("POST", "/cluster/problems")]
        return "firewall-dhcp" in codes

    await three_nodes.store.write("nodes/n1/qemu-server/100.conf", f"net0: {CARD}\n")
    await three_nodes.store.write("nodes/n1/lxc/200.conf", "net0: name=eth0,firewall=1,ip=dhcp\n")
    await three_nodes.call("PUT", "/cluster/firewall/options", {"enable": 1})
    assert not await reports(VM, enable=1, dhcp=0) and not await reports(CT, enable=1)
    assert await reports(CT, dhcp=0)


async def test_a_guests_rules_have_a_limit_and_no_file_is_parsed_in_the_event_loop(
    three_nodes: ThreeNodes, monkeypatch
) -> None:
    threads, split = set(), Document.__init__
    monkeypatch.setattr(Document, "__init__", lambda *all: threads.add(threading.get_ident()) or split(*all))
    call, rules = three_nodes.call, "/nodes/n1/qemu/100/firewall/rules"
    await three_nodes.store.write("nodes/n1/qemu-server/100.conf", f"net0: {CARD}\n")
    await three_nodes.store.write("firewall/cluster.fw", "[group web]\n" + "IN DROP\n" * 50)
    await three_nodes.store.write("firewall/100.fw", f"{ON}[RULES]\n" + "GROUP web\n" * 21)
    for enable in (0, 1):
        await call("PUT", "/cluster/firewall/options", {"enable": enable})
        for path in (rules, f"{VM}/status", f"{VM}/explain", "/kvorum/nodes/n1/firewall/status"):
            await call("GET", path)
    await call("PUT", f"{rules}/0", {"comment": "an older file may stay as long as it is"})
    await call("DELETE", f"{rules}/0")
    with pytest.raises(Conflict, match=f"1001 enabled rules.*may have {MAX_GUEST_RULES}"):
        await call("POST", rules, {"type": "in", "action": "DROP", "enable": 1})
    await call("POST", "/cluster/problems")
    assert threads and threading.get_ident() not in threads
