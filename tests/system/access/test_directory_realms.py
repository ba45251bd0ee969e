"""Tests realms of type ldap and ad, with a real directory server on loopback."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import socket
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import slapd
from access_world import World
from cryptography.hazmat.primitives import serialization
from memory_store import MemoryStore

from kvorum.api.access import sessions
from kvorum.api.access.authentication import Credentials
from kvorum.api.access.directory import client, link, realm
from kvorum.api.access.directory.settings import Directory
from kvorum.api.access.files.domains_cfg import RealmEntry
from kvorum.cluster.keys import certificates
from kvorum.core.errors import AuthenticationError, KvorumError, ParameterError
from kvorum.store import Edit


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[slapd.Slapd]:
    with slapd.running(tmp_path_factory.mktemp("slapd")) as server:
        yield server


@pytest.fixture
def world(store: MemoryStore) -> World:
    return World(store)


async def add(world: World, server: slapd.Slapd, **more: object) -> None:
    settings = {
        "type": "ldap", "server1": "127.0.0.1", "port": server.tls_port, "base_dn": slapd.BASE,
        "user_attr": "uid", "capath": server.authority, "bind_dn": slapd.ADMIN, "password": slapd.PASSWORD,
    }  # fmt: skip
    await world.call("POST", "/access/domains", realm="corp", **{**settings, **more})


async def sync(world: World, **options: object) -> list[str]:
    """Syncs the realm and returns the task's log lines."""
    return await world.work("POST", "/access/domains/corp/sync", **options)


async def test_a_user_of_the_directory_logs_in_over_tls(world: World, server: slapd.Slapd) -> None:
    await add(world, server, check__connection=1)
    await world.call("POST", "/access/users", userid="anna@corp")
    answer = await world.login("anna@corp", "annas secret")
    assert world.authentication.ticket_user(str(answer["ticket"])) == "anna@corp"
    for user, password in (
        ("anna@corp", "wrong"),
        ("anna@corp", ""),  # a directory treats an empty password as an anonymous login
        ("ben@corp", "bens secret"),  # in the directory, but no user here
        ("an*@corp", "annas secret"),
        ("nobody@corp", "x"),
    ):
        with pytest.raises(AuthenticationError, match="authentication failure"):
            await world.login(user, password)


async def test_the_secret_is_only_in_priv_and_is_deleted_with_the_realm(
    world: World, server: slapd.Slapd, store: MemoryStore
) -> None:
    await add(world, server)
    config, secret_file = store.read("domains.cfg"), store.read("priv/realm/corp.pw")
    assert config is not None and slapd.PASSWORD not in config.text
    assert "mode ldaps" in config.text and "verify 1" in config.text
    assert secret_file is not None and secret_file.text == f"{slapd.PASSWORD}\n"
    assert slapd.PASSWORD not in str(await world.call("GET", "/access/domains/corp"))
    row = {"realm": "corp", "type": "ldap", "comment": "corp"}  # the login dialog shows the comment
    assert row in await world.call("GET", "/access/domains", None)  # type: ignore[operator]
    await world.call("DELETE", "/access/domains/corp")
    assert store.read("priv/realm/corp.pw") is None


async def test_a_server_with_an_untrusted_certificate_gets_no_password(
    world: World, server: slapd.Slapd, tmp_path: Path
) -> None:
    other = tmp_path / "other.pem"
    other.write_bytes(certificates.make_authority(datetime.datetime.now(datetime.UTC)).certificate)
    with pytest.raises(KvorumError, match="can't connect to the directory"):
        await add(world, server, capath=other, check__connection=1)
    await add(world, server, capath=other)
    with pytest.raises(KvorumError, match="see the reason in the journal of pvedaemon") as caught:
        await world.login("anna@corp", "annas secret")
    assert "127.0.0.1" not in str(caught.value)
    await world.call("PUT", "/access/domains/corp", verify=0, check__connection=1)
    with pytest.raises(KvorumError, match="refuses the login of 'bind_dn'"):
        await world.call("PUT", "/access/domains/corp", password="wrong", check__connection=1)
    with pytest.raises(KvorumError, match="can't connect to the directory"):
        await world.call("PUT", "/access/domains/corp", delete="verify", check__connection=1)
    await world.call("POST", "/access/users", userid="anna@corp")
    await world.login("anna@corp", "annas secret")
    await world.store.write("domains.cfg", Edit(world.store).text("domains.cfg").replace("\tverify 0\n", ""))
    with pytest.raises(KvorumError, match="see the reason in the journal"):
        await world.login("anna@corp", "annas secret")


