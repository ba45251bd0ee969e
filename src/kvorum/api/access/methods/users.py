"""The API methods for users."""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated, NotRequired, TypedDict

from pydantic import AfterValidator, Field

from kvorum.api.access import edits, objects
from kvorum.api.access.changes import (
    Draft,
    change,
    forget_secrets,
    forget_user,
    read_factors,
    read_realms,
    read_users,
)
from kvorum.api.access.files import names
from kvorum.api.access.files.domains_cfg import RealmEntry
from kvorum.api.access.files.names import UserId
from kvorum.api.access.files.user_cfg import Token, User
from kvorum.api.access.realm_factor import RealmFactor
from kvorum.api.access.realms import new_hash
from kvorum.api.access.sessions import end_sessions
from kvorum.api.declaration import (
    ROOT,
    AllOf,
    Boolean,
    Command,
    Context,
    GroupsGiven,
    LoggedIn,
    Parameters,
    RealmPrivilege,
    SchemaPattern,
    UserPrivilege,
    method,
)
from kvorum.api.declaration.result_schema import Marked
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.store.cluster_files import ClusterFiles

Email = Annotated[str, AfterValidator(names.email), SchemaPattern(f"(?:{names.EMAIL})?")]


def check_no_control_chars(text: str) -> str:
    """Returns ``text``. Raises ``ValueError`` if it has control characters other than tabs and newlines."""
    if any(ord(c) < 32 and c not in "\n\t" for c in text):
        raise ValueError("must not contain control characters")
    return text


Text = Annotated[str, AfterValidator(check_no_control_chars)]


class UserPath(Parameters):
    userid: UserId = Field(
        max_length=64, description="The user's ID in the form NAME@REALM, such as max@pve."
    )


class UserFilter(Parameters):
    enabled: Boolean | None = Field(None, description="Only list enabled users (1) or disabled ones (0).")
    full: Boolean = Field(False, description="Add each user's groups and API tokens to the list.")


class UserSettings(UserPath):
    comment: Text | None = Field(
        None, max_length=2048, description="A note about the user, shown in the user list."
    )
    email: Email | None = Field(
        None, max_length=254, description="The address at which the user gets notifications by mail."
    )
    enable: Boolean | None = Field(
        None, description="Whether the user may log in and use API tokens. A new user is enabled by default."
    )
    expire: int | None = Field(
        None,
        ge=0,
        le=names.MAX_NUMBER,
        description="The Unix time from which the user and its API tokens are refused. 0 means never.",
    )
    firstname: Text | None = Field(None, max_length=1024, description="The user's given name.")
    groups: str | None = Field(
        None, description="The existing groups that the user belongs to, separated by commas."
    )
    keys: str | None = Field(
        None,
        pattern="^[0-9a-zA-Z!=]{0,4096}$",
        description=(
            "The secret of the user's first TOTP generator, in Base32 or hexadecimal. It counts only if the "
            "realm has 'tfa'."
        ),
    )
    lastname: Text | None = Field(None, max_length=1024, description="The user's family name.")

    def attributes(self) -> dict[str, object]:
        """Returns the user attributes that the request sets, by name."""
        attributes = ("comment", "email", "enable", "expire", "firstname", "keys", "lastname")
        return {name: value for name in attributes if (value := getattr(self, name)) is not None}


class NewUser(UserSettings):
    password: str | None = Field(
        None,
        min_length=8,
        max_length=64,
        description="The user's first password. It is refused unless the user is in the realm pve.",
    )


class ChangedUser(UserSettings):
    append: Boolean = Field(
        False, description="Add the groups to the user's existing ones instead of replacing them."
    )


class TokenRow(TypedDict):
    """A row of the token list."""

    tokenid: str
    comment: NotRequired[str]
    expire: int
    privsep: bool


UserRow = TypedDict(
    "UserRow",
    {
        "userid": str,
        "enable": bool,
        "expire": int,
        "firstname": NotRequired[str],
        "lastname": NotRequired[str],
        "email": NotRequired[str],
        "comment": NotRequired[str],
        "keys": NotRequired[str],
        "groups": NotRequired[str],
        "tokens": NotRequired[list[TokenRow]],
        "realm-type": NotRequired[str],
        "totp-locked": NotRequired[bool],
    },
)
"""A row of the user list. Only the full list has ``groups`` and ``tokens``."""


def require_root_for_root(ctx: Context, user: str) -> None:
    """Ensure that only root changes root's account. Raises ``PermissionDenied``, even for root's API tokens.

    Call this before changing the account or credentials of ``user``. Without this check, everyone who manages
    users could become root.
    """
    if user == ROOT and not ctx.identity.is_root:
        raise PermissionDenied(
            f"Permission check failed (only {ROOT} may change '{ROOT}', and not with an API token)"
        )


def token_row(name: str, token: Token) -> TokenRow:
    """Returns a token's row for the token list."""
    row = TokenRow(tokenid=name, expire=token.expire, privsep=token.privsep)
    return {**row, "comment": token.comment} if token.comment else row


