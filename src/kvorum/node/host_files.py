"""Reads and writes the small system files that the API manages.

These are resolv.conf, hosts, the time zone and /etc/network/interfaces. A file is always replaced as a whole.
Kvorum refuses to write a file that is a symbolic link, for example into /run, because another program manages
such a file. The error names the link's target.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import errno
import hashlib
import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from zoneinfo import ZoneInfo

from kvorum.core import durable
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.plain_text import key_and_value, line_ending, lines, readable

MAX_BYTES = 16 << 20
MAX_NAME_SERVERS = 3
"""The maximum number of name servers that the resolver uses.

Further entries in resolv.conf are neither shown nor changed.
"""
_SEARCH = ("search", "domain")


@dataclass(frozen=True, slots=True)
class Zone:
    """A time zone of the system."""

    name: str
    info: datetime.tzinfo

    def offset_s(self, now: float) -> int:
        """Returns how many seconds this zone is ahead of UTC at the Unix time ``now``."""
        offset = datetime.datetime.fromtimestamp(now, self.info).utcoffset()
        return int(offset.total_seconds()) if offset else 0


class HostFiles:
    """Reads and writes the system files below ``etc``. ``zones`` is the directory of the time zone data."""

    def __init__(self, etc: Path = Path("/etc"), zones: Path = Path("/usr/share/zoneinfo")) -> None:
        self.etc = etc
        self._zones = zones
        self.editing = asyncio.Lock()
        """The lock that an API method holds while it reads and rewrites a file, so that no change is lost."""

    # Name servers

    def dns(self) -> dict[str, str]:
        """Returns the search domain (``search``) and the name servers (``dns1`` to ``dns3``).

        They are read from /etc/resolv.conf (resolv.conf(5)).
        """
        found: dict[str, str] = {}
        servers = 0
        for line in lines(self.read("resolv.conf")):
            word, value = _resolver_setting(line)
            if word in _SEARCH and value:
                found["search"] = value
            elif word == "nameserver" and value and servers < MAX_NAME_SERVERS:
                servers += 1
                found[f"dns{servers}"] = value
        return found

    def set_dns(self, search: str, servers: Sequence[str]) -> None:
        """Set the search domain and the first three name servers in resolv.conf. Other lines are preserved.

        Raises ``KvorumError`` if the file can't be read or written.
        """
        self.write("resolv.conf", _with_dns(self.read("resolv.conf"), search, servers))

    # Hosts

    def hosts(self) -> tuple[str, str]:
        """Returns the text of /etc/hosts and its digest."""
        text = self.read("hosts")
        return text, digest(text)

    def set_hosts(self, text: str) -> None:
        """Replace /etc/hosts. Unchanged lines keep their original bytes, even if not valid UTF-8."""
        old = self.read("hosts") if (self.etc / "hosts").is_file() else ""
        known = {readable(line): line for line in lines(old)}
        new = [known.get(line, line) for line in lines(text)]
        if new and new[-1] not in known.values() and not new[-1].endswith("\n"):
            new[-1] += "\n"
        self.write("hosts", "".join(new))

    # Time zone

    def timezone(self) -> Zone:
        """Returns the node's time zone (localtime(5)), or UTC if none is set."""
        try:
            target = str((self.etc / "localtime").readlink())
        except OSError:
            return Zone("UTC", datetime.UTC)
        name = target.partition("zoneinfo/")[2]
        file = self._zones / name
        if not name or not file.is_file():
            return Zone("UTC", datetime.UTC)
        with file.open("rb") as stream:
            return Zone(name, ZoneInfo.from_file(stream, name))

    def set_timezone(self, name: str) -> None:
        """Set the time zone. Raises ``ParameterError`` if the system does not know it."""
        file = self._zones / name
        parts = name.split("/")
        known = all(part and not part.startswith(".") for part in parts) and file.is_file()
        if not known or file.read_bytes()[:4] != b"TZif":
            raise ParameterError(
                {"timezone": f"'{name}' is not a time zone; write for example Europe/Berlin"}
            )
        link = self.etc / "localtime"
        beside = self.etc / ".localtime.new"
        try:
            beside.unlink(missing_ok=True)
            beside.symlink_to(file)
            beside.replace(link)
            if (self.etc / "timezone").exists():
                self.write("timezone", f"{name}\n")
        except OSError as error:
            raise _write_error("localtime", error) from error

    # All files

    def read(self, name: str) -> str:
        """Returns a file's text, or "" if it does not exist.

        Bytes that are not valid UTF-8 are escaped in such a way that ``write`` restores them.

        Raises ``KvorumError`` if the file can't be read or is larger than ``MAX_BYTES``.
        """
        try:
            with (self.etc / name).open("rb") as stream:
                data = stream.read(MAX_BYTES + 1)
        except FileNotFoundError:
            return ""
        except OSError as error:
            raise KvorumError(f"can't read /etc/{name}: {error.strerror}") from error
        if len(data) > MAX_BYTES:
            raise KvorumError(
                f"/etc/{name} is larger than {MAX_BYTES >> 20} MiB and can't be shown here; edit it on "
                "the node"
            )
        return data.decode("utf-8", "surrogateescape")

    def write(self, name: str, text: str) -> None:
        """Replace a file and keep its mode. Raises ``KvorumError`` with the reason if that fails."""
        file, data = self.etc / name, text.encode("utf-8", "surrogateescape")
        if file.is_symlink():
            raise KvorumError(
                f"/etc/{name} is a link to '{file.readlink()}'; use the program that manages that file"
            )
        beside = file.with_name(f".{file.name}.new")
        touched = False
        try:
            file.parent.mkdir(parents=True, exist_ok=True)
            mode = file.stat().st_mode & 0o777 if file.exists() else 0o644
            with beside.open("wb") as stream:
                stream.write(data)
                stream.flush()
                os.fsync(stream.fileno())
            beside.chmod(mode)
            try:
                beside.replace(file)
            except OSError as error:
                if error.errno != errno.EBUSY:  # EBUSY: the file is a mount point, as in containers
                    raise
                with file.open("wb") as stream:
                    touched = True
                    stream.write(data)
                beside.unlink()
            touched = True
            durable.sync_folder(file.parent)
        except OSError as error:
            with contextlib.suppress(OSError):
                beside.unlink()
            raise _write_error(name, error, touched=touched) from error

    def remove(self, name: str) -> None:
        """Remove a file if it exists."""
        file = self.etc / name
        try:
            file.unlink()
        except FileNotFoundError:
            return
        except OSError as error:
            raise KvorumError(f"can't remove /etc/{name}: {error.strerror}") from error
        try:
            durable.sync_folder(file.parent)
        except OSError as error:
            raise KvorumError(
                f"/etc/{name} was removed, but its folder could not be saved to disk: {error.strerror}"
            ) from error


