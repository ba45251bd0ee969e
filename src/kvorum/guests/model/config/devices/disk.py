"""Parses a guest's drives: disks, CD drives, firmware volumes and TPM volumes.

Also parses sizes such as ``4G``.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import unquote

from kvorum.core import property_string
from kvorum.core.ids import VolumeId
from kvorum.core.memo import TextMemo

BUSES = {"ide": 4, "sata": 6, "scsi": 31, "virtio": 16}
STATE_DISKS = ("efidisk0", "tpmstate0")
"""The keys of the two volumes that are not on a bus. They hold the UEFI variables and the TPM's state."""
TPM_BYTES = 4 << 20

_DISK_KEYS = frozenset(
    [
        "aio",
        "backup",
        "bps",
        "bps_max_length",
        "bps_rd",
        "bps_rd_length",
        "bps_rd_max_length",
        "bps_wr",
        "bps_wr_length",
        "bps_wr_max_length",
        "cache",
        "detect_zeroes",
        "discard",
        "format",
        "import-from",
        "iops",
        "iops_max",
        "iops_max_length",
        "iops_rd",
        "iops_rd_length",
        "iops_rd_max",
        "iops_rd_max_length",
        "iops_wr",
        "iops_wr_length",
        "iops_wr_max",
        "iops_wr_max_length",
        "iothread",
        "mbps",
        "mbps_max",
        "mbps_rd",
        "mbps_rd_max",
        "mbps_wr",
        "mbps_wr_max",
        "media",
        "model",
        "product",
        "queues",
        "replicate",
        "rerror",
        "ro",
        "scsiblock",
        "serial",
        "shared",
        "size",
        "snapshot",
        "ssd",
        "vendor",
        "volume",
        "werror",
        "wwn",
        "file",
    ]
)
_STATE_KEYS = {
    "efidisk0": ("efitype", "format", "import-from", "ms-cert", "pre-enrolled-keys", "size"),
    "tpmstate0": ("format", "import-from", "size", "version"),
}
_ONLY_STATE = frozenset(key for keys in _STATE_KEYS.values() for key in keys) - _DISK_KEYS
_CHOICES: Mapping[str, tuple[str, ...]] = {
    "cache": ("none", "writethrough", "writeback", "unsafe", "directsync"),
    "aio": ("native", "threads", "io_uring"),
    "discard": ("ignore", "on"),
    "media": ("cdrom", "disk"),
    "format": ("raw", "qcow2", "vmdk", "qcow", "qed", "cloop"),
    "rerror": ("ignore", "report", "stop"),
    "werror": ("enospc", "ignore", "report", "stop"),
    "efitype": ("2m", "4m"),
    "ms-cert": ("2011", "2023", "2023w", "2023k"),
    "version": ("v1.2", "v2.0"),
}
_FLAGS = frozenset(
    {"iothread", "ssd", "ro", "backup", "replicate", "shared", "snapshot", "detect_zeroes",
     "pre-enrolled-keys"}
)  # fmt: skip
_MAX_IDENTITY_BYTES = {"serial": 20, "model": 40, "vendor": 8, "product": 16}
"""The maximum length in bytes of each string that a disk reports to its guest, after percent-decoding."""
THROTTLES = frozenset(name for name in _DISK_KEYS if name.startswith(("bps", "iops", "mbps")))
"""The names of a disk's I/O limits. Values are whole numbers, but ``mbps`` limits may have a fraction."""
_SIZE_WITH_UNIT = re.compile(r"(\d+(?:\.\d+)?)\s*([KMGTkmgt])(?:i?[Bb])?")
_UNITS = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}


