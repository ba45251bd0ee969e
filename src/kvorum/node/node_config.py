"""Validates a node's own options (nodes/NODE/config), and converts them for the API. Does no I/O."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from kvorum.core import property_string
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.entry_checks import Speller, unknown_key
from kvorum.core.errors import ParameterError
from kvorum.core.options_file import OptionsFile
from kvorum.core.plain_text import visible
from kvorum.core.sections import Problem
from kvorum.node import acme_domains
from kvorum.store import Store

_MAC = re.compile(r"[0-9A-Fa-f]{2}(?::[0-9A-Fa-f]{2}){5}")
_INTERFACE = re.compile(r"[A-Za-z][A-Za-z0-9_.-]{1,19}")
_NUMBERS = ("ballooning-target", "startall-onboot-delay")
WAKE_SCHEDULE = "wake-schedule"
"""The option that says when the node wakes from its sleep."""
_KEYS = (*_NUMBERS, "wakeonlan", WAKE_SCHEDULE, "description", "location", *acme_domains.KEYS)


@dataclass(frozen=True, slots=True)
class WakeRequest:
    """The destination of a wake-on-LAN packet."""

    mac: str
    interface: str = ""
    """The interface to send from. If empty, the interface of the default route is used."""
    broadcast: str = "255.255.255.255"


def path(node: str) -> str:
    """Returns the store path of a node's configuration file."""
    return f"nodes/{node}/config"


def option(store: Store, node: str, key: str) -> str:
    """Returns one of a node's options, or ""."""
    file = store.read(path(node))
    return OptionsFile.parse(file.text if file else "").values.get(key, "")


def api_options(file: OptionsFile) -> dict[str, object]:
    """Returns a node's options and description as the API shows them. Numeric options become integers."""
    values: dict[str, object] = {
        key: int(text) if key in _NUMBERS and text.isdigit() else text for key, text in file.values.items()
    }
    return values | ({"description": file.description} if file.description else {})


def check(settings: Mapping[str, object]) -> None:
    """Raise ``ParameterError`` for an invalid option."""
    for key, value in settings.items():
        try:
            if key == "wakeonlan":
                wake_request(str(value))
            elif key == WAKE_SCHEDULE:
                check_wake_schedule(str(value))
            elif key in acme_domains.KEYS:
                acme_domains.parse({key: str(value)})
        except ValueError as error:
            raise ParameterError({key: str(error)}) from None


def check_wake_schedule(text: str) -> None:
    """Raise ``ValueError`` unless a schedule is valid, and means what a person takes it for."""
    CalendarEvent.checked(text)
    last = text.split()[-1]
    if last.isdecimal():
        raise ValueError(f"'{last}' means that minute of every hour; for a time of day, write '{last}:00'")


def problems(text: str) -> Iterator[Problem]:
    """Yields the errors in a node's file."""
    file, speller = OptionsFile.parse(text), Speller()
    line_numbers = file.line_numbers
    yield from file.problems
    for key, value in file.values.items():
        if key not in _KEYS:
            yield Problem(line_numbers[key], unknown_key(key, _KEYS, speller))
        elif key in _NUMBERS and value and not value.isdecimal():
            yield Problem(line_numbers[key], visible(f"{key}: '{value}' is not a whole number"))
        elif value:
            try:
                check({key: value})
            except ParameterError as error:
                yield Problem(line_numbers[key], visible(f"{key}: {error.errors[key]}"))


def wake_request(text: str) -> WakeRequest:
    """Parse ``MAC[,bind-interface=IF][,broadcast-address=IP]``. Raises ``ValueError`` if it is invalid."""
    parts = property_string.parse(text, "mac")
    unknown = parts.keys() - {"mac", "bind-interface", "broadcast-address"}
    if unknown:
        raise ValueError(
            f"'{min(unknown)}' is not a property of wakeonlan: mac, bind-interface, broadcast-address"
        )
    mac, interface = parts.get("mac", ""), parts.get("bind-interface", "")
    if not _MAC.fullmatch(mac):
        raise ValueError(f"'{mac}' is not a MAC address; write for example 02:00:5E:00:53:01")
    if interface and not _INTERFACE.fullmatch(interface):
        raise ValueError(f"'{interface}' is not the name of an interface")
    broadcast = parts.get("broadcast-address", "255.255.255.255")
    try:
        ipaddress.IPv4Address(broadcast)
    except ValueError:
        raise ValueError(f"'{broadcast}' is not an IPv4 address") from None
    return WakeRequest(mac, interface, broadcast)