async def test_the_second_server_and_starttls_are_used(world: World, server: slapd.Slapd) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.2", server.port))  # nobody listens there
        await add(
            world, server, server1="127.0.0.2", server2="127.0.0.1", mode="ldap+starttls", verify=1,
            port=server.port, check__connection=1,
        )  # fmt: skip


@pytest.mark.parametrize("mode", ["ldap", "ldap+starttls"])
async def test_a_first_server_that_accepts_but_never_answers_delays_only_one_login(
    monkeypatch: pytest.MonkeyPatch, world: World, server: slapd.Slapd, mode: str
) -> None:
    monkeypatch.setattr(link, "CONNECT_TIMEOUT_S", 2.0)
    monkeypatch.setattr(client, "TIMEOUT_S", 2)
    monkeypatch.setattr(realm, "_failed_at", {})
    with socket.create_server(("127.0.0.2", server.port)) as silent:
        await add(world, server, server1="127.0.0.2", server2="127.0.0.1", mode=mode, port=server.port)
        await world.call("POST", "/access/users", userid="anna@corp")
        assert (await world.login("anna@corp", "annas secret"))["username"] == "anna@corp"
        silent.accept()[0].close()
        assert "new user 'ben@corp'" in await sync(world, scope="both")
        silent.setblocking(False)
        with pytest.raises(BlockingIOError):
            silent.accept()


@pytest.mark.parametrize(("attribute", "member"), [("uid", "ben@corp"), ("sn", "Ben@corp")])
async def test_a_posix_group_has_its_members(
    world: World, server: slapd.Slapd, attribute: str, member: str
) -> None:
    await add(world, server, group_classes="posixGroup", user_attr=attribute)
    await sync(world, scope="both")
    assert world.authority.config.groups["wheel-corp"].users == {member}


async def test_a_sync_brings_users_and_groups_and_a_dry_run_nothing(
    world: World, server: slapd.Slapd
) -> None:
    await add(world, server, sync_attributes="email=mail,firstname=givenName")
    lines = await sync(world, scope="both", dry__run=1)
    assert "new user 'anna@corp'" in lines
    assert "anna@corp" not in world.authority.config.users
    lines = await sync(world, scope="both", enable__new=0)
    assert any("has space@corp" in line for line in lines)
    users, groups = world.authority.config.users, world.authority.config.groups
    assert {name for name in users if name.endswith("@corp")} == {"anna@corp", "ben@corp"}
    anna = users["anna@corp"]
    assert (anna.firstname, anna.email, anna.enable) == ("Anna", "anna@example.com", False)
    assert users["ben@corp"].email == ""
    assert groups["admins-corp"].users == {"anna@corp"}


async def test_vanished_users_go_only_if_that_is_asked_for(world: World, server: slapd.Slapd) -> None:
    await add(world, server, sync__defaults__options="scope=both")
    await world.call("POST", "/access/users", userid="old@corp", comment="x")
    await world.call("POST", "/access/users", userid="anna@corp", comment="x")
    await world.call("PUT", "/access/acl", path="/vms", roles="PVEAuditor", users="old@corp")
    await sync(world)
    assert world.authority.config.users["old@corp"].comment == "x"
    await sync(world, remove__vanished="acl")
    assert not world.authority.config.grants
    await sync(world, remove__vanished="entry;properties")
    assert "old@corp" not in world.authority.config.users
    assert world.authority.config.users["anna@corp"].comment == ""
    await world.call("PUT", "/access/domains/corp", filter="(uid=nobody)")
    with pytest.raises(KvorumError, match="the directory has no users"):
        await sync(world, remove__vanished="entry")
    assert "anna@corp" in world.authority.config.users


async def test_a_sync_disables_a_vanished_user_and_the_tokens_unless_it_finds_nobody(
    world: World, server: slapd.Slapd
) -> None:
    await add(world, server, sync__defaults__options="scope=users", filter="(uid=nobody)")
    for user in ("anna@corp", "Anna@corp", "old@corp"):
        await world.call("POST", "/access/users", userid=user)
    await world.call("PUT", "/access/acl", path="/vms", roles="PVEVMAdmin", users="old@corp")
    token: Any = await world.call("POST", "/access/users/old@corp/token/ci", privsep=0)
    login = Credentials(token=f"old@corp!ci={token['value']}")
    await sync(world)
    await world.call("PUT", "/access/domains/corp", delete="filter")
    await sync(world, dry__run=1)
    await sync(world, scope="groups")
    assert world.authentication.identify(login, modifies=False).token == "ci"
    assert any("disabled user 'old@corp'" in line for line in await sync(world))
    users = world.authority.config.users
    assert users["anna@corp"].enable and not users["old@corp"].enable and world.authority.config.grants
    assert users["Anna@corp"].enable, "the directory lets her log in with that spelling too"
    with pytest.raises(AuthenticationError):
        world.authentication.identify(login, modifies=False)


