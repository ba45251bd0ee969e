"""Registers and checks security keys and passkeys (WebAuthn), using Yubico's fido2 library.

The browser binds each key to a domain, which WebAuthn calls the relying party id. The option ``webauthn`` in
datacenter.cfg sets this domain (``id=…``). A key's answer to a challenge is valid only for the web page that
asked, so an answer given to another site is useless here.

Kvorum does not store pending challenges. A node signs each challenge, and the client sends the challenge back
with the answer. So any node can verify the answer. A registration challenge is signed with the CSRF secret. A
login challenge is part of the signed ticket for the login's second step.
"""

from __future__ import annotations

import base64
import hashlib
import json
import secrets
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from kvorum.api.access.files.tfa_cfg import SecurityKey
from kvorum.core import property_string
from kvorum.core.connection_errors import describe
from kvorum.core.errors import KvorumError
from kvorum.core.options_file import OptionsFile
from kvorum.store import Store

if TYPE_CHECKING:
    from fido2.server import Fido2Server
    from fido2.webauthn import AttestedCredentialData

MAX_KEYS = 10
"""The maximum number of security keys per user.

The number is limited because the ticket for the second step of a login lists all of the user's keys.
"""
_MAX_ANSWERED_CHALLENGES = 16
_TIMEOUT_MS = 120_000
_DATACENTER = "datacenter.cfg"
_NOT_SET = (
    "security keys need the host name under which browsers open this page. Set it once for the cluster: "
    "pvesh set /cluster/options --webauthn id=kvorum.example.com"
)


@dataclass(frozen=True, slots=True)
class RelyingParty:
    """The site that keys are registered for."""

    id: str
    """The site's domain, without a port. If ``subdomains`` is true, the site includes all its subdomains."""
    name: str
    origin: str = ""
    subdomains: bool = True

    @classmethod
    def of(cls, store: Store) -> RelyingParty | None:
        """Returns the relying party set in datacenter.cfg, or ``None`` if no valid one is set."""
        file = store.read(_DATACENTER)
        text = OptionsFile.parse(file.text).values.get("webauthn", "") if file is not None else ""
        try:
            options = property_string.parse(text)
            subdomains = property_string.boolean(options.get("allow-subdomains", "1"))
            origin = options.get("origin", "").rstrip("/")
            id = options.get("id") or urlsplit(origin).hostname or ""
        except ValueError:
            return None
        return cls(id.lower(), options.get("rp", "Kvorum"), origin, subdomains) if id else None

    @classmethod
    def required(cls, store: Store) -> RelyingParty:
        """Returns the relying party set in datacenter.cfg. Raises ``KvorumError`` if there is none."""
        party = cls.of(store)
        if party is None:
            raise KvorumError(_NOT_SET)
        return party

    def accepts(self, origin: str) -> bool:
        """Returns whether a page at ``origin`` belongs to this site."""
        try:
            parts = urlsplit(origin)
            host = parts.hostname or ""
        except ValueError:
            return False
        if parts.scheme != "https" and host != "localhost":
            return False
        if self.subdomains:
            return host == self.id or host.endswith(f".{self.id}")
        return origin == self.origin if self.origin else host == self.id

    def server(self) -> Fido2Server:
        """Returns a ``Fido2Server`` for this site. fido2 is imported lazily, since few users have keys."""
        from fido2.server import Fido2Server, reject_cross_origin
        from fido2.webauthn import PublicKeyCredentialRpEntity

        return Fido2Server(
            PublicKeyCredentialRpEntity(id=self.id, name=self.name),
            verify_origin=self.accepts,
            verify_top_origin=reject_cross_origin,
            timeout=_TIMEOUT_MS,
        )


