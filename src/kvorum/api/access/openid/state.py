"""Encrypts the data of an unfinished login into OpenID Connect's ``state`` parameter.

The provider sends this parameter back. So nothing has to be stored, and any node can finish the login.
"""

from __future__ import annotations

import base64
import hashlib
import secrets

import msgspec
from cryptography.fernet import Fernet, InvalidToken

from kvorum.core.errors import AuthenticationError

LIFETIME_S = 600


class Attempt(msgspec.Struct, frozen=True):
    """One login attempt at an OpenID Connect provider."""

    realm: str
    redirect_url: str
    nonce: str
    """A random value that the provider must repeat in the ID token."""
    verifier: str
    """The PKCE code verifier (RFC 7636).

    The provider accepts the authorization code only with this secret.
    """

    @classmethod
    def new(cls, realm: str, redirect_url: str) -> Attempt:
        """Returns a new attempt with new secrets."""
        return cls(realm, redirect_url, secrets.token_urlsafe(16), secrets.token_urlsafe(32))

    @property
    def challenge(self) -> str:
        """The PKCE code challenge, a hash of ``verifier``.

        It is sent to the provider when the login starts.
        """
        digest = hashlib.sha256(self.verifier.encode()).digest()
        return base64.urlsafe_b64encode(digest).rstrip(b"=").decode()


def seal(key: bytes, attempt: Attempt, now: float) -> str:
    """Encrypt the data of a login attempt, and return it as OpenID Connect's ``state`` parameter."""
    return _cipher(key).encrypt_at_time(msgspec.msgpack.encode(attempt), int(now)).decode()


def unseal(key: bytes, state: str, now: float) -> Attempt:
    """Decrypt OpenID Connect's ``state`` parameter, and return the data of the login attempt.

    Raises ``AuthenticationError`` if ``state`` is too old or was not encrypted with ``key``.
    """
    try:
        data = _cipher(key).decrypt_at_time(state.encode("utf-8", "replace"), LIFETIME_S, int(now))
        return msgspec.msgpack.decode(data, type=Attempt)
    except (InvalidToken, msgspec.MsgspecError):
        raise AuthenticationError(
            f"this login did not start here or took more than {LIFETIME_S // 60} minutes; log in again"
        ) from None


def _cipher(key: bytes) -> Fernet:
    return Fernet(base64.urlsafe_b64encode(hashlib.sha256(b"openid state\0" + key).digest()))
