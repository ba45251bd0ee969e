"""Mixes failovers with every operation that renames, moves, restores or deletes data, and looks for losses.

    await walk(three_nodes, caplog.records, seed, steps=50)     # raises ``Finding`` with a report
    await aimed_walk(three_nodes, caplog.records, "create; snapshot; write; go-back")

The walk takes one step at a time, with tiny and mostly stopped guests. ``ledger_plan`` makes the choices,
``ledger_operations`` carries them out on ``ledger_site``, and ``ledger_reader`` finds the marks in all disks
and earlier states. ``ledger`` judges what is gone, and ``ledger_outcomes`` what the guests have.
"""

from __future__ import annotations

import contextlib
import json
import logging
import math
import random
import re
import time
import traceback
from collections import Counter
from collections.abc import AsyncIterator, Collection, Mapping, Sequence

import ledger_plan
from crossing_plan import Step
from crossing_site import Client, Stuck, TaskFailed
from ledger import Holding, Ledger
from ledger_operations import Operations
from ledger_reader import Reader, Unavailable
from ledger_site import LedgerSite
from ledger_user import NotNow
from plain_containers import image
from three_nodes import ThreeNodes

from kvorum.core.errors import KvorumError

_LOOKS = 4
_ALARMING = re.compile(r"lost data|damaged|corrupt|partly|stays locked")
_BRING_BLANK_DISKS = ("create", "add-disk", "update-image")
_BEFORE_RESCUES = ("write", "power", "replicate", "back-up", "pin", "test-backup", "pass-time", "rescue")
"""What a seed lets a rescuer miss. After other steps, its settings might name volumes that are gone."""


class Finding(AssertionError):
    """The walk has found a fault. The message is the whole report, and ``finding`` is its last part."""

    finding = ""


