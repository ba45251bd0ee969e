"""Declares and checks the settings that NFS and SMB storages have in common."""

from __future__ import annotations

import re
from collections.abc import Collection

from kvorum.core import outgoing_tls
from kvorum.storage.entry import StorageEntry
from kvorum.storage.kinds.directory.storage import FOLDER_SETTINGS, VOLUME_CHAIN
from kvorum.storage.model import InvalidSetting, Setting

SERVER = Setting(
    "server", required=True, label="Server", description="A host name or an IP address.", example="192.0.2.10"
)
MOUNT_SETTINGS = (
    Setting(
        "options", label="Mount options", advanced=True, example="noatime",
        description="Further mount options, separated by commas.",
    ),
    Setting(
        "path", fixed=True, label="Mount point", advanced=True,
        description="Where the nodes mount the storage. The default is /mnt/pve/ID.",
    ),
    *FOLDER_SETTINGS,
    Setting("shared", bool),  # is accepted, but a storage on a server is always shared
    VOLUME_CHAIN,
)  # fmt: skip

_SERVER = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?|\[?[0-9A-Fa-f]*:[0-9A-Fa-f:.]*(%\w+)?\]?")


def server_error(entry: StorageEntry) -> InvalidSetting | None:
    """Returns an error if the setting ``server`` is invalid, and ``None`` otherwise."""
    server = entry.options.get("server", "")
    if _SERVER.fullmatch(server):
        return None
    return InvalidSetting(
        "server", f"'{server}' is not a server", "a host name or an IP address, such as 192.0.2.10"
    )


def fingerprint_error(entry: StorageEntry) -> InvalidSetting | None:
    """Returns an error if the optional setting ``fingerprint`` is invalid, and ``None`` otherwise."""
    if not (text := entry.options.get("fingerprint")) or outgoing_tls.is_fingerprint(text):
        return None
    cause = f"'{text}' is not a SHA-256 fingerprint"
    return InvalidSetting("fingerprint", cause, "32 pairs of hex digits, separated by colons")


def options_error(entry: StorageEntry, forbidden: Collection[str]) -> InvalidSetting | None:
    """Checks the mount options in the setting ``options``. Returns the error, or ``None`` if they are valid.

    ``forbidden`` lists the mount options that are refused because the storage has separate settings for them.
    """
    text = entry.options.get("options", "")
    allowed = "mount options, separated by commas and without spaces, such as vers=4.2,noatime"
    if re.search(r"\s", text) or text.startswith("-"):
        return InvalidSetting("options", f"'{text}' is not a list of mount options", allowed)
    for option in text.split(","):
        if option.partition("=")[0] in forbidden:
            return InvalidSetting("options", f"'{option.partition('=')[0]}' can't be set here", allowed)
    return None


def host(server: str) -> str:
    """Returns a server's address without the square brackets that may enclose an IPv6 address."""
    return server.strip("[]")
