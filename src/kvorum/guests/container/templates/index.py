"""Reads the index of an image server, and names its templates as Proxmox VE does. Does no I/O.

The index is /streams/v1/images.json of a "simplestreams" server, such as images.linuxcontainers.org.
"""

from __future__ import annotations

import platform
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from kvorum.core.limited import decode_json

MAX_TEMPLATE_BYTES = 8 << 30
_FLAVOURS = {"debian": "standard", "devuan": "standard", "ubuntu": "standard", "archlinux": "base"}
"""What Proxmox VE's names have in place of the variant ``default``. Scripts search for these names."""
_SKIPPED_VARIANTS = ("cloud", "desktop")
"""These wait for cloud-init's data, or need a screen."""
_WORD = re.compile(r"[a-z0-9][a-z0-9.-]{0,39}")
_NUMBER = re.compile(r"[0-9]+(?:\.[0-9]+)*")
_PATH = re.compile(r"(?:[\w:+-][\w.:+-]*/)*[\w:+-][\w.:+-]*", re.ASCII)


@dataclass(frozen=True, slots=True)
class Template:
    """One build of a system. ``path`` is relative to the server's address."""

    system: str
    release: str
    flavour: str
    build: str
    architecture: str
    title: str
    path: str
    size_bytes: int
    sha256: str

    @property
    def package(self) -> str:
        """The name that all builds share, such as ``debian-13-standard``."""
        return f"{self.system}-{self.release}-{self.flavour}"

    @property
    def name(self) -> str:
        """The name of the file on a storage."""
        return f"{self.package}_{self.build}_{self.architecture}.tar.xz"


def node_architecture() -> str:
    """Returns the name that Debian and OCI have for this node's processors."""
    machine = platform.machine()
    return {"x86_64": "amd64", "aarch64": "arm64"}.get(machine, machine)


def parse(data: bytes, architecture: str) -> list[Template]:
    """Returns all builds for an architecture, sorted by name. Raises ``ValueError`` if this is no index.

    A product or build that lacks a field is left out, so that a new kind of entry hides no other.
    """
    products = _table(decode_json(data)).get("products")
    if not isinstance(products, dict):
        raise ValueError("it has no 'products'")
    found = (
        template
        for key, product in products.items()
        for template in _builds(key, _table(product))
        if template.architecture == architecture
    )
    return sorted({template.name: template for template in found}.values(), key=lambda each: each.name)


def newest(templates: Iterable[Template]) -> list[Template]:
    """Returns the newest build of each package, sorted by name."""
    by_age = sorted(templates, key=lambda each: each.build)
    return sorted({each.package: each for each in by_age}.values(), key=lambda each: each.name)


def _builds(key: str, product: dict[str, object]) -> Iterator[Template]:
    words = key.lower().split(":")
    if len(words) != 4 or not all(map(_WORD.fullmatch, words)) or words[3].startswith(_SKIPPED_VARIANTS):
        return
    system, code_name, architecture, variant = words
    release = _release(system, code_name, str(product.get("aliases", "")))
    label = re.sub(r"[^\w .-]", "", str(product.get("os") or ""))[:40] or system.capitalize()
    details = [word for word in (code_name, variant) if word not in (release, "default")]
    title = f"{label} {release}" + (f" ({', '.join(details)})" if details else "")
    flavour = _FLAVOURS.get(system, variant) if variant == "default" else variant
    for version, entry in _table(product.get("versions")).items():
        build = version.replace("_", "-").replace(":", "")
        items = map(_table, _table(_table(entry).get("items")).values())
        item = next((each for each in items if each.get("ftype") == "root.tar.xz"), {})
        path, size, sha256 = str(item.get("path", "")), item.get("size"), str(item.get("sha256", "")).lower()
        if (
            _WORD.fullmatch(build)
            and _PATH.fullmatch(path)
            and isinstance(size, int)
            and 0 < size <= MAX_TEMPLATE_BYTES
            and re.fullmatch("[0-9a-f]{64}", sha256)
        ):
            yield Template(system, release, flavour, build, architecture, title, path, size, sha256)


def _release(system: str, code_name: str, aliases: str) -> str:
    """Returns a release's number, which only an alias such as ``debian/13`` has, or else its code name."""
    names = [alias.strip().lower().split("/") for alias in aliases.split(",")]
    releases = [code_name, *(name[1] for name in names if len(name) > 1 and name[0] == system)]
    return next((each for each in releases if _NUMBER.fullmatch(each) and _WORD.fullmatch(each)), code_name)


def _table(value: object) -> dict[str, object]:
    return value if isinstance(value, dict) else {}
