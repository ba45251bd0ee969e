"""The API methods for logins, passwords and the caller's permissions."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import NotRequired, TypedDict

from pydantic import Field

from kvorum.api.access.authentication import Authentication
from kvorum.api.access.authority import AccessAuthority, capabilities
from kvorum.api.access.changes import read_realms
from kvorum.api.access.configured_realms import canonical_user_id
from kvorum.api.access.edits import no_user
from kvorum.api.access.files import names
from kvorum.api.access.files.names import UserId
from kvorum.api.access.methods.users import require_root_for_root
from kvorum.api.access.realms import FAILURE, Realms
from kvorum.api.access.rights.privileges import AREAS
from kvorum.api.access.second_factor import SecondFactor
from kvorum.api.access.sessions import end_sessions
from kvorum.api.access.throttle import Throttle
from kvorum.api.declaration import (
    ROOT,
    AllOf,
    AnyOf,
    Anyone,
    Authority,
    Boolean,
    Command,
    Context,
    Identity,
    LoggedIn,
    NoParameters,
    OwnUser,
    Parameters,
    RealmPrivilege,
    UserPrivilege,
    method,
)
from kvorum.core.errors import AuthenticationError, KvorumError, ParameterError, PermissionDenied
from kvorum.store import ClusterLog, Severity

_TICKET_PREFIX = "PVE:"
"""The prefix that distinguishes a ticket from a password.

