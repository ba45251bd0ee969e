"""Installs the packages that a new storage or another feature needs.

apt runs in a unit of its own. So a stopped task or a restart of pvedaemon leaves no package half installed.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from kvorum.core import durable, node_memory
from kvorum.core.errors import KvorumError
from kvorum.core.recovery import Log
from kvorum.core.small_files import text_in, value_in
from kvorum.node.disks.tools import CHANGE_S, DiskError, Tools
from kvorum.node.setup.facts import StorageType
from kvorum.node.updates import repositories
from kvorum.node.updates.apt import Apt
from kvorum.node.updates.output import apt_error, without_logins
from kvorum.node.updates.repositories import Repository

CONTRIB = "etc/apt/sources.list.d/kvorum-contrib.sources"
ZFS_OPTIONS = "etc/modprobe.d/kvorum-zfs.conf"
_ZFS = ("zfs-dkms", "zfsutils-linux", "zfs-zed")
_LOCK_WAIT = ("-o", "DPkg::Lock::Timeout=600")


def contrib_sources(sources: Iterable[Repository], debian: Collection[tuple[str, str]]) -> str:
    """Returns the text of a .sources file that adds contrib wherever it is missing. Does no I/O.

    ``debian`` has the URI and the suite of each of Debian's repositories, as apt prints them: with ``file:/``
    for ``file:///``. The options are repeated, because apt refuses two entries of one repository that differ
    in them.
    """
    entries = [
        (uri.rstrip("/"), suite, source)
        for source in sources
        if source["Enabled"] and "deb" in source["Types"]
        for uri in source["URIs"]
        for suite in source["Suites"]
    ]
    complete = {(uri, suite) for uri, suite, source in entries if "contrib" in source["Components"]}
    paragraphs = {
        (uri, suite): [
            *("Types: deb", f"URIs: {uri}", f"Suites: {suite}", "Components: contrib"),
            *(f"{option['Key']}: {' '.join(option['Values'])}" for option in source.get("Options", ())),
        ]
        for uri, suite, source in entries
        if (uri.replace(":///", ":/"), suite) in debian and (uri, suite) not in complete
    }
    return "\n".join(
        "".join(line.replace("\n", "\n ") + "\n" for line in lines) for lines in paragraphs.values()
    )


def _headers(release: str) -> list[str]:
    """Returns the packages with the headers of a kernel, and of the later kernels of its flavour."""
    flavour = re.search(r"(?:-cloud|-rt)?-amd64$", release)
    return [f"linux-headers-{release}", f"linux-headers{flavour[0] if flavour else '-amd64'}"]


def zfs_cache_limit(memory_bytes: int) -> int:
    """Returns a tenth of the memory, up to 16 GiB. ZFS ignores a limit below 64 MiB or 1/32 of the memory."""
    return max(min(memory_bytes // 10, 16 << 30), memory_bytes // 30, 128 << 20) >> 20 << 20


def _limit_zfs_cache(root: Path) -> int:
    """Returns the new limit, or 0 if the kernel has no ZFS, or somebody has chosen a limit. Blocks."""
    parameter, file = root / "sys/module/zfs/parameters/zfs_arc_max", root / ZFS_OPTIONS
    lines = (line for each in file.parent.glob("*.conf") for line in text_in(each).splitlines())
    if value_in(parameter) != "0" or any("zfs_arc_max" in line.partition("#")[0] for line in lines):
        return 0
    limit = zfs_cache_limit(node_memory.read(root).total)
    file.parent.mkdir(exist_ok=True)
    durable.write(file, f"options zfs zfs_arc_max={limit}\n".encode())
    file.chmod(0o644)
    parameter.write_text(str(limit))
    return limit


@dataclass(frozen=True, slots=True)
class Packages:
    """Installs packages on the host. ``output`` is the file for apt's output."""

    apt: Apt
    tools: Tools
    output: Path

    async def install(self, type: StorageType, proxy: str, log: Log) -> None:
        """Install the programs for a type of storage. Raises ``KvorumError``."""
        if type == "lvmthin":
            await self.install_named(["lvm2", "thin-provisioning-tools"], proxy, log)
            return
        await self._refresh(proxy, log)
        added = await self._add_contrib(log)
        try:
            if added:
                await self._apt(["update"], proxy, log)
            await self._install([*_headers(os.uname().release), *_ZFS], proxy, log)
        except KvorumError:
            if added:
                await durable.in_thread(durable.remove, self.apt.root / CONTRIB)
            raise

    async def install_named(self, names: Sequence[str], proxy: str, log: Log) -> None:
        """Install packages from the node's repositories. Raises ``KvorumError``."""
        await self._refresh(proxy, log)
        await self._install(names, proxy, log)

    async def _refresh(self, proxy: str, log: Log) -> None:
        log.line("refreshing the lists of packages")
        await self._apt(["update"], proxy, log)  # the installation says if it can't do without new lists

    async def load_zfs(self, log: Log) -> None:
        """Load the kernel's module if needed, and limit its cache. Raises ``KvorumError``."""
        try:
            await self.tools.run("zpool", "list")
        except DiskError:
            try:
                await self.tools.run("modprobe", "zfs", deadline_s=CHANGE_S)
            except DiskError as error:
                raise KvorumError(
                    f"ZFS is installed, but its module does not load ({error}); with Secure Boot, run "
                    "'mokutil --import /var/lib/dkms/mok.pub', reboot and confirm the key, then try again"
                ) from None
        try:
            if limit := await durable.in_thread(_limit_zfs_cache, self.apt.root):
                log.line(f"limiting ZFS's cache to {limit >> 20} MiB, in /{ZFS_OPTIONS}")
        except OSError as error:
            log.warn(f"ZFS's cache is not limited ({error.strerror}); set zfs_arc_max in /{ZFS_OPTIONS}")

    async def _add_contrib(self, log: Log) -> bool:
        """Returns whether the file was created."""
        listing = await self.apt.ask(
            ["apt-get", "indextargets", "--format", "$(REPO_URI) $(RELEASE)", "Origin: Debian"]
        )
        pairs = (without_logins(line).partition(" ") for line in listing.splitlines())
        debian = {(uri.rstrip("/"), suite) for uri, _, suite in pairs}
        files = await asyncio.to_thread(repositories.read, self.apt.root)
        text = contrib_sources((source for file in files for source in file.repositories), debian)
        if not text or any(file.path == f"/{CONTRIB}" for file in files):
            return False
        log.line(f"adding Debian's component contrib, in /{CONTRIB}")
        await durable.in_thread(durable.write, self.apt.root / CONTRIB, text.encode())
        await asyncio.to_thread((self.apt.root / CONTRIB).chmod, 0o644)  # whatever the umask
        return True

    async def _install(self, names: Sequence[str], proxy: str, log: Log) -> None:
        log.line(f"installing {', '.join(names)}")
        arguments = ["install", "--yes", "--no-remove", "--no-install-recommends", *_LOCK_WAIT, *names]
        if error := await self._apt(arguments, proxy, log):
            remedy = "check the server's internet connection and apt's sources"
            if "linux-headers" in error:
                remedy += ", install the updates and reboot"
            raise KvorumError(f"{', '.join(names)} were not installed ({error}); {remedy}, then try again")

    async def _apt(self, arguments: Sequence[str], proxy: str, log: Log) -> str:
        """Returns the cause of a failure, or ""."""
        # The proxy's URL may have a password, so it stays off the command line.
        settings = self.output.with_suffix(".env")
        environment = "".join(f"{name}={value}\n" for name, value in self.apt.environment(proxy).items())
        await durable.in_thread(durable.write, settings, environment.encode())
        await durable.in_thread(durable.write, self.output, b"")
        unit = (f"EnvironmentFile={settings}", f"StandardOutput=append:{self.output}", "UMask=0022")
        start = ["systemd-run", "--wait", "--collect", "--quiet", *(f"--property={each}" for each in unit)]
        try:
            await self.tools.run(*start, "apt-get", "--quiet", *arguments, deadline_s=CHANGE_S)
        except DiskError as error:
            text = await asyncio.to_thread(self.output.read_text, errors="replace")
            return apt_error(text) or str(error)
        except asyncio.CancelledError:
            log.line("apt goes on to its end, so that no package stays half installed")
            raise
        finally:
            settings.unlink(missing_ok=True)
        return ""
