"""Tests security keys (WebAuthn) as second factors: registration, login and replay protection."""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import unquote

import pytest
from access_world import ROOT, World
from memory_store import MemoryStore
from soft_authenticator import SoftAuthenticator

from kvorum.api.access.webauthn import RelyingParty
from kvorum.core.errors import AuthenticationError, Conflict, KvorumError, ParameterError
from kvorum.store import Membership

PAGE = "https://n1.example.com:8006"
USER = "joe@pve"


@pytest.fixture
async def world(store: MemoryStore) -> World:
    world = World(store)
    await store.write("datacenter.cfg", "webauthn: id=example.com,rp=Home\n")
    await world.call("PUT", "/access/password", userid=USER, password="correct horse")
    return world


async def register(world: World, key: SoftAuthenticator, **more: Any) -> str:
    first: Any = await world.call("POST", f"/access/tfa/{USER}", type="webauthn")
    options = json.loads(first["challenge"])
    answer = more.pop("answer", None) or key.create(options)
    second: Any = await world.call(
        "POST",
        f"/access/tfa/{USER}",
        **{"type": "webauthn", "challenge": options["publicKey"]["challenge"], "value": answer} | more,
    )
    return str(second["id"])


def challenge_of(login: dict[str, Any]) -> dict[str, Any]:
    challenge: dict[str, Any] = json.loads(unquote(login["ticket"].split(":")[1].removeprefix("!tfa!")))
    return challenge


async def challenge(world: World) -> tuple[str, dict[str, Any]]:
    login = await world.login(USER, "correct horse")
    return str(login["ticket"]), challenge_of(login)["webauthn"]


async def answer(world: World, ticket: str, value: str) -> dict[str, Any]:
    return await world.login(USER, f"webauthn:{value}", tfa__challenge=ticket)


@pytest.mark.parametrize("counts", [True, False])
async def test_a_registered_key_is_asked_for_and_each_answer_counts_once(world: World, counts: bool) -> None:
    key = SoftAuthenticator(PAGE, counts=counts)
    id = await register(world, key, description="YubiKey")
    rows: Any = await world.call("GET", f"/access/tfa/{USER}")
    assert [(row["id"], row["type"], row["description"]) for row in rows] == [(id, "webauthn", "YubiKey")]
    for _ in range(2):
        ticket, options = await challenge(world)
        value = key.get(options)
        done = await answer(world, ticket, value)
        assert world.authentication.ticket_user(str(done["ticket"])) == USER
        for node in (world, World(world.store)):
            node.clock.now = world.clock.now
            with pytest.raises(AuthenticationError, match="authentication failure"):
                await answer(node, ticket, value)


async def test_without_quorum_a_key_still_opens_and_its_answer_counts_once(world: World) -> None:
    key = SoftAuthenticator(PAGE, counts=False)
    await register(world, key)
    world.store.set_membership(Membership("c", (), False, 2, "no quorum"))
    ticket, options = await challenge(world)
    value = key.get(options)
    await answer(world, ticket, value)
    with pytest.raises(AuthenticationError):
        await answer(world, ticket, value)


async def test_answers_for_another_page_key_login_or_user_are_refused(world: World) -> None:
    key = SoftAuthenticator(PAGE)
    await register(world, key)
    ticket, options = await challenge(world)
    other, _ = await challenge(world)
    stranger = SoftAuthenticator(PAGE)
    phished = SoftAuthenticator("https://example.com.evil.test")
    phished.id, phished._key = key.id, key._key
    plain = SoftAuthenticator("http://n1.example.com")
    plain.id, plain._key = key.id, key._key
    for used, value in (
        (ticket, stranger.get(options)),
        (ticket, phished.get(options)),
        (ticket, plain.get(options)),
        (other, key.get(options)),
        (ticket, "{}"),
        (ticket, "no JSON"),
        (ticket, "[]"),
        (ticket, json.dumps({"id": "AA", "rawId": "AA", "type": "public-key", "response": {}})),
    ):
        with pytest.raises(AuthenticationError, match="authentication failure"):
            await answer(world, used, value)
    await answer(world, ticket, key.get(options))


