"""Identifies the caller of a request by its credentials.

A verified ticket is cached, so that its RSA signature is checked only once. The cache has at most 1,024
tickets and is cleared when a public key changes. The ticket's age and its user's account are still checked on
every request.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from dataclasses import dataclass

from cryptography.hazmat.primitives.asymmetric import rsa

from kvorum.api.access.authority import AccessAuthority
from kvorum.api.access.csrf import csrf_token, csrf_valid
from kvorum.api.access.keys import Keys
from kvorum.api.access.openid.state import Attempt, seal, unseal
from kvorum.api.access.signing import Clock, verified, wall_clock
from kvorum.api.access.tickets import (
    NODE_TICKET_MAX_VALIDITY_S,
    Login,
    NodeCall,
    SpiceTicket,
    challenge_of,
    challenge_ticket,
    console_ticket,
    console_ticket_valid,
    node_ticket,
    node_ticket_error,
    parameters_signature,
    spice_ticket,
    spice_ticket_of,
    ticket_login,
    ticket_node,
    user_ticket,
    verified_nonce,
)
from kvorum.api.declaration import Identity
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import AuthenticationError

INVALID_TICKET = "permission denied - invalid PVE ticket"
NO_TOKEN = "no such API token '{}', or its value is wrong"  # noqa: S105  # an error message
INVALID_CSRF = "Permission denied - invalid csrf token"

_MAX_CACHED_LOGINS = 1024
_ROOT = "root@pam"
FORMER_KEYS_LIFETIME_S = 900.0
"""Root's old ticket can be renewed for this many seconds after the node joins or leaves a cluster."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """The unverified credentials in a request. Missing ones are empty."""

    ticket: str = ""
    csrf: str = ""
    token: str = ""
    """``USER@REALM!TOKENID=SECRET``"""
    node_ticket: str = ""
    parameters_signature: str = ""
    """The calling node's signature of the parameters."""

    def __bool__(self) -> bool:
        return bool(self.ticket or self.token or self.node_ticket)


