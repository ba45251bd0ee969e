"""Tests choosing the target's address in the migration network."""

from __future__ import annotations

import ipaddress

import pytest
from guests_world import MemoryStore

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.guests.model.fit import Node
from kvorum.guests.operations.migration import network
from kvorum.guests.operations.migration.request import Request, TargetFacts, problems
from kvorum.guests.operations.migration.transport import transport

OWN_ADDRESSES = ("127.0.0.1", "::1", "198.51.100.7", "198.51.100.9", "192.0.2.7", "2001:db8::7")


@pytest.mark.parametrize(
    ("cidr", "address"),
    [("192.0.2.0/24", "192.0.2.7"), ("198.51.100.7/32", "198.51.100.7"), ("2001:db8::/64", "2001:db8::7")],
)
def test_the_one_address_in_the_network_is_taken(cidr: str, address: str) -> None:
    assert network.within(cidr, [*OWN_ADDRESSES, address]) == [address], (
        "also when it stands on two interfaces"
    )
    assert network.problem(cidr, OWN_ADDRESSES, "n2") == ""


def test_no_address_and_several_addresses_give_different_errors() -> None:
    facts = TargetFacts(
        node=Node("n2"), storages={}, owner="n1", addresses=OWN_ADDRESSES,
    )  # fmt: skip

    def errors_for(cidr: str) -> list[str]:
        return problems(Request(vmid=1, source="n1", token="", config="", online=False, network=cidr), facts)

    assert errors_for("") == errors_for("192.0.2.0/24") == []
    (none,) = errors_for("203.0.113.0/24")
    assert none.startswith("node 'n2' has no address in the migration network 203.0.113.0/24; add one")
    (ambiguous,) = errors_for("198.51.100.0/24")
    assert (
        "has 2 addresses in the migration network 198.51.100.0/24: 198.51.100.7, 198.51.100.9; " in ambiguous
    )
    assert ambiguous.endswith("such as 198.51.100.7/32")


def test_this_nodes_addresses_come_from_the_kernel() -> None:
    addresses = network.own_addresses()
    assert "127.0.0.1" in addresses
    assert all(ipaddress.ip_address(address) for address in addresses)


async def store_with(option: str) -> MemoryStore:
    store = MemoryStore("n1")
    if option:
        await store.write("datacenter.cfg", f"migration: {option}\n")
    return store


@pytest.mark.parametrize(
    ("option", "options", "expected"),
    [
        ("", {}, (True, "")),
        ("secure,network=192.0.2.0/24", {}, (True, "192.0.2.0/24")),
        ("insecure", {}, (False, "")),
        ("type=insecure,network=192.0.2.0/24", {"type": "secure"}, (True, "192.0.2.0/24")),
        ("insecure,network=192.0.2.0/24", {"network": "198.51.100.0/24"}, (False, "198.51.100.0/24")),
        ("", {"type": "insecure", "network": "192.0.2.0/24"}, (False, "192.0.2.0/24")),
    ],
)
async def test_the_callers_network_overrides_the_cluster_option(
    option: str, options: dict[str, str], expected: tuple[bool, str]
) -> None:
    actual = transport(await store_with(option), **options)
    assert (actual["secure"], actual["network"]) == expected


async def test_an_invalid_network_is_refused() -> None:
    with pytest.raises(ParameterError) as refused:
        transport(await store_with(""), network="eth1")
    assert refused.value.errors == {
        "migration_network": "'eth1' is not a network; write for example 198.51.100.0/24"
    }


@pytest.mark.parametrize("option", ["fast", "secure,network=eth1", "secure,port=7", "secure,insecure"])
async def test_an_unreadable_option_is_reported_and_never_falls_back_to_insecure(option: str) -> None:
    with pytest.raises(
        KvorumError, match=r"can't read the option 'migration' of the cluster: .*; correct it in datacenter"
    ):
        transport(await store_with(option))
