"""Declares the settings of a type of guest, and checks their values.

A failed check raises ``ValueError`` with a message for the user.
"""

from __future__ import annotations

import contextlib
import difflib
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property

from kvorum.core import comments, ids, plain_text, property_string
from kvorum.core.error_codes import ErrorCode, InvalidValue
from kvorum.core.guest_types import GuestType
from kvorum.core.memo import TextMemo
from kvorum.guests.model.config import devices, values

Check = Callable[[str], object]


@dataclass(frozen=True, slots=True)
class Option:
    """The definition of a setting: how its values are validated, normalized and shown in the API."""

    check: Check
    allowed: str
    """The description of the valid values, for error messages."""
    normalize: Callable[[str], str] = str
    show: Callable[[str], str | float] = str
    type: str = "string"
    """The type of the value in the API's schema."""


@dataclass(frozen=True, eq=False)
class Schema:
    """All settings that a type of guest may have."""

    type: GuestType
    options: Mapping[str, Option]
    families: Mapping[str, tuple[int, Option]]
    """The numbered settings, such as ``net0``, ``net1``, …: how many there may be, and their definition."""
    non_essential: re.Pattern[str]
    """Matches the settings that may be invalid without keeping the guest from starting.

    Ignoring such a setting does not affect the guest's disks, network cards, limits or other essential parts.
    """
    internal: frozenset[str]
    """The settings that only Kvorum writes."""
    examples: str
    """Common settings, for the message about an unknown one."""
    has_raw_lines: bool = False
    """Whether the file may have ``lxc.*`` lines."""

    @cached_property
    def _by_key(self) -> Mapping[str, Option]:
        numbered = {f"{name}{n}": each for name, (limit, each) in self.families.items() for n in range(limit)}
        return {**numbered, **self.options}

    @cached_property
    def _normalized(self) -> TextMemo[str]:
        return TextMemo(self._normalize)

    def option(self, key: str) -> Option:
        """Returns the definition of a setting. Raises ``ValueError`` if there is no such setting."""
        if definition := self._by_key.get(key):
            return definition
        match = re.fullmatch(r"([a-z]+)(\d+)", key)
        if match and (family := self.families.get(match[1])):
            limit = family[0]
            raise ValueError(f"'{key}' is out of range: {match[1]}0 to {match[1]}{limit - 1} are allowed")
        if key != key.lower() and self.knows(key.lower()):
            raise ValueError(f"unknown setting '{key}'; write it in lowercase: '{key.lower()}'")
        names = (*self.options, *(f"{family}0" for family in self.families))
        similar = ", ".join(difflib.get_close_matches(key[:40], names, 6, 0.5)) or self.examples
        raise ValueError(
            f"unknown setting '{key}'; use a setting of {self.type.command}.conf, such as {similar}"
        )

    def knows(self, key: str) -> bool:
        """Returns whether there is such a setting."""
        return key in self._by_key

    def is_essential(self, key: str) -> bool:
        """Returns whether an invalid value of this setting prevents a start. The key is case-insensitive."""
        return self.knows(key.lower()) and not self.non_essential.fullmatch(key.lower())

    def check(self, key: str, value: str) -> None:
        """Validate a setting. Raises ``ValueError``, whose message says what is wrong and what is allowed."""
        definition = self.option(key)
        try:
            definition.check(value)
        except ValueError as error:
            hint = "; write comments on their own line" if " #" in value else ""
            message = plain_text.visible(f"key '{key}': {error}")
            raise ValueError(f"{message}; allowed: {definition.allowed}{hint}") from None

    def normalize(self, key: str, value: str) -> str:
        """Validate a setting and return its value in the standard form.

        Returns an empty string if the value is blank or has only separators, such as ``,,``. Raises
        ``ValueError`` like ``check``.
        """
        is_secret = key in comments.PROSE  # a password must not stay in the cache
        return self._normalize(key, value) if is_secret else self._normalized.of(key, value)

    def _normalize(self, key: str, value: str) -> str:
        if key != "description":
            value = plain_text.stripped(value)
        normalizer = self.option(key).normalize
        has_properties = normalizer in (properties, drive)
        if not value or (value[-1] in ",=" and has_properties and not any(property_string.parts(value))):
            return ""
        self.check(key, value)
        return normalizer(value)

    def shown(self, key: str, value: str) -> str | float:
        """Returns a value as the API shows it: numbers and booleans become numbers, the rest stays text."""
        try:
            return self.option(key).show(value) if self.knows(key) else value
        except ValueError:
            return value

    def names(self) -> list[str]:
        """Returns the sorted names of all settings that users may change. Numbered ones come one by one."""
        families = {family: limit for family, (limit, _) in self.families.items() if family != "unused"}
        numbered = [f"{family}{number}" for family, limit in families.items() for number in range(limit)]
        return sorted({*self.options, *numbered} - self.internal)


