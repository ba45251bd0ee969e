"""Parses the catalogue of VM images: the shipped entries, and the cluster's own in vm-images.cfg.

An entry with any error is not used, because a mistyped key might have switched a check off.
"""

from __future__ import annotations

import functools
import hashlib
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from kvorum.core import property_string
from kvorum.core.entry_checks import Known, Speller, check_layout, no_value, unknown_key
from kvorum.core.errors import ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.core.plain_text import visible
from kvorum.core.sections import Problem, Section, SectionFile, duplicate_problem
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.vm_config.options import SCHEMA
from kvorum.guests.operations.vm.images.releases import CHECKSUM

FILE = "vm-images.cfg"
SHIPPED = Path(__file__).with_name("catalogue.cfg")
NAME = r"[a-z0-9][a-z0-9.-]{0,30}[a-z0-9]"
"""An image's name is part of the names of VMs, folders and volumes."""
_TYPE = "image"
_DISKS = ("scsi0", "virtio0", "sata0", "ide0")


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """Where an image is published, and how it is checked. docs/reference/vms.md explains the fields."""

    url: str = ""
    list: str = ""
    match: tuple[str, ...] = ()
    checksums: str = ""
    checksum: str = ""
    signature: str = ""
    image_signature: str = ""
    key: str = ""

    @property
    def key_file(self) -> Path:
        """The signer's public key. A shipped key has only a name."""
        return SHIPPED.parent / self.key

    @property
    def fingerprint(self) -> str:
        """Changes with every field, so that a corrected entry does not get the former download."""
        return hashlib.sha256(repr(self).encode()).hexdigest()


@dataclass(frozen=True, slots=True, kw_only=True)
class Image:
    """An entry of the catalogue."""

    name: str
    title: str
    source: Source = Source()
    user: str = ""
    has_cloudinit: bool = True
    port: int = 0
    disk: str = "scsi0"
    settings: Mapping[str, str] = field(default_factory=dict)
    error: str = ""
    """Why the entry can't be used, or ""."""


def images(text: str) -> dict[str, Image]:
    """Returns the enabled images by name, the shipped ones first. ``text`` is that of vm-images.cfg."""
    sections = _sections(_shipped()) | _sections(text)
    return {
        name: _image(section)
        for name, section in sections.items()
        if not section.flag("disable", invalid=True)
    }


def find(text: str, name: str) -> Image:
    """Returns a usable image. Raises ``ParameterError`` or ``GuestError``."""
    known = images(text)
    if name not in known:
        raise ParameterError({"image": f"there is no image '{name}'; choose one of: {', '.join(known)}"})
    if error := known[name].error:
        raise GuestError(f"the image '{name}' can't be used; correct /etc/pve/{FILE} {error}")
    return known[name]


def problems(text: str, known: Known) -> Iterator[Problem]:
    """Yields the errors in vm-images.cfg."""
    file, first_lines = _file(text), dict[str, int]()
    yield from file.problems
    for section in file.sections:
        if not section.id:
            found = [section.problems[0]]
        elif (first := first_lines.setdefault(section.id, section.line)) != section.line:
            found = [duplicate_problem(section, first)]
        else:
            found = list(_errors(section))
            yield from check_layout(section)
        yield from (Problem(each.line, each.cause, section.id, fatal=True) for each in found)


@functools.cache
def _shipped() -> str:
    return SHIPPED.read_text()


def _file(text: str) -> SectionFile:
    return SectionFile.parse(text, (_TYPE,), _KEYS)


def _sections(text: str) -> dict[str, Section]:
    sections: dict[str, Section] = {}
    for section in _file(text).sections:
        if section.id:
            sections.setdefault(section.id, section)
    return sections


def _image(section: Section) -> Image:
    options, title = section.options, visible(section.options.get("title", section.id))
    if error := next(_errors(section), None):
        return Image(name=section.id, title=title, error=str(error))
    texts = ("url", "list", "checksums", "checksum", "signature", "image-signature", "key")
    source = Source(
        match=section.values("match"), **{key.replace("-", "_"): options.get(key, "") for key in texts}
    )
    return Image(
        name=section.id, title=title, source=source, user=options.get("user", ""),
        has_cloudinit=section.flag("cloudinit", True, invalid=True), port=int(options.get("port", 0)),
        disk=options.get("disk", "scsi0"), settings=dict(map(_setting, section.values("set"))),
    )  # fmt: skip


