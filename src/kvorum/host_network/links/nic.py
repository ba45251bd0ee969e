"""Parses the settings of a guest's network cards, such as ``net0``."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from kvorum.core import property_string
from kvorum.core.memo import TextMemo

NIC_MODELS = {
    "virtio": "virtio-net-pci",
    "e1000": "e1000",
    "e1000-82540em": "e1000-82540em",
    "e1000-82544gc": "e1000-82544gc",
    "e1000-82545em": "e1000-82545em",
    "e1000e": "e1000e",
    "rtl8139": "rtl8139",
    "vmxnet3": "vmxnet3",
    "ne2k_isa": "ne2k_isa",
    "ne2k_pci": "ne2k_pci",
    "pcnet": "pcnet",
    "i82551": "i82551",
    "i82557b": "i82557b",
    "i82559er": "i82559er",
}
_NIC_KEYS = ("bridge", "firewall", "link_down", "macaddr", "model", "mtu", "queues", "rate", "tag", "trunks")
_MAC_OTHER_NOTATIONS = re.compile(
    r"(?:[0-9A-F]{2}-){5}[0-9A-F]{2}|[0-9A-F]{4}(?:\.[0-9A-F]{4}){2}|[0-9A-F]{12}"
)
"""Other notations of a MAC address: ``BC-24-11-00-00-01``, ``BC24.1100.0001`` and ``BC2411000001``."""
_MAC = re.compile(r"[0-9A-F]{2}(?::[0-9A-F]{2}){5}")
_BRIDGE = re.compile(r"[-_.\w]{1,15}")


@dataclass(frozen=True, slots=True)
class Nic:
    """A network card. Without a bridge, it uses QEMU's user networking (NAT)."""

    model: str
    mac: str
    """The MAC address in upper case; empty if none is assigned yet."""
    bridge: str | None
    options: Mapping[str, str]

    @classmethod
    def parse(cls, text: str) -> Nic:
        """Parse ``MODEL=MAC,bridge=…`` or ``model=…,macaddr=…``; raises ``ValueError``."""
        parts = property_string.parse(text, "model")
        model, mac = parts.pop("model", ""), parts.pop("macaddr", "")
        for name in NIC_MODELS.keys() & parts.keys():
            model, mac = name, parts.pop(name)
        for key in parts:
            if key not in _NIC_KEYS:
                raise ValueError(f"'{key}' is not an option of a network card; known: {', '.join(_NIC_KEYS)}")
        if not model:
            raise ValueError("the model of the network card is missing; write virtio,bridge=BRIDGE")
        if model not in NIC_MODELS:
            raise ValueError(f"'{model}' is not a model of a network card; known: {', '.join(NIC_MODELS)}")
        return cls.checked(model, mac, parts)

    @classmethod
    def checked(
        cls, model: str, mac: str, options: Mapping[str, str], mtus: tuple[int, int] = (1, 65520)
    ) -> Nic:
        """Returns a card with these options, which may include ``bridge``. Raises ``ValueError``."""
        mac, parts = mac.upper(), dict(options)
        if _MAC_OTHER_NOTATIONS.fullmatch(mac):
            mac = ":".join(re.findall(r"[0-9A-F]{2}", re.sub(r"[.-]", "", mac)))
        if mac and (not _MAC.fullmatch(mac) or int(mac[:2], 16) & 1):
            raise ValueError(
                f"'{mac}' is not a unicast MAC address; write six pairs such as BC:24:11:00:00:01"
            )
        bridge = parts.pop("bridge", None)
        if bridge is not None and not _BRIDGE.fullmatch(bridge):
            raise ValueError(f"'{bridge}' is not a bridge name; use up to 15 letters, digits, '-', '_', '.'")
        for key, low, high in (("mtu", *mtus), ("queues", 0, 64), ("tag", 1, 4094)):
            if key in parts and not (parts[key].isdigit() and low <= int(parts[key]) <= high):
                raise ValueError(f"{key}={parts[key]} is not a whole number from {low} to {high}")
        for key in ("link_down", "firewall"):
            if key in parts:
                property_string.boolean(parts[key])
        nic = cls(model, mac, bridge, parts)
        _ = nic.trunks, nic.rate_bytes_s
        return nic

    def __str__(self) -> str:
        head = f"{self.model}={self.mac}" if self.mac else self.model
        bridge = [f"bridge={self.bridge}"] if self.bridge else []
        return ",".join([head, *bridge, *(f"{key}={value}" for key, value in sorted(self.options.items()))])

    @property
    def link_down(self) -> bool:
        """Whether the cable is unplugged."""
        return property_string.boolean(self.options.get("link_down", "0"))

    @property
    def tag(self) -> int:
        """The VLAN that the guest sees untagged; 0 if none is set."""
        return int(self.options.get("tag", "0"))

    @property
    def trunks(self) -> tuple[tuple[int, int], ...]:
        """The guest's tagged VLANs, as inclusive ranges of ids. An invalid range raises ``ValueError``."""
        return _TRUNKS.of(self.options.get("trunks", ""))

    @property
    def rate_bytes_s(self) -> int:
        """The card's bandwidth limit in each direction; 0 for no limit. Raises ``ValueError``."""
        text = self.options.get("rate", "0")
        if not re.fullmatch(r"\d{1,6}(\.\d{1,6})?", text):
            raise ValueError(f"rate={text} is not a rate in megabytes per second; write for example 12.5")
        return int(float(text) * 1_000_000)

    @property
    def queues(self) -> int:
        """The number of queues that the card and its tap device use. Only virtio cards can have several."""
        return max(1, int(self.options.get("queues", "0"))) if self.model == "virtio" else 1

    def with_mac(self, mac: str) -> Nic:
        """Returns a copy of the card with this MAC address."""
        return Nic(self.model, mac, self.bridge, self.options)


def _parse_trunks(text: str) -> tuple[tuple[int, int], ...]:
    ranges = []
    for word in filter(None, text.split(";")):
        first, dash, last = word.partition("-")
        last = last if dash else first
        if not (first.isdigit() and last.isdigit() and 1 <= int(first) <= int(last) <= 4094):
            raise ValueError(f"trunks: '{word}' is not a VLAN or a range of VLANs; write for example 2;10-20")
        ranges.append((int(first), int(last)))
    return tuple(ranges)


_TRUNKS = TextMemo(_parse_trunks)
