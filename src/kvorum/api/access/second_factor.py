"""Second factors: one-time passwords (RFC 6238, with pyotp), security keys, and recovery keys."""

from __future__ import annotations

import hashlib
import hmac
import json
import logging
import secrets
from dataclasses import replace

import pyotp

from kvorum.api.access.changes import Draft, change, read_factors, read_realms, read_users
from kvorum.api.access.files.tfa_cfg import Recovery, TotpFactor, UserFactors
from kvorum.api.access.files.user_cfg import UserConfig
from kvorum.api.access.realm_factor import RealmFactor
from kvorum.api.access.sessions import end_sessions
from kvorum.api.access.signing import Clock, wall_clock
from kvorum.api.access.webauthn import RelyingParty, request_options, verify_assertion
from kvorum.core.errors import AuthenticationError, NoQuorum
from kvorum.store import Store

log = logging.getLogger(__name__)

FAILURE = "authentication failure"
TOLERATED_STEPS = 1
"""The tolerated clock difference between a TOTP generator and this node, in time steps (usually 30 s)."""
FAILURES_UNTIL_LOCKED = 8
RECOVERY_KEYS = 10
_LOW_RECOVERY_KEYS = 3
_MAX_REMEMBERED = 10_000


class SecondFactor:
    """Checks second factors, and records each accepted answer so that it can't be used again."""

    def __init__(self, store: Store, clock: Clock = wall_clock) -> None:
        self._store = store
        self._clock = clock
        self._failures: dict[str, int] = {}
        self._last_steps: dict[tuple[str, str], int] = {}
        self._answered: set[str] = set()
        """The challenges that security keys have answered on this node."""

    def challenge(self, user: str) -> str | None:
        """Returns the challenge for this user's login as JSON, or ``None`` if the password is enough.

        Raises ``KvorumError`` if tfa.cfg is invalid. This keeps a damaged file from allowing logins with the
        password alone.

        If the realm demands a second factor and the user has none, ``setup`` in the challenge is the URI of a
        new generator. The user answers with its code, and has that generator from then on.
        """
        factors = read_factors(self._store).of(user)
        if not factors.is_required:
            if (demanded := self._demanded(user)) is None:
                return None
            setup = {} if self._imported(user) else {"setup": demanded.new_uri(user, self._issuer)}
            return json.dumps({"totp": not factors.locked, **setup}, separators=(",", ":"))
        challenge: dict[str, object] = {"totp": any(f.enable for f in factors.totp) and not factors.locked}
        if unused := factors.recovery_left:
            challenge["recovery"] = "low" if unused <= _LOW_RECOVERY_KEYS else "available"
        party = RelyingParty.of(self._store) if factors.webauthn else None
        if party is not None and (options := request_options(party, factors.webauthn)) is not None:
            challenge["webauthn"] = options
        return json.dumps(challenge, separators=(",", ":"))

    def is_missing(self, user: str) -> bool:
        """Returns whether the user's realm demands a second factor that the user has yet to use."""
        return self._demanded(user) is not None and not read_factors(self._store).of(user).is_required

    @property
    def _issuer(self) -> str:
        """The name under which authenticator apps list a generator."""
        return self._store.membership.cluster or self._store.node

    def _demanded(self, user: str) -> RealmFactor | None:
        return RealmFactor.of(read_realms(self._store).realms.get(user.rpartition("@")[2]))

    def _imported(self, user: str) -> list[str]:
        """Returns the URIs of the generators whose secrets a copied user.cfg has for the user."""
        demanded, entry = self._demanded(user), read_users(self._store).users.get(user)
        return demanded.uris_of(entry.keys, user, self._issuer) if demanded and entry else []

    async def check(self, user: str, kind: str, answer: str, login_challenge: str = "") -> None:
        """Verify the answer for a second factor, and record that the answer was used.

        ``kind`` is ``totp``, ``webauthn`` or ``recovery``. ``login_challenge`` is the challenge that was
        issued for this login. A wrong answer raises ``AuthenticationError``.

        Used answers are recorded in tfa.cfg, so that no node accepts them again. Without quorum, tfa.cfg
        can't be written, and the result depends on ``kind``:

        - A recovery key is refused with ``NoQuorum``.
        - A TOTP code or a security key's answer is accepted. Only this node remembers that it was used.
          A new generator is not saved, so its user sets up another at the next login.
        """
        factors = read_factors(self._store).of(user)
        updated = self._with_answer_used(user, factors, kind, answer, login_challenge)
        if updated is None:
            await self._count_failure(user, kind)
            raise AuthenticationError(FAILURE)
        self._failures.pop(user, None)

        def record_use(draft: Draft) -> None:
            rechecked = self._with_answer_used(user, draft.factors.of(user), kind, answer, login_challenge)
            if rechecked is None:
                raise AuthenticationError(FAILURE)
            if not draft.factors.of(user).is_required and user in draft.users.users:
                # The secrets of ``keys`` are in priv now, and others may read user.cfg.
                draft.users = _without_keys(draft.users, user)
            draft.factors = draft.factors.put(user, rechecked)

        try:
            if not factors.is_required:  # otherwise, a ticket for the password alone could be renewed forever
                await end_sessions(self._store, user, who=user, clock=self._clock)
            await change(self._store, record_use, who=user)
        except NoQuorum:
            if kind == "recovery":
                raise
        self._remember(user, updated)

    def _with_answer_used(
        self, user: str, factors: UserFactors, kind: str, answer: str, login_challenge: str
    ) -> UserFactors | None:
        """Returns the user's factors with this answer marked as used, or ``None`` if the answer is wrong."""
        if kind == "recovery":
            return _with_recovery_used(factors, answer)
        if kind == "webauthn":
            return self._with_key_used(factors, answer, login_challenge)
        if kind != "totp" or factors.locked:
            return None
        if not factors.is_required and self._demanded(user) is not None:
            uris = self._imported(user) or _setup_uris(login_challenge)
            factors = replace(factors, totp=(*factors.totp, *(self._generator(uri) for uri in uris)))
        for index, factor in enumerate(factors.totp):
            last_step = max(factor.last_count, self._last_steps.get((user, factor.id), 0))
            step = matching_time_step(factor, answer, self._clock(), last_step) if factor.enable else None
            if step is not None:
                changed = replace(factor, last_count=step)
                return replace(factors, totp=(*factors.totp[:index], changed, *factors.totp[index + 1 :]))
        return None

    def _generator(self, uri: str) -> TotpFactor:
        """The id depends only on the secret, so that a code counts as used even if nothing can be saved."""
        return TotpFactor(id=_hash(uri)[:32], description="", created=int(self._clock()), uri=uri)

    def _with_key_used(self, factors: UserFactors, answer: str, login_challenge: str) -> UserFactors | None:
        party = RelyingParty.of(self._store)
        challenge = _challenge_for_keys(login_challenge)
        if party is None or challenge is None or challenge in self._answered:
            return None
        used_key = verify_assertion(party, factors.webauthn, challenge, answer)
        if used_key is None:
            return None
        keys = tuple(used_key if key.id == used_key.id else key for key in factors.webauthn)
        return replace(factors, webauthn=keys)

    def _remember(self, user: str, factors: UserFactors) -> None:
        if len(self._last_steps) > _MAX_REMEMBERED:
            self._last_steps.clear()
        if len(self._answered) > _MAX_REMEMBERED:
            self._answered.clear()
        self._answered.update(challenge for key in factors.webauthn for challenge in key.answered)
        for factor in factors.totp:
            self._last_steps[user, factor.id] = factor.last_count

    async def _count_failure(self, user: str, kind: str) -> None:
        """Count a wrong TOTP code, and lock the user's one-time passwords after too many in a row."""
        if kind != "totp":
            return
        if len(self._failures) > _MAX_REMEMBERED:
            self._failures.clear()
        failures = self._failures[user] = self._failures.get(user, 0) + 1
        if failures < FAILURES_UNTIL_LOCKED:
            return
        del self._failures[user]
        log.warning("locked the one-time passwords of '%s' after %d wrong codes", user, failures)

        def lock(draft: Draft) -> None:
            factors = draft.factors.of(user)
            if (factors.totp or self._imported(user)) and not factors.locked:
                draft.factors = draft.factors.put(user, replace(factors, locked=True))

        try:
            await change(self._store, lock, who=user)
        except NoQuorum:
            self._failures[user] = failures


