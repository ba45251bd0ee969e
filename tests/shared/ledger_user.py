"""Has the means that the operations of the ledger's walk (``ledger_walk.py``) share.

A step makes each choice by its dice. In an aimed walk, it takes the choice that the script names, and
otherwise the usual one.
"""

from __future__ import annotations

import itertools
import random
import re
from collections.abc import Callable, Collection, Iterable, Mapping

from crossing_plan import Step
from crossing_site import Client, Row
from ledger import DAY_S, Choice, Ledger
from ledger_outcomes import Outcomes
from ledger_reader import VM_DISK_GIB, Reader, Seen, disks_in, state_name
from ledger_site import LedgerSite

NEVER = "2099-1-1"
KEYS = {"qemu": ("scsi0", "scsi1", "scsi2"), "lxc": ("rootfs", "mp0", "mp1")}
_CONTAINER_GIB = 1 / 64


class NotNow(Exception):
    """The step has nothing to work on."""


class User:
    """Uses the API for one step after the other. Each step sets the guest and the dice."""

    def __init__(
        self, client: Client, ledger: Ledger, reader: Reader, template: str, note: Callable[[str], None]
    ) -> None:
        """``template`` is the OCI image for containers."""
        assert isinstance(client.site, LedgerSite)
        self._api = client
        self._site = client.site
        self._ledger = ledger
        self._reader = reader
        self._template = template
        self._note = note
        self._numbers = itertools.count(1)
        self.outcomes = Outcomes(ledger, reader)
        self.labels: dict[str, set[str]] = {}
        """The states that each labelled step of a script has made."""

    async def operate(self, step: Step, aims: Mapping[str, str] | None = None) -> None:
        """Run a step. Raises ``NotNow``, or ``KvorumError`` if Kvorum refuses it."""
        self._vmid = step.guest.vmid
        self._type = step.guest.type
        self._rng = random.Random(step.dice)
        self._aims = aims
        self._asked: set[str] = set()
        await getattr(self, f"_{step.name.replace('-', '_')}")()
        assert {*(aims or ())} <= self._asked, f"{step} has no use for some of {aims}"

    # Choices

    def _aim(self, name: str) -> str | None:
        self._asked.add(name)
        return (self._aims or {}).get(name)

    def _choose[T](self, name: str, candidates: Iterable[T], called: Callable[[T], object] = str) -> T:
        """A script chooses a candidate by what it is ``called``. The usual one is the first."""
        aim = self._aim(name)
        if not (found := [each for each in candidates if aim in (None, str(called(each)))]):
            raise NotNow
        return self._rng.choice(found) if self._aims is None else found[0]

    def _maybe(self, name: str, chance: float = 0.5) -> bool:
        if (aim := self._aim(name)) is not None:
            return aim == "1"
        return self._rng.random() < chance if self._aims is None else chance > 0.5

    def _choose_entry(self, entries: Iterable[Row]) -> Row:
        """A script names a state by its step's label or by its kind, and its node with ``on``."""
        state, node = self._aim("state"), self._aim("on")

        def is_meant(entry: Row) -> bool:
            is_named = state in (None, entry["kind"]) or state_name(entry) in self.labels.get(str(state), ())
            return is_named and node in (None, *(place["node"] for place in entry["places"]))

        return self._choose("", filter(is_meant, entries))

    def _storage(self) -> str:
        usual = self._site.disk_storages["local"]
        return self._aim("storage") or self._choose("", [usual] * 4 + ["second", "shared"])

    def _format(self, storage: str) -> str:
        has_qcow2 = self._site.has_qcow2 or storage != self._site.disk_storages["local"]
        return "qcow2" if has_qcow2 and self._maybe("qcow2", 0.85) else "raw"

    def _drive(self, key: str, volume: str = "") -> str:
        """Returns the setting of a disk. Without ``volume``, the disk is new."""
        storage = self._storage() if self._maybe("elsewhere", 0.3) else self._site.disk_storages["local"]
        if self._type == "lxc":
            return (volume or f"{storage}:{_CONTAINER_GIB}") + f",mp=/{key},backup=1" * (key != "rootfs")
        return f"{volume or f'{storage}:{VM_DISK_GIB},format={self._format(storage)}'},discard=on"

    # What the cluster has

    @property
    def _seen(self) -> Seen:
        return self._reader.guests[self._vmid]

    @property
    def _node(self) -> str:
        """The guest's node."""
        if not self._seen.node or self._seen.node in self._api.away:
            raise NotNow
        return self._seen.node

    def _nodes(self) -> list[str]:
        return [node for node in self._site.nodes if node not in self._api.away]

    def _entries(self, source: str) -> list[Row]:
        """Returns the guest's reachable entries that have the field ``source``, or that are of this kind."""
        reachable = (each for each in self._seen.entries if each["places"][0]["node"] not in self._api.away)
        return [each for each in reachable if source in each or source == each["kind"]]

    def _disks(self, *, unused: bool = False) -> dict[str, str]:
        found = disks_in(self._seen.config)
        return {key: volume for key, volume in found.items() if key.startswith("unused") == unused}

    def _is_read_only(self, key: str) -> bool:
        return "ro=1" in self._seen.config[key].split(",")

    def _is_excluded(self, key: str) -> bool:
        return "backup=0" in self._seen.config[key].split(",")

    async def _jobs(self) -> list[Row]:
        return [job for job in await self._api.get("/cluster/replication") if job["guest"] == self._vmid]

    async def _runs(self) -> bool:
        status = await self._api.get(f"/nodes/{self._node}/{self._type}/{self._vmid}/status/current")
        return bool(status["status"] != "stopped")

    # Calls

    async def _do(self, route: str, options: Mapping[str, object] = {}, **values: object) -> list[str]:
        """Call a method, and wait for its task. The path gets ``values``, or else those of the guest.

        Returns the task's warnings.
        """
        verb, pattern = route.split()
        if "{node}" in pattern and "node" not in values:
            values["node"] = self._node
        path = pattern.format(**{"type": self._type, "vmid": self._vmid, **values})
        self._note(f"  {verb} {path} {' '.join(f'{key}={value}' for key, value in options.items())}")
        if not (upid := await self._api.run(verb, path, options)):
            return []
        lines = await self._api.get(f"/nodes/{upid.split(':')[1]}/tasks/{upid}/log", limit=1000)
        warnings = [line["t"] for line in lines if line["t"].startswith("WARN")]
        for warning in warnings:
            self._note(f"    {warning}")
        return warnings

    async def _stop(self) -> None:
        if await self._runs():
            await self._do("POST /nodes/{node}/{type}/{vmid}/status/stop")

    async def _set(self, options: Mapping[str, object]) -> None:
        if self._type == "lxc":
            await self._stop()  # the change would be pending
        if self._type == "lxc" or self._maybe("put"):
            await self._do("PUT /nodes/{node}/{type}/{vmid}/config", options)
        else:
            await self._do("POST /nodes/{node}/qemu/{vmid}/config", options)

    async def _cut_power(self, node: str) -> None:
        self._note(f"  FAULT cut {node}")
        self.outcomes.note_cut(node)
        self._api.away.add(node)
        await self._site.cut(node)

    # What the user gives up

    def _in_volumes(self, volumes: Iterable[str], node: str) -> Choice:
        meant = {(self._reader.place(volume, node), volume) for volume in volumes}
        return lambda each: each.kind in ("disk", "volume") and (each.node, each.name) in meant

    def _in_states(self, entries: Iterable[Row]) -> Choice:
        meant = {(state_name(entry), node) for entry in entries for node in ("", entry["places"][0]["node"])}
        vmid = self._vmid
        return lambda each: each.vmid == vmid and (each.name, each.node) in meant

    def _release_volumes(self, volumes: Iterable[str], node: str) -> None:
        self._ledger.release(self._in_volumes(volumes, node))

    def _release_states(self, entries: Iterable[Row]) -> None:
        self._ledger.release(self._in_states(entries))

    def _replace_disks(self, entry: Row, *, are_kept: bool, further: Collection[str] = ()) -> None:
        """Give up the present content of a state's disks and of ``further`` volumes, now or after a day.

        Any other disk stays for good, and so does one that backups leave out if the state is a backup.
        Without ``are_kept``, a detached disk still stays for a day.
        """
        keys = {*self.outcomes.keys_of_same_disks(self._vmid, state_name(entry)), KEYS[self._type][0]}
        disks = disks_in(self._seen.config)
        keys -= {key for key in disks if entry["kind"] == "backup" and self._is_excluded(key)}
        volumes = {*(volume for key, volume in disks.items() if key in keys), *further}
        self._ledger.replace(self._in_volumes(volumes, self._seen.node), kept_s=DAY_S)
        if not are_kept:
            self._ledger.replace(self._in_volumes(volumes & {*self._disks().values()}, self._seen.node))

    def _note_switch(self, vmid: int, copy: Row) -> None:
        """Note that a guest has switched to a copy. That gives up only the snapshots that it lacks.

        The earlier replicas in the old disks are not listed until their node is back.
        """
        own = (vmid, "restore-point", "")
        if node := self._reader.guests[vmid].node:
            self._ledger.lose_sight(lambda each: (each.vmid, each.kind, each.node) == own, node)
        if "snapshots" in copy.get("lacks", "").split():
            self._give_up_snapshots(vmid)
        self.outcomes.expect_state(vmid, copy["copy"], "switch")

    def _give_up_snapshots(self, vmid: int) -> None:
        """In a guest's own disks, the state before going back is a snapshot too."""
        self._ledger.replace(
            lambda e: e.vmid == vmid and (e.kind == "snapshot" or (e.is_undo and not e.node))
        )


def keys_in(texts: Iterable[str]) -> set[str]:
    """Returns the disks that some sentences name."""
    return {*re.findall(r"\b(?:scsi\d|mp\d|unused\d+|rootfs)\b", " ".join(texts))}
