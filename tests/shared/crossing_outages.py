"""Injects outages into a crossing walk (``crossing_walk.py``), and checks what HA's pause must keep.

A node without a majority must pause its HA guests, and keep the others running. It may be reset only while
it has an HA guest on the shared storage, so the walk often stops those before a fault of the network.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable, Collection

from crossing_judge import Judge
from crossing_plan import UNMANAGED, Step, label
from crossing_site import Client

from kvorum.ha.fencing.pause import GRACE_S


class Outages:
    """The faults of the network. ``moving`` always names the guests that may move or restart anyway."""

    def __init__(self, api: Client, judge: Judge, note: Callable[[str], None]) -> None:
        self._api, self._site, self._judge, self._note = api, api.site, judge, note
        self._shared = [guest for guest in api.site.guests if guest.managed and guest.storage == "shared"]
        self._kept: dict[int, int] = {}
        """How often each guest has booted that must keep its memory in the present fault."""

    async def stop_shared_guests(self, operations: Collection[Step]) -> None:
        """Stop the guests that keep their nodes from pausing, unless an operation needs them."""
        for guest in {*self._shared} - {step.guest for step in operations}:
            await self._api.run("POST", f"{await self._api.vm(guest.vmid)}/status/stop")

    async def outlasts_partition(self, node: str, moving: Collection[int]) -> bool:
        """Returns whether a node that is cut off must not be reset. The guest outside HA then runs on."""
        if node in await self._unable_to_pause(moving):
            return False
        if UNMANAGED.vmid not in moving:
            await self._keep(UNMANAGED.vmid)
        return True

    async def inject(
        self, late: str, rng: random.Random, moving: Collection[int], put_at_risk: Callable[[int], None]
    ) -> Collection[str]:
        """Cut all machines apart. Returns the nodes that may be reset.

        The port of ``late`` may return late, or too late for its HA guests.
        """
        site, judge = self._site, self._judge
        brief_s, long_s = rng.uniform(0, site.failover_s), 2 * site.failover_s
        length_s, late_s = rng.choice(((brief_s, 0), (long_s, 0), (long_s, 15), (long_s, GRACE_S + long_s)))
        unable, owners = await self._unable_to_pause(moving), await self._api.owners()
        for guest in site.guests:
            node = owners[guest.vmid]
            # A node that is reset in a brief outage may still boot when the others have a majority again.
            if (
                guest.vmid in moving
                or node in unable
                or (guest.managed and node == late and late_s > GRACE_S)
            ):
                put_at_risk(guest.vmid)
            else:
                await self._keep(guest.vmid)
        self._note(f"FAULT outage of {length_s:.1f} s; {late} is {late_s:g} s late; {unable} can't pause")
        paused_by = time.time() + site.failover_s
        await site.switch_off()
        await asyncio.sleep(length_s)
        for guest in (guest for guest in site.guests if guest.managed):
            if node := judge.counts_on(guest.vmid, paused_by):
                judge.find(f"{label(guest.vmid)} runs on {node} without a majority")
        if late_s:
            self._api.away.add(late)
            await site.switch_on(but=late)
            await asyncio.sleep(late_s)
        return unable

    async def check_kept(self) -> int:
        """Returns how many guests had to keep their memory. Call this before operations are reverted."""
        judge, since, kept, self._kept = self._judge, time.time(), self._kept, {}

        async def paused() -> list[str]:
            return [f"{label(vmid)} does not go on" for vmid in kept if not judge.counts_on(vmid, since)]

        await self._api.until_none(paused)
        restarted = [label(vmid) for vmid, boots in kept.items() if judge.boots(vmid) > boots]
        judge.find(*(f"{each} was restarted, although only the network has failed" for each in restarted))
        return len(kept)

    async def _keep(self, vmid: int) -> None:
        if (await self._api.get(f"{await self._api.vm(vmid)}/status/current"))["status"] == "running":
            self._kept[vmid] = self._judge.boots(vmid)

    async def _unable_to_pause(self, moving: Collection[int]) -> set[str]:
        """Returns the nodes that have, or may soon get, a running HA guest on the shared storage."""
        if any(guest.vmid in moving for guest in self._shared):
            return {*self._site.nodes}
        services = await self._api.services()
        rows = (services[guest.vmid] for guest in self._shared)
        return {row["node"] for row in rows if row["state"] != "stopped"}
