"""Keeps a guest that is restored beside its original from clashing with it."""

from __future__ import annotations

import contextlib
import ipaddress
import re
from collections.abc import Collection, Mapping
from dataclasses import replace

from kvorum.core import clock, property_string
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.store import Store

NOTE = (
    "another guest has the backup's addresses, so this copy gets others, uses DHCP instead of a fixed IP "
    "address, and does not start at boot; --unique 0 keeps all of that"
)
_LINE = re.compile(r"^(net\d+|smbios1):(.*)", re.MULTILINE)
_ADDRESS = re.compile(r"=((?:[0-9a-f]{2}:){5}[0-9a-f]{2}|[0-9a-f-]{36})(?=,|\s*$)")
_WITH_IP = re.compile(r"(?:net|ipconfig)\d+")
_IP_LINE = re.compile(rf"^({_WITH_IP.pattern}):[ \t]*(.*)", re.MULTILINE)
_TEMPLATE = re.compile(r"^template: *1", re.MULTILINE)


async def decided(store: Store, options: RestoreOptions, saved: str) -> RestoreOptions:
    """Returns the options that know whether another guest has the addresses in the configuration ``saved``.

    A guest that is overwritten keeps the addresses that it has now, whoever else has them. If only a fixed
    IP address clashes, the guest keeps its MAC addresses.
    """
    if options.unique is False:
        return options
    paths = dict(store.guests())
    own = store.read(path) if (path := paths.pop(str(options.vmid), "")) else None
    present, without = own.text if own else "", options.changes or ()
    macs, ips = _addresses(saved, without) - _addresses(present), _fixed(saved, without) - _fixed(present)
    for path in paths.values() if macs or ips else ():
        await clock.pass_turn()  # there may be thousands of guests
        text = file.text if (file := store.read(path)) else ""
        if macs & _addresses(text):
            return replace(options, unique=True, is_beside=True)
        if ips and ips & _fixed(text):
            options = replace(options, is_beside=True)
    return options


def of_copy(settings: Mapping[str, str]) -> dict[str, str]:
    """Returns a backup's settings without ``onboot``, and with automatic IP addresses for the fixed ones."""
    kept = {key: value for key, value in settings.items() if key != "onboot"}
    return {key: _automatic(value) if _WITH_IP.fullmatch(key) else value for key, value in kept.items()}


def _addresses(config: str, without: Collection[str] = ()) -> set[str]:
    """Returns the MAC addresses and the UUID in a configuration's text, without those of its snapshots."""
    lines = _LINE.findall(config.partition("\n[")[0].lower())
    return {address for key, value in lines if key not in without for address in _ADDRESS.findall(value)}


def _fixed(config: str, without: Collection[str] = ()) -> set[tuple[str, str, str]]:
    """Returns the bridge, the VLAN and each fixed IP address in a configuration. A template uses none."""
    main, found = config.partition("\n[")[0], set()
    settings = {} if _TEMPLATE.search(main) else dict(_IP_LINE.findall(main))
    for key in settings.keys() - {*without}:
        card = dict(property_string.parts(settings.get(key.replace("ipconfig", "net"), "")))
        for name, text in property_string.parts(settings[key]):
            if name in ("ip", "ip6"):
                with contextlib.suppress(ValueError):  # such as 'dhcp'
                    address = ipaddress.ip_interface(text.strip()).ip
                    found.add((card.get("bridge", ""), card.get("tag", ""), str(address)))
    return found


def _automatic(setting: str) -> str:
    parts = setting.split(",")
    for ip, gateway, automatic in (("ip=", "gw=", "dhcp"), ("ip6=", "gw6=", "auto")):
        if any(part.startswith(ip) and "/" in part for part in parts):
            others = (part for part in parts if not part.startswith(gateway))
            parts = [ip + automatic if part.startswith(ip) else part for part in others]
    return ",".join(parts)
