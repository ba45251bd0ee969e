"""Makes the archive of /etc/pve and of all nodes' own files, and keeps it on a storage.

A node's file /etc/hosts has the name ``nodes/NODE/etc/hosts`` in the archive.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from kvorum.api.declaration import ROOT, Peers
from kvorum.backup.cluster_settings import ClusterSettings
from kvorum.backup.jobs import backup_jobs, keepers
from kvorum.backup.place import Place
from kvorum.backup.vzdump.defaults import DEFAULT_STORAGE, DefaultsFile
from kvorum.backup.vzdump.targets import backup_storage
from kvorum.core import property_string
from kvorum.core.errors import KvorumError
from kvorum.core.features import TODAYS_FORMS
from kvorum.core.keep import rules as keep_rules
from kvorum.core.keep.permit import Thing
from kvorum.core.recovery import Log
from kvorum.storage import Storages
from kvorum.storage.host.own_thread import in_own_thread
from kvorum.store import Edit, File, Store, edit_files, rescue_marker, restore_marker
from kvorum.store.node_versions import node_versions
from kvorum.workflows.config_backup import keys, record, runs, shelves
from kvorum.workflows.config_backup.keys import Key
from kvorum.workflows.config_backup.own_archives import OwnArchives
from kvorum.workflows.config_backup.shelves import Name, Shelf
from kvorum.workflows.pve_import import archive, before_move
from kvorum.workflows.pve_import.archive import Archive
from kvorum.workflows.pve_import.before_move import Saved

NODE_BYTES = 8 << 20
"""The limit for one node's own files."""
READ_S = 60.0
PATH = "/kvorum/nodes/{node}/settings"
_FURTHER = ("/etc/netplan", "/etc/NetworkManager/system-connections", "/etc/default/pveproxy")
_SKEW_S = 600
_SKIPPED = "not-saved.txt"


def files_in(store: Store, folder: str = "") -> Iterator[File]:
    """Yields all files below a folder of the store."""
    for name in store.names(folder):
        path = f"{folder}/{name}" if folder else name
        yield from files_in(store, path) if (file := store.read(path)) is None else (file,)


def own_files(content: Archive, node: str) -> dict[str, Saved]:
    """Returns one node's own files, by their absolute paths on that node."""
    top = f"/nodes/{node}"
    return {path[len(top) :]: each for path, each in content.others.items() if path.startswith(f"{top}/")}


async def opened(shelf: Shelf, name: Name, key: Key) -> tuple[Archive, bytes]:
    """Returns an archive's content, and its tar file. Raises ``KvorumError`` unless it is whole."""
    failure = KvorumError(f"'{name}' was not found")
    async for read in shelf.readers(name):
        try:
            return await asyncio.to_thread(_checked, await read(), name, key)
        except KvorumError as error:
            failure = error
    raise failure


def _checked(token: bytes, name: Name, key: Key) -> tuple[Archive, bytes]:
    data = key.decrypt(token, str(name))
    content = archive.unpacked(str(name), data)
    if (content.node, content.time) != (name.node, name.time):
        raise KvorumError(f"'{name}' is another archive that was renamed")
    return content, data


async def _earlier(shelf: Shelf, key: Key) -> list[Name]:
    """Returns a key's archives, the newest first. A future time counts only if the key has signed it."""
    names = [name for name in await shelf.names() if name.key == key.id]
    while names and names[0].time > time.time() + _SKEW_S:
        with contextlib.suppress(KvorumError):
            await opened(shelf, names[0], key)
            break
        del names[0]
    return names


