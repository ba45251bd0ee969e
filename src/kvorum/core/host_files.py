"""Reads and writes the small system files that the API manages.

These are resolv.conf, hosts, the time zone and /etc/network/interfaces. A file is always replaced as a whole.

If a file is a symbolic link, another program manages it. Kvorum then refuses to write the file, with an error
that names the link's target.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import errno
import hashlib
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from zoneinfo import ZoneInfo

from kvorum.core import durable
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.plain_text import line_ending, lines, readable
from kvorum.core.resolver import MAX_NAME_SERVERS, SEARCH_KEYWORDS, Resolver, setting

MAX_BYTES = 16 << 20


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
        self.edit_lock = asyncio.Lock()
        """The lock that an API method holds while it reads and rewrites a file, so that no change is lost."""

    # Name servers

    def dns(self) -> dict[str, str]:
        """Returns the search domain (``search``) and the name servers (``dns1`` to ``dns3``).

        They are read from /etc/resolv.conf (resolv.conf(5)).
        """
        found = Resolver.parse(self.read("resolv.conf"))
        servers = {f"dns{n}": server for n, server in enumerate(found.servers[:MAX_NAME_SERVERS], 1)}
        return {"search": " ".join(found.domains), **servers} if found.domains else servers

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
        original_lines = {readable(line): line for line in lines(old)}
        new = [original_lines.get(line, line) for line in lines(text)]
        if new and new[-1] not in original_lines.values() and not new[-1].endswith("\n"):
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
        exists = all(part and not part.startswith(".") for part in parts) and file.is_file()
        if not exists or file.read_bytes()[:4] != b"TZif":
            raise ParameterError(
                {"timezone": f"'{name}' is not a time zone; write for example Europe/Berlin"}
            )
        link = self.etc / "localtime"
        temporary = self.etc / ".localtime.new"
        try:
            temporary.unlink(missing_ok=True)
            temporary.symlink_to(file)
            temporary.replace(link)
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

    def write(self, name: str, text: str, new_mode: int = 0o644) -> None:
        """Replace a file and keep its mode. Raises ``KvorumError`` with the reason if that fails."""
        file, data = self.etc / name, text.encode("utf-8", "surrogateescape")
        if file.is_symlink():
            raise KvorumError(
                f"/etc/{name} is a link to '{file.readlink()}'; use the program that manages that file"
            )
        temporary = file.with_name(f".{file.name}.new")
        modified = False
        try:
            file.parent.mkdir(parents=True, exist_ok=True)
            mode = file.stat().st_mode & 0o777 if file.exists() else new_mode
            with temporary.open("wb") as stream:
                stream.write(data)
                stream.flush()
                os.fsync(stream.fileno())
            temporary.chmod(mode)
            try:
                temporary.replace(file)
            except OSError as error:
                if error.errno != errno.EBUSY:  # EBUSY: the file is a mount point, as in containers
                    raise
                with file.open("wb") as stream:
                    modified = True
                    stream.write(data)
                temporary.unlink()
            modified = True
            durable.sync_folder(file.parent)
        except OSError as error:
            with contextlib.suppress(OSError):
                temporary.unlink()
            raise _write_error(name, error, modified=modified) from error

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
    file_lines = lines(text)
    newline = line_ending(file_lines[0]) if file_lines else "\n"
    unterminated = file_lines[-1] if file_lines and not file_lines[-1].endswith("\n") else ""
    if unterminated:
        file_lines[-1] += newline
    settings = [setting(line) for line in file_lines]
    search_indexes = [index for index, (keyword, _) in enumerate(settings) if keyword in SEARCH_KEYWORDS]
    server_indexes = [
        index for index, (keyword, value) in enumerate(settings) if keyword == "nameserver" and value
    ][:MAX_NAME_SERVERS]
    replacements: dict[int, str] = {
        index: f"nameserver {server}{newline}" for index, server in zip(server_indexes, servers, strict=False)
    }
    replacements |= dict.fromkeys(server_indexes[len(servers) :], "")
    if search_indexes:
        replacements[search_indexes[-1]] = f"search {search}{newline}"
    for index, line in replacements.items():
        if settings[index][1] != setting(line)[1]:
            file_lines[index] = line
    added_lines = [f"nameserver {server}{newline}" for server in servers[len(server_indexes) :]]
    insert_at = server_indexes[-1] + 1 if server_indexes else search_indexes[-1] + 1 if search_indexes else 0
    file_lines[insert_at:insert_at] = added_lines
    if not search_indexes:
        search_at = server_indexes[0] if server_indexes else insert_at
        file_lines.insert(search_at, f"search {search}{newline}")
    if unterminated and file_lines[-1] == unterminated + newline:
        file_lines[-1] = unterminated
    return "".join(file_lines)


def _write_error(name: str, error: OSError, *, modified: bool = False) -> KvorumError:
    state = "the file may have been changed, so check it" if modified else "the file was not changed"
    return KvorumError(f"can't write /etc/{name}: {error.strerror}; {state}")
