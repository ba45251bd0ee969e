"""Parses the settings ``hostpciN`` and ``virtiofsN``. Invalid text raises ``ValueError`` with a sentence."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from kvorum.core import property_string
from kvorum.guests.model.config.values import check_known_keys, one_of
from kvorum.guests.model.vm_config.hardware import mapping_name

ID_OPTIONS = ("vendor-id", "device-id", "sub-vendor-id", "sub-device-id")
MAX_FUNCTIONS = 8
_ADDRESS = re.compile(r"(?:([0-9a-f]{4,8}):)?([0-9a-f]{2}:[01][0-9a-f](?:\.[0-7])?)")
_OPTIONS = ("host", "mapping", "pcie", "rombar", "romfile", "x-vga", "mdev", "legacy-igd", "driver")


def pci_addresses(text: str) -> tuple[str, ...]:
    """Parses a list such as ``01:00.0;01:00.1`` into addresses with their domain, such as ``0000:01:00.0``.

    An address without a function, such as ``01:00``, stands for all functions of the device.
    """
    addresses = []
    for word in text.split(";"):
        if (match := _ADDRESS.fullmatch(word.strip().lower())) is None:
            raise ValueError(f"'{word}' is not a PCI address; write for example 0000:01:00.0 or 01:00")
        addresses.append(f"{match[1] or '0000'}:{match[2]}")
    return tuple(addresses)


@dataclass(frozen=True, slots=True)
class HostPci:
    """A PCI device of the node, which is selected by its addresses or by a mapping."""

    addresses: tuple[str, ...]
    mapping: str
    pcie: bool
    rombar: bool
    romfile: str
    primary_gpu: bool
    legacy_igd: bool
    mdev: str
    """The type of the mediated device to create. Empty if the guest gets the whole device."""
    keeps_driver: bool
    ids: Mapping[str, str]
    """The ids that the guest sees instead of the device's own, by the names in ``ID_OPTIONS``."""

    @classmethod
    def parse(cls, text: str) -> HostPci:
        """Parse ``[host=]ADDRESS;ADDRESS,…`` or ``mapping=NAME,…``."""
        parts = property_string.parse(text, "host")
        check_known_keys(parts, "hostpci", (*_OPTIONS, *ID_OPTIONS))
        if ("host" in parts) == ("mapping" in parts):
            raise ValueError(f"'{text}' needs either a PCI address or mapping=NAME, not both")
        ids = {name: parts[name] for name in ID_OPTIONS if name in parts}
        for name, value in ids.items():
            if not re.fullmatch(r"0x[0-9a-fA-F]{4}", value):
                raise ValueError(f"{name}={value} is not an id; write four hexadecimal digits, as in 0x10de")
        romfile, mdev = parts.get("romfile", ""), parts.get("mdev", "")
        if romfile and (
            not re.fullmatch(r"[^\x00-\x1f/][^\x00-\x1f]*", romfile) or ".." in romfile.split("/")
        ):
            raise ValueError(f"romfile={romfile} is not the name of a file in /usr/share/kvm")
        if mdev and not re.fullmatch(r"[\w][\w+-]*", mdev, re.ASCII):
            raise ValueError(f"mdev={mdev} is not a type of mediated device, such as i915-GVTg_V5_4")
        addresses = pci_addresses(parts["host"]) if "host" in parts else ()
        if mdev and len(addresses) > 1:
            raise ValueError(f"mdev={mdev} needs exactly one PCI address")
        return cls(
            addresses,
            mapping_name(parts["mapping"]) if "mapping" in parts else "",
            pcie=property_string.boolean(parts.get("pcie", "0")),
            rombar=property_string.boolean(parts.get("rombar", "1")),
            romfile=romfile,
            primary_gpu=property_string.boolean(parts.get("x-vga", "0")),
            legacy_igd=property_string.boolean(parts.get("legacy-igd", "0")),
            mdev=mdev,
            keeps_driver=one_of(parts, "driver", "vfio", ("vfio", "keep")) == "keep",
            ids=ids,
        )


@dataclass(frozen=True, slots=True)
class Virtiofs:
    """A directory of the node that the guest mounts. The name of its mapping is the tag for the mount."""

    mapping: str
    cache: str
    direct_io: bool
    acl: bool
    xattr: bool

    @classmethod
    def parse(cls, text: str) -> Virtiofs:
        """Parse ``[dirid=]NAME,cache=…``."""
        parts = property_string.parse(text, "dirid")
        check_known_keys(parts, "virtiofs", ("dirid", "cache", "direct-io", "expose-acl", "expose-xattr"))
        if "dirid" not in parts:
            raise ValueError(f"'{text}' needs the name of a directory mapping")
        direct_io, acl, xattr = (
            property_string.boolean(parts.get(key, "0"))
            for key in ("direct-io", "expose-acl", "expose-xattr")
        )
        cache = one_of(parts, "cache", "auto", ("auto", "always", "metadata", "never"))
        return cls(mapping_name(parts["dirid"]), cache, direct_io, acl, xattr or acl)
