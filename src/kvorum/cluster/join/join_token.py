"""Manages join tokens, with which a node joins without root's password. Does no I/O.

A token contains the address of a cluster node, the fingerprint of that node's certificate, and a secret of
128 random bits. The cluster keeps a hash of the secret in ``priv/join-tokens.json``, which only root can
read.

Only one node can join with a token. If its join is interrupted, that node may use the token again until the
token expires.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import json
import secrets
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace

import msgspec

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import AuthenticationError, ParameterError

FILE = "priv/join-tokens.json"
PREFIX = "kvorum-join-"
SECRET_BYTES = 16
MAX_TOKENS = 100
"""The maximum number of tokens in the file. Beyond that, the oldest are removed."""
KEEP_EXPIRED_S = 86_400
"""Seconds for which an expired token is kept, so that an error can say "expired" instead of "not valid"."""


@dataclass(frozen=True, slots=True)
class JoinToken:
    """The decoded content of a join token: where to connect, which certificate to expect, and the secret."""

    address: str
    fingerprint: str
    links: Mapping[int, str]
    """Maps each link number to the address of the node that made the token."""
    secret: str

    def text(self) -> str:
        """Returns the token as the text that an admin copies. The QR code contains the same text."""
        parts = (self.address, bytes.fromhex(self.fingerprint.replace(":", "")), dict(self.links))
        packed = msgspec.msgpack.encode((1, *parts, bytes.fromhex(self.secret)))
        return PREFIX + base64.urlsafe_b64encode(packed).decode().rstrip("=")


def parse_token(text: str) -> JoinToken:
    """Parse a token's text; raises ``ParameterError``."""
    invalid = ParameterError(
        {"token": "is not a complete join token; copy the whole output of 'pvecm token'"}
    )
    encoded = text.strip().removeprefix(PREFIX)
    if encoded == text.strip() or len(encoded) > 2000:
        raise invalid
    try:
        packed = base64.urlsafe_b64decode(encoded + "=" * (-len(encoded) % 4))
        version, address, digest, links, secret = msgspec.msgpack.decode(
            packed, type=tuple[int, str, bytes, dict[int, str], bytes]
        )
    except (binascii.Error, ValueError, msgspec.MsgspecError):
        raise invalid from None
    if version != 1 or len(digest) != 32 or len(secret) != SECRET_BYTES:
        raise invalid
    return JoinToken(address, digest.hex(":").upper(), links, secret.hex())


@dataclass(frozen=True, slots=True)
class TokenRecord:
    """The cluster's record of a join token."""

    id: str
    hash: str
    """SHA-256 of the secret. A random secret of this length needs no slower hash."""
    expires: int
    """When the token expires, in Unix seconds."""
    by: str
    node: str = ""
    """The node that used the token."""
    used: int = 0


@dataclass(frozen=True, slots=True)
class Tokens:
    """The contents of the file with all tokens."""

    rows: tuple[TokenRecord, ...] = field(default=())

    @classmethod
    def read(cls, text: str) -> Tokens:
        """Parse the file. A file that can't be read counts as empty."""
        try:
            return cls(tuple(TokenRecord(**row) for row in json.loads(text)))
        except (ValueError, TypeError):
            return cls()

    def text(self) -> str:
        return json.dumps([asdict(row) for row in self.rows], indent=1) + "\n"

    def with_new_token(
        self, by: str, minutes: int, now: float, secret: str | None = None
    ) -> tuple[Tokens, TokenRecord, str]:
        """Create a token. Returns the updated list, the new token's record, and its secret.

        The record contains only a hash of the secret.
        """
        secret = secret or new_secret()
        record = TokenRecord(secrets.token_hex(3), _hash(secret), int(now) + 60 * minutes, by)
        rows = [row for row in self.rows if row.expires > now - KEEP_EXPIRED_S]
        return Tokens((*rows, record)[-MAX_TOKENS:]), record, secret

    def revoked(self, id: str) -> Tokens:
        """Remove a token. Raises ``ParameterError`` if there is none with this id."""
        if all(row.id != id for row in self.rows):
            raise ParameterError(
                {"revoke": f"join token '{id}' does not exist; run 'pvecm tokens' to list them"}
            )
        return Tokens(tuple(row for row in self.rows if row.id != id))

    def without_node(self, node: str) -> Tokens:
        """Returns a copy without the tokens that ``node`` used. Called when the node leaves the cluster."""
        return Tokens(tuple(row for row in self.rows if row.node != node))

    def check(self, secret: str, now: float, node: str = "") -> TokenRecord:
        """Returns the token with this secret.

        Raises ``AuthenticationError`` if the token is unknown, has expired, or was used by a node other than
        ``node``.
        """
        digest = _hash(secret)
        record = next((row for row in self.rows if hmac.compare_digest(row.hash, digest)), None)
        if record is None:
            raise AuthenticationError(
                "this join token is not valid for this cluster; create a new one with 'pvecm token'"
            ).because(ErrorCode.JOIN_TOKEN_INVALID)
        if record.node and record.node != node:
            raise AuthenticationError(
                f"this join token was used by node '{record.node}' at {_time(record.used)}; each token is "
                "for one node, so create a new one with 'pvecm token'"
            ).because(ErrorCode.JOIN_TOKEN_INVALID)
        if record.expires <= now:
            raise AuthenticationError(
                f"this join token expired at {_time(record.expires)}; create a new one with 'pvecm token'"
            ).because(ErrorCode.JOIN_TOKEN_INVALID)
        return record

    def check_allowing_used(self, secret: str, now: float) -> TokenRecord:
        """Returns the token with this secret, like ``check``, but ignores which node has used the token.

        The first requests of a join need this method, because they don't say which node is joining.
        """
        used_by = next((row.node for row in self.rows if hmac.compare_digest(row.hash, _hash(secret))), "")
        return self.check(secret, now, used_by)

    def was_used_by(self, secret: str, node: str) -> bool:
        """Returns whether the given node joined with this token. An expired token counts too."""
        digest = _hash(secret)
        return any(row.node == node and hmac.compare_digest(row.hash, digest) for row in self.rows)

    def bind_to_node(self, record: TokenRecord, node: str, now: float) -> Tokens:
        """Bind the token to the node that joined with it."""
        bound = replace(record, node=node, used=int(now))
        return Tokens(tuple(bound if row.id == record.id else row for row in self.rows))


def new_secret() -> str:
    """Returns 128 random bits as hexadecimal digits."""
    return secrets.token_hex(SECRET_BYTES)


def states(rows: Sequence[TokenRecord], now: float) -> list[dict[str, object]]:
    """Returns the rows for ``pvecm tokens``. They contain neither secrets nor hashes."""
    return [
        {
            "id": row.id,
            "by": row.by,
            "expires": row.expires,
            "state": f"used by {row.node}" if row.node else "expired" if row.expires <= now else "open",
        }
        for row in rows
    ]


def _hash(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()


def _time(seconds: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(seconds))
