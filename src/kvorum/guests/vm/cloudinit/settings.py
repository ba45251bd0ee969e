"""Reads the settings for cloud-init from a guest's configuration."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from kvorum.core.ids import VolumeId
from kvorum.core.resolver import Resolver
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.cloud import INSTANCE_KEY, Instance, IpConfig, custom, ssh_keys

KEYS = frozenset({
    "cicustom", "cipassword", "citype", "ciupgrade", "ciuser", "name", "nameserver", "searchdomain",
    "sshkeys", INSTANCE_KEY,
})  # fmt: skip
"""The settings that affect the cloud-init drive.

The numbered settings ``ipconfigN`` and ``netN`` affect it too, but are listed in ``FAMILIES``.
"""
FAMILIES = ("ipconfig", "net")
SECTION = "special:cloudinit"
"""The section of a guest's configuration that records which settings are on the cloud-init drive."""
"""The placeholder that is shown instead of a password."""


@dataclass(frozen=True, slots=True)
class Card:
    """A network card of the guest, with its settings for cloud-init."""

    name: str
    mac: str
    addresses: IpConfig


@dataclass(frozen=True, slots=True)
class Cloud:
    """All cloud-init settings of a guest."""

    kind: str
    """The format of the cloud-init data (``citype``): ``nocloud`` or ``configdrive2``."""
    hostname: str
    user: str
    password_hash: str
    ssh_keys: tuple[str, ...]
    upgrade: bool
    cards: tuple[Card, ...]
    nameservers: tuple[str, ...]
    search_domains: tuple[str, ...]
    custom: Mapping[str, VolumeId]
    """The user's own files (``cicustom``) that replace generated ones. Keys are kinds, such as ``user``."""
    instance: Instance | None
    windows: bool

    @classmethod
    def of(cls, config: VmConfig) -> Cloud:
        """Read the settings from a configuration."""
        cards = [
            Card(f"eth{key[3:]}", nic.mac.lower(), IpConfig.parse(config.settings[f"ipconfig{key[3:]}"]))
            for key, nic in config.nics.items()
            if f"ipconfig{key[3:]}" in config.settings
        ]
        return cls(
            kind=config.text("citype", "configdrive2" if config.windows else "nocloud"),
            hostname=config.text("name", f"VM{config.vmid}"),
            user=config.text("ciuser"),
            password_hash=config.text("cipassword"),
            ssh_keys=ssh_keys(config.text("sshkeys")),
            upgrade=config.flag("ciupgrade", True),
            cards=tuple(cards),
            nameservers=tuple(config.text("nameserver").split()),
            search_domains=tuple(config.text("searchdomain").split()),
            custom=custom(config.text("cicustom")) if "cicustom" in config.settings else {},
            instance=Instance.parse(text) if (text := config.text(INSTANCE_KEY)) else None,
            windows=config.windows,
        )

    @property
    def is_static(self) -> bool:
        """Whether the guest has fixed addresses, and learns no name server by DHCP."""
        modes = {mode for card in self.cards for mode in (card.addresses.ip, card.addresses.ip6)}
        return bool(modes - {"", "auto"}) and "dhcp" not in modes and "network" not in self.custom

    def with_default(self, node: Resolver) -> Cloud:
        """Returns the settings with the node's name servers and domains, if the guest sets neither."""
        if self.nameservers or self.search_domains:
            return self
        return replace(self, nameservers=node.servers, search_domains=node.domains)


def affects_drive(key: str) -> bool:
    """Returns whether a setting is one from which the cloud-init drive is generated."""
    return key in KEYS or (key.rstrip("0123456789") in FAMILIES and key[-1].isdigit())


def current_settings(config: VmConfig) -> dict[str, str]:
    """Returns the current values of the settings that affect the guest's cloud-init drive."""
    return {key: value for key, value in config.settings.items() if affects_drive(key)}


def written_settings(config: VmConfig) -> Mapping[str, str]:
    """Returns the settings that the cloud-init drive was last written with."""
    return {key: setting.value for key, setting in config.document.settings(SECTION).items()}
