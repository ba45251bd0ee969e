"""The API methods for logins at an OpenID Connect provider."""

from __future__ import annotations

import logging
from typing import TypedDict
from urllib.parse import urlsplit

from pydantic import Field

from kvorum.api.access.authentication import Authentication
from kvorum.api.access.authority import AccessAuthority
from kvorum.api.access.changes import change, read_realms
from kvorum.api.access.files.domains_cfg import RealmEntry
from kvorum.api.access.files.names import RealmName
from kvorum.api.access.methods.login import Ticket, logged_in, note_failure, note_success
from kvorum.api.access.openid.provider import Provider, Providers
from kvorum.api.access.openid.state import Attempt
from kvorum.api.access.openid.users import provision_user, user_of
from kvorum.api.access.realm_secrets import secret_of
from kvorum.api.access.realms import FAILURE
from kvorum.api.access.second_factor import SecondFactor
from kvorum.api.access.throttle import Throttle
from kvorum.api.declaration import Anyone, Context, LoggedIn, NoParameters, Parameters, method
from kvorum.core.errors import AuthenticationError, KvorumError, ParameterError
from kvorum.store import ClusterLog, Severity

_log = logging.getLogger(__name__)


class Subdirectory(TypedDict):
    """An entry in the index of ``/access/openid``."""

    subdir: str


class LoginPlace(Parameters):
    realm: RealmName = Field(
        max_length=32, description="The realm to log in to. It must be of the type openid."
    )
    redirect_url: str = Field(
        alias="redirect-url",
        max_length=255,
        description="The http or https URL to which the provider sends the browser after the login.",
    )


class ProvidersAnswer(Parameters):
    code: str = Field(max_length=4096, description="The authorization code that the provider returned.")
    state: str = Field(max_length=1024, description="The 'state' value that the provider returned.")
    redirect_url: str = Field(
        alias="redirect-url",
        max_length=255,
        description="The same 'redirect-url' as in the request to 'auth-url'.",
    )


@method("GET", "/access/openid", permission=LoggedIn())
async def index(ctx: Context, p: NoParameters) -> list[Subdirectory]:
    """List the subpaths for logins with OpenID Connect."""
    return [Subdirectory(subdir="auth-url"), Subdirectory(subdir="login")]


@method("POST", "/access/openid/auth-url", permission=Anyone(), protected=True)
async def auth_url(ctx: Context, p: LoginPlace) -> str:
    """Start a login with OpenID Connect, and get the URL of the provider's login page."""
    url = urlsplit(p.redirect_url)
    if url.scheme not in ("http", "https") or not url.hostname:
        raise ParameterError({"redirect-url": "must be the address of the web page, such as https://…"})
    attempt = Attempt.new(p.realm, p.redirect_url)
    provider = await _provider(ctx, p.realm)
    return provider.login_url(attempt, ctx.service(Authentication).seal_openid(attempt))


@method("POST", "/access/openid/login", permission=Anyone(), protected=True)
async def login(ctx: Context, p: ProvidersAnswer) -> Ticket:
    """Log in with the provider's authorization code. Users who have a second factor must give it, too."""
    async with ctx.service(Throttle).attempt(ctx.identity.address, f"openid {ctx.identity.address}"):
        logged_name = "openid"
        try:
            attempt = ctx.service(Authentication).unseal_openid(p.state)
            logged_name = f"@{attempt.realm}"
            if attempt.redirect_url != p.redirect_url:
                raise AuthenticationError("the login was started on another page; log in again")
            provider = await _provider(ctx, attempt.realm)
            claims = await provider.claims(attempt, p.code)
            logged_name = user = user_of(attempt.realm, provider.entry, claims)
            skipped = await change(
                ctx.store,
                lambda draft: provision_user(draft, attempt.realm, provider.entry, user, claims),
                who=user,
            )
            for line in skipped:
                ctx.service(ClusterLog).note(user, line, Severity.INFO)
            if not ctx.service(AccessAuthority).active(user):
                raise AuthenticationError(FAILURE)
        except AuthenticationError as error:
            _log.info("login of '%s' refused: %s", logged_name, error)
            note_failure(ctx, logged_name)
            raise
    challenge = ctx.service(SecondFactor).challenge(user)
    if challenge is None:
        note_success(ctx, user)
    return logged_in(ctx, user, challenge)


async def _provider(ctx: Context, realm: str) -> Provider:
    entry: RealmEntry | None = read_realms(ctx.store).realms.get(realm)
    if entry is None or entry.type != "openid":
        raise ParameterError({"realm": f"no realm '{realm}' of type openid"})
    try:
        description = await ctx.service(Providers).describe(entry.options.get("issuer-url", ""))
    except KvorumError as error:
        # The error names internal servers, and the caller is not logged in. So only log the details.
        _log.warning("realm '%s': %s", realm, error)
        raise KvorumError(
            f"can't use the provider of realm '{realm}' now; see the reason in the journal of pvedaemon"
        ) from None
    secret = secret_of(ctx.store, realm) or entry.options.get("client-key", "")
    return Provider(entry, secret, description)
