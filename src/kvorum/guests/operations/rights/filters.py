"""Keeps a guest's firewall and limits when a user without ``VM.Config.Network`` brings back old settings."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from kvorum.api.declaration import Context
from kvorum.core import property_string
from kvorum.guests.model import firewall
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.model import sort_key

_PRIVILEGE = "VM.Config.Network"
_LIMITS, _ADDRESSES = ("link_down", "rate"), ("gw", "gw6", "ip", "ip6")
_ALLOTTED = {
    "VM.Config.CPU": ("affinity", "cores", "cpu", "cpulimit", "cpuunits", "sockets", "vcpus"),
    "VM.Config.Memory": ("balloon", "memory", "shares", "swap"),
    "VM.Config.Options": ("onboot", "startup"),
    _PRIVILEGE: ("hostname", "nameserver", "net", "searchdomain"),
}
"""A restore warns if it changes one of these settings for a caller without the privilege."""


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
    if config is None:
        return RestoredFilter(rules)
    kept = _kept(ctx, new, rules, config)
    after = {**new, **kept.cards}
    undone = [
        key
        for privilege, families in _ALLOTTED.items()
        if not ctx.allowed(f"/vms/{config.vmid}", privilege)
        for key in sorted({*after, *config.settings})
        if sort_key(key)[0] in families and {*after.get(key, "").split(",")} != {*config.text(key).split(",")}
    ]
    warning = f"the restore changes {', '.join(undone)}, which you can't set; tell your administrator"
    return replace(kept, warnings=(*kept.warnings, warning)) if undone else kept


def _kept(ctx: Context, new: Mapping[str, str], rules: str, config: GuestConfig) -> RestoredFilter:
    if ctx.allowed(f"/vms/{config.vmid}", _PRIVILEGE):
        return RestoredFilter(rules)
    has_rules = bool(firewall.read(ctx.store, config.vmid))
    cards = {key: _with_options(new[key], {"firewall": "1"}) for key in _escaping(new, config, has_rules)}
    kept = [f"firewall=1 on {key}" for key in cards]
    present = {**config.settings, **config.pending.changes}
    for key, is_filtered in _cards(present, has_rules).items():
        now, then = (dict(property_string.parts(each.get(key, present[key]))) for each in (present, new))
        # The IP filter trusts the addresses of a container's card.
        names = (*(name for name in _LIMITS if name in now), *(_ADDRESSES if is_filtered else ()))
        if options := {name: now.get(name, "") for name in names if now.get(name) != then.get(name)}:
            cards[key] = _with_options(cards.get(key, new[key]), options)
            kept.append(f"the present {', '.join(options)} of {key}")
    kept += ["its present firewall rules"] if rules != firewall.read(ctx.store, config.vmid) else []
    warnings = (f"{config.label} keeps {each}, because a change needs {_PRIVILEGE}" for each in kept)
    return RestoredFilter(None, cards, tuple(warnings))


def rolled_back_filter(ctx: Context, new: Mapping[str, str], config: GuestConfig) -> RestoredFilter:
    """Like ``restored_filter``, for a snapshot's settings. A rollback never changes the rules."""
    rules = firewall.read(ctx.store, config.vmid)
    return _kept(ctx, new, rules, config) if rules else RestoredFilter(None)


def _escaping(new: Mapping[str, str], config: GuestConfig, has_rules: bool) -> list[str]:
    """Returns the unfiltered cards in ``new`` that replace a filtered card, or are added beside one."""
    present, cards = _cards({**config.settings, **config.pending.changes}, has_rules), _cards(new, True)
    return [key for key, is_on in cards.items() if not is_on and present.get(key, any(present.values()))]


def _cards(settings: Mapping[str, str], default: bool) -> dict[str, bool]:
    """Says for each card whether it is filtered. ``default`` is for those without the option."""
    cards = {
        key: firewall.card_switch(settings[key]) for key in sorted(settings) if sort_key(key)[0] == "net"
    }
    return {key: default if switch is None else switch for key, switch in cards.items()}


def _with_options(card: str, options: Mapping[str, str]) -> str:
    """An empty value removes its option."""
    parts = (
        f"{name}={text}" if name else text
        for name, text in property_string.parts(card)
        if name not in options
    )
    return ",".join((*parts, *(f"{name}={text}" for name, text in options.items() if text)))