To renew a ticket, a client sends the ticket as its password.
"""


class Login(Parameters):
    username: str = Field(
        max_length=64, description="The user who logs in, as NAME@REALM, or as NAME if 'realm' is given."
    )
    password: str = Field(
        max_length=4096,
        description="The user's password, or a valid ticket of the same user to renew it.",
        json_schema_extra={"ask": "Password: "},
    )
    realm: str | None = Field(
        None,
        max_length=32,
        description="The user's realm. It is appended to 'username' unless that already ends in it.",
    )
    otp: str | None = Field(
        None,
        max_length=64,
        description="The current TOTP code, to give the password and the second factor in one request.",
    )
    tfa_challenge: str | None = Field(
        None,
        max_length=8192,
        alias="tfa-challenge",
        description=(
            "The ticket from the first step of a two-factor login. 'password' is then the second factor, "
            "such as totp:CODE."
        ),
    )
    new_format: Boolean = Field(
        True, alias="new-format", description="Kvorum accepts this parameter but ignores it."
    )
    path: str | None = Field(
        None,
        max_length=64,
        description=(
            "The ACL path on which 'privs' are checked, such as /vms/100. It is ignored without 'privs'."
        ),
    )
    privs: str | None = Field(
        None,
        max_length=64,
        description=(
            "Refuse the login unless the user has all these privileges on 'path', separated by commas."
        ),
    )


log = logging.getLogger(__name__)


class Ticket(TypedDict):
    """The response to a login.

    If ``NeedTFA`` is set, the ticket gives no access yet. The client must send it back together with the
    user's second factor.
    """

    username: str
    ticket: str
    CSRFPreventionToken: str
    cap: NotRequired[Mapping[str, Mapping[str, int]]]
    clustername: NotRequired[str | None]
    NeedTFA: NotRequired[int]


class ConsoleTicket(Parameters):
    authid: str = Field(max_length=64, description="The user or API token for which the ticket was issued.")
    vncticket: str = Field(
        max_length=4096, description="The ticket that was returned when the console was requested."
    )
    path: str = Field(
        max_length=64, description="The ACL path of the console's node or guest, such as /vms/100."
    )
    privs: str = Field(
        max_length=64,
        description="The privileges that 'authid' must all have on 'path', separated by commas.",
    )
    port: int | None = Field(None, description="Kvorum accepts this parameter but ignores it.")


class KeepSession(Parameters):
    keep_session: Boolean = Field(
        False,
        alias="kvorum-keep-session",
        description="For your own account: return a new ticket, because the change ends all your sessions.",
    )


class NewPassword(KeepSession):
    userid: UserId = Field(max_length=64, description="The user whose password changes, as NAME@REALM.")
    password: str = Field(
        min_length=8,
        max_length=64,
        description="The password with which the user logs in from now on.",
        json_schema_extra={"ask": "Enter new password: ", "ask_again": "Retype new password: "},
    )
    confirmation_password: str | None = Field(
        None,
        alias="confirmation-password",
        min_length=5,
        max_length=64,
        description="Your own password, to confirm the change. Not needed for root@pam.",
    )


class OneUser(Parameters):
    userid: UserId = Field(max_length=64, description="The user to log out, as NAME@REALM.")


class PermissionsOf(Parameters):
    path: str | None = Field(
        None, max_length=512, description="Show only the privileges on this ACL path, such as /vms/100."
    )
    userid: str | None = Field(
        None,
        max_length=130,
        description=(
            "The user or API token to look up, by default the caller. For other users, you need Sys.Audit on "
            "/access."
        ),
    )
    tokenid: str | None = Field(
        None,
        max_length=130,
        description="Show the permissions of this token of the user. Ignored if 'userid' names a token.",
    )


@method("GET", "/access/ticket", permission=Anyone())
async def login_form(ctx: Context, p: NoParameters) -> None:
    """Get an empty answer. Some clients make this call before they log in."""


@method(
    "POST",
    "/access/ticket",
    permission=Anyone(),
    protected=True,
    allow_token=False,
    commands=(Command("pveum ticket", "username"),),
)
async def login(ctx: Context, p: Login) -> Ticket:
    """Log in with a password, or renew a ticket. The answer contains a new ticket and a CSRF token.
    If 'NeedTFA' is set in the answer, repeat the call with 'tfa-challenge' and the second factor.
    If the realm demands a second factor and the user has none, 'setup' in the ticket's challenge is the
    otpauth:// URI of a new generator, and its code is the answer.
    """
    user = p.username
    if p.realm and not user.endswith(f"@{p.realm}"):
        user = f"{user}@{p.realm}"
    try:
        names.user_id(user)
    except ValueError as error:
        raise ParameterError({"username": str(error)}) from None
    user = canonical_user_id(ctx.store, user, frozenset(ctx.service(AccessAuthority).config.users))
    async with ctx.service(Throttle).attempt(ctx.identity.address, user):
        try:
            challenge = await _check_credentials(ctx, user, p)
        except AuthenticationError:
            note_failure(ctx, user)
            raise
    if challenge is None and not p.password.startswith(
        _TICKET_PREFIX
    ):  # the renewal of a ticket is not a login
        note_success(ctx, user)
    if challenge is None and p.path is not None and p.privs is not None:
        _require_all(ctx, Identity(user=user), p.path, p.privs)
    return logged_in(ctx, user, challenge)


def logged_in(ctx: Context, user: str, challenge: str | None) -> Ticket:
    """Returns the response to a login.

    With ``challenge``, the response contains a challenge ticket for the second factor instead of a login
    ticket.
    """
    authentication = ctx.service(Authentication)
    if challenge is not None:
        ticket, csrf = authentication.challenge(user, challenge)
        return Ticket(username=user, ticket=ticket, CSRFPreventionToken=csrf, NeedTFA=1)
    ticket, csrf = authentication.issue(user)
    return Ticket(
        username=user,
        ticket=ticket,
        CSRFPreventionToken=csrf,
        cap=capabilities(ctx.authority, Identity(user=user)),
        clustername=ctx.store.membership.cluster,
    )


def note_failure(ctx: Context, user: str) -> None:
    """Record a failed login in the cluster log and in the journal, where fail2ban can read it."""
    address = ctx.identity.address or "localhost"
    text = f"authentication failure; rhost={address} user={user} msg=authentication failure"
    _write_cluster_log(ctx, user, text, Severity.WARNING)
    log.warning("%s", text)


def note_success(ctx: Context, user: str) -> None:
    """Record a successful login in the cluster log."""
    _write_cluster_log(ctx, user, f"successful auth for user '{user}'", Severity.INFO)


def _write_cluster_log(ctx: Context, user: str, text: str, severity: Severity) -> None:
    ctx.service(ClusterLog).note(user, text, severity)


async def _check_credentials(ctx: Context, user: str, p: Login) -> str | None:
    """Check a login's credentials.

    Returns a challenge if the user still has to give a second factor, and ``None`` if the login is complete.

    ``p.password`` contains the user's password, the answer to a challenge, or a valid ticket that the user
    wants to renew. Root can also renew a ticket that was issued before this node joined or left a cluster.
    """
    authentication, factor = ctx.service(Authentication), ctx.service(SecondFactor)
    if p.tfa_challenge:
        kind, colon, answer = p.password.partition(":")
        issued_challenge = authentication.challenge_of(p.tfa_challenge, user)
        if issued_challenge is None or not colon:
            raise AuthenticationError(FAILURE)
        _require_active(ctx, user)
        await factor.check(user, kind, answer, issued_challenge)
        if factor.is_missing(user):
            ctx.warnings.append(
                "The cluster has no quorum, so your second factor was not saved. Your next login asks again."
            )
        return None
    if p.password.startswith(_TICKET_PREFIX):
        if authentication.ticket_user(p.password) == user:
            _require_active(ctx, user)
            if factor.is_missing(user):
                raise AuthenticationError("the realm demands a second factor; log in again to set one up")
            return None
        if not authentication.is_former_root_ticket(p.password, user):
            raise AuthenticationError(FAILURE)
    else:
        await ctx.service(Realms).check(user, p.password)
    _require_active(ctx, user)
    challenge = factor.challenge(user)
    if challenge is not None and p.otp:
        await factor.check(user, "totp", p.otp)
        return None
    return challenge


def _require_active(ctx: Context, user: str) -> None:
    """Raise ``AuthenticationError`` if the user is disabled or has expired, or its realm was deleted."""
    realm = user.rpartition("@")[2]
    if not ctx.service(AccessAuthority).active(user) or realm not in read_realms(ctx.store).realms:
        raise AuthenticationError(FAILURE)


def _require_all(ctx: Context, identity: Identity, path: str, privileges: str) -> None:
    if any(not ctx.authority.allowed(identity, path, name) for name in names.unique_values(privileges)):
        raise PermissionDenied(f"Permission check failed ({path}, {privileges})")


@method("POST", "/access/vncticket", permission=Anyone(), protected=True)
async def verify_console_ticket(ctx: Context, p: ConsoleTicket) -> None:
    """Check that a console's ticket is valid and that its owner has the given privileges."""
    authentication = ctx.service(Authentication)
    user, _, token = p.authid.partition("!")
    async with ctx.service(Throttle).attempt(ctx.identity.address, p.authid):
        if not authentication.console_ticket_valid(p.vncticket, p.authid, p.path):
            raise AuthenticationError("permission denied - invalid PVEVNC ticket")
    _require_all(ctx, Identity(user=user, token=token or None), p.path, p.privs)


