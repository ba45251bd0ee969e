"""Carries out the steps of the ledger's walk (``ledger_walk.py``) that befall a cluster."""

from __future__ import annotations

from crossing_site import Stuck
from ledger_site import HOUR_S
from ledger_user import NotNow, User
from small_storage import Target

_ROOM = 256 << 10


class Incidents(User):
    """Lets time pass, sets the clocks wrong, takes nodes away, and rescues the cluster."""

    sleeper = ""
    """The node that a rescue would go on with, although it has missed some steps."""
    _crowded: Target | None = None

    async def _pass_time(self) -> None:
        hours = self._choose("hours", (1, 1, 1, 20, 25, 50))
        self._note(f"  {hours} hours pass")
        await self._site.clocks.elapse(hours * HOUR_S)

    async def _outlast_undo(self) -> None:
        """Let days pass until the guest's snapshots for an undo have expired."""

        async def left() -> list[str]:
            await self._site.clocks.elapse(25 * HOUR_S)
            timeline = await self._api.get(f"/kvorum/guests/{self._vmid}/timeline", backups=False)
            return [f"'{each['id']}' does not expire" for each in timeline["entries"] if "expires" in each]

        await self._api.until_none(left)

    async def _set_clock(self) -> None:
        """Make all clocks wrong by some days, or right again."""
        days = self._choose("days", (0, 0, -2, 2, 365))
        self._note(f"  the clocks are {days} days ahead")
        self._site.clocks.error_s = days * 24 * HOUR_S
        await self._site.clocks.elapse(0)

    async def _set_zone(self) -> None:
        hours = self._choose("hours", (0, -5, 9))
        self._note(f"  local time is {hours} hours ahead of UTC")
        self._site.clocks.set_zone(hours)

    async def _switch_off(self) -> None:
        """Take away a node that does not have the guest."""
        if self._api.away:
            raise NotNow
        self.sleeper = self._choose("node", (node for node in self._site.nodes if node != self._seen.node))
        self._before_sleep = self._ledger.steps, dict(self._ledger.retention)
        await self._cut_power(self.sleeper)

    async def _switch_on(self) -> None:
        if not self._api.away:
            raise NotNow
        self._note(f"  {', '.join(sorted(self._api.away))} returns")
        await self._site.recover()
        self._api.away.clear()
        self.sleeper = ""
        self._ledger.rescued_in = 0

    async def _rescue(self) -> None:
        """Lose all nodes but one, and go on with its settings and replicas.

        The plan gives up the settings that this node has missed, and with them the newer snapshots.
        """
        if not self.sleeper:
            await self._switch_off()
        node, (slept_in, retention) = self.sleeper, self._before_sleep
        self.sleeper = ""
        self.outcomes.changes(*self._reader.guests)
        for other in self._nodes():
            await self._cut_power(other)
        await self._site.boot_alone(node)
        self._api.away.remove(node)
        self._ledger.retention = retention
        self._ledger.backups.present.clear()
        self._ledger.rescued_in = self._ledger.steps + 1
        births = self._ledger.births
        self._ledger.replace(lambda each: each.kind == "snapshot" and births[each.state].step > slept_in)
        await self._do("POST /kvorum/cluster/adopt", {"yes": True, "start-guests": True})
        for vmid, owner in (await self._api.owners()).items():
            seen = self._reader.guests[vmid]
            copies = (each["copy"] for each in seen.entries if "copy" in each)
            replicas = [each for each in copies if (each["kind"], each["node"]) == ("replica", node)]
            # The rescue also uses what a deleted job has left.
            newest = [
                each for origin in ("job", "former-job") for each in replicas if each["origin"] == origin
            ]
            if owner == node != seen.node and newest:
                self._note_switch(vmid, newest[0])

    async def _crowd(self) -> None:
        """Leave little space on the guest's storage. No later step may take more."""
        self._crowded = Target(self._site.cluster, 0, self._node)
        self._crowded.room = self._crowded.used() + _ROOM

    def check_space(self) -> None:
        """Raise ``Stuck`` if a real storage would have run full."""
        if self._crowded and (excess := self._crowded.used() - self._crowded.room) > 0:
            raise Stuck(f"the guests' storage is full; it lacks {excess} bytes")
