"""Reads a realm's setting ``tfa``, which demands a second factor of all its users. Does no I/O.

A user who has no second factor yet sets up a TOTP generator during the next login. Older installations of
Proxmox VE keep a user's TOTP secrets in the field ``keys`` of user.cfg, and such a user logs in with these.
"""

from __future__ import annotations

import base64
import re
from dataclasses import dataclass

import pyotp

from kvorum.api.access.files.domains_cfg import RealmEntry
from kvorum.core import property_string

OFF = property_string.NO | {"none"}
"""The invalid values that clearly ask for no second factor."""
_NUMBERS = {"digits": range(6, 9), "step": range(10, 3601)}
_HEX_KEY = re.compile(r"v2-0x((?:[0-9a-fA-F]{2}){10,})|([0-9a-fA-F]{40})")
_BASE32_KEY = re.compile(r"(?:v2-)?([A-Za-z2-7]{16,})=*")


@dataclass(frozen=True, slots=True)
class RealmFactor:
    """The generators that a realm's users get."""

    digits: int = 6
    step: int = 30
    """The seconds for which a code is valid."""

    @classmethod
    def parse(cls, text: str) -> RealmFactor:
        """Parse a value such as ``type=oath,digits=8``. Raises ``ValueError`` with a sentence."""
        settings = property_string.parse(text)
        if (type := settings.pop("type", "")) != "oath":
            problem = "Yubico OTP is not supported" if type == "yubico" else f"'{text}' names no known type"
            raise ValueError(f"{problem}; write 'type=oath' to demand a second factor of all users")
        for key, value in settings.items():
            if (allowed := _NUMBERS.get(key)) is None:
                raise ValueError(f"'{key}' is unknown; use only type, digits and step")
            if not (value.isascii() and value.isdecimal() and int(value) in allowed):
                raise ValueError(f"{key} is '{value}'; use a number from {allowed[0]} to {allowed[-1]}")
        return cls(**{key: int(value) for key, value in settings.items()})

    @classmethod
    def of(cls, realm: RealmEntry | None) -> RealmFactor | None:
        """Returns ``None`` if the realm demands no second factor. Most invalid values demand one."""
        if realm is None or (text := realm.options.get("tfa")) is None or text.lower() in OFF:
            return None
        try:
            return cls.parse(text)
        except ValueError:
            return cls()

    def new_uri(self, user: str, issuer: str) -> str:
        """Returns the ``otpauth://`` URI of a new generator."""
        return self._uri(pyotp.random_base32(), user, issuer)

    def uris_of(self, keys: str, user: str, issuer: str) -> list[str]:
        """Returns the generators for the secrets in a user's ``keys``: hexadecimal or Base32."""
        secrets = []
        for key in re.split(r"[\s,;]+", keys):
            if match := _HEX_KEY.fullmatch(key):
                secrets.append(base64.b32encode(bytes.fromhex(match[1] or match[2])).decode().rstrip("="))
            elif (match := _BASE32_KEY.fullmatch(key)) and len(match[1]) % 8 not in (1, 3, 6):
                secrets.append(match[1].upper())
        return [self._uri(secret, user, issuer) for secret in secrets]

    def _uri(self, secret: str, user: str, issuer: str) -> str:
        generator = pyotp.TOTP(secret, digits=self.digits, interval=self.step)
        return generator.provisioning_uri(name=user, issuer_name=issuer)