_MAY_SET_PASSWORD = AnyOf(
    (OwnUser(), AllOf((RealmPrivilege("Realm.AllocateUser"), UserPrivilege("User.Modify"))))
)


@method(
    "PUT",
    "/access/password",
    permission=_MAY_SET_PASSWORD,
    protected=True,
    allow_token=False,
    commands=(Command("pveum passwd", "userid"),),
)
async def change_password(ctx: Context, p: NewPassword) -> Ticket | None:
    """Set a user's password, and log the user out everywhere.
    In the realm pam, this changes the Linux password only on the node that handles the request.
    """
    require_root_for_root(ctx, p.userid)
    await confirm_password(ctx, p.confirmation_password, "confirmation-password")
    user, _, realm = p.userid.rpartition("@")
    if ctx.authority.groups(p.userid) is None:
        raise KvorumError(no_user(p.userid))
    await ctx.service(Realms).get(realm).change_password(user, p.password, ctx.identity.name)
    return await end_sessions_of(ctx, p.userid, p)


async def end_sessions_of(ctx: Context, user: str, p: KeepSession) -> Ticket | None:
    """Log a user out everywhere. Returns a new ticket if the caller is that user, and has asked for one.

    The caller must have passed ``confirm_password``.
    """
    await end_sessions(ctx.store, user, who=ctx.identity.name)
    if p.keep_session and ctx.identity.user == user and not ctx.service(SecondFactor).is_missing(user):
        return logged_in(ctx, user, None)
    return None


@method(
    "POST",
    "/kvorum/access/users/{userid}/logout",
    permission=_MAY_SET_PASSWORD,
    protected=True,
    allow_token=False,
    commands=(Command("pveum user logout", "userid"),),
)
async def logout(ctx: Context, p: OneUser) -> None:
    """Log a user out everywhere. API tokens keep working."""
    require_root_for_root(ctx, p.userid)
    await end_sessions(ctx.store, p.userid, who=ctx.identity.name)


async def confirm_password(ctx: Context, password: str | None, parameter: str = "password") -> None:
    """Confirm a sensitive change with the caller's own password, so that a stolen ticket is not enough.

    ``root@pam`` needs no password. Raises ``AuthenticationError`` if the password is wrong, and
    ``ParameterError`` if none was given.
    """
    if ctx.identity.user == ROOT:
        return
    if password is None:
        raise ParameterError({parameter: "your own password is needed to confirm this change"})
    async with ctx.service(Throttle).attempt(ctx.identity.address, ctx.identity.user):
        await ctx.service(Realms).check(ctx.identity.user, password)


@method(
    "GET",
    "/access/permissions",
    permission=LoggedIn(),
    commands=(
        Command("pveum user permissions", "userid", output="permissions"),
        Command("pveum user token permissions", "userid", "tokenid", output="permissions"),
    ),
)
async def permissions(ctx: Context, p: PermissionsOf) -> dict[str, dict[str, int]]:
    """Get the privileges that a user or API token has in effect, path by path.
    A privilege has the value 1 if it propagates to the paths below, and 0 if not.
    """
    name = p.userid or ctx.identity.name
    if p.tokenid and "!" not in name:
        name = f"{name}!{p.tokenid}"
    is_own = name == ctx.identity.name or name.partition("!")[0] == ctx.identity.name
    if not is_own:
        ctx.require("/access", "Sys.Audit")
    user, _, token = name.partition("!")
    identity = Identity(user=user, token=token or None)
    if ctx.authority.groups(user) is None:
        raise KvorumError(no_user(user))
    authority = _access_authority(ctx.authority)
    if p.path:
        try:
            paths = {names.acl_path(p.path)}
        except ValueError as error:
            raise ParameterError({"path": str(error)}) from None
    else:
        paths = {path for path, _ in AREAS.values()} | authority.named_paths(identity)
        paths |= {"/access/groups", "/pool"}
    effective = {path: authority.permissions(identity, path) for path in sorted(paths)}
    result = {
        path: {n: int(propagates) for n, propagates in sorted(privileges.items())}
        for path, privileges in effective.items()
    }
    return {path: privileges for path, privileges in result.items() if privileges or p.path}


def _access_authority(authority: Authority) -> AccessAuthority:
    assert isinstance(authority, AccessAuthority), "the daemons' authority is the one of ``access``"
    return authority
