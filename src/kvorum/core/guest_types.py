"""Names the two types of guests. A guest's type is the folder that has its configuration."""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Mapping
from enum import Enum
from typing import Literal

ApiName = Literal["qemu", "lxc"]
_CONTAINER_KEY = re.compile(r"(?:^\ufeff?|[\r\n])[ \t]*(?:rootfs|mp\d{1,3}|hostname|unprivileged)[ \t]*:")
"""Matches a setting that no VM has. A container may lack its root, after a failover without that volume."""
CONFIG_PATH = re.compile(r"nodes/(?P<node>[^/]+)/(?P<folder>qemu-server|lxc)/(?P<vmid>\d+)\.conf")
"""Matches the path of a guest's configuration below /etc/pve."""
FIREWALL_FILE = "firewall/{vmid}.fw"
"""The path of the firewall rules of a guest of either type."""
DEFAULTS_FILE = "firewall/defaults"
"""Says what missing values in the firewall's settings mean. ``workflows.upgrade`` has the old meaning."""
OLD_DEFAULTS, TODAYS_DEFAULTS = "0.6\n", "0.7\n"


class GuestType(Enum):
    """A type of guest, with the words that stand for it."""

    VM = "qemu-server", "qemu", "vm", "VM", "qm", "qm"
    CONTAINER = "lxc", "lxc", "ct", "CT", "pct", "vz"

    def __init__(self, folder: str, api: ApiName, prefix: str, noun: str, command: str, tasks: str) -> None:
        self.folder = folder
        """The folder with a node's configurations."""
        self.api: ApiName = api
        """The name in the API's paths and rows, and in the names of backups."""
        self.prefix = prefix
        """The name in HA's resources and on a backup server, as in ``vm:100``."""
        self.noun = noun
        """The name in messages, as in ``VM 100``."""
        self.command = command
        self.tasks = tasks
        """The start of the tasks' types, as in ``qmstart``."""

    @classmethod
    def of_path(cls, path: str) -> GuestType:
        """Returns the type of the guest whose configuration is at ``path``."""
        return cls.CONTAINER if path.rpartition("/")[0].endswith(f"/{cls.CONTAINER.folder}") else cls.VM

    @classmethod
    def of_text(cls, text: str) -> GuestType:
        """Returns the type of a configuration that has no path, as in a restore point."""
        return cls.CONTAINER if _CONTAINER_KEY.search(text) else cls.VM

    @classmethod
    def of_id(cls, guests: Mapping[str, str], vmid: int | str | None) -> GuestType:
        """Returns a guest's type. ``guests`` is the result of ``Store.guests``. A free id is a VM's."""
        return cls.of_path(guests.get(str(vmid), ""))

    @classmethod
    def among[Id: (int, str)](cls, containers: Container[Id], vmid: Id) -> GuestType:
        """Returns a guest's type, given the ids of all containers."""
        return cls.CONTAINER if vmid in containers else cls.VM

    @property
    def content(self) -> Literal["images", "rootdir"]:
        """The content that a storage must allow for a guest's volumes."""
        return "images" if self is GuestType.VM else "rootdir"

    @property
    def disk_command(self) -> str:
        """The words before ``resize``, ``rescan``, ``leftovers`` and ``cleanup``."""
        return "qm disk" if self is GuestType.VM else "pct"

    @property
    def other(self) -> str:
        """The noun for another guest of unknown type, in a message about a guest of this type."""
        return "VM" if self is GuestType.VM else "guest"

    def label(self, vmid: int | str) -> str:
        """Returns a guest's name in messages, such as ``CT 100``."""
        return f"{self.noun} {vmid}"

    def timeline(self, vmid: int | str) -> str:
        """Returns the command that lists a guest's earlier states."""
        return f"{self.command} timeline {vmid}"

    def go_back(self, vmid: int | str) -> str:
        """Returns the command that starts a guest from the earlier state ``ID``."""
        return f"{self.timeline(vmid)} --go-back ID"

    def config_folder(self, node: str) -> str:
        """Returns the folder with a node's configurations of this type."""
        return f"nodes/{node}/{self.folder}"

    def config_path(self, node: str, vmid: int) -> str:
        """Returns the path of a guest's configuration on a node."""
        return f"nodes/{node}/{self.folder}/{vmid}.conf"


def named[Id: (int, str)](vmids: Iterable[Id], containers: Container[Id]) -> str:
    """Returns a text such as ``VM 100, 101 and CT 200``."""
    by_type: dict[GuestType, list[str]] = {type: [] for type in GuestType}
    for vmid in vmids:
        by_type[GuestType.among(containers, vmid)].append(str(vmid))
    return " and ".join(f"{type.noun} {', '.join(ids)}" for type, ids in by_type.items() if ids)


def common_noun[Id: (int, str)](vmids: Iterable[Id], containers: Container[Id]) -> str:
    """Returns the noun that fits all these guests: ``VM``, or ``guest`` if a container is among them."""
    return "guest" if any(vmid in containers for vmid in vmids) else "VM"