@method("GET", "/access/users", permission=LoggedIn(), protected=True, commands=(Command("pveum user list"),))
async def list_users(ctx: Context, p: UserFilter) -> list[Marked[UserRow]]:
    """List the users whom the caller may manage or audit. The caller is always included."""
    config, realms, factors = read_users(ctx.store), read_realms(ctx.store), read_factors(ctx.store)
    sees_all = _may_see(ctx, "/access/groups")
    visible = frozenset(group for group in config.groups if _may_see(ctx, f"/access/groups/{group}"))
    rows: list[UserRow] = []
    for name, user in sorted(config.users.items()):
        groups = config.groups_of(name)
        if name != ctx.identity.user and not sees_all and not groups & visible:
            continue
        if p.enabled is not None and user.enable is not p.enabled:
            continue
        realm = realms.realms.get(name.rpartition("@")[2])
        row: dict[str, object] = {"userid": name, **_attributes(user, realm)}
        if realm is not None:
            row["realm-type"] = realm.type
        if factors.of(name).locked:
            row["totp-locked"] = True
        if p.full:
            row["groups"] = ",".join(sorted(groups))
            row["tokens"] = [token_row(t, token) for t, token in sorted(user.tokens.items())]
        rows.append(row)  # type: ignore[arg-type]  # the keys are UserRow's fields
    return rows


def _may_see(ctx: Context, path: str) -> bool:
    return ctx.allowed(path, "User.Modify") or ctx.allowed(path, "Sys.Audit")


def _manages(ctx: Context, group: str) -> bool:
    return any(ctx.allowed(path, "User.Modify") for path in ("/access/groups", f"/access/groups/{group}"))


def _attributes(user: User, realm: RealmEntry | None) -> dict[str, object]:
    """In a realm that demands a second factor, ``keys`` is left out, because it then holds TOTP secrets."""
    text_fields = ("firstname", "lastname", "email", "comment", *(() if RealmFactor.of(realm) else ("keys",)))
    nonempty = {name: text for name in text_fields if (text := getattr(user, name))}
    return {"enable": user.enable, "expire": user.expire, **nonempty}


@method(
    "POST",
    "/access/users",
    permission=AllOf(
        (
            RealmPrivilege("Realm.AllocateUser"),
            UserPrivilege("User.Modify", groups=GroupsGiven.CREATE),
        )
    ),
    protected=True,
    commands=(Command("pveum user add", "userid", aliases=("pveum useradd",)),),
)
async def create_user(ctx: Context, p: NewUser) -> None:
    """Create a user in an existing realm. For the realm pam, this creates no Linux account."""
    name, _, realm = p.userid.rpartition("@")
    if realm not in read_realms(ctx.store).realms:
        raise ParameterError({"userid": f"realm '{realm}' does not exist"})
    if p.password is not None and realm != "pve":
        raise ParameterError(
            {"password": f"users of realm '{realm}' have their password in the realm; leave it out here"}
        )
    password_hash = await new_hash(p.password) if p.password is not None else None

    def edit(draft: Draft) -> list[str]:
        user = replace(User(), **p.attributes())  # type: ignore[arg-type]  # the keys are User's fields
        draft.users = edits.add_user(draft.users, p.userid, user, names.unique_values(p.groups))
        forget_secrets(draft, p.userid)  # of an earlier user whose line somebody has deleted by hand
        if password_hash is not None:
            draft.passwords = draft.passwords.put(name, password_hash)
        return edits.rights_of(draft.users, grantee=p.userid)

    objects.warn_of_named(ctx, p.userid, await change(ctx.store, edit, who=ctx.identity.name))


@method("GET", "/access/users/{userid}", permission=UserPrivilege("User.Modify", "Sys.Audit"))
async def read_user(ctx: Context, p: UserPath) -> dict[str, object]:
    """Get a user's settings, groups and API tokens."""
    config = read_users(ctx.store)
    user = edits.require_user(config, p.userid)
    tokens = {
        name: {key: value for key, value in token_row(name, token).items() if key != "tokenid"}
        for name, token in sorted(user.tokens.items())
    }
    realm = read_realms(ctx.store).realms.get(p.userid.rpartition("@")[2])
    result = {**_attributes(user, realm), "groups": sorted(config.groups_of(p.userid))}
    return {**result, "tokens": tokens} if tokens else result


@method(
    "PUT",
    "/access/users/{userid}",
    permission=UserPrivilege("User.Modify", groups=GroupsGiven.UPDATE),
    protected=True,
    commands=(Command("pveum user modify", "userid", aliases=("pveum usermod",)),),
)
async def update_user(ctx: Context, p: ChangedUser) -> None:
    """Change a user's settings or groups. You can remove the user only from groups that you manage."""
    require_root_for_root(ctx, p.userid)
    if p.append and p.groups is None:
        raise ParameterError({"append": "needs 'groups'"})

    def edit(draft: Draft) -> None:
        users = edits.update_user(draft.users, p.userid, p.attributes())
        if p.groups is not None:
            unmanaged = [group for group in users.groups_of(p.userid) if not _manages(ctx, group)]
            users = edits.set_groups(
                users, p.userid, [*names.unique_values(p.groups), *unmanaged], append=p.append
            )
        draft.users = users

    await change(ctx.store, edit, who=ctx.identity.name)


@method(
    "DELETE",
    "/access/users/{userid}",
    permission=AllOf((RealmPrivilege("Realm.AllocateUser"), UserPrivilege("User.Modify"))),
    protected=True,
    commands=(Command("pveum user delete", "userid", aliases=("pveum userdel",)),),
    affects=Affects(SubjectType.USER, "{userid}"),
)
async def delete_user(ctx: Context, p: UserPath) -> None:
    """Delete a user with its password, API tokens, second factors and permissions.

    The user also leaves the recipients of notification targets.
    """

    files = ctx.service(ClusterFiles)
    await change(
        ctx.store, lambda draft: forget_user(draft, p.userid), who=ctx.identity.name, other_files=files
    )
    # Old tickets must not work for a new user who gets the same name.
    await end_sessions(ctx.store, p.userid, who=ctx.identity.name)
