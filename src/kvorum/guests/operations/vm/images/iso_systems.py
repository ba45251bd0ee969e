"""Recognizes the system on an ISO image: by osinfo-db, by its label, or else by its file's name. Does no I/O.

The result is only a proposal, since anybody can give an image any label.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from itertools import takewhile

from kvorum.guests.operations.vm.images.iso_header import Header
from kvorum.guests.operations.vm.images.osinfo import Medium

_WINDOWS_TYPES = {
    "win2k": "w2k", "winxp": "wxp", "win2k3": "w2k3", "win2k3r2": "w2k3", "winvista": "wvista",
    "win2k8": "w2k8", "win7": "win7", "win2k8r2": "win7", "win8": "win8", "win8.1": "win8",
    "win2k12": "win8", "win2k12r2": "win8",
}  # fmt: skip
"""The ``ostype`` for osinfo-db's ids of Windows before version 10."""
_FAMILIES = {"linux": "l26", "solaris": "solaris"}
_DRIVERS = re.compile(r"virtio-win", re.I)
_WINDOWS_LABEL = re.compile(r"_X(64|86)FRE|^ESD[-_]ISO$")
"""Matches labels such as CCCOMA_X64FRE_EN-US_DV9, and that of Microsoft's Media Creation Tool."""
_WINDOWS_NAME = re.compile(r"(?<![a-z])win(dows|[ _-]?(1[01]|server))", re.I)
_WINDOWS_10 = re.compile(
    r"win(dows)?[ _-]?10|server.{0,60}(?<!\d)201[69](?!\d)|^(14393|17763|1904\d)\.", re.I
)
"""Matches the names of Windows 10 and of its servers. Those of evaluation copies begin with the build."""
_WINDOWS_8_LABEL = re.compile(r"(HRM|IR[M1-5])_.*_X(64|86)FRE")
_OLD_WINDOWS = re.compile(
    r"(?<![a-z])win(?:dows)?[ _-]?(?:server[ _-]?)?(xp|vista|7|8|9[58]|200[038]|2012)(?!\d)", re.I
)
_OLD_TYPES = {
    "2000": "w2k", "xp": "wxp", "2003": "w2k3", "vista": "wvista", "2008": "w2k8", "7": "win7", "8": "win8",
    "2012": "win8",
}  # fmt: skip
"""The ``ostype`` for the version in a name. The oldest versions can't boot on the hardware for Windows 11."""
_LINUX = re.compile(
    r"linux|debian|ubuntu|fedora|centos|rhel|rocky|alma|suse|alpine|nixos|gentoo|manjaro|kali|^arch_", re.I
)
_BSD = re.compile(r"bsd|opnsense|pfsense", re.I)
_NEEDS_V3 = re.compile(r"(rocky|alma|centos|rhel|oracle|^ol)[a-z _-]{0,20}1\d(?!\d)", re.I)
"""Matches Red Hat Enterprise Linux from version 10 on, and its rebuilds."""
_FOR_V2 = re.compile(r"x86[_-]64[_-]v2", re.I)
"""Matches AlmaLinux' images for older processors."""
_OTHER_ARCHITECTURE = re.compile(
    r"(?<![a-z0-9])(aarch64|arm64|armhf|armel|armv7l?|a64(?=fre)|ppc(64(le|el)?)?|powerpc(64)?|s390x?|riscv64"
    r"|loong(arch)?64|mips(64)?(el)?|sparc64|ia64)(?:(?![a-z0-9])|(?=fre))",
    re.I,
)
_PC = re.compile(r"x86|x64|amd64|i[3-6]86", re.I)


@dataclass(frozen=True, slots=True)
class System:
    """What is on an image. ``ostype`` is "" if that is unknown, and the needs are 0 then."""

    title: str
    ostype: str = ""
    memory_mib: int = 0
    disk_gib: int = 0
    has_drivers: bool = False
    """Whether the image has Windows' VirtIO drivers instead of a system."""
    cpu: str = ""
    """The CPU type that the system needs, if the default one is too old."""
    other_architecture: str = ""
    """The image's word for its architecture, if no VM on a PC can boot it."""


def recognize(name: str, header: Header, media: Iterable[Medium]) -> System:
    """Returns the system on the image whose file has this name."""
    texts = (header.label, name)
    needs_v3 = any(map(_NEEDS_V3.search, texts)) and not any(map(_FOR_V2.search, texts))
    other = _OTHER_ARCHITECTURE.search(header.label) or _OTHER_ARCHITECTURE.search(name)
    return replace(
        _system(name, header, media),
        cpu="x86-64-v3" if needs_v3 else "",
        other_architecture=other[0] if other and not _PC.search(header.label) else "",
    )


def _system(name: str, header: Header, media: Iterable[Medium]) -> System:
    label = header.label
    if _DRIVERS.match(label or name):
        return System(label, has_drivers=True)
    if matches := [medium for medium in media if medium.matches(header)]:
        return _of_media(name, header, matches)
    if _WINDOWS_8_LABEL.match(label):
        return System(label, "win8")
    if _WINDOWS_LABEL.search(label):
        return _new_windows(name, label)
    for text in (label, name):
        if _LINUX.search(text):
            return System(label or name, "l26")
        if _BSD.search(text):
            return System(label or name, "other")
        if old := _OLD_WINDOWS.search(text):
            return System(label or name, _OLD_TYPES.get(old[1].lower(), "other"))
        if _WINDOWS_NAME.search(text):
            return _new_windows(f"{name} {label}", label)
    return System(label)


def _of_media(name: str, header: Header, matches: list[Medium]) -> System:
    newest = max(matches, key=lambda medium: medium.released)
    if newest.family == "winnt" and newest.short_id not in _WINDOWS_TYPES:
        return _new_windows(name, header.label)
    ostype = _WINDOWS_TYPES.get(newest.short_id) or _FAMILIES.get(newest.family, "other")
    # Several releases may share a label, and the entry for a future one has no version.
    names = [medium.name.split() for medium in matches if not medium.short_id.endswith("unknown")]
    common = takewhile(lambda words: len({*words}) == 1, zip(*names, strict=False))
    title = " ".join(words[0] for words in common) or header.label
    return System(title, ostype, -(-newest.memory_bytes >> 20), -(-newest.disk_bytes >> 30))


def _new_windows(name: str, label: str) -> System:
    """Windows 10 and 11 have the same labels. The hardware for 11 suits both, except with 32 bits."""
    is_10 = "_X86FRE" in label or _WINDOWS_10.search(name)
    return System("Windows", "win10" if is_10 else "win11", 4096, 64)
