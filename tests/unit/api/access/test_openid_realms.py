"""Tests realms of type openid, with a provider on loopback."""

from __future__ import annotations

from collections.abc import AsyncIterator

import openid_provider
import pytest
from access_world import World
from joserfc import jwt
from joserfc.jwk import OctKey, OKPKey, RSAKey
from memory_store import MemoryStore
from openid_provider import OpenIdProvider

from kvorum.api.access.openid.provider import verified
from kvorum.api.declaration import Identity
from kvorum.core.errors import AuthenticationError, KvorumError, ParameterError
from kvorum.store import ClusterLog

PAGE = "https://n1.example.com:8006/"
NOBODY = Identity("nobody@none", address="192.0.2.9")


@pytest.fixture
async def provider() -> AsyncIterator[OpenIdProvider]:
    async with openid_provider.running() as provider:
        yield provider


@pytest.fixture
def world(store: MemoryStore) -> World:
    return World(store)


async def add(world: World, provider: OpenIdProvider, **more: object) -> None:
    settings = {
        "type": "openid", "issuer__url": provider.issuer, "client__id": openid_provider.CLIENT,
        "client__key": openid_provider.SECRET,
    }  # fmt: skip
    await world.call("POST", "/access/domains", realm="sso", **{**settings, **more})


async def log_in(world: World, provider: OpenIdProvider, **changed: str) -> dict[str, object]:
    url = await world.call("POST", "/access/openid/auth-url", NOBODY, realm="sso", redirect__url=PAGE)
    answer = {**provider.log_in(str(url)), "redirect__url": PAGE, **changed}
    ticket = await world.call("POST", "/access/openid/login", NOBODY, **answer)
    assert isinstance(ticket, dict)
    return ticket


async def test_a_user_logs_in_at_the_provider(world: World, provider: OpenIdProvider) -> None:
    await add(world, provider, check__connection=1)
    with pytest.raises(AuthenticationError, match="user '4711@sso' does not exist"):
        await log_in(world, provider)
    await world.call("POST", "/access/users", userid="4711@sso")
    answer = await log_in(world, provider)
    assert answer["username"] == "4711@sso"
    assert world.authentication.ticket_user(str(answer["ticket"])) == "4711@sso"
    await world.call("PUT", "/access/users/4711@sso", enable=0)
    with pytest.raises(AuthenticationError, match="authentication failure"):
        await log_in(world, provider)


async def test_new_users_and_their_groups_come_from_the_claims(
    world: World, provider: OpenIdProvider
) -> None:
    await add(
        world, provider, username__claim="username", autocreate=1, groups__claim="groups",
        groups__autocreate=1, groups__overwrite=1,
    )  # fmt: skip
    provider.claims |= {"groups": ["admins", "no group!", 7], "given_name": "Anna"}
    provider.userinfo |= {"preferred_username": "anna", "email": "anna@example.com", "given_name": "Other"}
    assert (await log_in(world, provider))["username"] == "anna@sso"
    anna = world.authority.config.users["anna@sso"]
    assert (anna.firstname, anna.email) == ("Anna", "anna@example.com")
    assert world.authority.config.groups_of("anna@sso") == {"admins-sso"}
    provider.claims["groups"] = ["users"]
    await log_in(world, provider)
    assert world.authority.config.groups_of("anna@sso") == {"users-sso"}


