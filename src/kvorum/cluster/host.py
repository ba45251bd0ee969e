"""Changes this node's files and systemd units when the node creates, joins or leaves a cluster."""

from __future__ import annotations

import asyncio
import secrets
import shutil
import socket
import time
from pathlib import Path

import psutil

from kvorum.cluster.admission import HostFacts
from kvorum.cluster.keys.node_files import default_address, local_addresses
from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.paths import Paths
from kvorum.core.systemd import Systemd
from kvorum.store import Store

COROSYNC_UNIT = "corosync.service"
STORE_UNIT = "pve-cluster.service"
PROXY_UNIT = "pveproxy.service"
HA_UNITS = ("pve-ha-crm.service", "pve-ha-lrm.service")
AUTHKEY_BYTES = 256
MAX_BACKUPS = 10


class Host:
    """This node's Corosync files, the store's database, and the units that use them."""

    def __init__(self, store: Store, paths: Paths) -> None:
        self._store = store
        self._paths = paths
        self.configuration = paths.corosync / "corosync.conf"
        self.authkey = paths.corosync / "authkey"
        self.next_authkey = paths.corosync / "authkey.next"
        """The file with the key that will replace ``authkey`` during a key renewal (see ``corosync_key``)."""
        self.backups = paths.database.parent / "backup"
        self.removed = paths.removal_marker
        """The marker file that exists if the cluster removed this node. Its text tells the admin why."""

    async def facts(self) -> HostFacts:
        """Returns the facts that decide whether this node may create or join a cluster."""
        guests = []
        for type in GuestType:
            for name in self._store.names(type.config_folder(self._store.node)):
                if name.endswith(".conf"):
                    guests.append(type.label(name.removesuffix(".conf")))
        has_config = self._store.read("corosync.conf") is not None or self.configuration.exists()
        return HostFacts(
            node=self._store.node,
            addresses=tuple(local_addresses()),
            authkey_present=self.authkey.exists(),
            configuration_present=has_config,
            corosync_running=await self._is_active(COROSYNC_UNIT),
            guests=tuple(guests),
            running=self.running_guests(),
            containers=self.running_containers(),
        )

    async def own_address(self) -> str:
        """Returns this node's default address for link 0: the local address that the node's name resolves to.

        Otherwise it is the node's only IPv4 address, or its only address. Raises ``KvorumError`` if no
        address can be chosen.
        """
        local = local_addresses()
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(10):
                resolved = await loop.getaddrinfo(self._store.node, None, type=socket.SOCK_STREAM)
        except (OSError, TimeoutError):
            resolved = []
        if address := default_address(local, [str(entry[4][0]) for entry in resolved]):
            return address
        raise KvorumError(
            f"the name '{self._store.node}' does not resolve to an address of this node "
            f"({', '.join(local)}); correct it in /etc/hosts, or use --link0"
        )

    def running_guests(self) -> tuple[str, ...]:
        """Returns the vmids of the guests that run on this node. The store is not read."""
        vmids = [*self.running_containers()]
        for file in self._paths.guests_run.glob("*.pid"):
            try:
                pid = int(file.read_text())
            except (OSError, ValueError):
                continue
            if psutil.pid_exists(pid):
                vmids.append(file.stem)
        return tuple(sorted(vmids))

    def running_containers(self) -> tuple[str, ...]:
        """Returns the vmids of the containers whose volumes are attached, also by ``pct mount``."""
        return tuple(path.name for path in self._paths.container_volumes.glob("*") if path.name.isdecimal())

    def make_authkey(self) -> bool:
        """Make Corosync's key if there is none. Returns whether it was made."""
        if self.authkey.exists():
            return False
        durable.write(self.authkey, secrets.token_bytes(AUTHKEY_BYTES), 0o400)
        return True

    def write_authkey(self, key: bytes) -> None:
        """Write the cluster's key."""
        durable.write(self.authkey, key, 0o400)

    def write_next_authkey(self, key: bytes) -> None:
        """Write the key that will replace the cluster's key."""
        durable.write(self.next_authkey, key, 0o400)

    def write_configuration(self, text: str) -> None:
        """Write Corosync's own copy of its configuration."""
        durable.write(self.configuration, text.encode(), 0o644)

    def remove_authkey(self) -> None:
        """Remove Corosync's keys."""
        durable.remove(self.authkey)
        durable.remove(self.next_authkey)

    def remove_configuration(self) -> None:
        """Remove Corosync's configuration."""
        durable.remove(self.configuration)

    def mark_removed(self, message: str) -> None:
        """Record that the cluster removed this node. The store turns read-only at its next status update."""
        durable.write(self.removed, message.encode() + b"\n", 0o644)

    def new_backup(self) -> str:
        """Returns the name of a new backup directory for the database. The directory is not made yet."""
        return str(self.backups / f"config-{int(time.time())}")

    def set_database_aside(self, backup: str) -> None:
        """Move the store's database to ``backup``, and keep the last ten backups.

        The caller must first stop the store. It is safe to repeat an interrupted call.
        """
        target = Path(backup)
        target.mkdir(parents=True, exist_ok=True)
        # SQLite's main file is moved last. If the backup has that file, an earlier call completed the move.
        # Any database files that remain were created later, and are deleted.
        already_moved = (target / self._paths.database.name).exists()
        files = self._paths.database.parent.glob(self._paths.database.name + "*")
        for file in sorted(files, reverse=True):
            if already_moved:
                file.unlink()
            else:
                shutil.move(file, target / file.name)
        for old in sorted(self.backups.glob("config-*"))[:-MAX_BACKUPS]:
            if old.is_dir():
                shutil.rmtree(old)

    def bring_database_back(self, backup: str) -> None:
        """Undo ``set_database_aside``: move the store's database back from ``backup``.

        The saved database replaces the current one. If the backup is empty, the current database stays. It is
        safe to repeat an interrupted call.
        """
        database = self._paths.database
        backup_files = {file.name: file for file in Path(backup).glob(database.name + "*")}
        # Both loops handle SQLite's main file last, so that a repeated call can tell what is left to do.
        if database.name in backup_files and database.exists():
            for file in sorted(database.parent.glob(database.name + "*"), reverse=True):
                file.unlink()
        for name in sorted(backup_files, reverse=True):
            shutil.move(backup_files[name], database.parent / name)
        shutil.rmtree(backup, ignore_errors=True)

    async def start_corosync(self) -> None:
        """Start Corosync now and at every boot."""
        async with Systemd() as systemd:
            await systemd.reset_failed(COROSYNC_UNIT)
            await systemd.enable([COROSYNC_UNIT])
            await systemd.restart(COROSYNC_UNIT)

    async def restart_corosync(self) -> None:
        """Restart Corosync, even if its unit is in the failed state."""
        async with Systemd() as systemd:
            await systemd.reset_failed(COROSYNC_UNIT)
            await systemd.restart(COROSYNC_UNIT)

    async def pause_corosync(self) -> None:
        """Stop Corosync for now. It still starts at the next boot."""
        async with Systemd() as systemd:
            await systemd.stop(COROSYNC_UNIT)

    async def stop_corosync(self) -> None:
        """Stop Corosync, and don't start it at boot."""
        async with Systemd() as systemd:
            await systemd.stop(COROSYNC_UNIT)
            await systemd.disable([COROSYNC_UNIT])

    async def stop_store(self) -> None:
        """Stop the store's daemon. /etc/pve is missing until the daemon runs again."""
        async with Systemd() as systemd:
            await systemd.stop(STORE_UNIT)

    async def restart_store(self) -> None:
        """Restart the store's daemon, which then reads /etc/corosync again."""
        async with Systemd() as systemd:
            await systemd.reset_failed(STORE_UNIT)
            await systemd.restart(STORE_UNIT)

    async def restart_proxy(self) -> None:
        """Restart pveproxy, so that it uses the new certificates."""
        async with Systemd() as systemd:
            await systemd.restart(PROXY_UNIT)

    async def restart_ha(self) -> None:
        """Restart the HA daemons that are running, so that they use the node's new name."""
        for unit in HA_UNITS:
            if await self._is_active(unit):
                async with Systemd() as systemd:
                    await systemd.restart(unit)

    async def _is_active(self, unit: str) -> bool:
        async with Systemd() as systemd:
            return await systemd.is_running(unit)
