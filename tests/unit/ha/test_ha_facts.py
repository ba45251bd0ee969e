"""Tests the data that the manager reads about the guests under HA."""

from __future__ import annotations

from memory_store import MemoryStore

from kvorum.guests.model.status.statistics import KEY, GuestRecord, encode_records
from kvorum.guests.placement.model import Usage
from kvorum.ha.daemons.facts import GuestFacts


async def test_the_present_usage_of_a_guest_is_read_only_if_the_scheduler_needs_it() -> None:
    store = MemoryStore("n1")
    await store.write("ha/resources.cfg", "vm: 100\n\nvm: 101\n")
    for vmid in (100, 101):
        await store.write(f"nodes/n1/qemu-server/{vmid}.conf", "cores: 4\nmemory: 1024\n")
    running = GuestRecord(vmid=100, name="a", status="running", cpu=0.5, cpus=4, mem=7)
    stopped = GuestRecord(vmid=101, name="b", status="stopped", cpus=4)
    await store.publish(KEY, encode_records([running, stopped]))
    facts = GuestFacts(store)
    assert {resource.usage for resource in facts.resources().values()} == {None}
    resources = facts.resources(measured=True)
    assert (resources["vm:100"].usage, resources["vm:101"].usage) == (Usage(2.0, 7.0), None)
    assert resources["vm:100"].size == Usage(4.0, float(1024 << 20))


async def test_a_group_with_nofailback_turns_off_the_failback_of_its_guests() -> None:
    store = MemoryStore("n1")
    await store.write("ha/groups.cfg", "group: stay\n\tnodes n1\n\tnofailback 1\n\ngroup: back\n\tnodes n1\n")
    await store.write("ha/resources.cfg", "vm: 100\n\tgroup stay\n\nvm: 101\n\tgroup back\n\nvm: 102\n")
    assert [resource.failback for resource in GuestFacts(store).resources().values()] == [False, True, True]
