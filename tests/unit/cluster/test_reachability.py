"""Tests that a join is refused if a member does not answer on one of its links.

A member that answers on no link is assumed to be powered off, and is ignored.
"""

import socket

import pytest

from kvorum.cluster.join.reachability import reach_refusals, silent_links

OWN = {0: "10.0.0.3", 1: "10.1.0.3"}
NODES = {"n1": {0: "10.0.0.1", 1: "10.1.0.1"}, "n2": {0: "10.0.0.2", 1: "10.1.0.2"}}


@pytest.mark.parametrize(
    ("silent", "refused"),
    [
        ({}, []),
        ({"n1": [1]}, ["link 1: node 'n1' does not answer at 10.1.0.1 from 10.1.0.3"]),
        ({"n2": [0, 1]}, []),  # the node is off
        (
            {"n1": [0, 1], "n2": [0, 1]},
            ["link 0: node 'n1'", "link 1: node 'n1'", "link 0: node 'n2'", "link"],
        ),
    ],
)
def test_silent_links_are_refused_unless_only_their_node_is_off(
    silent: dict[str, list[int]], refused: list[str]
) -> None:
    refusals = reach_refusals(OWN, NODES, silent)
    assert len(refusals) == len(refused)
    assert all(refusal.startswith(prefix) for refusal, prefix in zip(refusals, refused, strict=True))


async def test_a_node_that_accepts_or_refuses_is_reachable_and_a_silent_one_is_not() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        nodes = {"listens": {0: "127.0.0.1"}, "refuses": {0: "127.0.0.2"}, "no way": {0: "203.0.113.1"}}
        # A loopback source address can't reach an outside address, so no packet goes to the last node.
        silent = await silent_links({0: "127.0.0.1"}, nodes, port, probe_s=1.0)
    assert silent == {"listens": [], "refuses": [], "no way": [0]}