_EMPTY_PART = re.compile(
    r"(?:^|,)\s*(bridge|tag|trunks|file|volume|import-from|host|mapping|dirid|ip6?)\s*=\s*(?:,|$)"
)


def refuse_empty_parts(key: str, value: str) -> None:
    """Raise ``ValueError`` for a new value such as ``virtio,bridge=``, which an unset shell variable leaves.

    This concerns the properties that say what a device is connected to. Others just keep their defaults.
    """
    if key not in comments.PROSE and (match := _EMPTY_PART.search(value)):
        raise ValueError(f"'{match[1]}' is empty in '{value}'; give it a value, or leave it out")


def integer(low: int, high: int | None = None) -> Option:
    """Returns an ``Option`` that accepts a whole number from ``low`` to ``high``."""
    allowed = f"a whole number from {low} to {high}" if high is not None else f"a whole number, {low} or more"

    def validate(text: str) -> int:
        if not re.fullmatch(r"-?\d+", text) or int(text) < low or (high is not None and int(text) > high):
            error = InvalidValue(f"'{text}' is not {allowed}")
            if high is None:
                raise error.because(ErrorCode.TOO_SMALL, minimum=low)
            raise error.because(ErrorCode.OUT_OF_RANGE, minimum=low, maximum=high)
        return int(text)

    return Option(validate, allowed, lambda text: str(int(text)), int, "integer")


def number(low: float, high: float) -> Option:
    """Returns an ``Option`` that accepts a decimal number from ``low`` to ``high``."""

    def validate(text: str) -> float:
        if not re.fullmatch(r"\d+(\.\d+)?", text) or not low <= float(text) <= high:
            raise InvalidValue(f"'{text}' is not a number from {low:g} to {high:g}").because(
                ErrorCode.OUT_OF_RANGE, minimum=f"{low:g}", maximum=f"{high:g}"
            )
        return float(text)

    def show(text: str) -> float:
        return int(float(text)) if float(text).is_integer() else float(text)

    return Option(validate, f"a number from {low:g} to {high:g}", show=show, type="number")


def choice(*words: str) -> Option:
    """Returns an ``Option`` that accepts one of ``words``."""

    def validate(text: str) -> str:
        if text not in words:
            raise InvalidValue(f"'{text}' is unknown").because(
                ErrorCode.NOT_A_CHOICE, choices=", ".join(words)
            )
        return text

    return Option(validate, ", ".join(words))


def pattern(expression: str, allowed: str, signs: str = "") -> Option:
    """Returns an ``Option`` that accepts any text that matches a regular expression.

    For a name, ``signs`` lists what it may have beside letters and digits.
    """
    compiled = re.compile(expression)

    def validate(text: str) -> str:
        if not compiled.fullmatch(text):
            error = InvalidValue(f"'{text}' is not valid")
            raise error.because(ErrorCode.INVALID_NAME, signs=signs) if signs else error
        return text

    return Option(validate, allowed)


