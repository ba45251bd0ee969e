"""Parses and renders priv/tfa.cfg, a JSON file with the second factors of each user.

    {"users": {"joe@pve": {"totp": [{"id", "description", "created", "enable", "entry": "otpauth://…"}],
                           "webauthn": [{…, "entry": {"credential", "counter", "answered"}}],
                           "recovery": {"created", "entries": ["hash or null if used", …]},
                           "totp-locked": true}}}

Unknown kinds of factors and all other keys are preserved.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from kvorum.core.errors import KvorumError

FILE = "priv/tfa.cfg"


@dataclass(frozen=True, slots=True)
class TotpFactor:
    """A generator of one-time passwords (RFC 6238)."""

    id: str
    description: str
    created: int
    uri: str = field(repr=False)
    """``otpauth://…`` with the secret."""
    enable: bool = True
    last_count: int = 0
    """The TOTP time step of the last accepted code. Only codes of later steps are accepted from now on."""
    extra: Mapping[str, Any] = field(default_factory=dict, repr=False)


@dataclass(frozen=True, slots=True)
class SecurityKey:
    """A security key or passkey (WebAuthn)."""

    id: str
    description: str
    created: int
    credential: str = ""
    """The key's attested credential data (id and public key) in base64.

    This is empty if another product registered the key. Such a key can't be used.
    """
    enable: bool = True
    counter: int = 0
    """The key's signature counter at its last use. Many keys always send 0."""
    answered: tuple[str, ...] = ()
    """The last challenges that the key has answered. They are not accepted again."""
    extra: Mapping[str, Any] = field(default_factory=dict, repr=False)


@dataclass(frozen=True, slots=True)
class Recovery:
    """The hashes of a user's recovery keys. A key works once; its entry then becomes ``None``."""

    created: int
    entries: tuple[str | None, ...] = field(repr=False)
    extra: Mapping[str, Any] = field(default_factory=dict, repr=False)


@dataclass(frozen=True, slots=True)
class UserFactors:
    """All second factors of one user."""

    totp: tuple[TotpFactor, ...] = ()
    webauthn: tuple[SecurityKey, ...] = ()
    recovery: Recovery | None = None
    locked: bool = False
    """Whether the user's one-time passwords are locked after too many wrong codes.

    The lock ends when the user logs in with a recovery key, or when an administrator unlocks the user.
    Security keys work despite the lock.
    """
    extra: Mapping[str, Any] = field(default_factory=dict, repr=False)

    @property
    def is_required(self) -> bool:
        """Whether the user needs a second factor to log in.

        This is true even if the user has only U2F or Yubico factors, which Kvorum can't check.
        """
        has_unsupported = any(self.extra.get(kind) for kind in ("u2f", "yubico"))
        return has_unsupported or self.recovery_left > 0 or any(factor.enable for factor in self.entries)

    @property
    def entries(self) -> tuple[TotpFactor | SecurityKey, ...]:
        """The user's TOTP generators and security keys. Unlike recovery keys, each of them has its own id."""
        return (*self.totp, *self.webauthn)

    @property
    def recovery_left(self) -> int:
        """The number of unused recovery keys."""
        return sum(entry is not None for entry in self.recovery.entries) if self.recovery else 0


@dataclass(frozen=True, slots=True)
class TfaConfig:
    """The whole content of tfa.cfg. It is immutable."""

    users: Mapping[str, UserFactors] = field(default_factory=dict)
    extra: Mapping[str, Any] = field(default_factory=dict, repr=False)

    @classmethod
    def parse(cls, text: str) -> TfaConfig:
        """Parse the text of the file.

        Raises ``KvorumError`` if the text is invalid. Ignoring the error would let users log in without their
        second factor.
        """
        if not text.strip():
            return cls()
        try:
            raw = dict(msgspec.json.decode(text, type=dict[str, Any]))
            users = {name: _parse_user(dict(entry)) for name, entry in dict(raw.pop("users", {})).items()}
        except (msgspec.DecodeError, KeyError, TypeError, ValueError):
            raise KvorumError(f"can't read '{FILE}'; correct it, or restore it from its history") from None
        return cls(users, raw)

    def render(self) -> str:
        """Returns the text of the file."""
        users = {name: _factors_as_dict(factors) for name, factors in sorted(self.users.items())}
        return msgspec.json.encode({**self.extra, "users": users}).decode() + "\n"

    def of(self, user: str) -> UserFactors:
        """Returns the factors of a user."""
        return self.users.get(user, UserFactors())

    def put(self, user: str, factors: UserFactors) -> TfaConfig:
        """Replace the factors of a user. If no factor is left, the user's entry is removed."""
        users = {**self.users, user: factors}
        if factors == UserFactors():
            del users[user]
        return replace(self, users=users)


def _parse_user(raw: dict[str, Any]) -> UserFactors:
    totp = tuple(_parse_totp(dict(entry)) for entry in raw.pop("totp", []))
    webauthn = tuple(_parse_security_key(dict(entry)) for entry in raw.pop("webauthn", []))
    recovery = (
        _parse_recovery(dict(raw_recovery))
        if isinstance(raw_recovery := raw.pop("recovery", None), dict)
        else None
    )
    locked = bool(raw.pop("totp-locked", False))
    return UserFactors(totp, webauthn, recovery, locked, raw)


def _parse_totp(raw: dict[str, Any]) -> TotpFactor:
    return TotpFactor(
        id=str(raw.pop("id")),
        description=str(raw.pop("description", "")),
        created=int(raw.pop("created", 0)),
        uri=str(raw.pop("entry")),
        enable=bool(raw.pop("enable", True)),
        last_count=int(raw.pop("last_count", 0)),
        extra=raw,
    )


def _parse_security_key(raw: dict[str, Any]) -> SecurityKey:
    entry = raw.get("entry")
    own_entry = dict(raw.pop("entry")) if isinstance(entry, dict) and "credential" in entry else {}
    return SecurityKey(
        id=str(raw.pop("id")),
        description=str(raw.pop("description", "")),
        created=int(raw.pop("created", 0)),
        credential=str(own_entry.get("credential", "")),
        enable=bool(raw.pop("enable", True)),
        counter=int(own_entry.get("counter", 0)),
        answered=tuple(map(str, own_entry.get("answered", ()))),
        extra=raw,
    )


def _parse_recovery(raw: dict[str, Any]) -> Recovery:
    entries = tuple(entry if entry is None else str(entry) for entry in raw.pop("entries"))
    return Recovery(int(raw.pop("created", 0)), entries, raw)


def _factors_as_dict(factors: UserFactors) -> dict[str, Any]:
    raw: dict[str, Any] = dict(factors.extra)
    if factors.totp:
        raw["totp"] = [
            {
                **f.extra,
                "id": f.id,
                "description": f.description,
                "created": f.created,
                "enable": f.enable,
                "entry": f.uri,
                "last_count": f.last_count,
            }
            for f in factors.totp
        ]
    if factors.webauthn:
        raw["webauthn"] = [_key_as_dict(key) for key in factors.webauthn]
    if factors.recovery is not None:
        recovery = factors.recovery
        raw["recovery"] = {**recovery.extra, "created": recovery.created, "entries": list(recovery.entries)}
    if factors.locked:
        raw["totp-locked"] = True
    return raw


def _key_as_dict(key: SecurityKey) -> dict[str, Any]:
    entry = {"credential": key.credential, "counter": key.counter, "answered": list(key.answered)}
    return {
        **key.extra,
        "id": key.id,
        "description": key.description,
        "created": key.created,
        "enable": key.enable,
        **({"entry": entry} if key.credential else {}),
    }
