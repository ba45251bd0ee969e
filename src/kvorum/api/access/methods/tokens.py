"""The API methods for API tokens."""

from __future__ import annotations

import uuid
from dataclasses import replace
from typing import NotRequired, TypedDict

from pydantic import Field

from kvorum.api.access import edits, objects
from kvorum.api.access.changes import Draft, change, read_users
from kvorum.api.access.files import names
from kvorum.api.access.files.names import TokenName
from kvorum.api.access.files.secrets_cfg import hashed
from kvorum.api.access.files.user_cfg import Token
from kvorum.api.access.methods.users import Text, TokenRow, UserPath, require_root_for_root, token_row
from kvorum.api.declaration import AnyOf, Boolean, Command, Context, OwnUser, UserPrivilege, method
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, ParameterError, PermissionDenied

_PERMISSION = AnyOf((OwnUser(), UserPrivilege("User.Modify")))


class TokenPath(UserPath):
    tokenid: TokenName = Field(
        description="The token's name, which is the part after the '!' in NAME@REALM!TOKEN."
    )


class NewToken(TokenPath):
    comment: Text | None = Field(
        None, max_length=2048, description="A note about the token, such as which program uses it."
    )
    expire: int | None = Field(
        None,
        ge=0,
        le=names.MAX_NUMBER,
        description="The Unix time from which the token is refused. With 0, it lasts as long as its user.",
    )
    privsep: Boolean | None = Field(
        None,
        description=(
            "Limit the token to the permissions that both it and its user were granted (the default for a "
            "new token). With 0, it has all permissions of its user."
        ),
    )

    def attributes(self) -> dict[str, object]:
        """Returns the token attributes that the request sets, by name."""
        attributes = {name: getattr(self, name) for name in ("comment", "expire", "privsep")}
        return {name: value for name, value in attributes.items() if value is not None}


class ChangedToken(NewToken):
    delete: str | None = Field(
        None,
        max_length=4096,
        description=(
            "The settings to reset to their defaults, separated by commas: comment, expire or privsep."
        ),
    )


class TokenInfo(TypedDict):
    """A token's settings. ``expire`` is in Unix seconds, and 0 means never."""

    expire: int
    privsep: bool
    comment: NotRequired[str]


CreatedToken = TypedDict(
    "CreatedToken",
    {
        "full-tokenid": str,
        "value": str,
        "info": TokenInfo,
    },
)
"""A new token. ``value`` is its secret."""


@method(
    "GET",
    "/access/users/{userid}/token",
    permission=_PERMISSION,
    commands=(Command("pveum user token list", "userid"),),
)
async def list_tokens(ctx: Context, p: UserPath) -> list[TokenRow]:
    """List a user's API tokens, without their secrets."""
    user = edits.require_user(read_users(ctx.store), p.userid)
    return [token_row(name, token) for name, token in sorted(user.tokens.items())]


@method("GET", "/access/users/{userid}/token/{tokenid}", permission=_PERMISSION)
async def read_token(ctx: Context, p: TokenPath) -> TokenInfo:
    """Get an API token's comment, expiry time and privilege separation, but not its secret."""
    return _info(edits.require_token(read_users(ctx.store), p.userid, p.tokenid))


@method(
    "POST",
    "/access/users/{userid}/token/{tokenid}",
    permission=_PERMISSION,
    protected=True,
    commands=(Command("pveum user token add", "userid", "tokenid"),),
)
async def create_token(ctx: Context, p: NewToken) -> CreatedToken:
    """Create an API token for a user. Its secret is shown only this once, since Kvorum keeps just a hash."""
    require_root_for_root(ctx, p.userid)
    _refuse_own_token(ctx, p.userid)
    name, secret = f"{p.userid}!{p.tokenid}", str(uuid.uuid4())

    def edit(draft: Draft) -> Token:
        if p.tokenid in edits.require_user(draft.users, p.userid).tokens:
            raise Conflict(f"token '{p.tokenid}' of user '{p.userid}' already exists").because(
                ErrorCode.NAME_TAKEN, name=p.tokenid
            )
        token = replace(Token(), **p.attributes())  # type: ignore[arg-type]  # the keys are Token's fields
        draft.users = edits.put_token(draft.users, p.userid, p.tokenid, token)
        draft.tokens = draft.tokens.put(name, hashed(secret))
        return token

    token = await change(ctx.store, edit, who=ctx.identity.name)
    objects.warn_of_named(ctx, name, edits.rights_of(read_users(ctx.store), grantee=name))
    return {"full-tokenid": name, "value": secret, "info": _info(token)}


@method(
    "PUT",
    "/access/users/{userid}/token/{tokenid}",
    permission=_PERMISSION,
    protected=True,
    commands=(Command("pveum user token modify", "userid", "tokenid"),),
)
async def update_token(ctx: Context, p: ChangedToken) -> TokenInfo:
    """Change an API token's comment, expiry time or privilege separation. Its secret stays the same."""
    require_root_for_root(ctx, p.userid)
    _refuse_own_token(ctx, p.userid)
    deleted, attributes = names.unique_values(p.delete), p.attributes()
    for name in deleted:
        if name not in ("comment", "expire", "privsep"):
            raise ParameterError({"delete": f"a token has no setting '{name}'"})
        if name in attributes:
            raise ParameterError({name: f"can't delete '{name}' and set it at the same time"})
    defaults = {name: getattr(Token(), name) for name in deleted}

    def edit(draft: Draft) -> Token:
        token = edits.require_token(draft.users, p.userid, p.tokenid)
        changed = replace(token, **defaults, **attributes)  # type: ignore[arg-type]  # the keys are fields
        draft.users = edits.put_token(draft.users, p.userid, p.tokenid, changed)
        return changed

    return _info(await change(ctx.store, edit, who=ctx.identity.name))


@method(
    "DELETE",
    "/access/users/{userid}/token/{tokenid}",
    permission=_PERMISSION,
    protected=True,
    commands=(Command("pveum user token remove", "userid", "tokenid", aliases=("pveum user token delete",)),),
    affects=Affects(SubjectType.TOKEN, "{userid}!{tokenid}"),
)
async def delete_token(ctx: Context, p: TokenPath) -> None:
    """Delete an API token and the permissions that were granted to it."""
    require_root_for_root(ctx, p.userid)

    def edit(draft: Draft) -> None:
        draft.users = edits.remove_token(draft.users, p.userid, p.tokenid)
        draft.tokens = draft.tokens.without(f"{p.userid}!{p.tokenid}")

    await change(ctx.store, edit, who=ctx.identity.name)


def _refuse_own_token(ctx: Context, user: str) -> None:
    """Raise ``PermissionDenied`` if the caller is a token of ``user``.

    Without this check, a token could escape its limits. It could turn off its own privilege separation,
    remove its expiry date, or create a new token without these limits.
    """
    if ctx.identity.token is not None and ctx.identity.user == user:
        raise PermissionDenied(f"a token can't create or change tokens of its own user; log in as '{user}'")


def _info(token: Token) -> TokenInfo:
    info: TokenInfo = {"expire": token.expire, "privsep": token.privsep}
    return {**info, "comment": token.comment} if token.comment else info
