"""Gives addresses to the cards that lack one: written by hand, or before their network existed.

It also frees a card's former address when its guest has stopped.
"""

from __future__ import annotations

import contextlib
from contextlib import AbstractAsyncContextManager

from kvorum.api.declaration import ROOT
from kvorum.core import clock
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.reconciler import Reconciler, Signal, running
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import addresses
from kvorum.host_network.links.filter import Port
from kvorum.host_network.vnets import config, ipam, stored
from kvorum.store import Edit, edit_files


class Follower:
    """Keeps the leases of this node's guests in step with their files."""

    def __init__(self, manager: GuestManager) -> None:
        self._manager, self._registry, self._store = manager, manager.registry, manager.store
        self._seen: dict[int, object] = {}
        """What each guest's leases have depended on at the last look."""
        self.refusals: dict[int, str] = {}
        """Says for each guest with a card that lacks an address why that is so."""
        self.changed = Signal()

    def running(self) -> AbstractAsyncContextManager[None]:
        store = self._store
        files = store.on_files(
            config.RUNNING, ipam.FILE, *(each.config_folder(store.node) for each in GuestType)
        )
        on = [files, store.watch_membership, self._manager.publisher.states.watch]
        return running(Reconciler("guests' addresses", self._step, on=on, pause_s=0.1))

    async def admit(self, port: Port) -> None:
        """Raise ``GuestError`` if a card of a local guest can't get an address."""
        is_served = port.nic.bridge in stored.applied(self._store).vnets and not port.nic.link_down
        if is_served and self._registry.exists(port.vmid) and self._store.membership.quorate:
            for card, refusal in (await self._follow(port.vmid, may_run=True)).items():
                if (card.bridge, card.mac) == (port.nic.bridge, port.nic.mac):
                    raise GuestError(f"{port.key}: {refusal}")

    async def _step(self) -> None:
        networks = stored.applied(self._store)
        if not self._store.membership.quorate:
            return
        vmids = self._registry.vmids() if any(each.has_dhcp for each in networks.vnets.values()) else []
        self._seen = {vmid: self._seen[vmid] for vmid in vmids if vmid in self._seen}
        refusals = {vmid: self.refusals[vmid] for vmid in vmids if vmid in self.refusals}
        active = {guest.vmid for guest in self._manager.all_running()}
        for vmid in vmids:
            with contextlib.suppress(GuestError):  # the guest has just left
                own = stored.readable_leases(self._store).by_guest.get(vmid)
                inputs = self._registry.file(vmid).version, networks.version, own, vmid in active
                if self._seen.get(vmid) != inputs or vmid in refusals:
                    found = await self._follow(
                        vmid, may_run=vmid in active or bool(self._registry.lock(vmid))
                    )
                    texts = (f"{card.key}: {text}" for card, text in found.items() if card.is_connected)
                    refusals[vmid], self._seen[vmid] = next(texts, ""), inputs
                    await clock.pass_turn()  # a node may have a thousand guests
        if (refusals := {vmid: text for vmid, text in refusals.items() if text}) != self.refusals:
            self.refusals = refusals
            self.changed.notify()

    async def _follow(self, vmid: int, *, may_run: bool) -> dict[ipam.Card, str]:
        def change(edit: Edit) -> dict[ipam.Card, str]:
            edit.original(self._registry.path(vmid))
            return addresses.follow(edit, self._registry.config(vmid), may_run=may_run)

        return await edit_files(self._store, change, who=ROOT)
