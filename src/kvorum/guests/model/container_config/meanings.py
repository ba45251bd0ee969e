"""Describes the meaning of each setting of a container, for the help texts and the man page."""

from __future__ import annotations

from collections.abc import Mapping

MEANINGS: Mapping[str, str] = {
    "arch": "The architecture of the container's programs. Default: amd64.",
    "cmode": "What a console opens: a login (tty, the default), /dev/console, or a root shell without login.",
    "console": "Give the container a /dev/console. This is the default.",
    "cores": "The number of the node's processors that the container may use. Default: all.",
    "cpulimit": "The limit on CPU usage, in cores. 0: no limit.",
    "cpuunits": "The container's share of CPU time when the node is busy. Default: 100.",
    "debug": "Let LXC write a detailed log at the start.",
    "description": "Notes about the container.",
    "dev": "A device of the node, such as a GPU or /dev/net/tun. Only for root.",
    "entrypoint": "The command of the container's first process. Default: its OCI image's, or /sbin/init.",
    "env": "All variables of the container's first process, on top of those of its OCI image.",
    "features": "Further abilities. Docker needs nesting=1. All others are only for root.",
    "hookscript": "A script that runs before and after the container starts or stops. Only for root.",
    "hostname": "The container's host name, which lists show too.",
    "lock": "The operation that has locked the container.",
    "memory": "The limit of the container's memory, in MiB. Default: 512.",
    "mp": "A further volume. Root can also mount a folder or a block device of the node.",
    "nameserver": "The container's name servers. Default without searchdomain: the node's.",
    "net": "A network card of the container, and its addresses.",
    "onboot": "Start the container when its node has booted.",
    "ostype": "The container's distribution. With unmanaged, Kvorum changes no file inside.",
    "protection": "Refuse to destroy the container or to delete its volumes.",
    "rootfs": "The container's root volume.",
    "searchdomain": "The container's search domains. Default without nameserver: the node's.",
    "startup": (
        "The container's place in its node's start order ('order'), the pause after its start ('up'), and "
        "the time limit for its shutdown ('down')."
    ),
    "swap": "The limit of the node's swap space that the container may use, in MiB. Default: 512.",
    "tags": "Words that label the container, to find it and group it with others.",
    "template": "Whether the container is a template. 'pct template' converts a container.",
    "timezone": "The container's time zone. By default, Kvorum leaves it as it is.",
    "tty": "The number of terminals with a login. Default: 2.",
    "unprivileged": (
        "Run the container's root as an ordinary user of the node. This is the default for a new container, "
        "and can't be changed later."
    ),
}
"""The help text of each setting. A numbered family, such as ``mp``, has one entry."""


def meaning(key: str) -> str:
    """Returns the meaning of a setting, such as ``cores`` or ``mp0``; empty for internal settings."""
    return MEANINGS.get(key.rstrip("0123456789"), "")
