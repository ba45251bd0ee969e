"""Parses the settings that open the node to a container: ``dev0``, … and ``features``. Does no I/O."""

from __future__ import annotations

import re
from dataclasses import dataclass

from kvorum.core import property_string
from kvorum.guests.model.config.values import check_known_keys, whole_number, words
from kvorum.guests.model.container_config.mounts import check_path

_FEATURE_FLAGS = ("force_rw_sys", "fuse", "keyctl", "mknod", "nesting")


@dataclass(frozen=True, slots=True)
class Device:
    """A device node of the node, which appears at the same path in the container."""

    path: str
    uid: int = 0
    """The owner, as the container sees it. The same holds for ``gid``."""
    gid: int = 0
    mode: int = 0o660
    deny_write: bool = False

    @classmethod
    def parse(cls, text: str) -> Device:
        """Parse ``/dev/PATH,gid=…``. Raises ``ValueError``."""
        parts = property_string.parse(text, "path")
        check_known_keys(parts, "a device", ("deny-write", "gid", "mode", "path", "uid"))
        path, mode = parts.get("path", ""), parts.get("mode", "0660")
        if not re.fullmatch(r"/dev/.*[^/]", path):
            raise ValueError(f"'{path}' is not the path of a device; write for example /dev/net/tun")
        check_path(path)
        if not re.fullmatch(r"0?[0-7]{3}", mode):
            raise ValueError(f"mode={mode} is not an octal mode, such as 0660")
        uid, gid = (whole_number(parts, key, 0) or 0 for key in ("uid", "gid"))
        return cls(path, uid, gid, int(mode, 8), property_string.boolean(parts.get("deny-write", "0")))


@dataclass(frozen=True, slots=True)
class Features:
    """The abilities that a container gets beyond the default."""

    force_rw_sys: bool = False
    fuse: bool = False
    keyctl: bool = False
    mknod: bool = False
    nesting: bool = False
    mount: tuple[str, ...] = ()
    """The types of file systems that the container may mount."""

    @classmethod
    def parse(cls, text: str) -> Features:
        """Parse ``nesting=1,mount=nfs;cifs``. Raises ``ValueError``."""
        parts = property_string.parse(text)
        check_known_keys(parts, "features", (*_FEATURE_FLAGS, "mount"))
        if not re.fullmatch(r"[a-zA-Z0-9_; ]*", types := parts.pop("mount", "")):
            raise ValueError(f"mount={types} is not a list of file system types, such as nfs;cifs")
        flags = {name: property_string.boolean(value) for name, value in parts.items()}
        return cls(mount=tuple(words(types)), **flags)