async def test_groups_count_in_each_form_in_which_providers_send_them(
    world: World, provider: OpenIdProvider, monkeypatch: pytest.MonkeyPatch
) -> None:
    lines: list[str] = []
    monkeypatch.setattr(ClusterLog, "note", lambda self, user, text, severity: lines.append(text))
    await add(world, provider, autocreate=1, groups__claim="groups", groups__overwrite=1)
    for name in ("admins-sso", "users-sso"):
        await world.call("POST", "/access/groups", groupid=name)
    for claimed, groups in (
        (["/admins", "/users/guests", "others"], {"admins-sso"}),
        ("users", {"users-sso"}),
        ({"admins": 1}, set()),
        ("/admins", {"admins-sso"}),
    ):
        provider.claims["groups"] = claimed
        await log_in(world, provider)
        assert world.authority.config.groups_of("4711@sso") == groups
    logged = "\n".join(lines)
    assert "invalid names: users/guests-sso" in logged and "exist here: others-sso" in logged
    provider.claims = {"sub": "4711", "_claim_names": {"groups": "src1"}}
    with pytest.raises(AuthenticationError, match="more than 200 groups"):
        await log_in(world, provider)
    assert world.authority.config.groups_of("4711@sso") == {"admins-sso"}


async def test_a_tokens_header_may_be_long_and_an_unusable_token_names_the_setting(
    world: World, provider: OpenIdProvider
) -> None:
    await add(world, provider, autocreate=1)
    provider.header = {"x5c": ["QUJD" * 500] * 3, "vendor": "1.0"}
    assert (await log_in(world, provider))["username"] == "4711@sso"
    provider.claims["sub"] = provider.userinfo["sub"] = "f" * 64
    with pytest.raises(AuthenticationError, match=r"64 characters.*Subject mode"):
        await log_in(world, provider)
    provider.header, provider.signing_key = {"alg": "HS256"}, OctKey.generate_key(256, {"kid": "h"})
    with pytest.raises(AuthenticationError, match=r"'HS256'.*Signing Key"):
        await log_in(world, provider)


async def test_only_an_answer_to_this_login_counts(world: World, provider: OpenIdProvider) -> None:
    await add(world, provider, autocreate=1)
    for name, bad_value in (
        ("iss", "https://other.example.com"),
        ("aud", "another client"),
        ("exp", 1),
        ("nonce", "of another login"),
        ("azp", "another client"),
    ):
        provider.token = {name: bad_value}
        with pytest.raises(AuthenticationError, match="the provider's answer is"):
            await log_in(world, provider)
    provider.token = {}
    provider.userinfo = {"sub": "another"}
    with pytest.raises(AuthenticationError, match="about another user"):
        await log_in(world, provider)
    provider.signing_key = RSAKey.generate_key(2048, {"kid": "b"})
    with pytest.raises(AuthenticationError, match="has no valid signature"):
        await log_in(world, provider)
    assert not [user for user in world.authority.config.users if user.endswith("@sso")]


async def test_a_login_ends_where_it_began_soon_and_once(world: World, provider: OpenIdProvider) -> None:
    await add(world, provider, autocreate=1)
    for changed in ({"state": "made up"}, {"redirect__url": "https://other.example.com/"}, {"code": "x"}):
        with pytest.raises(AuthenticationError):
            await log_in(world, provider, **changed)
    url = await world.call("POST", "/access/openid/auth-url", NOBODY, realm="sso", redirect__url=PAGE)
    answer = {**provider.log_in(str(url)), "redirect__url": PAGE}
    await world.call("POST", "/access/openid/login", NOBODY, **answer)
    with pytest.raises(AuthenticationError, match="invalid_grant"):
        await world.call("POST", "/access/openid/login", NOBODY, **answer)
    url = await world.call("POST", "/access/openid/auth-url", NOBODY, realm="sso", redirect__url=PAGE)
    world.clock.now += 601
    with pytest.raises(AuthenticationError, match="log in again"):
        await world.call(
            "POST", "/access/openid/login", NOBODY, **provider.log_in(str(url)), redirect__url=PAGE
        )


async def test_the_clients_secret_is_in_priv_alone(
    world: World, provider: OpenIdProvider, store: MemoryStore
) -> None:
    await add(world, provider)
    config, secret_file = store.read("domains.cfg"), store.read("priv/realm/sso.pw")
    assert config is not None and openid_provider.SECRET not in config.text
    assert secret_file is not None and secret_file.text == f"{openid_provider.SECRET}\n"


