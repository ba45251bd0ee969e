"""The API methods for second factors."""

from __future__ import annotations

import base64
import json
import secrets
import time
from dataclasses import replace
from typing import Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.access.authentication import Authentication
from kvorum.api.access.changes import Draft, change, read_factors, read_realms, read_users
from kvorum.api.access.edits import require_user
from kvorum.api.access.files.tfa_cfg import SecurityKey, TotpFactor, UserFactors
from kvorum.api.access.methods.login import KeepSession, Ticket, confirm_password, end_sessions_of
from kvorum.api.access.methods.users import Text, UserPath, require_root_for_root
from kvorum.api.access.realm_factor import RealmFactor
from kvorum.api.access.second_factor import make_recovery, matching_time_step, read_uri
from kvorum.api.access.sessions import end_sessions
from kvorum.api.access.webauthn import MAX_KEYS, RelyingParty, creation_options, new_key
from kvorum.api.declaration import (
    AnyOf,
    Boolean,
    Command,
    Context,
    LoggedIn,
    NoParameters,
    OwnUser,
    UserPrivilege,
    method,
)
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, KvorumError, ParameterError

_MAY_VIEW = AnyOf((OwnUser(), UserPrivilege("User.Modify", "Sys.Audit")))
_MAY_CHANGE = AnyOf((OwnUser(), UserPrivilege("User.Modify")))
_RECOVERY, _WEBAUTHN = "recovery", "webauthn"


class FactorPath(UserPath):
    id: str = Field(
        max_length=128,
        description="The second factor's ID, as shown in the list of the user's second factors.",
    )


class TypesOf(UserPath):
    multiple: Boolean = Field(
        False, description="Return all types of second factors that the user has, as the list 'types'."
    )


class NewFactor(UserPath, KeepSession):
    type: Literal["totp", "u2f", "webauthn", "recovery", "yubico"] = Field(
        description=(
            "What to add: a TOTP generator (totp), a security key (webauthn) or recovery keys (recovery). "
            "u2f and yubico are refused."
        )
    )
    description: Text | None = Field(
        None,
        max_length=255,
        description="A description that distinguishes the factor from the user's other factors.",
    )
    totp: str | None = Field(
        None, max_length=4096, description="For totp: the otpauth:// URI, which contains the secret."
    )
    value: str | None = Field(
        None,
        max_length=16384,
        description="The current TOTP code, or the security key's response to the challenge.",
    )
    challenge: str | None = Field(
        None, max_length=4096, description="The challenge that the security key has answered."
    )
    password: str | None = Field(
        None,
        min_length=5,
        max_length=64,
        description="Your own password, to confirm the change. Not needed for root@pam.",
    )


class ChangedFactor(FactorPath):
    description: Text | None = Field(
        None,
        max_length=255,
        description="A description that distinguishes the factor from the user's other factors.",
    )
    enable: Boolean | None = Field(None, description="Whether the factor can be used for logins.")
    password: str | None = Field(
        None,
        min_length=5,
        max_length=64,
        description="Your own password, to confirm the change. Not needed for root@pam.",
    )


class RemovedFactor(FactorPath, KeepSession):
    password: str | None = Field(
        None,
        min_length=5,
        max_length=64,
        description="Your own password, to confirm the change. Not needed for root@pam.",
    )


class Factor(TypedDict):
    """A second factor as the API shows it, without its secret."""

    id: str
    type: str
    description: str
    created: int
    enable: bool


def _factor_rows(factors: UserFactors) -> list[Factor]:
    rows = [
        Factor(
            id=factor.id,
            type="totp" if isinstance(factor, TotpFactor) else _WEBAUTHN,
            description=factor.description,
            created=factor.created,
            enable=factor.enable,
        )
        for factor in factors.entries
    ]
    if factors.recovery is not None:
        rows.append(
            Factor(
                id=_RECOVERY, type=_RECOVERY, description="", created=factors.recovery.created, enable=True
            )
        )
    return rows


_NewTicket = TypedDict("_NewTicket", {"kvorum-ticket": NotRequired[Ticket]})


class AddedFactor(_NewTicket):
    """A new second factor. The first call for a security key gets only a ``challenge``."""

    id: str
    challenge: NotRequired[str]
    recovery: NotRequired[list[str]]


@method("GET", "/access/tfa", permission=LoggedIn(), protected=True)
async def list_all(ctx: Context, p: NoParameters) -> list[dict[str, object]]:
    """List the caller's second factors, and those of all users whom the caller may manage or audit."""
    config = read_users(ctx.store)
    rows: list[dict[str, object]] = []
    for user, factors in sorted(read_factors(ctx.store).users.items()):
        paths = ["/access/groups", *(f"/access/groups/{g}" for g in config.groups_of(user))]
        may_see = any(ctx.allowed(path, name) for path in paths for name in ("User.Modify", "Sys.Audit"))
        if user == ctx.identity.user or may_see:
            row: dict[str, object] = {"userid": user, "entries": _factor_rows(factors)}
            rows.append({**row, "totp-locked": True} if factors.locked else row)
    return rows


