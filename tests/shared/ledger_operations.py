"""Carries out the steps of the ledger's walk (``ledger_walk.py``), and tells the ledger what each gives up.

Every call names its method as the list of routes does, and ``test_ledger_methods.py`` reads these names. An
operation releases only what its user has deleted or was told about, and only after it has succeeded.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import subprocess
from collections import Counter
from collections.abc import AsyncIterator, Collection, Iterable, Mapping
from typing import Any

from crossing_site import Row
from ledger_backups import BackupOperations
from ledger_incidents import Incidents
from ledger_plan import CLONE, MAIN
from ledger_reader import disks_in, state_name, write_commands, write_file
from ledger_retention import rules_in
from ledger_user import KEYS, NEVER, NotNow, keys_in

from kvorum.core.errors import KvorumError

_HA_MOVE_S = 30.0
_RETENTIONS = ("1", "1", "2", "keep-last=3", "keep-hourly=3", "keep-last=1,keep-hourly=2,keep-daily=2")
_LOST = "All later changes are lost"
_GO_BACK_ANYWAY = ("detached", "overwritten", "other-key")
"""These sentences of a plan name a disk, but don't say that it stays as it is."""
_BULK = "128k 896k"
"""A part of a VM's disk that no mark uses."""


class Operations(BackupOperations, Incidents):
    """Has a method for each of ``ledger_plan.OPERATIONS``."""

    share_of_guests_writes = 0.1
    """Another tool's write is faster, but the next copy then reads the whole disk instead of its changes."""

    # Guests

    async def _create(self) -> None:
        if self._seen.node:
            raise NotNow
        node = self._choose("node", self._nodes()[:2])
        keys = KEYS[self._type][: 2 if self._vmid == MAIN and self._maybe("two", 1) else 1]
        settings: dict[str, Any] = {key: self._drive(key) for key in keys}
        if self._type == "lxc":
            settings |= {"ostemplate": self._template}
        else:
            settings |= {"vga": "none", "scsihw": "virtio-scsi-pci"}
        await self._do("POST /nodes/{node}/{type}", {"vmid": self._vmid, "memory": 32, **settings}, node=node)
        self._seen.node = node
        self._ledger.backups.present[self._vmid] = self._ledger.steps
        for key in keys if self._type == "lxc" and self._site.has_qcow2 else ():
            move = {
                "volume": key,
                "storage": self._site.disk_storages["local"],
                "format": "qcow2",
                "delete": 1,
            }
            await self._do("POST /nodes/{node}/lxc/{vmid}/move_volume", move)

    async def _write(self) -> None:
        """Give new marks to the guest's disks that have none, and to most whose mark is elsewhere too.

        A script writes to all disks, or with ``all=0`` only to the blank ones.
        """
        places = Counter(each.mark for each in self._ledger.holdings)
        own = (each for each in self._ledger.holdings if (each.kind, each.vmid) == ("disk", self._vmid))
        is_shared = {each.name: places[each.mark] > 1 for each in own}
        is_all = self._aims is not None and self._maybe("all", 1)
        disks = {
            key: volume
            for key, volume in self._disks().items()
            if volume not in is_shared or is_all or (is_shared[volume] and self._maybe("all", 0.85))
            if not self._is_read_only(key)
        }
        if not disks or self._seen.config.get("template"):
            raise NotNow
        marks, runs = {key: next(self._numbers) for key in disks}, await self._runs()
        self._note(f"  marks {marks}")
        self.outcomes.changes(self._vmid)
        # An undo has no copy of a raw disk that the guest still has, and the plan has said so.
        attached = self.outcomes.attached(self._vmid)
        raw = {mark for key, mark in attached if disks.get(key, "").endswith(".raw")}
        self._ledger.release(
            lambda each: (
                each.is_undo and (each.kind, each.vmid) == ("snapshot", self._vmid) and each.mark in raw
            )
        )
        for key, mark in marks.items():
            self.outcomes.note_write(self._vmid, key, mark)
        if self._type == "lxc":
            await self._write_files(marks, runs=runs)
        else:
            commands = {
                key: write_commands(marks[key], (m for k, m in attached if k == key)) for key in marks
            }
            if runs or not await self._write_as_tool({disks[key]: commands[key] for key in commands}):
                await self._write_as_guest(commands, runs=runs)
        self._release_volumes(disks.values(), self._node)

    async def _write_files(self, marks: Mapping[str, int], *, runs: bool) -> None:
        if not runs:
            await self._do("POST /kvorum/nodes/{node}/lxc/{vmid}/mount")
        for key, mark in marks.items():
            write_file(self._site.mounts(self._node, self._vmid)[key], mark)
        if not runs:
            await self._do("POST /kvorum/nodes/{node}/lxc/{vmid}/unmount")

    async def _write_as_tool(self, commands: Mapping[str, list[str]]) -> bool:
        """Mostly saves the start of a VM. Returns ``False`` if not, as when a run has locked an image."""
        if not self._site.has_qcow2 or self._maybe("as-guest", self.share_of_guests_writes):
            return False  # a write to a device may go unnoticed
        for volume, lines in commands.items():
            async with self._site.opened(self._node, volume) as path:
                options = "-f", path.suffix[1:], "--discard=unmap", *(f"--cmd={line}" for line in lines)
                command = ["qemu-io", *options, path]
                # An operation vouches for all writes during it. Blocking keeps the daemons from starting one.
                if not self._site.is_idle(self._node, self._vmid):
                    return False
                if subprocess.run(command, capture_output=True).returncode:
                    return False
        return True

    async def _write_as_guest(self, commands: Mapping[str, list[str]], *, runs: bool) -> None:
        if not runs:
            await self._do("POST /nodes/{node}/{type}/{vmid}/status/start")
        for key, lines in commands.items():
            for command in lines:
                line = {"command": f'qemu-io -d {key} "{command}"'}
                said = await self._api.call("POST", f"/nodes/{self._node}/qemu/{self._vmid}/monitor", line)
                assert not said.strip(), said
        if not runs:
            await self._stop()

    async def _fill(self) -> None:
        """Fill a stopped VM's first disk with data, or free that again."""
        line = f"write -P 1 {_BULK}" if self._maybe("data", 1) else f"discard {_BULK}"
        if not await self._write_as_tool({self._disks()["scsi0"]: [line, "flush"]}):
            raise NotNow

    async def _power(self) -> None:
        if await self._runs():
            await self._stop()
        else:
            await self._do("POST /nodes/{node}/{type}/{vmid}/status/start")

    async def _clone(self) -> None:
        if self._reader.guests[CLONE].node:
            raise NotNow
        await self._stop()
        await self._do("POST /nodes/{node}/{type}/{vmid}/clone", {"newid": CLONE})
        self._ledger.backups.present[CLONE] = self._ledger.steps

    async def _make_template(self) -> None:
        await self._stop()
        await self._do("POST /nodes/{node}/{type}/{vmid}/template")

    async def _destroy(self) -> None:
        await self._stop()
        jobs = await self._jobs()
        options = {"purge": True, "destroy-unreferenced-disks": self._maybe("unreferenced", 0.3)}
        await self._do("DELETE /nodes/{node}/{type}/{vmid}", options)
        self._ledger.backups.present.pop(self._vmid, None)
        self._release_volumes(disks_in(self._seen.config).values(), self._node)
        self._release_states(self._entries("snapshot"))
        for job in jobs:
            self._release_replica(job["id"], job["target"])
        if options["destroy-unreferenced-disks"]:
            own = ("volume", self._vmid)
            self._ledger.release(lambda each: (each.kind, each.vmid) == own and each.node in ("", self._node))

    async def _update_image(self) -> None:
        if self._type != "lxc":
            raise NotNow
        previous = [
            v for key, v in self._disks(unused=True).items() if "previous=1" in self._seen.config[key]
        ]
        self.outcomes.changes(self._vmid)
        if previous and self._maybe("revert"):
            await self._do("POST /kvorum/nodes/{node}/lxc/{vmid}/revert-image")
            return
        options = {"ostemplate": self._template, "prune": self._maybe("prune")}
        await self._do("POST /kvorum/nodes/{node}/lxc/{vmid}/update-image", options)
        self._release_volumes(previous if options["prune"] else (), self._node)

    # Disks

    async def _add_disk(self) -> None:
        """Add a new disk. If its key is in use, the former disk becomes an unused one."""
        key = self._choose("key", KEYS[self._type][1:])
        await self._stop()
        await self._set({key: self._drive(key)})
        self.outcomes.changes(self._vmid)

    async def _read_only(self) -> None:
        """Make a disk read-only, or writable again."""
        key = self._choose("key", (key for key in self._disks() if key != KEYS[self._type][0]))
        parts = [each for each in self._seen.config[key].split(",") if each != "ro=1"]
        await self._stop()
        await self._set({key: ",".join(parts if self._is_read_only(key) else [*parts, "ro=1"])})

    async def _exclude(self) -> None:
        """Leave a disk out of backups, or include it again."""
        key = self._choose("key", (key for key in self._disks() if key != KEYS[self._type][0]))
        parts = [each for each in self._seen.config[key].split(",") if not each.startswith("backup=")]
        await self._stop()
        await self._set({key: ",".join([*parts, f"backup={int(self._is_excluded(key))}"])})

    async def _detach(self) -> None:
        key = self._choose("key", (key for key in self._disks() if key != KEYS[self._type][0]))
        if self._type == "qemu" and self._maybe("unlink"):
            await self._do("PUT /nodes/{node}/qemu/{vmid}/unlink", {"idlist": key})
        else:
            await self._set({"delete": key})
        self.outcomes.changes(self._vmid)

    async def _attach(self) -> None:
        key = self._choose("key", (key for key in KEYS[self._type] if key not in self._seen.config))
        await self._set({key: self._drive(key, self._choose("", self._disks(unused=True).values()))})
        self.outcomes.changes(self._vmid)

    async def _delete_disk(self) -> None:
        disks = self._disks(unused=True) if self._type == "lxc" else disks_in(self._seen.config)
        key = self._choose("key", (key for key in disks if key != "scsi0"))
        if self._type == "qemu":
            await self._do("PUT /nodes/{node}/qemu/{vmid}/unlink", {"idlist": key, "force": True})
        else:
            await self._set({"delete": key})
        self._release_volumes([disks[key]], self._node)
        self.outcomes.changes(self._vmid)

    async def _move(self, key: str, options: Mapping[str, object], target_key: str = "") -> None:
        if self._type == "lxc":
            await self._stop()
            options = {"volume": key, **options, **({"target-volume": target_key} if target_key else {})}
            await self._do("POST /nodes/{node}/lxc/{vmid}/move_volume", options)
        else:
            options = {"disk": key, **options, **({"target-disk": target_key} if target_key else {})}
            await self._do("POST /nodes/{node}/qemu/{vmid}/move_disk", options)

    async def _move_disk(self) -> None:
        key, volume = self._choose("key", disks_in(self._seen.config).items(), lambda each: each[0])
        storage = self._storage()
        format = self._format(storage)
        if volume.startswith(f"{storage}:") and volume.endswith(".qcow2") == (format == "qcow2"):
            storage = "second" if storage != "second" else self._site.disk_storages["local"]
            format = self._format(storage)
        await self._move(key, {"storage": storage, "format": format, "delete": self._maybe("delete")})

    async def _give_disk(self) -> None:
        """Give a disk to another guest, which first comes to this guest's node."""
        key = self._choose("key", (key for key in disks_in(self._seen.config) if key != KEYS[self._type][0]))
        guests, node = self._reader.guests, self._node
        other = self._choose(
            "to", (v for v, seen in guests.items() if v != self._vmid and seen.node in self._nodes())
        )
        await self._stop()
        if guests[other].node != node:
            move = {"target": node, **_moving(self._type)}
            await self._do(
                "POST /nodes/{node}/{type}/{vmid}/migrate", move, node=guests[other].node, vmid=other
            )
        taken = guests[other].config
        unused = next(f"unused{n}" for n in itertools.count() if f"unused{n}" not in taken)
        await self._move(key, {"target-vmid": other}, unused if key in taken else key)
        self.outcomes.changes(self._vmid, other)

    async def _resize(self) -> None:
        key = self._choose("key", self._disks())
        await self._do("PUT /nodes/{node}/{type}/{vmid}/resize", {"disk": key, "size": "+1M"})

    async def _rescan(self) -> None:
        await self._do("POST /kvorum/nodes/{node}/rescan", node=self._choose("node", self._nodes()))

    async def _allocate(self) -> None:
        """Add the blank volume ``local:789/vm-789-disk-0.raw``, which no guest has."""
        options = {"vmid": 789, "filename": "vm-789-disk-0.raw", "size": "1M"}
        await self._do("POST /nodes/{node}/storage/{storage}/content", options, storage="local")

    async def _free(self) -> None:
        """Try to free any volume. Kvorum must refuse that if an earlier state lies in it."""
        place = self._choose("node", [*self._nodes() * 3, ""])
        volumes = self._reader.volumes.get(place, {})
        volume, node = self._choose("volume", sorted(volumes)), place or self._nodes()[0]
        route = "DELETE /nodes/{node}/storage/{storage}/content/{volume}"
        await self._do(route, node=node, storage=volume.partition(":")[0], volume=volume)
        self._release_volumes([volume], node)
        self.outcomes.changes(*self._reader.guests)

    async def _clean_up(self) -> None:
        node = self._choose("node", self._nodes())
        rows = await self._api.get(f"/kvorum/nodes/{node}/leftovers")
        await self._do("POST /kvorum/nodes/{node}/leftovers", {"orphans": True}, node=node)
        self._release_volumes((row["volume"] for row in rows if row["kind"] == "orphan"), node)

    async def _replace_storage(self) -> None:
        """Remove a storage, and add it again. Its volumes must survive that."""
        entry = await self._api.get("/storage/second")
        await self._do("DELETE /storage/{storage}", storage="second")
        await self._do("POST /storage", {key: entry[key] for key in ("storage", "type", "path", "content")})

    async def _add_lvm(self) -> None:
        """Add the shared storage ``san``, which has no snapshots."""
        await self._site.cluster.add_lvm()
        self._reader.storages.append("san")

    # Snapshots, and going back

    async def _snapshot(self) -> None:
        name = f"s{next(self._numbers)}"
        await self._do("POST /nodes/{node}/{type}/{vmid}/snapshot", {"snapname": name})
        self._ledger.kept.add((self._vmid, name))
        marks = {each for each in self.outcomes.attached(self._vmid) if not self._is_read_only(each[0])}
        self.outcomes.expect_made(self._vmid, marks, "snapshot", lambda each: each.name == name)

    async def _delete_snapshot(self) -> None:
        entry = self._choose_entry(self._entries("snapshot"))
        await self._do("DELETE /nodes/{node}/{type}/{vmid}/snapshot/{snapname}", snapname=entry["snapshot"])
        self._release_states([entry])

    async def _keep_point(self) -> None:
        """Keep a state in the guest's disks that would expire, by giving it a note."""
        entry = self._choose_entry(
            e
            for e in self._entries("snapshot")
            if e["kind"] == "restore-point" or e.keys() & {"expires", "job"}
        )
        route = "PUT /nodes/{node}/{type}/{vmid}/snapshot/{snapname}/config"
        await self._do(route, {"description": "keep"}, snapname=entry["snapshot"])
        self._ledger.kept.add((self._vmid, state_name(entry)))

    async def _volumes_of(self, entry: Row) -> list[str]:
        """Returns the volumes that a rollback to a snapshot writes. Another entry has none."""
        if "snapshot" not in entry:
            return []
        path = f"/nodes/{self._node}/{self._type}/{self._vmid}/snapshot/{entry['snapshot']}/config"
        return list(disks_in(await self._api.get(path)).values())

    async def _roll_back(self) -> None:
        entry = self._choose_entry(self._entries("snapshot"))
        volumes = await self._volumes_of(entry)
        route = "POST /nodes/{node}/{type}/{vmid}/snapshot/{snapname}/rollback"
        await self._do(route, snapname=entry["snapshot"])
        self._ledger.replace(self._in_volumes(volumes, self._node))
        self.outcomes.expect_state(self._vmid, state_name(entry), "whole")

    async def _snapshot_job(self) -> None:
        """Run a job that keeps two snapshots, or delete all that it has taken."""
        id = f"auto{self._vmid}"
        own = [each for each in self._entries("snapshot") if each["snapshot"].startswith(id)]
        own = [each for each in own if (self._vmid, state_name(each)) not in self._ledger.kept]
        if own and self._maybe("delete", 0.3):
            await self._do("DELETE /kvorum/nodes/{node}/snapshot-jobs/{id}/snapshots", id=id)
            self._release_states(own)
            return
        if all(job["id"] != id for job in await self._api.get("/kvorum/snapshot-jobs")):
            job = {"id": id, "vmid": self._vmid, "schedule": NEVER, "prune-snapshots": "keep-last=2"}
            await self._do("POST /kvorum/snapshot-jobs", job)
        await self._do("POST /kvorum/nodes/{node}/snapshot-jobs/{id}/run", id=id)
        births = self._ledger.births
        own.sort(key=lambda each: births.get((self._vmid, state_name(each)), ()))
        self._ledger.replace(self._in_states(own[:-1]))

    async def _go_back(self) -> None:
        """Go back to any entry of the timeline. Only what the plan names may be lost, or stay as it is."""
        entry = self._choose_entry(each for each in self._entries("id") if "go-back" in each["actions"])
        wishes: dict[str, object] = {"state": entry["id"], "start": False, "source-is-off": True}
        if not self._maybe("keep", 0.8):
            wishes["keep"] = False
        if self._seen.node in self._nodes():
            await self._stop()  # these VMs would not shut down
        volumes = await self._volumes_of(entry)
        plan = await self._api.get(f"/kvorum/guests/{self._vmid}/go-back", **wishes)
        self._note(f"  the plan loses {_texts(plan['loses'])}, and says {_texts(plan['effects'])}")
        await self._do("POST /kvorum/guests/{vmid}/go-back", {**wishes, "digest": plan["digest"]})
        if plan["way"] == "switch":
            self._note_switch(self._vmid, {**entry["copy"], "lacks": ""})
        else:
            self._note_return(entry, plan, volumes)
        for loss in plan["loses"]:
            if loss["code"] == "overwritten":
                disks = [disks_in(self._seen.config)[key] for key in loss["names"]]
                self._ledger.replace(self._in_volumes(disks, self._seen.node))
            elif loss["code"] == "snapshots":
                named = (each for each in self._seen.entries if each.get("snapshot") in loss["names"])
                self._ledger.replace(self._in_states(named))
            elif loss["code"] == "some-snapshots":
                self._give_up_snapshots(self._vmid)

    def _note_return(self, entry: Row, plan: Row, volumes: list[str]) -> None:
        """A restore writes new volumes, so it can keep the former ones in any format."""
        excuses = {each["code"] for each in plan["loses"] if each["text"].startswith(_LOST)}
        excuses -= {"no-snapshots"} if plan["way"] == "backup" else set()
        self._replace_disks(entry, are_kept=not excuses, further=volumes)
        said = [each for each in (*plan["loses"], *plan["effects"]) if not each["text"].startswith(_LOST)]
        named = keys_in(_texts(each for each in said if each["code"] not in _GO_BACK_ANYWAY))
        way = "disks" if any(each["code"] == "same-settings" for each in said) else "whole"
        self.outcomes.expect_state(self._vmid, state_name(entry), way, named)

    # Replication

    async def _replicate(self) -> None:
        """Run one of the guest's jobs, after creating one if it has none."""
        if not await self._jobs():
            await self._add_job()
        jobs = (job for job in await self._jobs() if job["target"] in self._nodes())
        job = self._choose("to", jobs, lambda each: each["target"])
        await self._do("POST /kvorum/nodes/{node}/replication/{id}/run", id=job["id"])
        self._ledger.demand(self._ledger.out_of_sight(self._vmid, job["target"]).__contains__)
        self.outcomes.expect_made(
            self._vmid,
            self.outcomes.attached(self._vmid, only_local=True),
            "replica",
            lambda each: (each.kind, each.node) == ("restore-point", job["target"]),
        )

    async def _choose_job(self) -> Row:
        return self._choose("to", await self._jobs(), lambda each: each["target"])

    async def _with_retention(self, route: str, options: Row, id: str, former: Collection[str] = ()) -> None:
        text = self._aim("rules") or self._choose("", _RETENTIONS)
        key = "points" if text.isdigit() else "prune-points"
        other = "prune-points" if text.isdigit() else "points"
        unset = {"delete": other} if other in former else {}
        await self._do(route, {**options, key: text, **unset}, id=id)
        self._ledger.retention[id] = rules_in(f"keep-last={text}" if text.isdigit() else text)

    async def _add_job(self) -> None:
        jobs = {job["id"]: job["target"] for job in await self._jobs()}
        id = self._choose("", [id for number in (0, 1) if (id := f"{self._vmid}-{number}") not in jobs][:1])
        targets = [node for node in self._nodes() if node not in (self._node, *jobs.values())]
        target = self._choose("to", targets if self._aims else targets[:1])
        job = {"id": id, "type": "local", "target": target, "schedule": NEVER}
        await self._with_retention("POST /cluster/replication", job, id)

    async def _change_job(self) -> None:
        job = await self._choose_job()
        await self._with_retention("PUT /cluster/replication/{id}", {}, job["id"], job)

    async def _delete_job(self) -> None:
        """That names the job's replicas, but not the state that is kept to undo going back."""
        job, keeps = await self._choose_job(), self._maybe("keep")
        await self._do("DELETE /cluster/replication/{id}", {"keep": keeps}, id=job["id"])
        if not keeps:
            self._release_replica(job["id"], job["target"], with_undo=False)

    def _release_replica(self, job: str, node: str, *, with_undo: bool = True) -> None:
        points = (each for each in self._seen.entries if each["kind"] == "restore-point" and "copy" in each)
        is_listed = self._in_states(
            e for e in points if (e["copy"].get("job"), e["copy"]["node"]) == (job, node)
        )
        unseen = self._ledger.out_of_sight(self._vmid, node)
        self._ledger.release(lambda e: (is_listed(e) or e in unseen) and (with_undo or not e.is_undo))
        self._ledger.release_late_points(job, node)

    async def _verify(self) -> None:
        await self._do(
            "POST /kvorum/nodes/{node}/replication/{id}/verify", id=(await self._choose_job())["id"]
        )

    async def _roll_back_to_point(self) -> None:
        entry = self._choose_entry(each for each in self._entries("copy") if each.get("in_place"))
        await self._stop()
        route = "POST /kvorum/nodes/{node}/replication/{id}/rollback"
        warnings = await self._do(route, {"point": entry["copy"]["copy"]}, id=entry["copy"]["job"])
        self._replace_disks(entry, are_kept=True)
        self.outcomes.expect_state(self._vmid, state_name(entry), "disks", keys_in(warnings))

    async def _recover(self) -> None:
        """Switch the guest to any of its copies, or create it again from one."""
        entry = self._choose_entry(each for each in self._entries("copy") if "go-back" in each["actions"])
        if self._seen.node in self._nodes():
            await self._stop()
        copy = entry["copy"]
        options = {"copy": copy["copy"], "start": False, "source-is-off": True}
        if self._maybe("anywhere"):
            await self._do("POST /kvorum/copies/{vmid}/recover", {**options, "node": copy["node"]})
        else:
            await self._do("POST /kvorum/nodes/{node}/copies/{vmid}/recover", options, node=copy["node"])
        self._note_switch(self._vmid, copy)

    async def _delete_copy(self) -> None:
        entry = self._choose_entry(each for each in self._entries("copy") if "delete" in each["actions"])
        copy, force = entry["copy"], {"force": self._maybe("force", 0.3)}
        if copy["kind"] == "last-state" and self._maybe("all", 0.2):
            options = {"last-state": self._vmid, **force}
            await self._do("POST /kvorum/nodes/{node}/leftovers", options, node=copy["node"])
            self._release_states(e for e in self._entries("last-state") if e["copy"]["node"] == copy["node"])
        elif (
            copy["origin"] in ("former-job", "set-aside") and copy["kind"] == "replica" and self._maybe("all")
        ):
            await self._do(
                "DELETE /kvorum/copies/{vmid}", {"copy": copy["job"], "node": copy["node"], **force}
            )
            self._release_replica(copy["job"], copy["node"])
        else:
            await self._do(
                "DELETE /kvorum/copies/{vmid}", {"copy": copy["copy"], "node": copy["node"], **force}
            )
            self._release_states([entry])
            if copy["kind"] == "disks":
                self._release_volumes(map(self._disks().get, copy["disks"].split()), copy["node"])

    # Moves

    async def _target(self) -> str:
        """Returns a node for a move, mostly one that has a replica."""
        others = [node for node in self._nodes() if node != self._node]
        return self._choose(
            "to", [*others, *(job["target"] for job in await self._jobs() * 4 if job["target"] in others)]
        )

    async def _migrate(self) -> None:
        target = await self._target()
        way = self._choose("way", ["plain"] * 7 + ["storage", "all", "bulk"])
        if way in ("plain", "storage"):
            storage = {"targetstorage" if self._type == "qemu" else "target-storage": self._storage()}
            options = {"target": target, **_moving(self._type), **(storage if way == "storage" else {})}
            await self._do("POST /nodes/{node}/{type}/{vmid}/migrate", options)
            return
        options = {"target": target, "vms": self._vmid, "with-local-disks": True}
        if way == "all":
            await self._do("POST /nodes/{node}/migrateall", options | {"maxworkers": 1})
        else:
            await self._do("POST /cluster/bulk-action/guest/migrate", options | {"online": True})

    async def _cut(self) -> Row:
        """Cut the guest's node, and return the guest's replica on another node."""
        replicas = (each["copy"] for each in self._entries("copy") if each["copy"]["kind"] == "replica")
        usable = [each for each in replicas if each["origin"] == "job" and each["node"] != self._node]
        has_local_disk = any(not volume.startswith("shared:") for volume in self._disks().values())
        usable = usable if has_local_disk and not self._api.away else []
        replica = self._choose("to", usable, lambda each: each["node"])
        await self._cut_power(self._node)
        return replica

    async def _fail_over(self) -> None:
        """Cut the guest's node, and switch to a replica in one of the manual's ways."""
        lost, replica = self._node, await self._cut()
        node, way = replica["node"], self._choose("way", ["job", "copy"] * 4 + ["by-hand"])
        options = {"copy": replica["copy"], "node": node, "source-is-off": True, "start": False}
        if way == "job":
            await self._do("POST /kvorum/copies/{vmid}/recover", options | {"copy": replica["job"]})
        elif way == "copy" or self._seen.config.get("template"):
            await self._do("POST /kvorum/copies/{vmid}/recover", options)
        else:
            folder = "lxc" if self._type == "lxc" else "qemu-server"
            await self._site.move(
                node, *(f"nodes/{name}/{folder}/{self._vmid}.conf" for name in (lost, node))
            )
            await self._do("POST /kvorum/cluster/ha/fence-confirm", {"node": lost})
            try:
                await self._do("POST /nodes/{node}/{type}/{vmid}/status/start", node=node)
            except KvorumError as error:  # a start takes only the newest replica, if that is complete
                assert "without its present" in str(error), error
                await self._do("POST /kvorum/copies/{vmid}/recover", options)
        self._note_switch(self._vmid, replica)

    @contextlib.asynccontextmanager
    async def _under_ha(self) -> AsyncIterator[str]:
        """Yields the guest's resource id, once HA runs the guest."""
        sid = f"{'ct' if self._type == 'lxc' else 'vm'}:{self._vmid}"
        if self._api.away or self._seen.config.get("template") or not self._seen.node:
            raise NotNow
        await self._do("POST /cluster/ha/resources", {"sid": sid})
        try:
            await self._until_ha_rests(self._site.nodes)
            yield sid
        finally:
            await self._do("DELETE /cluster/ha/resources/{sid}", sid=sid)

    async def _until_ha_rests(self, nodes: Collection[str]) -> None:
        """Wait until HA runs the guest on one of these nodes. Raises ``KvorumError`` if HA says why not."""

        async def unrest() -> list[str]:
            row = (await self._api.services()).get(self._vmid, {})
            if row.get("state") in ("error", "recovery") and (trouble := row.get("kvorum-trouble")):
                raise KvorumError(trouble)
            if row.get("state") == "started" and row["node"] in nodes:
                status = await self._api.get(f"{await self._api.vm(self._vmid)}/status/current")
                return [f"HA does not start the guest: {row}"] * (status["status"] != "running")
            return [f"HA says {row}"]

        await self._api.until_none(unrest, patient=False)

    async def _ha_move(self) -> None:
        target = (await self._choose_job())["target"]
        async with self._under_ha() as sid:
            if self._maybe("live"):
                await self._do("POST /cluster/ha/resources/{sid}/migrate", {"node": target}, sid=sid)
            else:
                await self._do("POST /cluster/ha/resources/{sid}/relocate", {"node": target}, sid=sid)
            with contextlib.suppress(TimeoutError):  # HA may find the move impossible, and stay
                await asyncio.wait_for(self._until_ha_rests([target]), _HA_MOVE_S)
            await self._until_ha_rests(self._site.nodes)

    async def _ha_fail_over(self) -> None:
        replicas = [each["copy"] for each in self._entries("copy") if each["copy"]["kind"] == "replica"]
        self._choose("", (each for each in replicas if each["origin"] == "job"))
        async with self._under_ha():
            await self._cut()
            await self._until_ha_rests(self._nodes())
        node = await self._api.owner(self._vmid)
        there = sorted(
            (each for each in replicas if each["node"] == node), key=lambda e: e["origin"] != "job"
        )
        self.outcomes.changes(self._vmid)
        for replica in there[:1]:
            self._note_switch(self._vmid, replica)


def _texts(sentences: Iterable[Row]) -> list[str]:
    return [each["text"] for each in sentences]


def _moving(type: str) -> dict[str, object]:
    return {"restart": True} if type == "lxc" else {"online": True, "with-local-disks": True}
