"""Tests that calls between nodes can't be modified in transit or replayed."""

from __future__ import annotations

from dataclasses import replace
from urllib.parse import urlencode

import pytest
from access_world import THREE_NODES
from memory_store import MemoryStore

from kvorum.api.access import AccessAuthority, Authentication, Credentials, Keys, NodeCall
from kvorum.api.access.tickets import NODE_TICKET_MAX_VALIDITY_S
from kvorum.api.declaration import read_form
from kvorum.core.errors import AuthenticationError

CALL = NodeCall("n1", "POST", "/kvorum/nodes/n1/incoming/100/prepare")
PAIRS = [
    ("request", '{"config": "name: a\\nnet0: virtio"}'),
    ("empty", ""),
    ("list", "1"),
    ("list", "ü &=+%"),
]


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


def signed_credentials(authentication: Authentication) -> Credentials:
    ticket = authentication.node_ticket("n2", CALL)
    return Credentials(
        node_ticket=ticket, parameters_signature=authentication.parameters_signature(ticket, PAIRS)
    )


def test_the_parameters_of_a_call_are_those_that_were_signed(authentication: Authentication) -> None:
    sent = signed_credentials(authentication)
    arrived = read_form(urlencode(PAIRS))
    authentication.check_parameters(sent, arrived, once=False)
    others = (
        PAIRS[:-1],
        [*PAIRS, ("more", "")],
        [PAIRS[1], PAIRS[0], *PAIRS[2:]],
        [("request", "{}"), *PAIRS[1:]],
    )
    for other in others:
        with pytest.raises(AuthenticationError, match="modified in transit"):
            authentication.check_parameters(sent, other, once=True)
    another = replace(sent, node_ticket=authentication.node_ticket("n3", CALL))
    with pytest.raises(AuthenticationError, match="modified in transit"):
        authentication.check_parameters(another, PAIRS, once=True)


def test_a_signed_change_cannot_be_replayed(authentication: Authentication, clock: Clock) -> None:
    sent = signed_credentials(authentication)
    authentication.check_parameters(sent, PAIRS, once=True)
    with pytest.raises(AuthenticationError, match="sent twice"):
        authentication.check_parameters(sent, PAIRS, once=True)
    clock.now += NODE_TICKET_MAX_VALIDITY_S + 1  # its ticket has expired by then
    authentication.check_parameters(signed_credentials(authentication), PAIRS, once=True)
    assert len(authentication._seen_nonces) == 1


def test_a_call_without_a_signature_is_refused(authentication: Authentication) -> None:
    sent = Credentials(node_ticket=authentication.node_ticket("n2", CALL))
    with pytest.raises(AuthenticationError, match="not signed"):
        authentication.check_parameters(sent, PAIRS, once=True)
