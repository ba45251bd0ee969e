"""A small OpenID Connect provider on loopback, whose only user logs in without being asked."""

from __future__ import annotations

import asyncio
import base64
import functools
import hashlib
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import parse_qs, urlsplit

from aiohttp import web
from aiohttp.typedefs import Handler
from joserfc import jws, jwt
from joserfc.jwk import KeySet, RSAKey

CLIENT, SECRET = "kvorum", "client: secret"


@functools.cache
def _key(key_id: str) -> RSAKey:
    """Returns a signing key. All providers share their keys, because generating one takes 0.1 s."""
    return RSAKey.generate_key(2048, {"kid": key_id})


class OpenIdProvider:
    """The provider. A test can change the user's details and the claims in the tokens."""

    def __init__(self) -> None:
        self.keys = KeySet([_key("a"), _key("b")])
        self.signing_key = self.keys.keys[1]
        self.issuer = ""
        self.claims: dict[str, Any] = {"sub": "4711"}
        self.token: dict[str, Any] = {}
        """Claims that override the correct ones in the ID token."""
        self.header: dict[str, Any] = {}
        """Fields that are added to the ID token's header, or override the usual ones."""
        self.userinfo: dict[str, Any] = {"sub": "4711"}
        self._codes: dict[str, dict[str, str]] = {}

    def log_in(self, url: str) -> dict[str, str]:
        """Visits ``url`` like a browser. Returns the parameters that the provider adds to the redirect."""
        query = {name: values[0] for name, values in parse_qs(urlsplit(url).query).items()}
        assert url.startswith(f"{self.issuer}/login?")
        assert query["response_type"] == "code" and query["code_challenge_method"] == "S256"
        assert "openid" in query["scope"].split()
        code = f"code-{len(self._codes)}"
        self._codes[code] = query
        return {"code": code, "state": query["state"]}

    async def describe(self, request: web.Request) -> web.Response:
        """Returns the discovery document."""
        return web.json_response(
            {
                "issuer": self.issuer,
                "authorization_endpoint": f"{self.issuer}/login",
                "token_endpoint": f"{self.issuer}/token",
                "jwks_uri": f"{self.issuer}/keys",
                "userinfo_endpoint": f"{self.issuer}/userinfo",
            }
        )

    async def exchange(self, request: web.Request) -> web.Response:
        """Exchanges a code for tokens, only once and only for the client that began the login."""
        form = await request.post()
        query = self._codes.pop(str(form["code"]), None)
        digest = hashlib.sha256(str(form["code_verifier"]).encode()).digest()
        challenge = base64.urlsafe_b64encode(digest).rstrip(b"=").decode()
        login = base64.b64decode(request.headers["Authorization"].removeprefix("Basic ")).decode()
        if query is None or query["code_challenge"] != challenge or login != f"{CLIENT}:client%3A%20secret":
            return web.json_response({"error": "invalid_grant"}, status=400)
        assert form["redirect_uri"] == query["redirect_uri"]
        claims = {
            "iss": self.issuer, "aud": CLIENT, "exp": int(time.time()) + 60, "nonce": query["nonce"],
            **self.claims, **self.token,
        }  # fmt: skip
        header = {"alg": "RS256", "kid": self.signing_key.kid, **self.header}
        lenient = jws.JWSRegistry(algorithms=[header["alg"]], strict_check_header=False)
        token = jwt.encode(header, claims, self.signing_key, registry=lenient)
        return web.json_response({"access_token": "access", "token_type": "Bearer", "id_token": token})

    async def get_keys(self, request: web.Request) -> web.Response:
        """Returns the public keys."""
        return web.json_response(self.keys.as_dict(private=False))

    async def get_userinfo(self, request: web.Request) -> web.Response:
        """Answers the userinfo request."""
        assert request.headers["Authorization"] == "Bearer access"
        return web.json_response(self.userinfo)


@web.middleware
async def split_response(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Sends each answer in two parts, as a network does with a long one."""
    response = await handler(request)
    assert isinstance(response, web.Response) and isinstance(response.body, bytes)
    answer = web.StreamResponse(status=response.status, headers=response.headers)
    await answer.prepare(request)
    await answer.write(response.body[:5])
    await asyncio.sleep(0.005)  # let the client read the first part before the rest arrives
    await answer.write(response.body[5:])
    return answer


@asynccontextmanager
async def running() -> AsyncIterator[OpenIdProvider]:
    """Run a provider until the end of the block."""
    provider = OpenIdProvider()
    app = web.Application(middlewares=[split_response])
    app.add_routes(
        [
            web.get("/.well-known/openid-configuration", provider.describe),
            web.post("/token", provider.exchange),
            web.get("/keys", provider.get_keys),
            web.get("/userinfo", provider.get_userinfo),
        ]
    )
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        site = web.TCPSite(runner, "127.0.0.1", 0)
        await site.start()
        provider.issuer = f"http://127.0.0.1:{runner.addresses[0][1]}"
        yield provider
    finally:
        await runner.cleanup()
