"""Keeps a package file of Kvorum that root has given to this node, so that apt offers it as an update.

The node has at most one such file. apt gets it as a source for a single run (``--with-source`` in
apt-get(8)), so nothing in /etc/apt changes. The methods raise ``KvorumError``.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import re
import secrets
import time
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec

from kvorum.core import durable, lenient
from kvorum.core.errors import KvorumError
from kvorum.node.updates.apt import Apt
from kvorum.node.updates.files import save

NAME = "kvorum"
MAX_BYTES = 512 << 20
KEPT_S = 7 * 86400
"""How long a file waits for its installation."""
ABANDONED_S = 86400
"""The age at which a file that is still arriving counts as the remains of a crash."""
DAMAGED = (
    "the package file of Kvorum has changed on this node's disk; give the file again with "
    "'pvecm upgrade package FILE', or remove it with 'pvecm upgrade forget'"
)
VERSION = r"[0-9][A-Za-z0-9.+:~-]{0,63}"


class PackageFile(msgspec.Struct, frozen=True):
    """A package of Kvorum. Nodes of different versions exchange this, so fields may only be added."""

    version: str
    sha256: str
    size: int


class Arrived(msgspec.Struct, frozen=True):
    """A file that has passed the checks, but that apt does not see yet."""

    path: Path
    package: PackageFile


def require_intact(path: Path, sha256: str) -> None:
    """Raise ``KvorumError`` unless a kept file still has its checksum. This call blocks."""
    with contextlib.suppress(OSError), path.open("rb") as file:
        if hashlib.file_digest(file, "sha256").hexdigest() == sha256:
            return
    raise KvorumError(DAMAGED)


class PackageFiles:
    """The folder with this node's package file."""

    def __init__(self, apt: Apt, folder: Path) -> None:
        self._apt, self._folder = apt, folder
        self._record = folder / "package.json"
        self._changing = asyncio.Lock()

    def path(self, package: PackageFile) -> Path:
        """Returns the place of a kept file."""
        return self._folder / f"{NAME}_{package.sha256[:16]}.deb"

    async def waiting(self) -> PackageFile | None:
        """Returns the kept file, unless the node has completely installed that version or a later one."""
        package = await asyncio.to_thread(lenient.from_json_file, self._record, PackageFile)
        if package is None or not await asyncio.to_thread(self.path(package).exists):
            return None
        return package if await self.compare(package.version) > 0 else None

    async def installed(self) -> tuple[str, bool]:
        """Returns the version of Kvorum that dpkg knows, and whether its installation is complete."""
        query = ["dpkg-query", f"--root={self._apt.root}", "--show", "-f", "${db:Status-Status} ${Version}"]
        try:
            status, _, version = (await self._apt.ask([*query, NAME])).rpartition("\n")[2].partition(" ")
        except KvorumError:
            status = version = ""
        if not version or status == "config-files":
            raise KvorumError("Kvorum is not installed as a Debian package")
        return version, status in ("installed", "triggers-pending", "triggers-awaited")

    async def compare(self, version: str) -> int:
        """Returns 1 if the node needs a version, 0 if it has that version, and -1 if it has a later one."""
        installed, is_complete = await self.installed()
        for relation, result in (("gt", 1), ("lt", -1)):
            async with self._apt.started(
                ["dpkg", "--compare-versions", version, relation, installed]
            ) as dpkg:
                if await dpkg.wait() == 0:
                    return result
        return 0 if is_complete else 1

    async def receive(self, chunks: AsyncIterator[bytes], sha256: str | None) -> Arrived:
        """Write a file, and check its checksum and that it is a whole package of Kvorum for this node.

        The caller must ``keep`` or ``discard`` the result.
        """
        path = self._folder / f"arriving-{secrets.token_hex(8)}"
        try:
            found, size = await self._write(path, chunks)
            if sha256 is not None and found != sha256.lower():
                raise KvorumError(f"The file's SHA-256 checksum is {found}, not {sha256}; copy it again.")
            return Arrived(path, PackageFile(await self._version_in(path), found, size))
        except BaseException:
            await durable.in_thread(_unlink, path)
            raise

    async def _write(self, path: Path, chunks: AsyncIterator[bytes]) -> tuple[str, int]:
        digest, size = hashlib.sha256(), 0
        try:
            await asyncio.to_thread(self._folder.mkdir, parents=True, exist_ok=True)
            with await durable.in_thread(path.open, "xb") as file:
                async for chunk in chunks:
                    if (size := size + len(chunk)) > MAX_BYTES:
                        raise KvorumError(f"The file has more than {MAX_BYTES >> 20} MiB; {_RIGHT_FILE}")
                    digest.update(chunk)
                    await durable.in_thread(file.write, chunk)
            await durable.in_thread(durable.sync_file, path)
        except OSError as error:
            raise KvorumError(f"Can't write the package to {self._folder}: {error.strerror}.") from None
        return digest.hexdigest(), size

    async def _version_in(self, path: Path) -> str:
        form = "--showformat=\\n${Package}\\n${Version}\\n${Architecture}"
        try:
            fields = await self._apt.ask(["dpkg-deb", form, "--show", str(path)])
            name, version, architecture = fields.split("\n")[-3:]
            if name == NAME:  # only reading all of the file shows that none of it is missing
                await self._apt.ask(["dpkg-deb", "--contents", str(path)])
        except (KvorumError, ValueError):
            raise KvorumError(f"The file is not a complete Debian package; {_RIGHT_FILE}") from None
        if name != NAME:
            raise KvorumError(f"The file is the package {name[:64]!r}, not Kvorum; {_RIGHT_FILE}")
        if not re.fullmatch(VERSION, version):
            raise KvorumError(f"The package has the invalid version {version[:64]!r}; {_RIGHT_FILE}")
        own = (await self._apt.ask(["dpkg", "--print-architecture"])).strip()
        if architecture not in (own, "all"):
            raise KvorumError(f"The package is for {architecture[:64]!r}; give the package for {own}.")
        return version

    async def keep(self, arrived: Arrived) -> None:
        """Make a file the node's package file, in place of an earlier one."""

        def replace() -> None:
            self._remove()
            arrived.path.rename(self.path(arrived.package))
            save(self._record, arrived.package)

        async with self._changing:
            try:
                await durable.in_thread(replace)
            except OSError as error:
                raise KvorumError(f"Can't write the package to {self._folder}: {error.strerror}.") from None

    async def discard(self, arrived: Arrived) -> None:
        """Delete a file, unless it has been kept."""
        await durable.in_thread(_unlink, arrived.path)

    async def remove(self) -> None:
        """Delete the node's package file, if it has one."""
        async with self._changing:
            try:
                await durable.in_thread(self._remove)
            except OSError as error:
                raise KvorumError(f"Can't delete the package in {self._folder}: {error.strerror}.") from None

    async def clean_up(self, *, may_expire: bool) -> None:
        """Delete a file that is installed or has waited for ``KEPT_S``, and the remains of crashes."""
        async with self._changing:
            with contextlib.suppress(KvorumError, OSError):  # the next call tries again
                for path in await asyncio.to_thread(_older, self._folder, "arriving-*", ABANDONED_S):
                    await durable.in_thread(_unlink, path)
                expired = await asyncio.to_thread(_older, self._folder, "*.json", KEPT_S)
                if (may_expire and expired) or await self.waiting() is None:
                    await durable.in_thread(self._remove)

    def _remove(self) -> None:
        for path in (*self._folder.glob("*.json"), *self._folder.glob("*.deb")):
            durable.remove(path)


_RIGHT_FILE = "give the file kvorum_VERSION_amd64.deb that 'make deb' builds."


def _unlink(path: Path) -> None:
    with contextlib.suppress(OSError):  # ``clean_up`` tries again
        path.unlink()


def _older(folder: Path, pattern: str, age_s: float) -> list[Path]:
    return [path for path in folder.glob(pattern) if abs(time.time() - path.stat().st_mtime) > age_s]
