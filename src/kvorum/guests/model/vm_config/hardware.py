"""Parses the settings for RNG, watchdog, sound, NUMA nodes, SMBIOS and USB.

Each class parses a property string. An invalid string raises ``ValueError`` with a one-sentence message.
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Mapping
from dataclasses import dataclass

from kvorum.core import plain_text, property_string
from kvorum.core.plain_text import stripped
from kvorum.guests.model.config.values import check_known_keys, one_of, whole_number

_SET = re.compile(r"\d+(?:-\d+)?")
_MAX_CPU = 8191


MAPPING_NAME = r"[A-Za-z][A-Za-z0-9_-]+"


def mapping_name(text: str) -> str:
    """Returns the name of a mapping. Raises ``ValueError`` if it can't be one."""
    if not re.fullmatch(MAPPING_NAME, text):
        raise ValueError(
            f"'{text}' is not a mapping's name; write a letter, then letters, digits, '-' or '_'"
        )
    return text


def numbers(text: str, separator: str = ",") -> frozenset[int]:
    """Parses a list of numbers and ranges, such as ``0-3,7``, into a set. Raises ``ValueError``."""
    result: set[int] = set()
    for word in filter(None, map(stripped, text.split(separator))):
        if not _SET.fullmatch(word):
            raise ValueError(f"'{word}' in '{text}' is neither a number nor a range such as 0-3")
        first, _, last = word.partition("-")
        low, high = int(first), int(last or first)
        if low > high or high > _MAX_CPU:
            raise ValueError(
                f"'{word}' in '{text}' is not a range; write the smaller number first, and {_MAX_CPU} at most"
            )
        result.update(range(low, high + 1))
    return frozenset(result)


@dataclass(frozen=True, slots=True)
class Rng:
    """A guest's random number generator.

    It supplies at most ``max_bytes`` every ``period_ms``. If ``max_bytes`` is 0, there is no limit.
    """

    source: str
    max_bytes: int
    period_ms: int

    @classmethod
    def parse(cls, text: str) -> Rng:
        """Parse ``SOURCE,max_bytes=…,period=…``; raises ``ValueError``."""
        parts = property_string.parse(text, "source")
        check_known_keys(parts, "rng0", ("source", "max_bytes", "period"))
        source = one_of(parts, "source", "", ("/dev/urandom", "/dev/random", "/dev/hwrng"))
        max_bytes, period_ms = whole_number(parts, "max_bytes", 0), whole_number(parts, "period", 1)
        return cls(source, 1024 if max_bytes is None else max_bytes, period_ms or 1000)


@dataclass(frozen=True, slots=True)
class Watchdog:
    """A watchdog device, and what QEMU does when the guest stops resetting its timer."""

    model: str
    action: str

    @classmethod
    def parse(cls, text: str) -> Watchdog:
        """Parse ``MODEL,action=…``; raises ``ValueError``."""
        parts = property_string.parse(text, "model")
        check_known_keys(parts, "watchdog", ("model", "action"))
        model = one_of(parts, "model", "i6300esb", ("i6300esb", "ib700"))
        actions = ("reset", "shutdown", "poweroff", "pause", "debug", "none")
        return cls(model, one_of(parts, "action", "reset", actions))


@dataclass(frozen=True, slots=True)
class Audio:
    """A sound card, and the back end that plays its sound."""

    device: str
    driver: str

    @classmethod
    def parse(cls, text: str) -> Audio:
        """Parse ``device=…,driver=…``; raises ``ValueError``."""
        parts = property_string.parse(text)
        check_known_keys(parts, "audio0", ("device", "driver"))
        device = one_of(parts, "device", "", ("ich9-intel-hda", "intel-hda", "AC97"))
        return cls(device, one_of(parts, "driver", "spice", ("spice", "none")))


@dataclass(frozen=True, slots=True)
class SpiceEnhancements:
    """Extra features for SPICE clients."""

    folder_sharing: bool = False
    """Whether the guest can access a folder of the client by WebDAV."""
    video_streaming: str = ""
    """Which parts of the screen are sent as video: ``off``, ``all``, ``filter``, or empty for the default."""

    @classmethod
    def parse(cls, text: str) -> SpiceEnhancements:
        """Parse ``foldersharing=…,videostreaming=…``; raises ``ValueError``."""
        parts = property_string.parse(text)
        check_known_keys(parts, "spice_enhancements", ("foldersharing", "videostreaming"))
        streaming = ""
        if "videostreaming" in parts:
            streaming = one_of(parts, "videostreaming", "off", ("off", "all", "filter"))
        return cls(property_string.boolean(parts.get("foldersharing", "0")), streaming)


