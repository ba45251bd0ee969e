"""Tests which addresses and names the guests' cards get."""

from __future__ import annotations

import random
from ipaddress import IPv4Address

import pytest
from vnet_samples import networks, subnet

from kvorum.host_network.vnets import ipam, values
from kvorum.host_network.vnets.ipam import Card, Guest, Lease, Leases
from kvorum.network.sdn import dnsmasq
from kvorum.network.sdn.plan import Bridge

SEED = 11


def card(number: int, static: str = "", key: str = "net0") -> Card:
    return Card(
        key,
        "lab",
        f"BC:24:11:00:{number >> 8:02X}:{number & 255:02X}",
        IPv4Address(static) if static else None,
    )


class Pool:
    def __init__(self, last: int = 254) -> None:
        self.networks, self.leases, self.guests = networks(subnets=subnet(last=last)), Leases(), set()

    def write(self, vmid: int, *cards: Card, name: str = "", locked: bool = False) -> list[str]:
        self.guests.add(vmid)
        guest = Guest(vmid, name, cards, locked)
        self.leases, refusals = ipam.assign(
            self.leases, self.networks, guest, lambda n: f"VM {n}" * (n in self.guests)
        )
        return list(refusals.values())

    def of(self, vmid: int, field: str = "address") -> list[str]:
        return sorted(str(getattr(each, field)) for each in self.leases.by_guest.get(vmid, ()))


def test_a_guest_tends_to_get_its_id_and_keeps_it_with_a_new_card() -> None:
    pool = Pool()
    pool.write(105, card(1))
    pool.write(361, card(2))
    assert (pool.of(105), pool.of(361)) == (["10.7.0.105"], ["10.7.0.106"])
    pool.write(105)
    pool.write(361, card(3))
    assert (pool.of(105), pool.of(361)) == ([], ["10.7.0.106"])


def test_a_restore_in_place_keeps_address_and_name_while_the_guest_has_no_cards() -> None:
    pool = Pool()
    pool.write(100, card(1, "10.7.0.9"), name="web")
    pool.write(100, locked=True)
    pool.write(100, card(1), name="web")
    assert (pool.of(100), pool.of(100, "hostname")) == (["10.7.0.9"], ["web"])


def test_taken_addresses_and_a_full_range_are_refused() -> None:
    pool = Pool(last=3)
    assert not pool.write(100, card(1)) and not pool.write(101, card(2))
    assert pool.write(102, card(3)) == [
        "network 'lab' has no free address; remove a guest from it, or use another network"
    ]
    assert "VM 100 has the MAC address" in pool.write(102, card(1))[0]
    assert "10.7.0.2 belongs to VM 100" in pool.write(102, card(3, "10.7.0.2"))[0]
    assert "belongs to the gateway" in pool.write(102, card(3, "10.7.0.1"))[0]
    assert "192.168.5.5 is outside 10.7.0.0/24" in pool.write(102, card(3, "192.168.5.5"))[0]
    pool.guests.remove(100)  # its file was deleted by hand
    assert not pool.write(102, card(3)) and pool.of(102) == ["10.7.0.2"] and not pool.of(100)


def test_a_reservation_goes_only_to_its_card() -> None:
    pool = Pool()
    reserved = (("10.7.0.100", ""), ("10.7.0.9", card(1).mac))
    pool.leases = Leases(tuple(Lease("lab", "10.7.0.0/24", IPv4Address(ip), mac) for ip, mac in reserved))
    pool.write(100, card(2))
    pool.write(101, card(1))
    assert (pool.of(100), pool.of(101), pool.of(0)) == (["10.7.0.101"], ["10.7.0.9"], ["10.7.0.100"])


def test_the_first_guest_keeps_a_name() -> None:
    pool = Pool()
    for vmid in (200, 100, 200, 100):
        pool.write(vmid, card(vmid), name="Web.example.org")
    assert (pool.of(200, "hostname"), pool.of(100, "hostname")) == (["web"], ["web-100"])


def test_no_sequence_of_changes_gives_an_address_twice_or_moves_an_unchanged_card() -> None:
    print(f"seed {SEED}")
    rng, pool, cards = random.Random(SEED), Pool(last=12), {}
    for _ in range(1500):
        vmid, before = (
            rng.randrange(100, 112),
            {(each.vmid, each.mac): each.address for each in pool.leases.all},
        )
        statics = ["", "", "", f"10.7.0.{rng.randint(1, 14)}"]
        kept = [each for each in cards.get(vmid, ()) if rng.random() < 0.7][:2]
        new = [card(rng.randrange(40), rng.choice(statics), f"net{n + 5}") for n in range(rng.randrange(2))]
        cards[vmid] = kept + [each for each in new if all(each.mac != other.mac for other in kept)]
        pool.write(vmid, *cards[vmid], name=rng.choice(["a", "b", ""]))
        leases = pool.leases.all
        assert len({each.address for each in leases}) == len({each.mac for each in leases}) == len(leases)
        assert len({(e.hostname, e.vmid) for e in leases}) == len({each.hostname for each in leases})
        assert all(str(each.address) != "10.7.0.1" for each in leases)
        after = {(each.vmid, each.mac): each.address for each in leases}
        untouched = [
            key for key in before if key[0] != vmid or key[1] in (e.mac for e in kept if not e.static)
        ]
        if not any(each.static for each in cards[vmid]):
            assert all(after.get(key) == before[key] for key in untouched)
        assert set(Leases.parse(pool.leases.render()).all) == set(leases)


def test_proxmox_ves_file_is_read_and_a_damaged_one_is_refused() -> None:
    ips = '{"10.7.0.1":{"gateway":1},"10.7.0.5":{"vmid":"100","mac":"bc:24:11:00:00:01","hostname":"web"}}'
    (lease,) = Leases.parse(f'{{"zones":{{"lab":{{"subnets":{{"10.7.0.0/24":{{"ips":{ips}}}}}}}}}}}').all
    assert lease == Lease("lab", "10.7.0.0/24", IPv4Address("10.7.0.5"), card(1).mac, 100, "web")
    for text in ("{", "[]", '{"zones":{"a":{"subnets":{"b":{"ips":{"c":{}}}}}}}'):
        with pytest.raises(ValueError, match="can't be read"):
            Leases.parse(text)


@pytest.mark.parametrize(
    "name", ["ignore", "5m", "a,b\ndhcp-script=/x", "www.example.org", "localhost", "ä #"]
)
def test_a_name_stays_text_in_dnsmasqs_files(name: str) -> None:
    bridge = Bridge(networks().vnets["lab"], "", 1450, True)
    lease = Lease("lab", "10.7.0.0/24", IPv4Address("10.7.0.5"), card(1).mac, 100, name)
    files, label = dnsmasq.files(bridge, [lease]), values.label(name)
    assert files[dnsmasq.CARDS] == f"{lease.mac},10.7.0.5\n"
    assert files[dnsmasq.NAMES] == (f"10.7.0.5 {label}.lab.internal {label}\n" if label else "")
    assert label.replace("-", "").isalnum() or not label
