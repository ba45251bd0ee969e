"""Mixes an administrator's operations with faults, where HA, replication, migration and backup cross.

    walk = Walk(site, seed)
    await walk.run(rounds=10)       # fails with a report if the judge has found something

Each round takes a snapshot of every guest, runs a few operations, and injects a fault after them or in
the middle of them. Before the fault, the walk reads HA's outlook, and afterwards it compares the outlook with
what happened. Then it ends the fault, and the cluster must recover without repair. The guests count and flush
all the time (``counting_guest.py``). An incident may follow, which the remedy in Kvorum's message must end.

A site may have the guest ``SYNCHRONOUS``. It must come into sync by itself before each round. No fault puts
its writes at risk, wherever it strikes: HA either finds every acknowledged write in the replica, or waits.

A site may have ``CONTAINERS``. After a crash has restarted one, the walk stops it and runs e2fsck.

``crossing_plan`` makes the choices, ``crossing_operations``, ``crossing_outages`` and ``crossing_incidents``
carry them out, ``crossing_remedies`` follows messages, and ``crossing_judge`` judges.
A ``Site`` is the cluster: in one process, or in the lab.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import math
import random
import re
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Collection
from dataclasses import replace
from functools import partial

import counting_container
import pytest
from counting_guest import Sighting, watch
from crossing_incidents import Incidents
from crossing_judge import (
    ROUNDING_S,
    Judge,
    Outcome,
    Promise,
    broken_promises,
    lost_copies,
    promise_of_crash,
    promise_of_shutdown,
    renamed_disks,
)
from crossing_operations import Administrator, volume_of
from crossing_outages import Outages
from crossing_plan import HOMEBOUND, SHARED_CONTAINER, SYNCHRONOUS, UNMANAGED, Guest, Round, Step, label
from crossing_plan import incidents as planned_incidents
from crossing_plan import rounds as planned_rounds
from crossing_remedies import Remedies, commands_in
from crossing_site import Client, Row, Site, Stuck

from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError

_CRASHES = ("cut", "partition", "freeze")
_AT_THE_TARGET = {"full": 0.8, "daemon": 0.6}
"""How often a fault hits the synchronous guest's target instead of its node."""
_RENAMING = ("move-disk", "restore-over")
_CONCERNING_ALL = ("maintenance", "policy")
_PRESENT = ("online", "maintenance")


