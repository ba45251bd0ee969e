"""Moves a guest's firewall rules with the guest, and reads and writes its cards' option ``firewall``.

The package ``network.firewall`` gives the rules their meaning.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

from kvorum.core import property_string
from kvorum.core.guest_types import DEFAULTS_FILE, FIREWALL_FILE, OLD_DEFAULTS
from kvorum.guests.model.config.document import Document
from kvorum.store import Delete, Edit, Store, Write, openings

_SWITCH = "firewall"
_CARD = re.compile(r"net[0-9]+")
_SWITCHED_ON = re.compile(
    r"(?mi)^[^\w#]{0,9}enabled?(?:[ \t]*+[:=]|[ \t])[ \t\"']*+(?!(?:0+|no|off|false)\b)\w"
)
_TODAYS_BACKUP = "\n# kvorum: a card is filtered unless it has firewall=0\n"
"""Ends the rules in a backup. Backups store it, so it must not change."""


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


def card_switch(card: str) -> bool | None:
    """Returns the option ``firewall`` in a card's setting, or ``None`` if the card lacks it."""
    values = [text for name, text in property_string.parts(card) if name == _SWITCH]
    return values[-1].lower() not in property_string.NO if values else None


def _with_switch(card: str, is_on: bool | None) -> str:
    parts = [part for part in card.split(",") if part.partition("=")[0].strip() != _SWITCH]
    return ",".join(parts if is_on is None else [*parts, f"{_SWITCH}={is_on:d}"])


def _cards(settings: Mapping[str, str]) -> dict[str, str]:
    return {key: value for key, value in settings.items() if _CARD.fullmatch(key)}


def with_kept_switches(
    store: Store, changes: Mapping[str, str], present: Mapping[str, str]
) -> dict[str, str]:
    """Returns changed settings in which each card keeps its filter, unless the change names ``firewall``.

    A former ``firewall=1`` goes once it is the default, because Telmate's provider removes it that way.
    """
    is_default = (file := store.read(DEFAULTS_FILE)) is None or file.text != OLD_DEFAULTS
    result = dict(changes)
    for key, card in _cards(changes).items():
        before = card_switch(present.get(key, ""))
        if card_switch(card) is None and before is not None and not (before and is_default):
            result[key] = _with_switch(card, before)
    return result


def _with_cards(config: str, change: Callable[[str, str], str]) -> str:
    """Returns a configuration with changed cards, also in the pending changes and in the snapshots."""
    document, sections = Document.parse(config), {}
    for name in ("", *(each for each in document.sections if not each.startswith("special:"))):
        cards = _cards(document.values(name)).items()
        sections[name] = {key: new for key, card in cards if (new := change(key, card)) != card}
    return document.with_values(sections).render()


def with_filtered_card(config: str, key: str) -> str:
    """Returns a configuration without a card's ``firewall=0``, so that no rollback brings that back."""
    return _with_cards(
        config, lambda each, card: _with_switch(card, None) if each == key and not card_switch(card) else card
    )


def names_filtered_card(config: str) -> bool:
    """Returns whether a configuration has a card with ``firewall=1``."""
    return any(map(card_switch, _cards(Document.parse(config).values("")).values()))


def leave_unfiltered(edit: Edit, vmid: int | str, config: str, *, all_cards: bool = False) -> str:
    """Returns a configuration from Proxmox VE or Kvorum 0.6, whose cards without ``firewall=1`` stay open.

    Records these cards as openings. ``all_cards`` is for a guest whose former cluster filtered nothing.
    """

    def change(key: str, card: str) -> str:
        switch = card_switch(card)
        return _with_switch(card, False) if switch is None or (switch and all_cards) else card

    for key, card in _cards(Document.parse(config).values("")).items():
        if change(key, card) != card:
            openings.record(edit, openings.CARD, f"{vmid}/{key}")
    return _with_cards(config, change)


def for_backup(rules: str) -> str:
    """Returns the text that a backup stores for a guest's rules."""
    return rules + _TODAYS_BACKUP if _SWITCHED_ON.search(rules) else rules


def from_backup(rules: str, settings: Mapping[str, str]) -> tuple[str, dict[str, str], list[str]]:
    """Returns the rules in a backup, the cards that replace those in its ``settings``, and warnings.

    In a backup from Proxmox VE or Kvorum 0.6, a card without ``firewall=1`` is unfiltered.
    """
    if rules.endswith(_TODAYS_BACKUP) or not _SWITCHED_ON.search(rules):
        return rules.removesuffix(_TODAYS_BACKUP), {}, []
    cards = {
        key: _with_switch(card, False) for key, card in _cards(settings).items() if card_switch(card) is None
    }
    return (
        rules,
        cards,
        [f"{key} is unfiltered, as it was at the backup; firewall=1 filters it" for key in cards],
    )