async def test_a_copied_key_is_noticed_by_its_counter(world: World) -> None:
    key = SoftAuthenticator(PAGE)
    await register(world, key)
    ticket, options = await challenge(world)
    key.counter = 0
    with pytest.raises(AuthenticationError):
        await answer(world, ticket, key.get(options))


async def test_a_key_is_registered_once_for_the_user_who_was_asked(world: World) -> None:
    key = SoftAuthenticator(PAGE)
    await register(world, key)
    with pytest.raises(Conflict, match="already registered"):
        await register(world, key)
    with pytest.raises(ParameterError, match="not a valid answer"):
        await register(world, key, answer="{}")
    with pytest.raises(ParameterError, match="not valid for this user"):
        await register(world, SoftAuthenticator(PAGE), challenge="AAAA")
    theirs: Any = await world.call("POST", "/access/tfa/root@pam", type="webauthn")
    with pytest.raises(ParameterError, match="not valid for this user"):
        await register(world, key, challenge=json.loads(theirs["challenge"])["publicKey"]["challenge"])


async def test_a_user_may_have_ten_keys_and_their_login_fits_into_a_request(world: World) -> None:
    keys = [SoftAuthenticator(PAGE) for _ in range(10)]
    for key in keys:
        key.id = key.id * 8  # many platforms use ids of this length
        await register(world, key)
    with pytest.raises(KvorumError, match="at most 10 are allowed; remove one"):
        await register(world, SoftAuthenticator(PAGE))
    ticket, options = await challenge(world)
    await answer(world, ticket, keys[-1].get(options))


async def test_without_a_domain_the_error_says_how_to_set_it(world: World) -> None:
    key = SoftAuthenticator(PAGE)
    await register(world, key)
    await world.store.write("datacenter.cfg", "keyboard: de\n")
    with pytest.raises(KvorumError, match="pvesh set /cluster/options --webauthn id="):
        await register(world, key)
    login: Any = await world.login(USER, "correct horse")
    assert login["NeedTFA"] == 1 and "webauthn" not in challenge_of(login)


async def test_a_disabled_or_removed_key_is_not_asked_for(world: World) -> None:
    id = await register(world, SoftAuthenticator(PAGE))
    await world.call("PUT", f"/access/tfa/{USER}/{id}", ROOT, enable=0)
    assert "NeedTFA" not in await world.login(USER, "correct horse")
    await world.call("DELETE", f"/access/tfa/{USER}/{id}", ROOT)
    assert await world.call("GET", f"/access/tfa/{USER}") == []


@pytest.mark.parametrize(
    ("setting", "page", "accepted"),
    [
        ("id=example.com", "https://example.com", True),
        ("id=example.com", "https://n1.example.com:8006", True),
        ("id=example.com", "http://n1.example.com:8006", False),
        ("id=example.com", "https://badexample.com", False),
        ("id=example.com,allow-subdomains=0", "https://n1.example.com", False),
        ("id=example.com,allow-subdomains=0", "https://example.com:8006", True),
        ("id=example.com,allow-subdomains=0,origin=https://n1.example.com", "https://n1.example.com", True),
        ("id=example.com,allow-subdomains=0,origin=https://n1.example.com", "https://example.com", False),
        ("origin=https://n1.example.com:8006", "https://n1.example.com:8006", True),
        ("id=localhost", "http://localhost:8006", True),
    ],
)
async def test_the_option_defines_which_origins_belong_to_the_site(
    store: MemoryStore, setting: str, page: str, accepted: bool
) -> None:
    await store.write("datacenter.cfg", f"webauthn: {setting}\n")
    assert RelyingParty.required(store).accepts(page) is accepted