class Saver(ClusterSettings):
    """Backs up the settings from this node. ``root`` is the folder with the host's ``etc``."""

    def __init__(self, store: Store, storages: Storages, peers: Peers, root: Path, own: OwnArchives) -> None:
        self._store, self._storages, self._peers, self.root = store, storages, peers, root
        self._turn = asyncio.Lock()
        self._own = own

    async def back_up(self, place: Place, rules: Mapping[str, int], log: Log, owner: str) -> None:
        if restore_marker.is_paused(self._store):  # a half-restored cluster must not pass for the newest
            log.line(f"the cluster's settings are not backed up {restore_marker.UNTIL}")
        elif place.node == self._store.node:
            is_first = keys.stored(self._store) is None
            await self.save(place.storage, rules, log, owner=owner)
            if is_first:
                log.line("keep their key outside the cluster: pvecm settings key > FILE")
        else:
            text = ",".join(f"{name}={min(count, 9999)}" for name, count in rules.items() if count)
            request, path = {"storage": place.storage, "rules": text}, PATH.format(node=place.node)
            if node_versions(self._store).has(place.node, TODAYS_FORMS):
                request["owner"] = owner
            await self._peers.call(place.node, "POST", path, request, timeout=3 * READ_S)
            log.line(f"the cluster's settings are also on node '{place.node}'")

    async def save(
        self, storage: str, rules: Mapping[str, int], log: Log, run_of: str = "", owner: str | None = None
    ) -> None:
        """Write an archive, read it back, and then apply the retention. Raises ``KvorumError``.

        ``run_of`` is the node whose run has this node as its second place.
        """
        key = await edit_files(self._store, keys.ensure, who=ROOT)
        shelf, node = shelves.shelf_of(backup_storage(self._storages, storage)), self._store.node
        async with self._turn:
            await shelf.prepare()
            earlier = await _earlier(shelf, key)
            # The new archive must sort last, also within one second, or after a clock was set back.
            name = Name(max(int(time.time()), earlier[0].time + 1 if earlier else 0), node, key.id)
            files = await self._of_all_nodes(key, shelf, earlier, log)
            files |= {f"etc/pve/{file.path}": Saved(file.data, 0o600) for file in files_in(self._store)}
            files[runs.FILE] = Saved(runs.encoded(run_of or node, name.time, owner), 0o600)
            data = await asyncio.to_thread(lambda: key.encrypt(before_move.packed(node, name.time, files)))
            if len(data) > shelves.MAX_BYTES:
                limit = f"{shelves.MAX_BYTES >> 20} MiB"
                raise KvorumError(f"they take more than {limit}; remove large files from /etc/pve")
            await shelf.write(name, data)
            try:
                await opened(shelf, name, key)
            except KvorumError:
                with contextlib.suppress(KvorumError):  # it would count as the newest, also for retention
                    await shelf.remove([name], keep_rules.scratch([Thing.of_volume(name)]))
                raise
            log.line(f"the cluster's settings are backed up on '{storage}'")
            # Only the archive of an unfinished restore can bring back the guests that still wait.
            needed = restore.archive if (restore := record.read(Edit(self._store))) else ""
            rescue = rescue_marker.pending(self._store)
            if not rules:  # nothing is pruned, so no further archive is read
                known = await self._own.owners(storage)
                earlier = [each for each in earlier if str(each) in known]
            owners = await self._owners_of(storage, shelf, key, name, owner, earlier)
            earlier = [each for each, its in owners.items() if rules and its in (owner, None)]
            jobs = await self._rules_of_jobs(storage) if None in map(owners.get, earlier) else []
            permit = shelves.expired(name, earlier, rules, rescue.time if rescue else 0, jobs)
            if old := [
                each for each in earlier if permit.covers(Thing.of_volume(each)) and str(each) != needed
            ]:
                try:
                    await shelf.remove(old, permit)
                except KvorumError as error:
                    log.warn(f"the older backups of the settings were not pruned: {error}")

    async def delete(self, storage: str, names: Sequence[str]) -> None:
        """Remove the archives that a user has named. Raises ``KvorumError``."""
        shelf = shelves.shelf_of(self._storages.get(storage))
        if (restore := record.read(Edit(self._store))) is not None and restore.archive in names:
            raise KvorumError(
                f"the cluster's restore is not finished, and needs '{restore.archive}'; first run 'pvecm "
                "settings release'"
            )
        async with self._turn:
            present = {str(name): name for name in await shelf.names()}
            if unknown := [name for name in names if name not in present]:
                raise KvorumError(
                    f"storage '{storage}' has no backup of the settings named '{unknown[0]}'; see 'pvecm "
                    "settings list' on the node that has it"
                )
            await shelf.remove(
                [present[name] for name in names], keep_rules.named(map(Thing.of_volume, names))
            )
            left = {*map(str, await shelf.names())}
            known = await self._own.owners(storage)
            await self._own.note(storage, {name: owner for name, owner in known.items() if name in left})
        if kept := sorted(left.intersection(names)):
            raise KvorumError(
                f"storage '{storage}' has kept '{kept[0]}'; check whether that is protected there, and "
                "whether the storage is append-only or busy"
            )

    async def _owners_of(
        self, storage: str, shelf: Shelf, key: Key, new: Name, owner: str | None, earlier: Sequence[Name]
    ) -> dict[Name, str | None]:
        """Returns the owners of a series' earlier archives. One that can't be read is left out, and stays."""
        known, found = await self._own.owners(storage), {}
        for name in (each for each in earlier if each.series == new.series):
            with contextlib.suppress(KvorumError):
                found[name] = (
                    known[str(name)]
                    if str(name) in known
                    else runs.of((await opened(shelf, name, key))[0]).owner
                )
        await self._own.note(storage, {str(name): its for name, its in {**found, new: owner}.items()})
        return found

    async def _rules_of_jobs(self, storage: str) -> list[Mapping[str, int]]:
        """Returns the rules of each job for which this node may write archives to a storage."""
        defaults: dict[str, object] = {"storage": DEFAULT_STORAGE}
        with contextlib.suppress(KvorumError):  # a job whose rules are unknown keeps all
            defaults |= await asyncio.to_thread(DefaultsFile(self.root / "etc").read)
        entries = self._storages.config().entries
        found = (
            keepers.keeper(job, (), entries, defaults).rules
            for job in backup_jobs(self._store).values()
            if job.options.get("settings", "").lower() in property_string.YES
            and ("second-node" in job.options or job.options.get("node") in (None, self._store.node))
        )
        return [rules[storage] for rules in found if storage in rules]

    async def encrypted_files(self) -> str:
        """Returns an archive of this node's own files. It is encrypted, because it passes pveproxy."""
        key, node = await edit_files(self._store, keys.ensure, who=ROOT), self._store.node
        paths = [
            job.options["script"] for job in backup_jobs(self._store).values() if "script" in job.options
        ]
        for entry in self._storages.with_disks(("snippets",)):
            paths += [] if entry.shared or not entry.path else [f"{entry.path}/snippets"]

        def read() -> str:
            system = before_move.System(self.root, NODE_BYTES)
            with contextlib.suppress(KvorumError):
                if script := DefaultsFile(self.root / "etc").read().get("script"):
                    paths.append(str(script))
            system.save([*_FURTHER, *paths])
            if system.skipped:
                system.files[_SKIPPED] = Saved("\n".join(system.skipped).encode(errors="replace"), 0o600)
            return key.encrypt(before_move.packed(node, int(time.time()), system.files)).decode()

        try:
            async with asyncio.timeout(READ_S):
                return await in_own_thread(read)
        except TimeoutError:
            raise KvorumError(
                f"node '{node}' can't read its files in {READ_S:g} s; check its disks"
            ) from None
        except OSError as error:
            raise KvorumError(f"node '{node}' can't read '{error.filename}': {error.strerror}") from None

    async def _of_all_nodes(
        self, key: Key, shelf: Shelf, earlier: Sequence[Name], log: Log
    ) -> dict[str, Saved]:
        """A node that does not answer keeps its files of the last archive, which retention will remove."""
        nodes = self._store.membership.nodes
        found = dict(zip(nodes, await asyncio.gather(*(self._of(n, key, log) for n in nodes)), strict=True))
        silent = [node for node in nodes if found[node] is None]
        for name in earlier[: len(nodes) + 1] if silent else ():
            with contextlib.suppress(KvorumError):
                last, _ = await opened(shelf, name, key)
                found |= {node: own_files(last, node) for node in silent}
                break
        for node in silent:
            fate = "are those of the last backup" if found[node] else "are left out"
            log.line(f"node '{node}' has not sent its own files, so they {fate}")
        return {f"nodes/{node}{path}": each for node in nodes for path, each in (found[node] or {}).items()}

    async def _of(self, node: str, key: Key, log: Log) -> Mapping[str, Saved] | None:
        if node == self._store.node:
            token: object = await self.encrypted_files()
        elif not self._store.membership.is_online(node):
            return None
        else:
            try:
                token = await self._peers.call(node, "GET", PATH.format(node=node), timeout=READ_S + 10)
            except KvorumError as error:
                log.line(str(error))
                return None
        content = await asyncio.to_thread(
            lambda: archive.unpacked(node, key.decrypt(str(token).encode(), node))
        )
        if skipped := content.others.get(f"/{_SKIPPED}"):
            log.line(f"left out on node '{node}': {'; '.join(skipped.data.decode().splitlines()[:5])}")
        return {path: each for path, each in content.others.items() if path != f"/{before_move.MANIFEST}"}
