"""Reads an image's name, and the volumes and ports that an image declares or a user asks for. Does no I/O."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import PurePosixPath

from kvorum.core.plain_text import visible
from kvorum.guests.container.templates import oci, registry
from kvorum.guests.model.container_config import Mount
from kvorum.guests.model.container_config.mounts import KERNEL_FOLDERS

MAX_VOLUMES, MAX_PORTS = 16, 32
VOLUME_GIB = "8"
_MAX_NAME = 240
_PASSING = frozenset({"", "run", "tmp", *KERNEL_FOLDERS})
"""The top folders whose files need not outlast a start."""


def full_name(text: str) -> str:
    """Returns a name such as nginx with its registry and its tag. Raises ``ValueError``.

    As for Docker, a digest takes the place of the tag.
    """
    pattern = f"({registry.REPOSITORY})(?::({registry.TAG}))?(@{registry.DIGEST})?"
    match = re.fullmatch(pattern, text[: _MAX_NAME + 1])
    if not match and "@" in text:
        raise ValueError(
            f"'{visible(text[:80])}' is not the name of an image; write NAME@sha256: and all 64 digits, in "
            "lower case"
        )
    if not match or len(text) > _MAX_NAME - 32:
        raise ValueError(
            f"'{visible(text[:80])}' is not the name of an image; write for example nginx, nginx:alpine or "
            "ghcr.io/OWNER/NAME, in lower case"
        )
    repository = match[1]
    if registry.host_of(repository) == "docker.io":
        repository = repository.removeprefix("docker.io/")
        repository = f"docker.io/{repository if '/' in repository else f'library/{repository}'}"
    return repository + (match[3] or f":{match[2] or 'latest'}")


def file_name(name: str) -> str:
    """Returns the archive's name for a full name. It tells two publishers' nginx apart."""
    stem = re.sub("[/:@]", "_", name)
    if (
        "_" in name or "@" in name
    ):  # a/b_c and a_b/c would share a file, and one would run in place of the other
        stem = f"{stem[: _MAX_NAME - 32]}-{hashlib.sha256(name.encode()).hexdigest()[:16]}"
    return f"{stem}.tar"


def host_name(image: str) -> str:
    """Returns the host name to propose for an image's full name or file."""
    last = image.rpartition("/")[2].replace("@", ":")
    stem = last.partition(":")[0] if ":" in last else last.removesuffix(".tar").rsplit("_", 2)[-2:][0]
    return re.sub("[^a-z0-9]+", "-", stem.lower())[:63].strip("-") or "application"


@dataclass(frozen=True, slots=True)
class Folder:
    """A folder in the container. ``source`` is a new volume's size in GiB, or a folder of the node."""

    path: str
    source: str = VOLUME_GIB
    read_only: bool = False

    @classmethod
    def parse(cls, text: str) -> Folder:
        """Reads ``[GIB:]PATH``, ``NAME:PATH`` or ``FOLDER:PATH[:ro]``. Raises ``ValueError``.

        A name, as Docker's volumes have, stands for a new volume. It begins with a letter, unlike ``20G``.
        """
        source = r"(?:(\d{1,6}(?:\.\d{1,6})?|/[^:,=]*):|[A-Za-z][\w.-]*:)?"
        match = re.fullmatch(source + r"(/[^:,=]*)(?:(:ro)|:rw)?", text, re.ASCII)
        if not match or not text.isprintable() or (match[3] and not (match[1] or "").startswith("/")):
            raise ValueError(
                f"'{visible(text[:80])}' is not a volume; write /data, 20:/data for 20 GiB, or "
                "/tank/media:/media:ro for a folder of the node"
            )
        folder = cls(str(PurePosixPath("/" + match[2].lstrip("/"))), match[1] or VOLUME_GIB, bool(match[3]))
        Mount.parse("mp", folder.setting("any"))
        return folder

    def setting(self, storage: str) -> str:
        """Returns the value for ``mpN``."""
        if self.source.startswith("/"):
            return f"{self.source},mp={self.path}" + ",ro=1" * self.read_only
        return f"{storage}:{self.source},mp={self.path}"


def is_lasting(path: str) -> bool:
    """Returns whether a folder that an image declares deserves a volume."""
    return path.split("/")[1] not in _PASSING and not path.startswith("/var/run/")


def declared_folders(process: oci.Process) -> list[Folder]:
    """Returns the image's ``Volumes`` that can be mount points."""
    folders: dict[str, Folder] = {}
    for text in [*(process.volumes or ())][: 4 * MAX_VOLUMES]:
        try:
            folder = Folder.parse(f"{VOLUME_GIB}:/{text[:1024]}")
        except ValueError:
            continue
        if is_lasting(folder.path):
            folders[folder.path] = folder
    return sorted(folders.values(), key=lambda folder: folder.path)[:MAX_VOLUMES]


@dataclass(frozen=True, slots=True, order=True)
class Port:
    """A port of the program, and the port of the nodes that leads to it."""

    inside: int
    protocol: str
    outside: int

    @classmethod
    def parse(cls, text: str) -> Port:
        """Reads ``[OUTSIDE:]INSIDE[/udp]``. Raises ``ValueError``."""
        match = re.fullmatch(r"(?:([1-9][0-9]{0,4}):)?([1-9][0-9]{0,4})(?:/(tcp|udp))?", text)
        if not match or max(int(match[1] or 0), int(match[2])) > 65535:
            raise ValueError(f"'{visible(text[:80])}' is not a port; write for example 8080:80 or 53:53/udp")
        return cls(int(match[2]), match[3] or "tcp", int(match[1] or match[2]))

    def __str__(self) -> str:
        return f"{self.outside}:{self.inside}" + "/udp" * (self.protocol == "udp")


def ports_in(texts: Iterable[str]) -> list[Port]:
    """Returns the valid ports among those that an image declares."""
    ports = set()
    for text in [*texts][: 4 * MAX_PORTS]:
        try:
            ports.add(Port.parse(text))
        except ValueError:
            continue
    return sorted(ports)[:MAX_PORTS]


def proposed(ports: Iterable[Port], is_free: Callable[[Port], bool]) -> list[Port]:
    """Gives each port a free one of the nodes: its own, or 8080 for 80, or else one of the next."""
    chosen: list[Port] = []
    for port in ports:
        first = port.inside + 8000 if port.inside < 1024 else port.inside
        for number in (*range(first, min(first + 100, 65536)), *range(20_000, 22_000)):
            each = Port(port.inside, port.protocol, number)
            is_chosen = any((one.outside, one.protocol) == (number, each.protocol) for one in chosen)
            if not is_chosen and is_free(each):
                chosen.append(each)
                break
    return chosen
