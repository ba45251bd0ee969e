"""Creates and checks CSRF tokens, which prove that a request comes from our web page and not another site.

A token has the form ``HEXTIME:HASH``. The hash is an HMAC of the time and the user id, keyed with the
cluster's ``pve-www.key``. Our web page sends the token in an HTTP header. Another site can make the browser
send the cookie with the login ticket, but not this header.
"""

from __future__ import annotations

import base64
import hashlib
import hmac

from kvorum.api.access.signing import CLOCK_TOLERANCE_S, age_s, stamp
from kvorum.api.access.tickets import TICKET_LIFETIME_S


def csrf_token(secret: bytes, user: str, now: float) -> str:
    """Returns a CSRF token for ``user``, issued at ``now`` (Unix seconds)."""
    return _token(secret, user, stamp(now))


def csrf_valid(secret: bytes, user: str, token: str, now: float) -> bool:
    """Returns whether ``token`` is this user's and has not expired. Compares in constant time."""
    issued = token.partition(":")[0]
    age = age_s(issued, now)
    if age is None or not -CLOCK_TOLERANCE_S <= age <= TICKET_LIFETIME_S:
        return False
    expected = _token(secret, user, issued)
    return hmac.compare_digest(expected.encode(), token.encode("utf-8", "surrogateescape"))


def _token(secret: bytes, user: str, issued: str) -> str:
    digest = hmac.new(secret, f"{issued}:{user}".encode(), hashlib.sha256).digest()
    return f"{issued}:{base64.b64encode(digest).rstrip(b'=').decode()}"
