"""Simulates how Corosync forms memberships, and which partition gets the quorum device's vote."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from kvorum.devtools.ha_simulator.store import View
from kvorum.ha.fencing.ballots import Ballots

if TYPE_CHECKING:
    from kvorum.devtools.ha_simulator.walk import World

FORMING_SECONDS = (1.5, 2.7)
"""The minimum and maximum seconds that Corosync needs to form a new membership."""


class Corosync:
    """Corosync on all nodes, and the quorum device."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.pause_s = FORMING_SECONDS[1]
        """The longest time until a new membership. In a real cluster, it grows with the nodes."""
        self._device_side = frozenset[str]()
        """The nodes that have the quorum device's vote."""
        self._device_since = 0.0
        self._vote_loss_noticed_at: dict[str, float] = {}
        """Maps each node that has lost the quorum device's vote to the time when it notices the loss."""
        self._generation = 0
        """Counts the calls of ``regroup``. Each call cancels the memberships that are still forming."""

    def regroup(self) -> None:
        """Let Corosync form new memberships after a change."""
        world = self._world
        self._generation += 1
        generation = self._generation
        groups: dict[tuple[int, str], set[str]] = {}
        for name, host in world.hosts.items():
            if host.power and not host.frozen:
                side = world.partition[name]
                groups.setdefault((side, name if side < 0 else ""), set()).add(name)
        for group in groups.values():
            members = frozenset(group)
            for name in members:
                view = world.store.views[name]
                if view is not None and not view.members <= members:
                    world.store.broken.add(name)
            delay = world.rng.uniform(*FORMING_SECONDS) + (self.pause_s - FORMING_SECONDS[1])
            world.at(delay, partial(self._form, members, generation))
        for name in world.hosts.keys() - {name for group in groups.values() for name in group}:
            world.store.broken.add(name)
        if world.ballot.device_votes:
            self._ask_device([frozenset(group) for (side, _), group in groups.items() if side >= 0])

    def _form(self, members: frozenset[str], generation: int) -> None:
        world = self._world
        if generation != self._generation:
            return
        boots = {name: world.hosts[name].incarnation.boot for name in members}
        connected = all(world.partition[name] >= 0 for name in members)
        wait = max(self._vote_loss_noticed_at.get(name, 0.0) for name in members) - world.now
        if connected and wait > 0 and all(self._keeps_view(name, members) for name in members):
            world.at(wait, partial(self._form, members, generation))
            return
        if connected and world.ballot.device_votes and self._device_side < members:
            self._device_side, self._device_since = members, world.now
        ballots = Ballots([world.ballot])
        by_own_votes = ballots.majority(members)
        by_device = not by_own_votes and ballots.majority(members, device=True)
        by_device = by_device and members <= self._device_side
        by_own_votes, by_device = by_own_votes and connected, by_device and connected
        if by_device:
            since = self._device_since
            if world.now < since + world.timing.qdevice:
                wait = since + world.timing.qdevice - world.now
                world.at(wait + 0.01, partial(self._form, members, generation))
                return
            old = world.store.views[min(members)]
            is_unchanged = old and old.since >= since and all(self._keeps_view(n, members) for n in members)
            world.store.form(old if old and is_unchanged else View(members, True, world.now, True), boots)
        else:
            world.store.form(View(members, by_own_votes, world.now), boots)

    def _ask_device(self, groups: list[frozenset[str]]) -> None:
        """Let the quorum device give its vote to one partition.

        Nodes that lose the vote notice this only after a delay.
        """
        world = self._world
        side = self._device_side
        if not side or not any(group >= side for group in groups):
            winner = max(groups, key=lambda group: (len(group), world.rng.random()), default=frozenset())
            for name in sorted(side - winner):
                until = world.now + world.rng.uniform(0, self.pause_s + world.timing.qdevice)
                self._vote_loss_noticed_at[name] = until
            self._device_side, self._device_since = winner, world.now + self.pause_s

    def _keeps_view(self, name: str, members: frozenset[str]) -> bool:
        """Returns whether the node ``name`` still believes that ``members`` have the quorum device's vote.

        This is true if the node sees exactly these members, has not lost contact with any of them, and owes
        its quorum to the device's vote.
        """
        store = self._world.store
        view = store.views[name]
        return view is not None and view.by_device and view.members == members and name not in store.broken
