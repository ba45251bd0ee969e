"""Manages the QDevice's package, certificate database and daemon on this node."""

from __future__ import annotations

import asyncio
import os
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path

from kvorum.cluster.host import COROSYNC_UNIT
from kvorum.cluster.qdevice.certificate import Bundle
from kvorum.core import durable, programs
from kvorum.core.connection_errors import describe
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.core.programs import STDOUT
from kvorum.core.systemd import Systemd
from kvorum.store.corosync import Cmap, CorosyncError
from kvorum.store.corosync.connection import connected

UNIT = "corosync-qdevice.service"
CERTUTIL = Path("/usr/sbin/corosync-qdevice-net-certutil")
TOOL_S = 30.0
INSTALL_S = 300.0
REACH_S = 5.0
_DIGEST_FILE = "kvorum.digest"
_DATABASE_FILES = ("cert9.db", "key4.db")


class LocalDevice:
    """The files and the systemd unit of corosync-qdevice on this node."""

    def __init__(self, paths: Paths, certutil: Path = CERTUTIL) -> None:
        self._folder = paths.corosync / "qdevice" / "net"
        self._certutil = certutil
        self.borrowed_votes = paths.run / "borrowed-votes"
        """The file that exists while this node borrows votes. The daemon can't start meanwhile."""
        self._backup_record = self._folder / "kvorum.replaced"
        """The file that names the directory to which ``import_bundle`` has moved an earlier database."""

    @property
    def database(self) -> Path:
        """The certificate database. corosync-qdevice-net-certutil supports no other path."""
        return self._folder / "nssdb"

    def installed(self) -> bool:
        """Returns whether Debian's corosync-qdevice is installed."""
        return self._certutil.exists()

    async def install(self) -> None:
        """Install corosync-qdevice with apt. Raises ``KvorumError`` with the last line of apt's output."""
        apt = ["apt-get", "--quiet"]
        try:
            await _run([*apt, "update"], INSTALL_S)
        except KvorumError:
            pass  # A package source can't be reached. The cached package lists may be enough.
        await _run([*apt, "--yes", "--no-install-recommends", "install", "corosync-qdevice"], INSTALL_S)

    async def connection_problem(self, address: str, port: int) -> str:
        """Returns why this node can't reach QNetd, or "" if it can."""
        try:
            async with asyncio.timeout(REACH_S):
                _, writer = await asyncio.open_connection(address, port)
        except TimeoutError:
            return "no answer; a firewall may be dropping the packets"
        except OSError as error:
            return describe(error)
        writer.close()
        return ""

    def imported_digest(self) -> str:
        """Returns the digest of the certificates that ``import_bundle`` has imported.

        The result is empty if no import was completed.
        """
        try:
            return (self.database / _DIGEST_FILE).read_text()
        except FileNotFoundError:
            return ""

    def is_database_complete(self) -> bool:
        """Returns whether the certificate database has all its files."""
        return all((self.database / name).is_file() for name in _DATABASE_FILES)

    async def import_bundle(self, bundle: Bundle) -> None:
        """Make a new certificate database from this bundle. After an interruption, the next call starts over.

        If a database exists that Kvorum did not create, it is renamed to ``nssdb.before``. A number is
        appended if that name is in use. ``restore`` undoes the renaming. Raises ``KvorumError``.
        """
        if not self.installed():
            raise KvorumError("corosync-qdevice is missing on this node; run 'apt install corosync-qdevice'")
        self._remove_imported()
        if self.database.exists():
            backup = self._unused_name()
            if self._former_database() is None:
                durable.write(self._backup_record, backup.name.encode())
            self.database.rename(backup)
        try:
            await self._make_database(bundle)
        except BaseException:
            # Remove the incomplete database, or the next import would mistake it for an admin's and keep it.
            shutil.rmtree(self.database, ignore_errors=True)
            raise

    def _unused_name(self) -> Path:
        """Returns ``nssdb.before``, or ``nssdb.before.2`` and so on if that name is in use."""
        path, number = self._folder / "nssdb.before", 1
        while path.exists():
            number += 1
            path = self._folder / f"nssdb.before.{number}"
        return path

    async def _make_database(self, bundle: Bundle) -> None:
        with tempfile.TemporaryDirectory(prefix="kvorum-qdevice-") as scratch:  # mode 0700
            authority, pair = Path(scratch) / "qnetd-cacert.crt", Path(scratch) / "qdevice-net-node.p12"
            authority.write_bytes(bundle.authority)
            pair.write_bytes(bundle.pair)
            await _run([str(self._certutil), "-i", "-c", str(authority)], TOOL_S)
            await _run([str(self._certutil), "-m", "-c", str(pair)], TOOL_S)
        (self.database / _DIGEST_FILE).write_text(bundle.digest)

    def has_replaced_database(self) -> bool:
        """Returns whether ``import_bundle`` has set aside a certificate database that Kvorum did not create.

        After a call of ``forget``, the result is false again.
        """
        return self._backup_record.exists()

    def _former_database(self) -> Path | None:
        """Returns the path of the certificate database that ``import_bundle`` has set aside, or ``None``."""
        name = self._backup_record.read_text() if self.has_replaced_database() else ""
        return self._folder / name if name and (self._folder / name).is_dir() else None

    def restore(self) -> None:
        """Put back the database that ``import_bundle`` has replaced, if there is one."""
        if (former := self._former_database()) is None:
            return
        self._remove_imported()
        if self.database.exists():
            self.database.rename(self._unused_name())
        former.rename(self.database)

    def forget(self) -> None:
        """Remove the certificate database that ``import_bundle`` made, if there is one.

        After this call, ``restore`` does nothing.
        """
        self._remove_imported()
        durable.remove(self._backup_record)

    def _remove_imported(self) -> None:
        if self.imported_digest():
            shutil.rmtree(self.database)

    async def active(self) -> bool:
        """Returns whether the daemon is running."""
        async with Systemd() as systemd:
            return await systemd.is_running(UNIT)

    async def start(self, *, restart: bool) -> None:
        """Start the daemon now and at every boot. With ``restart``, restart it if it is already running."""
        if self.borrowed_votes.exists():
            raise KvorumError(
                "after 'pvecm adopt', this node uses no QDevice until the missing nodes are back, or until "
                "it reboots"
            )
        async with Systemd() as systemd:
            await systemd.reset_failed(UNIT)
            await systemd.enable([UNIT])
            # The unit requires Corosync, so its start would undo an administrator's stop of that.
            if not await systemd.is_running(COROSYNC_UNIT):
                raise KvorumError("corosync on this node is stopped")
            await (systemd.restart if restart else systemd.start)(UNIT, mode="fail")

    async def stop(self) -> None:
        """Stop the daemon, and don't start it at boot."""
        async with Systemd() as systemd:
            if (await systemd.units([UNIT]))[0].load == "not-found":
                return
            await systemd.stop(UNIT)
            await systemd.disable([UNIT])

    def running_device(self) -> str:
        """Returns the QDevice settings that this node's Corosync runs with, or "" if there are none."""
        try:
            with connected(Cmap) as cmap:
                items = cmap.items("quorum.device.")
        except CorosyncError:
            return ""
        return "\n".join(f"{key} {value!r}" for key, value in sorted(items.items()))


def cannot_run(command: str) -> str:
    """Returns why this node can't run ``command``, or "" if it can. Only the executable is checked."""
    if not command.strip():
        return ""
    program = Path(command.split()[0])
    if not program.is_file():
        return f"'{program}' does not exist"
    return "" if os.access(program, os.X_OK) else f"'{program}' is not executable"


async def _run(argv: Sequence[str], timeout: float) -> None:
    """Run a program until it exits. If it fails, raises ``KvorumError`` with the last line of its output."""
    environment = {
        "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
        "LC_ALL": "C.UTF-8",
        "HOME": "/root",
        "DEBIAN_FRONTEND": "noninteractive",
    }
    try:
        # With the daemon's own umask, a package's files would be unreadable. A timeout kills no dpkg.
        result = await programs.run(
            argv, timeout, stderr=STDOUT, env=environment, umask=0o022, shares_group=True
        )
    except TimeoutError as error:
        raise KvorumError(str(error)) from None
    except OSError as error:
        raise KvorumError(f"{argv[0]} can't be run: {error.strerror}") from None
    if result.status:
        raise KvorumError(f"{' '.join(argv[:3])} failed: {result.last_line or result.status}")