def creation_options(
    party: RelyingParty, user: str, keys: Sequence[SecurityKey], challenge: str
) -> dict[str, Any]:
    """Returns the argument of ``navigator.credentials.create`` as JSON.

    ``keys`` are the user's existing keys. The browser refuses to register one of them again.
    """
    from fido2.server import to_descriptor
    from fido2.webauthn import (
        PublicKeyCredentialUserEntity,
        ResidentKeyRequirement,
        UserVerificationRequirement,
    )

    handle = hashlib.sha256(f"{party.id}\0{user}".encode()).digest()
    options, _ = party.server().register_begin(
        PublicKeyCredentialUserEntity(id=handle, name=user, display_name=user),
        credentials=[to_descriptor(credential) for credential in _credentials(keys)],
        resident_key_requirement=ResidentKeyRequirement.DISCOURAGED,
        user_verification=UserVerificationRequirement.DISCOURAGED,
        challenge=challenge.encode(),
    )
    return dict(options)


def new_key(
    party: RelyingParty, id: str, description: str, now: float, challenge: str, answer: str
) -> SecurityKey:
    """Verify a new key's answer to ``challenge``, and return the key.

    ``challenge`` is in base64, as in ``creation_options``. Raises ``ValueError`` for a wrong answer.
    """
    state = {"challenge": challenge, "user_verification": None}
    try:
        data = party.server().register_complete(state, json.loads(answer))
    except Exception as error:  # the library raises many kinds of errors for malformed data
        cause = describe(error)
        raise ValueError(f"is not a valid answer of a security key for '{party.id}': {cause}") from None
    assert data.credential_data is not None, "the library has checked it"
    credential = base64.b64encode(data.credential_data).decode()
    return SecurityKey(id, description, int(now), credential, counter=data.counter)


def request_options(party: RelyingParty, keys: Sequence[SecurityKey]) -> dict[str, Any] | None:
    """Returns the argument of ``navigator.credentials.get`` as JSON, or ``None`` if no key is usable."""
    from fido2.webauthn import UserVerificationRequirement

    credentials = _credentials([key for key in keys if key.enable])
    if not credentials:
        return None
    options, _ = party.server().authenticate_begin(
        credentials,
        user_verification=UserVerificationRequirement.DISCOURAGED,
        challenge=secrets.token_urlsafe(24).encode(),
    )
    return dict(options)


def verify_assertion(
    party: RelyingParty, keys: Sequence[SecurityKey], challenge: str, answer: str
) -> SecurityKey | None:
    """Verify a security key's answer to a login challenge, and return that key.

    The returned key is updated: it has the new signature counter, and its field ``answered`` includes
    the challenge. Pass ``challenge`` in base64, as in ``request_options``.

    Returns ``None`` if the answer is wrong or was used before. The answer is also refused if the key's
    counter has not increased, because the key may have been cloned. Keys that always send 0 as their counter
    are exempt from this rule.
    """
    from fido2.webauthn import AuthenticationResponse

    usable = [(data, key) for key in keys if key.enable and (data := _credential(key)) is not None]
    state = {"challenge": challenge, "user_verification": None}
    try:
        response = AuthenticationResponse.from_dict(json.loads(answer))
        credential = party.server().authenticate_complete(state, [data for data, _ in usable], response)
        counter = response.response.authenticator_data.counter
    except Exception:  # the library raises many kinds of errors for malformed data
        return None
    key = next(key for data, key in usable if data is credential)
    is_counter_stale = (counter or key.counter) and counter <= key.counter
    if is_counter_stale or challenge in key.answered:
        return None
    return replace(key, counter=counter, answered=(*key.answered, challenge)[-_MAX_ANSWERED_CHALLENGES:])


def _credentials(keys: Sequence[SecurityKey]) -> list[AttestedCredentialData]:
    return [data for key in keys if (data := _credential(key)) is not None]


def _credential(key: SecurityKey) -> AttestedCredentialData | None:
    """Returns the key's credential data, or ``None`` if the data is missing or damaged.

    The data is missing if another product registered the key. It can be damaged if tfa.cfg was edited by
    hand.
    """
    from fido2.webauthn import AttestedCredentialData

    try:
        return AttestedCredentialData(base64.b64decode(key.credential)) if key.credential else None
    except Exception:  # the library raises many kinds of errors for malformed data
        return None