@method(
    "GET",
    "/access/tfa/{userid}",
    permission=_MAY_VIEW,
    protected=True,
    commands=(Command("pveum user tfa list", "userid"),),
)
async def list_factors(ctx: Context, p: UserPath) -> list[Factor]:
    """List a user's second factors, without their secrets."""
    require_user(read_users(ctx.store), p.userid)
    return _factor_rows(read_factors(ctx.store).of(p.userid))


@method("GET", "/access/tfa/{userid}/{id}", permission=_MAY_VIEW, protected=True)
async def read_factor(ctx: Context, p: FactorPath) -> Factor:
    """Get a second factor's type, description and creation time, and whether it is enabled."""
    for row in _factor_rows(read_factors(ctx.store).of(p.userid)):
        if row["id"] == p.id:
            return row
    raise KvorumError(f"user '{p.userid}' has no second factor '{p.id}': it does not exist")


@method("GET", "/access/users/{userid}/tfa", permission=_MAY_VIEW, protected=True)
async def types_of(ctx: Context, p: TypesOf) -> dict[str, object]:
    """Find out which types of second factors a user has.
    With 'multiple', the result lists all of the user's types. Without it, the result is {"user": "oath"} if
    the user has a TOTP generator, and is empty otherwise. 'realm' is set if the realm demands a factor.
    """
    require_user(read_users(ctx.store), p.userid)
    types = sorted({row["type"] for row in _factor_rows(read_factors(ctx.store).of(p.userid))})
    demands = RealmFactor.of(read_realms(ctx.store).realms.get(p.userid.rpartition("@")[2]))
    realm: dict[str, object] = {"realm": "oath"} if demands else {}
    if p.multiple:
        return {**realm, "types": types}
    return {**realm, "user": "oath"} if "totp" in types else realm


@method("POST", "/access/tfa/{userid}", permission=_MAY_CHANGE, protected=True, allow_token=False)
async def add_factor(ctx: Context, p: NewFactor) -> AddedFactor:
    """Add a second factor for a user: a TOTP generator, a security key, or recovery keys.

    A generator must be confirmed with its current code. A security key takes two calls: the first returns a
    challenge, and the second sends the key's answer.
    """
    require_user(read_users(ctx.store), p.userid)
    if p.type not in ("totp", _WEBAUTHN, _RECOVERY):
        raise ParameterError(
            {"type": f"factors of type '{p.type}' are not supported; use totp, webauthn or recovery"}
        )
    require_root_for_root(ctx, p.userid)
    await confirm_password(ctx, p.password)
    now = time.time()
    if p.type == _RECOVERY:
        recovery, keys = make_recovery(now)

        def put_recovery(draft: Draft) -> None:
            factors = draft.factors.of(p.userid)
            if factors.recovery_left:
                raise Conflict(f"user '{p.userid}' already has recovery keys; remove them first")
            draft.factors = draft.factors.put(p.userid, replace(factors, recovery=recovery))

        await change(ctx.store, put_recovery, who=ctx.identity.name)
        return {"id": _RECOVERY, "recovery": list(keys)}
    if p.type == _WEBAUTHN and p.value is None:
        return {"id": "", "challenge": json.dumps(_key_challenge(ctx, p.userid))}
    factor = _security_key(ctx, p, now) if p.type == _WEBAUTHN else _new_totp_factor(p, now)

    def put(draft: Draft) -> None:
        factors = draft.factors.of(p.userid)
        if isinstance(factor, TotpFactor):
            added = replace(factors, totp=(*factors.totp, factor))
        else:
            _require_new(factors, factor)
            added = replace(factors, webauthn=(*factors.webauthn, factor))
        draft.factors = draft.factors.put(p.userid, added)

    await change(ctx.store, put, who=ctx.identity.name)
    ticket = await end_sessions_of(ctx, p.userid, p)
    return {"id": factor.id, "kvorum-ticket": ticket} if ticket else {"id": factor.id}


def _key_challenge(ctx: Context, user: str) -> dict[str, object]:
    """Returns the WebAuthn options that the browser needs to register a new key. They include a challenge."""
    keys = read_factors(ctx.store).of(user).webauthn
    if len(keys) >= MAX_KEYS:
        raise KvorumError(
            f"user '{user}' already has {len(keys)} security keys, and at most {MAX_KEYS} are allowed; "
            "remove one"
        )
    party = RelyingParty.required(ctx.store)
    return creation_options(party, user, keys, ctx.service(Authentication).key_challenge(user))


def _security_key(ctx: Context, p: NewFactor, now: float) -> SecurityKey:
    """Verify a new security key's answer to its challenge, and return the key."""
    if p.challenge is None or not _is_challenge(ctx, p.challenge, p.userid):
        raise ParameterError({"challenge": "is not valid for this user, or has expired; start again"})
    party = RelyingParty.required(ctx.store)
    try:
        return new_key(party, secrets.token_hex(16), p.description or "", now, p.challenge, p.value or "")
    except ValueError as error:
        raise ParameterError({"value": str(error)}) from None