async def test_a_sync_ends_the_sessions_of_the_users_that_it_removes(
    world: World, server: slapd.Slapd
) -> None:
    await add(world, server)
    for user in ("anna@corp", "old@corp", "older@corp"):
        await world.call("POST", "/access/users", userid=user)
    await sync(world, scope="users", remove__vanished="entry", dry__run=1)
    assert world.store.read(sessions.FILE) is None
    await sync(world, scope="users", remove__vanished="entry")
    assert sessions.read(world.store.read(sessions.FILE)).keys() == {"old@corp", "older@corp"}


async def test_names_may_ignore_upper_and_lower_case(world: World, server: slapd.Slapd) -> None:
    await add(world, server)
    await world.call("POST", "/access/users", userid="anna@corp")
    with pytest.raises(AuthenticationError):
        await world.login("Anna@corp", "annas secret")
    await world.call("PUT", "/access/domains/corp", case__sensitive=0)
    assert (await world.login("Anna@corp", "annas secret"))["username"] == "anna@corp"


async def test_a_silent_server_blocks_neither_the_daemon_nor_another_realm(
    monkeypatch: pytest.MonkeyPatch, world: World
) -> None:
    monkeypatch.setattr(link, "CONNECT_TIMEOUT_S", 1.0)
    monkeypatch.setattr(client, "TIMEOUT_S", 1)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        await world.call(
            "POST", "/access/domains", realm="slow", type="ad", server1="127.0.0.1", domain="example.com",
            port=port,
        )  # fmt: skip
        waiting = asyncio.create_task(world.login("anna@slow", "x"))
        await world.login("root@pam", "the-password")
        assert not waiting.done()
        with pytest.raises(KvorumError, match="can't check passwords now"):
            await waiting


async def test_a_server_that_falls_silent_ends_with_the_login(
    monkeypatch: pytest.MonkeyPatch, world: World
) -> None:
    monkeypatch.setattr(realm, "LOGIN_TIMEOUT_S", 0.2)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        await world.call(
            "POST", "/access/domains", realm="mute", type="ad", server1="127.0.0.1", domain="example.com",
            port=port, mode="ldap",
        )  # fmt: skip
        for _ in range(6):  # more than the realm has threads
            with pytest.raises(KvorumError, match="did not answer in time"):
                await world.login("anna@mute", "x")


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"type": "ldap", "server1": "x"}, "is required for a realm of type 'ldap'"),
        ({"type": "ad", "server1": "x", "domain": "a.b", "client-id": "x"}, "client-id"),
        (
            {"type": "ad", "server1": "x", "domain": "a.b", "sync_attributes": "tokens=x"},
            "'tokens' can't be synced",
        ),
        (
            {"type": "ad", "server1": "x", "domain": "a.b", "tfa": "type=yubico"},
            "Yubico OTP is not supported",
        ),
        ({"type": "pve"}, "the realm 'pve' is built in"),
    ],
)
async def test_settings_that_do_not_fit_are_refused(
    world: World, settings: dict[str, str], message: str
) -> None:
    with pytest.raises((ParameterError, KvorumError), match=message):
        await world.call("POST", "/access/domains", realm="corp", **settings)
    assert "corp" not in str(await world.call("GET", "/access/domains"))


def test_active_directory_asks_by_domain_and_any_realm_by_its_own_port() -> None:
    options = {"server1": "fd00::1", "server2": "dc2", "domain": "example.com", "secure": "1"}
    directory = Directory.of(RealmEntry("ad", options))
    assert directory.urls == ("ldaps://[fd00::1]:636", "ldaps://dc2:636")
    assert (directory.domain, directory.user_attribute) == ("example.com", "sAMAccountName")


def test_a_large_group_of_active_directory_is_read_in_parts() -> None:
    class Server:
        def search_ext_s(self, dn: str, scope: int, attrlist: list[str], timeout: int) -> object:
            assert attrlist == ["member;range=2-*"]
            return [(dn, {"member;range=2-*": [b"c"]})]

    attributes = {"member": [], "member;range=0-1": [b"a", b"b"]}
    assert list(client._members(Server(), "cn=all", attributes)) == ["a", "b", "c"]


