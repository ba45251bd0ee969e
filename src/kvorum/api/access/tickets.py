"""Issues and checks the tickets of users, consoles and nodes. Each ticket is a signed string.

    PVE:USER@REALM:HEXTIME::SIGNATURE     a login, for two hours
    PVE:!tfa!CHALLENGE:HEXTIME::SIGNATURE the password was right, and a second factor is still needed
    PVEVNC:HEXTIME::SIGNATURE             one user may open one console, for 40 seconds
    pvespiceproxy:HEXTIME:VMID:NODE:SESSION:SIGNATURE   a guest's SPICE session, for 40 seconds
    node:FROM:TO:CALL:HEXTIME::SIGNATURE  one call from a node's root daemon, for a minute
    parameters:NONCE::SIGNATURE           that call's parameters, for a single use

``CHALLENGE`` is percent-encoded JSON. Some signatures also cover values that don't appear in the ticket's
text. A challenge ticket's signature covers the user. A console ticket's signature covers the user and the ACL
path of the node or guest.

A node's ticket is valid for only one HTTP verb and path on one target node. So a compromised pveproxy can't
reuse a ticket for a different call. A second signature covers the call's parameters, the ticket and a nonce.
So the parameters can't be replaced or replayed.

A SPICE client sends its ticket in place of a host name. Clients convert host names to lower case, and GLib
limits them to 1,021 characters. The signature is therefore encoded in base32, which is case-insensitive.

A SPICE ticket only lets the client pass the proxies on the way to the guest's node. That node knows the
session's user and checks the password.

To allow for clock skew, every ticket is accepted up to ``CLOCK_TOLERANCE_S`` seconds before its issue time.
SPICE and node tickets are also accepted for the same number of seconds after they expire.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import json
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple
from urllib.parse import quote, unquote

from cryptography.hazmat.primitives.asymmetric import rsa

from kvorum.api.access.signing import CLOCK_TOLERANCE_S, age_s, sign, signature, signed_by, stamp, verified
from kvorum.core.spice_names import PREFIX

TICKET_LIFETIME_S = 2 * 3600
NODE_TICKET_LIFETIME_S = 60
NODE_TICKET_MAX_VALIDITY_S = NODE_TICKET_LIFETIME_S + 2 * CLOCK_TOLERANCE_S
"""The longest time for which a node's ticket can be valid, including the tolerated clock skew."""
CHALLENGE_LIFETIME_S = 300
_CHALLENGE_PREFIX = "PVE:!tfa!"
CONSOLE_TICKET_LIFETIME_S = 40
_SPICE = re.compile(
    rf"({PREFIX}:([0-9a-f]{{8,12}}):(\d{{1,9}}):([a-z0-9-]{{1,63}}):([0-9a-f]{{16}})):([a-z2-7]{{1,900}})"
)


def user_ticket(key: rsa.RSAPrivateKey, user: str, now: float) -> str:
    """Returns a ticket for ``user`` (``name@realm``), issued at ``now`` in Unix seconds."""
    return sign(key, f"PVE:{user}:{stamp(now)}")


class Login(NamedTuple):
    """The content of a user's ticket."""

    user: str
    issued: float
    """The time when the ticket was issued, in Unix seconds."""

    def valid(self, now: float) -> bool:
        """Returns whether the ticket is valid at ``now`` (Unix seconds).

        A ticket is invalid if it has expired, or if its issue time is more than ``CLOCK_TOLERANCE_S`` in the
        future.
        """
        return -CLOCK_TOLERANCE_S <= now - self.issued <= TICKET_LIFETIME_S


def ticket_login(statement: str) -> Login | None:
    """Parse the text of a user's ticket, after its signature has been verified and removed.

    Returns ``None`` if the text is something else, such as a console ticket.
    """
    prefix, _, rest = statement.partition(":")
    user, _, issued = rest.rpartition(":")
    age = age_s(issued, 0.0)
    if prefix != "PVE" or "@" not in user or user.startswith("!") or age is None:
        return None
    return Login(user, -age)


def challenge_ticket(key: rsa.RSAPrivateKey, user: str, challenge: str, now: float) -> str:
    """Returns the ticket for a user who knew the password and still needs a second factor.

    This ticket gives no access to the API.
    """
    return sign(key, f"{_CHALLENGE_PREFIX}{quote(challenge, safe='')}:{stamp(now)}", user)


def challenge_of(keys: Sequence[rsa.RSAPublicKey], ticket: str, user: str, now: float) -> str | None:
    """Returns the challenge in a user's challenge ticket, or ``None`` if the ticket is invalid or expired."""
    statement = verified(keys, ticket, user) or ""
    prefix, _, issued = statement.rpartition(":")
    if not prefix.startswith(_CHALLENGE_PREFIX) or not _is_fresh(issued, now, CHALLENGE_LIFETIME_S):
        return None
    return unquote(prefix.removeprefix(_CHALLENGE_PREFIX))


def console_ticket(key: rsa.RSAPrivateKey, user: str, path: str, now: float) -> str:
    """Returns a ticket for the console of a guest or node. ``path`` is its ACL path, such as ``/vms/100``."""
    return sign(key, f"PVEVNC:{stamp(now)}", f"{user}:{path}")


def console_ticket_valid(
    keys: Sequence[rsa.RSAPublicKey], ticket: str, user: str, path: str, now: float
) -> bool:
    """Returns whether ``ticket`` allows ``user`` to open the console at ``path``."""
    prefix, _, issued = (verified(keys, ticket, f"{user}:{path}") or "").partition(":")
    return prefix == "PVEVNC" and _is_fresh(issued, now, CONSOLE_TICKET_LIFETIME_S)


