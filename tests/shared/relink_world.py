"""Simulates a cluster of three nodes. Corosync connects them over every link whose addresses are usable."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from memory_store import MemoryStore

from kvorum.api.declaration import Peers
from kvorum.cluster.links.changer import Relinker
from kvorum.core.errors import Unreachable
from kvorum.store import Expect, Member, Membership, Operation, Store
from kvorum.store.corosync import Configuration, ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

NODES = ("n1", "n2", "n3")


def configuration(links: int = 2) -> Configuration:
    def node(number: int) -> ConfiguredNode:
        return ConfiguredNode(f"n{number}", number, 1, {k: f"10.{k}.0.{number}" for k in range(links)})

    config = new_cluster("home", node(1), {1: 20} if links > 1 else None)
    return config.with_node(node(2)).with_node(node(3)).with_version(5)


class PowerCut(BaseException):
    """Simulates a power cut on the node that changes the link."""


class Disk(MemoryStore):
    """A store that records every version of corosync.conf and cuts the power at step ``cut_at``."""

    def __init__(self, node: str) -> None:
        super().__init__(node)
        self.versions: list[Configuration] = []
        self.cut_points, self.cut_at = 0, -1

    def cut_point(self) -> None:
        if self.cut_points == self.cut_at:
            raise PowerCut
        self.cut_points += 1

    async def transact(
        self,
        operations: Sequence[Operation],
        expect: Sequence[Expect] = (),
        *,
        who: str = "",
        timeout: float = 20.0,
    ) -> int:
        self.cut_point()
        version = await super().transact(operations, expect, who=who)
        file = self.read("corosync.conf")
        if file is not None and (not self.versions or self.versions[-1].text != file.text):
            self.versions.append(Configuration.read(file.text))
        self.cut_point()
        return version


class World(Peers):
    """The simulated cluster, as seen from the node that changes the link."""

    def __init__(self) -> None:
        self.store = Disk("n1")
        self.unusable: set[str] = set()
        """Addresses over which no link comes up."""
        self.problems: dict[str, list[str]] = {}
        """The problems that each node reports when it checks addresses."""
        self.late: list[str] = []
        self.down: set[int] = set()
        self.checks: list[tuple[str, str, str]] = []
        self.log: list[str] = []
        self.online: Sequence[str] = NODES
        self.expected = 99
        self.answering: set[str] = set()
        """Addresses at which a node answers although it is not a member."""

    async def set_up(self, links: int = 2, online: Sequence[str] = NODES, text: str = "") -> None:
        await self.store.write("corosync.conf", text or configuration(links).text)
        self.online = online
        self.set_online(online)

    def set_online(self, online: Sequence[str]) -> None:
        members = tuple(
            Member(node.name, node.nodeid, node.addresses[min(node.addresses)], node.name in online)
            for node in self.config.nodes
        )
        online_votes = sum(node.votes for node in self.config.nodes if node.name in online)
        quorate = online_votes >= min(self.config.quorum, self.expected // 2 + 1)
        self.store.set_membership(Membership("home", members, quorate=quorate, version=1, config_version=1))

    def form_memberships(self) -> None:
        """Updates the membership: only nodes with a usable address on link 0 are online."""
        usable = [n.name for n in self.config.nodes if n.addresses[0] not in self.unusable]
        self.set_online([name for name in self.online if name in usable])

    def expect(self, votes: int) -> None:
        self.expected = votes
        self.form_memberships()

    @property
    def config(self) -> Configuration:
        file = self.store.read("corosync.conf")
        assert file is not None
        return Configuration.read(file.text)

    def relinker(self) -> Relinker:
        """Returns a new ``Relinker``, like the one that a daemon creates after a power cut."""
        return Relinker(
            self.store, self, self.wait_for_version, connect_s=0.0, expect=self.expect, probe=self.probe
        )

    async def probe(self, store: Store, own_address: str, others: Mapping[str, str]) -> list[str]:
        return [f"no answer at {address}" for address in others.values() if address not in self.answering]

    async def wait_for_version(self, version: int) -> list[str]:
        self.store.cut_point()
        self.form_memberships()
        return self.late

    async def call(
        self, node: str, verb: str, path: str, parameters: Mapping[str, object] | None = None, *,
        timeout: float = 10.0,
    ) -> object:  # fmt: skip
        if not any(m.name == node and m.online for m in self.store.membership.members):
            raise Unreachable(f"can't reach node '{node}'")
        if path.endswith("/check"):
            assert parameters is not None
            self.checks.append((node, str(parameters["address"]), str(parameters["others"])))
            return self.problems.get(node, [])
        self.store.cut_point()
        caller = self.config.node(node)
        assert caller is not None and path.endswith("/connected")
        return {
            other.name: [
                link
                for link in caller.addresses.keys() & other.addresses.keys()
                if link not in self.down
                and not {caller.addresses[link], other.addresses[link]} & self.unusable
            ]
            for other in self.config.nodes
            if other.name != node
        }
