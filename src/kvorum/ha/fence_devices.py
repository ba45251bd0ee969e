"""Defines the devices that switch nodes off, and the input of their fence agents.

A *fence agent* is a program from Debian's package ``fence-agents``. There is one for each kind of device,
such as a BMC, a power strip or a hypervisor. An agent reads its options from standard input, one
``key=value`` per line.

Each device has a *level*. HA tries the lowest level first, and the next level if that fails. All devices of a
level must succeed, because a node with two power supplies is off only when both are cut.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

AGENT_NAME = re.compile(r"fence_[a-z0-9_]+")
_OPTION = re.compile(r"[A-Za-z][A-Za-z0-9_-]*")
_SECRET = re.compile(r"pass(wd|word)?$")


@dataclass(frozen=True, slots=True)
class FenceDevice:
    """One device that can switch a node off."""

    id: str
    node: str
    agent: str
    """The program, such as ``fence_ipmilan``."""
    options: Mapping[str, str] = field(default_factory=dict)
    level: int = 1
    """The fencing level. The lowest level is tried first."""


def checked_agent(name: str) -> str:
    """Returns ``name`` if it is a valid name for a fence agent. Raises ``ValueError`` otherwise."""
    if not AGENT_NAME.fullmatch(name):
        raise ValueError(f"'{name}' is not a fence agent; write for example fence_ipmilan")
    return name


def parse_options(text: str) -> dict[str, str]:
    """Parse an agent's options, such as ``ip=192.0.2.1,username=admin``. Raises ``ValueError`` if invalid.

    A password among the options is refused. Passwords are stored separately, where only root can read them.
    """
    options = {}
    for word in filter(None, (part.strip() for part in text.split(","))):
        key, equals, value = word.partition("=")
        if not equals or not _OPTION.fullmatch(key) or not value.isprintable():
            raise ValueError(f"'{word}' is not an option; write for example ip=192.0.2.1,username=admin")
        if key == "action":
            raise ValueError("HA sets 'action' itself; remove it")
        if _SECRET.search(key):
            raise ValueError(f"'{key}' must not be in a file that others can read; use --password")
        options[key] = value
    return options


def levels(devices: Iterable[FenceDevice], node: str) -> list[list[FenceDevice]]:
    """Returns a node's fence devices as one list per level, starting with the lowest level."""
    by_level: dict[int, list[FenceDevice]] = {}
    for device in devices:
        if device.node == node:
            by_level.setdefault(device.level, []).append(device)
    return [by_level[level] for level in sorted(by_level)]


def agent_input(device: FenceDevice, action: str, secret: str) -> str:
    """Returns the text for the fence agent's standard input.

    ``secret`` contains additional options that are stored separately, such as the line ``password=…``.
    """
    lines = [f"{key}={value}" for key, value in device.options.items()]
    lines += [line for line in secret.splitlines() if "=" in line]
    return "\n".join([*lines, f"action={action}"]) + "\n"