def _is_challenge(ctx: Context, encoded: str, user: str) -> bool:
    try:
        text = base64.urlsafe_b64decode(encoded + "=" * (-len(encoded) % 4)).decode()
    except ValueError:
        return False
    return ctx.service(Authentication).key_challenge_valid(text, user)


def _require_new(factors: UserFactors, key: SecurityKey) -> None:
    if key.credential in {registered.credential for registered in factors.webauthn}:
        raise Conflict("this security key is already registered")
    if len(factors.webauthn) >= MAX_KEYS:
        raise Conflict(f"a user can have {MAX_KEYS} security keys: remove one first")


def _new_totp_factor(p: NewFactor, now: float) -> TotpFactor:
    """Verify the code that the user entered for a new TOTP generator, and return the factor."""
    if p.totp is None or p.value is None:
        required = {"totp": p.totp, "value": p.value}
        raise ParameterError(
            {n: "is required for a factor of type 'totp'" for n, v in required.items() if v is None}
        )
    if read_uri(p.totp) is None:
        raise ParameterError({"totp": "is not an otpauth://totp/… address with a secret of at least 80 bits"})
    factor = TotpFactor(
        id=secrets.token_hex(16), description=p.description or "", created=int(now), uri=p.totp
    )
    step = matching_time_step(factor, p.value, now, 0)
    if step is None:
        raise ParameterError(
            {"value": ("is not the present code of the generator; check whether both clocks are correct")}
        ).because(ErrorCode.WRONG_ONE_TIME_PASSWORD)
    return replace(factor, last_count=step)


@method("PUT", "/access/tfa/{userid}/{id}", permission=_MAY_CHANGE, protected=True, allow_token=False)
async def update_factor(ctx: Context, p: ChangedFactor) -> None:
    """Enable or disable a second factor, or change its description.
    The user is logged out everywhere. Recovery keys can't be changed.
    """
    require_root_for_root(ctx, p.userid)
    await confirm_password(ctx, p.password)
    changes: dict[str, object] = {
        name: value for name in ("description", "enable") if (value := getattr(p, name)) is not None
    }

    def edit(draft: Draft) -> None:
        factors = draft.factors.of(p.userid)
        if p.id not in {f.id for f in factors.entries}:
            reason = "recovery keys have no settings" if p.id == "recovery" else "it does not exist"
            raise KvorumError(
                f"user '{p.userid}' has no second factor '{p.id}' that can be changed: {reason}"
            )
        totp = tuple(
            replace(f, **changes) if f.id == p.id else f  # type: ignore[arg-type]  # the keys are fields
            for f in factors.totp
        )
        webauthn = tuple(
            replace(f, **changes) if f.id == p.id else f  # type: ignore[arg-type]  # the keys are fields
            for f in factors.webauthn
        )
        draft.factors = draft.factors.put(p.userid, replace(factors, totp=totp, webauthn=webauthn))

    await change(ctx.store, edit, who=ctx.identity.name)
    await end_sessions(ctx.store, p.userid, who=ctx.identity.name)


@method(
    "DELETE",
    "/access/tfa/{userid}/{id}",
    permission=_MAY_CHANGE,
    protected=True,
    allow_token=False,
)
async def remove_factor(ctx: Context, p: RemovedFactor) -> Ticket | None:
    """Delete one of a user's second factors, and log the user out everywhere."""
    require_root_for_root(ctx, p.userid)
    await confirm_password(ctx, p.password)

    def edit(draft: Draft) -> None:
        factors = draft.factors.of(p.userid)
        if p.id == _RECOVERY and factors.recovery is not None:
            remaining = replace(factors, recovery=None)
        else:
            remaining = replace(
                factors,
                totp=tuple(f for f in factors.totp if f.id != p.id),
                webauthn=tuple(f for f in factors.webauthn if f.id != p.id),
            )
        if remaining == factors:
            raise KvorumError(f"user '{p.userid}' has no second factor '{p.id}': it does not exist")
        draft.factors = draft.factors.put(p.userid, remaining)

    await change(ctx.store, edit, who=ctx.identity.name)
    return await end_sessions_of(ctx, p.userid, p)


@method(
    "PUT",
    "/access/users/{userid}/unlock-tfa",
    permission=UserPrivilege("User.Modify"),
    protected=True,
    commands=(Command("pveum user tfa unlock", "userid"),),
)
async def unlock(ctx: Context, p: UserPath) -> bool:
    """Unlock TOTP for a user who has entered too many wrong codes.
    The result is true if TOTP was locked.
    """
    require_root_for_root(ctx, p.userid)

    def edit(draft: Draft) -> bool:
        require_user(draft.users, p.userid)
        factors = draft.factors.of(p.userid)
        if factors.locked:
            draft.factors = draft.factors.put(p.userid, replace(factors, locked=False))
        return factors.locked

    return await change(ctx.store, edit, who=ctx.identity.name)
