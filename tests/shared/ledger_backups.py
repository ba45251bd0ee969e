"""Carries out the steps of the ledger's walk (``ledger_walk.py``) that concern backups."""

from __future__ import annotations

from urllib.parse import quote

from crossing_site import Row, Stuck, TaskFailed
from ledger import Choice
from ledger_reader import archive_of, state_name
from ledger_retention import rules_in
from ledger_site import RESTIC
from ledger_user import NEVER, NotNow, User

_RULES = {"": "keep-last=2", "daily": "keep-last=2", "monthly": "keep-last=1,keep-daily=2"}
"""The retention of ``vzdump`` by hand, and of two jobs."""


class BackupOperations(User):
    """Makes, tests, pins, prunes, damages and restores backups."""

    async def _back_up(self) -> None:
        """Run one of the guest's jobs, or ``vzdump`` by hand."""
        storage = self._choose("storage", ["local"] * 4 + ["shared"] * 2 + [RESTIC])
        if storage == RESTIC and not await self._site.add_restic():
            raise NotNow
        await self._stop()
        job = self._choose("job", _RULES)
        rules = self._aim("rules") or _RULES[job]
        options: dict[str, object] = {"vmid": self._vmid, "storage": storage, "prune-backups": rules}
        if storage != "shared" and self._maybe("copy", 0.5):
            options["second-node"] = self._aim("to") or "auto"
        if maker := job and f"{job}-{self._vmid}-{storage}":
            await self._save_job(maker, options)
            options["job-id"] = maker
        if is_pinned := self._maybe("pin", 0.1):
            options["protected"] = True
        known = self._ledger.backups
        known.rules[maker, storage] = rules_in(rules)
        try:
            await self._do("POST /nodes/{node}/vzdump", options)
        finally:
            listed = {(self._vmid, state_name(e)) for e in await self._reader.backups(self._vmid)}
            new = listed - known.makers.keys()
            known.makers |= dict.fromkeys(new, maker)
            known.guests |= dict.fromkeys(new, known.present.get(self._vmid))
        known.pinned |= new if is_pinned else set()
        place = storage, "" if storage == "shared" else self._node
        self.outcomes.expect_made(
            self._vmid,
            {each for each in self.outcomes.attached(self._vmid) if not self._is_excluded(each[0])},
            "backup",
            lambda each: each.state in new and (each.storage, each.node) == place,
        )

    async def _save_job(self, id: str, options: Row) -> None:
        if any(job["id"] == id for job in await self._api.get("/cluster/backup")):
            unset = {} if "second-node" in options else {"delete": "second-node"}
            await self._do("PUT /cluster/backup/{id}", {**options, **unset}, id=id)
        else:
            await self._do(
                "POST /cluster/backup",
                {"id": id, "schedule": NEVER, "second-copy": 0, "settings": 0, **options},
            )

    async def _delete_backup_job(self) -> None:
        """Its backups stay, and no other job takes them over."""
        jobs = (job["id"] for job in await self._api.get("/cluster/backup"))
        id = self._choose("job", (id for id in jobs if f"-{self._vmid}-" in id), lambda id: id.split("-")[0])
        await self._do("DELETE /cluster/backup/{id}", id=id)

    def _choose_copy(self) -> tuple[tuple[int, str], Row]:
        """Returns a backup, and one of its places."""
        entry = self._choose_entry(self._entries("backup"))
        place = self._choose("on", entry["places"], lambda each: each["node"])
        return (self._vmid, state_name(entry)), place

    async def _pin(self) -> None:
        backup, place = self._choose_copy()
        route = "PUT /nodes/{node}/storage/{storage}/content/{volume}"
        await self._do(route, {"protected": True}, volume=quote(place["volid"], safe=""), **_where(place))
        self._ledger.backups.pinned.add(backup)

    async def _test_backup(self) -> None:
        """A backup gets the same result in each test."""
        backup, place = self._choose_copy()
        results = self._ledger.backups.boots
        self._site.boots = results.get(backup, self._maybe("boots", 0.6))
        options = {"volume": place["volid"], "storage": "shared"}
        try:
            await self._do("POST /kvorum/nodes/{node}/restore-test", options, node=place["node"])
        except TaskFailed as error:
            if "the walk's guest does not boot" not in str(error):
                raise
        results[backup] = self._site.boots

    async def _prune_backups(self) -> None:
        """Prune one place. A backup may go only if the dry run has named it too."""
        _, place = self._choose_copy()
        options = {"vmid": self._vmid, "prune-backups": self._aim("rules") or "keep-last=1"}
        path = f"/nodes/{place['node']}/storage/{place['storage']}/prunebackups"
        stay = {row["volid"] for row in await self._api.get(path, **options) if row["mark"] != "remove"}
        self._ledger.prune(self._in_place(place), rules_in(str(options["prune-backups"])))
        await self._do("DELETE /nodes/{node}/storage/{storage}/prunebackups", options, **_where(place))
        if lost := stay - {row["volid"] for row in await self._api.get(path, **options)}:
            raise Stuck(f"the dry run has kept {sorted(lost)}, but the task has not")

    async def _delete_backup(self) -> None:
        """Delete a backup in one place."""
        backup, place = self._choose_copy()
        is_there = self._in_place(place)
        route = "DELETE /nodes/{node}/storage/{storage}/content/{volume}"
        await self._do(route, volume=quote(place["volid"], safe=""), **_where(place))
        self._ledger.release(lambda each: each.state == backup and is_there(each))

    def _in_place(self, place: Row) -> Choice:
        own = self._vmid, "backup", place["storage"], "" if place.get("shared") else place["node"]
        return lambda each: (each.vmid, each.kind, each.storage, each.node) == own

    async def _restore(self) -> None:
        """Restore a backup over the guest, or create the guest again. That names no snapshot."""
        entry = self._choose_entry(self._entries("backup"))
        node = self._node if self._seen.node else self._nodes()[0]
        options = {
            **archive_of(self._type, entry["places"][0]),
            "archive-node": entry["places"][0]["node"],
            "force": True,
            "storage": self._site.disk_storages["local"],
        }
        if self._seen.node:
            await self._stop()
        if self._type == "qemu" and self._maybe("qmrestore"):
            await self._do("POST /kvorum/nodes/{node}/qemu/{vmid}/restore", options, node=node)
        else:
            await self._do("POST /nodes/{node}/{type}", {"vmid": self._vmid, **options}, node=node)
        if entry.get("earlier"):
            self.outcomes.note_overwriting(self._vmid, state_name(entry))
        self._replace_disks(entry, are_kept=True)
        self.outcomes.expect_state(self._vmid, state_name(entry), "whole")

    # Damaged files

    async def _damage(self) -> None:
        """Flip one bit in a small file that describes a backup. The backup's data is intact."""
        _, place = self._choose_copy()
        if self._reader.damaged or self._api.away:
            raise NotNow
        file = self._choose("", self._site.small_files(place["node"], place["volid"]))
        content = file.read_bytes()
        middle = len(content) // 2
        flipped = bytes([*content[:middle], content[middle] ^ 1, *content[middle + 1 :]])
        self._note(f"  FAULT one bit in {file}")
        file.chmod(0o600)
        file.write_bytes(flipped)
        self._damaged = file, content, flipped, place
        self._reader.damaged = place["storage"], "" if place.get("shared") else place["node"]
        await self._site.forget_caches(place["node"])

    async def _repair(self) -> None:
        """Run ``pvesm repair`` on the damaged repository, or on a sound one."""
        places = (each for entry in self._entries("backup") for each in entry["places"])
        place = self._choose("on", (e for e in places if e["storage"] == RESTIC), lambda each: each["node"])
        await self._do("POST /kvorum/nodes/{node}/storage/{storage}/repair", **_where(place))

    async def _undamage(self) -> None:
        """Put the damaged file back. Its place must then have all backups that have not expired."""
        if not self._reader.damaged or self._api.away:
            raise NotNow
        file, content, flipped, place = self._damaged
        if place["storage"] == RESTIC or (file.exists() and file.read_bytes() == flipped):
            file.write_bytes(content)
        await self._site.forget_caches(place["node"])
        self._reader.end_damage()


def _where(place: Row) -> dict[str, object]:
    return {"node": place["node"], "storage": place["storage"]}
