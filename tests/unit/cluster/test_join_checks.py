"""Tests the checks of the cluster's answers before a join changes anything."""

from __future__ import annotations

from ipaddress import ip_interface
from typing import Any

import pytest

from kvorum.cluster.join import peer
from kvorum.cluster.join.peer import check_cluster, cluster_guests
from kvorum.core.errors import Conflict, KvorumError


class Cluster:
    """Answers like a node of a cluster with the nodes n1 and n2."""

    host = "n1"

    def __init__(self, **changes: object) -> None:
        self.clock_ahead_s = 0.0
        rows = [
            {"name": f"n{number}", "ring0_addr": f"192.0.2.{number}", "pve_fp": "AA"} for number in (1, 2)
        ]
        self.answers: dict[str, object] = {
            "/cluster/config/apiversion": 3,
            "/cluster/config/join": {"nodelist": rows},
            "/cluster/config/qdevice": {},
            "/cluster/resources?type=vm": [{"vmid": 100, "node": "n1"}, {"vmid": 101, "node": "n3"}],
            "/kvorum/cluster/join/information": {
                "apiversion": 3, "nodelist": rows, "guests": {"100": "n1", "101": "n3"},
            },
            **changes,
        }  # fmt: skip

    async def call(self, verb: str, path: str, parameters: object = None) -> object:
        return self.answers[path]


@pytest.fixture(autouse=True)
def silent(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[int]]:
    """Lets a test set the links on which each node does not answer."""
    silent: dict[str, list[int]] = {}

    async def silent_links(own_links: object, nodes: object) -> dict[str, list[int]]:
        return silent

    monkeypatch.setattr(peer, "silent_links", silent_links)
    return silent


async def refusal(cluster: Any, own_links: dict[int, str], node: str = "n3", **more: Any) -> str:
    with pytest.raises(Conflict) as refused:
        await check_cluster(cluster, node, own_links, None, **more)
    return str(refused.value)


@pytest.mark.parametrize("secret", [None, "token"])
async def test_a_node_that_fits_may_join(secret: str | None) -> None:
    cluster: Any = Cluster()
    await check_cluster(cluster, "n3", {0: "192.0.2.3"}, secret)
    assert await cluster_guests(cluster, "n3", secret) == {"100": "nodes/n1/qemu-server/100.conf"}


@pytest.mark.parametrize("secret", [None, "token"])
@pytest.mark.parametrize(
    ("version", "outdated"), [(1, "the cluster's nodes"), (2, "the cluster's nodes"), (4, "this node")]
)
async def test_another_version_of_the_protocol_is_refused(
    version: int, outdated: str, secret: str | None
) -> None:
    cluster: Any = Cluster(**{"/cluster/config/apiversion": version})
    cluster.answers[peer.INFORMATION]["apiversion"] = version
    with pytest.raises(Conflict, match=f"n1 uses version {version}; upgrade Kvorum on {outdated} first"):
        await check_cluster(cluster, "n3", {0: "192.0.2.3"}, secret)


async def test_a_peer_without_a_version_is_refused() -> None:
    cluster: Any = Cluster(**{"/cluster/config/apiversion": None})
    with pytest.raises(KvorumError, match="n1 did not send its version of the join protocol"):
        await check_cluster(cluster, "n3", {0: "192.0.2.3"}, None)


async def test_all_reasons_are_named_at_once() -> None:
    cluster = Cluster(**{"/cluster/config/apiversion": 2})
    cluster.clock_ahead_s = 120.0
    message = await refusal(cluster, {0: "192.0.2.2", 1: "198.51.100.3"}, node="n1")
    for part in (
        "the clock of this node is 120 s behind that of n1",
        "n1 uses version 2",
        "the cluster already has a node 'n1'",
        "link 0: address '192.0.2.2' is already used by node 'n2'",
        "the cluster has link 0; set exactly --link0 ADDRESS",
    ):
        assert part in message


async def test_an_interrupted_join_may_be_repeated() -> None:
    rows = [
        {"name": "n1", "ring0_addr": "192.0.2.1", "pve_fp": "AA"},
        {"name": "n3", "ring0_addr": "192.0.2.3"},
    ]
    cluster: Any = Cluster(**{"/cluster/config/join": {"nodelist": rows}})
    await check_cluster(cluster, "n3", {0: "192.0.2.3"}, None)
    await check_cluster(Cluster(), "n1", {0: "192.0.2.1"}, None, force=True)  # type: ignore[arg-type]


async def test_a_silent_link_is_named(silent: dict[str, list[int]]) -> None:
    rows = [
        {"name": f"n{n}", "ring0_addr": f"192.0.2.{n}", "ring1_addr": f"198.51.100.{n}", "pve_fp": "AA"}
        for n in (1, 2)
    ]
    cluster = Cluster(**{"/cluster/config/join": {"nodelist": rows}})
    silent |= {"n1": [], "n2": [1]}
    message = await refusal(cluster, {0: "192.0.2.3", 1: "198.51.100.3"})
    assert "link 1: node 'n2' does not answer at 198.51.100.2" in message


async def test_a_node_that_is_in_no_cluster_is_named() -> None:
    cluster: Any = Cluster(**{"/cluster/config/join": None})
    with pytest.raises(KvorumError, match="n1 did not send the list of nodes"):
        await check_cluster(cluster, "n3", {0: "192.0.2.3"}, None)


@pytest.mark.parametrize(
    ("second", "own", "found"),
    [
        ("2001:db8::1", "2001:db8::3/64 10.0.0.3/8", {0: "192.0.2.3", 1: "2001:db8::3"}),
        ("10.0.0.1", "10.0.1.3/24", {}),
        ("10.0.0.1", "10.0.0.3/24 10.0.0.4/24", {}),
        ("192.0.2.101", "", {}),
        ("n1.example.org", "10.0.0.3/24", {}),
        ("", "10.0.0.3/24", {}),
    ],
)
async def test_a_node_finds_its_addresses_for_several_links(
    second: str, own: str, found: dict[int, str]
) -> None:
    row = {"name": "n1", "ring0_addr": "192.0.2.1"} | ({"ring1_addr": second} if second else {})
    cluster: Any = Cluster(**{"/cluster/config/join": {"nodelist": [row]}})
    links = await peer.default_links(
        cluster, None, [ip_interface(each) for each in ("192.0.2.3/24", *own.split())]
    )
    assert {number: link.address for number, link in links.items()} == found