def _without_keys(users: UserConfig, user: str) -> UserConfig:
    entry = users.users[user]
    return replace(users, users={**users.users, user: replace(entry, keys="")}) if entry.keys else users


def _setup_uris(login_challenge: str) -> list[str]:
    """Returns the URI of the generator that ``login_challenge`` offers, if any."""
    uri = json.loads(login_challenge or "{}").get("setup")
    return [str(uri)] if uri else []


def _challenge_for_keys(login_challenge: str) -> str | None:
    """Returns the WebAuthn part of ``login_challenge``, or ``None`` if there is none."""
    try:
        challenge = json.loads(login_challenge)["webauthn"]["publicKey"]["challenge"]
    except (ValueError, LookupError, TypeError):
        return None
    return str(challenge)


def matching_time_step(factor: TotpFactor, answer: str, now: float, last_step: int) -> int | None:
    """Returns the TOTP time step for which ``answer`` is the right code.

    ``last_step`` is the step of the last accepted code, and only later steps can match. Returns ``None`` if
    no step matches.
    """
    generator = read_uri(factor.uri)
    if generator is None or not answer.isascii() or not answer.isdigit():
        return None
    current = int(now) // generator.interval
    for step in range(current - TOLERATED_STEPS, current + TOLERATED_STEPS + 1):
        if step > last_step and hmac.compare_digest(generator.generate_otp(step), answer):
            return step
    return None


def read_uri(uri: str) -> pyotp.TOTP | None:
    """Returns the generator for an ``otpauth://totp/…`` URI, or ``None`` if the URI is not supported."""
    try:
        generator = pyotp.parse_uri(uri)
        if (
            not isinstance(generator, pyotp.TOTP)
            or len(generator.byte_secret()) < 10
            or generator.interval < 10
        ):
            return None
    except ValueError:
        return None
    return generator


def make_recovery(now: float) -> tuple[Recovery, tuple[str, ...]]:
    """Generate recovery keys. Returns their hashes for tfa.cfg, and the plain keys to show the user once."""
    keys = tuple("-".join(secrets.token_hex(2) for _ in range(4)) for _ in range(RECOVERY_KEYS))
    return Recovery(int(now), tuple(_hash(key) for key in keys)), keys


def _with_recovery_used(factors: UserFactors, answer: str) -> UserFactors | None:
    """Returns the user's factors with a recovery key marked as used, or ``None`` if the key is wrong.

    If too many wrong codes have locked the user's one-time passwords, a correct key removes that lock.
    """
    if factors.recovery is None:
        return None
    answer_hash = _hash(answer.strip().lower())
    for index, key_hash in enumerate(factors.recovery.entries):
        if key_hash is not None and hmac.compare_digest(key_hash, answer_hash):
            entries = (*factors.recovery.entries[:index], None, *factors.recovery.entries[index + 1 :])
            return replace(factors, recovery=replace(factors.recovery, entries=entries), locked=False)
    return None


def _hash(key: str) -> str:
    return hashlib.sha256(key.encode("utf-8", "replace")).hexdigest()