def _errors(section: Section) -> Iterator[Problem]:
    if section.type != _TYPE:
        yield Problem(section.line, visible(f"'{section.type}' is not a type of entry; write '{_TYPE}'"))
        return
    if not re.fullmatch(NAME, section.id):
        advice = "use 2 to 32 small letters, digits, '.' and '-'"
        yield Problem(section.line, visible(f"'{section.id}' is not a name for an image; {advice}"))
    repeated = {line for line, key, _ in section.entries() if key in ("match", "set")}
    yield from (each for each in section.problems if not (each.line in repeated and "twice" in each.cause))
    speller = Speller()
    for line, key, value in section.entries():
        if key not in _KEYS:
            yield Problem(line, unknown_key(key, _KEYS, speller))
        elif not value:
            yield Problem(line, no_value(key))
        else:
            try:
                _KEYS[key](value)
            except ValueError as error:
                yield Problem(line, visible(f"{key}: {error}"))
    if not section.flag("disable", invalid=True):
        if cause := _contradiction(section.options):
            yield Problem(section.line, cause)
    elif {*section.options} == {"disable"} and section.id not in (shipped := _sections(_shipped())):
        yield Problem(
            section.line, visible(f"there is no image to hide; {speller.advice(section.id, shipped)}")
        )


def _contradiction(options: Mapping[str, str]) -> str:
    if ("url" in options) == ("list" in options):
        return "give either 'url', or 'list' with 'match'"
    if ("list" in options) != ("match" in options):
        return "'list' and 'match' need each other"
    if "checksum" in options and "checksums" in options:
        return "give either 'checksum' or 'checksums'"
    if "url" in options and not {"checksum", "checksums"} & {*options}:
        return "an image needs a checksum; add 'checksums' or 'checksum'"
    if "signature" in options and "checksums" not in options:
        return "'signature' signs the file 'checksums'; for the image's own, write 'image-signature'"
    if bool({"signature", "image-signature"} & {*options}) != ("key" in options):
        return "a signature and its 'key' need each other"
    return ""


def _setting(text: str) -> tuple[str, str]:
    key, _, value = (part.strip() for part in text.partition("="))
    if not value:
        raise ValueError("write KEY=VALUE, such as bios=ovmf")
    if is_disk_key(key) or key in ("cdrom", "lock", "template") or key.startswith("unused"):
        raise ValueError(f"an image can't set '{key}'")
    return key, SCHEMA.normalize(key, value)


def _url(text: str) -> None:
    if not re.fullmatch(r"https?://\S+", text) or not urlsplit(text).hostname:
        raise ValueError("it is not an address that begins with https:// or http://")


def _like(pattern: str, what: str) -> Callable[[str], None]:
    def check(text: str) -> None:
        if not re.fullmatch(pattern, text):
            raise ValueError(f"it is not {what}")

    return check


def _port(text: str) -> None:
    if not (re.fullmatch(r"[0-9]{1,5}", text) and 0 < int(text) < 65536):
        raise ValueError("it is not a number from 1 to 65535")


_ADDRESS = _like(r"[^\s\[\]]+|https?://\[[0-9a-fA-F:]+\]\S*", "an address")
_KEYS: Mapping[str, Callable[[str], object]] = {
    "title": str,
    "url": _url,
    "list": _url,
    "match": _like(r"[^\s/]+", "a pattern for a file's name"),
    "checksums": _ADDRESS,
    "checksum": _like(CHECKSUM, "a SHA-256 or SHA-512 checksum"),
    "signature": _ADDRESS,
    "image-signature": _ADDRESS,
    "key": _like(r"/.+|ubuntu\.asc", "an absolute path"),
    "user": lambda text: SCHEMA.normalize("ciuser", text),
    "cloudinit": property_string.boolean,
    "port": _port,
    "disk": _like("|".join(_DISKS), f"one of {', '.join(_DISKS)}"),
    "set": _setting,
    "disable": property_string.boolean,
}