def properties(text: str) -> str:
    """Normalize a property string: drop empty parts, and write booleans as 1 and 0."""
    parts = []
    for key, value in property_string.parts(text):
        if key in _FLAGS:
            with contextlib.suppress(ValueError):
                value = str(int(property_string.boolean(value)))
        parts.append(f"{key}={value}" if key else value)
    return ",".join(parts)


def drive(text: str) -> str:
    """Normalize a drive's property string as ``properties`` does, and move the volume to the front.

    The volume is written without the key ``file=`` or ``volume=``.
    """
    return str(devices.Disk.parse(properties(text)))


def property_option(check: Check, allowed: str) -> Option:
    """Returns an ``Option`` for a property string (``key=value,…``) that is validated by ``check``."""
    return Option(check, allowed, properties)


def list_normalizer(separator: str, *, unique: bool = False) -> Callable[[str], str]:
    """Returns a function that normalizes a list of words, so that they are separated by ``separator``.

    With ``unique``, the function also sorts the words and removes duplicates.
    """

    def normalize_list(text: str) -> str:
        words = values.words(text)
        return separator.join(sorted(set(words)) if unique else words)

    return normalize_list


_FLAGS = frozenset({
    "backup", "base64", "detect_zeroes", "direct-io", "enable-s3", "enable-s4", "enabled", "expose-acl",
    "expose-xattr", "firewall", "foldersharing", "freeze-fs", "freeze-fs-on-backup", "fstrim_cloned_disks",
    "guest-fsfreeze", "hidden", "iothread", "legacy-igd", "link_down", "pcie", "pre-enrolled-keys",
    "replicate", "ro", "rombar", "scsiblock", "shared", "snapshot", "ssd", "usb3", "x-vga",
    "acl", "deny-write", "force_rw_sys", "fuse", "host-managed", "keepattrs", "keyctl", "mknod", "nesting",
    "quota",
})  # fmt: skip
"""In a property string, these keys take a boolean value."""


def _boolean(text: str) -> int:
    return int(property_string.boolean(text))


BOOLEAN = Option(property_string.boolean, "1 or 0", lambda text: str(_boolean(text)), _boolean, "boolean")
TEXT = pattern(r"[^\x00-\x1f\x7f\x85\u2028\u2029]*", "one line of text")
NOTES = Option(str, "any text")
PROPERTIES = property_option(lambda text: property_string.parse(text, "value"), "key=value,key=value")
_TAG = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.+-]*")
_DNS_LABEL = r"[a-zA-Z0-9](?:[a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?"
NAME = pattern(
    rf"(?=.{{1,253}}$){_DNS_LABEL}(?:\.{_DNS_LABEL})*",
    "letters, digits, '-' and '.', as in web-1.example.org",
    signs="- .",
)
VOLUME = Option(ids.VolumeId.parse, "STORAGE:VOLUME")


def _check_tags(text: str) -> None:
    for word in values.words(text):
        if not _TAG.fullmatch(word):
            raise InvalidValue(f"'{word}' is not a tag").because(ErrorCode.INVALID_NAME, signs="_ . + -")


COMMON: Mapping[str, Option] = {
    **dict.fromkeys(("onboot", "protection", "template"), BOOLEAN),
    "parent": TEXT,
    "cpulimit": number(0, 128),
    "description": NOTES,
    "hookscript": VOLUME,
    "nameserver": Option(values.check_nameservers, "IP addresses, separated by blanks", list_normalizer(" ")),
    "searchdomain": Option(values.check_search_domains, "domains, separated by blanks", list_normalizer(" ")),
    "snaptime": integer(0),
    "snapstate": TEXT,
    "snapdisks": TEXT,
    "snapexpiry": TEXT,
    "snapids": TEXT,
    "snapscope": TEXT,
    "startup": property_option(values.Startup.parse, "order=NUMBER,up=SECONDS,down=SECONDS"),
    "tags": Option(
        _check_tags,
        "tags of letters, digits and _ . + -, separated by ';'",
        list_normalizer(";", unique=True),
    ),
}
"""The settings that both types of guests have."""