@dataclass(frozen=True, slots=True)
class NumaNode:
    """One NUMA node of the guest: its CPUs, its memory, and the host nodes that provide the memory."""

    cpus: frozenset[int]
    memory_mib: int
    host_nodes: frozenset[int]
    policy: str

    @classmethod
    def parse(cls, text: str) -> NumaNode:
        """Parse ``cpus=0-1;4,memory=…,hostnodes=…,policy=…``; raises ``ValueError``."""
        parts = property_string.parse(text)
        check_known_keys(parts, "a NUMA node", ("cpus", "memory", "hostnodes", "policy"))
        if "cpus" not in parts or "memory" not in parts:
            raise ValueError(f"'{text}' needs cpus and memory; write for example cpus=0-1,memory=1024")
        policy = one_of(parts, "policy", "preferred", ("preferred", "bind", "interleave"))
        hosts = numbers(parts["hostnodes"], ";") if "hostnodes" in parts else frozenset()
        if "policy" in parts and not hosts:
            raise ValueError(f"'{text}' has a policy but no hostnodes; add hostnodes, or remove the policy")
        return cls(numbers(parts["cpus"], ";"), whole_number(parts, "memory", 1) or 0, hosts, policy)


_SMBIOS_TEXTS = ("manufacturer", "product", "version", "serial", "sku", "family")
_UUID = re.compile(r"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")


@dataclass(frozen=True, slots=True)
class Smbios:
    """The system information that the guest sees (SMBIOS type 1).

    ``fields`` has the same order as the setting ``smbios1``.
    """

    fields: Mapping[str, str]

    @classmethod
    def parse(cls, text: str) -> Smbios:
        """Parse ``uuid=…,serial=…``. Raises ``ValueError``.

        With ``base64=1``, all values except the UUID are decoded from base64.
        """
        parts = property_string.parse(text, "uuid")
        check_known_keys(parts, "smbios1", ("uuid", *_SMBIOS_TEXTS, "base64"))
        encoded = property_string.boolean(parts.pop("base64", "0"))
        if "uuid" in parts and not _UUID.fullmatch(parts["uuid"]):
            raise ValueError(f"'{parts['uuid']}' is not a UUID")
        if encoded:
            parts = {k: v if k == "uuid" else _decoded(k, v) for k, v in parts.items()}
        return cls(parts)


def _decoded(key: str, value: str) -> str:
    """Decode base64 that holds UTF-8 or Windows-1252 text. The base64 padding may be missing."""
    try:
        data = base64.b64decode(value.rstrip("=") + "=" * (-len(value.rstrip("=")) % 4), validate=True)
        return plain_text.readable(data.decode("utf-8", "surrogateescape"))
    except binascii.Error:
        raise ValueError(f"{key}={value} is not valid base64, although base64=1 is set") from None


_USB_ID = re.compile(r"(?:0x)?([0-9A-Fa-f]{4}):(?:0x)?([0-9A-Fa-f]{4})")
_USB_PORT = re.compile(r"(\d+)-(\d+(?:\.\d+)*)")


@dataclass(frozen=True, slots=True)
class Usb:
    """A USB device of a guest.

    It is one of three things: a device of the host, the name of a resource mapping, or a SPICE channel that
    redirects a device of the client. A device of the host is selected by its vendor and product id, or by its
    port.
    """

    host: str
    """The ``host`` property as written in the configuration; empty if ``mapping`` is set instead."""
    ids: str = ""
    """The device's ``VENDOR:PRODUCT`` id in lower-case hex; empty if the device is not selected by id."""
    port: str = ""
    """The host's USB port as ``BUS-PORT``, as in sysfs; empty if the device is selected in another way."""
    mapping: str = ""
    spice: bool = False

    @classmethod
    def parse(cls, text: str) -> Usb:
        """Parse ``host=…,usb3=…`` or ``mapping=…``; raises ``ValueError``."""
        parts = property_string.parse(text, "host")
        check_known_keys(parts, "usb", ("host", "mapping", "usb3"))
        if ("host" in parts) == ("mapping" in parts):
            raise ValueError(f"'{text}' needs either host or mapping, not both")
        property_string.boolean(parts.get("usb3", "0"))  # only validated: all ports are USB 3
        if "mapping" in parts:
            return cls("", mapping=mapping_name(parts["mapping"]))
        host = parts["host"]
        if host.lower() == "spice":
            return cls(host, spice=True)
        if ids := _USB_ID.fullmatch(host):
            return cls(host, ids=f"{ids[1]}:{ids[2]}".lower())
        if _USB_PORT.fullmatch(host):
            return cls(host, port=host)
        raise ValueError(f"host={host} is not a USB device; write VENDOR:PRODUCT, BUS-PORT or spice")


HOTPLUG = ("network", "disk", "cpu", "memory", "usb", "cloudinit")


def hotplug(text: str) -> frozenset[str]:
    """Parses a ``hotplug`` value into the kinds of devices that can be hotplugged. Raises ``ValueError``."""
    if text in ("0", "1"):
        return frozenset({"network", "disk", "usb"}) if text == "1" else frozenset()
    words = frozenset(filter(None, map(stripped, text.replace(";", ",").split(","))))
    if unknown := sorted(words - set(HOTPLUG)):
        raise ValueError(f"'{unknown[0]}' can't be hotplugged; choose from {', '.join(HOTPLUG)}")
    return words
