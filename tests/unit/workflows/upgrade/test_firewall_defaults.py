"""An upgrade keeps each guest, node and network as open as it was, and lists what that leaves open."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import ip_address, ip_interface
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from memory_store import MemoryStore
from msgspec.structs import replace

from kvorum.core.errors import Conflict
from kvorum.core.features import Advertised, own_advertised, render_version_file, version_file_path
from kvorum.core.paths import Paths
from kvorum.core.reconciler import until
from kvorum.guests.model import firewall
from kvorum.guests.model.vm_config import VmConfig
from kvorum.host_network.vnets import config
from kvorum.host_network.vnets.stored import applied
from kvorum.monitoring.problems import openings
from kvorum.network.firewall import needs, stored
from kvorum.network.firewall.kernel import Kernel
from kvorum.network.firewall.loader import Loader
from kvorum.network.firewall.openings import FORWARD
from kvorum.network.firewall.plan import ports_of
from kvorum.network.sdn import checks
from kvorum.store import Edit, Member, Membership, edit_files
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster
from kvorum.workflows.upgrade.service import Upgrade

ON, VM, DC = "[OPTIONS]\nenable: 1\n", "nodes/n1/qemu-server/100.conf", "firewall/cluster.fw"
CARDS = [f"net{n}: virtio=BC:24:11:00:00:0{n},bridge=vmbr0" for n in range(3)]
CONFIG = f"{CARDS[0]}\n{CARDS[1]},firewall=1\n{CARDS[2]},firewall=0\n\n[old]\n{CARDS[1]}\n"
GUEST = {VM: CONFIG, "firewall/100.fw": ON}
IN_FORCE = {DC: ON, stored.CONSENT_FILE: stored.GIVEN}
PUBLIC = ("192.88.99.1", "192.88.99.2")


class Cluster:
    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self._root, self._monkeypatch = root, monkeypatch

    async def with_files(self, files: Mapping[str, str], links=("10.0.0.1", "10.0.0.2"), release="0.7.0"):
        members = tuple(Member(f"n{n + 1}", n + 1, links[n], not n) for n in (0, 1))
        self.store = MemoryStore("n1", Membership("lab", members, True, 1))
        first, second = (ConfiguredNode(each.name, each.nodeid, 1, {0: each.address}) for each in members)
        host = needs.Host((ip_interface(f"{links[0]}/26"),), links[:1], "", (), (32768, 60999))
        self._monkeypatch.setattr(needs.Host, "read", lambda folder: host)
        await self.store.write("corosync.conf", new_cluster("lab", first).with_node(second).text)
        await self.upgrade_n2(release)
        for path, text in files.items():
            await self.store.write(path, text)
        paths, self.kernel = Paths.under(self._root), Mock(Kernel, is_stopped=False)
        self.kernel.handles.return_value = self.kernel.load.return_value = {}
        self.loader = Loader(self.store, paths, self.kernel, AsyncMock(), list, lambda: None)
        for port in ports_of(VmConfig.parse(100, files.get(VM, ""))):  # the guest runs throughout
            self.loader.expect(port)
        self.upgrade = Upgrade(self.store, self._root)

    async def upgraded(self, files: Mapping[str, str], **options) -> None:
        await self.with_files(files, **options)
        await self.upgrade.migrate_store()
        version = self.store.version
        await self.upgrade.migrate_store()
        assert self.store.version == version

    async def upgrade_n2(self, release: str) -> None:
        advertised = Advertised(release) if release < "0.7" else own_advertised(release)
        await self.store.write(version_file_path("n2"), render_version_file(advertised))

    def text(self, path: str) -> str:
        return Edit(self.store).text(path)

    @property
    def open(self) -> list[str]:
        return sorted(openings.listed(Edit(self.store)))

    async def filtered(self) -> list[str]:
        await self.loader.sync()
        return [part.card.key for part in self.loader.plan.cards.values()] + ["n1"] * bool(
            self.loader.plan.node
        )

    async def close(self) -> None:
        for id in self.open:
            await edit_files(self.store, lambda edit, id=id: openings.close(edit, id), who="root@pam")
        await self.upgrade.migrate_store()
        assert not self.open


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    return Cluster(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("files", "before", "listed", "after"),
    [
        (IN_FORCE, "net1 n1", "card:100/net0", "net0 net1 n1"),
        ({}, "", "card:100/net0 guests", "net0 net1"),
        ({DC: ON, stored.CONSENT_FILE: stored.AWAITED}, "", "card:100/net0 guests:unconfirmed", "net0 net1"),
        ({DC: "[OPTIONS]\nenable: 0\n"}, "", "card:100/net0", ""),
        (IN_FORCE | {"firewall/100.fw": "[RULES]\nIN DROP\n"}, "n1", "", "n1"),
        (IN_FORCE | {DC: f"{ON}filter_nodes: 0\n"}, "net1", "card:100/net0 node:n1 node:n2", "net0 net1 n1"),
        (
            IN_FORCE | {DC: f"{ON}filter_nodes: 0\n", "nodes/n1/host.fw": "[OPTIONS]\nenable: 0\n"},
            "net1",
            "card:100/net0 node:n2",
            "net0 net1",
        ),
    ],
)
async def test_nothing_more_is_filtered_until_it_is_closed(cluster: Cluster, files, before, listed, after):
    await cluster.upgraded(GUEST | files)
    assert await cluster.filtered() == before.split() and cluster.open == listed.split()
    assert "filter_nodes" not in cluster.text(DC)
    assert ("dhcp: 0" in cluster.text("firewall/100.fw")) == ("net1" in before)
    assert cluster.text(VM).endswith(",firewall=0\n") == ("card" in listed), "the snapshot's card"
    await cluster.close()
    assert sorted(await cluster.filtered()) == sorted(after.split())
    assert cluster.text(VM).startswith(CONFIG.partition("[")[0])


async def test_without_quorum_the_kernel_keeps_its_rules_until_the_migration(cluster: Cluster) -> None:
    await cluster.with_files(GUEST | IN_FORCE | {DC: f"{ON}filter_nodes: 0\n"})
    cluster.store.set_membership(replace(cluster.store.membership, quorate=False))
    assert await cluster.filtered() == [] == cluster.kernel.mock_calls


async def test_the_old_meaning_counts_until_the_last_node_is_upgraded(cluster: Cluster) -> None:
    await cluster.with_files(IN_FORCE | {VM: f"{CARDS[0]}\n"}, release="0.6.0")
    async with cluster.upgrade.running():
        await cluster.store.write("firewall/100.fw", ON)  # as n2 does
        await until(lambda: cluster.open, on=[cluster.store.watch], within_s=60)
        kept = firewall.with_kept_switches(cluster.store, {"net0": "virtio"}, {"net0": "virtio,firewall=1"})
        assert kept == {"net0": "virtio,firewall=1"}
    await cluster.upgrade_n2("0.7.0")
    await cluster.upgrade.migrate_store()
    await cluster.store.write(VM, f"{CARDS[0]}\n")
    await Upgrade(cluster.store, Path("/nonexistent")).migrate_store()
    assert cluster.text(VM) == f"{CARDS[0]}\n"


@pytest.mark.parametrize(
    ("links", "listed"),
    [
        (("10.0.0.1", "10.0.0.2"), []),
        (PUBLIC, ["local-network:192.88.99.0/26"]),
        (("192.88.99.1", "192.88.99.130"), ["management:192.88.99.0/26", "management:192.88.99.128/26"]),
    ],
)
async def test_a_public_subnet_keeps_its_access_until_it_is_closed(cluster: Cluster, links, listed) -> None:
    async def managers() -> list[bool]:
        from kvorum.network.firewall.chains import node_chains
        from kvorum.network.firewall.steps import Packet

        await cluster.loader.sync()
        files, loader = cluster.loader.files, cluster.loader
        chain = next(iter(node_chains(files.cluster, files.host, loader.needs).values()))
        sources = (ip_address(links[0]) + 9, ip_address(links[1]))
        return [chain.explain(Packet(4, 6, each, None, 9, 5900)).step.action == "ACCEPT" for each in sources]

    await cluster.upgraded(IN_FORCE, links=links)
    assert cluster.open == listed and await managers() == [True, True]
    await cluster.close()
    assert await managers() == [not listed, True]


async def test_rules_keep_each_nodes_own_subnet_as_local_network(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    links, rules = ("192.88.99.1", "192.88.99.130"), "[RULES]\nIN ACCEPT -source local_network\n"
    await cluster.upgraded(IN_FORCE | {DC: ON + rules}, links=links)

    async def admitted(node: int) -> list[bool]:
        """Says for a neighbour of each node whether the rule on one node admits it."""
        host = needs.Host((ip_interface(f"{links[node]}/26"),), (links[node],), "", (), (32768, 60999))
        monkeypatch.setattr(needs.Host, "read", lambda folder: host)
        monkeypatch.setattr(MemoryStore, "node", f"n{node + 1}")
        await cluster.loader.sync()
        spans = cluster.loader.files.cluster.rules[0].source.spans
        return [any(ip_address(each) + 9 in span for span in spans) for each in links]

    assert [await admitted(0), await admitted(1)] == [[True, False], [False, True]]
    await cluster.close()
    assert await admitted(1) == [False, False]


@pytest.mark.parametrize("links", [PUBLIC, ("10.0.0.1", "10.0.0.2")])
async def test_a_network_over_public_addresses_gets_its_peers_named(cluster: Cluster, links) -> None:
    files = {
        "sdn/zones.cfg": "vxlan: lab\n\tkvorum-private 1\n\nvxlan: own\n\tpeers 192.88.99.7\n",
        "sdn/vnets.cfg": "vnet: lab\n\tzone lab\n\ttag 7\n\nvnet: own\n\tzone own\n\ttag 8\n",
        "nodes/n2/lxc/200.conf": "net0: name=eth0,bridge=lab\n",
    }
    running = config.encode_running(config.read(lambda path: files.get(path, "")), 1)
    await cluster.with_files(
        files | {config.RUNNING: running.replace('"kvorum": 2', '"kvorum": 1')}, links=links
    )
    ends, is_public = {"n1": ip_address(links[0]), "n2": ip_address(links[1])}, links == PUBLIC

    def exposed() -> list[tuple[str, str]]:
        vnets = applied(cluster.upgrade.store).vnets
        return [(name, node) for name in vnets for node in ends if checks.exposed(vnets[name], node, ends)]

    assert not exposed(), "a node without quorum can't migrate yet, and must keep its tunnels"
    await cluster.upgrade.migrate_store()
    assert not exposed() and cluster.open == ["zone:lab"] * is_public
    assert (",".join(links) in cluster.text("sdn/zones.cfg")) == is_public
    if is_public:
        with pytest.raises(Conflict, match="guests outside of node n1"):
            await cluster.close()
        await cluster.store.write("nodes/n2/lxc/200.conf", "memory: 64\n")
        await cluster.close()
        assert exposed() == [("lab", "n2")]


@pytest.mark.parametrize(
    "rules",
    [ON, "[OPTIONS]\r\nEnable = yes", "[OPTIONS]\nenable: 0\n", "[OPTIONS]\n# enable: on\n", "[RULES]\n", ""],
)
def test_only_an_old_backup_gets_its_unfiltered_cards_written_out(rules: str) -> None:
    settings = {"net0": "virtio", "net1": "virtio,firewall=1", "memory": "64"}
    assert firewall.from_backup(firewall.for_backup(rules), settings) == (rules, {}, [])
    is_on = rules.endswith(("1\n", "yes"))
    assert firewall.from_backup(rules, settings)[:2] == (
        rules,
        {"net0": "virtio,firewall=0"} if is_on else {},
    )


@pytest.mark.parametrize(
    ("rule", "kept"),
    [
        ("IN DROP -p tcp -dport 8000:8090", ["tcp-8080"]),
        ("IN REJECT -source 192.0.2.0/24 -p udp", ["udp-8080"]),
        ("IN DROP -source 192.0.2.6", ["tcp-8080", "udp-8080", "tcp-9000"]),
        ("IN DROP -source 192.0.2.6 -p tcp -dport 22", []),
        ("IN DROP -p tcp", []),
    ],
)
async def test_a_forward_stays_open_behind_a_rule_that_used_to_spare_it(
    cluster: Cluster, rule: str, kept: list[str]
) -> None:
    rules = f"[RULES]\nIN ACCEPT -source 192.0.2.5\n{rule}\nIN DROP\n"
    forwards = "".join(f"forward: {id}\n\tguest 100\n\n" for id in ("tcp-8080", "udp-8080", "tcp-9000"))
    files = {**IN_FORCE, DC: ON + rules, "sdn/forwards.cfg": forwards}
    await cluster.upgraded(files, release="0.6.0")
    # A forward takes only IPv4, so the node's own port must stay closed for IPv6.
    form = "IN ACCEPT -source 0.0.0.0/0 -p {} -dport {} # keeps the forward open\n"
    exceptions = "".join(form.format(*id.split("-")) for id in kept)
    assert cluster.text(DC) == ON + rules.replace(rule, exceptions + rule)
    assert sorted(cluster.text("openings").split()) == sorted(f"forward:{id}" for id in kept)
    for id in kept:
        await edit_files(cluster.store, lambda edit, id=id: FORWARD.close(edit, id), who="root@pam")
    await cluster.upgrade.migrate_store()
    assert cluster.text(DC) == ON + rules
