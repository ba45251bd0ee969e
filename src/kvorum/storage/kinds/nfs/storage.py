"""The storage type ``nfs``: a directory that an NFS server exports."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path

from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.storage.entry import StorageEntry
from kvorum.storage.kind import Probes
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.kinds.network.directory import NetworkStorage
from kvorum.storage.kinds.network.settings import MOUNT_SETTINGS, SERVER, host, options_error, server_error
from kvorum.storage.model import InvalidSetting, Scan, Setting
from kvorum.storage.mounts import Mount

UNSAFE_OPTIONS = ("local_lock=all", "local_lock=posix", "soft", "softerr")
"""The mount options that endanger guests' disks, as the kernel shows them (nfs(5)).

With the first two, other nodes don't see a guest's locks; ``nolock`` shows as ``local_lock=all``. With the
others, a write fails if the server is slow, which can corrupt data silently.
"""
_PORT = 2049
_OTHER_WAYS = re.compile(rf"udp|rdma|proto=(?!tcp6?$).*|port=(?!(0|{_PORT})$).*|pnfs|soft|softerr")
"""The options with which writes avoid the TCP port, or fail while it is muted."""

NFS_MOUNT_UNSAFE = ProblemType(
    "nfs-mount-unsafe",
    Severity.WARNING,
    values="node storage options",
    message="Node {node} has mounted storage {storage} with {options}, so its VMs' disks can be damaged by "
    "a second writer or by a slow server.",
    remedy="Remove nolock, local_lock, soft and softerr from the storage's options. Then shut down all VMs "
    "on {node} that use the storage, and start them again when this entry has vanished.",
    view=View(storage=True, datacenter="storage"),
    traits=Trait.RISKS_DATA,
    manual="storage.md",
)


class NfsStorage(NetworkStorage):
    """An export of an NFS server."""

    type = "nfs"
    check_name = "mounts"
    title = "NFS"
    place = "{server}:{export}"
    settings = (
        SERVER,
        Setting(
            "export", required=True, label="Export", description="The exported directory on the server.",
            example="/volume1/vms", scan=Scan("nfs", "path", (("server", "server"),)),
        ),
        *MOUNT_SETTINGS,
    )  # fmt: skip

    @classmethod
    def needed_programs(cls, entry: StorageEntry) -> Mapping[str, str]:
        return {"mount.nfs": "nfs-common"}

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        export = entry.options.get("export", "")
        if not re.fullmatch(r"/\S*", export):
            return InvalidSetting(
                "export", f"'{export}' is not a path", "the path of a directory on the server"
            )
        return server_error(entry) or options_error(entry, ()) or DirectoryStorage.find_invalid_setting(entry)

    async def problems(self, node: str, probes: Probes) -> list[Problem]:
        in_use = await self._options_under_disks() or ()
        unsafe = ",".join(option for option in UNSAFE_OPTIONS if option in in_use)
        return [_unsafe_nfs(node, self.id, unsafe)] if unsafe else []

    def write_ports(self) -> tuple[int, ...]:
        self._check_way(_OTHER_WAYS)
        return (_PORT,)

    @property
    def mount(self) -> Mount:
        server, options = host(self.entry.options["server"]), self.entry.options.get("options")
        address = f"[{server}]" if ":" in server else server
        # With retry=0, mounting an unresponsive server fails soon instead of after two minutes. The daemon
        # tries again later. Guests' reads and writes still wait for the server, because the mount option
        # "hard" is the default (nfs(5)).
        mount_options = ("retry=0", options, "nosuid", "nodev")
        return Mount(
            storage=self.id,
            server=server,
            source=f"{address}:{self.entry.options['export']}",
            path=Path(self.entry.path),
            types=("nfs", "nfs4"),
            options=",".join(filter(None, mount_options)),
            program="mount.nfs",
        )


def _unsafe_nfs(node: str, storage: str, options: str) -> Problem:
    return NFS_MOUNT_UNSAFE.at(Object.storage(storage), node=node, storage=storage, options=options)
