"""Runs fence agents in the background, so that the HA manager can switch off the nodes that are lost."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from functools import partial

from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.ha.daemons import fence_agents, records
from kvorum.ha.manager.crm import Record
from kvorum.ha.manager.power import Power
from kvorum.ha.model import Event
from kvorum.store import Expect, Store

RETRY_S = 5.0
"""Seconds to wait before the fence devices of a node are tried again after a failure."""


class PowerSwitch:
    """Runs fence agents in background tasks for the HA manager on this node."""

    def __init__(self, store: Store, on_event: Callable[[Event], None], on_end: Callable[[], None]) -> None:
        """``on_event`` logs an event, and ``on_end`` is called after each power-off attempt."""
        self._store, self._on_event, self._on_end = store, on_event, on_end
        self._power = Power()
        self._switching_off: dict[str, asyncio.Task[bool]] = {}
        self._switching_on: dict[str, asyncio.Task[None]] = {}

    @property
    def off(self) -> Mapping[str, int]:
        """The nodes that a fence agent has switched off.

        Maps each node's name to the version of the fencing record that caused the power-off.
        """
        return self._power.off

    def reconcile(self, fencing_records: Mapping[str, Record], lost: Collection[str]) -> None:
        """Switch off the nodes in ``lost``, and switch them on again when they leave ``lost``.

        A node leaves ``lost`` when its guests have been taken over, or when it comes back. The keys of
        ``fencing_records`` are node names.
        """
        for node in [node for node in self._switching_off if node not in fencing_records]:
            self._switching_off.pop(node).cancel()  # its fencing record is gone, so the node is back
        self._switching_on = {node: task for node, task in self._switching_on.items() if not task.done()}
        # "off" waits for "on". Otherwise a node's two power supplies might never be off at the same time.
        with_device = {
            node
            for node in lost
            if node not in self._switching_on and fence_agents.devices_of(self._store, node)
        }
        for node in self._power.to_switch_on(lost):
            self._switching_on[node] = asyncio.create_task(self._switch_on(node), name=f"restore {node}")
        for node, version in self._power.due(fencing_records, with_device).items():
            task = asyncio.create_task(self._switch_off(node, version), name=f"fence {node}")
            task.add_done_callback(partial(self._ended, node, version))
            self._switching_off[node] = task

    def cancel_all(self) -> None:
        """Cancel all running fence agents. Called when this node's CRM is not the leader."""
        for task in (*self._switching_off.values(), *self._switching_on.values()):
            task.cancel()
        self._switching_off.clear()
        self._switching_on.clear()
        self._power.forget_attempts()

    async def _switch_off(self, node: str, version: int) -> bool:
        """Returns whether the fence agents have switched the node off."""
        try:
            if not await self._confirm_record(node, version):
                return False
            self._power.attempt(node)
            device = await fence_agents.switch(self._store, node, "off")
        except KvorumError as error:
            self._on_event(Event("fence_agent_failed", {"node": node, "reason": str(error)}))
            await clock.sleep(RETRY_S)
            return False
        self._on_event(Event("fence_agent_off", {"node": node, "device": device}))
        return True

    def _ended(self, node: str, version: int, task: asyncio.Task[bool]) -> None:
        switched_off = False
        try:
            switched_off = not task.cancelled() and task.result()
        finally:
            self._power.ended(node, version, switched_off=switched_off)
            self._on_end()

    async def _confirm_record(self, node: str, version: int) -> bool:
        """Returns whether the node's fencing record still has this version.

        An empty transaction confirms the version with the cluster. Raises ``KvorumError`` if the transaction
        fails.
        """
        path = records.path(node)
        expected = Expect.as_read(path, self._store.read(path))
        if records.versions(self._store).get(node) == version:
            await self._store.transact((), [expected], who="root@pam")
        # Read the record again: a membership change during the transaction may have changed it.
        return records.versions(self._store).get(node) == version

    async def _switch_on(self, node: str) -> None:
        try:
            await fence_agents.switch(self._store, node, "on")
            self._on_event(Event("fence_agent_on", {"node": node}))
        except KvorumError as error:
            self._on_event(Event("fence_agent_on_failed", {"node": node, "reason": str(error)}))
