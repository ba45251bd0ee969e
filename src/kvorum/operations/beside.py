"""Keeps a guest that is restored beside its original from clashing with it."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import replace

from kvorum.core import clock
from kvorum.operations.restoring import RestoreOptions
from kvorum.store import Store

NOTE = (
    "another guest has the backup's addresses, so this copy gets new ones, uses DHCP instead of a fixed IP "
    "address, and does not start at boot; --unique 0 keeps all of that"
)
_LINE = re.compile(r"^(net\d+|smbios1):(.*)", re.MULTILINE)
_ADDRESS = re.compile(r"=((?:[0-9a-f]{2}:){5}[0-9a-f]{2}|[0-9a-f-]{36})(?=,|\s*$)")
_WITH_IP = re.compile(r"(?:net|ipconfig)\d+")


async def decided(store: Store, options: RestoreOptions, saved: str) -> RestoreOptions:
    """Returns the options that know whether another guest has the addresses in the configuration ``saved``.

    A guest that is overwritten keeps the addresses that it has now, whoever else has them.
    """
    if options.unique is False:
        return options
    paths = dict(store.guests())
    own = store.read(path) if (path := paths.pop(str(options.vmid), "")) else None
    wanted = _addresses(saved, options.changes or ()) - _addresses(own.text if own else "")
    for path in paths.values() if wanted else ():
        await clock.pass_turn()  # there may be thousands of guests
        if (file := store.read(path)) is not None and wanted & _addresses(file.text):
            return replace(options, unique=True, is_beside=True)
    return options


def of_copy(settings: Mapping[str, str]) -> dict[str, str]:
    """Returns a backup's settings without ``onboot``, and with automatic IP addresses for the fixed ones."""
    kept = {key: value for key, value in settings.items() if key != "onboot"}
    return {key: _automatic(value) if _WITH_IP.fullmatch(key) else value for key, value in kept.items()}


def _addresses(config: str, without: Collection[str] = ()) -> set[str]:
    """Returns the MAC addresses and the UUID in a configuration's text, without those of its snapshots."""
    lines = _LINE.findall(config.partition("\n[")[0].lower())
    return {address for key, value in lines if key not in without for address in _ADDRESS.findall(value)}


def _automatic(setting: str) -> str:
    parts = setting.split(",")
    for ip, gateway, automatic in (("ip=", "gw=", "dhcp"), ("ip6=", "gw6=", "auto")):
        if any(part.startswith(ip) and "/" in part for part in parts):
            others = (part for part in parts if not part.startswith(gateway))
            parts = [ip + automatic if part.startswith(ip) else part for part in others]
    return ",".join(parts)