@dataclass(frozen=True, slots=True)
class SpiceTicket:
    """The SPICE session that a client wants to use."""

    vmid: int
    node: str
    """The name of the guest's node, in lower case."""
    session: str
    """The session's id, as 16 hexadecimal digits."""


def spice_ticket(key: rsa.RSAPrivateKey, ticket: SpiceTicket, now: float) -> str:
    """Returns a SPICE ticket that is issued at ``now`` (Unix seconds), in the form of a host name."""
    text = f"{PREFIX}:{stamp(now).lower()}:{ticket.vmid}:{ticket.node.lower()}:{ticket.session}"
    return f"{text}:{base64.b32encode(signature(key, text)).decode().rstrip('=').lower()}"


def spice_ticket_of(keys: Sequence[rsa.RSAPublicKey], ticket: str, now: float) -> SpiceTicket | None:
    """Returns the content of a SPICE ticket, or ``None`` if it is invalid or expired."""
    match = _SPICE.fullmatch(ticket.lower())
    if match is None:
        return None
    text, issued, vmid, node, session, encoded = match.groups()
    try:
        raw_signature = base64.b32decode(encoded.upper() + "=" * (-len(encoded) % 8))
    except binascii.Error:
        return None
    is_fresh = _is_fresh(issued, now, CONSOLE_TICKET_LIFETIME_S + CLOCK_TOLERANCE_S)
    return (
        SpiceTicket(int(vmid), node, session) if is_fresh and signed_by(keys, raw_signature, text) else None
    )


@dataclass(frozen=True, slots=True)
class NodeCall:
    """The target node, HTTP verb and path of a call between nodes."""

    to: str
    verb: str
    path: str
    """The API path, without the ``/api2/json`` prefix and not percent-encoded."""

    @property
    def digest(self) -> str:
        """A hash of the verb and the path. It contains no colons, so it can be a field of a ticket."""
        return hashlib.sha256(f"{self.verb} {self.path}".encode()).hexdigest()[:32]


def node_ticket(key: rsa.RSAPrivateKey, node: str, call: NodeCall, now: float) -> str:
    """Returns a node's ticket for one call, issued at ``now`` in Unix seconds."""
    return sign(key, f"node:{node}:{call.to}:{call.digest}:{stamp(now)}")


def parameters_signature(
    key: rsa.RSAPrivateKey, ticket: str, parameters: Sequence[tuple[str, str]], nonce: str
) -> str:
    """Returns a signature for the parameters of a call to another node.

    The signature also covers the call's ``ticket`` and ``nonce``. The nonce lets the receiver detect replays.
    """
    return sign(key, f"parameters:{nonce}", f"{ticket}\0{_digest(parameters)}")


def verified_nonce(
    keys: Sequence[rsa.RSAPublicKey], signed: str, ticket: str, parameters: Sequence[tuple[str, str]]
) -> str | None:
    """Verify the signature of a call's parameters, and return the signature's nonce.

    ``signed`` is the signature, as made by ``parameters_signature``. Returns ``None`` if the signature was
    not made for this ``ticket`` and these ``parameters``.
    """
    statement = verified(keys, signed, f"{ticket}\0{_digest(parameters)}") or ""
    prefix, _, nonce = statement.partition(":")
    return nonce if prefix == "parameters" and nonce else None


def _digest(parameters: Sequence[tuple[str, str]]) -> str:
    return hashlib.sha256(json.dumps([list(pair) for pair in parameters]).encode()).hexdigest()


def ticket_node(keys: Sequence[rsa.RSAPublicKey], ticket: str, call: NodeCall, now: float) -> str | None:
    """Returns the node that issued ``ticket``, or ``None`` if the ticket is not valid for ``call``."""
    statement = verified(keys, ticket)
    parts = statement.split(":") if statement else []
    if len(parts) != 5 or parts[0] != "node" or parts[2:4] != [call.to, call.digest]:
        return None
    return parts[1] if _is_fresh(parts[4], now, NODE_TICKET_LIFETIME_S + CLOCK_TOLERANCE_S) else None


def node_ticket_error(keys: Sequence[rsa.RSAPublicKey], ticket: str, now: float) -> str:
    """Returns the error message for an invalid node ticket. It mentions clock skew if that is the cause."""
    statement = verified(keys, ticket)
    parts = statement.split(":") if statement else []
    age = age_s(parts[4], now) if len(parts) == 5 and parts[0] == "node" else None
    if age is None or -CLOCK_TOLERANCE_S <= age <= NODE_TICKET_LIFETIME_S + CLOCK_TOLERANCE_S:
        return "invalid node ticket"
    skew = f"{abs(age):.0f} s {'behind' if age > 0 else 'ahead of'}"
    return (
        f"invalid node ticket: the clock of {parts[1]} is {skew} the clock of {parts[2]}; run 'pvecm "
        "status' to see which clock is wrong, and correct it there"
    )


def _is_fresh(issued: str, now: float, max_age_s: float) -> bool:
    """Returns whether the timestamp ``issued`` is neither too old nor too far in the future.

    It may be up to ``max_age_s`` seconds old, or up to ``CLOCK_TOLERANCE_S`` seconds in the future.
    """
    age = age_s(issued, now)
    return age is not None and -CLOCK_TOLERANCE_S <= age <= max_age_s
