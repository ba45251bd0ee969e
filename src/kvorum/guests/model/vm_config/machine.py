"""Parses the settings for CPU, memory, machine type, display, guest agent and boot order."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import ClassVar

from kvorum.core import property_string
from kvorum.core.error_codes import ErrorCode, InvalidValue


@dataclass(frozen=True, slots=True)
class Cpu:
    """The CPU type that the guest sees, with flags that are added (+) or removed (-)."""

    type: str
    flags: tuple[str, ...]
    options: Mapping[str, str]

    _KEYS: ClassVar[tuple[str, ...]] = (
        "cputype", "flags", "hidden", "hv-vendor-id", "phys-bits", "guest-phys-bits",
        "reported-model", "level",
    )  # fmt: skip

    @classmethod
    def parse(cls, text: str) -> Cpu:
        """Parse ``TYPE,flags=+a;-b``; raises ``ValueError``."""
        parts = property_string.parse(text, "cputype")
        for key in parts:
            if key not in cls._KEYS:
                raise ValueError(f"'{key}' is not an option of cpu; known: {', '.join(cls._KEYS)}")
        kind = parts.pop("cputype", "")
        if not re.fullmatch(r"[A-Za-z0-9_.-]+", kind):
            raise ValueError(f"'{kind}' is not a CPU type; write for example x86-64-v2-AES, host or max")
        if kind != kind.lower() and kind.lower() in ("host", "kvm32", "kvm64", "max", "qemu32", "qemu64"):
            raise ValueError(f"'{kind}' is not a CPU type; write it in lowercase: {kind.lower()}")
        flags = tuple(word for word in parts.pop("flags", "").split(";") if word)
        for flag in flags:
            if not re.fullmatch(r"[+-][A-Za-z0-9_.-]+", flag):
                raise ValueError(f"'{flag}' is not a CPU flag; write +NAME or -NAME")
        bits = parts.get("phys-bits", "host")
        if bits != "host" and not (bits.isdigit() and 8 <= int(bits) <= 64):
            raise ValueError(f"phys-bits={bits} is neither a whole number from 8 to 64 nor 'host'")
        for key, low, high in (("guest-phys-bits", 32, 64), ("level", 0, 0x7FFF_FFFF)):
            if key in parts and not (parts[key].isdigit() and low <= int(parts[key]) <= high):
                raise ValueError(f"{key}={parts[key]} is not a whole number from {low} to {high}")
        if not re.fullmatch(r"[A-Za-z0-9 _-]{1,12}", parts.get("hv-vendor-id", "x")):
            raise ValueError(f"hv-vendor-id={parts['hv-vendor-id']}: use up to 12 letters, digits, '-', '_'")
        property_string.boolean(parts.get("hidden", "0"))
        return cls(kind, flags, parts)

    def __str__(self) -> str:
        flags = {"flags": ";".join(self.flags)} if self.flags else {}
        return property_string.render({"cputype": self.type, **flags, **self.options}, "cputype")


@dataclass(frozen=True, slots=True)
class Vga:
    """A guest's display adapter, from the setting ``vga``."""

    type: str
    memory_mib: int | None
    clipboard: bool = False
    """Whether the guest and the VNC client share a clipboard."""

    _TYPES: ClassVar[tuple[str, ...]] = (
        "std", "virtio", "virtio-gl", "qxl", "qxl2", "qxl3", "qxl4", "cirrus", "vmware", "none",
        "serial0", "serial1", "serial2", "serial3",
    )  # fmt: skip

    @property
    def screens(self) -> int:
        """The number of screens for a SPICE client; 0 if the display does not use SPICE."""
        return int(self.type[3:] or 1) if self.type.startswith("qxl") else 0

    @classmethod
    def parse(cls, text: str) -> Vga:
        """Parse ``TYPE,memory=MIB``; raises ``ValueError``."""
        parts = property_string.parse(text, "type")
        kind = parts.get("type", "std")
        if kind not in cls._TYPES:
            raise ValueError(f"'{kind}' is not a display type; known: {', '.join(cls._TYPES)}")
        for key in parts.keys() - {"type", "memory", "clipboard"}:
            raise ValueError(f"'{key}' is not an option of vga; known: type, memory, clipboard")
        memory = parts.get("memory")
        if memory is not None and not (memory.isdigit() and 4 <= int(memory) <= 512):
            raise ValueError(f"memory={memory} is not a whole number of MiB from 4 to 512")
        if parts.get("clipboard", "vnc") != "vnc":
            raise ValueError(f"clipboard={parts['clipboard']} is not supported; use vnc")
        return cls(kind, int(memory) if memory else None, "clipboard" in parts)


