"""Talks to OpenID Connect providers: discovers endpoints, redeems authorization codes, checks ID tokens."""

from __future__ import annotations

import base64
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

import aiohttp
import msgspec

from kvorum.api.access.files.domains_cfg import RealmEntry
from kvorum.api.access.openid.state import Attempt
from kvorum.core import outgoing_tls
from kvorum.core.connection_errors import describe, excerpt
from kvorum.core.errors import AuthenticationError, KvorumError
from kvorum.core.limited import read_start

_EDWARDS = ("EdDSA", "Ed25519", "Ed448")  # RFC 9864 replaces the first name with the other two
ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", *_EDWARDS)
"""The accepted signature algorithms. All are asymmetric, so only the provider can sign."""
CLOCK_SKEW_S = 120
"""The tolerated clock skew, in seconds."""
DISCOVERY_CACHE_S = 300.0
"""Seconds for which a provider's discovery document is cached."""
_HTTP_TIMEOUT = aiohttp.ClientTimeout(total=15, connect=5)
_MAX_RESPONSE_BYTES = 1 << 20
_MAX_KEYS = 100
_MAX_HEADER_BYTES = 32 << 10
"""The limit for a token's header, which may contain the provider's chain of certificates (``x5c``)."""
_LOOPBACK = ("localhost", "127.0.0.1", "::1")


@dataclass(slots=True)
class Providers:
    """A cache for the discovery documents of OpenID Connect providers.

    Without the cache, anyone could make the node download a document again and again, just by starting
    logins.
    """

    documents: dict[str, tuple[dict[str, Any], float]] = field(default_factory=dict)

    async def describe(self, issuer: str) -> dict[str, Any]:
        """Returns the provider's discovery document (OpenID Connect Discovery 1.0)."""
        now = time.monotonic()
        if issuer in self.documents and now - self.documents[issuer][1] < DISCOVERY_CACHE_S:
            return self.documents[issuer][0]
        document = await _fetch_json("GET", f"{issuer.rstrip('/')}/.well-known/openid-configuration")
        if str(document.get("issuer", "")).rstrip("/") != issuer.rstrip("/"):
            raise KvorumError(f"the provider has the issuer '{document.get('issuer')}'; correct 'issuer-url'")
        for name in ("authorization_endpoint", "token_endpoint", "jwks_uri"):
            require_safe(str(document.get(name, "")))
        self.documents[issuer] = document, now
        return document


@dataclass(frozen=True, slots=True)
class Provider:
    """The client for one realm's OpenID Connect provider."""

    entry: RealmEntry
    secret: str = field(repr=False)
    description: Mapping[str, Any]

    def login_url(self, attempt: Attempt, state: str) -> str:
        """Returns the URL of the provider's login page for this attempt."""
        options = self.entry.options
        query = {
            "response_type": "code",
            "client_id": options.get("client-id", ""),
            "redirect_uri": attempt.redirect_url,
            "scope": " ".join(dict.fromkeys(["openid", *options.get("scopes", "email profile").split()])),
            "state": state,
            "nonce": attempt.nonce,
            "code_challenge": attempt.challenge,
            "code_challenge_method": "S256",
        }
        query |= {key: options[name] for key, name in _OPTIONAL_QUERY_PARAMETERS.items() if options.get(name)}
        url = str(self.description["authorization_endpoint"])
        return f"{url}{'&' if urlsplit(url).query else '?'}{urlencode(query)}"

    async def claims(self, attempt: Attempt, code: str) -> dict[str, Any]:
        """Exchange the authorization code for the user's claims.

        Raises ``AuthenticationError`` if the provider refuses the code or returns an invalid ID token.
        """
        client_id = self.entry.options.get("client-id", "")
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": attempt.redirect_url,
            "client_id": client_id,
            "code_verifier": attempt.verifier,
        }
        headers = {}
        auth_methods = self.description.get("token_endpoint_auth_methods_supported", ["client_secret_basic"])
        if self.secret and "client_secret_basic" in auth_methods:
            headers["Authorization"] = aiohttp.encode_basic_auth(
                quote(client_id, safe=""), quote(self.secret, safe="")
            )
        elif self.secret:
            form["client_secret"] = self.secret
        secrets = (self.secret, headers.get("Authorization", "").removeprefix("Basic "))
        tokens = await _fetch_json(
            "POST", str(self.description["token_endpoint"]), secrets, data=form, headers=headers
        )
        keys = await _fetch_json("GET", str(self.description["jwks_uri"]))
        claims = verified(
            str(tokens.get("id_token", "")), keys, str(self.description["issuer"]), client_id, attempt.nonce
        )
        url = str(self.description.get("userinfo_endpoint") or "")
        if url and self.entry.flag("query-userinfo", True):
            require_safe(url)
            headers = {"Authorization": f"Bearer {tokens.get('access_token', '')}"}
            userinfo = await _fetch_json("GET", url, [str(tokens.get("access_token", ""))], headers=headers)
            if userinfo.get("sub") != claims["sub"]:
                raise AuthenticationError("the provider's answer is about another user")
            claims = {**userinfo, **claims}
        return claims


