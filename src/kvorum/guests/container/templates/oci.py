"""Reads the archive of an OCI image, and turns the image's configuration into a container's settings.

The archive is an "OCI image layout" in a tar file, as skopeo and ``docker save`` write it. It is untrusted.
"""

from __future__ import annotations

import re
import shlex
import signal
import tarfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, BinaryIO

import msgspec

from kvorum.core.guest_errors import GuestError
from kvorum.guests.container.inside import Layer
from kvorum.guests.container.templates.index import node_architecture
from kvorum.guests.model.container_config import ContainerConfig, environment

MAX_FILES = 4096
MAX_LAYERS = 256
MAX_DOCUMENT_BYTES = 1 << 20
_MAX_DEPTH = 4
_OLD_MEMBER = r"[0-9a-f]{64}(?:\.json|\.tar|/VERSION|/json|/layer\.tar)?"
"""A file in the layout that ``docker save`` wrote before Docker 25."""
_MEMBER = re.compile(
    rf"|\.|blobs(?:/\w+){{0,2}}|index\.json|oci-layout|manifest\.json|repositories|{_OLD_MEMBER}"
)
_ARCHITECTURES = {"386": "i386", "arm": "armhf"}
_MAX_GROUPS = 64
_MAX_HEALTH_COMMAND = 4096


class _Descriptor(msgspec.Struct):
    digest: str
    platform: dict[str, Any] | None = None


class _Manifest(msgspec.Struct):
    """An image's manifest, or an index with the manifests of several images."""

    manifests: list[_Descriptor] | None = None
    config: _Descriptor | None = None
    layers: list[_Descriptor] | None = None


class Process(msgspec.Struct, rename="pascal", frozen=True):
    """How the image's program is to be run."""

    entrypoint: list[str] | None = None
    cmd: list[str] | None = None
    env: list[str] | None = None
    user: str | None = None
    working_dir: str | None = None
    stop_signal: str | None = None
    volumes: dict[str, Any] | None = None
    exposed_ports: Any = None
    healthcheck: Any = None

    @property
    def health_command(self) -> tuple[str, ...]:
        """The command of Docker's ``HEALTHCHECK``. It is empty if the image has none that can be used."""
        test = self.healthcheck.get("Test") if isinstance(self.healthcheck, dict) else None
        if not (isinstance(test, list) and all(isinstance(word, str) and "\0" not in word for word in test)):
            return ()
        before = {"CMD": (), "CMD-SHELL": ("/bin/sh", "-c")}.get(test[0]) if len(test) > 1 else None
        return () if before is None or len(" ".join(test)) > _MAX_HEALTH_COMMAND else (*before, *test[1:])

    @property
    def ports(self) -> list[str]:
        """Unchecked texts such as 80/tcp."""
        return [*self.exposed_ports] if isinstance(self.exposed_ports, dict) else []


class _Configuration(msgspec.Struct):
    architecture: str = ""
    os: str = "linux"
    config: Process | None = None


@dataclass(frozen=True, slots=True)
class Image:
    """An image in an archive. The lowest layer comes first."""

    layers: tuple[Layer, ...]
    architecture: str
    process: Process
    digest: str = ""
    """The digest of the configuration, which identifies the image."""

    @property
    def arch(self) -> str:
        """The value for the setting ``arch``."""
        return _ARCHITECTURES.get(self.architecture, self.architecture)

    @property
    def misfit(self) -> str:
        """Says that this node's processors can't run the image, or is empty."""
        own = node_architecture()
        fits = self.arch in ("", own, {"amd64": "i386", "arm64": "armhf"}.get(own))
        return "" if fits else f"is for {self.architecture[:40]!r}, but this node is {own}"


def read_image(archive: Path) -> Image | None:
    """Returns the image in an archive, or ``None`` for any other template. Blocks. Raises ``GuestError``."""
    try:
        with archive.open("rb") as file:
            members = _members(file)
            if "oci-layout" in members:
                return _Layout(file, members).image()
            if "manifest.json" in members and any(re.fullmatch(_OLD_MEMBER, name) for name in members):
                raise ValueError(
                    "it has Docker's older layout; convert it with "
                    "'skopeo copy docker-archive:FILE oci-archive:NEW.tar'"
                )
            return None
    except (OSError, ValueError, msgspec.DecodeError, RecursionError) as error:
        reason = getattr(error, "strerror", None) or str(error)[:200]
        raise GuestError(f"the image '{archive.name}' can't be used: {reason}") from None