@dataclass(frozen=True, slots=True)
class Disk:
    """A drive of a guest. It can refer to an existing volume, be an empty CD drive, or request a new disk."""

    file: str
    """The drive's medium: a volume (``STORAGE:NAME``) or an absolute path.

    ``STORAGE:SIZE_IN_GIB`` requests a new disk. ``none`` and ``cdrom`` both mean an empty drive.
    """
    options: Mapping[str, str]

    @classmethod
    def parse(cls, text: str) -> Disk:
        """Parse ``FILE,key=value,…``. Raises ``ValueError`` only if ``FILE`` is missing or invalid.

        The options are validated separately, by ``check``. This way, callers can find a drive's volume even
        if an option is invalid.
        """
        return _DISKS.of(text)

    @classmethod
    def _parse(cls, text: str) -> Disk:
        file, options = "", {}
        for key, value in property_string.parts(text):
            if not file and key in ("", "file", "volume"):
                file = value
            else:
                options[key or value] = value if key else ""
        if not file:
            raise ValueError(f"'{text}' is not a volume")
        if not file.startswith("/") and file not in ("none", "cdrom"):
            VolumeId.parse(file)
        return cls(file, options)

    def check(self) -> None:
        """Raise ``ValueError`` if an option is wrong."""
        if (volume := self.volume) and (size := _SIZE_WITH_UNIT.fullmatch(volume.name)):
            gib = parse_size(size[1] + size[2].upper()) / (1 << 30)
            raise ValueError(
                f"'{volume}': write the size of a new disk in GiB, without a unit: {volume.storage}:{gib:g}"
            )
        for key, value in self.options.items():
            if not value:
                raise ValueError(f"'{key}' in '{self}' needs the form key=value")
            if key not in _DISK_KEYS and key not in _ONLY_STATE:
                raise ValueError(
                    f"'{key}' is not an option of a disk; known: {', '.join(sorted(_DISK_KEYS))}"
                )
            if key in _CHOICES and value not in _CHOICES[key]:
                raise ValueError(f"{key}={value}: choose one of {', '.join(_CHOICES[key])}")
            if key in _FLAGS:
                property_string.boolean(value)
            form = r"\d+(\.\d+)?" if key.startswith("mbps") else r"\d+"
            if key in THROTTLES and not re.fullmatch(form, value):
                raise ValueError(f"{key}={value} is not a number of 0 or more")
            _check_identity_and_queues(key, value)
        if "size" in self.options:
            parse_size(self.options["size"])

    def __str__(self) -> str:
        return ",".join([self.file, *(f"{k}={v}" if v else k for k, v in self.options.items())])

    @property
    def is_cdrom(self) -> bool:
        """Whether this is a CD drive."""
        return self.options.get("media") == "cdrom"

    @property
    def volume(self) -> VolumeId | None:
        """The id of the drive's volume, or ``None`` if the drive is a path or is empty."""
        return None if self.file.startswith("/") or ":" not in self.file else _VOLUMES.of(self.file)

    @property
    def new_size_gib(self) -> float | None:
        """The size in GiB if ``file`` asks for a new disk (``STORAGE:SIZE_IN_GIB``)."""
        volume = self.volume
        match = re.fullmatch(r"\d+(\.\d+)?", volume.name) if volume else None
        return float(match[0]) if match else None

    @property
    def size_bytes(self) -> int | None:
        """The drive's ``size`` option in bytes, or ``None`` if the option is missing or invalid."""
        try:
            return parse_size(self.options["size"]) if "size" in self.options else None
        except ValueError:
            return None

    def flag(self, name: str, default: bool = False) -> bool:
        """Returns a boolean option, or ``default`` if the option is missing or invalid."""
        try:
            return property_string.boolean(self.options[name]) if name in self.options else default
        except ValueError:
            return default

    def decoded_option(self, name: str) -> str:
        """Returns the percent-decoded value of an option such as ``serial``; empty if it is not set."""
        return unquote(self.options.get(name, ""))

    def with_volume(self, volume: VolumeId, size_bytes: int) -> Disk:
        """Returns a copy of the drive with this volume and size. Drops ``format`` and ``import-from``."""
        options = {k: v for k, v in self.options.items() if k not in ("size", "format", "import-from")}
        return Disk(str(volume), {**options, "size": render_size(size_bytes)})


# Each snapshot repeats the guest's drives, and each change reads them many times.
_DISKS, _VOLUMES = TextMemo(Disk._parse), TextMemo(VolumeId.parse)


def _check_identity_and_queues(key: str, value: str) -> None:
    """Check ``serial``, ``model``, ``vendor``, ``product``, ``wwn`` and ``queues``. Raises ``ValueError``."""
    if key in _MAX_IDENTITY_BYTES:
        decoded = unquote(value)
        if (
            not 1 <= len(decoded.encode()) <= _MAX_IDENTITY_BYTES[key]
            or not decoded.isprintable()
            or "," in decoded
        ):
            raise ValueError(
                f"{key}={value} is not valid; use 1 to {_MAX_IDENTITY_BYTES[key]} printable bytes "
                "without a comma"
            )
    if key == "wwn" and not re.fullmatch(r"0x[0-9a-fA-F]{16}", value):
        raise ValueError(f"wwn={value} is not a World Wide Name; write 0x and 16 hexadecimal digits")
    if key == "queues" and not (value.isdigit() and 2 <= int(value) <= 256):
        raise ValueError(f"queues={value} is not a whole number from 2 to 256")


def bus_disk(text: str) -> Disk:
    """Parse and check an IDE, SATA, SCSI or VirtIO drive. Raises ``ValueError`` if it is invalid.

    Options that exist only for ``efidisk0`` or ``tpmstate0`` are refused.
    """
    disk = Disk.parse(text)
    disk.check()
    for key in disk.options:
        if key in _ONLY_STATE:
            raise ValueError(f"'{key}' is not an option of a disk; known: {', '.join(sorted(_DISK_KEYS))}")
    return disk


def state_disk(family: str, text: str) -> Disk:
    """Parse and check the volume of ``efidisk0`` or ``tpmstate0``. Raises ``ValueError``."""
    disk = Disk.parse(text)
    disk.check()
    for key in disk.options:
        if key not in _STATE_KEYS[family]:
            raise ValueError(f"'{key}' is not an option of {family}; known: {', '.join(_STATE_KEYS[family])}")
    return disk


def parse_size(text: str) -> int:
    """Convert ``4G``, ``512M``, ``1.5G`` or plain bytes to bytes. Raises ``ValueError``."""
    match = re.fullmatch(r"(\d+(?:\.\d+)?)([KMGT]?)", text)
    if not match:
        raise ValueError(f"'{text}' is not a size; write a number, then K, M, G or T")
    return int(float(match[1]) * _UNITS[match[2]])


def render_size(size_bytes: int) -> str:
    """Formats a size as ``4G`` or ``1536M``, for example. Uses the largest unit that gives a whole number."""
    for unit in ("T", "G", "M", "K"):
        if size_bytes and size_bytes % _UNITS[unit] == 0:
            return f"{size_bytes // _UNITS[unit]}{unit}"
    return str(size_bytes)
