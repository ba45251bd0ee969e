"""Simulates ``pvecm adopt``: nodes are declared lost, keep writing by themselves, and return.

An adoption gives up acknowledged writes, so the guarantees are weaker than in ``store_clients.py``. A write
may be missing at the end only if a later adoption outranks it, and then a node must have set it aside.
"""

from __future__ import annotations

from store_clients import Checks, Clients, HeldLease
from store_nodes import Node
from store_world import World

from kvorum.store.protocol.epochs import epoch_of
from kvorum.store.protocol.events import Adopt, Answer, Outcome
from kvorum.store.tree import Tree


class AdoptingClients(Clients):
    """Records the epoch of each answer."""

    def __init__(self, world: Adoptions) -> None:
        super().__init__(world)
        self.epochs: dict[int, int] = {}
        """The epoch in which each request or claim was answered."""
        self._granted: dict[int, tuple[int, float]] = {}

    def on_answer(self, node: Node, answer: Answer) -> None:
        assert node.replica is not None
        self.epochs[answer.id] = epoch = epoch_of(node.replica.view.number)
        if answer.id in self.claims:
            self._granted[id(self.claims[answer.id][1])] = epoch, self.world.now
        super().on_answer(node, answer)

    def may_overlap(self, one: HeldLease, other: HeldLease) -> bool:
        """A side that was declared lost knows nothing of the adoption, and may go on granting leases."""
        (old, granted_at), (new, _) = sorted((self._granted[id(one)], self._granted[id(other)]))
        return old != new and granted_at >= self.world.began_at[new]


class AdoptingChecks(Checks):
    """Checks that only an adoption loses a write, and that the write is then set aside."""

    def check_history(self, tree: Tree) -> None:
        final = epoch_of(self.nodes[1].replica.view.number)
        kept = {path for node in self.nodes.values() for path in node.disk.set_aside}
        for number, request in self.world.clients.requests.items():
            if request.kind != "own":
                continue
            present = tree.read(request.path) is not None
            if request.outcome is Outcome.DONE and not present:
                assert self.world.clients.epochs[number] < final, (
                    f"{request.path} is lost without an adoption"
                )
                assert request.path in kept, f"{request.path} was given up, and nobody set it aside"
                self.world.counts["writes set aside"] += 1
            elif request.outcome is Outcome.NO_QUORUM:
                assert not present, f"{request.path} was refused and was applied anyway"


class Adoptions(World):
    """A cluster with a QDevice, and an administrator who often loses patience."""

    def __init__(self, seed: int, size: int) -> None:
        super().__init__(seed, size=size, qdevice=True)
        self.clients, self.checks = AdoptingClients(self), AdoptingChecks(self)
        self.began_at: dict[int, float] = {}
        """The time at which a node first knew each epoch."""

    def advance(self, seconds: float) -> None:
        for node in self.alive():
            self.began_at.setdefault(epoch_of(node.replica.view.number), self.now)
        super().advance(seconds)

    def waiting(self) -> list[Node]:
        return [node for node in self.alive() if node.replica.status.adoptable and not node.frozen]

    def adopt(self, node: Node) -> None:
        self.counts["adoptions"] += 1
        self.drivers.feed(node, Adopt())

    def run_only(self, *ids: int) -> None:
        """Cuts the power of all other nodes, starts these, and gives them the QDevice's vote."""
        for node in self.nodes.values():
            if node.id not in ids and node.powered:
                self.faults.crash(node, power=True)
            elif node.id in ids and node.replica is None:
                self.drivers.start(node)
        self.corosync.set_sides([frozenset(ids)])
        self.run_without_faults(1.1)  # the QDevice has chosen by now
        self.qdevice.give_vote(frozenset(ids))
        self.run_without_faults(5)


def run(seed: int, size: int | None = None) -> Adoptions:
    """Run one walk in which random halves of the cluster run in turn, and raise if a check fails."""
    world = Adoptions(seed, size or (2, 2, 3, 4, 4, 5)[seed % 6])
    world.begin()
    for _ in range(6):
        world.faults.repair()
        half = (len(world.nodes) + world.random.randint(0, 1)) // 2
        world.run_only(*world.random.sample(sorted(world.nodes), half))
        if (waiting := world.waiting()) and world.random.random() < 0.8:
            for node in world.random.choices(waiting, k=world.random.choice((1, 1, 2))):
                world.adopt(node)
            if world.random.random() < 0.5:
                world.run_without_faults(0.5)
        for _ in range(world.random.choice((1, 3, 10, 60, 150))):
            world.step()
    world.checks.heal_and_check()
    return world
