"""Checks the settings for cloud-init: addresses, SSH keys, snippets and names."""

from __future__ import annotations

import re
from dataclasses import dataclass
from urllib.parse import unquote

from kvorum.core import property_string
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config.values import check_address, check_interface, check_known_keys
from kvorum.guests.model.credentials import public_keys
from kvorum.storage.names import content

INSTANCE_KEY = "kvorum-instance-id"
CUSTOM = ("meta", "network", "user", "vendor")
_INSTANCE = re.compile(r"([A-Za-z0-9][A-Za-z0-9._:-]{0,127})(?:,settings=([0-9a-f]{16}))?")


@dataclass(frozen=True, slots=True)
class IpConfig:
    """The addresses of one network card. ``ip`` is an address with its prefix, ``dhcp``, or empty."""

    ip: str
    gateway: str
    ip6: str
    """The IPv6 address with its prefix, ``dhcp``, ``auto`` (router advertisements, SLAAC), or empty."""
    gateway6: str

    @classmethod
    def parse(cls, text: str) -> IpConfig:
        """Parse ``ip=…,gw=…,ip6=…,gw6=…``; raises ``ValueError``."""
        parts = property_string.parse(text)
        check_known_keys(parts, "ipconfig", ("ip", "gw", "ip6", "gw6"))
        for key, version, words in (("ip", 4, ("dhcp",)), ("ip6", 6, ("dhcp", "auto"))):
            gateway = {"ip": "gw", "ip6": "gw6"}[key]
            if key in parts and parts[key] not in words:
                check_interface(key, parts[key], version)
            elif gateway in parts:
                raise ValueError(f"{gateway}={parts[gateway]} needs a static address in {key}")
            if gateway in parts:
                check_address(gateway, parts[gateway], version)
        return cls(parts.get("ip", ""), parts.get("gw", ""), parts.get("ip6", ""), parts.get("gw6", ""))


@dataclass(frozen=True, slots=True)
class Instance:
    """A stored instance id; see ``cloudinit/instance.py``."""

    id: str
    settings: str = ""
    """The start of the hash of the data for which the id counts. It is empty until the drive is written."""

    @classmethod
    def parse(cls, text: str) -> Instance:
        """Parse ``ID`` or ``ID,settings=HASH``; raises ``ValueError``."""
        if not (match := _INSTANCE.fullmatch(text)):
            raise ValueError(f"'{text}' is not an instance id")
        return cls(match[1], match[2] or "")

    def __str__(self) -> str:
        return f"{self.id},settings={self.settings}" if self.settings else self.id


def ssh_keys(text: str) -> tuple[str, ...]:
    """Returns the public keys in the percent-encoded setting ``sshkeys``. Raises ``ValueError``.

    A key may be preceded by options, as in an authorized_keys file (sshd(8)).
    """
    if "\n" in text.strip():
        raise ValueError("it contains a line break; write %0A instead, and percent-encode the rest too")
    return public_keys(unquote(text))


def custom(text: str) -> dict[str, VolumeId]:
    """Parse ``cicustom``, and return its snippet volumes by kind, such as ``user`` or ``network``.

    Raises ``ValueError``.
    """
    parts = property_string.parse(text)
    check_known_keys(parts, "cicustom", CUSTOM)
    volumes = {key: VolumeId.parse(value) for key, value in parts.items()}
    for key, volume in volumes.items():
        if content(volume) != "snippets":
            raise ValueError(f"{key}={volume} is not a snippet; write STORAGE:snippets/NAME")
    return volumes
