"""The storage type ``nfs``: a directory that an NFS server exports."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path

from kvorum.storage.entry import StorageEntry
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


class NfsStorage(NetworkStorage):
    """An export of an NFS server."""

    type = "nfs"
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

    def unsafe_disk_options(self) -> list[str]:
        """Returns the ``UNSAFE_OPTIONS`` of this node's mount, if it is for guests' disks. Blocks."""
        in_use = self._mounts.options_in_use(self.mount) if self.entry.holds_disks else None
        return [option for option in UNSAFE_OPTIONS if option in (in_use or ())]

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
