"""Keeps a guest's firewall in force when a user without ``VM.Config.Network`` brings back older settings."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from kvorum.core import property_string
from kvorum.guests import firewall
from kvorum.guests.config import GuestConfig
from kvorum.guests.config.model import sort_key
from kvorum.interface import Context

_PRIVILEGE = "VM.Config.Network"


@dataclass(frozen=True, slots=True)
class RestoredFilter:
    """The firewall of a guest after a restore or a rollback."""

    rules: str | None
    """The text of the guest's new rules, or ``None`` if its rules stay."""
    cards: Mapping[str, str] = field(default_factory=dict)
    """The cards that replace the backup's."""
    warnings: tuple[str, ...] = ()


def restored_filter(
    ctx: Context, new: Mapping[str, str], rules: str, config: GuestConfig | None
) -> RestoredFilter:
    """Returns what the caller may restore, of a backup with the settings ``new`` and these ``rules``."""
    if config is None or ctx.allowed(f"/vms/{config.vmid}", _PRIVILEGE):
        return RestoredFilter(rules)
    cards = {key: _filtered(new[key]) for key in _escaping(new, config)}
    kept = [f"firewall=1 on {key}" for key in cards]
    kept += ["its present firewall rules"] if rules != firewall.read(ctx.store, config.vmid) else []
    warnings = (f"{config.label} keeps {each}, because a change needs {_PRIVILEGE}" for each in kept)
    return RestoredFilter(None, cards, tuple(warnings))


def rolled_back_filter(ctx: Context, new: Mapping[str, str], config: GuestConfig) -> RestoredFilter:
    """Like ``restored_filter``, for a snapshot's settings. A rollback never changes the rules."""
    rules = firewall.read(ctx.store, config.vmid)
    return restored_filter(ctx, new, rules, config) if rules else RestoredFilter(None)


def _escaping(new: Mapping[str, str], config: GuestConfig) -> list[str]:
    """Returns the unfiltered cards in ``new`` that replace a filtered card, or are added beside one."""
    present = _cards({**config.settings, **config.pending.changes})
    return [
        key for key, is_on in _cards(new).items() if not is_on and present.get(key, any(present.values()))
    ]


def _cards(settings: Mapping[str, str]) -> dict[str, bool]:
    return {
        key: any(
            name == "firewall" and text.lower() in property_string.YES
            for name, text in property_string.parts(value)
        )
        for key, value in sorted(settings.items())
        if sort_key(key)[0] == "net"
    }


def _filtered(card: str) -> str:
    parts = (
        f"{name}={text}" if name else text for name, text in property_string.parts(card) if name != "firewall"
    )
    return ",".join((*parts, "firewall=1"))
