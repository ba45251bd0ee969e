"""Lists all settings that a container's configuration may have."""

from __future__ import annotations

import re
from dataclasses import replace
from functools import partial

from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.schema import (
    BOOLEAN,
    COMMON,
    NAME,
    TEXT,
    Option,
    Schema,
    choice,
    drive,
    integer,
    number,
    pattern,
    property_option,
)
from kvorum.guests.model.container_config import environment
from kvorum.guests.model.container_config.cards import Card
from kvorum.guests.model.container_config.host_access import Device, Features
from kvorum.guests.model.container_config.mounts import ROOT, Mount

LOCKS = (
    "backup", "clone", "create", "destroyed", "disk", "fstrim", "migrate", "mounted", "rollback", "snapshot",
    "snapshot-delete",
)  # fmt: skip
SYSTEMS = (
    "debian", "devuan", "ubuntu", "centos", "fedora", "opensuse", "archlinux", "alpine", "gentoo", "nixos",
    "unmanaged",
)  # fmt: skip
"""The values of ``ostype``."""

_OPTIONS = {
    **COMMON,
    **dict.fromkeys(("console", "debug", "unprivileged"), BOOLEAN),
    "arch": choice("amd64", "i386", "arm64", "armhf", "riscv32", "riscv64"),
    "cmode": choice("shell", "console", "tty"),
    "cores": integer(1, 8192),
    # Telmate's provider crashes unless the API shows this number as a text.
    "cpulimit": replace(number(0, 8192), show=lambda text: str(float(text)).removesuffix(".0")),
    "cpuunits": integer(0, 500_000),
    "entrypoint": TEXT,
    "env": Option(
        environment.parse,
        r"NAME=VALUE, separated by NUL or \0",
        lambda text: environment.render(environment.parse(text)),
        lambda text: environment.render(environment.parse(text), "\0"),
    ),
    "features": property_option(
        Features.parse, "nesting, keyctl, fuse, mknod and force_rw_sys with =1 or =0, and mount=TYPE;TYPE"
    ),
    "hostname": NAME,
    "lock": choice(*LOCKS),
    "memory": integer(16),
    "ostype": choice(*SYSTEMS),
    ROOT: Option(partial(Mount.parse, ROOT), "STORAGE:GIB for a new volume, or STORAGE:VOLUME", drive),
    "swap": integer(0),
    "timezone": pattern(r"[A-Za-z0-9_+-]+(?:/[A-Za-z0-9_+-]+)*", "host, or a zone such as Europe/Berlin"),
    "tty": integer(0, 6),
}
_MOUNT_POINT = "STORAGE:GIB for a new volume, STORAGE:VOLUME or a path on the node, then mp=PATH_INSIDE"
_FAMILIES = {
    "dev": (256, property_option(Device.parse, "/dev/PATH, then uid=, gid=, mode= or deny-write=1")),
    "mp": (256, Option(partial(Mount.parse, "mp"), _MOUNT_POINT, drive)),
    "net": (32, property_option(Card.parse, "name=eth0,bridge=BRIDGE, then options such as ip=dhcp")),
    "unused": (256, Option(Disk.parse, "STORAGE:VOLUME", drive)),
}

SCHEMA = Schema(
    GuestType.CONTAINER,
    _OPTIONS,
    _FAMILIES,
    re.compile(
        r"cmode|debug|description|lock|onboot|ostype|parent|protection|snap\w+|startup|tags"
        r"|timezone|unused\d+"
    ),
    frozenset({"parent", "snapdisks", "snapexpiry", "snapids", "snapscope", "snapstate", "snaptime"}),
    "hostname, memory, cores, rootfs, net0",
    has_raw_lines=True,
)