class Authentication:
    """Verifies credentials and issues tickets with the cluster's keys."""

    def __init__(self, keys: Keys, authority: AccessAuthority, clock: Clock = wall_clock) -> None:
        self._keys = keys
        self._authority = authority
        self._clock = clock
        self._logins: dict[str, Login] = {}
        self._generation = (b"", b"")
        self._former_keys: tuple[tuple[rsa.RSAPublicKey, ...], float] = ((), 0.0)
        self._former_logout = 0
        """The Unix time of root's last logout before this node joined or left a cluster.

        ``keep_root_logout`` saves the time here, because a join replaces the file that records logouts.
        """
        self._seen_nonces: dict[str, float] = {}
        """Maps the nonce of each recent call from another node to the time when this node accepted the call.

        Used to detect replays.
        """

    def identify(
        self,
        credentials: Credentials,
        *,
        modifies: bool,
        address: str = "",
        call: NodeCall | None = None,
    ) -> Identity | None:
        """Returns the caller, or ``None`` if the request has no credentials.

        ``modifies`` is true if the request can modify something. In that case, a user's ticket is accepted
        only together with a CSRF token. ``call`` contains the request's target node, verb and path. A node's
        ticket is accepted only if it was issued for exactly this call.

        Raises ``AuthenticationError`` for wrong or expired credentials.
        """
        if credentials.node_ticket:
            public_keys, now = self._keys.public, self._clock()
            node = ticket_node(public_keys, credentials.node_ticket, call, now) if call else None
            if node is None:
                raise AuthenticationError(node_ticket_error(public_keys, credentials.node_ticket, now))
            if call is not None and not self._keys.may_call(node, call):
                raise AuthenticationError(f"the cluster has no node '{node}', so its request is refused")
            return Identity(user=f"{node}@node", node=node, address=address)
        if credentials.token:
            return self._token_identity(credentials.token, address)
        if not credentials.ticket:
            return None
        user = self.ticket_user(credentials.ticket)
        if user is None:
            raise AuthenticationError(INVALID_TICKET).because(ErrorCode.SESSION_EXPIRED)
        if modifies and not csrf_valid(self._keys.csrf_secret, user, credentials.csrf, self._clock()):
            raise AuthenticationError(INVALID_CSRF).because(ErrorCode.SESSION_EXPIRED)
        return Identity(user=user, address=address)

    def still_valid(self, credentials: Credentials, identity: Identity) -> bool:
        """Returns whether a connection that was authenticated earlier may stay open.

        The connection must close if its user or token has been removed or disabled, or has expired. A
        connection that was opened with a ticket must also close if the user has been logged out, or if the
        ticket's signing key is no longer accepted. The ticket's age does not matter.
        """
        if not self._authority.active(identity.name):
            return False
        login = self._login(credentials.ticket) if credentials.ticket else None
        return not credentials.ticket or (login is not None and not self._is_logged_out(login))

    def ticket_user(self, ticket: str) -> str | None:
        """Returns the user of a valid ticket, or ``None``.

        A ticket of a deleted or disabled user is not valid.
        """
        login = self._login(ticket)
        if login is None or not login.valid(self._clock()) or self._is_logged_out(login):
            return None
        return login.user if self._authority.active(login.user) else None

    def keep_root_tickets(self) -> None:
        """Remember the current public keys, so that root stays logged in after the keys are replaced.

        Call this before the node joins or leaves a cluster, because the node then gets new keys. For the next
        ``FORMER_KEYS_LIFETIME_S`` seconds, this process lets root exchange an old ticket for a new one. The
        exchange is safe because root on a joining node becomes root of the whole cluster anyway.

        Other users have to log in again, because their names may belong to different people in the new
        cluster's ``pve`` realm.
        """
        self._former_keys = (self._keys.public, self._clock() + FORMER_KEYS_LIFETIME_S)
        self.keep_root_logout()

    def keep_root_logout(self) -> None:
        """Remember when root last logged out, so that the tickets from before that logout stay invalid.

        Call this just before a join or leave replaces the store's database, which records the logouts. An
        earlier call could miss a logout.
        """
        self._former_logout = max(self._former_logout, self._keys.logout_times.get(_ROOT, 0))

    def is_former_root_ticket(self, ticket: str, user: str) -> bool:
        """Returns whether ``ticket`` is an unexpired ticket of root, signed with the node's former keys.

        The former keys are those that ``keep_root_tickets`` has saved. They are accepted for
        ``FORMER_KEYS_LIFETIME_S`` seconds. The result is false for a ticket that is older than root's last
        logout.
        """
        keys, until = self._former_keys
        now = self._clock()
        if user != _ROOT or now > until:
            return False
        login = ticket_login(verified(keys, ticket) or "")
        if login is None or login.user != user or not login.valid(now):
            return False
        return login.issued >= self._former_logout and not self._is_logged_out(login)

    def require_active_token(self, credentials: Credentials) -> None:
        """Raise ``AuthenticationError`` unless the API token exists and is active.

        Its secret is not checked.
        """
        name = credentials.token.partition("=")[0]
        if "!" not in name or not self._authority.active(name):
            raise AuthenticationError(NO_TOKEN.format(name[:100]))

    def _token_identity(self, credential: str, address: str) -> Identity:
        name, _, secret = credential.partition("=")
        user, separator, token = name.partition("!")
        if not (separator and self._keys.tokens.verify_secret(name, secret) and self._authority.active(name)):
            raise AuthenticationError(NO_TOKEN.format(name[:100]))
        return Identity(user=user, token=token, address=address)

    def issue(self, user: str) -> tuple[str, str]:
        """Returns a new ticket and CSRF token for ``user``.

        Raises ``AuthenticationError`` if one of the cluster's keys is missing.
        """
        now = self._clock()
        # A node whose clock is ahead may have recorded the user's last logout. The new ticket must not be
        # older than that logout, or it would be invalid.
        issued = max(now, self._keys.logout_times.get(user, 0))
        return user_ticket(self._keys.private, user, issued), csrf_token(self._keys.csrf_secret, user, now)

    def challenge(self, user: str, challenge: str) -> tuple[str, str]:
        """Returns a challenge ticket and a CSRF token for a user who has yet to give a second factor."""
        now = self._clock()
        return challenge_ticket(self._keys.private, user, challenge, now), csrf_token(
            self._keys.csrf_secret, user, now
        )

    def challenge_of(self, ticket: str, user: str) -> str | None:
        """Returns the challenge in a second-factor ticket, or ``None`` for an invalid or expired ticket."""
        return challenge_of(self._keys.public, ticket, user, self._clock())

    def key_challenge(self, user: str) -> str:
        """Returns a WebAuthn challenge with which only ``user`` can register a security key."""
        nonce = secrets.token_urlsafe(16)
        return f"{nonce}:{csrf_token(self._keys.csrf_secret, f'webauthn:{nonce}:{user}', self._clock())}"

    def key_challenge_valid(self, challenge: str, user: str) -> bool:
        """Returns whether ``challenge`` was issued for ``user`` by ``key_challenge`` and is still valid."""
        nonce, _, token = challenge.partition(":")
        return csrf_valid(self._keys.csrf_secret, f"webauthn:{nonce}:{user}", token, self._clock())

    def console_ticket(self, user: str, path: str) -> str:
        """Returns a ticket for the console of the guest or node with the ACL path ``path``."""
        return console_ticket(self._keys.private, user, path, self._clock())

    def console_ticket_valid(self, ticket: str, user: str, path: str) -> bool:
        """Returns whether ``ticket`` allows ``user`` to open the console at ``path``."""
        return console_ticket_valid(self._keys.public, ticket, user, path, self._clock())

    def spice_ticket(self, ticket: SpiceTicket) -> str:
        """Returns the ticket of a SPICE session, in the form of a host name."""
        return spice_ticket(self._keys.private, ticket, self._clock())

    def spice_ticket_of(self, ticket: str) -> SpiceTicket | None:
        """Returns the content of a SPICE ticket, or ``None`` if it is invalid or too old."""
        return spice_ticket_of(self._keys.public, ticket, self._clock())

    def seal_openid(self, attempt: Attempt) -> str:
        """Returns the encrypted ``state`` parameter for an OpenID Connect login."""
        return seal(self._keys.openid, attempt, self._clock())

    def unseal_openid(self, state: str) -> Attempt:
        """Decrypt the ``state`` of an OpenID Connect login. Raises ``AuthenticationError`` if invalid."""
        return unseal(self._keys.openid, state, self._clock())

    def node_ticket(self, node: str, call: NodeCall) -> str:
        """Returns the ticket with which ``node`` authenticates one call to another node."""
        return node_ticket(self._keys.private, node, call, self._clock())

    def parameters_signature(self, ticket: str, parameters: Sequence[tuple[str, str]]) -> str:
        """Returns a signature for the parameters of a call to another node.

        ``ticket`` is that call's ticket.
        """
        return parameters_signature(self._keys.private, ticket, parameters, secrets.token_hex(16))

    def check_parameters(
        self, credentials: Credentials, parameters: Sequence[tuple[str, str]], *, once: bool
    ) -> None:
        """Verify the signature of the parameters in another node's call.

        If ``once`` is true, each signature is accepted only once, which prevents replays. Raises
        ``AuthenticationError`` if the call is refused.
        """
        nonce = verified_nonce(
            self._keys.public, credentials.parameters_signature, credentials.node_ticket, parameters
        )
        if nonce is None:
            raise AuthenticationError(
                "a request of a node was modified in transit: its parameters are not signed"
            )
        if not once:
            return
        now = self._clock()
        for expired in [
            seen for seen, seen_at in self._seen_nonces.items() if now - seen_at > NODE_TICKET_MAX_VALIDITY_S
        ]:
            del self._seen_nonces[expired]
        if nonce in self._seen_nonces:
            raise AuthenticationError("a request of a node was sent twice; only the first one is accepted")
        self._seen_nonces[nonce] = now

    def _is_logged_out(self, login: Login) -> bool:
        return login.issued < self._keys.logout_times.get(login.user, 0)

    def _login(self, ticket: str) -> Login | None:
        generation = self._keys.generation
        if generation != self._generation:
            self._logins.clear()
            self._generation = generation
        cached = self._logins.get(ticket)
        if cached is not None:
            return cached
        statement = verified(self._keys.public, ticket)
        login = ticket_login(statement) if statement is not None else None
        if login is not None:
            if len(self._logins) >= _MAX_CACHED_LOGINS:
                self._logins.pop(next(iter(self._logins)))
            self._logins[ticket] = login
        return login
