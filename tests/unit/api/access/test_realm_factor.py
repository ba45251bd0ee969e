"""Tests realms that demand a second factor of all their users."""

from __future__ import annotations

import json
from urllib.parse import unquote

import pyotp
import pytest
from access_world import PASSWORD, World
from memory_store import MemoryStore
from msgspec.structs import replace

from kvorum.api.access.changes import read_factors, read_users
from kvorum.api.access.realm_factor import RealmFactor
from kvorum.api.access.second_factor import FAILURES_UNTIL_LOCKED
from kvorum.core.errors import AuthenticationError, ParameterError

JOE, SECRET = "joe@pve", "correct horse"


@pytest.fixture
async def world(store: MemoryStore) -> World:
    world = World(store)
    await world.call("PUT", "/access/password", userid=JOE, password=SECRET)
    return world


async def challenged(world: World) -> tuple[str, dict[str, str]]:
    """Gives the password. Returns the ticket, which gives no access yet, and its challenge."""
    answer = await world.login(JOE, SECRET)
    ticket = str(answer["ticket"])
    assert answer["NeedTFA"] == 1 and world.authentication.ticket_user(ticket) is None
    return ticket, json.loads(unquote(ticket.split(":")[1].removeprefix("!tfa!")))


async def answer(world: World, ticket: str, generator: pyotp.OTP) -> str:
    assert isinstance(generator, pyotp.TOTP)
    code = generator.at(int(world.clock.now))
    return str((await world.login(JOE, f"totp:{code}", tfa__challenge=ticket))["ticket"])


@pytest.mark.parametrize(
    "value", ["type=oath", "type=oath,digits=8,step=60", "type=yubico,id=1", "oath", "1"]
)
async def test_a_user_of_a_copied_realm_sets_up_a_generator_once(world: World, value: str) -> None:
    old = str((await world.login(JOE, SECRET))["ticket"])
    await world.store.write("domains.cfg", f"pve: pve\n\ttfa {value}\n")
    with pytest.raises(AuthenticationError, match="log in again"):
        await world.login(JOE, old)
    (first, offer), (second, other_offer) = await challenged(world), await challenged(world)
    generator, other = pyotp.parse_uri(offer["setup"]), pyotp.parse_uri(other_offer["setup"])
    assert generator.digits == (8 if "digits" in value else 6)
    with pytest.raises(AuthenticationError):
        await answer(world, first, other)
    ticket = await answer(world, first, generator)
    assert (await world.login(JOE, ticket))["username"] == world.authentication.ticket_user(ticket) == JOE
    for challenge, used in ((first, generator), (second, other)):  # a used code, and an outdated offer
        with pytest.raises(AuthenticationError):
            await answer(world, challenge, used)
    world.clock.now += 120
    third, challenge = await challenged(world)
    assert "setup" not in challenge and await answer(world, third, generator)
    assert "NeedTFA" not in await world.login("root@pam", PASSWORD)


async def test_the_first_code_ends_the_sessions_that_the_password_alone_has_opened(world: World) -> None:
    old = str((await world.login(JOE, SECRET))["ticket"])
    await world.call("PUT", "/access/domains/pve", tfa="type=oath")
    world.clock.now += 60
    ticket, challenge = await challenged(world)
    generator = pyotp.parse_uri(challenge["setup"])
    new = await answer(world, ticket, generator)
    assert world.authentication.ticket_user(old) is None
    with pytest.raises(AuthenticationError):
        await world.login(JOE, old)
    world.clock.now += 60
    await answer(world, (await challenged(world))[0], generator)
    assert world.authentication.ticket_user(new) == JOE, "a later login ends no session"


async def test_a_secret_in_a_copied_user_file_counts_stays_hidden_and_moves_to_priv(world: World) -> None:
    generator = pyotp.TOTP(pyotp.random_base32())
    await world.call("PUT", f"/access/users/{JOE}", keys=generator.secret)
    await world.call("PUT", "/access/domains/pve", tfa="type=oath")
    for path in ("/access/users", f"/access/users/{JOE}"):
        assert generator.secret not in str(await world.call("GET", path))
    ticket, challenge = await challenged(world)
    assert "setup" not in challenge
    for _ in range(FAILURES_UNTIL_LOCKED):
        with pytest.raises(AuthenticationError):
            await world.login(JOE, SECRET, otp="000000")
    with pytest.raises(AuthenticationError):
        await answer(world, ticket, generator)
    await world.call("PUT", f"/access/users/{JOE}/unlock-tfa")
    assert "NeedTFA" not in await world.login(JOE, SECRET, otp=generator.at(int(world.clock.now)))
    assert not read_users(world.store).users[JOE].keys and read_factors(world.store).of(JOE).totp


async def test_a_cluster_without_quorum_locks_nobody_out(world: World, store: MemoryStore) -> None:
    await world.call("PUT", "/access/domains/pve", tfa="type=oath")
    store.set_membership(replace(store.membership, quorate=False))
    ticket, challenge = await challenged(world)
    assert world.authentication.ticket_user(await answer(world, ticket, pyotp.parse_uri(challenge["setup"])))
    assert "setup" in (await challenged(world))[1]


async def test_the_api_sets_shows_and_removes_the_demand(world: World) -> None:
    for value in ("type=yubico", "oath", "type=oath,digits=3", "type=oath,url=x"):
        with pytest.raises(ParameterError, match="tfa: "):
            await world.call("PUT", "/access/domains/pve", tfa=value)
    await world.call("PUT", "/access/domains/pve", tfa="type=oath")
    assert {row["realm"]: row.get("tfa") for row in await world.call("GET", "/access/domains", None)} == {
        "pam": None, "pve": "oath",
    }  # fmt: skip
    assert await world.call("GET", f"/access/users/{JOE}/tfa") == {"realm": "oath"}
    await world.call("PUT", "/access/domains/pve", delete="tfa")
    assert "NeedTFA" not in await world.login(JOE, SECRET)


def test_keys_are_read_in_each_notation() -> None:
    raw = b"12345678901234567890"
    base32 = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ"
    keys = f"{base32} {base32.lower()};{raw.hex()},v2-0x{raw.hex()} v2-{base32} x ccccccbchvth x!oath"
    assert [pyotp.parse_uri(uri).byte_secret() for uri in RealmFactor().uris_of(keys, JOE, "n1")] == [raw] * 5


@pytest.mark.parametrize("line", ["\ttfa: type=oath", "tfa: type=oath", "\tTFA type=oath", "\t2fa yes"])
async def test_a_mistyped_key_demands_a_second_factor_and_locks_nobody_out(world: World, line: str) -> None:
    await world.store.write("domains.cfg", f"pve: pve\n{line}\n")
    ticket, offer = await challenged(world)
    assert await answer(world, ticket, pyotp.parse_uri(offer["setup"]))


@pytest.mark.parametrize("line", ["tfa 0", "tfa none", "MFA Off"])
async def test_a_line_that_declines_a_second_factor_demands_none(world: World, line: str) -> None:
    await world.store.write("domains.cfg", f"pve: pve\n\t{line}\n")
    assert "NeedTFA" not in await world.login(JOE, SECRET)
