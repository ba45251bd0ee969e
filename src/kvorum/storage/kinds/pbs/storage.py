"""Implements ``pbs`` storages: a namespace of a datastore on a Proxmox Backup Server."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Self

import msgspec

from kvorum.core.ids import VolumeId
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.entry import StorageEntry
from kvorum.storage.errors import StorageError
from kvorum.storage.kind import NodeResources, Probes
from kvorum.storage.kinds.pbs.catalog import Name, Row, Snapshot, join_notes, parse_name, split_notes
from kvorum.storage.kinds.pbs.datastore import Datastore, in_own_thread
from kvorum.storage.kinds.pbs.keyring import Keyring
from kvorum.storage.kinds.pbs.server import Server
from kvorum.storage.kinds.pbs.settings import PASSWORD, SETTINGS, invalid_setting, server_of
from kvorum.storage.model import InvalidSetting, StorageStatus, Verification, Volume

BACKUP_KEY_MISSING = ProblemType(
    "backup-key-missing",
    Severity.WARNING,
    values="storage",
    message="Storage {storage} has encrypted backups, but no key, so its new backups are not encrypted.",
    remedy="Run 'pvesm set {storage} --encryption-key FILE'. The keys that this cluster has used are in "
    "/etc/pve/priv/storage/old-keys.",
    view=View(guest="timeline", datacenter="backups"),
    manual="backup.md",
    note="Listed until the storage's last encrypted backup is gone.",
)


class PbsStorage(BackupStorage[Snapshot]):
    """A storage that keeps backups on a Proxmox Backup Server."""

    type = "pbs"
    check_name = "backup-keys"
    title = "Proxmox Backup Server"
    reports_used = False
    place = "{server}:{datastore}"
    settings = SETTINGS
    secrets = (PASSWORD,)

    @classmethod
    def is_on_server(cls, entry: StorageEntry) -> bool:
        return True

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        return invalid_setting(entry) or super().find_invalid_setting(entry)

    @classmethod
    def open(cls, entry: StorageEntry, resources: NodeResources) -> Self:
        server = _server(entry, resources, resources.password(entry.id, "password"))
        datastore = resources.cache.get(entry.id)
        if not isinstance(datastore, Datastore) or datastore.server != server:
            datastore = resources.cache[entry.id] = Datastore(server)
        return cls(entry, datastore, Keyring.of(entry, resources.text_of, resources.names_in))

    @classmethod
    async def try_secrets(
        cls, entry: StorageEntry, resources: NodeResources, secrets: Mapping[str, str], *, is_new: bool
    ) -> None:
        if not is_new:  # a new storage is tested as a whole
            await in_own_thread(Datastore(_server(entry, resources, secrets["password"])).status)

    def __init__(self, entry: StorageEntry, datastore: Datastore, keyring: Keyring) -> None:
        super().__init__(entry)
        self._datastore = datastore
        self.server = datastore.server
        self.keyring = keyring

    @property
    def timeout_message(self) -> str:
        return self.server.message(
            f"the backup server {self.server.address} does not answer; check that it is on and can be reached"
        )

    async def activate(self) -> None:
        await in_own_thread(self._datastore.rows)

    async def rows(self, vmid: int, type: str = "vm") -> dict[Name, Row]:
        """Returns a guest's backups, the oldest first. Raises ``StorageError``."""
        return await in_own_thread(lambda: self._datastore.rows(vmid, (type,)))

    def list_blocking(self, vmid: int | None = None, content: Sequence[str] = ()) -> list[Volume]:
        if content and "backup" not in content:
            return []
        self._datastore.check()
        volumes = (row.volume(self.id) for row in self._datastore.rows(vmid).values())
        return sorted(volumes, key=lambda volume: volume.volid)

    async def details(self, listed: Volume) -> Volume:
        name = self._name(VolumeId.parse(listed.volid))
        notes, result = split_notes(await in_own_thread(lambda: self._datastore.notes(name)))
        if result is None or listed.verification is None or result.time != listed.verification.time:
            result = listed.verification
        return msgspec.structs.replace(listed, notes=notes or None, verification=result)

    async def problems(self, node: str, probes: Probes) -> list[Problem]:
        backups = await probes.content(self.id, None, ("backup",)) if self.keyring.present is None else []
        return (
            [BACKUP_KEY_MISSING.at(Object.storage(self.id), storage=self.id)]
            if any(each.encrypted for each in backups)
            else []
        )

    def status_blocking(self) -> StorageStatus:
        self._datastore.check()
        return self._datastore.status()

    def location(self, volume: VolumeId) -> str:
        server, snapshot = self.server, str(self._name(volume)).removeprefix("backup/")
        namespace = f"?ns={server.namespace}" if server.namespace else ""
        return f"pbs://{server.username}@{server.address}:{server.datastore}/{snapshot}{namespace}"

    def format(self, volume: VolumeId) -> str:
        return f"pbs-{self._name(volume).type}"

    async def size(self, volume: VolumeId) -> int:
        return (await self._row(volume)).size or 0

    async def snapshot_of(self, volume: VolumeId) -> Snapshot:
        name, row = self._name(volume), await self._row(volume)
        if name.type != "vm" and row.label is None:
            raise StorageError(
                f"'{volume}' is the backup of a container in Proxmox VE's format (pxar), which Kvorum can't "
                "read; on Proxmox VE, back the container up to a directory or a share, and restore that file"
            )
        return Snapshot(server=self.server, name=name, trust=self.keyring.trust_at(name.time))

    async def annotate(self, volume: VolumeId, notes: str | None, protected: bool | None) -> None:
        name = self._name(volume)
        await self._row(volume)
        if protected is not None:
            await in_own_thread(lambda: self._datastore.set_protected(name, protected))
        if notes is not None:
            await self._change_notes(name, lambda _, result: join_notes(notes, result))

    async def save_verification(self, volume: VolumeId, verification: Verification) -> None:
        await self._change_notes(self._name(volume), lambda notes, _: join_notes(notes, verification))

    async def _free(self, volume: VolumeId) -> bool:
        name = self._name(volume)
        if (row := (await self.rows(name.vmid, name.type)).get(name)) is None:
            return False
        if row.protected:
            raise self._protected(volume)
        await in_own_thread(lambda: self._datastore.remove(name))
        return True

    def _name(self, volume: VolumeId) -> Name:
        if (name := parse_name(volume.name)) is None:
            raise self._invalid_name(volume)
        return name

    async def _row(self, volume: VolumeId) -> Row:
        name = self._name(volume)
        if (row := (await self.rows(name.vmid, name.type)).get(name)) is None:
            raise self._missing(volume)
        return row

    async def _change_notes(self, name: Name, change: Callable[[str, Verification | None], str]) -> None:
        datastore = self._datastore
        await in_own_thread(lambda: datastore.set_notes(name, change(*split_notes(datastore.notes(name)))))


def _server(entry: StorageEntry, resources: NodeResources, password: str) -> Server:
    if not password:
        raise StorageError(f"storage '{entry.id}' has no password; enter it with the option --password")
    return server_of(entry.options, password, entry.id, str(resources.state_dir / "pbs"))