class LedgerWalk:
    """One walk on one cluster. With the OCI image ``template``, the guests are containers."""

    def __init__(self, site: LedgerSite, seed: int, template: str = "") -> None:
        self._site, self._seed, self._began = site, seed, time.monotonic()
        self._guests = ledger_plan.guests(are_containers=bool(template))
        self._api, self._ledger = Client(site), Ledger()
        storages = dict.fromkeys((site.disk_storages["local"], "second", "shared"))
        self._reader = Reader(self._api, self._guests[0].type, [g.vmid for g in self._guests], storages)
        self._user = Operations(self._api, self._ledger, self._reader, template, self._note)
        self._lines: list[str] = []
        self.done, self.refused = Counter[str](), Counter[str]()

    @property
    def steps(self) -> int:
        """How many steps were done or refused."""
        return self.done.total() + self.refused.total()

    async def run(self, *, steps: float = math.inf, seconds: float = math.inf) -> None:
        """Walk for some steps or seconds, then read all states again, and delete them. A finding ends it."""
        self._note(f"seed {self._seed}")
        if self._seed % 4 == 0:
            self._user.share_of_guests_writes = 1.0
        async with self._reporting():
            for step in ledger_plan.steps(self._seed, self._guests):
                if self.steps >= steps or time.monotonic() - self._began > seconds:
                    break
                await self._turn(step)
            for name in ("switch-on", "undamage"):
                await self._step(Step(name, self._guests[0], 0))
            await self._audit(self._reader.guests)
            await self._dismantle()
        self._note(f"{self.steps} steps, {self._reader.clones} clones; done: {dict(self.done)}")
        self._note(f"refused: {dict(self.refused)}")

    async def follow(self, script: str) -> None:
        """Take the steps of a script (see ``ledger_plan.script``). A finding ends it."""
        steps = ledger_plan.script(script, self._guests)
        used = {each.step.guest.vmid for each in steps} | (
            {ledger_plan.CLONE} if "clone" in script else set()
        )
        self._reader.guests = {vmid: seen for vmid, seen in self._reader.guests.items() if vmid in used}
        async with self._reporting():
            for step, aims, label, may_be_refused in steps:
                refusals, known = self.refused.total(), {*self._ledger.births}
                assert await self._step(step, aims), f"{step} has nothing to work on"
                assert may_be_refused or self.refused.total() == refusals, f"{step} is refused"
                self._user.labels[label] = {name for _, name in self._ledger.births.keys() - known}
                if step.name in _BRING_BLANK_DISKS:
                    await self._step(Step("write", step.guest, 0), {"all": "0"})

    @contextlib.asynccontextmanager
    async def _reporting(self) -> AsyncIterator[None]:
        """Adds the report to an error. Only ``Stuck`` becomes a ``Finding``; any other is the walk's own."""
        try:
            yield
        except Stuck as error:
            found = Finding(await self._report(str(error)))
            found.finding = str(error)
            raise found from None
        except Exception:
            raise RuntimeError(await self._report(traceback.format_exc())) from None

    def _note(self, text: str) -> None:
        self._lines.append(f"{time.monotonic() - self._began:6.1f} {text}")
        print(self._lines[-1], flush=True)

    async def _turn(self, step: Step) -> None:
        """Run a planned step. Mostly, new marks follow, so that the next state differs from all others."""
        rng, guest = random.Random(f"turn {step.dice}"), step.guest
        revives = step.name in ("recover", "restore", "delete-copy", "clean-up", "free")
        if not self._reader.guests[guest.vmid].node and guest.vmid != ledger_plan.CLONE:
            if (not revives and rng.random() < 0.5) or not self._reader.guests[guest.vmid].entries:
                step = Step("create", guest, step.dice)
        elif self._reader.guests[guest.vmid].config.get("template") and rng.random() < 0.2:
            step = Step(rng.choice(("clone", "destroy")), guest, step.dice)  # a template never changes again
        if step.name not in _BEFORE_RESCUES:
            self._user.sleeper = ""
        if await self._step(step):
            if rng.random() < 0.2:
                await self._audit([guest.vmid], most=1)
            if step.name in _BRING_BLANK_DISKS or rng.random() < 0.7:
                await self._step(Step("write", guest, step.dice))
        if self._api.away and rng.random() < (0.3 if self._user.sleeper or step.name == "rescue" else 0.6):
            await self._step(Step("switch-on", guest, step.dice))

    async def _step(self, step: Step, aims: Mapping[str, str] | None = None) -> bool:
        """Run a step, and balance the ledger. Returns whether the step had anything to work on.

        A step that fails gives nothing up, and must leave its guest as it was.
        """
        self._site.clocks.tick()
        self._user.outcomes.begin()
        failure = None
        try:
            await self._user.operate(step, aims)
        except NotNow:
            return False
        except KvorumError as error:
            failure = error
        (self.refused if failure else self.done)[step.name] += 1
        self._note(f"step {self.steps}: {step}{f' refused: {failure}' * bool(failure)}")
        await self._balance()
        self._user.check_space()
        if failure is not None:
            self._judge(failure, step.guest.vmid)
        return True

    def _judge(self, failure: KvorumError, vmid: int) -> None:
        is_alarming = isinstance(failure, TaskFailed) and _ALARMING.search(str(failure))
        if "internal error" in str(failure) or (is_alarming and not self._reader.damaged):
            raise Stuck(f"that is no refusal: {failure}")
        if vmid in self._reader.reachable and (lock := self._reader.guests[vmid].config.get("lock")):
            raise Stuck(f"{vmid} keeps the lock '{lock}' after: {failure}")

    async def _dismantle(self) -> None:
        """Delete the earlier states one by one. That shows whether one takes other data along."""
        rng = random.Random(f"end {self._seed}")
        for guest in self._guests:
            entries = self._reader.guests[guest.vmid].entries
            deletable = [each for each in entries if "delete" in each["actions"] and each["kind"] != "backup"]
            for entry in rng.sample(deletable, len(deletable)):
                name = "delete-copy" if "copy" in entry else "delete-snapshot"
                await self._step(Step(name, guest, rng.randrange(1 << 30)))

    async def _unrest(self) -> list[str]:
        """Returns the tasks and operations that run, and the jobs that are about to run or to be removed."""
        api, nodes = self._api, [node for node in self._site.nodes if node not in self._api.away]
        tasks = [row for node in nodes for row in await api.get(f"/nodes/{node}/tasks", source="active")]
        jobs = [job for job in await api.jobs() if job["target"] in nodes]
        runs = [job for job in jobs if "pid" in job]  # a job shows its last error until its run has ended
        # A job runs once by itself, a moment after it has come to a node. No later step may overtake it.
        runs += [job for job in jobs if not any(map(job.get, ("last_try", "disable", "remove_job")))]
        guests = ((vmid, node) for vmid in self._reader.guests for node in nodes)
        operations = [each for each in guests if not self._site.is_idle(each[1], each[0])]
        return [f"{row} goes on" for row in (*tasks, *runs, *self._site.removals(), *operations)]

    async def _audit(self, vmids: Collection[int], most: int | None = None) -> None:
        try:
            await self._reader.audit(vmids, most)
        except Unavailable as error:
            self._note(f"  {error}")
            await self._balance()
            await self._reader.audit(vmids, most)

    async def _look(self) -> set[Holding]:
        """Returns the holdings of a cluster at rest. A job with a new target begins a run by itself."""
        for _ in range(_LOOKS):
            activity = await self._until_at_rest()
            try:
                found = await self._reader.read()
            except Unavailable as error:
                self._note(f"  {error}")
            else:
                if await self._until_at_rest() == activity:
                    return found
        return await self._reader.read()

    async def _until_at_rest(self) -> list[object]:
        """Returns a value that changes with each replication run."""
        await self._api.until_none(self._unrest)
        return [(job["id"], job.get("last_try"), job.get("duration")) for job in await self._api.jobs()]

    async def _balance(self) -> None:
        before = self._ledger.holdings
        findings = self._ledger.balance(await self._look(), self._site.clocks.now())
        for sign, changed in (("-", before - self._ledger.holdings), ("+", self._ledger.holdings - before)):
            for holding in sorted(changed):
                self._lines.append(f"         {sign} {holding.mark} in {holding}")
        if findings := [*findings, *self._user.outcomes.findings(), *self._site.crashes()]:
            raise Stuck("\n".join(findings))

    async def _report(self, finding: str) -> str:
        """Returns the steps with their effects, what the guests have, the logs and the finding."""
        lines = [*self._lines, ""]
        for vmid, seen in self._reader.guests.items():
            lines += [
                f"{vmid} on {seen.node}: {seen.config}",
                *(f"    {json.dumps(e)}" for e in seen.entries),
            ]
        lines += [f"volumes: {self._reader.volumes}", "", self._site.logs(), ""]
        return "\n".join(
            [*lines, f"Seed {self._seed} (KVORUM_WALK_SEED) found in step {self.steps}: {finding}"]
        )


async def site_for(
    cluster: ThreeNodes, log: Sequence[logging.LogRecord], storage: str = "local"
) -> LedgerSite:
    """Returns a site whose guests have their disks mostly on ``storage``."""
    site = LedgerSite(cluster, log, storage)
    await site.add_storages()
    return site


async def aimed_walk(
    cluster: ThreeNodes, log: Sequence[logging.LogRecord], script: str, *, containers: bool = False
) -> None:
    """Follow a script on directories. Containers need the fixture ``plain_runner``."""
    await LedgerWalk(await site_for(cluster, log), 0, image(cluster, 1) if containers else "").follow(script)


async def walk(
    cluster: ThreeNodes,
    log: Sequence[logging.LogRecord],
    seed: int,
    *,
    containers: bool = False,
    **length: float,
) -> LedgerWalk:
    """Walk on directories. Containers need the fixture ``plain_runner``."""
    walk = LedgerWalk(await site_for(cluster, log), seed, image(cluster, 1) if containers else "")
    await walk.run(**length)
    return walk
