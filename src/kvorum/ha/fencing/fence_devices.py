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
_SEPARATOR = re.compile(rf",(?=\s*{_OPTION.pattern}=)")
"""A comma that begins the next option. Any other comma belongs to a value, as in ``plug=1,2``."""
_PASSWORD = re.compile(r"pass(wd|word)?$")
_SECRET = re.compile(
    r"(pass(wd|word|phrase)?|secret|token|community|hexadecimal_kg|(secret|access|api)_?key)$"
)
_PRETENDERS = frozenset({"fence_crosslink", "fence_dummy", "fence_evacuate"})
"""The agents whose metadata describes a power switch, although they switch nothing."""
_IDLE_OPTIONS = frozenset({"network_fencing", "help", "version"})
"""The options with which an agent succeeds without switching the power.

Azure's agent obeys ``network_fencing`` whatever its value is. At the others, any agent only prints a text.
"""
_WAITS = frozenset({"delay", "power_timeout", "power_wait"})

TIMEOUT_S = 180
"""The default time limit for a fence agent. The slowest agent for x86 nodes, Azure's, waits 150 s itself."""
MAX_TIMEOUT_S = 3600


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
    timeout: int = 0
    """The seconds after which the agent is killed, or 0 for the default."""

    @property
    def time_limit(self) -> int:
        """The seconds after which the agent is killed. The default outlasts the agent's own waiting."""
        own = (text for key, text in self.options.items() if key.replace("-", "_") in _WAITS)
        return self.timeout or max(TIMEOUT_S, 30 + sum(int(text) for text in own if text.isdecimal()))


def checked_agent(name: str) -> str:
    """Returns ``name`` if it is a valid name for a fence agent. Raises ``ValueError`` otherwise."""
    if not AGENT_NAME.fullmatch(name):
        raise ValueError(f"'{name}' is not a fence agent; write for example fence_ipmilan")
    return name


def parse_options(text: str) -> dict[str, str]:
    """Parse the options in ha/fence.cfg, which many users can read. Raises ``ValueError`` if invalid."""
    options = split_options(text)
    for key in options:
        if _PASSWORD.search(key):
            raise ValueError(
                f"'{key}' must not be in a file that others can read; use --password or --secret"
            )
    return options


def split_options(text: str) -> dict[str, str]:
    """Parse an agent's options, such as ``ip=192.0.2.1,plug=1,2``. Raises ``ValueError`` if invalid."""
    words = filter(None, (part.strip(", \t") for part in _SEPARATOR.split(text)))
    return dict(map(split_option, words))


def split_option(word: str) -> tuple[str, str]:
    """Returns the name and the value of one option. Raises ``ValueError`` if it is invalid."""
    key, equals, value = word.partition("=")
    if not equals or not _OPTION.fullmatch(key) or not value.isprintable():
        shown = key if is_secret(key) else word
        raise ValueError(f"'{shown}' is not an option; write for example ip=192.0.2.1,username=admin")
    if key == "action":
        raise ValueError("HA sets 'action' itself; remove it")
    return key, value


def join_options(options: Mapping[str, str]) -> str:
    """Returns the text that ``split_options`` reads."""
    return ",".join(f"{key}={value}" for key, value in options.items())


def is_secret(option: str) -> bool:
    """Returns whether one of Debian's fence agents takes a secret in an option of this name."""
    return bool(_SECRET.search(option.lower().replace("-", "_")))


def power_switch_obstacle(agent: str, metadata: str) -> str:
    """Returns why an agent is no power switch, or "" if it is one.

    ``metadata`` is the agent's answer to the action ``metadata``. Agents that only cut a node off from
    storage or from a network ask to be undone automatically when the node returns.
    """
    from xml.etree import ElementTree

    try:
        root = ElementTree.fromstring(metadata.strip())  # noqa: S314 - from a program that root installed
    except ElementTree.ParseError:
        return f"{agent} does not describe itself (action=metadata), so HA can't tell whether it cuts power."
    actions = {action.get("name"): action for action in root.iter("action")}
    if agent in _PRETENDERS or not {"on", "off", "status"} <= actions.keys():
        fault = "can't switch a machine off and on, and report its power"
    elif "1" in (actions["on"].get("automatic"), actions["on"].get("on_target")):
        fault = "only cuts a node off from storage or from a network, so its guests keep running"
    else:
        return ""
    return f"{agent} {fault}. Use the agent of a BMC, a power strip or a hypervisor."


def options_obstacle(options: Iterable[str]) -> str:
    """Returns why an agent is no power switch if it gets options with these names, or "" if it is one."""
    for name in options:
        if name.replace("-", "_") in _IDLE_OPTIONS:
            return f"With the option {name}, the agent reports success while the node still runs. Remove it."
    return ""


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