def result(message_id: int, operation: int, code: int) -> bytes:
    """Returns an LDAP message that has only a result code (RFC 4511, section 4.1.9)."""
    return bytes([0x30, 12, 2, 1, message_id, operation, 7, 0x0A, 1, code, 4, 0, 4, 0])


async def test_an_answer_from_before_the_encryption_does_not_count(world: World, server: slapd.Slapd) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(server.authority.with_name("cert.pem"), server.authority.with_name("key.pem"))

    def serve(listener: socket.socket) -> None:
        """Sends "the password is right" in the clear, and refuses the password after the handshake."""
        with listener.accept()[0] as plain, contextlib.suppress(OSError):
            plain.settimeout(10)
            plain.sendall(result(plain.recv(999)[4], 0x78, 0) + result(2, 0x61, 0) + result(1, 0x61, 0))
            with context.wrap_socket(plain, server_side=True) as encrypted:
                encrypted.sendall(result(encrypted.recv(999)[4], 0x61, 49))
                encrypted.recv(999)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(10)
        await world.call(
            "POST", "/access/domains", realm="corp", type="ad", server1="127.0.0.1", domain="example.com",
            port=listener.getsockname()[1], mode="ldap+starttls", capath=server.authority,
        )  # fmt: skip
        await world.call("POST", "/access/users", userid="anna@corp")
        serving = asyncio.create_task(asyncio.to_thread(serve, listener))
        with pytest.raises(AuthenticationError):
            await world.login("anna@corp", "wrong")
        await serving


async def test_starttls_checks_the_certificate_and_carries_a_whole_sync(
    world: World, server: slapd.Slapd, tmp_path: Path
) -> None:
    await add(world, server, mode="ldap+starttls", port=server.port)
    await sync(world, scope="both")
    assert (await world.login("anna@corp", "annas secret"))["username"] == "anna@corp"
    other = tmp_path / "other.pem"
    other.write_bytes(certificates.make_authority(datetime.datetime.now(datetime.UTC)).certificate)
    with pytest.raises(KvorumError, match="can't encrypt the connection: the certificate is not accepted"):
        await world.call("PUT", "/access/domains/corp", capath=other, check__connection=1)


@pytest.mark.parametrize("first", ["ldap..example", "127.0.0.1:389", "ldaps://127.0.0.1"])
async def test_a_first_server_with_an_invalid_address_is_skipped(server: slapd.Slapd, first: str) -> None:
    options = {"server1": first, "server2": "127.0.0.1", "port": str(server.port), "domain": "example.com"}
    await realm.DirectoryRealm("corp", RealmEntry("ad", options), "").check_connection()


def test_a_key_with_a_passphrase_is_refused_without_a_prompt(server: slapd.Slapd, tmp_path: Path) -> None:
    key = serialization.load_pem_private_key(server.authority.with_name("key.pem").read_bytes(), None)
    encryption = serialization.BestAvailableEncryption(b"passphrase")
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
    (tmp_path / "key.pem").write_bytes(pem)
    certificate = str(server.authority.with_name("cert.pem"))
    with pytest.raises(KvorumError, match="has a passphrase"):
        link.tls_context(Directory((), client_certificate=certificate, client_key=str(tmp_path / "key.pem")))


async def test_a_sync_ends_when_the_server_sends_too_much(
    monkeypatch: pytest.MonkeyPatch, world: World, server: slapd.Slapd
) -> None:
    await add(world, server)
    monkeypatch.setattr(realm, "MAX_READ_BYTES", 100)
    with pytest.raises(KvorumError, match=r"the answer has more than .* narrow the realm's 'base_dn'"):
        await sync(world, scope="both")


async def test_a_sync_ends_although_the_server_always_has_another_page(
    monkeypatch: pytest.MonkeyPatch, world: World, server: slapd.Slapd
) -> None:
    ended, search = threading.Event(), realm.client._search

    def endless(*arguments: Any) -> Iterator[Any]:
        try:
            while True:
                yield from search(*arguments)
        finally:
            ended.set()

    await add(world, server, mode="ldap", port=server.port)
    monkeypatch.setattr(realm.client, "_search", endless)
    monkeypatch.setattr(realm, "READ_TIMEOUT_S", 1.0)
    with pytest.raises(KvorumError, match="has not sent everything within 1 s"):
        await sync(world, scope="both")
    assert await asyncio.to_thread(ended.wait, 30)
