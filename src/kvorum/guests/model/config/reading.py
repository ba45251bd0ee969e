"""Determines which settings of a configuration are in effect, and whether the guest may start.

An invalid setting is reported as a ``Fault``, and the rest of the file stays in effect. The invalid setting
is ignored, with two exceptions:

- ``lock``, ``protection`` and ``template`` protect the guest, so even an invalid value turns them on.
  So does a near miss of ``protection``, such as ``Protection: 1`` or ``protected = yes``.
- A drive with invalid options keeps its volume if the volume's name is valid.

An invalid setting prevents a start if it defines a disk, a network card, a resource limit or other essential
hardware. Unknown settings are kept, and never prevent a start.

New values from users are checked more strictly: ``Schema.check`` refuses every invalid value.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

from kvorum.core import plain_text, property_string
from kvorum.core.entry_checks import SUGGESTIONS, is_near_miss
from kvorum.guests.model.config.devices import Disk
from kvorum.guests.model.config.document import Document, Part
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.config.schema import Schema

_SAFE_FALLBACKS = {"protection": "1", "template": "1"}
_CARD = re.compile(r"net\d+")
_SECRET_KEYS = ("args", "cipassword", "entrypoint")
_SECRET_PART = re.compile(
    r"^(\s*+(?:(?i:args|cipassword|entrypoint|env|lxc\.environment)\b|[A-Z][A-Z0-9_]*+=)).+", re.DOTALL
)
"""Matches a mistyped line that may have a secret. Whoever may audit the guest sees its faults."""
_WORD = re.compile(r"[A-Za-z][\w-]*")


@dataclass(frozen=True, slots=True)
class Fault:
    """An error in a configuration file, such as an invalid value, with its location and its cause."""

    key: str
    """The setting's key; empty if the line is not a setting."""
    location: str
    cause: str
    essential: bool = False
    """Whether this fault prevents the guest from starting."""
    advice: str = ""
    """Replaces the usual ``remedy``."""

    def __str__(self) -> str:
        return f"{self.location}: {self.cause}"

    def remedy(self, command: str, vmid: int) -> str:
        """Returns the part of an error message that says how to correct the fault."""
        if self.advice:
            return self.advice
        if not self.key or self.key != self.key.lower():
            return "correct the line in the file"
        change = f"'{command} set {vmid} --"
        return f"correct it with {change}{self.key} …', or remove it with {change}delete {self.key}'"


@dataclass(frozen=True, slots=True)
class Reading:
    """The settings and the errors that ``read`` has found in one part of a guest's configuration."""

    settings: dict[str, str]
    """The settings that are in effect, normalized."""
    ignored: dict[str, str]
    """The ignored settings with their original values.

    A setting is ignored if its value is invalid, or consists only of separators (``,,``).
    """
    faults: tuple[Fault, ...]


def read(schema: Schema, document: Document, section: str = "") -> Reading:
    """Returns the settings and the errors in one section of a guest's configuration. Never raises.

    If ``section`` is empty, this reads the main part, which is the text before the first section.
    """
    settings: dict[str, str] = {}
    ignored: dict[str, str] = {}
    faults: list[Fault] = []
    for key, setting in document.settings(section).items():
        try:
            if not schema.knows(key) and (len(faults) >= SUGGESTIONS or (section and key == "delete")):
                raise ValueError(f"unknown setting '{key}'")  # the search for similar names is slow
            value = schema.normalize(key, setting.value)
        except ValueError as error:
            is_secret = key in _SECRET_KEYS and schema.knows(key)
            cause = f"key '{key}': the value is not one line of text" if is_secret else str(error)
            faults.append(Fault(key, document.location(setting.line), cause, schema.is_essential(key)))
            value = _fallback_value(schema, key, setting.value)
        if value:
            settings[key] = value
        else:
            ignored[key] = setting.value
    faults += _line_faults(schema, document, section)
    if faults and not section and "protection" not in settings and _means_protection(document):
        settings["protection"] = "1"
    return Reading(settings, ignored, tuple(faults))


def _means_protection(document: Document) -> bool:
    """Returns whether a line of the main part is a mistyped ``protection: 1``."""
    for line in document.parts[0].lines:
        word, value = (*re.split(r"[\s=:]+", plain_text.stripped(line))[:2], "", "")[:2]
        if is_near_miss(word, "protection") and value.lower() in property_string.YES and word[0] != "#":
            return True
    return False


def _fallback_value(schema: Schema, key: str, value: str) -> str:
    """Returns the value to use in place of an invalid one, or an empty string to ignore the setting."""
    if key == "lock":
        return value
    if is_disk_key(key) and schema.knows(key):
        try:
            return str(Disk.parse(value))
        except ValueError:
            return ""
    return _SAFE_FALLBACKS.get(key, "")


def _line_faults(schema: Schema, document: Document, section: str) -> Iterator[Fault]:
    """Returns faults for lines that are not settings, and for settings that a later line overrides."""
    for part in document.parts_named(section):
        raw = {line.line for line in part.raw_lines} if schema.has_raw_lines else set()
        for number, line in part.unparsed_lines():
            if number in raw:
                continue
            word = _WORD.match(line)
            shown = _SECRET_PART.sub(r"\1…", line)
            cause = f"'{plain_text.visible(shown)}' is not a setting; write 'key: value' or '[section]'"
            yield Fault(
                "", document.location(number), cause, word is not None and schema.is_essential(word[0])
            )
        yield from _overridden(document, part)


def _overridden(document: Document, part: Part) -> Iterator[Fault]:
    for number, key, value in part.entries:
        effective = part.settings.get(key)
        if value and effective is not None and effective.line != number:
            cause = f"key '{key}' is set again in line {effective.line}, which takes precedence"
            device = is_disk_key(key) or _CARD.fullmatch(key) is not None
            yield Fault(key, document.location(number), cause, device and value != effective.value)