@dataclass(frozen=True, slots=True)
class Agent:
    """The options of the QEMU guest agent, from the setting ``agent``."""

    enabled: bool
    type: str
    freezes: bool = True
    """Whether the agent may freeze the guest's file systems for a snapshot or a copy."""
    trims: bool = False
    """Whether the guest trims its file systems after its disks were moved or migrated."""

    @classmethod
    def parse(cls, text: str) -> Agent:
        """Parse ``1,type=virtio``; raises ``ValueError``."""
        parts = property_string.parse(text, "enabled")
        known = {
            "enabled",
            "freeze-fs",
            "freeze-fs-on-backup",
            "fstrim_cloned_disks",
            "guest-fsfreeze",
            "type",
        }
        for key in parts.keys() - known:
            raise ValueError(f"'{key}' is not an option of agent; known: {', '.join(sorted(known))}")
        kind = parts.get("type", "virtio")
        if kind not in ("virtio", "isa"):
            raise ValueError(f"type={kind}: choose virtio or isa")
        enabled = property_string.boolean(parts.get("enabled", "0"))
        spellings = ("guest-fsfreeze", "freeze-fs", "freeze-fs-on-backup")
        freeze = next((parts[key] for key in spellings if key in parts), "1")
        trims = property_string.boolean(parts.get("fstrim_cloned_disks", "0"))
        return cls(enabled, kind, enabled and property_string.boolean(freeze), enabled and trims)


@dataclass(frozen=True, slots=True)
class Machine:
    """The machine type, such as ``pc``, ``q35`` or ``pc-q35-10.0``, and its options."""

    type: str
    viommu: str = ""
    """The guest's IOMMU: ``intel``, ``virtio``, or empty for none."""
    aw_bits: int | None = None
    """The address width of the IOMMU."""
    sleep: Mapping[str, bool] = field(default_factory=dict)
    """Whether the sleep states ``s3`` (suspend to RAM) and ``s4`` (suspend to disk) are allowed.

    A state has no entry if the configuration does not mention it.
    """

    _FORM: ClassVar[re.Pattern[str]] = re.compile(
        r"pc|q35|pc-(?:i440fx|q35)-\d+(?:\.\d+)+(?:\+pve\d+)?(?:\.pxe)?"
    )

    @classmethod
    def parse(cls, text: str) -> Machine:
        """Parse ``TYPE,viommu=…``. Drops the suffixes ``+pveN`` and ``.pxe``. Raises ``ValueError``."""
        parts = property_string.parse(text, "type")
        kind = parts.get("type", "pc")
        if not cls._FORM.fullmatch(kind):
            raise ValueError(
                f"'{kind}' is not a machine type; write pc, q35 or a version such as pc-q35-10.0"
            )
        for key in parts.keys() - {"type", "viommu", "aw-bits", "enable-s3", "enable-s4"}:
            raise ValueError(
                f"'{key}' is not an option of machine; known: type, viommu, aw-bits, enable-s3, enable-s4"
            )
        viommu = parts.get("viommu", "")
        if viommu not in ("", "intel", "virtio"):
            raise ValueError(f"viommu={viommu}: choose intel or virtio")
        if viommu and "q35" not in kind:
            raise ValueError(f"viommu={viommu} needs machine type q35, not '{kind}'")
        bits = parts.get("aw-bits")
        if bits is not None and not (bits.isdigit() and 32 <= int(bits) <= 64):
            raise ValueError(f"aw-bits={bits} is not a whole number from 32 to 64")
        sleep = {s: property_string.boolean(parts[f"enable-{s}"]) for s in ("s3", "s4")
                 if f"enable-{s}" in parts}  # fmt: skip
        return cls(re.sub(r"(\+pve\d+)?(\.pxe)?$", "", kind), viommu, int(bits) if bits else None, sleep)

    @property
    def is_q35(self) -> bool:
        """Whether the machine type belongs to the q35 family."""
        return "q35" in self.type

    @staticmethod
    def is_of_proxmox(running: str) -> bool:
        """Returns whether Proxmox VE has written this ``runningmachine``, and so the memory beside it.

        Proxmox VE adds its own revision to the type, even ``+pve0``. Debian's QEMU has no such types.
        """
        return re.search(r"\+pve\d+|\.pxe$", running) is not None


def memory_mib(text: str) -> int:
    """Parses a ``memory`` value, such as ``2048`` or ``current=2048``, into MiB. Raises ``ValueError``."""
    value = property_string.parse(text, "current").get("current", "")
    if not value.isdigit() or not 16 <= int(value) <= 4_178_944:
        raise InvalidValue(f"'{text}' is not an amount of memory").because(
            ErrorCode.OUT_OF_RANGE, minimum=16, maximum=4_178_944
        )
    return int(value)


_BOOTABLE = re.compile(r"(ide|sata|scsi|virtio|net|usb|hostpci)\d+")


def boot_order(text: str) -> tuple[str, ...]:
    """Parses a ``boot`` value. Raises ``ValueError``.

    Returns the device names for a value such as ``order=scsi0;net0``, and the single letters for a legacy
    value such as ``cdn``.
    """
    words = [word for word in re.split(r"[,;\s]+", text.removeprefix("order=")) if word]
    well_formed = text.startswith("order=") and not re.search(r"[,\s]\S", text)
    if words and not well_formed and all(_BOOTABLE.fullmatch(word) for word in words):
        raise ValueError(f"'{text}' is not a boot order; write order={';'.join(words)}")
    parts = property_string.parse(text, "legacy")
    if "order" in parts and len(parts) == 1:
        devices = tuple(word for word in parts["order"].split(";") if word)
        for name in devices:
            if not _BOOTABLE.fullmatch(name):
                raise ValueError(f"'{name}' is not a boot device; write for example scsi0 or net0")
        return devices
    letters = parts.get("legacy", "")
    if set(parts) != {"legacy"} or not re.fullmatch(r"[acdn]{1,4}", letters):
        raise ValueError(f"'{text}' is not a boot order")
    return tuple(letters)
