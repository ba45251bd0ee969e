"""Moves a guest's firewall rules with the guest. The package ``firewall`` gives them their meaning."""

from __future__ import annotations

from collections.abc import Callable

from kvorum.core.guest_types import FIREWALL_FILE
from kvorum.store import Delete, Store, Write


def path(vmid: int | str) -> str:
    """Returns the path of a guest's rules below /etc/pve."""
    return FIREWALL_FILE.format(vmid=vmid)


def read(store: Store, vmid: int | str) -> str:
    """Returns the text of a guest's rules, or "" if the guest has none."""
    return file.text if (file := store.read(path(vmid))) else ""


def giving(store: Store, vmid: int | str, rules: str) -> list[Write | Delete]:
    """Returns the operations after which a guest has exactly these rules."""
    if rules:
        return [Write.of(path(vmid), rules)]
    return [Delete(path(vmid))] if store.read(path(vmid)) is not None else []


async def overwrite(
    store: Store, vmid: int, rules: str | None, who: str, log_line: Callable[[str], None]
) -> None:
    """Give a guest that a restore overwrites the rules in its backup. With ``None``, its rules stay."""
    if rules is not None and (operations := giving(store, vmid, rules)):
        await store.transact(operations, who=who)
        if not rules:
            log_line(f"removed '{path(vmid)}', because the backup has no firewall rules")