_OPTIONAL_QUERY_PARAMETERS = {"prompt": "prompt", "acr_values": "acr-values"}


def require_safe(url: str) -> None:
    """Raise ``KvorumError`` unless the URL uses https, or http to localhost."""
    parts = urlsplit(url)
    if parts.scheme != "https" and not (parts.scheme == "http" and parts.hostname in _LOOPBACK):
        raise KvorumError(
            f"'{url}' is not an https address, so an attacker in between could log in as any user; use https"
        )


def verified(token: str, keys: Mapping[str, Any], issuer: str, client_id: str, nonce: str) -> dict[str, Any]:
    """Verify an ID token, and return its claims.

    Raises ``AuthenticationError`` unless the provider issued the token for this login.
    """
    from joserfc import jws, jwt
    from joserfc.errors import JoseError
    from joserfc.jwk import import_key

    # RFC 7515, section 4, says to ignore unknown header fields. Those that `crit` lists are still refused.
    registry = jws.JWSRegistry(algorithms=ALGORITHMS, strict_check_header=False)
    registry.max_header_length = _MAX_HEADER_BYTES
    _require_signed(token)
    rules = jwt.JWTClaimsRegistry(
        leeway=CLOCK_SKEW_S,
        iss={"essential": True, "value": issuer},
        aud={"essential": True, "value": client_id},
        sub={"essential": True},
        exp={"essential": True},
        nonce={"essential": True, "value": nonce},
    )
    cause = "none of the provider's keys matches"
    listed = keys.get("keys")
    for key in listed[:_MAX_KEYS] if isinstance(listed, list) else ():
        if not isinstance(key, dict) or key.get("kty") not in ("RSA", "EC", "OKP") or key.get("use") == "enc":
            continue
        try:
            imported = import_key(key)
        except (JoseError, ValueError, KeyError):  # KeyError is an unknown curve; see RFC 7517, section 5
            continue
        try:
            claims = dict(jwt.decode(token, imported, registry=registry).claims)
        except (JoseError, ValueError) as error:
            cause = error.error.replace("_", " ") if isinstance(error, JoseError) else "it is malformed"
            continue
        try:
            rules.validate(claims)
        except JoseError as error:
            cause = f"{error.error.replace('_', ' ')} ({getattr(error, 'claim', 'unknown')})"
            raise AuthenticationError(f"the provider's answer is not for this login: {cause}") from None
        if claims.get("azp", client_id) != client_id:
            raise AuthenticationError("the provider's answer is for another client")
        return claims
    raise AuthenticationError(f"the provider's answer has no valid signature: {cause}")


def _require_signed(token: str) -> None:
    """Raise ``AuthenticationError`` if the provider is set up to send tokens that Kvorum can't verify."""
    if not token:
        raise AuthenticationError("the provider sends no ID token; allow the scope 'openid' for this client")
    if token.count(".") == 4:
        raise AuthenticationError(
            "the provider encrypts its ID tokens; turn that off for this client (in Authentik, remove the "
            "provider's 'Encryption Key')"
        )
    try:
        header = msgspec.json.decode(base64.urlsafe_b64decode(token.partition(".")[0] + "=="), type=_Header)
    except (ValueError, msgspec.MsgspecError):
        raise AuthenticationError("the provider's ID token is malformed") from None
    if header.alg not in ALGORITHMS:
        raise AuthenticationError(
            f"the provider signs its ID tokens with '{excerpt(header.alg, limit=20)}', which is not "
            "supported; choose RS256 for this client (in Authentik, select a 'Signing Key')"
        )


class _Header(msgspec.Struct):
    alg: str


async def _fetch_json(verb: str, url: str, secrets: Iterable[str] = (), **options: Any) -> dict[str, Any]:
    """Returns the JSON object at ``url``. Redirects are not followed. No error quotes the ``secrets``."""
    require_safe(url)
    try:
        async with (
            aiohttp.ClientSession(timeout=_HTTP_TIMEOUT) as session,
            session.request(
                verb, url, allow_redirects=False, ssl=outgoing_tls.context(), **options
            ) as response,
        ):
            data = await read_start(response.content, _MAX_RESPONSE_BYTES)
            if response.status == 200:
                return msgspec.json.decode(data, type=dict[str, Any])
    except (aiohttp.ClientError, TimeoutError, msgspec.MsgspecError, RecursionError) as error:
        raise KvorumError(f"the provider does not answer at {url}: {describe(error)}") from None
    text = excerpt(data.decode("utf-8", "replace"), secrets)
    message = f"the provider refused the request to {url} with status {response.status}: {text}"
    raise AuthenticationError(message) if verb == "POST" else KvorumError(message)
