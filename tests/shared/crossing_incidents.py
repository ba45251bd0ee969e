"""Carries out the crossing walk's incidents, after which a guest may need its administrator.

An incident begins while the cluster is at rest. It ends when the guest has been told to run again.
"""

from __future__ import annotations

import asyncio
import random
import subprocess
import time
from collections.abc import Callable

from crossing_judge import ROUNDING_S, Judge
from crossing_operations import SPARE, Administrator, volume_of
from crossing_plan import Guest
from crossing_remedies import Remedies, commands_in
from crossing_site import Client, Row, Stuck

from kvorum.core.errors import KvorumError

_HEADER_BYTES = 64 << 10
_WRITES = 10
_UNTIL_RESET_S = 10.0
"""How long an administrator may try something on a node without a system disk, before its reset."""


class Incidents:
    """Each public method but ``stop``, ``start`` and ``compare`` is one of ``crossing_plan.INCIDENTS``."""

    def __init__(
        self,
        client: Client,
        judge: Judge,
        administrator: Administrator,
        remedies: Remedies,
        note: Callable[[str], None],
    ) -> None:
        self._api, self._site, self._judge = client, client.site, judge
        self._administrator, self._remedies, self._note = administrator, remedies, note

    async def move_config(self, guest: Guest, rng: random.Random) -> None:
        """Move a stopped guest's configuration away from its disks, and work on the guest there."""
        vmid, home = guest.vmid, await self.stop(guest)
        node = rng.choice([node for node in self._site.nodes if node != home])
        self._note(f"  mv {vmid}.conf from {home} to {node}")
        folder = "lxc" if guest.is_container else "qemu-server"
        await self._site.move(node, *(f"nodes/{name}/{folder}/{vmid}.conf" for name in (home, node)))
        job, storage = f"{vmid}-0", self._site.disk_storages[guest.storage]
        tool, disk = ("pct", f"mp6 {storage}:1,mp=/6") if guest.is_container else ("qm", f"scsi6 {storage}:1")
        attempts = (f"{tool} set {vmid} --{disk}", f"pvesr run --id {job}", f"{tool} snapshot {vmid} away")
        for command in rng.sample(attempts, len(attempts)):
            try:
                await self._remedies.type(command, node)
            except KvorumError as error:
                self._note(f"    refused: {error}")
            else:
                self._judge.find(f"'{command}' worked on {node}, but the VM's disks are on {home}")
        if deletes_job := rng.random() < 0.5:
            await self._remedies.insist(f"pvesr delete {job}")
        await self.start(guest, rng)
        if deletes_job and guest.is_sync:  # its next job comes into sync only after another start
            await self.stop(guest)

    async def damage(self, guest: Guest, rng: random.Random) -> None:
        """Remove a stopped guest's disk, or overwrite its header."""
        vmid = guest.vmid
        await self._replicas(guest)
        node = await self.stop(guest)
        for job in await self._api.jobs():
            if job["guest"] == vmid and guest.managed and not guest.is_sync:
                self._judge.put_at_risk(vmid, job.get("last_sync", 0) - ROUNDING_S)
        volume = volume_of(await self._api.get(f"{await self._api.vm(vmid)}/config"), rng.choice(guest.keys))
        image = self._site.image(node, volume)
        for row in await self._administrator.copies(guest):
            if (row["kind"], row["node"]) == ("last-state", node):  # it may be a snapshot in this image
                self._remedies.used.add(row["copy"])
        if image.suffix == ".qcow2" and rng.random() < 0.6:
            self._note(f"  the header of {volume} on {node} is overwritten")
            with image.open("r+b") as file:
                file.write(bytes(_HEADER_BYTES))
        else:
            self._note(f"  {volume} on {node} is removed")
            image.unlink()
        await self.start(guest, rng)

    async def dying_disk(self, guest: Guest, rng: random.Random) -> None:
        """Let a running VM's writes fail. Where HA must not act, run the command in the list of problems."""
        api, judge, vmid, resource = self._api, self._judge, guest.vmid, f"/cluster/ha/resources/{guest.sid}"
        replicas, node = await self._replicas(guest), await api.owner(vmid)
        has_limit = guest.managed and not guest.is_sync and rng.random() < 0.5
        entries: list[Row] = []

        async def unlisted() -> list[str]:
            rows = await api.get("/cluster/problems")
            entries[:] = [r for r in rows if r["code"] == "guest-disk-failed" and r["values"]["vmid"] == vmid]
            return [] if entries else [f"no problem names the disk of VM {vmid}"]

        async def unnoticed() -> list[str]:
            rows = await api.get("/cluster/ha/status/current")
            causes = [row.get("kvorum-waits", {}).get("cause") for row in rows if row.get("sid") == guest.sid]
            return [] if causes == ["damaged"] else [f"HA's status does not name the disk of VM {vmid}"]

        async def unmoved() -> list[str]:
            return [f"VM {vmid} stays on its dead disk"] * (judge.counts_on(vmid, since) in ("", node))

        if has_limit:
            await api.call("PUT", resource, {"max_replica_age": 3600})
            judge.put_at_risk(vmid, min(row["time"] for row in replicas) - ROUNDING_S)
        judge.may_get_errors |= set() if guest.is_sync else {vmid}
        self._note(f"  the writes of VM {vmid} on {node} fail{', and it has a limit' * has_limit}")
        since = time.time()
        await self._site.fail_writes(node, (await api.get(f"{await api.vm(vmid)}/status/current"))["pid"])
        if not (has_limit or guest.is_sync):
            if guest.managed:
                await api.until_none(unnoticed)
            await api.until_none(unlisted)
            self._note(f"  Kvorum says: {entries[0]['message']} {entries[0]['remedy']}")
            judge.put_at_risk(vmid, since - entries[0]["values"]["seconds"] - ROUNDING_S)
            await self._remedies.type(*commands_in(entries[0]["remedy"]))
        await api.until_none(unmoved)
        if has_limit:
            await api.call("PUT", resource, {"delete": "max_replica_age"})

    async def system_disk(self, guest: Guest, rng: random.Random) -> None:
        """Let a guest write on while its node's system disk is read-only, and perhaps try to stop it.

        The caller must then cut the node, as its watchdog would.
        """
        api, judge, vmid = self._api, self._judge, guest.vmid
        await self._replicas(guest)
        node = await api.owner(vmid)
        self._note(f"  the system disk of {node} goes read-only")
        await self._site.fail_system_disk(node)
        goal = judge.flushed(vmid) + _WRITES

        async def stalled() -> list[str]:
            return [f"VM {vmid} does not write without a system disk"] * (judge.flushed(vmid) < goal)

        await api.until_none(stalled)
        if rng.random() < 0.6:
            try:
                await asyncio.wait_for(self.stop(guest), _UNTIL_RESET_S)
                self._note(f"  VM {vmid} has stopped")
            except (KvorumError, TimeoutError) as error:
                self._note(f"  VM {vmid} has not stopped: {error!r}")

    async def compare(self, guest: Guest) -> int:
        """Stop a guest, and compare all bytes of its disks with each replica. Returns how many there are."""
        api, site, vmid = self._api, self._site, guest.vmid
        home = await self.stop(guest)
        config = await api.get(f"{await api.vm(vmid)}/config", current=True)  # a removal may be pending
        rows = await self._replicas(guest)
        for row in rows:
            node, spare = row["node"], f"/nodes/{row['node']}/{guest.type}/{SPARE}"

            async def uncloned(job: str = row["job"], node: str = node) -> list[str]:
                """A scheduled run may replace the restore point at any moment."""
                copies = await self._administrator.copies(guest)
                [id] = [
                    e["copy"]
                    for e in copies
                    if (e["kind"], e.get("job"), e["node"]) == ("replica", job, node)
                ]
                await self._remedies.type(f"pvesr clone-copy {vmid} {id} {SPARE} --node {node}")
                return []

            await api.until_none(uncloned)
            clone = await api.get(f"{spare}/config", current=True)
            for key in row["disks"].split():
                images = site.image(home, volume_of(config, key)), site.image(node, volume_of(clone, key))
                command = ["qemu-img", "compare", "-U", *images]
                done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
                if done.returncode:
                    self._judge.find(f"{key} of {vmid} differs on {node}: {done.stdout}{done.stderr}")
            await api.run("DELETE", spare)
        return len(rows)

    async def keep_replica(self, guest: Guest, rng: random.Random) -> None:
        """Delete a job but keep its replica. Then clone each of its restore points, and delete it."""
        vmid, job = guest.vmid, rng.choice(await self._replicas(guest))["job"]
        await self._remedies.type(f"pvesr delete {job} --keep 1")

        async def remains() -> list[str]:
            return [f"job {job} remains" for row in await self._api.jobs() if row["id"] == job]

        await self._api.until_none(remains)
        rows = [row for row in await self._administrator.copies(guest) if row.get("job") == job]
        points = [row for row in rows if row["kind"] != "last-state"]
        if not points:
            raise Stuck(f"the replica of job {job} is gone, although it was to be kept")
        self._administrator.deleted_jobs.add(job)
        for row in reversed(points):
            await self._clone(guest, row)
            self._remedies.used.add(row["copy"])  # it may be from the job's former target
            await self._remedies.type(f"pvesr delete-copy {vmid} {row['copy']} --node {row['node']}")

    async def _clone(self, guest: Guest, row: Row) -> None:
        name, node = f"{guest.vmid} {row['copy']}", row["node"]
        await self._remedies.type(f"pvesr clone-copy {name} {SPARE} --node {node}")
        for key in guest.keys:
            await self._administrator.move(f"/nodes/{node}/{guest.type}/{SPARE}", key, storage="shared")
        at_least = self._judge.flushed_by(guest.vmid, row["time"] - ROUNDING_S)
        await self._administrator.check_spare(guest, f"the copy {name}", node, at_least)

    async def _replicas(self, guest: Guest) -> list[Row]:
        """Run a guest's jobs, and return their replicas."""
        node, jobs = await self._api.owner(guest.vmid), await self._api.jobs()

        async def failing() -> list[str]:
            for job in (job for job in jobs if job["guest"] == guest.vmid):
                await self._api.run("POST", f"/kvorum/nodes/{node}/replication/{job['id']}/run")
            return []

        await self._api.until_none(failing)
        rows = await self._administrator.copies(guest)
        return [row for row in rows if (row["kind"], row["origin"]) == ("replica", "job")]

    async def stop(self, guest: Guest) -> str:
        """Stop a guest, and return its node."""
        api, vmid = self._api, guest.vmid
        await api.run("POST", f"{await api.vm(vmid)}/status/stop")

        async def running() -> list[str]:
            state = (await api.services())[vmid]["state"] if guest.managed else "stopped"
            status = await api.get(f"{await api.vm(vmid)}/status/current")
            return [f"VM {vmid} does not stop"] * ((state, status["status"]) != ("stopped", "stopped"))

        await api.until_none(running)
        return await api.owner(vmid)

    async def start(self, guest: Guest, rng: random.Random) -> None:
        """Start a guest. If that is refused, or HA gives up, follow the message."""
        api, vmid, since, messages = self._api, guest.vmid, time.time(), list[str]()

        async def undecided() -> list[str]:
            service = (await api.services())[vmid]
            if service["state"] in ("error", "recovery") and (trouble := service.get("kvorum-trouble")):
                messages.append(trouble)
            return [] if messages or self._judge.counts_on(vmid, since) else [f"HA says {service}"]

        if guest.managed:
            await api.call("PUT", f"/cluster/ha/resources/{guest.sid}", {"state": "started"})
            await api.until_none(undecided)
        else:
            owner = await api.owner(vmid)
            try:
                await self._remedies.type(f"qm start {vmid}", "" if owner in api.away else owner)
            except KvorumError as error:
                messages.append(await api.explanation(error))
        if messages:
            await self._remedies.start(guest, messages[0], rng)

        async def off() -> list[str]:
            return [] if self._judge.counts_on(vmid, since) else [f"VM {vmid} does not run after its remedy"]

        await api.until_none(off)
