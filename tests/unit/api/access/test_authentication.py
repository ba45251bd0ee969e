import asyncio

import pytest
from access_world import THREE_NODES
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from memory_store import MemoryStore

from kvorum.api.access import AccessAuthority, Authentication, Credentials, Keys, NodeCall, SpiceTicket
from kvorum.api.declaration import Identity
from kvorum.core.errors import AuthenticationError

CALL = NodeCall("n1", "POST", "/kvorum/nodes/n1/incoming/100/check")


class Clock:
    now = 1_800_000_000.0

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def authentication(store: MemoryStore, clock: Clock) -> Authentication:
    store.set_membership(THREE_NODES)
    return Authentication(Keys(store), AccessAuthority(store, clock), clock)


def test_a_ticket_names_its_user_on_every_node_with_the_same_keys(
    authentication: Authentication, store: MemoryStore, clock: Clock
) -> None:
    ticket, _ = authentication.issue("root@pam")
    assert ticket.startswith(f"PVE:root@pam:{int(clock.now):08X}::")
    elsewhere = Authentication(Keys(store), AccessAuthority(store, clock), clock)
    assert elsewhere.identify(Credentials(ticket=ticket), modifies=False) == Identity("root@pam")


def test_keys_follow_the_store_even_when_it_is_replaced(
    authentication: Authentication, store: MemoryStore, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Joining or leaving a cluster replaces the store's database.

    The version numbers then start again, so a new key file can have the same version as the old one.
    """
    ticket, _ = authentication.issue("root@pam")
    assert authentication.identify(Credentials(ticket=ticket), modifies=False) is not None
    other = MemoryStore("n1")
    for path, data in (*other_keys().items(), ("user.cfg", b"user:root@pam:1:0:::::\n")):
        asyncio.run(other.write(path, data))
    for file in ("authkey.pub", "priv/authkey.key"):
        before, after = store.read(file), other.read(file)
        assert before is not None and after is not None and before.version == after.version
    monkeypatch.setattr(store, "read", other.read)
    with pytest.raises(AuthenticationError, match="invalid PVE ticket"):
        authentication.identify(Credentials(ticket=ticket), modifies=False)
    fresh, _ = authentication.issue("root@pam")
    other_authentication = Authentication(Keys(other), AccessAuthority(other, clock), clock)
    assert other_authentication.identify(Credentials(ticket=fresh), modifies=False) == Identity("root@pam")


def other_keys() -> dict[str, bytes]:
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    pem, clear = serialization.Encoding.PEM, serialization.NoEncryption()
    public = serialization.PublicFormat.SubjectPublicKeyInfo
    return {
        "priv/authkey.key": key.private_bytes(pem, serialization.PrivateFormat.PKCS8, clear),
        "authkey.pub": key.public_key().public_bytes(pem, public),
        "pve-www.key": b"0" * 64,
    }


def test_a_request_without_credentials_has_no_identity(authentication: Authentication) -> None:
    assert authentication.identify(Credentials(), modifies=False) is None


def test_a_ticket_ends_after_two_hours_and_may_come_from_a_clock_five_minutes_ahead(
    authentication: Authentication, clock: Clock
) -> None:
    ticket, _ = authentication.issue("root@pam")
    issued = clock.now
    for age, valid in ((-301, False), (-300, True), (7200, True), (7201, False)):
        clock.now = issued + age
        assert (authentication.ticket_user(ticket) == "root@pam") is valid


def test_a_changed_ticket_is_refused_with_the_message_that_clients_compare(
    authentication: Authentication,
) -> None:
    ticket, _ = authentication.issue("joe@pve")
    for forged in (
        ticket.replace("joe@pve", "root@pam"),
        ticket[:-8],
        "PVE:x",
        "",
        "PVE:a@b:00000000::",
        "é::é",
    ):
        if forged:
            with pytest.raises(AuthenticationError) as caught:
                authentication.identify(Credentials(ticket=forged), modifies=False)
            assert str(caught.value) == "permission denied - invalid PVE ticket"


def test_a_change_needs_the_csrf_token_of_the_same_user(authentication: Authentication, clock: Clock) -> None:
    ticket, csrf = authentication.issue("root@pam")
    _, others = authentication.issue("joe@pve")
    good = Credentials(ticket=ticket, csrf=csrf)
    assert authentication.identify(good, modifies=True) == Identity("root@pam")
    for forged in ("", others, csrf[:-1], "zz:zz", csrf.replace(":", ":x")):
        with pytest.raises(AuthenticationError) as caught:
            authentication.identify(Credentials(ticket=ticket, csrf=forged), modifies=True)
        assert str(caught.value) == "Permission denied - invalid csrf token"


def test_a_node_ticket_is_valid_for_a_minute_and_is_no_login(
    authentication: Authentication, clock: Clock
) -> None:
    credentials = authentication.node_ticket("n2", CALL)
    identity = authentication.identify(Credentials(node_ticket=credentials), modifies=True, call=CALL)
    assert identity is not None
    assert identity.node == "n2"
    assert not AccessAuthority(MemoryStore()).allowed(identity, "/", "Sys.Audit")
    with pytest.raises(AuthenticationError):
        authentication.identify(Credentials(ticket=credentials), modifies=False)
    clock.now += 361
    with pytest.raises(AuthenticationError, match="invalid node ticket"):
        authentication.identify(Credentials(node_ticket=credentials), modifies=True, call=CALL)


@pytest.mark.parametrize(
    "other",
    [
        None,
        NodeCall("n3", "POST", "/kvorum/nodes/n1/incoming/100/check"),
        NodeCall("n1", "DELETE", "/kvorum/nodes/n1/incoming/100/check"),
        NodeCall("n1", "POST", "/kvorum/nodes/n1/incoming/101/check"),
    ],
)
def test_a_node_ticket_is_valid_for_one_call_only(
    authentication: Authentication, other: NodeCall | None
) -> None:
    credentials = authentication.node_ticket("n2", CALL)
    with pytest.raises(AuthenticationError, match="invalid node ticket"):
        authentication.identify(Credentials(node_ticket=credentials), modifies=True, call=other)


async def test_only_nodes_that_the_cluster_lists_may_call(
    authentication: Authentication, store: MemoryStore
) -> None:
    """A removed node still has the keys on its disk, so its signature is valid."""
    credentials = Credentials(node_ticket=authentication.node_ticket("gone", CALL))
    with pytest.raises(AuthenticationError, match="the cluster has no node 'gone'"):
        authentication.identify(credentials, modifies=True, call=CALL)
    nodes = "nodelist {\n  node {\n    name: gone\n    nodeid: 4\n    ring0_addr: 192.0.2.4\n  }\n}\n"
    await store.write("corosync.conf", f"totem {{\n  version: 2\n  cluster_name: lab\n}}\n{nodes}")
    identity = authentication.identify(credentials, modifies=True, call=CALL)
    assert identity is not None and identity.node == "gone"


def test_a_renamed_node_may_ask_for_its_new_name_under_its_old_one(
    authentication: Authentication,
) -> None:
    call = NodeCall("n1", "GET", "/kvorum/cluster/configuration")
    credentials = Credentials(node_ticket=authentication.node_ticket("old", call))
    assert authentication.identify(credentials, modifies=False, call=call) is not None


def test_a_user_ticket_is_not_a_node_ticket(authentication: Authentication) -> None:
    ticket, _ = authentication.issue("node@pam")
    with pytest.raises(AuthenticationError):
        authentication.identify(Credentials(node_ticket=ticket), modifies=False)


def test_after_a_change_of_keys_old_tickets_are_void_unless_the_old_key_is_kept(
    authentication: Authentication, store: MemoryStore
) -> None:
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric import rsa

    ticket, _ = authentication.issue("root@pam")
    assert authentication.ticket_user(ticket) == "root@pam"
    old = store.read("authkey.pub")
    assert old is not None
    new = rsa.generate_private_key(public_exponent=65537, key_size=2048).public_key()
    pem = new.public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    asyncio.run(store.write("authkey.pub", pem))
    assert authentication.ticket_user(ticket) is None
    asyncio.run(store.write("authkey.pub.old", old.data))
    assert authentication.ticket_user(ticket) == "root@pam"


def test_an_unknown_token_is_refused(authentication: Authentication) -> None:
    with pytest.raises(AuthenticationError) as caught:
        authentication.identify(Credentials(token="root@pam!x=secret"), modifies=True)
    assert "secret" not in str(caught.value)


def test_without_keys_no_ticket_is_issued_or_believed() -> None:
    empty = MemoryStore("n1")
    bare = Authentication(Keys(empty), AccessAuthority(empty))
    with pytest.raises(AuthenticationError, match=r"authkey\.key' is missing"):
        bare.issue("root@pam")
    with pytest.raises(AuthenticationError, match="invalid PVE ticket"):
        bare.identify(Credentials(ticket="PVE:root@pam:00000000::AAAA"), modifies=False)


def test_root_may_do_everything_and_others_nothing_by_default() -> None:
    authority = AccessAuthority(MemoryStore())
    assert authority.allowed(Identity("root@pam"), "/vms/100", "VM.Audit")
    assert not authority.allowed(Identity("root@pam", token="t"), "/vms/100", "VM.Audit")
    assert not authority.allowed(Identity("joe@pve"), "/", "Sys.Audit")


SPICE = SpiceTicket(100, "n1", "0123456789abcdef")


def test_a_spice_ticket_is_a_lower_case_host_name_that_names_its_target(
    authentication: Authentication,
) -> None:
    ticket = authentication.spice_ticket(SpiceTicket(100, "N1", SPICE.session))
    assert ticket == ticket.lower() and ticket.startswith("pvespiceproxy:")
    assert len(ticket) <= 1021, "GLib takes no longer name"
    assert not {".", "/", "%", "=", " "} & set(ticket)
    assert authentication.spice_ticket_of(ticket) == SPICE
    assert authentication.spice_ticket_of(ticket.upper()) == SPICE


@pytest.mark.parametrize(
    ("part", "other"), [(":100:", ":101:"), (":n1:", ":n2:"), ("0123456789abcdef", "0123456789abcdee")]
)
def test_a_modified_spice_ticket_is_invalid(authentication: Authentication, part: str, other: str) -> None:
    ticket = authentication.spice_ticket(SPICE)
    assert authentication.spice_ticket_of(ticket.replace(part, other)) is None


def test_a_spice_ticket_expires(authentication: Authentication, clock: Clock) -> None:
    ticket = authentication.spice_ticket(SPICE)
    clock.now += 40 + 300
    assert authentication.spice_ticket_of(ticket) == SPICE
    clock.now += 1
    assert authentication.spice_ticket_of(ticket) is None
    clock.now -= 40 + 300 + 1 + 301
    assert authentication.spice_ticket_of(ticket) is None, "the ticket is dated in the future"


@pytest.mark.parametrize(
    "text", ["", "pvespiceproxy:", "pvespiceproxy:0:100:n1:00:aa", "www.example", "a" * 5000]
)
def test_a_malformed_spice_ticket_is_invalid(authentication: Authentication, text: str) -> None:
    assert authentication.spice_ticket_of(text) is None


def test_spice_tickets_and_other_tickets_are_not_interchangeable(
    authentication: Authentication,
) -> None:
    ticket = authentication.spice_ticket(SPICE)
    login, _ = authentication.issue("root@pam")
    assert authentication.spice_ticket_of(login) is None
    assert authentication.ticket_user(ticket) is None
    assert not authentication.console_ticket_valid(ticket, "root@pam", "/vms/100")
