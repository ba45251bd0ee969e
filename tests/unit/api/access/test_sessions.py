"""Tests that a user's sessions end on all nodes after a new password, a new second factor, or on request."""

from __future__ import annotations

import asyncio

import pyotp
import pytest
from access_world import World
from memory_store import MemoryStore

from kvorum.api.access import AccessAuthority, Authentication, Credentials, Keys
from kvorum.api.access.sessions import FILE, end_sessions, read
from kvorum.api.declaration import Identity
from kvorum.core.errors import AuthenticationError
from kvorum.store import File


class Clock:
    now = 1_800_000_000.0

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def authentication(store: MemoryStore, clock: Clock) -> Authentication:
    return Authentication(Keys(store), AccessAuthority(store, clock), clock)


def end(store: MemoryStore, clock: Clock, user: str = "joe@pve") -> None:
    asyncio.run(end_sessions(store, user, who="root@pam", clock=clock))


def test_old_tickets_are_invalid_and_cannot_be_renewed(
    authentication: Authentication, store: MemoryStore, clock: Clock
) -> None:
    old, other = authentication.issue("joe@pve")[0], authentication.issue("root@pam")[0]
    clock.now += 1
    end(store, clock)
    assert authentication.ticket_user(other) == "root@pam"
    assert authentication.ticket_user(old) is None
    with pytest.raises(AuthenticationError):
        authentication.identify(Credentials(ticket=old), modifies=False)
    assert not authentication.still_valid(Credentials(ticket=old), Identity("joe@pve"))
    assert authentication.ticket_user(authentication.issue("joe@pve")[0]) == "joe@pve"


def test_a_login_succeeds_at_a_node_whose_clock_is_behind(
    authentication: Authentication, store: MemoryStore, clock: Clock
) -> None:
    end(store, clock)
    clock.now -= 60
    ticket, _ = authentication.issue("joe@pve")
    assert authentication.ticket_user(ticket) == "joe@pve"


def test_a_logout_at_a_node_whose_clock_is_behind_revives_no_ticket(
    authentication: Authentication, store: MemoryStore, clock: Clock
) -> None:
    old, _ = authentication.issue("joe@pve")
    clock.now += 1
    end(store, clock)
    clock.now -= 60
    end(store, clock)
    assert authentication.ticket_user(old) is None


def test_a_logout_replaces_one_that_a_very_wrong_clock_has_recorded(
    authentication: Authentication, store: MemoryStore, clock: Clock
) -> None:
    end(store, clock)
    clock.now -= 86_400
    end(store, clock)
    assert authentication.ticket_user(authentication.issue("joe@pve")[0]) == "joe@pve"


def test_a_console_outlives_its_ticket_and_ends_with_its_user(
    authentication: Authentication, store: MemoryStore, clock: Clock
) -> None:
    ticket, _ = authentication.issue("joe@pve")
    sent, joe = Credentials(ticket=ticket), Identity("joe@pve")
    clock.now += 100_000
    assert authentication.still_valid(sent, joe)
    asyncio.run(store.write("user.cfg", "user:root@pam:1:0:::::\nuser:joe@pve:0:0:::::\n"))
    assert not authentication.still_valid(sent, joe)


def test_the_file_drops_entries_older_than_any_ticket(store: MemoryStore, clock: Clock) -> None:
    end(store, clock, "old@pve")
    clock.now += 10_000
    end(store, clock)
    assert read(store.read(FILE)).keys() == {"joe@pve"}
    assert read(File(FILE, b"nonsense", 1, 0.0)) == {}


@pytest.mark.parametrize(
    "steps", ["logout begin", "begin logout", "logout begin replace", "begin replace logout"]
)
def test_a_join_does_not_undo_a_logout_of_root(
    authentication: Authentication, store: MemoryStore, clock: Clock, steps: str
) -> None:
    """A join that succeeds replaces the node's record of logouts with the cluster's."""
    old = authentication.issue("root@pam")[0]
    for step in steps.split():
        clock.now += 1
        if step == "logout":
            end(store, clock, "root@pam")
        elif step == "begin":
            authentication.keep_root_tickets()
        else:
            asyncio.run(store.write(FILE, "{}"))
    assert not authentication.is_former_root_ticket(old, "root@pam")


def test_a_login_of_root_after_a_logout_survives_a_join(
    authentication: Authentication, store: MemoryStore, clock: Clock
) -> None:
    end(store, clock, "root@pam")
    new = authentication.issue("root@pam")[0]
    authentication.keep_root_tickets()
    assert authentication.is_former_root_ticket(new, "root@pam")


async def test_only_the_browser_that_changes_its_own_login_gets_a_new_ticket(store: MemoryStore) -> None:
    world, joe, keep = World(store), Identity("joe@pve"), {"kvorum-keep-session": 1}
    assert (
        await world.call("PUT", "/access/password", userid=joe.user, password="first secret", **keep) is None
    )
    generator = pyotp.TOTP(pyotp.random_base32())
    totp = {"type": "totp", "totp": generator.provisioning_uri(name="joe"), "value": generator.now()}
    new = {"userid": joe.user, "password": "second secret", "confirmation-password": "first secret"}
    own = {"password": "second secret", **keep}
    changed = await world.call("PUT", "/access/password", joe, **new, **keep)
    added = await world.call("POST", "/access/tfa/joe@pve", joe, **totp, **own)
    removed = await world.call("DELETE", f"/access/tfa/joe@pve/{added['id']}", joe, **own)
    assert {each["username"] for each in (changed, added["kvorum-ticket"], removed)} == {joe.user}
    assert world.authentication.ticket_user(removed["ticket"]) == joe.user