async def test_a_provider_without_tls_or_of_another_name_is_refused(
    world: World, provider: OpenIdProvider
) -> None:
    with pytest.raises(KvorumError, match="not an https address"):
        await add(world, provider, issuer__url="http://login.example.com")
    right, provider.issuer = provider.issuer, "https://other.example.com"
    with pytest.raises(KvorumError, match="has the issuer 'https://other"):
        await add(world, provider, issuer__url=right, check__connection=1)
    with pytest.raises(ParameterError, match="no realm 'pve' of type openid"):
        await world.call("POST", "/access/openid/auth-url", NOBODY, realm="pve", redirect__url=PAGE)


async def test_deleting_the_username_claim_cannot_change_the_names_of_users(
    world: World, provider: OpenIdProvider
) -> None:
    await add(world, provider, username__claim="email")
    with pytest.raises(ParameterError, match="can't be changed"):
        await world.call("PUT", "/access/domains/sso", delete="prompt,username-claim")
    await world.call("DELETE", "/access/domains/sso")
    await add(world, provider)
    await world.call("PUT", "/access/domains/sso", delete="username-claim")  # changes nothing


@pytest.mark.parametrize("claims", [{}, {"groups": None}, {"groups": []}])
@pytest.mark.parametrize(
    ("settings", "remaining"),
    [
        ({"groups__claim": "groups", "groups__overwrite": 1}, set()),
        ({"groups__claim": "groups"}, {"admins-sso"}),
        ({"groups__overwrite": 1}, {"admins-sso"}),
    ],
)
async def test_a_missing_groups_claim_means_no_groups(
    world: World,
    provider: OpenIdProvider,
    claims: dict[str, object],
    settings: dict[str, object],
    remaining: set[str],
) -> None:
    await add(world, provider, **settings)
    await world.call("POST", "/access/groups", groupid="admins-sso")
    await world.call("POST", "/access/users", userid="4711@sso", groups="admins-sso")
    provider.claims |= claims
    await log_in(world, provider)
    assert world.authority.config.groups_of("4711@sso") == remaining


@pytest.mark.parametrize("verified", [False, "false", "False", 0, "0"])
async def test_an_unverified_address_is_no_user_name(
    world: World, provider: OpenIdProvider, verified: object
) -> None:
    await add(world, provider, username__claim="email", autocreate=1)
    provider.claims |= {"email": "anna@example.com", "email_verified": verified}
    with pytest.raises(AuthenticationError, match="has not verified the address anna@"):
        await log_in(world, provider)


@pytest.mark.parametrize("claims", [{}, {"email_verified": True}, {"email_verified": "true"}])
async def test_an_address_is_a_user_name_unless_the_provider_calls_it_unverified(
    world: World, provider: OpenIdProvider, claims: dict[str, object]
) -> None:
    await add(world, provider, username__claim="email", autocreate=1)
    provider.claims |= {"email": "anna@example.com", **claims}
    assert (await log_in(world, provider))["username"] == "anna@example.com@sso"


@pytest.mark.parametrize(
    "other",
    [
        {"kty": "EC", "crv": "BP-256", "x": "AA", "y": "AA"},
        {"kty": "OKP", "crv": "Bls12381G2", "x": "AA"},
        {"kty": "RSA", "x5c": ["AA"]},
        {"kty": "RSA", "n": None, "e": 65537},
    ],
)
def test_a_key_that_cannot_be_read_does_not_hide_the_providers_other_keys(other: dict[str, object]) -> None:
    key, claims = (
        OKPKey.generate_key("Ed25519"),
        {"iss": "i", "aud": "c", "sub": "s", "nonce": "n", "exp": 2**40},
    )
    token = jwt.encode({"alg": "Ed25519"}, claims, key, algorithms=["Ed25519"])
    assert verified(token, {"keys": [other, key.as_dict(private=False)]}, "i", "c", "n") == claims