def digest(text: str) -> str:
    """Returns the SHA-1 of a text in hex. The API uses this ``digest`` to detect concurrent changes."""
    return hashlib.sha1(text.encode("utf-8", "surrogateescape"), usedforsecurity=False).hexdigest()


def _with_dns(text: str, search: str, servers: Sequence[str]) -> str:
    """Returns a resolv.conf(5) with its search domain and name servers replaced."""
    found = lines(text)
    end = line_ending(found[0]) if found else "\n"
    last = found[-1] if found and not found[-1].endswith("\n") else ""
    if last:
        found[-1] += end
    words = [_resolver_setting(line) for line in found]
    searches = [at for at, (word, _) in enumerate(words) if word in _SEARCH]
    old = [at for at, (word, value) in enumerate(words) if word == "nameserver" and value][:MAX_NAME_SERVERS]
    new: dict[int, str] = {at: f"nameserver {server}{end}" for at, server in zip(old, servers, strict=False)}
    new |= dict.fromkeys(old[len(servers) :], "")
    if searches:
        new[searches[-1]] = f"search {search}{end}"
    for at, line in new.items():
        if words[at][1] != _resolver_setting(line)[1]:
            found[at] = line
    more = [f"nameserver {server}{end}" for server in servers[len(old) :]]
    after = old[-1] + 1 if old else searches[-1] + 1 if searches else 0
    found[after:after] = more
    if not searches:
        first = old[0] if old else after
        found.insert(first, f"search {search}{end}")
    if last and found[-1] == last + end:
        found[-1] = last
    return "".join(found)


def _resolver_setting(line: str) -> tuple[str, str]:
    """Split a resolv.conf line into keyword and value. A comment after a name server's address is dropped."""
    word, value = key_and_value(line)
    return word, re.split(r"[\s;#]", value)[0] if word == "nameserver" else " ".join(value.split())


def _write_error(name: str, error: OSError, *, touched: bool = False) -> KvorumError:
    state = "the file may have been changed, so check it" if touched else "the file was not changed"
    return KvorumError(f"can't write /etc/{name}: {error.strerror}; {state}")