def _members(file: BinaryIO) -> dict[str, tuple[int, int]]:
    """Returns the offset and size of each file, up to the first that no image has.

    ``tarfile.open`` would read an extended header of any size into the memory.
    """
    members, offset = {}, 0
    for _ in range(MAX_FILES):
        file.seek(offset)
        try:
            info = tarfile.TarInfo.frombuf(file.read(tarfile.BLOCKSIZE), "utf-8", "replace")
        except tarfile.HeaderError:
            break
        name, offset = info.name.removeprefix("./"), offset + tarfile.BLOCKSIZE
        is_header = info.type in (tarfile.XHDTYPE, tarfile.XGLTYPE)
        if not 0 <= info.size < 1 << 48 or not (is_header or _MEMBER.fullmatch(name)):
            break
        if info.isreg():
            members[name] = (offset, info.size)
        offset += -(-info.size // tarfile.BLOCKSIZE) * tarfile.BLOCKSIZE
    return members


@dataclass(frozen=True, slots=True)
class _Layout:
    """Its methods raise ``ValueError``."""

    file: BinaryIO
    members: Mapping[str, tuple[int, int]]

    def image(self) -> Image:
        manifest = self._document("index.json", _Manifest)
        for _ in range(_MAX_DEPTH):
            if manifest.config is None:
                manifest = self._document(_blob(_choose(manifest.manifests or [])), _Manifest)
        if manifest.config is None or not 0 < len(manifest.layers or ()) <= MAX_LAYERS:
            raise ValueError(f"it must have a configuration, and 1 to {MAX_LAYERS} layers")
        found = self._document(_blob(manifest.config), _Configuration)
        if found.os != "linux":
            raise ValueError(f"it is for {found.os!r}, not for Linux")
        layers = tuple(Layer(*self._place(_blob(each)), each.digest) for each in manifest.layers or ())
        return Image(layers, found.architecture, found.config or Process(), manifest.config.digest)

    def _place(self, name: str) -> tuple[int, int]:
        if name not in self.members:
            raise ValueError(f"it lacks {name!r}; pull or upload it again")
        return self.members[name]

    def _document[T](self, name: str, type: type[T]) -> T:
        offset, size = self._place(name)
        if size > MAX_DOCUMENT_BYTES:
            raise ValueError(f"{name!r} has more than {MAX_DOCUMENT_BYTES} bytes")
        self.file.seek(offset)
        return msgspec.json.decode(self.file.read(size), type=type)


def _blob(descriptor: _Descriptor) -> str:
    if not re.fullmatch("sha256:[0-9a-f]{64}", descriptor.digest):
        raise ValueError(f"{descriptor.digest!r} is not a SHA-256 digest")
    return f"blobs/{descriptor.digest.replace(':', '/')}"


def _choose(manifests: list[_Descriptor]) -> _Descriptor:
    own = node_architecture()
    fitting = [each for each in manifests if (each.platform or {}).get("architecture", own) == own]
    if not (chosen := fitting or (manifests if len(manifests) == 1 else [])):
        raise ValueError(f"it has no image for {own}")
    return chosen[0]


def settings_of(
    image: Image, config: ContainerConfig, passwd: str, group: str
) -> tuple[dict[str, str], list[str]]:
    """Returns the settings and raw lines that run an image, and warnings. Raises ``GuestError``.

    What ``config`` has comes first. ``passwd`` and ``group`` are the image's files of these names.
    """
    process = image.process
    uid, gid, groups, home = _account(process.user or "0", passwd, group)
    if config.id_map and None in (config.id_map.outside("u", uid), config.id_map.outside("g", gid)):
        raise GuestError(
            f"the image's user {uid}:{gid} is not among the ids of {config.label}; use another image"
        )
    variables, warnings = {"PATH": environment.PATH}, []
    for text in (f"HOME={home}", *(process.env or ())):
        name, _, value = text.partition("=")
        if environment.is_variable(f"{name}={value}"):
            variables[name] = value
        else:
            warnings.append(f"The image's variable {name[:80]!r} can't be set in 'env'.")
    defaults = {"cmode": "console", "arch": image.arch}
    if "entrypoint" not in config.settings:
        remedy = "name the program to run with --entrypoint"
        defaults["entrypoint"] = command_of(process, process.cmd or (), remedy)
    settings = {key: value for key, value in defaults.items() if key not in config.settings and value}
    settings["env"] = environment.render(variables | dict(config.env))
    try:
        settings = {key: config.schema.normalize(key, value) for key, value in settings.items()}
    except ValueError as error:
        raise GuestError(f"the image's configuration can't be used: {error}") from None
    for key, card in config.cards.items():
        if "host-managed" not in card.inside:
            settings[key] = str(replace(card, inside={**card.inside, "host-managed": "1"}))
    if process.stop_signal and not _signal(process):
        warnings.append(
            f"The image's stop signal {process.stop_signal[:80]!r} is unknown, so SIGTERM is used."
        )
    raw = {
        "init.uid": uid,
        "init.gid": gid,
        "init.groups": groups,
        "init.cwd": working_folder(process),
        "signal.halt": _signal(process),
    }
    settings |= {f"lxc.{key}": str(value) for key, value in raw.items() if value not in (0, "", "/")}
    return settings, warnings


def working_folder(process: Process) -> str:
    """Raises ``GuestError`` for a name that a line of the configuration can't hold."""
    folder = "/" + (process.working_dir or "").strip().strip("/")
    if not folder.isprintable() or len(folder) > 1024:
        raise GuestError(f"the image's working directory {folder[:80]!r} can't be used")
    return folder


def command_of(process: Process, arguments: Sequence[str], remedy: str) -> str:
    """Returns ``entrypoint`` for the image's entry point with these arguments. Raises ``GuestError``."""
    command = shlex.join([*(process.entrypoint or ()), *arguments])
    if not command or not command.isprintable():
        fault = "has a line break or a tab" if command else "is missing"
        raise GuestError(f"the image's command {fault}; {remedy}")
    return command


def _signal(process: Process) -> str:
    """Returns the signal that asks the program to end, or "" for the usual one."""
    name = (process.stop_signal or "").upper().removeprefix("SIG")
    if re.fullmatch(r"[1-9]|[1-5][0-9]|6[0-4]", name):
        return name
    is_realtime = re.fullmatch(r"(?:RTMIN\+|RTMAX-)(?:[0-9]|1[0-5])", name)
    if name in ("RTMIN", "RTMAX"):  # LXC wants an offset after these names
        return str(signal.Signals[f"SIG{name}"].value)
    return f"SIG{name}" if is_realtime or f"SIG{name}" in signal.Signals.__members__ else ""


def _account(user: str, passwd: str, group: str) -> tuple[int, int, str, str]:
    """Returns the uid, the gid, the further groups and the home for ``USER`` or ``USER:GROUP``.

    Each part is a name or a number. With a group, the user has no further ones.
    """

    def rows(text: str) -> Iterator[list[str]]:
        return (line.strip().split(":") + [""] * 6 for line in text.splitlines() if ":" in line)

    def find(text: str, name: str) -> list[str]:
        column = 2 if name.isdecimal() else 0
        return next((row for row in rows(text) if row[column] == name), [name, "", name, "0", "", ""])

    name, _, group_name = user.partition(":")
    account = find(passwd, "0" if name in ("", "root") else name)
    uid = account[2]
    gid = find(group, "0" if group_name == "root" else group_name)[2] if group_name else account[3]
    if not (_is_id(uid) and _is_id(gid)):
        raise GuestError(f"the image's user {user[:80]!r} is not in its /etc/passwd and /etc/group")
    member = (row[2] for row in rows(group) if account[0] in row[3].split(",") and row[2] != gid)
    groups = [] if group_name or not int(uid) else list(dict.fromkeys(filter(_is_id, member)))
    return int(uid), int(gid), ",".join(groups[:_MAX_GROUPS]), account[5] or "/"


def _is_id(text: str) -> bool:
    return bool(re.fullmatch("[0-9]{1,10}", text)) and int(text) < 2**31
