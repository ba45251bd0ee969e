"""Parses the values that both types of guests have, and the parts of property strings.

An invalid value raises ``ValueError`` with a one-sentence message.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from kvorum.core import property_string
from kvorum.core.error_codes import ErrorCode, InvalidValue

FOREIGN_DELAY_S = 60
"""How long the start delays of other tenants' guests may hold a guest up."""
_FOR_EVER_S = 1 << 31
"""Limits a time, so that adding it to the clock can't overflow."""
_DOMAIN = re.compile(r"[A-Za-z0-9][A-Za-z0-9.-]{0,252}")


def check_known_keys(parts: Mapping[str, str], setting: str, names: Iterable[str]) -> None:
    """Raise ``ValueError`` if ``parts`` has a key that is not in ``names``.

    ``parts`` is a parsed property string. ``setting`` is the name of its setting, for the error message.
    """
    allowed = tuple(names)
    for key in parts:
        if key not in allowed:
            raise ValueError(f"'{key}' is not an option of {setting}; known: {', '.join(allowed)}")


def one_of(parts: Mapping[str, str], key: str, default: str, words: tuple[str, ...]) -> str:
    """Returns a property's value. Raises ``ValueError`` unless the value is one of ``words``."""
    value = parts.get(key, default)
    if value not in words:
        raise ValueError(f"{key}={value}: choose one of {', '.join(words)}")
    return value


def whole_number(parts: Mapping[str, str], key: str, low: int) -> int | None:
    """Returns a property that must be a whole number of at least ``low``. Raises ``ValueError``."""
    value = parts.get(key)
    if value is not None and (not re.fullmatch(r"\d+", value) or int(value) < low):
        raise ValueError(f"{key}={value} is not a whole number of {low} or more")
    return None if value is None else int(value)


@dataclass(frozen=True, slots=True)
class Startup:
    """The guest's place in the start order of its node. Guests are shut down in reverse order."""

    order: int | None
    up_s: int | None
    """The delay after this guest's start, before the next guests start."""
    down_s: int | None
    """The time limit for this guest's shutdown."""
    tenants: frozenset[str] = frozenset()
    """Who may change this setting, apart from administrators. It comes from the permissions."""

    @property
    def rank(self) -> tuple[bool, int]:
        """The key that sorts guests into their start order. Guests without a number come last."""
        return self.order is None, self.order or 0

    @classmethod
    def parse(cls, text: str) -> Startup:
        """Parse ``order=…,up=…,down=…`` or ``ORDER``; raises ``ValueError``."""
        parts = property_string.parse(text, "order")
        check_known_keys(parts, "startup", ("order", "up", "down"))
        order, up_s, down_s = (whole_number(parts, key, 0) for key in ("order", "up", "down"))
        return cls(order, up_s and min(up_s, _FOR_EVER_S), down_s and min(down_s, _FOR_EVER_S))


def words(text: str) -> list[str]:
    """Split a list at spaces, commas and semicolons."""
    return [word for word in re.split(r"[\s,;]+", text) if word]


def check_nameservers(text: str) -> None:
    """Raise ``ValueError`` unless every entry of a ``nameserver`` list is an IP address."""
    for word in words(text):
        check_address("nameserver", word, None)


def check_search_domains(text: str) -> None:
    """Raise ``ValueError`` unless every entry of a ``searchdomain`` list is a domain name."""
    for word in words(text):
        if not is_domain(word):
            raise InvalidValue(f"'{word}' is not a domain").because(
                ErrorCode.WRONG_FORM, example="example.org"
            )


def is_domain(word: str) -> bool:
    """Returns whether a word is a valid search domain."""
    return _DOMAIN.fullmatch(word) is not None


def check_interface(key: str, text: str, version: int) -> None:
    """Raise ``ValueError`` unless ``text`` is an address with a prefix length, of this IP version."""
    try:
        address = ipaddress.ip_interface(text)
    except ValueError:
        address = None
    if address is None or address.version != version or "/" not in text:
        example = "192.0.2.7/24" if version == 4 else "2001:db8::7/64"
        raise InvalidValue(f"{key}={text} is not an address with a prefix length, such as {example}").because(
            ErrorCode.WRONG_FORM, example=example
        )


def check_address(key: str, text: str, version: int | None) -> None:
    """Raise ``ValueError`` unless ``text`` is an IP address. ``version`` is 4, 6, or ``None`` for either."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        raise InvalidValue(f"{key}={text} is not an IP address").because(
            ErrorCode.WRONG_FORM, example="192.0.2.1"
        ) from None
    if version is not None and address.version != version:
        raise ValueError(f"{key}={text} is not an IPv{version} address")
