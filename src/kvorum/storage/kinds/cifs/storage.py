"""Implements ``cifs`` storage: a share on an SMB server, such as Windows or Samba.

A guest's uid can't own files on the share, and only root can access them. So pvedaemon opens each disk and
passes the open file to QEMU.

Linked clones, saved memory and TPM state need another kind of storage, because the guest's unprivileged
processes open those files by path.

A share with guests' disks is mounted with ``DISK_OPTIONS``. Its locks then stay on the node, so a second,
read-only mount carries the one lock that other nodes must see (``image_locks``).
"""

from __future__ import annotations

import asyncio
import dataclasses
import re
from collections.abc import Mapping
from pathlib import Path

from kvorum.core.ids import VolumeId
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.storage.entry import StorageEntry
from kvorum.storage.errors import StorageError
from kvorum.storage.kind import OnReserve, Probes, ignore_reservation
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.kinds.network.directory import NetworkStorage
from kvorum.storage.kinds.network.settings import MOUNT_SETTINGS, SERVER, host, options_error, server_error
from kvorum.storage.model import Capabilities, InvalidSetting, Scan, Secret, Setting
from kvorum.storage.mounts import Mount

VERSIONS = ("default", "2.0", "2.1", "3", "3.0", "3.11")
DISK_OPTIONS = ("nobrl", "nolease")
"""The mount options for a share with guests' disks.

Without ``nobrl``, QEMU's locks reach the server, which then refuses QEMU's own writes to the locked bytes.
Without ``nolease``, the server lets other nodes wait for a dead node before they may open its disks.
"""
_PORTS = (139, 445)
"""The client tries both, unless the option ``port`` names one (mount.cifs(8))."""
_OTHER_WAYS = re.compile(r"rdma|multichannel|max_channels=(?!1$).*|port=(?!(0|139|445)$).*")
"""The options with which writes may avoid these TCP ports."""
_LOGIN = ("server", "username", "password", "domain")
_CREDENTIALS = frozenset((
    "credentials", "cred", "username", "user", "password", "pass", "password2", "domain", "dom", "workgroup",
))  # fmt: skip

SMB_MOUNT_UNSAFE = ProblemType(
    "smb-mount-unsafe",
    Severity.WARNING,
    values="node storage options",
    message="Node {node} has mounted storage {storage} without {options}, so its VMs can lose write access "
    "to their disks and fail over late.",
    remedy="Shut down all VMs on {node} that use the storage, and start them again when this entry has "
    "vanished. Remove 'brl' from the storage's options, if it is there.",
    view=View(storage=True, datacenter="storage"),
    traits=Trait.RISKS_DATA,
    manual="storage.md",
)


class CifsStorage(NetworkStorage):
    """A share of an SMB server."""

    type = "cifs"
    check_name = "mounts"
    title = "SMB/CIFS"
    place = "//{server}/{share}"
    settings = (
        SERVER,
        Setting("username", label="User name", description="Leave it out if the share allows guests."),
        Setting("domain", label="Domain", description="The user's domain or workgroup."),
        Setting(
            "share", required=True, label="Share", description="The name of the share on the server.",
            example="backup", scan=Scan("cifs", "share", tuple((key, key) for key in _LOGIN)),
        ),
        Setting(
            "smbversion", label="SMB version", advanced=True, choices=VERSIONS,
            description="The version of the protocol. By default, the server and the node agree on one.",
        ),
        Setting(
            "subdir", label="Subdirectory", advanced=True, example="/kvorum",
            description="Use only this directory of the share.",
        ),
        *MOUNT_SETTINGS,
    )  # fmt: skip
    secrets = (Secret("password", "The user's password at the server.", "Password", needs=("username",)),)

    @classmethod
    def needed_programs(cls, entry: StorageEntry) -> Mapping[str, str]:
        return {"mount.cifs": "cifs-utils"}

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        options = entry.options
        share, version, subdir = (options.get(key, "") for key in ("share", "smbversion", "subdir"))
        if not re.fullmatch(r"[^/\\]+", share):
            return InvalidSetting(
                "share", f"'{share}' is not a share", "the name of a share, without slashes"
            )
        if version and version not in VERSIONS:
            return InvalidSetting("smbversion", f"'{version}' is not a version", ", ".join(VERSIONS))
        if subdir and (not subdir.startswith("/") or ".." in subdir.split("/")):
            return InvalidSetting(
                "subdir", f"'{subdir}' is not a directory", "a path in the share, such as /kvorum"
            )
        for key in ("username", "domain"):
            if "," in options.get(key, ""):
                return InvalidSetting(key, f"'{options[key]}' has a comma", "a name without commas")
        return (
            server_error(entry)
            or options_error(entry, _CREDENTIALS)
            or DirectoryStorage.find_invalid_setting(entry)
        )

    @property
    def capabilities(self) -> Capabilities:
        # The mount option "hard" does not make requests wait either: they then fail with EAGAIN.
        return dataclasses.replace(super().capabilities, clones=frozenset(), owners=False, waits=False)

    async def clone(
        self, volume: VolumeId, snapshot: str | None, vmid: int, on_reserve: OnReserve = ignore_reservation
    ) -> VolumeId:
        raise StorageError(f"storage '{self.id}' can't make linked clones; make a full clone of '{volume}'")

    async def lock_path(self, volume: VolumeId) -> Path:
        path = self.root.with_name(f".{self.root.name}.locks")
        mount = dataclasses.replace(self._mount_with("nolease", "brl,ro"), path=path, purpose="locks")
        await asyncio.to_thread(self._mounts.ensure, mount)
        return path / self.path(volume).relative_to(self.root)

    async def problems(self, node: str, probes: Probes) -> list[Problem]:
        in_use = await self._options_under_disks()
        missing = ",".join(option for option in DISK_OPTIONS if in_use is not None and option not in in_use)
        return [_unsafe_smb(node, self.id, missing)] if missing else []

    def write_ports(self) -> tuple[int, ...]:
        self._check_way(_OTHER_WAYS)
        return _PORTS

    @property
    def mount(self) -> Mount:
        return self._mount_with(",".join(DISK_OPTIONS) if self.entry.holds_disks else "", "")

    def _mount_with(self, defaults: str, overrides: str) -> Mount:
        """Returns the share's mount. The administrator's options stand between the two given ones."""
        options = self.entry.options
        server, user = host(options["server"]), options.get("username", "")
        version, domain = options.get("smbversion", "default"), options.get("domain")
        mount_options = (
            "soft",
            f"username={user}" if user else "guest",
            domain and f"domain={domain}",
            version != "default" and f"vers={version}",
            "file_mode=0600,dir_mode=0700",
            defaults,
            options.get("options"),
            overrides,
            "nosuid,nodev",
        )
        return Mount(
            storage=self.id,
            server=server,
            source=f"//{server}/{options['share']}{options.get('subdir', '').rstrip('/')}",
            path=Path(self.entry.path),
            types=("cifs", "smb3"),
            options=",".join(option for option in mount_options if option),
            program="mount.cifs",
            has_password=bool(user),
        )


def _unsafe_smb(node: str, storage: str, missing: str) -> Problem:
    return SMB_MOUNT_UNSAFE.at(Object.storage(storage), node=node, storage=storage, options=missing)