class Walk:
    """One walk on one cluster."""

    def __init__(self, site: Site, seed: int) -> None:
        self._site, self._seed, self._began = site, seed, time.time()
        self._vmids = [guest.vmid for guest in site.guests]
        self._judge, self._api = Judge(), Client(site)
        self._administrator = Administrator(self._api, self._judge)
        self._remedies = Remedies(self._api, self._judge, self._note)
        self._incidents = Incidents(self._api, self._judge, self._administrator, self._remedies, self._note)
        self._outages = Outages(self._api, self._judge, self._note)
        self._copies: dict[int, list[Row]] = {}
        self._hosts = defaultdict[int, set[str]](set)
        """The nodes that each guest has been on since its copies were last compared."""
        self._compared_at = self._began
        self._steps: list[str] = []
        self._counts = Counter[str]()
        self._volumes: dict[int, dict[str, str]] = {}
        self._safe_snapshots: dict[int, set[str]] = {}
        """The snapshots that each guest must still have after this round's fault."""
        self._unforeseen: dict[int, float] = {}
        """The guests whose first replica may have come after the outlook, with the time of that outlook."""
        self._containers = [guest for guest in site.guests if guest.is_container]
        self._unchecked: dict[Guest, int] = {}
        """How often each container had booted before the first crash since its last e2fsck."""

    async def run(self, *, rounds: int | None = None, seconds: float = math.inf) -> None:
        """Walk for some rounds or seconds, and then check the cluster. The first finding ends the walk."""
        self._note(f"seed {self._seed}")
        async with cancelled_on_exit(*(asyncio.create_task(self._watch(node)) for node in self._site.nodes)):
            try:
                await self._administrator.create_guests()
                await self._recover(self._vmids)
                end = time.monotonic() + seconds
                site, seed = self._site, self._seed
                incidents = planned_incidents(seed, site.incidents, site.guests)
                for round in itertools.islice(planned_rounds(seed, site.faults, site.guests), rounds):
                    if self._judge.findings or time.monotonic() > end:
                        break
                    await self._round(round)
                    if not self._judge.findings and (incident := next(incidents, None)):
                        await self._incident(incident)
                for check in (
                    self._check_recovery,
                    self._check_backups,
                    self._check_replicas,
                    self._check_volumes,
                ):
                    if not self._judge.findings:
                        await check()
            except Stuck as error:
                self._judge.find(str(error))
            except Exception:
                self._judge.find(traceback.format_exc())
            self._judge.find(*self._site.crashes())
            if self._judge.findings:
                pytest.fail(await self._report(), pytrace=False)
        self._note(", ".join(f"{count} {what}" for what, count in sorted((+self._counts).items())))

    def _note(self, text: str) -> None:
        self._steps.append(f"{time.strftime('%T')} {time.time() - self._began:6.1f} {text}")
        print(self._steps[-1], flush=True)

    # Watching the guests

    async def _watch(self, node: str) -> None:
        disks = {guest.vmid: len(guest.formats) for guest in self._site.guests}
        watchers: dict[int, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            while True:
                for monitor in self._site.monitors(node):
                    vmid = int(monitor.stem)
                    if vmid in disks and (vmid not in watchers or watchers[vmid].done()):
                        watching = watch(vmid, disks[vmid], node, monitor, self._site.poll_s / 2, self._see)
                        watchers[vmid] = group.create_task(watching)
                root = self._site.root(node) if self._containers else None
                for vmid in (guest.vmid for guest in self._containers):
                    if root and (vmid not in watchers or watchers[vmid].done()):
                        watching = counting_container.watch(
                            vmid, node, root, self._site.poll_s / 2, self._see
                        )
                        watchers[vmid] = group.create_task(watching)
                is_mounted = root is not None and SHARED_CONTAINER.vmid in counting_container.mounted_on(root)
                self._judge.see_mount(SHARED_CONTAINER.vmid, node, is_mounted)
                self._counts["mounts seen"] += is_mounted
                await asyncio.sleep(self._site.poll_s)

    def _see(self, sighting: Sighting) -> None:
        if news := self._judge.see(sighting):
            self._note(f"    {news}")

    # A round

    async def _round(self, round: Round) -> None:
        self._counts["rounds"] += 1
        self._note(f"round {self._counts['rounds']}: {', '.join(map(str, round.operations))}")
        await asyncio.gather(*map(self._rotate_snapshots, self._site.guests))
        if round.fault and round.fault.name in ("partition", "outage") and round.fault.dice % 4:
            await self._outages.stop_shared_guests(round.operations)
            await self._settle()
        await self._until_in_sync()
        resets, jobs = self._site.resets(), await self._api.jobs()
        lead_s = (round.interrupt or 0) * self._site.operation_s
        operations = [asyncio.create_task(self._operate(step, -lead_s)) for step in round.operations]
        async with cancelled_on_exit(*operations):
            if round.fault is None or round.interrupt is None:
                await asyncio.gather(*operations)
                await self._settle()
                await self._until_in_sync()
                busy = []
            else:
                await asyncio.sleep(lead_s)
                concern_all = any(step.name in _CONCERNING_ALL for step in round.operations)
                busy = self._vmids if concern_all else [step.guest.vmid for step in round.operations]
            self._administrator.knows_counts = round.fault is None
            may_reset = await self._inject(round.fault, busy, jobs) if round.fault else ()
            await self._site.recover()
            self._counts["guests kept in a fault of the network"] += await self._outages.check_kept()
            await asyncio.gather(*operations)
        renamed = [step.guest.vmid for step in round.operations if step.name in _RENAMING]
        await self._recover(renamed, resume=round.fault is not None and round.fault.name == "full")
        self._judge.find(*(f"{n} was reset" for n in self._reset_since(resets) if n not in may_reset))
        while self._safe_snapshots:
            vmid, names = self._safe_snapshots.popitem()
            self._counts["snapshots kept in a fault"] += len(names)
            lost = names - {*await self._administrator.snapshots(vmid)}
            if lost and vmid in self._unforeseen:
                lost -= await self._logged_losses(vmid, self._unforeseen[vmid])
            self._judge.find(
                *(f"{label(vmid)} has lost the snapshot {name} without a warning" for name in lost)
            )
        self._unforeseen.clear()

    async def _logged_losses(self, vmid: int, since: float) -> set[str]:
        """Returns the snapshots of a guest that the cluster's log names as lost."""
        lines = await self._api.get("/cluster/log")
        recent = (line["msg"] for line in lines if line["time"] >= since - ROUNDING_S)
        losses = (text for text in recent if f":{vmid}: it has lost the snapshot" in text)
        return {name for text in losses for name in re.findall(r"'(\w+)'", text)}

    async def _rotate_snapshots(self, guest: Guest) -> None:
        try:
            await self._administrator.rotate_snapshots(guest)
            self._counts["snapshots taken"] += 1
        except KvorumError as error:
            if "support snapshots" not in str(error):
                self._note(f"  the snapshot of {label(guest.vmid)} failed: {error}")

    async def _operate(self, step: Step, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        try:
            await self._administrator.operate(step)
        except KvorumError as error:
            self._counts["operations refused or interrupted"] += 1
            self._note(f"  {step} failed: {error}")
            if "internal error" in str(error):
                self._judge.find(f"{step}: {error}")
        else:
            self._counts["operations done"] += 1
            self._note(f"  {step} done")

    async def _tasks(self) -> list[str]:
        return [
            f"the task {task['upid']} runs"
            for node in set(self._site.nodes) - self._api.away
            for task in await self._api.get(f"/nodes/{node}/tasks", source="active")
        ]

    async def _unrest(self, since: float) -> list[str]:
        """Returns what the cluster is still busy with."""
        api, unrest = self._api, await self._tasks()
        owners, services = await api.owners(), await api.services()
        for vmid, node in owners.items():
            self._hosts[vmid].add(node)
        for vmid in (vmid for vmid in self._vmids if owners.get(vmid) not in api.away):
            status, service = await api.get(f"{await api.vm(vmid)}/status/current"), services.get(vmid)
            if service and service["state"] == "error":
                raise Stuck(f"HA has given up {label(vmid)}: {service.get('kvorum-trouble')}")
            if service and service["state"] != service["request_state"]:
                unrest.append(f"HA says {service['status']}: {service.get('kvorum-trouble')}")
            elif lock := status.get("lock"):
                unrest.append(f"{label(vmid)} has the lock '{lock}'")
            elif (service["state"] == "started" if service else status["status"] == "running") and (
                self._judge.counts_on(vmid, since) != owners[vmid]
            ):
                unrest.append(f"{label(vmid)} does not count on {owners[vmid]}")
        return unrest

    async def _settle(self) -> None:
        """Wait until the cluster is at rest twice in a row, so that HA has seen the last orders."""
        for _ in range(2):
            since = time.time()
            await asyncio.sleep(self._site.poll_s * 2)
            await self._api.until_none(lambda since=since: self._unrest(since))

    async def _until_in_sync(self) -> None:
        """Wait until an enabled synchronous job has caught up by itself. All nodes must be up."""
        reboot = f"qm reboot {SYNCHRONOUS.vmid}"

        async def behind() -> list[str]:
            jobs = (job for job in await self._api.jobs() if job.get("mode") == "sync")
            enabled = [job for job in jobs if not job.get("disable") and "remove_job" not in job]
            if any(reboot in job.get("error", "") for job in enabled):  # it has started without its job
                await self._remedies.type(reboot, await self._api.owner(SYNCHRONOUS.vmid))
            return [f"job {job} is not in sync" for job in enabled if job["replica_state"] != "complete"]

        if SYNCHRONOUS in self._site.guests:
            await self._api.until_none(behind)

    async def _absent(self) -> list[str]:
        status = await self._api.get("/cluster/ha/status/manager_status")
        states = status["manager_status"].get("node_status", {})
        present = [node for node in status["lrm_status"] if states.get(node) in _PRESENT]
        return [f"HA misses {node}" for node in self._site.nodes if node not in present]

    async def _recover(self, renamed: Collection[int], *, resume: bool = False) -> None:
        """Wait until all guests run again, and check their disks' names and their copies."""
        api, since = self._api, time.time()
        api.away.clear()

        async def obstacles() -> list[str]:
            absent = await self._absent()
            return absent or await self._administrator.revert(resume=resume) or await self._unrest(since)

        await api.until_none(obstacles)
        if crashed := [guest for guest, n in self._unchecked.items() if self._judge.boots(guest.vmid) > n]:
            await self._settle()
            await asyncio.gather(*map(self._check_file_systems, crashed))
            since = time.time()
            await api.until_none(obstacles)
        self._unchecked.clear()
        await self._settle()
        await self._until_in_sync()
        self._judge.end_risks()
        self._administrator.knows_counts = True
        await api.until_none(lambda: self._compare_names(renamed))
        if self._site.incidents:
            await api.until_none(self._compare_copies)

    async def _check_file_systems(self, guest: Guest) -> None:
        await self._administrator.check_stopped(guest, await self._incidents.stop(guest))
        self._counts["containers checked by e2fsck"] += 1
        self._note(f"  e2fsck has checked CT {guest.vmid}")

    async def _compare_copies(self) -> list[str]:
        now, deleted = time.time(), self._administrator.deleted_jobs
        tasks = await self._tasks()
        lists = {
            guest: await self._administrator.copies(guest) for guest in self._site.guests if guest.targets
        }
        if tasks := tasks or await self._tasks():  # until a failback has ended, its source has the old disks
            return tasks
        for guest, rows in lists.items():
            vmid, before = guest.vmid, self._copies.get(guest.vmid, [])
            hosts = {*self._hosts.pop(vmid, ()), *self._judge.nodes_since(vmid, self._compared_at)}
            released = deleted | self._remedies.used
            entries = (await self._api.get(f"/kvorum/guests/{vmid}/timeline"))["entries"]
            in_disks = [e["time"] for e in entries if e["kind"] == "restore-point" and "snapshot" in e]
            if lost := lost_copies(guest, before, rows, released=released, hosts=hosts, in_disks=in_disks):
                self._note(f"  the copies were {before}, and are {rows}")
                self._judge.find(*lost)
            self._counts["copies compared"] += len(before)
            self._copies[vmid] = rows
        self._compared_at = now
        deleted.clear()
        return []

    async def _compare_names(self, renamed: Collection[int]) -> list[str]:
        for guest in self._site.guests:
            config = await self._api.get(f"{await self._api.vm(guest.vmid)}/config")
            volumes = {key: volume_of(config, key) for key in guest.keys}
            if guest.vmid not in renamed:
                self._judge.find(*renamed_disks(guest.vmid, self._volumes[guest.vmid], volumes))
            self._volumes[guest.vmid] = volumes
        return []

    def _reset_since(self, before: dict[str, int]) -> list[str]:
        return [node for node, count in self._site.resets().items() if count > before[node]]

    # Faults

    async def _inject(self, fault: Step, busy: Collection[int], old_jobs: list[Row]) -> Collection[str]:
        """Inject a fault, and judge what happens while it lasts. Returns the nodes that it may reset.

        ``busy`` has the guests that operations are working on. ``old_jobs`` is the jobs' status before these.
        """
        site, rng, kind = self._site, random.Random(fault.dice), fault.name
        self._counts[f"faults '{kind}'"] += 1
        node = await self._api.owner(fault.guest.vmid)
        if kind == "shutdown-all":
            await self._shut_down_all(rng)
            return ()
        moving = {*busy, *await self._about_to_move()}
        if kind == "outage":
            self._note_boots_of_containers()
            at_risk = partial(self._risk_by_status, jobs=[*old_jobs, *await self._api.jobs()])
            return await self._outages.inject(node, rng, moving, at_risk)
        jobs = await self._api.jobs() if fault.guest.is_sync else []
        job = next((job for job in jobs if job["guest"] == fault.guest.vmid), {})
        hits_target = bool(job) and rng.random() < _AT_THE_TARGET.get(kind, 0.3)
        if hits_target:
            node = job["target"]
            self._counts[f"faults '{kind}' at the synchronous target"] += 1
        elif kind == "full":
            node = rng.choice((node, *site.nodes))  # or the target of its replication or migration
        if kind == "two-cuts":
            first = site.quorum_device or rng.choice([other for other in site.nodes if other != node])
            return await self._cut_two(first, node, old_jobs)
        pauses = kind == "partition" and await self._outages.outlasts_partition(node, moving)
        promise, usable = await self._read_outlook(kind, node, busy, old_jobs)
        is_brief = kind in _CRASHES and rng.random() < 0.2
        if is_brief:
            promise = replace(promise, starts={})
        daemon = rng.choice(site.daemons) if kind == "daemon" else ""
        if daemon and hits_target:
            self._note(f"FAULT kill the storage daemon of job {job['id']} on {node}")
            await site.kill_replica_server(node, job["id"])
        await self._fault(kind, node, promise, daemon=daemon, is_brief=is_brief)
        if kind == "cut" and not is_brief and usable and UNMANAGED.vmid not in busy:
            await self._take_over(node, usable, rng)
        return [node, *promise.resets] if kind in ("partition", "freeze") and not pauses else promise.resets

    def _note_boots_of_containers(self) -> None:
        self._unchecked = {each: self._judge.boots(each.vmid) for each in self._containers} | self._unchecked

    async def _fault(
        self, kind: str, node: str, promise: Promise, *, daemon: str = "", is_brief: bool = False
    ) -> None:
        site, judge = self._site, self._judge
        began, resets, boots = time.time(), site.resets(), {vmid: judge.boots(vmid) for vmid in self._vmids}
        self._api.away.add(node)
        self._note(f"FAULT {kind} {node} {daemon}{'(brief)' * is_brief}; {promise}")
        if kind in (*_CRASHES, "full"):
            self._note_boots_of_containers()
        match kind:
            case "cut":
                await site.cut(node)
            case "partition":
                await site.partition(node)
            case "freeze":
                await site.freeze(node)
            case "daemon":
                await site.kill_daemon(node, daemon)
            case "full":
                judge.may_get_errors |= {guest.vmid for guest in self._containers if guest.storage == "local"}
                await site.fill(node)
            case _:
                await site.shut_down(node, reboot=kind == "reboot")
                await self._until_down([node])

        def outcome() -> Outcome:
            visits = {vmid: [n for n in judge.nodes_since(vmid, began) if n != node] for vmid in self._vmids}
            return Outcome(
                {vmid: nodes[0] for vmid, nodes in visits.items() if nodes},
                [vmid for vmid in self._vmids if judge.boots(vmid) > boots[vmid]],
                [other for other in self._reset_since(resets) if other != node],
            )

        async def awaited() -> list[str]:
            now = outcome()
            return [*map(str, promise.starts.keys() - now.starts), *(set(promise.resets) - set(now.resets))]

        length_s = site.operation_s if is_brief or kind in ("daemon", "reboot") else site.failover_s
        if is_brief and kind == "partition":  # the node may return while it pauses, or while HA takes over
            length_s = random.Random(f"{self._seed} {self._counts['rounds']}").uniform(0, site.failover_s)
        await asyncio.sleep(length_s)
        with contextlib.suppress(Stuck):  # the judge says what is missing
            await self._api.until_none(awaited)
        judge.find(*broken_promises(promise, outcome()))
        self._counts["promised starts"] += len(promise.starts)
        if kind in _CRASHES and SYNCHRONOUS.vmid in outcome().starts:
            self._counts["failovers in sync"] += 1
        if kind in _CRASHES:
            self._counts["failovers of containers"] += sum(
                g.vmid in outcome().starts for g in self._containers
            )
        self._note(f"  {outcome()}")

    async def _read_outlook(
        self, kind: str, node: str, busy: Collection[int], old_jobs: list[Row]
    ) -> tuple[Promise, Row | None]:
        """Returns what the outlook promises for a fault, and tells the judge which writes are at risk.

        The second result is the job from which the guest outside HA can be taken over, if there is one.
        """
        api = self._api
        moving = {*busy, *await self._about_to_move()}
        owners, jobs, asked = await api.owners(), await api.jobs(), time.time()
        moving |= {
            job["guest"] for job in jobs if "remove_job" in job
        }  # the replica may vanish at any moment
        outlook = await self._outlook(node)
        self._note(f"  outlook: {json.dumps(outlook)}")
        # The outlook describes the present. A run that ends before the fault may offer a better replica.
        changing = {job["guest"] for job in (*jobs, *await api.jobs()) if _runs_about(job, asked, self._site)}
        bystanders = [vmid for vmid in self._vmids if vmid not in moving and owners[vmid] != node]
        for vmid in {*self._vmids} - moving:
            fate = next((json.dumps(fate) for fate in outlook["guests"] if fate["vmid"] == vmid), "")
            self._safe_snapshots.pop(vmid, None)
            is_watched = vmid in bystanders or (fate and vmid != UNMANAGED.vmid)
            if is_watched and owners[vmid] in self._site.up():
                names = await self._administrator.snapshots(vmid)
                self._safe_snapshots[vmid] = {name for name in names if f"'{name}'" not in fate}
        if kind in ("daemon", "full"):
            return Promise(undisturbed=[vmid for vmid in self._vmids if vmid not in moving]), None
        if kind not in _CRASHES:
            return replace(promise_of_shutdown(outlook, kind, moving), undisturbed=bystanders), None
        promise = promise_of_crash(outlook, moving, changing)
        for vmid in set(self._vmids) - set(bystanders):
            fate = next(
                (fate for fate in (*outlook["guests"], *outlook["stopped"]) if fate["vmid"] == vmid), {}
            )
            if vmid in moving or (vmid in changing and "replica" not in fate):
                self._risk_by_status(vmid, [*old_jobs, *jobs])
                self._unforeseen[vmid] = asked
            elif "replica" in fate and vmid != SYNCHRONOUS.vmid:
                self._judge.put_at_risk(vmid, asked - fate["replica"]["behind"] - ROUNDING_S)
        usable = (job for job in jobs if job["guest"] == UNMANAGED.vmid and _is_usable(job))
        job = next(usable, None) if owners[UNMANAGED.vmid] == node else None
        return replace(promise, undisturbed=() if promise.resets else bystanders), job

    async def _outlook(self, node: str) -> Row:
        return next(row for row in await self._api.get("/kvorum/cluster/ha/outlook") if row["node"] == node)

    def _risk_by_status(self, vmid: int, jobs: list[Row]) -> None:
        """Put the writes at risk that came after the oldest restore point in the jobs' status."""
        for job in jobs:
            if job["guest"] == vmid and vmid not in (UNMANAGED.vmid, SYNCHRONOUS.vmid):
                self._judge.put_at_risk(vmid, job.get("last_sync", 0) - ROUNDING_S)

    async def _about_to_move(self) -> list[int]:
        """Returns the guests that HA may move at any moment."""
        record = (await self._api.get("/cluster/ha/status/manager_status"))["manager_status"]
        in_maintenance, home = record.get("node_request", {}), self._site.nodes[HOMEBOUND.node]
        moving, jobs = [], await self._api.jobs()
        for sid, status in record["service_status"].items():
            vmid = int(sid.partition(":")[2])
            # The rule's node comes before the node that the guest has left for a maintenance.
            former, targets = (
                status.get("maintenance_node"),
                {j["target"] for j in jobs if j["guest"] == vmid},
            )
            if targets and former not in {*targets, status["node"]}:
                former = None  # HA returns a guest only to a node that still has its replica
            wishes = (home if vmid == HOMEBOUND.vmid else None, former)
            barred = {*in_maintenance, *self._api.away, *status.get("avoided_nodes", ())}
            possible = (node for node in wishes if node and node not in barred)
            is_away = next(possible, status["node"]) != status["node"]
            if is_away or status["node"] in in_maintenance or status["state"] not in ("started", "stopped"):
                moving.append(vmid)
        return moving

    async def _cut_two(self, first: str, node: str, old_jobs: list[Row]) -> Collection[str]:
        """Take a vote away, and then cut a node. The cluster loses its quorum."""
        api = self._api
        if first == self._site.quorum_device:
            self._note(f"FAULT cut {first}")
            await self._site.cut(first)
        else:
            promise, _ = await self._read_outlook("cut", first, (), old_jobs)
            await self._fault("cut", first, promise)

        async def unnoticed() -> list[str]:
            return [f"the outlook doesn't notice that {first} is off"] * (await self._outlook(node))[
                "quorate"
            ]

        await api.until_none(unnoticed)
        await self._settle()
        promise, _ = await self._read_outlook("cut", node, (), old_jobs)
        for vmid in self._vmids:  # a node that boots late loses its guests to the others
            self._risk_by_status(vmid, [*old_jobs, *await api.jobs()])
        self._safe_snapshots.clear()
        await self._fault("cut", node, promise)
        return promise.resets

    async def _take_over(self, lost: str, job: Row, rng: random.Random) -> None:
        """Start the guest outside HA from its replica, in one of the manual's two ways."""
        api, vmid, node = self._api, UNMANAGED.vmid, job["target"]
        way = rng.choice(("recover", "mv"))
        self._note(f"  {way} {vmid} on {node}")
        self._counts[way] += 1
        self._judge.put_at_risk(vmid, job["last_sync"] - ROUNDING_S)
        if way == "recover":
            options = {"copy": job["id"], "source-is-off": True, "start": False}
            await api.run("POST", f"/kvorum/nodes/{node}/copies/{vmid}/recover", options)
        else:
            await self._site.move(node, *(f"nodes/{name}/qemu-server/{vmid}.conf" for name in (lost, node)))
            await api.call("POST", "/kvorum/cluster/ha/fence-confirm", {"node": lost})
        await api.run("POST", f"/nodes/{node}/qemu/{vmid}/status/start")

    async def _shut_down_all(self, rng: random.Random) -> None:
        """Shut all nodes down: with ``pvecm shutdown``, at once, or one after the other."""
        site, nodes = self._site, rng.sample(self._site.nodes, len(self._site.nodes))
        if rng.random() < 0.3:
            self._note(f"FAULT pvecm shutdown on {nodes[0]}")
            await site.call(nodes[0], "POST", "/kvorum/cluster/shutdown", {})
        else:
            pause_s = rng.choice((0, 0, site.operation_s, site.failover_s))
            self._note(f"FAULT shutdown of {', '.join(nodes)}, every {pause_s:g} s")
            for node in nodes:
                self._api.away.add(node)
                await site.shut_down(node, reboot=False)
                await asyncio.sleep(pause_s)
        await self._until_down(nodes)

    async def _until_down(self, nodes: Collection[str]) -> None:
        remaining = set(nodes)

        async def still_up() -> list[str]:
            remaining.intersection_update(self._site.up())
            return [f"{node} has not shut down" for node in remaining]

        await self._api.until_none(still_up, poll_s=0.1)  # a reboot may be over within two seconds

    # Incidents

    async def _incident(self, step: Step) -> None:
        async def unreturned() -> list[str]:
            """HA moves a guest back only when its replica has caught up. The incident would miss it."""
            return [f"HA does not move {step.guest.sid} back"] * (
                step.guest.vmid in await self._about_to_move()
            )

        await self._api.until_none(unreturned)
        self._counts[f"incidents '{step.name}'"] += 1
        self._note(f"INCIDENT {step}")
        ways = {
            "move-config": self._incidents.move_config,
            "damage": self._incidents.damage,
            "dying-disk": self._incidents.dying_disk,
            "system-disk": self._fail_system_disk,
            "keep-replica": self._incidents.keep_replica,
            "cuts-in-turn": self._cut_in_turn,
            "adopt": self._adopt,
        }
        await ways[step.name](step.guest, random.Random(step.dice))
        await self._site.recover()
        self._safe_snapshots.clear()
        self._unforeseen.clear()
        await self._recover(self._vmids if step.name == "adopt" else ())

    async def _cut_under(self, guest: Guest, rng: random.Random) -> str:
        """Cut a guest's node, and get the guest running elsewhere if it has a copy. Returns the node."""
        api, since = self._api, time.time()
        node, jobs = await api.owner(guest.vmid), await api.jobs()
        promise, _ = await self._read_outlook("cut", node, (), jobs)
        await self._fault("cut", node, promise)
        rows = await api.get(f"/kvorum/copies/{guest.vmid}")
        has_copy = any({*guest.keys} <= {*row.get("disks", "").split()} for row in rows)
        if has_copy and self._judge.counts_on(guest.vmid, since) in ("", node):
            await self._incidents.start(guest, rng)
        return node

    async def _cut_in_turn(self, guest: Guest, rng: random.Random) -> None:
        """Cut a guest's node. Once that is back, cut the next one, perhaps before any replication run."""
        await self._cut_under(guest, rng)
        await self._site.recover()
        self._api.away.clear()
        await self._api.until_none(self._absent)
        await self._settle()
        await self._cut_under(guest, rng)

    async def _fail_system_disk(self, guest: Guest, rng: random.Random) -> None:
        """Fail a system disk, and restart its node. Compare at once, before new writes hide a missed one."""
        node, jobs = await self._api.owner(guest.vmid), await self._api.jobs()
        await self._incidents.system_disk(guest, rng)
        promise, _ = await self._read_outlook("cut", node, [guest.vmid], jobs)
        await self._fault("cut", node, replace(promise, starts={}), is_brief=rng.random() < 0.5)
        await self._site.recover()
        await self._recover(())
        self._counts["replicas compared"] += await self._incidents.compare(guest)

    async def _adopt(self, guest: Guest, rng: random.Random) -> None:
        """Cut one of two nodes and then the other. The first one returns alone, and adopts its history."""
        api, site, jobs = self._api, self._site, await self._api.jobs()
        first = await self._cut_under(guest, rng)
        (second,) = set(site.nodes) - {first}
        await self._settle()
        for job in jobs:  # the adoption gives up all that has happened since
            self._judge.put_at_risk(job["guest"], job.get("last_sync", 0) - ROUNDING_S)
        self._note(f"FAULT cut {second}; {first} returns alone")
        await site.cut(second)
        await site.power(first)
        api.away = {second}

        async def unnamed() -> list[str]:
            try:
                await api.call("PUT", "/cluster/options", {"description": "walk"})
            except KvorumError as error:
                return [] if "pvecm adopt" in commands_in(str(error)) else [f"no remedy in: {error}"]
            raise Stuck(f"{first} accepts a write, although {second} has newer ones")

        await api.until_none(unnamed)
        await self._remedies.type("pvecm adopt --yes")
        await self._settle()
        await api.call("PUT", "/cluster/options", {"description": (mark := f"adopted at {time.time()}")})
        running = {vmid: self._judge.boots(vmid) for vmid, n in (await api.owners()).items() if n == first}
        running.pop(UNMANAGED.vmid, None)
        await site.power(second)
        api.away.clear()
        await api.until_none(self._absent)
        if mark not in (await site.call(second, "GET", "/cluster/options", {})).get("description", ""):
            self._judge.find(f"the return of {second} has undone the adoption")
        restarted = [vmid for vmid, boots in running.items() if self._judge.boots(vmid) > boots]
        self._judge.find(*(f"the return of {second} has restarted {label(vmid)}" for vmid in restarted))

    # The checks at the end

    async def _check_recovery(self) -> None:
        """Every job must succeed by itself, and HA must protect every guest and be able to move it."""
        api, since = self._api, time.time()
        self._note("checking that nothing is stuck")

        async def remains() -> list[str]:
            jobs, services = await api.jobs(), await api.services()
            records = await self._site.failovers(api.healthy_node())
            return [
                *(
                    f"job {job} does not succeed"
                    for job in jobs
                    if job.get("last_sync", 0) < since or job.get("error")
                ),
                *(f"the failover record {name} remains" for name in records),
                *(
                    f"HA says: {row['kvorum-trouble']}"
                    for row in services.values()
                    if "kvorum-trouble" in row
                ),
                *(f"{label(vmid)} is not on its node" for vmid in await self._about_to_move()),
            ]

        await api.until_none(remains)
        for guest in (guest for guest in self._site.guests if guest.managed and guest != HOMEBOUND):
            await self._administrator.operate(Step("migrate", guest, self._seed))
        await self._recover(())

    async def _check_backups(self) -> None:
        """Every listed backup must restore. A new one shows each guest's present disks."""
        self._note("checking the backups")
        for guest in self._site.guests:
            await self._administrator.back_up(guest)
            for backup in await self._administrator.backups(guest):
                await self._administrator.check_backup(guest, backup, self._site.nodes[0])
                self._counts["backups restored"] += 1
        self._judge.find(*(f"a partial backup remains: {path}" for path in self._site.shared.rglob("*.part")))

    async def _check_replicas(self) -> None:
        """Every replica must equal its stopped guest's disks."""
        self._note("comparing the replicas")
        for guest in (guest for guest in self._site.guests if guest.targets):
            if not (count := await self._incidents.compare(guest)):
                self._judge.find(f"{label(guest.vmid)} has no replica")
            self._counts["replicas compared"] += count

    async def _check_volumes(self) -> None:
        """Destroy the guests and their listed copies. Every volume that remains must have been listed."""
        api, nodes = self._api, self._site.nodes
        self._note("checking for stray volumes")
        for vmid in self._vmids:
            await api.run("POST", f"{await api.vm(vmid)}/status/stop")
            for name in await self._administrator.snapshots(vmid):
                await api.run("POST", f"{await api.vm(vmid)}/snapshot/{name}/rollback")
                self._counts["rollbacks"] += 1
        leftovers: list[tuple[str, Row]] = []

        async def unfinished() -> list[str]:
            leftovers[:] = [(n, row) for n in nodes for row in await api.get(f"/kvorum/nodes/{n}/leftovers")]
            self._note(f"  leftovers: {[(node, row['kind'], row['volume']) for node, row in leftovers]}")
            return [f"{node}: {row['why']}" for node, row in leftovers if row["kind"] in ("noted", "lock")]

        await api.until_none(unfinished)
        for node, vmid in {(node, row["vmid"]) for node, row in leftovers if row["kind"] == "last-state"}:
            await api.run("POST", f"/kvorum/nodes/{node}/leftovers", {"last-state": vmid})
        await api.until_none(unfinished)  # an unused disk outlasts the last state that it has held
        set_aside, jobs = {(n, r["vmid"]) for n, r in leftovers if r["kind"] == "replica"}, await api.jobs()
        for guest in self._site.guests:
            for row in reversed(await self._administrator.copies(guest) if set_aside else []):
                here = (job["id"] for job in jobs if job["target"] == row["node"])
                has_no_job = row.get("job") not in (None, *here)
                if has_no_job and (row["node"], guest.vmid) in set_aside:
                    await self._remedies.type(
                        f"pvesr delete-copy {guest.vmid} {row['copy']} --node {row['node']}"
                    )
        for vmid in self._vmids:
            await api.run("DELETE", await api.vm(vmid), {"purge": True})
        shared = ("shared", self._site.disk_storages["shared"])
        listed = {
            ("" if row["volume"].partition(":")[0] in shared else node, row["volume"])
            for node, row in leftovers
            if row["kind"] != "last-state"
        }

        async def strays() -> list[str]:
            return [f"no command has listed {volume}" for volume in set(self._site.volumes()) - listed]

        await api.until_none(strays)

    async def _report(self) -> str:
        """Returns the findings, the steps, the cluster's status and the logs."""
        findings = [f"Seed {self._seed} (KVORUM_WALK_SEED) found:", *self._judge.findings]
        lines, nodes = [*findings, "", "The steps:", *self._steps, "", "The status:"], self._site.up()
        paths = ["/cluster/ha/status/current", "/kvorum/cluster/ha/outlook", "/cluster/problems"]
        for node in nodes:
            paths += [f"/nodes/{node}/replication", f"/kvorum/nodes/{node}/leftovers"]
        with contextlib.suppress(KvorumError):
            for vmid in await self._api.owners():
                paths += [f"{await self._api.vm(vmid)}/config", f"/kvorum/copies/{vmid}"]
        for path in paths:
            try:
                answer = await self._api.get(path)
            except KvorumError as error:
                answer = str(error)
            lines += [
                path,
                *(f"    {json.dumps(row)}" for row in (answer if isinstance(answer, list) else [answer])),
            ]
        lines += [f"volumes: {sorted(self._site.volumes())}", f"resets: {self._site.resets()}"]
        lines += ["", "The last tasks that failed or warned:"]
        for node in nodes:
            with contextlib.suppress(KvorumError):
                tasks = await self._api.get(
                    f"/nodes/{node}/tasks", statusfilter="error,warning,unknown", limit=8
                )
                lines += [await self._api.task_log(task["upid"]) for task in tasks]
        return "\n".join([*lines, "", "The logs:", self._site.logs(), "", *findings])


def _runs_about(job: Row, moment: float, site: Site) -> bool:
    """Returns whether a job may make a restore point, or lose one, close to a moment."""
    if job.get("mode") == "sync" and not job.get("disable"):
        return job.get("replica_state") != "complete"
    has_just_run = job.get("last_try", 0) + job.get("duration", 0) > moment - site.operation_s - ROUNDING_S
    is_due = job.get("next_sync", math.inf) < time.time() + site.operation_s
    return has_just_run or is_due or "pid" in job or not (_is_usable(job) or job.get("disable"))


def _is_usable(job: Row) -> bool:
    return bool(job.get("last_sync")) and job.get("replica_state") != "unusable" and "remove_job" not in job
