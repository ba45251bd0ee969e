"""Tests when the loader calls the kernel, and what it does if the kernel or the store lets it down."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from memory_store import MemoryStore
from msgspec.structs import replace

from kvorum.core.errors import KvorumError, Unreachable
from kvorum.core.guest_errors import GuestError
from kvorum.core.paths import Paths
from kvorum.core.reconciler import Signal
from kvorum.guests.model.config import Nic
from kvorum.guests.model.vm_config import VmConfig
from kvorum.host_network.links.filter import Filtering, Port, changing
from kvorum.host_network.links.tap import tap_port
from kvorum.network.firewall import connections, load_problems, stored
from kvorum.network.firewall.kernel import Kernel
from kvorum.network.firewall.loader import Loader, State
from kvorum.network.firewall.model import MAX_GUEST_RULES
from kvorum.network.firewall.plan import running_ports

ON = "[OPTIONS]\nenable: 1\n"
FILTERED, PLAIN = (
    tap_port(100, "net0", Nic.parse(f"virtio=BC:24:11:00:00:01,bridge=vmbr0,firewall={on}")) for on in (1, 0)
)


class Node:
    def __init__(self, root: Path) -> None:
        self.store, self.paths, self.peers = MemoryStore(), Paths.under(root), AsyncMock()
        self.kernel = Mock(Kernel, is_stopped=False)
        self.kernel.handles.return_value = self.kernel.load.return_value = {}
        self.loader = self.restarted()

    def restarted(self) -> Loader:
        return Loader(self.store, self.paths, self.kernel, self.peers, list, lambda: None)

    async def switch_on(self) -> None:
        await self.store.write("firewall/100.fw", f"{ON}[RULES]\nIN SSH(ACCEPT)\n")
        await self.store.write("firewall/cluster.fw", ON)
        await self.store.write(stored.CONSENT_FILE, stored.GIVEN)

    @property
    def script(self) -> str:
        return self.kernel.load.call_args.args[0]

    async def problems(self) -> list[str]:
        return [problem.code for problem in await load_problems.find(self.loader, "n1")]


@pytest.fixture
def node(tmp_path: Path, monkeypatch) -> Node:
    for source in ("netfilter.changes", "needs.address_changes"):
        monkeypatch.setattr(f"kvorum.network.firewall.{source}", Signal().watch)
    return Node(tmp_path)


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(20):
        while not condition():
            await asyncio.sleep(0.005)


async def test_a_node_without_a_firewall_never_asks_the_kernel(node: Node, tmp_path: Path) -> None:
    async with node.loader.running():
        await node.store.write("firewall/100.fw", "[RULES]\nIN DROP\n")
        await node.loader.admit(FILTERED)
        await node.loader.hand_over(100, "n2", print)
    assert node.kernel.mock_calls == node.peers.mock_calls == list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("cluster", "consent", "is_guest_filtered", "is_node_filtered"),
    [("", "", True, False), (ON, stored.AWAITED, True, False), (ON, stored.GIVEN, True, True),
     ("[OPTIONS]\nenable: 0\n", stored.GIVEN, False, False)],
)  # fmt: skip
async def test_a_guests_switch_suffices_and_only_the_nodes_await_consent(
    node: Node, cluster: str, consent: str, is_guest_filtered: bool, is_node_filtered: bool
) -> None:
    for name, text in (("100.fw", ON), ("cluster.fw", cluster), ("consent", consent)):
        await node.store.write(f"firewall/{name}", text)
    await node.loader.admit(tap_port(100, "net0", Nic.parse("virtio=BC:24:11:00:00:01,bridge=vmbr0")))
    script = "".join(call.args[0] for call in node.kernel.load.call_args_list)
    assert ("tap100i0" in script, "host-IN" in script) == (is_guest_filtered, is_node_filtered)


async def test_a_card_is_only_admitted_with_its_rules(node: Node) -> None:
    await node.switch_on()
    node.kernel.load.side_effect = KvorumError("nft: No space left")
    with pytest.raises(GuestError, match="net0: its firewall rules can't be loaded: nft: No space left"):
        await node.loader.admit(FILTERED)
    assert await node.problems() == ["firewall-not-loaded"]
    node.kernel.load.side_effect = None
    await node.loader.admit(FILTERED)
    assert '"tap100i0" : goto tap100i0-IN' in node.script and await node.problems() == []
    with pytest.raises(GuestError, match="net1 can't be filtered without a bridge"):
        await node.loader.admit(tap_port(100, "net1", Nic.parse("virtio,firewall=1")))


async def test_a_card_without_a_bridge_is_not_said_to_be_filtered(node: Node) -> None:
    await node.switch_on()
    await node.loader.admit(FILTERED)
    assert node.loader.enforces(FILTERED)
    assert not node.loader.enforces(tap_port(100, "net1", Nic.parse("virtio,firewall=1")))


def test_a_shutdown_does_not_stop_the_unit() -> None:
    """A stop outlives the boot. A unit that requires a mount is stopped with it, as with a separate /var."""
    unit = (Path(__file__).parents[4] / "packaging/units/pve-firewall.service").read_text().splitlines()
    assert {"DefaultDependencies=no", "IgnoreOnIsolate=yes"} <= set(unit)
    assert not [line for line in unit if line.startswith(("Requires", "BindsTo", "PartOf", "Conflicts"))]


async def test_a_kernel_that_cannot_filter_guests_still_filters_the_node(node: Node, monkeypatch) -> None:
    await node.switch_on()
    node.kernel.filters_bridges.return_value = False
    with pytest.raises(GuestError, match="kernel can't track connections on a bridge"):
        await node.loader.admit(FILTERED)
    assert "host-IN" in node.script and "bridge" not in node.script and await node.problems() == []
    monkeypatch.setattr("socket.if_nameindex", lambda: [(7, "tap100i0")])
    assert await node.problems() == ["firewall-kernel"]


async def test_a_refused_switch_leaves_no_problem(node: Node, monkeypatch) -> None:
    node.kernel.filters_bridges.return_value = False
    await node.switch_on()
    monkeypatch.setattr("socket.if_nameindex", lambda: [(7, "tap100i0")])
    with pytest.raises(GuestError):
        async with changing(node.loader, PLAIN, FILTERED):
            pass
    assert await node.problems() == []


async def test_a_node_knows_before_a_guest_comes_that_it_could_not_filter_it(node: Node) -> None:
    node.kernel.filters_bridges.return_value = False
    await node.switch_on()
    await node.loader.sync()
    assert node.loader.filtering() == Filtering(frozenset({100}), tracks_bridges=False)
    node.kernel.is_stopped = True
    await node.loader.sync()
    assert node.loader.filtering() == Filtering()


async def test_a_card_stays_filtered_during_its_change_and_after_a_failed_one(node: Node) -> None:
    await node.switch_on()
    with pytest.raises(GuestError):
        async with changing(node.loader, PLAIN, FILTERED):
            assert node.loader.plan.cards
            raise GuestError("the kernel refuses")
    assert not node.loader.plan.cards
    await node.loader.admit(FILTERED)
    async with changing(node.loader, FILTERED, PLAIN):
        assert node.loader.plan.cards
    assert "delete table bridge kvorum" in node.script


async def test_the_last_good_rules_outlive_the_daemon_and_an_empty_store(node: Node) -> None:
    await node.switch_on()
    async with node.loader.running():
        await until(lambda: node.kernel.save.called)
    assert "host-IN" in node.kernel.save.call_args.args[0]
    await node.store.write("firewall/100.fw", f"{ON}[RULES]\nIN ACCEPT -p tcp -dport 2two\n")
    for _ in ("broken file", "empty store"):
        async with (loader := node.restarted()).running():
            await loader.admit(FILTERED)
            assert "th dport 22 counter accept" in node.script and loader.state is State.RUNNING
        node.store = MemoryStore(membership=replace(node.store.membership, quorate=False))


def test_a_running_guest_whose_configuration_is_lost_stays_filtered() -> None:
    configs = [VmConfig.parse(100, ""), VmConfig.parse(101, "net0: virtio,bridge=vmbr0,firewall=0\n")]
    ports = running_ports(configs, ["eth0", "tap100i2", "tap101i0", "tap102i0"])
    assert [(port.vmid, port.key) for port in ports if port.has_firewall] == [(100, "net2")]


async def test_connections_that_cannot_be_copied_only_cause_a_warning(node: Node, monkeypatch) -> None:
    await node.switch_on()
    await node.loader.admit(FILTERED)
    found, insert, warnings = [connections.Connection(2, b"a", b"b", 9, 101, 3)] * 2001, Mock(), []
    monkeypatch.setattr(connections, "of_guest", lambda vmid: (found, True))
    monkeypatch.setattr(connections, "insert", insert)
    await node.loader.hand_over(100, "n2", warnings.append)
    for call in node.peers.call.call_args_list:
        await node.loader.take_over(call.args[3]["connections"])
    assert [each for call in insert.call_args_list for each in call.args[0]] == found and warnings == []
    node.peers.call.side_effect = Unreachable("n2 is silent")
    await node.loader.hand_over(100, "n2", warnings.append)
    assert len(warnings) == 1 and "n2 is silent" in warnings[0]


def test_a_stop_outlives_a_boot_but_not_a_start(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("kvorum.network.firewall.kernel.run_nft", nft := Mock())
    (kernel := Kernel(Paths.under(tmp_path))).stop()
    (tmp_path / "kvorum-firewall" / "stopped").unlink()  # a boot empties /run
    kernel.start(is_unit=True)
    assert kernel.is_stopped and kernel.load("add table inet kvorum\n") is None and nft.call_count == 1
    kernel.start(is_unit=True)
    assert not kernel.is_stopped


async def test_a_nodes_rule_for_a_missing_interface_is_a_notice(node: Node) -> None:
    await node.switch_on()
    rules = "[RULES]\nIN ACCEPT -i lo\nIN ACCEPT -i eht0\n|IN DROP -i eht1\n"
    await node.store.write(f"nodes/{node.store.node}/host.fw", rules)
    await node.loader.sync()
    (found,) = await load_problems.find(node.loader, "n1")
    assert (found.code, found.severity, found.values["names"]) == ("firewall-no-interface", "notice", "eht0")


def card(vmid: int, number: int = 0) -> Port:
    return tap_port(vmid, f"net{number}", FILTERED.nic)


def scripts(node: Node) -> str:
    """Returns what the kernel has got since the last call."""
    text = "".join(call.args[0] for call in node.kernel.load.call_args_list)
    node.kernel.load.reset_mock()
    return text


@pytest.mark.parametrize("had_rules", [True, False])
@pytest.mark.parametrize("rules", ["IN DROP -p tcp -dport 666\n", "GROUP long\n" * 501], ids=["nft", "limit"])
async def test_a_guest_whose_rules_cannot_be_loaded_fails_alone(
    node: Node, monkeypatch, rules: str, had_rules: bool
) -> None:
    def nft(script: str) -> dict[str, int]:
        if "dport 666" in script:
            raise KvorumError("nft: No memory")
        return {}

    node.kernel.load.side_effect = node.kernel.check.side_effect = nft
    monkeypatch.setattr("socket.if_nameindex", lambda: [(n, f"tap{n}i0") for n in (100, 101)])
    await node.switch_on()
    await node.store.write("firewall/cluster.fw", f"{ON}[group long]\n" + "IN DROP\n" * 500)
    await node.store.write("firewall/101.fw", ON * had_rules)
    for vmid in (100, 101):
        await node.loader.admit(card(vmid))
    await node.store.write("firewall/101.fw", f"{ON}[RULES]\n{rules}")
    await node.store.write("firewall/100.fw", f"{ON}[RULES]\nIN DROP -p tcp -dport 1000\n")
    await node.store.write("nodes/n1/host.fw", "[RULES]\nIN DROP -p tcp -dport 2000\n")
    await node.loader.sync()
    assert "dport 1000" in node.script and "delete table" not in node.script
    assert "tap101i0" not in node.script if had_rules else "tap101i0-OUT drop" in node.script
    assert "dport 2000" in scripts(node) and node.loader.state is State.RUNNING
    (problem,) = await load_problems.find(node.loader, "n1")
    assert problem.code == f"firewall-guest-{'outdated' if had_rules else 'blocked'}"
    assert problem.values["vmid"] == 101 and not node.loader.enforces(card(101))

    await node.loader.admit(card(100, 1))
    assert "dport 666" not in scripts(node), "the others don't wait for another try"
    with pytest.raises(GuestError, match="rules of guest 101 can't be loaded"):
        await node.loader.admit(card(101))
    await node.store.write("firewall/101.fw", f"{ON}[RULES]\nIN DROP -p tcp -dport 3000\n")
    await node.loader.sync()
    assert "dport 3000" in node.script and await node.problems() == []


async def test_the_nodes_rules_load_although_the_guests_table_fails(node: Node) -> None:
    def nft(script: str) -> dict[str, int]:
        if "bridge" in script:
            raise KvorumError("nft: No memory")
        return {}

    node.kernel.load.side_effect = node.kernel.check.side_effect = nft
    await node.switch_on()
    with pytest.raises(GuestError):
        await node.loader.admit(FILTERED)
    assert "host-IN" in await node.loader.counters(None) and await node.problems() == ["firewall-not-loaded"]


async def test_a_file_past_the_limit_loads_card_by_card_after_the_others(node: Node) -> None:
    await node.switch_on()
    for number in range(3):
        await node.loader.admit(card(101, number))
    await node.store.write("firewall/101.fw", f"{ON}[RULES]\n" + "IN DROP\n" * (MAX_GUEST_RULES + 1))
    await node.loader.admit(FILTERED)
    assert "tap101" not in scripts(node)
    await node.loader.admit(card(101, 2))
    assert scripts(node).count(last := f"rule:guest:{MAX_GUEST_RULES}") == 1
    async with node.loader.running():
        await until(lambda: node.kernel.load.call_count == 2)
    assert [call.args[0].count(last) for call in node.kernel.load.call_args_list] == [1, 1]
