"""Signs statements with the cluster's authentication key, so that nodes can trust each other.

A statement is any string. A signed statement has the form ``TEXT::BASE64`` with an RSA signature (PKCS #1
v1.5 with SHA-256, RFC 8017). Only root can read the private key. Every daemon can read the public one.
"""

from __future__ import annotations

import base64
import binascii
import time
from collections.abc import Callable, Sequence

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from kvorum.core.errors import AuthenticationError

CLOCK_TOLERANCE_S = 300
"""The tolerated difference between the nodes' clocks when a signed timestamp is checked, in seconds."""

Clock = Callable[[], float]
"""A function that returns the current time in Unix seconds."""

wall_clock: Clock = time.time


def private_key(pem: bytes) -> rsa.RSAPrivateKey:
    """Parse a PEM private key. Raises ``AuthenticationError`` if it is not an RSA key."""
    try:
        key = serialization.load_pem_private_key(pem, password=None)
    except ValueError as error:
        raise AuthenticationError(f"can't read the cluster's authentication key: {error}") from None
    if not isinstance(key, rsa.RSAPrivateKey):
        raise AuthenticationError("the cluster's authentication key is not an RSA key")
    return key


def public_key(pem: bytes) -> rsa.RSAPublicKey:
    """Parse a PEM public key. Raises ``AuthenticationError`` if it is not an RSA key."""
    try:
        key = serialization.load_pem_public_key(pem)
    except ValueError as error:
        raise AuthenticationError(f"can't read the cluster's public key: {error}") from None
    if not isinstance(key, rsa.RSAPublicKey):
        raise AuthenticationError("the cluster's public key is not an RSA key")
    return key


def sign(key: rsa.RSAPrivateKey, text: str, context: str = "") -> str:
    """Returns ``text`` with its signature, as ``TEXT::BASE64``.

    ``context`` is an extra value, such as a user id. It is signed together with the text, but does not
    appear in the result. So the verifier must pass the same value to ``verified``.
    """
    return f"{text}::{base64.b64encode(signature(key, text, context)).decode()}"


def signature(key: rsa.RSAPrivateKey, text: str, context: str = "") -> bytes:
    """Returns the raw signature of ``text``, for tickets that don't use the ``TEXT::BASE64`` form."""
    return key.sign(_message(text, context), padding.PKCS1v15(), hashes.SHA256())


def _message(text: str, context: str) -> bytes:
    message = f"{text}\0{context}" if context else text
    return message.encode("utf-8", "surrogatepass")


def verified(keys: Sequence[rsa.RSAPublicKey], signed: str, context: str = "") -> str | None:
    """Returns the text of a signed statement if one of the keys has signed it, else ``None``."""
    text, separator, encoded = signed.rpartition("::")
    if not separator:
        return None
    try:
        raw_signature = base64.b64decode(encoded, validate=True)
    except (binascii.Error, ValueError):
        return None
    return text if signed_by(keys, raw_signature, text, context) else None


def signed_by(keys: Sequence[rsa.RSAPublicKey], signature: bytes, text: str, context: str = "") -> bool:
    """Returns whether one of the keys has made this signature."""
    for key in keys:
        try:
            key.verify(signature, _message(text, context), padding.PKCS1v15(), hashes.SHA256())
        except InvalidSignature:
            continue
        return True
    return False


def age_s(hexadecimal: str, now: float) -> float | None:
    """Returns the age of a timestamp in seconds, or ``None`` if the timestamp is invalid.

    The timestamp is in Unix seconds, as 8 to 12 hexadecimal digits.
    """
    if not 8 <= len(hexadecimal) <= 12:
        return None
    try:
        return now - int(hexadecimal, 16)
    except ValueError:
        return None


def stamp(now: float) -> str:
    """Format a Unix time as a hexadecimal timestamp, for use in tickets and CSRF tokens."""
    return f"{int(now):08X}"
